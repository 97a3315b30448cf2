# SPDX-License-Identifier: MIT
# `bandwidth_limit`: what clients receive through a listener with a limit.

import concurrent.futures
import contextlib
import json
import random
import signal
import socket
import statistics
import time

import pytest
from harness.fleet import reload
from harness.piko import listening
from harness.ports import free_port
from harness.process import PikoProcess, Process
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.client import Client, fetch
from peer.http2 import HTTP2Service
from peer.service import Service
from peer.wire import Ended

NOISE = random.Random(1).randbytes(1 << 20)
ENDLESS = 1 << 40
MBIT = 125_000


def send_noise(conn, head):
    """Responds to /N with N bytes."""
    conn.read_body(head)
    size = int(head.target[1:])
    conn.send(f"HTTP/1.1 200 OK\r\nContent-Length: {size}\r\n\r\n".encode() + NOISE[:size])
    for sent in range(len(NOISE), size, len(NOISE)):
        conn.send(NOISE[:size - sent])


class Limited:
    """An agent with one listener, whose limit a reload changes. Clients connect to `addr`."""

    def __init__(self, piko, node, service, limit, protocol="http", url=None, grace="1s", env=None, **keys):
        self.file, self.metrics = piko.directory / "agent.yaml", f"127.0.0.1:{free_port()}"
        self.listener = {"endpoint_id": "web", "addr": service, "protocol": protocol, **keys}
        self.write(limit)
        flags = ["--config.path", self.file, "--connect.url", url or node.upstream_url, "--grace-period", grace,
                 "--server.enabled", "--server.bind-addr", self.metrics, *piko.dialling]
        self.agent = piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags), env=env)
        piko.until(self.agent, lambda: node.listeners("web"))
        self.addr = node.proxy if protocol == "http" else piko.forward(node, "web", "--grace-period", "1s").addr

    def write(self, limit):
        self.file.write_text(json.dumps({"listeners": [self.listener | ({"bandwidth_limit": limit} if limit else {})]}))

    def change(self, limit):
        self.write(limit)
        reload(self.agent)

    def waited(self):
        lines = fetch(self.metrics, "agent", "/metrics").body.decode().splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith("piko_agent_bandwidth_wait_seconds_total{"))

    def seconds_to_fetch(self, size, count=1, at_once=1):
        start = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(at_once) as clients:
            for body in clients.map(lambda _: fetch(self.addr, "web", f"/{size}", timeout=60).body, range(count)):
                assert body == NOISE[:size]
        return time.monotonic() - start

    @contextlib.contextmanager
    def dumps(self, count):
        """Yields a function that returns the bytes that endless downloads have received so far."""
        received, running = [0] * count, [True]

        def dump(number):
            with Client(self.addr, 30) as client:
                client.request("web", f"/{ENDLESS}").head()
                while running:
                    received[number] += len(client.wire.read_some())

        with concurrent.futures.ThreadPoolExecutor(count) as clients:
            dumping = [clients.submit(dump, number) for number in range(count)]
            try:
                eventually(lambda: all(received))
                yield lambda: sum(received)
            finally:
                running.clear()
            for each in dumping:
                each.result()


def rate(received, seconds):
    start, before = time.monotonic(), received()
    time.sleep(seconds)
    return (received() - before) / (time.monotonic() - start)


@pytest.fixture
def noise():
    with Service(send_noise, record=False) as service:
        yield service.addr


@pytest.mark.parametrize(("protocol", "keys"), [("http", {}), ("tcp", {}), ("tcp", {"compress": True}), ("tls", {})])
def test_all_connections_share_the_limit(piko, noise, protocol, keys):
    limited = Limited(piko, piko.server(), noise, "8Mbit", protocol, **keys)
    assert limited.seconds_to_fetch(250_000, count=4, at_once=4) > 0.9
    assert limited.waited() > 0


def test_small_responses_count_too(piko, noise):
    assert Limited(piko, piko.server(), noise, "1Mbit").seconds_to_fetch(5_000, count=25, at_once=5) > 0.9


def test_the_streams_of_an_http2_service_are_limited(piko):
    with HTTP2Service(lambda _: [[(":status", "200")], *(NOISE[at:at + 10_000] for at in range(0, 30_000, 10_000))]) as service:
        limited = Limited(piko, piko.server(), f"127.0.0.1:{service.port}", "1Mbit", upstream_protocol="h2c")
        assert limited.seconds_to_fetch(30_000, count=4, at_once=2) > 0.85


