# SPDX-License-Identifier: MIT
# Runs each cell of the table "What survives what" in docs/operations/high-availability.md. Two nodes have the settings
# of load-balancers.md, behind the shipped HAProxy file. All connections pass through the first node.

import collections
import concurrent.futures
import contextlib
import os
import queue
import re
import signal
import socketserver
import subprocess
import threading
import time
import types

import pytest
from harness.piko import ROOT, Node, binary, has_listener
from harness.ports import free_port
from harness.process import PikoProcess
from harness.shipped_ingresses import haproxy
from harness.usage import eventually
from peer import http1, tls
from peer.service import Service
from peer.websocket import WebSocket
from peer.wire import Ended, Wire, connect, readable
from support.tls_services import SecureService
from support.udp import udp

# By default grpcio restarts its threads in every forked process, which can abort that process before exec.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"
import grpc

pytestmark = [
    pytest.mark.plain("the ingress speaks plain HTTP to the nodes"),
    pytest.mark.tokenless("the nodes have a secret of their own"),
    pytest.mark.linux("the nodes have loopback addresses of their own"),
]

DOMAIN = "piko.localhost"
HOSTS = ["127.0.0.2", "127.0.0.3"]
GRACE, TIMEOUT = "10s", 40
SETTINGS = """
access: [{{endpoints: ["*"], allow: [everyone]}}]
ports: [{{addr: "{host}:{tcp}", endpoint_id: db}}, {{addr: "{host}:{udp}", endpoint_id: game, protocol: udp}}]
"""


def repeat(conn):
    while data := conn.read_some():
        conn.send(data)


@contextlib.contextmanager
def reflector():
    """A UDP service that appends its client's port to each packet. Yields its address."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            packet, sock = self.request
            sock.sendto(b"%s %d" % (packet, self.client_address[1]), self.client_address)

    with socketserver.UDPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


class Site(Service):
    """Finishes its response to a path when the test opens that path's gate."""

    def __init__(self):
        self.gates, self.arrivals = collections.defaultdict(threading.Event), collections.Counter()
        super().__init__(self.answer, record=False)

    def answer(self, conn, head):
        if head.get("upgrade"):
            peer = WebSocket.accept(conn, head=head)
            while message := peer.recv():
                peer.send(message)
            return conn.close()

        conn.read_body(head)
        path = head.target.decode()
        self.arrivals[path] += 1
        start = b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nfirst"
        is_streamed = path.startswith("/stream")
        conn.send(start * is_streamed)
        self.gates[path].wait(100)
        return conn.send(start * (not is_streamed) + b" last")


