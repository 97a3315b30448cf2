# SPDX-License-Identifier: MIT
# Requests survive the loss of their tunnel's connection. A relay between agent and node cuts it, or drops its bytes.

import concurrent.futures
import contextlib
import json
import pathlib
import queue
import random
import time

import grpc
import h2.connection
import h2.events
import pytest
from harness.customer import Customer, echoes, mirror, session, unique
from harness.durations import timed
from harness.ports import free_port
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer import http1
from peer.agent import dial_tunnel
from peer.client import Client, fetch
from peer.link import Link
from peer.service import Service
from peer.tls import TLSSocket
from peer.websocket import Refused, WebSocket
from peer.wire import Wire, connect, readable
from support.gossip_keys import OLD, keys
from support.revoke import GUARDS, revoke
from support.tls import piko, secure  # noqa: F401
from support.tls_services import SecureService

pytestmark = [pytest.mark.plain("it chooses TLS itself"), pytest.mark.tokenless("it has tokens of its own")]
SHARING = pytest.mark.parametrize("share", [False, True], ids=["alone", "shared"])
DOMAIN = "piko.test"
SIZE = 20_000


def echo_stream(conn, head):
    """Returns the messages of a WebSocket, or the chunks of a body, as they arrive."""
    if head.get("upgrade"):
        websocket = WebSocket.accept(conn, head=head)
        while message := websocket.recv():
            websocket.send(message)
        return conn.close()
    conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    while data := http1.read_chunk(conn):
        conn.send(b"%x\r\n%s\r\n" % (len(data), data))
    return conn.close()


class Post:
    """Like the following classes, an open stream to an echo. `receive` returns the next bytes."""

    def __init__(self, addr, endpoint="web"):
        self.client = Client(addr, timeout=30)
        self.client.request(endpoint, method="POST", headers=[("Transfer-Encoding", "chunked")], host=f"web.{DOMAIN}")
        self.send(b"first")
        assert (self.client.head().status, self.receive()) == (200, b"first")

    def send(self, data):
        self.client.send(b"%x\r\n%s\r\n" % (len(data), data))

    def receive(self):
        return http1.read_chunk(self.client.wire)

    def close(self):
        self.client.close()


class Socket:
    def __init__(self, sock):
        wire = Wire(sock)
        self.send, self.receive, self.close = wire.send, wire.read_some, wire.close


class Messages:
    def __init__(self, addr):
        websocket = WebSocket.dial(addr, "/", host=f"web.{DOMAIN}")
        websocket.wire.settimeout(30)
        self.send, self.receive, self.close = websocket.send, websocket.recv, websocket.close


class HTTP2:
    def __init__(self, sock):
        self.wire, self.state = Wire(sock), h2.connection.H2Connection()
        self.state.initiate_connection()
        fields = {":method": "POST", ":scheme": "https", ":authority": f"web.{DOMAIN}", ":path": "/"}
        self.state.send_headers(1, list(fields.items()))
        self.close = self.wire.close

    def send(self, data):
        for start in range(0, len(data), 16_000):
            self.state.send_data(1, data[start:start + 16_000])
        self.wire.send(self.state.data_to_send())

    def receive(self):
        data = b""
        while not data and (frames := self.wire.read_some()):
            for event in self.state.receive_data(frames):
                assert not isinstance(event, h2.events.StreamReset)
                if isinstance(event, h2.events.DataReceived):
                    data += event.data
                    self.state.acknowledge_received_data(event.flow_controlled_length, 1)
            self.wire.send(self.state.data_to_send())
        return data


class Call:
    def __init__(self, addr, authority):
        trust = grpc.ssl_channel_credentials(pathlib.Path(authority.roots).read_bytes())
        options = [("grpc.ssl_target_name_override", f"rpc.{DOMAIN}"), ("grpc.enable_http_proxy", 0)]
        self.channel, outbox = grpc.secure_channel(addr, trust, options), queue.Queue()
        answers = self.channel.stream_stream("/test/echo")(iter(outbox.get, None), timeout=100)
        self.send, self.receive = outbox.put, answers.__next__

    def close(self):
        self.send(None)
        self.channel.close()


@contextlib.contextmanager
def grpc_echo():
    method = grpc.stream_stream_rpc_method_handler(lambda messages, _: iter(messages))
    handler = grpc.method_handlers_generic_handler("test", {"echo": method})
    service = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [handler])
    port = service.add_insecure_port(f"127.0.0.1:{free_port()}")
    service.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        service.stop(None)


def exchange(streams, during=contextlib.nullcontext):
    data = random.randbytes(SIZE)
    with during():
        for stream in streams.values():
            stream.send(data)
    for name, stream in streams.items():
        received = b""
        while len(received) < SIZE and (part := stream.receive()):
            received += part
        assert received == data, name