def test_an_upgraded_connection_is_limited(piko):
    def upgrade(conn, head):
        conn.send(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: raw\r\n\r\n" + NOISE)
        conn.close()

    with Service(upgrade) as service, Client(Limited(piko, piko.server(), service.addr, "8Mbit").addr) as client:
        start = time.monotonic()
        client.request("web", headers=[("Connection", "upgrade"), ("Upgrade", "raw")]).head()
        assert client.wire.read_to_end() == NOISE and time.monotonic() - start > 0.9


def test_resets_of_the_service_do_not_lift_the_limit(piko):
    def send_and_reset(conn, head):
        send_noise(conn, head)
        time.sleep(0.05)
        conn.reset()

    with Service(send_and_reset) as service:
        limited = Limited(piko, piko.server(), service.addr, "1kB/s")
        assert fetch(limited.addr, "web", "/30000", timeout=60).body == NOISE[:30_000]
        with pytest.raises(Ended):
            fetch(limited.addr, "web", "/30000", timeout=60)


def test_uploads_and_health_checks_do_not_wait(piko, noise):
    limited = Limited(piko, piko.server(), noise, "1kB/s", health="/1000000")
    assert fetch(limited.addr, "web", "/2", "POST", body=NOISE).body == NOISE[:2]
    assert limited.waited() < 1 and "the service is ill" not in limited.agent.log


def test_waiting_is_no_timeout_of_the_service(piko, service, clock):
    def respond(conn, head):
        send_noise(conn, head)
        conn.service.requests.put(head)

    limited = Limited(piko, piko.server(), service.fresh(respond).addr, "80kbit", env=clock.env, timeout="1s")
    with concurrent.futures.ThreadPoolExecutor(1) as background:
        with clock.without_timeouts():
            seconds = background.submit(limited.seconds_to_fetch, 1_000, count=25, at_once=25)
            for _ in range(25):
                service.request()
        assert seconds.result() > 2


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_a_reload_sets_and_lifts_the_limit_of_an_open_connection(piko, noise, protocol):
    limited = Limited(piko, piko.server(), noise, None, protocol)
    with limited.dumps(1) as received:
        for _ in range(2):
            limited.change("1Mbit")
            eventually(lambda: 0 < rate(received, 0.5) < 2 * MBIT)
            limited.change(None)
            eventually(lambda: rate(received, 0.5) > 10 * MBIT)


def test_a_replaced_listener_follows_the_limit_of_its_successor(piko, noise):
    limited = Limited(piko, piko.server(), noise, None, grace="1m")
    with limited.dumps(1) as received:
        limited.listener["standby"] = True
        limited.change("1Mbit")
        eventually(lambda: 0 < rate(received, 0.25) < 2 * MBIT)


def only_busy_node(nodes):
    busy = [node for node in nodes if any(row["open"] for row in json.loads(node.ask("/status/upstream/agents").body))]
    return busy[0] if len(busy) == 1 else None


def test_a_session_keeps_every_byte_when_its_node_crashes(piko, noise):
    nodes = piko.servers(2)
    with (FakeBalancer(*(node.upstream for node in nodes)) as agents,
          FakeBalancer(*(node.proxy for node in nodes)) as clients):
        Limited(piko, nodes[0], noise, "4Mbit", "tcp", f"{piko.scheme}://{agents.addr}")
        eventually(lambda: nodes[1].listeners("web"))
        forward = piko.forward(f"{piko.scheme}://{clients.addr}", "web")
        with Client(forward.addr, 30) as client:
            client.request("web", f"/{len(NOISE)}").head()
            # A large transfer moves to a lane, possibly at the other node. Meanwhile, both nodes or neither list it.
            body = client.wire.read_exact(400_000)
            busy = eventually(lambda: only_busy_node(nodes))
            busy.checked = True
            busy.kill()
            assert body + client.wire.read_exact(len(NOISE) - len(body)) == NOISE


@pytest.mark.parametrize(("words", "error"), [
    (["http", "web", "3000", "--bandwidth-limit", "5M"], 'got "5M", which can mean 5Mbit/s or 5MB/s'),
    (["tcp", "web", "3000", "--bandwidth-limit", ""], "--bandwidth-limit: expected a rate"),
])
def test_an_unclear_limit_is_refused(piko, words, error):
    ended = piko.run("agent", *words)
    assert ended.child.returncode == 1 and error in ended.log


@pytest.mark.alone
@pytest.mark.parametrize("protocol", ["http", "tcp"])
@pytest.mark.parametrize("mbit", [1, 100])
@pytest.mark.parametrize("transfers", [1, 8])
def test_transfers_stay_within_five_percent_of_the_limit(piko, noise, protocol, mbit, transfers):
    with Limited(piko, piko.server(), noise, f"{mbit}Mbit", protocol).dumps(transfers) as received:
        share = rate(received, 10) / (mbit * MBIT)
    print(f"{protocol}, {transfers} at {mbit} Mbit/s: {share:.2%}")
    assert 0.95 < share < 1.05


@pytest.mark.alone
@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_two_hundred_transfers_finish_within_the_limit(piko, noise, protocol):
    seconds = Limited(piko, piko.server(), noise, "20Mbit", protocol).seconds_to_fetch(125_000, count=200, at_once=200)
    print(f"{protocol}: {seconds:.2f} s for the bytes of 10 s")
    assert 9.9 < seconds < 12


@pytest.mark.alone
@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_a_query_does_not_wait_behind_dumps(piko, noise, protocol):
    limited = Limited(piko, piko.server(), noise, "5Mbit", protocol)
    with Client(limited.addr) as client:
        def query():
            time.sleep(0.01)
            start = time.monotonic()
            assert client.request("web", "/100").response().body == NOISE[:100]
            return time.monotonic() - start

        idle = statistics.median(query() for _ in range(50))
        with limited.dumps(8):
            delays = [query() - idle for _ in range(200)]
    print(f"{protocol}: median {statistics.median(delays) * 1000:.1f} ms, slowest {max(delays) * 1000:.1f} ms longer")
    assert max(delays) < 0.05


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_nginx_on_the_same_machine_sees_its_limited_downloads_progress(piko, tmp_path, protocol):
    """Each download gets 500 kB within nginx's send_timeout, as 8 kB/s do within the default of a minute."""
    addr = f"127.0.0.1:{free_port()}"
    (tmp_path / "file").write_bytes(NOISE * 6)
    folders = "".join(f"{kind}_temp_path {tmp_path}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {tmp_path}/pid; events {{}} http {{ {folders} access_log off; sendfile on;"
        f" send_timeout 5s; root {tmp_path}; server {{ listen {addr}; }} }}")
    nginx = Process(["nginx", "-e", tmp_path / "errors", "-c", tmp_path / "nginx.conf"], tmp_path, "nginx")
    try:
        eventually(lambda: listening(addr))
        limited = Limited(piko, piko.server(), addr, "400kB/s", protocol)
        with concurrent.futures.ThreadPoolExecutor(4) as clients:
            downloads = [clients.submit(fetch, limited.addr, "web", "/file", timeout=60) for _ in range(4)]
            time.sleep(25)
            limited.change("0")
            assert all(download.result().body == NOISE * 6 for download in downloads)
    finally:
        nginx.end(signal.SIGTERM)


@pytest.mark.linux("it asks for the segment size of loopback")
def test_only_a_low_limit_makes_the_segments_from_the_service_small(piko):
    def segment_size(conn, head):
        conn.reply(200, b"%d" % conn.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG))

    with Service(segment_size) as service:
        limited = Limited(piko, piko.server(), service.addr, None)
        for limit in ("1Mbit", "1Gbit", "1Mbit", "0"):
            limited.change(limit)
            assert (int(fetch(limited.addr, "web").body) < 1500) == (limit == "1Mbit")


def test_a_point_that_may_separate_thousands_is_logged_with_both_readings(piko, noise):
    def readings():
        return [(line["limit"], line["hint"].split()[-1]) for line in limited.agent.lines() if "decimal point" in line["msg"]]

    limited = Limited(piko, piko.server(), noise, "16.000 kbit/s")
    assert readings() == [("16kbit/s", "16Mbit/s")]
    assert piko.run("agent", "start", "--config.path", limited.file, "--config.check").child.returncode == 0
    for limit in ("16.000 kbit/s", "1.5Mbit", "0.500Mbit", "16000kbit", "2.048 Mbit"):
        limited.change(limit)
    assert eventually(lambda: readings()[1:]) == [("2048kbit/s", "2048Mbit/s")]