class World:
    def __init__(self, piko, authority, stack):
        self.piko, self.authority, self.stack, self.directory = piko, authority, stack, piko.directory
        names = "proxy", "upstream", "admin", "gossip", "tcp", "udp", "ingress", "grpc", "db", "raw", "game"
        self.ports = {name: free_port() for name in names}
        self.identity = authority.identity(f"DNS:{DOMAIN},DNS:*.{DOMAIN}")
        self.trust = ["--connect.url", f"https://piko.localhost:{self.ports['ingress']}", "--connect.tls.root-cas", authority.roots]
        (self.directory / "secret").write_text(os.urandom(32).hex())
        self.services = self.start_services()

        self.ingresses = []
        stack.callback(lambda: [process.kill() for process in (*piko.processes, *self.ingresses)])
        self.node = self.start_node(HOSTS[0])
        self.start_ingress()
        self.start_agent()
        for kind, endpoint in (("tcp", "db"), ("tcp", "raw"), ("udp", "game")):
            command = piko.looped("forward", kind, f"127.0.0.1:{self.ports[endpoint]}", endpoint, *self.trust)
            piko.start(PikoProcess, "forward", command).wait_line(lambda line: line["msg"] == "forwarding")
        eventually(lambda: has_listener(self.ports["db"]) and has_listener(self.ports["raw"]))

    def start_services(self):
        self.site = self.stack.enter_context(Site())
        database = self.stack.enter_context(Service(repeat, raw=True))
        vault = self.stack.enter_context(SecureService(self.authority.server_context(self.identity), handler=repeat, raw=True))
        game = self.stack.enter_context(reflector())

        method = grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test", {"echo": method})])
        streams = f"127.0.0.1:{free_port()}"
        server.add_insecure_port(streams)
        server.start()
        self.stack.callback(lambda: server.stop(None).wait())
        return {"web": (self.site.addr, "protocol: http"), "raw": (self.site.addr, "protocol: tcp"),
                "db": (database.addr, "protocol: tcp"), "vault": (vault.addr, "protocol: tls"),
                "game": (game, "protocol: udp"), "grpc": (streams, "upstream_protocol: h2c")}

    def node_at(self, host):
        return types.SimpleNamespace(**{name: f"{host}:{self.ports[name]}" for name in ("proxy", "upstream", "admin", "gossip")})

    def start_node(self, host):
        text = re.search(r"```yaml\n(.*?)```", (ROOT / "docs/operations/load-balancers.md").read_text(), re.DOTALL)[1]
        for old, new in {"piko.example.com": DOMAIN, "/etc/piko": self.directory, "192.0.2.10": "127.0.0.1"}.items():
            text = text.replace(old, str(new))
        config, at = self.directory / f"{host}.yaml", self.node_at(host)
        config.write_text(text + SETTINGS.format(host=host, **self.ports))

        node = self.piko.start(Node, "server", self.piko.looped(
            "server", "--config.path", config, "--proxy.bind-addr", at.proxy, "--upstream.bind-addr", at.upstream,
            "--admin.bind-addr", at.admin, "--cluster.gossip.bind-addr", at.gossip, "--grace-period", GRACE,
            "--cluster.join", ",".join(self.node_at(peer).gossip for peer in HOSTS)))
        vars(node).update(vars(at))
        self.piko.until(node, lambda: node.ready)
        return node

    def start_ingress(self):
        """gRPC has a backend of its own, here in a second process."""
        self.ingresses = []
        for name in ("ingress", "grpc"):
            (self.directory / name).mkdir(exist_ok=True)
            self.ingresses.append(haproxy(self.directory / name, self.ports[name], self.identity,
                                          *map(self.node_at, HOSTS), http2=name == "grpc", domain=DOMAIN))

    def start_agent(self):
        config = self.directory / "agent.yaml"
        listeners = (f'  - {{endpoint_id: {name}, addr: "{addr}", {more}}}\n' for name, (addr, more) in self.services.items())
        config.write_text("listeners:\n" + "".join(listeners))
        token = subprocess.check_output([binary(), "token", "agent", "*", "--secret-file", self.directory / "secret"], text=True)
        self.agent = self.piko.start(PikoProcess, "agent", self.piko.looped(
            "agent", "start", "--config.path", config, "--connect.token", token.strip(), "--grace-period", GRACE, *self.trust))
        self.piko.until(self.agent, lambda: set(self.services) <= {
            line["endpoint_id"] for line in self.agent.lines() if line["msg"] == "connected to server"})

    def connect(self, addr, name=None):
        sock = connect(addr, TIMEOUT)
        return self.stack.enter_context(Wire(tls.TLSSocket(sock, self.authority.context(), name) if name else sock))

    def connect_to_ingress(self):
        return self.connect(f"127.0.0.1:{self.ports['ingress']}", "web.piko.localhost")


# Each kind opens a connection, and returns a function that tells what has become of it.


def session(wire):
    def probe():
        wire.send(b"ping")
        assert wire.read_exact(4) == b"ping"
        return "survives"

    probe()
    return probe


def request(world, wire, method, prefix):
    path = f"/{prefix}/{os.urandom(8).hex()}"
    gate = world.site.gates[path]
    world.stack.callback(gate.set)
    wire.send(f"{method} {path} HTTP/1.1\r\nHost: web.piko.localhost\r\nContent-Length: 0\r\n\r\n".encode())
    eventually(lambda: world.site.arrivals[path])
    if prefix == "stream":
        wire.read_until(b"first")

    def probe():
        gate.set()
        if prefix == "stream":
            assert wire.read_exact(5) == b" last"
        elif (response := http1.read_response(wire)).status in (502, 503):
            return "ends"
        else:
            assert response.body == b"first last"
        return "survives" if world.site.arrivals[path] == 1 else "is retried"

    return probe


