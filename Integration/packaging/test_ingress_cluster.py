# SPDX-License-Identifier: MIT
# Each file of docker/ingress in front of three nodes and two tenants. acme and strangers misbehave, nodes fail, and
# globex counts its requests. They are POSTs, which no ingress repeats. `-rP` shows the figures for the manual's table.

import collections
import concurrent.futures
import contextlib
import http.client
import os
import pathlib
import queue
import signal
import socket
import subprocess
import threading
import time
import types
from dataclasses import dataclass

import pytest
from cluster.place import Namespaces, run
from harness import shipped_ingresses
from harness.background import Background
from harness.ingresses import haproxy3
from harness.needs import require
from harness.piko import ROOT, Node, binary
from harness.ports import free_port
from harness.usage import eventually
from peer.http2_frames import (
    CANCEL,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    field,
    frame,
    number,
)
from peer.service import Service

# By default grpcio restarts its threads in every forked process, which can abort that process before exec.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"
import grpc

pytestmark = [
    pytest.mark.long,
    pytest.mark.namespaces,
    pytest.mark.timeout(400),
    pytest.mark.plain("the proxies speak plain HTTP to the server"),
    pytest.mark.tokenless("the nodes have a secret of their own"),
]

PRODUCTS = ["nginx", "haproxy", "caddy", "traefik"]
# All requests share HTTP/2 connections to the nodes, which is the worst case.
WITH_HTTP2 = ["haproxy-h2", "caddy-h2", "traefik-h2"]
RULES = """
access:
  - {endpoints: [acme-web, globex-web, globex-grpc], allow: [everyone]}
  - {endpoints: ["*"], allow: [token]}
"""
WEBSOCKET = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13",
             "sec-websocket-key": "A" * 22 + "=="}


class Site(Service):
    """Holds /held until the gate opens, and /hang until its client leaves."""

    def __init__(self):
        self.gate, self.arrived = threading.Event(), queue.Queue()
        super().__init__(self.answer, record=False)

    def answer(self, conn, head):
        conn.read_body(head)
        _, kind, *rest = head.target.decode().split("/", 2)
        fields = [("Cache-Control", "public, max-age=60")]
        if kind in ("held", "hang"):
            self.arrived.put(kind)
        if kind == "hang":
            return conn.read_to_end()
        if kind == "held":
            self.gate.wait(120)
        if kind == "kilobytes":
            fields += [("Set-Cookie", "c=" + "x" * 984)] * int(rest[0])
        if kind == "redirect":
            fields.append(("X-Accel-Redirect", "/" + rest[0]))
        return conn.reply(200, kind.encode(), fields)

    def expect(self, count):
        for _ in range(count):
            self.arrived.get(timeout=30)


@dataclass
class Call:
    start: float
    end: float | None = None
    status: int | str | None = None


class Load(Background):
    """Requests to globex at a fixed interval, each in a thread of its own."""

    def __init__(self, world, interval):
        super().__init__()
        self.world, self.interval, self.calls = world, interval, []

    def run(self):
        while not self.stopped.wait(self.interval):
            self.calls.append(Call(time.monotonic()))
            threading.Thread(target=self.send, args=(self.calls[-1],), daemon=True).start()

    def send(self, call):
        call.status = self.world.post("globex-web")
        call.end = time.monotonic()

    def statuses(self):
        eventually(lambda: all(call.end for call in self.calls), 30, "the end of globex's requests")
        return collections.Counter(call.status for call in self.calls)