def untouched(node):
    """The address of the agents' port under which a Link adds no TLS of its own."""
    return node.upstream.replace("127.0.0.1", "localhost")


def public_port(piko):  # noqa: F811
    """Returns the address of a public port for `db`, and the flags of its node."""
    addr = f"127.0.0.1:{free_port()}"
    file = piko.directory / f"{unique('server')}.yaml"
    file.write_text(json.dumps({"ports": [{"addr": addr, "endpoint_id": "db"}]}))
    return addr, ["--config.path", file]


def resumptions(node):
    return [line for line in node.lines() if line["msg"] == "upstream resumed"]


@pytest.fixture
def cluster(piko, authority, share):  # noqa: F811
    """Two nodes with TLS and tokens, an agent at the first one, and a stream of each kind through the second one."""
    identity = authority.identity(f"DNS:*.{DOMAIN},IP:127.0.0.1")
    flags = [
        "--upstream.auth.hmac-secret-key", SECRET, *keys(OLD), "--proxy.domains", DOMAIN,
        "--proxy.tls.client.root-cas", authority.roots,
    ]
    port, port_flags = public_port(piko)
    home = secure(piko, authority, ["proxy", "upstream"], *flags, identity=identity)
    front = secure(
        piko, authority, ["proxy", "upstream"], *flags, *port_flags, "--cluster.join", home.gossip, identity=identity
    )

    def secure_socket(endpoint, protocol):
        context = authority.context()
        context.set_alpn_protocols([protocol])
        return TLSSocket(connect(front.proxy.replace("127.0.0.1", "localhost"), 30), context, f"{endpoint}.{DOMAIN}")

    with contextlib.ExitStack() as stack:
        link = stack.enter_context(Link(untouched(home)))
        vault = SecureService(authority.server_context(identity), handler=mirror, raw=True)
        listeners = [
            {"endpoint_id": "web", "addr": stack.enter_context(Service(echo_stream)).addr},
            {"endpoint_id": "rpc", "addr": stack.enter_context(grpc_echo()), "upstream_protocol": "h2c"},
            {"endpoint_id": "db", "addr": stack.enter_context(Service(mirror, raw=True)).addr, "protocol": "tcp"},
            {"endpoint_id": "vault", "addr": stack.enter_context(vault).addr, "protocol": "tls"},
        ]
        settings = {"token": token(sub="till"), "tls": {"root_cas": str(authority.roots)}, "share": share, "tunnels": 1}
        Customer(piko, f"https://{link.addr}", listeners, connect=settings).start(home)

        streams = {
            "HTTP/1.1": Post(front.proxy),
            "HTTP/2": HTTP2(secure_socket("web", "h2")),
            "gRPC": Call(front.proxy, authority),
            "WebSocket": Messages(front.proxy),
            "public port": Socket(connect(port, 30)),
            "passthrough": Socket(secure_socket("vault", "http/1.1")),
        }
        for stream in streams.values():
            stack.callback(stream.close)
        exchange(streams)
        yield home, front, link, streams


@SHARING
def test_streams_of_every_kind_survive_cuts_also_through_another_node(cluster):
    home, front, link, streams = cluster

    @contextlib.contextmanager
    def lost_bytes():
        link.forget()
        yield
        time.sleep(0.2)
        link.drop()

    exchange(streams, lost_bytes)
    exchange(streams, link.outage)
    assert not any("via" in line for line in resumptions(home))

    link.behind = untouched(front)
    exchange(streams, lost_bytes)
    assert "via" in resumptions(home)[-1]
    # New streams get a direct tunnel, and the old ones continue.
    eventually(lambda: (home.listeners("web"), front.listeners("web")) == (0, 1), 30)
    exchange(streams, link.outage)


def test_a_tunnel_moves_if_its_shared_connection_resumed_through_another_node_during_the_handshake(piko):  # noqa: F811
    home, front = piko.servers(2, keys(OLD))
    with Link(home.upstream) as link, Service(echo_stream) as service:
        listeners = [{"endpoint_id": name, "addr": service.addr} for name in ("web", "late")]
        customer = Customer(piko, f"http://{link.addr}", listeners[:1], connect={"share": True, "tunnels": 1}).start(home)
        with contextlib.closing(Post(home.proxy)) as post:
            link.forget(upstream=False)
            link.behind = front.upstream
            customer.reload(listeners)
            home.wait_line(lambda line: line.get("endpoint_id") == "late")
            link.drop()
            eventually(lambda: (home.listeners("late"), front.listeners("late")) == (0, 1), 30)
            exchange({"HTTP/1.1": post})
        piko.stop()


@pytest.mark.slow
@SHARING
@timed(10)
def test_streams_of_every_kind_survive_two_silent_losses(cluster, limit):
    _, _, link, streams = cluster
    for _ in range(2):
        link.forget()
        start = time.monotonic()
        exchange(streams)
        assert time.monotonic() - start < limit


