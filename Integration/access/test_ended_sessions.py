# SPDX-License-Identifier: MIT
# When access ends, the agent closes the service's connection, and does not wait for the session to resume.

import contextlib
import time

import pytest
from harness.durations import timed
from harness.fleet import NEW, Server
from harness.tenants import Backend
from harness.tokens import soon, token
from harness.usage import eventually
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
]
PROXY = {"auth": {"hmac_secret_key": NEW, "leeway": "0s"}}
CLOSED = [{"endpoints": ["other"], "allow": ["token"]}]


class Scene:
    """A tenant's database with an agent at the node `home`, and forwards at the node `front`."""

    def __init__(self, piko, stack, nodes=1, agent_flags=(), env=None):
        self.piko, self.stack, self.open = piko, stack, set()
        self.home = Server(piko, "home", env=env, proxy=PROXY)
        held = Backend(self.home.node).add("acme")
        self.front = Server(piko, "front", self.home, env=env, proxy=PROXY) if nodes == 2 else self.home
        database = stack.enter_context(Service(self.serve, raw=True))
        self.uplink = stack.enter_context(Link(self.home.node.upstream))
        self.agent = piko.agent("tcp", f"http://{self.uplink.addr}", "acme-db", database.addr, "--connect.token", held,
                                "--connect.tunnels", "1", "--grace-period", "1s", *agent_flags)
        eventually(lambda: self.front.page("/status/overview")["endpoints"])

    def serve(self, conn):
        self.open.add(conn)
        with contextlib.suppress(OSError):
            while data := conn.sock.recv(100):
                conn.sock.sendall(data)
        self.open.remove(conn)

    def session(self, user="ann", *flags):
        """Returns the client, and the link of its forward."""
        link = self.stack.enter_context(Link(self.front.node.proxy))
        flags = flags or ("--connect.token", token({"sub": user}, NEW))
        self.forward = self.piko.forward(f"http://{link.addr}", "acme-db", *flags, "--grace-period", "1s")
        return self.connect(), link

    def connect(self):
        client = self.stack.enter_context(Wire(connect(self.forward.addr)))
        assert echoes(client)
        return client

    def order(self, line):
        if line == "rule":
            for server in {self.front, self.home}:
                server.configure(access=CLOSED)
        else:
            assert self.front.order(*line.split())[0] == 200

    def seconds_until(self, count):
        begin = time.monotonic()
        eventually(lambda: len(self.open) == count, what=f"{count} connections at the service")
        return time.monotonic() - begin


def echoes(client):
    client.send(b"ping")
    return client.read_exact(4) == b"ping"


def cut(link):
    link.refuse()
    link.drop()


@pytest.fixture
def scene(piko):
    with contextlib.ExitStack() as stack:
        yield lambda *words, **options: Scene(piko, stack, *words, **options)


@timed(1)
@pytest.mark.parametrize("order, nodes, flags", [
    ("PUT /revoked/ann", 2, []), ("rule", 1, []), ("PUT /revoked/acme", 1, []),
    ("DELETE /tenants/acme", 2, ["--connect.share"]),
])
def test_open_and_waiting_sessions_end_at_the_service(scene, order, nodes, flags, limit):
    scene = scene(nodes, flags)
    # Neither a forward nor the agent can learn of the end from a refused dial.
    scene.session()[1].refuse()
    cut(scene.session()[1])
    scene.uplink.refuse()
    assert len(scene.open) == 2
    scene.order(order)
    assert scene.seconds_until(0) < limit


def test_the_forward_logs_a_revocation_as_the_reason(scene):
    scene = scene()
    client, _ = scene.session()
    scene.order("PUT /revoked/ann")
    assert client.ends() == "reset"
    line = scene.forward.wait_line(lambda line: line["msg"] == "connection ended")
    assert line["error"] == "status 401: revoked token" and "piko server revoke" in line["hint"]