def websocket(world):
    wire = world.connect_to_ingress()
    wire.send(b"GET / HTTP/1.1\r\nHost: web.piko.localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
              b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")
    assert http1.read_response(wire).status == 101
    peer = WebSocket(wire, client=True)

    def probe():
        peer.send(b"ping")
        return "survives" if peer.read_frame()[2] == b"ping" else "ends"

    assert probe() == "survives"
    return probe


def grpc_stream(world):
    with open(world.authority.roots, "rb") as roots:
        trust = grpc.ssl_channel_credentials(roots.read())
    options = [("grpc.ssl_target_name_override", "grpc.piko.localhost"), ("grpc.enable_http_proxy", 0)]
    channel = world.stack.enter_context(grpc.secure_channel(f"127.0.0.1:{world.ports['grpc']}", trust, options))
    outbox = queue.Queue()
    world.stack.callback(outbox.put, None)
    call = channel.stream_stream("/test/echo")(iter(outbox.get, None), timeout=100)

    def probe():
        outbox.put(b"ping")
        try:
            assert next(call) == b"ping"
        except grpc.RpcError as error:
            assert error.code() != grpc.StatusCode.DEADLINE_EXCEEDED
            return "ends"
        return "survives"

    assert probe() == "survives"
    return probe


def udp_session(world, host, port):
    client = world.stack.enter_context(udp())

    def exchange(packet):
        client.sendto(packet, (host, port))
        while readable([client], 0.2):
            echoed, source = client.recv(100).split()
            if echoed == packet:
                return source
        return None

    first = eventually(lambda: exchange(b"before"), TIMEOUT)
    return lambda: "survives" if eventually(lambda: exchange(b"after"), TIMEOUT) == first else "reopens"


KINDS = {
    "TCP session of a forward": lambda world: session(world.connect(f"127.0.0.1:{world.ports['db']}")),
    "HTTP through a forward": lambda world: request(world, world.connect(f"127.0.0.1:{world.ports['raw']}"), "POST", "held"),
    "TCP session of a public port": lambda world: session(world.connect(f"{HOSTS[0]}:{world.ports['tcp']}")),
    "TLS passthrough": lambda world: session(world.connect(world.node.proxy, "vault.piko.localhost")),
    "WebSocket": websocket,
    "gRPC stream": grpc_stream,
    "response that has begun: a download, SSE": lambda world: request(world, world.connect_to_ingress(), "GET", "stream"),
    "POST without a response yet": lambda world: request(world, world.connect_to_ingress(), "POST", "held"),
    "GET without a response yet": lambda world: request(world, world.connect_to_ingress(), "GET", "held"),
    "UDP session of a forward": lambda world: udp_session(world, "127.0.0.1", world.ports["game"]),
    "UDP session of a public port": lambda world: udp_session(world, HOSTS[0], world.ports["udp"]),
}


def outcomes(probes):
    def outcome(probe):
        try:
            return probe()
        except (Ended, ConnectionError):
            return "ends"

    return {kind: outcome(probe) for kind, probe in probes.items()}


def table():
    page = (ROOT / "docs/operations/high-availability.md").read_text().partition("\n## What survives what\n")[2]
    lines = re.search(r"^(\|.*\n)+", page, re.MULTILINE)[0].splitlines()
    (_, *events), _, *rows = ([re.sub(r"\[(.*?)\]\(.*?\)", r"\1", cell).strip(" *") for cell in line.split("|")[1:-1]] for line in lines)
    return {event: {row[0]: row[column] for row in rows} for column, event in enumerate(events, 1)}


@pytest.mark.parametrize("event", table())
@pytest.mark.timeout(200)
def test_each_connection_fares_as_the_table_says(piko, authority, event):
    victim, verb = event.split()
    drains = verb == "restarts" and victim != "ingress"
    with contextlib.ExitStack() as stack:
        world = World(piko, authority, stack)
        early = {kind: start(world) for kind, start in KINDS.items() if drains and "UDP" not in kind}
        late = {kind: start(world) for kind, start in KINDS.items()}
        world.start_node(HOSTS[1])

        processes = {"node": [world.node], "ingress": world.ingresses, "agent": [world.agent]}[victim]
        for process in processes:
            process.signal({"restarts": signal.SIGTERM, "crashes": signal.SIGKILL}[verb])
        time.sleep(1)
        while_draining = outcomes(early)
        for process in processes:
            process.wait(30)
        {"node": lambda: world.start_node(HOSTS[0]), "ingress": world.start_ingress, "agent": world.start_agent}[victim]()
        seen = outcomes(late)

        for process in piko.processes:
            process.check()

    for kind, outcome in while_draining.items():
        assert outcome == "survives", f"{kind}, during the grace period"
        seen[kind] = {"ends": "drains", "is retried": "drains, then is retried"}.get(seen[kind], seen[kind])
    assert seen == table()[event]