@pytest.mark.slow
@SHARING
def test_the_first_request_of_a_tunnel_survives_a_silent_loss(piko, service, share):  # noqa: F811
    node = piko.server()
    with Link(node.upstream) as link:
        agent = piko.agent("http", f"http://{link.addr}", "web", service.addr, f"--connect.share={share}".lower())
        agent.wait_line(lambda line: line["msg"] == "connected to server")
        link.forget()
        with Client(node.proxy, timeout=40) as client:
            client.request("web", "/", "POST")
            assert client.response().body == b"hello"
        piko.stop()


@contextlib.contextmanager
def held_requests(piko, held, service):  # noqa: F811
    """A GET, a PUT and a POST that wait at `held` behind a link. A second agent has `service`."""
    node = piko.server()
    with Link(node.upstream) as link, contextlib.ExitStack() as stack:
        piko.agent("http", f"http://{link.addr}", "web", held.addr)
        eventually(lambda: node.listeners("web"))
        clients = [stack.enter_context(Client(node.proxy, timeout=30)) for _ in range(3)]
        for client, method in zip(clients, ("GET", "PUT", "POST"), strict=True):
            client.request("web", "/held", method)
            held.request()
        piko.agent("http", node, "web", service.addr)
        yield node, link, clients


def test_only_safe_requests_and_new_ones_leave_a_cut_tunnel(piko, held, service):  # noqa: F811
    with held_requests(piko, held, service) as (node, link, (get, put, post)):
        with link.outage():
            assert get.response().body == b"hello"
            assert [fetch(node.proxy, "web", method="POST").body for _ in range(4)] == [b"hello"] * 4
            held.gate.set()
        assert (put.response().body, post.response().body) == (b"finished", b"finished")
        assert service.requests.qsize() == 5


@pytest.mark.slow
@timed(12)
def test_after_ten_seconds_a_cut_tunnel_ends_and_a_put_is_retried(piko, held, service, limit):  # noqa: F811
    with held_requests(piko, held, service) as (_, link, (_, put, post)):
        start = time.monotonic()
        with link.outage():
            assert (put.response().body, post.response().status) == (b"hello", 502)
        assert 9.9 < time.monotonic() - start < limit
        held.gate.set()


def test_a_session_of_a_forward_does_not_wait_for_a_cut_tunnel(piko):  # noqa: F811
    port, flags = public_port(piko)
    home = piko.server(*flags)
    other = piko.server("--cluster.join", home.gossip)
    with Service(mirror, raw=True) as service, Link(home.upstream) as link:
        piko.agent("tcp", f"http://{link.addr}", "db", service.addr, "--connect.tunnels", "1")
        eventually(lambda: home.listeners("db") and other.active == 2)
        with session(port) as waiting, session(piko.forward(home, "db").addr) as moving:
            # Without gossip keys, no dial is passed on.
            link.behind = other.upstream
            link.drop()
            assert echoes(moving) and not resumptions(home)
            link.behind = home.upstream
            assert echoes(waiting)


@SHARING
def test_a_session_of_a_forward_opens_although_a_cut_has_lost_its_acceptance(piko, share):  # noqa: F811
    node = piko.server()
    with Service(mirror, raw=True) as service, Link(node.upstream) as link:
        piko.agent("tcp", f"http://{link.addr}", "db", service.addr, f"--connect.share={share}".lower())
        eventually(lambda: node.listeners("db"))
        forward = piko.forward(node, "db")
        with session(forward.addr):
            before = service.count
            link.forget(downstream=False)
            with Wire(connect(forward.addr, 30)) as client:
                eventually(lambda: service.count > before)
                link.drop()
                assert echoes(client)


@pytest.mark.insecure
def test_a_resumed_tunnel_has_the_new_address_of_its_agent(piko):  # noqa: F811
    node = piko.server("--proxy.trusted-proxies", "127.0.0.1")
    offer = [("User-Agent", "piko"), ("x-piko-session", "1"), ("x-piko-lost-timeout", "60000")]
    with dial_tunnel(node.upstream, "web", [*offer, ("X-Forwarded-For", "192.0.2.1")]) as first:
        fields = [("x-piko-session", first.head.get("x-piko-session").decode()), ("x-piko-attempt", "1")]
        with dial_tunnel(node.upstream, "", [*fields, ("X-Forwarded-For", "192.0.2.2")]):
            assert [row["addr"] for row in json.loads(node.ask("/status/upstream/agents").body)] == ["192.0.2.2"]


