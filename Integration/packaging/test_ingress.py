# SPDX-License-Identifier: MIT
# The examples of docker/ingress as they are, in front of a real server. Only names, addresses and certificates are
# replaced. Piko's own host name is localhost here, so that agents and forwards can resolve it.

import asyncio
import concurrent.futures
import contextlib
import os
import pathlib
import queue
import re
import signal
import socket
import subprocess
import threading
import types

import pytest
from websockets.asyncio.client import connect
from websockets.sync.server import serve

from cluster.place import Namespaces
from harness.blackhole import drop_packets, unresponsive
from harness.piko import ROOT, binary, listening
from harness.ports import free_port
from harness.process import PikoProcess, Process
from harness.shipped_ingresses import apply_nginx_sysctls, caddy, haproxy, haproxy_http2, nginx, traefik
from harness.usage import eventually
from peer.client import fetch
from peer.wire import Wire

# By default grpcio restarts its threads in every forked process, which can abort that process before exec.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"
import grpc  # noqa: E402

pytestmark = [
    pytest.mark.plain("the proxies speak plain HTTP to the server"),
    pytest.mark.tokenless("the requests have no tokens"),
]


@pytest.fixture
def site():
    """A service that answers every request with "hello" and echoes the messages of WebSockets."""

    def page(connection, request):
        return None if "Upgrade" in request.headers else connection.respond(200, "hello")

    def echo(connection):
        for message in connection:
            connection.send(message)

    with serve(echo, "127.0.0.1", free_port(), process_request=page) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield "127.0.0.1:%d" % server.socket.getsockname()[1]
        server.shutdown()
        thread.join()


