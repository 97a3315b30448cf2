# SPDX-License-Identifier: MIT
# Ordinary calls across distance: how many round trips they take, and what remembered windows cost.

import concurrent.futures
import contextlib
import os
import re
import signal
import socket
import subprocess
import threading
import time

import pytest
from cluster.reference.network import Network
from harness import builds, shipped_ingresses
from harness.piko import binary
from harness.ports import free_port
from harness.process import Process
from peer.service import Service
from peer.wire import Wire, address, connect
from support.routing import knows

pytestmark = [pytest.mark.plain("the clients are bare sockets"), pytest.mark.tokenless("the clients are bare sockets")]
ROUND_TRIP = 0.15
BODY = os.urandom(12_000_000)
BALANCER = "defaults\n mode tcp\n timeout connect 5s\n timeout client 5m\n timeout server 5m\nlisten agents\n bind {}\n server node {}\n"


@pytest.fixture
def site(piko, tmp_path, request):
    network = Network(tmp_path, 0)
    try:
        yield network.site("far", **getattr(request, "param", {"round_trip_ms": ROUND_TRIP * 1000, "mbit": 400}))
        piko.stop()
    finally:
        network.close()


def read_slowly(conn, head, step=50_000):
    conn.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, step)
    return b"".join(time.sleep(0.2) or conn.read_exact(step) for _ in range(int(head.get("content-length")) // step))


def api(conn, head):
    """Responds with as many bytes as the path says, if the request's body is unchanged."""
    body = read_slowly(conn, head) if head.target == b"/slow" else conn.read_body(head).body
    conn.reply(200 if BODY.startswith(body) else 400, BODY[: int(head.get("x-size") or 0)])


@contextlib.contextmanager
def distant_api(piko, site, has_ingress, flags=(), protocol="http", agent_flags=()):
    node, addr = piko.server(*flags, host="0.0.0.0"), f"{Network.HUB}:{free_port()}"
    with site.entered():
        service = Service(api, record=False)
    (piko.directory / "haproxy.cfg").write_text(BALANCER.format(addr, node.upstream))
    ingress = Process(["haproxy", "-db", "-f", piko.directory / "haproxy.cfg"], piko.directory, "haproxy")
    url = f"http://{addr}" if has_ingress else node.upstream_url.replace("0.0.0.0", Network.HUB)
    agent = piko.agent(protocol, url, "web", service.addr, "--connect.tunnels", 1, *agent_flags, prefix=site.prefix)
    node.distant_agent = agent
    piko.until(agent, lambda: node.listeners("web"))
    with service:
        try:
            yield node
        finally:
            agent.checked = True
            agent.kill()
            ingress.end(signal.SIGTERM)


def request(up, down):
    return b"POST / HTTP/1.1\r\nHost: web.example.com\r\nx-size: %d\r\nContent-Length: %d\r\n\r\n" % (down, up) + BODY[:up]


def fewest_round_trips(node, up, down, calls=12):
    times = []
    with Wire(connect(node.proxy, 30), keep=False) as client:
        for _ in range(calls):
            began = time.monotonic()
            client.send(request(up, down))
            assert client.read_until(b"\r\n\r\n").split()[1] == b"200" and client.read_exact(down) == BODY[:down]
            times.append(time.monotonic() - began)
    return min(times[calls // 2 :]) / ROUND_TRIP


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.parametrize(("up", "down", "limit"), [(50_000, 0, 1.8), (200_000, 0, 1.8), (1_000_000, 0, 2.9), (0, 1_000_000, 2)])
def test_a_warm_call_behind_an_ingress_takes_few_round_trips(piko, site, up, down, limit):
    with distant_api(piko, site, has_ingress=True) as node:
        assert fewest_round_trips(node, up, down) < limit


def seconds_on_a_new_connection(addr, up, down):
    began = time.monotonic()
    with Wire(connect(addr, 30), keep=False) as client:
        client.send(request(up, down))
        assert client.read_until(b"\r\n\r\n").split()[1] == b"200" and client.read_exact(down) == BODY[:down]
    return time.monotonic() - began


@pytest.mark.insecure
@pytest.mark.alone
@pytest.mark.namespaces
@pytest.mark.parametrize(("up", "down", "limit"), [(5_000_000, 0, 5.5), (0, 5_000_000, 4.5)])
def test_a_new_session_of_a_forward_borrows_the_window_of_earlier_ones(piko, site, up, down, limit):
    with distant_api(piko, site, has_ingress=False, protocol="tcp") as node:
        forward = piko.forward(node.proxy_url.replace("0.0.0.0", "127.0.0.1"), "web")
        times = [seconds_on_a_new_connection(forward.addr, up, down) for _ in range(10)]
        forward.stop()
    assert min(times[5:]) / ROUND_TRIP < limit


@pytest.mark.insecure
@pytest.mark.namespaces
@pytest.mark.parametrize("neighbor", ["none", "busy"])
def test_a_transfer_of_a_distant_forward_moves_only_for_a_neighbor(piko, site, neighbor):
    def call(client, up):
        client.send(request(up, 5))
        assert client.read_until(b"\r\n\r\n").split()[1] == b"200" and client.read_exact(5) == BODY[:5]

    node = piko.server(host="0.0.0.0")
    with Service(api, record=False) as service, contextlib.ExitStack() as stack:
        piko.agent("tcp", node, "web", service.addr)
        forward = piko.forward(node.proxy_url.replace("0.0.0.0", Network.HUB), "web", prefix=site.prefix, wait=False)
        forward.wait_line(lambda line: line["msg"] == "forwarding")
        with site.entered():
            clients = [stack.enter_context(Wire(connect(forward.addr, 30), keep=False)) for _ in range(1 + (neighbor == "busy"))]
        for client in clients:
            call(client, 0)

        upload = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1)).submit(call, clients[0], 3_000_000)
        while neighbor == "busy" and not upload.done():
            call(clients[1], 0)
        upload.result()
    forward.stop()
    node.stop()
    transports = sum(line["msg"] == "connection" for line in node.lines())
    assert transports - len(clients) == (neighbor == "busy")


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.timeout(180)
@pytest.mark.parametrize("site", [{"round_trip_ms": 60, "mbit": 20}], indirect=True)
def test_an_occasional_request_does_not_wait_behind_a_series_of_uploads(piko, site):
    uploads, is_done = [], threading.Event()

    def upload():
        while not is_done.is_set():
            uploads.append(seconds_on_a_new_connection(node.proxy, 6_000_000, 0))

    with distant_api(piko, site, has_ingress=True) as node:
        series = threading.Thread(target=upload)
        series.start()
        try:
            times = sorted(time.sleep(4) or seconds_on_a_new_connection(node.proxy, 0, 5) for _ in range(14))
        finally:
            is_done.set()
            series.join()
    assert len(uploads) >= 8 and times[-2] < 0.3, times


@pytest.mark.insecure
@pytest.mark.namespaces
@pytest.mark.parametrize("site", [{"round_trip_ms": 30, "mbit": 100}], indirect=True)
def test_the_debug_log_shows_loans(piko, site):
    def decisions():
        return {line["decision"] for line in node.lines() if line["msg"] == "tunnel decision"}

    with distant_api(piko, site, has_ingress=False, flags=["--log.level", "debug"]) as node:
        piko.until(node, lambda: seconds_on_a_new_connection(node.proxy, 0, 3_000_000) and "lend a window" in decisions())


@pytest.mark.insecure
@pytest.mark.alone
@pytest.mark.namespaces
@pytest.mark.parametrize(
    ("site", "size", "warnings"),
    [({"round_trip_ms": 50, "mbit": 100, "loss_percent": 2}, 1_500_000, 1), ({"round_trip_ms": 50, "mbit": 20}, 8_000_000, 0)],
    indirect=["site"],
)
def test_an_agent_names_bbr_once_if_loss_limits_a_transfer(piko, site, size, warnings):
    subprocess.run([*site.prefix, "sysctl", "-qw", "net.ipv4.tcp_congestion_control=reno"], check=True)
    with distant_api(piko, site, has_ingress=False) as node:
        for _ in range(3):
            seconds_on_a_new_connection(node.proxy, 0, size)
        hints = [line["hint"] for line in node.distant_agent.lines() if line["msg"] == "packet loss slows down transfers"]
    assert hints == ["set connect.congestion_control: bbr"] * warnings


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.namespaces
def test_six_chunked_uploads_at_once_take_few_round_trips(piko, site):
    chunks = b"".join(b"3e80\r\n%s\r\n" % BODY[at : at + 16_000] for at in range(0, 192_000, 16_000))
    upload = b"POST / HTTP/1.1\r\nHost: web.example.com\r\nTransfer-Encoding: chunked\r\n\r\n%s0\r\n\r\n" % chunks
    times = []
    with distant_api(piko, site, has_ingress=True) as node, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Wire(connect(node.proxy, 30), keep=False)) for _ in range(6)]
        for _ in range(20):
            began = time.monotonic()
            for client in clients:
                client.send(upload)
            assert [client.read_until(b"\r\n\r\n").split()[1] for client in clients] == [b"200"] * 6
            times.append(time.monotonic() - began)
    assert min(times[10:]) / ROUND_TRIP < 1.8


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.namespaces
def test_fifty_clients_that_stall_after_fast_transfers_borrow_at_most_8_mib(piko, site):
    with distant_api(piko, site, has_ingress=False) as node, contextlib.ExitStack() as stack:
        fewest_round_trips(node, 0, len(BODY), calls=4)
        for _ in range(50):
            client = stack.enter_context(socket.socket())
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(address(node.proxy))
            client.sendall(request(0, len(BODY)))
        time.sleep(8)
        # Each has its first window of 256 KiB, and a buffer can be twice as large as its content.
        assert 10 << 20 < node.metric("piko_buffer_bytes") < 2 * (50 * (256 << 10) + (8 << 20))