class World:
    def __init__(self, kind, piko, authority, stack):
        self.product, _, http2 = kind.partition("-")
        self.kind = kind
        self.has_grpc = bool(http2) or kind == "nginx"
        self.piko, self.authority, self.stack, self.context = piko, authority, stack, authority.context()
        self.network = stack.enter_context(contextlib.closing(Namespaces(3)))
        self.pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(30))
        self.acme, self.globex = stack.enter_context(Site()), stack.enter_context(Site())
        self.database = stack.enter_context(Service(lambda conn: conn.service.requests.put(conn.read_exact(1)), raw=True))

        (piko.directory / "secret").write_text(os.urandom(32).hex())
        self.nodes = [self.start_node(index) for index in range(3)]
        eventually(lambda: all(node.ready for node in self.nodes), 60, "three ready nodes")

        options = {"http2": True} if http2 else {}
        if self.product == "haproxy":
            require(str(ROOT / ".venv/haproxy/usr/sbin/haproxy"))
            options["program"] = haproxy3()
        if self.product == "nginx":
            shipped_ingresses.apply_nginx_sysctls(self.network.hub)
        names = ["acme-web", "acme-api", "globex-web", "globex-grpc"]
        identity = authority.identity(",".join(["DNS:localhost", *(f"DNS:{name}.localhost" for name in names)]))
        ingress = getattr(shipped_ingresses, self.product)(piko.directory, 443, identity, *self.nodes, **options)
        stack.callback(ingress.end, signal.SIGTERM if self.product == "nginx" else signal.SIGKILL)
        stack.callback(piko.stop)

        self.tenants = {name: self.command("server", "tenant", "add", name) for name in ("acme", "globex")}
        self.agent("http", "globex-web", self.globex.addr)
        self.settle()

    def start_node(self, index):
        folder, host = self.piko.directory, self.network.address(index, "proxy").partition(":")[0]
        text = (shipped_ingresses.FOLDER / "piko.yaml").read_text() + RULES
        for old, new in {"/etc/piko": folder, "/var/lib/piko": folder / f"state-{index}", "127.0.0.1:": f"{host}:",
                         "127.0.0.1": self.network.HUB, "piko.example.com": "localhost"}.items():
            text = text.replace(old, str(new))
        (folder / f"{index}.yaml").write_text(text)

        command = self.piko.looped(
            "server", "--config.path", folder / f"{index}.yaml", "--cluster.gossip.bind-addr", f"{host}:8003",
            "--proxy.access-log.disable", "--cluster.join", ",".join(self.network.address(peer, "gossip") for peer in range(3)))
        node = self.piko.start(Node, "server", command, self.network.prefix(index))
        node.proxy, node.upstream, node.admin = (f"{host}:{port}" for port in (8000, 8001, 8002))
        return node

    def command(self, *words):
        command = [*self.network.prefix(0), binary(), *words, "--config.path", self.piko.directory / "0.yaml"]
        return subprocess.check_output(command, text=True).strip()

    def bearer(self, *words):
        return {"authorization": "Bearer " + self.command("token", "client", *words)}

    def agent(self, kind, endpoint, addr, *flags):
        flags += ("--connect.token", self.tenants[endpoint.partition("-")[0]], "--connect.tls.root-cas", self.authority.roots)
        # At its exit, an agent would wait for the requests of a node that has lost its power.
        agent = self.piko.agent(kind, "https://localhost", endpoint, addr, "--grace-period", "2s", *flags)
        agent.wait_line(lambda line: line["msg"] == "connected to server", 60)

    def settle(self):
        eventually(lambda: all(node.ready for node in self.nodes), 60, "three ready nodes")
        time.sleep(4)  # for the ingress's health checks, and the agent's second tunnel
        eventually(lambda: all(self.post("globex-web") == 200 for _ in range(9)), 60, "globex on all nodes")

    def connect(self, endpoint, context=None):
        plain = socket.create_connection(("127.0.0.1", 443), 150)
        return (context or self.context).wrap_socket(plain, server_hostname=f"{endpoint}.localhost")

    def call(self, endpoint, target="/", headers=None, body=None):
        """Returns the status or the name of an error, the fields and the body."""
        with contextlib.closing(http.client.HTTPConnection(f"{endpoint}.localhost")) as connection:
            try:
                connection.sock = self.connect(endpoint)
                connection.request("POST" if body else "GET", target, body, headers or {})
                response = connection.getresponse()
                return response.status, response.headers, response.read()
            except (OSError, http.client.HTTPException) as error:
                return type(error).__name__, {}, b""

    def post(self, endpoint, target="/", headers=None):
        return self.call(endpoint, target, headers, b"order")[0]

    @contextlib.contextmanager
    def losing_nothing(self, name):
        """globex has ten requests open during the block, and keeps sending new ones."""
        self.globex.gate.clear()
        held = [self.pool.submit(self.post, "globex-web", "/held") for _ in range(10)]
        self.globex.expect(10)
        try:
            with Load(self, 0.25) as load:
                yield
                time.sleep(1)
        finally:
            self.globex.gate.set()
        statuses = load.statuses() + collections.Counter(request.result() for request in held)
        print(f"{name}: {dict(statuses)}")
        assert set(statuses) == {200}, name