async def echoed(port, context):
    """Sends a message over a WebSocket and returns the response.

    The client uses one thread: Python 3.11 loses data when two threads share a TLS connection."""
    async with asyncio.timeout(20):
        async with connect("wss://web.localhost/", host="127.0.0.1", port=port, ssl=context) as client:
            await client.send("echo")
            return await client.recv()


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("start", [nginx, haproxy, caddy])
def test_each_example_carries_3000_tunnels(start, piko, authority, service, tmp_path):
    node, port = piko.server(), free_port()
    ingress = start(tmp_path, port, authority.identity("DNS:localhost,DNS:web.localhost"), node)
    try:
        (tmp_path / "agent.yaml").write_text(
            f"connect: {{url: 'https://localhost:{port}', tunnels: 1, tls: {{root_cas: {authority.roots}}}}}\n"
            + "listeners:\n"
            + "".join(f"  - {{endpoint_id: web-{number}, addr: '{service.addr}'}}\n" for number in range(3000))
        )
        piko.start(PikoProcess, "agent", ["agent", "start", "--config.path", tmp_path / "agent.yaml"])
        eventually(lambda: node.metric("piko_upstreams_connected_upstreams") == 3000, 120)
        assert fetch(node.proxy, "web-2999").body == b"hello"
    finally:
        piko.stop()
        ingress.end(signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.parametrize("start", [nginx, haproxy, *(pytest.param(each, marks=pytest.mark.long) for each in (caddy, traefik))])
def test_clients_agents_and_forwards_use_one_port_with_tls(start, piko, authority, site, tmp_path):
    node, port = piko.server(), free_port()
    trust = "--connect.tls.root-cas", authority.roots
    identity = authority.identity("DNS:localhost,DNS:web.localhost")
    ingress = start(tmp_path, port, identity, node)
    try:
        for kind, endpoint in (("http", "web"), ("tcp", "raw")):
            agent = piko.agent(kind, f"https://localhost:{port}", endpoint, site, *trust)
            piko.until(agent, lambda: node.listeners(endpoint) == 1)

        get = ["curl", "-sS", "--max-time", "10", "--cacert", authority.roots]
        assert subprocess.check_output([*get, f"https://web.localhost:{port}/"]) == b"hello"

        assert asyncio.run(echoed(port, authority.context())) == "echo"

        local = f"127.0.0.1:{free_port()}"
        forward = piko.start_forward(f"https://localhost:{port}", "raw", local, *trust)
        piko.until(forward, lambda: listening(local))
        assert subprocess.check_output([*get, f"http://{local}/"]) == b"hello"
    finally:
        piko.stop()
        ingress.end(signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.parametrize("start", [nginx, haproxy, haproxy_http2, pytest.param(caddy, marks=pytest.mark.long)])
def test_the_heartbeats_for_a_slow_service_reach_the_forward(start, piko, authority, service, tmp_path):
    node, port = piko.server("--proxy.http.http2-websockets"), free_port()
    ingress = start(tmp_path, port, authority.identity("DNS:localhost"), node)
    try:
        agent = piko.agent("tcp", node, "raw", service.addr)
        forward = piko.forward(f"https://localhost:{port}", "raw", "--connect.tls.root-cas", authority.roots)
        with unresponsive(service.listener, 6.5):
            assert subprocess.check_output(["curl", "-sS", "--max-time", "30", forward.addr]) == b"hello"
        assert sum(line["msg"] == "session started" for line in agent.lines()) == 1
    finally:
        piko.stop()
        ingress.end(signal.SIGTERM)


@pytest.mark.slow
def test_one_backend_with_the_settings_of_the_manual_serves_everything(piko, authority, site, tmp_path):
    def token(kind):
        command = [binary(), "token", kind, "*", "--secret-file", tmp_path / "secret"]
        return subprocess.check_output(command, text=True).strip()

    page = (ROOT / "docs/operations/load-balancers.md").read_text()
    settings = re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1]
    (tmp_path / "server.yaml").write_text(settings.replace("piko.example.com", "piko.localhost").replace("/etc/piko", str(tmp_path)))
    (tmp_path / "secret").write_text(os.urandom(32).hex())
    node, port = piko.server("--config.path", tmp_path / "server.yaml"), free_port()
    identity = authority.identity("DNS:piko.localhost,DNS:web.piko.localhost")
    (tmp_path / "bundle.pem").write_text("".join(pathlib.Path(part).read_text() for part in (identity.cert, identity.key)))
    (tmp_path / "haproxy.cfg").write_text(
        f"listen piko\n mode http\n bind 127.0.0.1:{port} ssl crt {tmp_path}/bundle.pem\n option log-health-checks\n"
        f" option httpchk GET /_piko/ready\n server one {node.proxy} check\n")
    ingress = Process(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"], tmp_path, "haproxy")
    try:
        eventually(lambda: "Layer7 check passed" in ingress.log)
        url, flags = f"https://piko.localhost:{port}", ["--connect.tls.root-cas", authority.roots, "--connect.token"]
        for kind, endpoint in (("http", "web"), ("tcp", "raw")):
            agent = piko.agent(kind, url, endpoint, site, *flags, token("agent"))
            agent.wait_line(lambda line: line["msg"] == "connected to server")

        get = ["curl", "-sS", "--max-time", "10", "--cacert", authority.roots]
        bearer = f"Authorization: Bearer {token('client')}"
        assert subprocess.check_output([*get, "-H", bearer, f"https://web.piko.localhost:{port}/"]) == b"hello"
        assert subprocess.check_output([*get, piko.forward(url, "raw", *flags, token("client")).addr]) == b"hello"
    finally:
        piko.stop()
        ingress.end(signal.SIGTERM)


@pytest.mark.insecure
@pytest.mark.slow
def test_nginx_passes_grpc_streams_and_their_status(piko, authority, tmp_path):
    def repeat(requests, context):
        yield from requests
        context.abort(grpc.StatusCode.NOT_FOUND, dict(context.invocation_metadata())["x-forwarded-proto"])

    handler = grpc.method_handlers_generic_handler("test", {"repeat": grpc.stream_stream_rpc_method_handler(repeat)})
    service = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [handler])
    addr = f"127.0.0.1:{free_port()}"
    service.add_insecure_port(addr)
    service.start()
    node, port = piko.server("--proxy.trusted-proxies", "127.0.0.1"), free_port()
    ingress = nginx(tmp_path, port, authority.identity("DNS:web.localhost"), node)
    try:
        piko.agent("http", node, "web", addr, "--upstream-protocol", "h2c")
        trust = grpc.ssl_channel_credentials(pathlib.Path(authority.roots).read_bytes())
        options = [("grpc.ssl_target_name_override", "web.localhost"), ("grpc.enable_http_proxy", 0)]
        with grpc.secure_channel(f"127.0.0.1:{port}", trust, options) as channel:
            outbox = queue.Queue()
            call = channel.stream_stream("/test/repeat")(iter(outbox.get, None), timeout=30)
            for message in (b"small", os.urandom(2_000_000)):
                outbox.put(message)
                assert next(call) == message
            outbox.put(None)
            assert (call.code(), call.details()) == (grpc.StatusCode.NOT_FOUND, "https")
    finally:
        service.stop(None)
        piko.stop()
        ingress.end(signal.SIGTERM)


@pytest.mark.long
@pytest.mark.namespaces
@pytest.mark.timeout(200)
def test_nginx_ends_the_requests_in_flight_when_a_node_loses_power(authority, tmp_path):
    with contextlib.closing(Namespaces(0)) as network, contextlib.ExitStack() as stack:
        apply_nginx_sysctls(network.hub)
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 8000)))
        node = types.SimpleNamespace(proxy="127.0.0.1:8000", upstream="127.0.0.1:8001")
        stack.callback(nginx(tmp_path, 443, authority.identity("DNS:localhost"), node).end, signal.SIGTERM)

        clients = []
        for before, after, limit in ((b"ab", b"", 20), (b"a", b"b", 120)):
            plain = socket.create_connection(("127.0.0.1", 443), limit)
            client = stack.enter_context(authority.context().wrap_socket(plain, server_hostname="localhost"))
            client.sendall(b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n" + before)
            served = stack.enter_context(Wire(listener.accept()[0]))
            served.read_until(b"\r\n\r\n" + before)
            drop_packets(served.sock)
            client.sendall(after)
            clients.append(client)
        assert [client.recv(11) for client in clients] == [b"HTTP/1.1 50"] * 2