@pytest.mark.slow
@timed(1)
def test_a_whole_pool_ends_each_time(scene, limit):
    scene = scene()
    for user in ("ann", "bob"):
        link = scene.session(user)[1]
        for _ in range(300):
            scene.connect()
        link.refuse()
        scene.order(f"PUT /revoked/{user}")
        assert scene.seconds_until(0) < limit


def test_sessions_of_other_users_and_of_a_newer_token_continue(scene, tmp_path):
    scene = scene()
    file = tmp_path / "token"
    file.write_text(token({"sub": "ann"}, NEW))
    renewed, link = scene.session("", "--connect.token-file", file)
    file.write_text(token({"sub": "ann2"}, NEW))
    link.drop()
    assert echoes(renewed)
    waiting, link = scene.session("bob")
    cut(link)
    scene.session("ann")
    scene.order("PUT /revoked/ann")
    scene.seconds_until(2)
    link.behind = scene.front.node.proxy
    assert echoes(waiting) and echoes(renewed)


@pytest.mark.parametrize("order", ["PUT /revoked/ann", "DELETE /tenants/acme"])
def test_an_agent_that_was_offline_ends_the_session_when_it_reaches_another_node(scene, order):
    scene = scene(2)
    scene.session()[1].refuse()
    cut(scene.uplink)
    eventually(lambda: not scene.home.serves("acme-db"))
    scene.order(order)
    scene.uplink.behind = scene.front.node.upstream
    scene.seconds_until(0)


def test_a_refused_forward_ends_a_session_that_no_node_remembers(scene):
    scene = scene()
    link = scene.session()[1]
    cut(link)
    scene.home.node.stop()
    scene.home.start()
    scene.uplink.behind = scene.home.node.upstream
    eventually(lambda: scene.home.serves("acme-db"))
    scene.order("PUT /revoked/ann")
    link.behind = scene.home.node.proxy
    scene.seconds_until(0)


def forget_and_revoke(scene):
    """Returns the link of a revoked forward. It and the agent are offline, and no node remembers their session."""
    link = scene.session()[1]
    cut(link)
    cut(scene.uplink)
    scene.home.node.stop()
    scene.home.start(None if scene.front is scene.home else scene.front)
    scene.order("PUT /revoked/ann")
    return link


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_refused_forward_ends_its_session_at_an_agent_that_returns_later(scene, nodes):
    scene = scene(nodes)
    link = forget_and_revoke(scene)
    link.behind = scene.front.node.proxy
    eventually(lambda: "connection ended" in scene.forward.log)
    scene.uplink.behind = scene.home.node.upstream
    scene.seconds_until(0)


def test_a_refused_forward_ends_its_session_although_the_ingress_chooses_a_dead_node(scene):
    scene = scene()
    link = forget_and_revoke(scene)
    scene.uplink.behind = scene.home.node.upstream
    eventually(lambda: scene.home.serves("acme-db"))

    def ingress(conn):
        head = conn.sock.recv(65536)
        if b"/4294967295\r\n" in head:  # the attempt number of a farewell
            link.behind = scene.home.node.proxy
            return conn.sock.sendall(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")
        with connect(scene.home.node.proxy) as node, contextlib.suppress(OSError):
            node.sendall(head)
            while head and (data := node.recv(65536)):
                conn.sock.sendall(data)

    link.behind = scene.stack.enter_context(Service(ingress, raw=True)).addr
    scene.seconds_until(0)


@timed(1)
def test_a_forward_without_a_renewed_token_ends_its_session(piko, scene, clock, limit):
    scene = scene(2, env=clock.env)
    with clock.without_expiry():
        end = soon(3)
        # Without a link, which would swallow the node's reset.
        scene.forward = piko.forward(scene.front.node, "acme-db", "--connect.token", token({"exp": end}, NEW))
        scene.connect()
    scene.seconds_until(0)
    assert 0 <= time.time() - end < limit