def test_a_resumption_needs_the_secret_a_fitting_token_and_a_newer_attempt(piko):  # noqa: F811
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET, "--upstream.limits.sessions", "1")
    own = bearer(token(sub="till"))
    offer = [("User-Agent", "piko"), ("x-piko-session", "1"), ("x-piko-lost-timeout", "60000"), own]
    with contextlib.ExitStack() as stack:
        right = stack.enter_context(dial_tunnel(node.upstream, "web", offer)).head.get("x-piko-session").decode()

        def status(secret, attempt, *headers):
            fields = [("x-piko-session", secret), ("x-piko-attempt", str(attempt)), *headers]
            try:
                stack.enter_context(dial_tunnel(node.upstream, "", fields))
            except Refused as refused:
                return refused.status
            return 101

        assert [status(right, attempt, own) for attempt in (2, 1, 2, 3)] == [101, 409, 409, 101]
        assert status(right.rpartition(".")[0] + ".1", 9, own) == 410
        assert status(right, 9) == 401
        assert status(right, 9, bearer(token(sub="scale"))) == 403
        assert status(right, 9, bearer(token(sub="till", piko={"endpoints": ["shop"]}))) == 401
        assert status(right, 4, own) == 101


@SHARING
@pytest.mark.parametrize("order", ["revocation", "node shutdown", "agent shutdown"])
@timed(5)
def test_an_ordered_end_is_final_also_during_a_cut(piko, share, order, limit):  # noqa: F811
    node = piko.server(*GUARDS, "--grace-period", "1s")
    flags = ["--connect.token", token(sub="till"), "--grace-period", "1s", f"--connect.share={share}".lower()]
    with Service(echo_stream) as service, Link(node.upstream) as link:
        agent = piko.agent("http", f"http://{link.addr}", "web", service.addr, *flags)
        node.wait_line(lambda line: line["msg"] == "upstream connected")
        with contextlib.closing(Post(node.proxy)) as post:
            with link.outage():
                start = time.monotonic()
                post.send(b"too late")
                if order == "revocation":
                    assert revoke(piko, node, "till").child.returncode == 0
                else:
                    (node if order == "node shutdown" else agent).stop()
                if order != "agent shutdown":
                    post.client.ends()
                assert time.monotonic() - start < limit
            if order == "revocation":
                service.ended.get(timeout=30)
                assert not resumptions(node)


@pytest.mark.parametrize("share, is_enabled_again", [(False, False), (True, False), (False, True)])
def test_a_listener_that_is_disabled_during_a_cut_delivers_nothing_more(piko, share, is_enabled_again):  # noqa: F811
    node, name = piko.server(), unique("web")
    with Service(echo_stream) as service, Link(node.upstream) as link:
        listeners = [{"endpoint_id": endpoint, "addr": service.addr} for endpoint in (name, "web")]
        customer = Customer(piko, f"http://{link.addr}", listeners, connect={"share": share}).start(node)
        with contextlib.closing(Post(node.proxy, name)) as disabled, contextlib.closing(Post(node.proxy)) as kept:
            link.forget(downstream=False)
            for post in (disabled, kept):
                post.send(b"unacknowledged")
            assert not readable([disabled.client.wire.sock], 0.3)
            with link.outage():
                customer.set("disable", name, "--config.path", customer.file)
                if is_enabled_again:
                    customer.set("enable", name, "--config.path", customer.file)
            disabled.client.ends()
            assert kept.receive() == b"unacknowledged"
        eventually(lambda: is_enabled_again or fetch(node.proxy, name).status == 403)


def test_a_shared_connection_resumes_only_with_a_token_for_all_its_tunnels(piko):  # noqa: F811
    node, file = piko.server("--upstream.auth.hmac-secret-key", SECRET), piko.directory / "token"
    file.write_text(token(sub="till"))
    with Service(echo_stream) as service, Link(node.upstream) as link:
        piko.agent("http", f"http://{link.addr}", "web", service.addr, "--connect.share", "--connect.token-file", file)
        eventually(lambda: node.listeners("web"))
        with contextlib.closing(Post(node.proxy)):
            file.write_text(token(sub="till", piko={"endpoints": ["shop"]}))
            link.drop()
            node.wait_line(lambda line: line["msg"] == "upstream refused")
            assert not resumptions(node) and not node.listeners("web")


@SHARING
def test_an_exclusive_endpoint_that_was_taken_during_a_cut_stays_with_its_new_agent(piko, service, share):  # noqa: F811
    node = piko.server()
    with Service(echo_stream) as first, Link(node.upstream) as link:
        piko.agent("http", f"http://{link.addr}", "web", first.addr, "--exclusive", f"--connect.share={share}".lower())
        eventually(lambda: node.listeners("web"))
        with contextlib.closing(Post(node.proxy)) as post:
            with link.outage():
                eventually(lambda: not node.listeners("web"))
                piko.agent("http", node, "web", service.addr, "--exclusive")
            exchange({"old": post})
            assert [fetch(node.proxy, "web").body for _ in range(4)] == [b"hello"] * 4