@pytest.mark.insecure
@pytest.mark.namespaces
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("program", "has_entry_node"),
    [
        pytest.param(binary, True, marks=pytest.mark.slow),
        pytest.param(builds.previous_release, False, marks=[pytest.mark.long, pytest.mark.builds]),
    ],
)
def test_a_slow_upload_after_fast_ones_outlasts_the_response_timeout(piko, site, monkeypatch, program, has_entry_node):
    monkeypatch.setenv("PIKO_SERVER_BIN", str(program()))
    with distant_api(piko, site, has_ingress=False, flags=["--proxy.timeout", "9s"]) as node:
        if has_entry_node:
            node = piko.server("--cluster.join", node.gossip.replace("0.0.0.0", "127.0.0.1"), "--proxy.timeout", "9s")
            piko.until(node, knows(node, 1))
        fewest_round_trips(node, len(BODY), 0, calls=3)
        with Wire(connect(node.proxy, 60)) as client:
            client.send(request(6_000_000, 0).replace(b"/", b"/slow", 1))
            assert client.read_until(b"\r\n").split()[1] == b"200"


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.namespaces
def test_the_window_of_an_http2_upload_grows(piko, site, tmp_path):
    """With a fixed window, it takes 46 round trips."""
    node = piko.server(host="0.0.0.0")
    (tmp_path / "body").write_bytes(BODY)
    with Service(api, record=False) as service:
        piko.agent("http", node, "web", service.addr)
        url = node.proxy_url.replace("0.0.0.0", Network.HUB)
        words = ["curl", "-sf", "--http2-prior-knowledge", "-H", "x-piko-endpoint: web", "-T", tmp_path / "body", url]
        seconds = subprocess.check_output([*site.prefix, *words, "-w", "%{time_total}"], timeout=60)
    assert float(seconds) < 35 * ROUND_TRIP


@pytest.mark.parametrize("product", ["haproxy", "nginx"])
def test_the_example_ingresses_give_an_http2_upload_a_window_of_1_mib(piko, authority, tmp_path, product):
    port = free_port()
    ingress = getattr(shipped_ingresses, product)(tmp_path, port, authority.identity("DNS:localhost"), piko.server())
    try:
        frames = subprocess.check_output(["nghttp", "-vny", f"https://127.0.0.1:{port}/_piko/ready"], text=True, timeout=30)
    finally:
        ingress.end(signal.SIGTERM)
    assert re.search(r"\[SETTINGS_INITIAL_WINDOW_SIZE\(0x04\):1048576\]", frames), frames