@pytest.fixture
def world(request, piko, authority):
    require("root", "namespaces")
    with contextlib.ExitStack() as stack:
        yield World(request.param, piko, authority, stack)


def cacheable_responses(world):
    """What a CDN in front of the ingress gets. test_shared_caches.py has real caches."""
    for endpoint, headers in (("acme-api", world.bearer("*")), ("globex-web", {"x-piko-endpoint": "acme-web"})):
        assert world.call(endpoint, "/", headers)[1]["cache-control"] == "private, max-age=60"
    assert world.call("acme-web")[1]["cache-control"] == "public, max-age=60"


def long_response_heads(world):
    statuses = {size: {world.call("acme-web", f"/kilobytes/{size}")[0] for _ in range(6)} for size in (5, 14, 16, 70, 200)}
    assert statuses[5] == statuses[14] == {200}
    assert statuses[16] == {200} or world.product == "haproxy"


def revocation(world):
    token = world.bearer("--tenant", "acme", "--name", "mallory")
    polls = [world.pool.submit(world.call, "acme-api", "/hang", token, body) for body in (None, b"order") * 6]
    world.acme.expect(12)
    world.command("server", "revoke", "mallory")
    assert [poll.result()[0] for poll in polls] == [401, 403] * 6


def malformed_grpc(world):
    for _ in range(9):
        assert world.post("acme-api", "/", {"content-type": "application/grpc", "x-note": "\x7f"}) != 200


def long_urls(world):
    for size in (60_000, 120_000, 500_000):
        for _ in range(3):
            world.post("acme-api", "/" + "~" * size)


def cancellations(world):
    context = world.authority.context()
    context.set_alpn_protocols(["h2"])
    fields = {b":method": b"POST", b":scheme": b"https", b":path": b"/hang", b":authority": b"acme-web.localhost"}
    block, streams = b"".join(field(*pair) for pair in fields.items()), range(1, 181, 2)
    requests = b"".join(frame(HEADERS, stream, block, END_HEADERS | END_STREAM) for stream in streams)

    # These two pass all resets on in one connection to each node. A busy machine may stay below the nodes' limit.
    deadline = time.monotonic() + (45 if world.kind in ("caddy-h2", "traefik-h2") else 0)
    cancelled = retired = 0
    while cancelled < 1500 or (retired < 3 and time.monotonic() < deadline):
        with world.connect("acme-web", context) as client:
            client.sendall(PREFACE + frame(SETTINGS) + requests)
            world.acme.expect(len(streams))
            client.sendall(b"".join(frame(RST_STREAM, stream, number(CANCEL)) for stream in streams))
        cancelled += len(streams)
        retired = sum("too many HTTP/2 resets" in node.log for node in world.nodes)
    print(f"after {cancelled} cancellations, {retired} nodes have sent a GOAWAY")


def internal_redirects(world):
    token = world.bearer("*")
    assert world.call("acme-api", "/redirect/_piko/v1/tcp/globex-db", token | WEBSOCKET)[0] != 101
    for target in ("_piko/v1/tcp/globex-db", "elsewhere"):
        assert world.call("acme-api", f"/redirect/{target}", token)[2] == b"redirect"
    assert world.database.requests.empty()


def tenant_revocation(world):
    polls = [world.pool.submit(world.post, "acme-web", "/hang") for _ in range(9)]
    world.acme.expect(9)
    world.command("server", "tenant", "remove", "acme")
    assert {poll.result() for poll in polls} == {502}


def start_grpc(world):
    """Returns a function that opens a stream to globex's echo service."""
    echo = grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)
    service = grpc.server(world.pool, [grpc.method_handlers_generic_handler("test", {"echo": echo})])
    addr = f"127.0.0.1:{free_port()}"
    service.add_insecure_port(addr)
    service.start()
    world.stack.callback(lambda: service.stop(None).wait())
    world.agent("http", "globex-grpc", addr, "--upstream-protocol", "h2c")

    trust = grpc.ssl_channel_credentials(pathlib.Path(world.authority.roots).read_bytes())
    options = [("grpc.ssl_target_name_override", "globex-grpc.localhost"), ("grpc.enable_http_proxy", 0)]
    return world.stack.enter_context(grpc.secure_channel("127.0.0.1:443", trust, options)).stream_stream("/test/echo")


@contextlib.contextmanager
def surviving_stream(open_stream):
    outbox = queue.Queue()
    call = open_stream(iter(outbox.get, None), timeout=150)
    try:
        outbox.put(b"before")
        assert next(call) == b"before"
        yield
        outbox.put(b"after")
    finally:
        outbox.put(None)
    assert (list(call), call.code()) == ([b"after"], grpc.StatusCode.OK)


@pytest.mark.parametrize("world", PRODUCTS + WITH_HTTP2, indirect=True)
def test_a_tenant_loses_no_request_to_another_tenant_or_a_stranger(world):
    for endpoint in ("acme-web", "acme-api"):
        world.agent("http", endpoint, world.acme.addr)
    world.agent("tcp", "globex-db", world.database.addr)
    open_stream = start_grpc(world) if world.has_grpc else None
    world.settle()

    for disturbance in (cacheable_responses, long_response_heads, revocation, malformed_grpc, long_urls, internal_redirects,
                        cancellations, tenant_revocation):
        with world.losing_nothing(disturbance.__name__), surviving_stream(open_stream) if open_stream else contextlib.nullcontext():
            disturbance(world)


@pytest.mark.parametrize("world", PRODUCTS, indirect=True)
def test_packet_loss_behind_the_ingress_cuts_no_open_request(world):
    rule = ["INPUT", "-i", "front", "-j", "DROP"]
    held = [world.pool.submit(world.post, "globex-web", "/held") for _ in range(24)]
    world.globex.expect(24)
    try:
        for seconds in (2, 4, 4):
            run("iptables", "-w", "-A", *rule)
            time.sleep(seconds)
            run("iptables", "-w", "-D", *rule)
            world.settle()
    finally:
        world.globex.gate.set()
    assert [request.result() for request in held] == [200] * 24


def test_haproxy_keeps_a_node_whose_health_check_is_slow(tmp_path, authority):
    def after(seconds):
        return lambda conn, _: (time.sleep(seconds), conn.reply(200, b"done"))

    with Service(after(1.5)) as admin, Service(after(15)) as proxy:
        node, port = types.SimpleNamespace(admin=admin.addr, proxy=proxy.addr, upstream=proxy.addr), free_port()
        ingress = shipped_ingresses.haproxy(tmp_path, port, authority.identity(), node)
        try:
            assert subprocess.check_output(["curl", "-sk", "--noproxy", "*", f"https://127.0.0.1:{port}"]) == b"done"
        finally:
            ingress.kill()


def measure(world, name, fault, seconds):
    """Returns how long after the fault new requests were still lost, and how many requests hang at the end."""
    with Load(world, 0.1) as load:
        time.sleep(1)
        fault()
        begin = time.monotonic()
        time.sleep(seconds)
    time.sleep(5)

    lost = [call for call in load.calls if call.status != 200]
    detection = max([0, *(call.start - begin for call in lost)])
    hanging = sum(call.end is None for call in lost)
    slowest = max(call.end - call.start for call in load.calls if call.end)
    print(f"{name}: {len(lost)} of {len(load.calls)} lost within {detection:.1f} s, {hanging} hang, slowest {slowest:.1f} s")
    return detection, hanging


@pytest.mark.parametrize("world", PRODUCTS + WITH_HTTP2, indirect=True)
def test_failover_after_a_drain_a_kill_a_freeze_and_a_power_loss(world):
    def kill(index):
        world.nodes[index].kill()
        world.nodes[index].check()

    def restart(index):
        world.nodes[index] = world.start_node(index)
        world.settle()

    with world.losing_nothing("drain"):
        world.nodes[0].signal(signal.SIGTERM)
        time.sleep(8)  # longer than any health check needs to give up on a node
        world.globex.gate.set()
        assert world.nodes[0].wait(70) == 0
    restart(0)

    detection, hanging = measure(world, "kill", lambda: kill(1), 4)
    assert detection < 2 and not hanging
    restart(1)

    try:
        detection, hanging = measure(world, "freeze", lambda: world.nodes[2].signal(signal.SIGSTOP), 15)
    finally:
        world.nodes[2].signal(signal.SIGCONT)
    assert detection < (12 if world.product == "haproxy" else 10) or world.product == "nginx"
    assert not hanging or world.product != "haproxy"
    world.settle()

    try:
        detection, hanging = measure(world, "power loss", lambda: (world.network.vanish(0), kill(0)), 15)
    finally:
        world.network.appear(0)
    assert detection < 10
    assert not hanging or world.product != "haproxy"
