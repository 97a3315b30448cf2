# SPDX-License-Identifier: MIT
# An agent on a bad network: an outage, a slow uplink, a metered connection. The agent runs in its own network
# namespace, so these tests need root.

import json
import pathlib
import shutil
import subprocess
import threading
import time
from datetime import datetime

import pytest

from cluster.place import run
from harness.durations import timed
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from peer.websocket import WebSocket

pytestmark = pytest.mark.namespaces


def agent(piko, place, node, kind, endpoint, addr, *flags):
    command = ["agent", kind, endpoint, addr, "--connect.url", node.upstream_url, *piko.dialling, *flags]
    started = piko.start(PikoProcess, f"agent-{endpoint}", piko.looped(*command), prefix=place.prefix(0))
    eventually(lambda: node.listeners(endpoint) == 1, 10)
    return started


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("seconds", [8, pytest.param(24, marks=pytest.mark.long)])
def test_a_connection_survives_a_network_outage(piko, place, seconds):
    """During the outage the endpoint has no upstream. Afterwards the same connection continues.

    The outage also separates the agent from its service, and the agent resets that connection after 30 s."""
    with Service(raw=True, host=place.HUB, handler=echo) as service:
        node = piko.server(host=place.HUB)
        agent(piko, place, node, "tcp", "db", service.addr)
        shell = WebSocket.dial(node.proxy, "/_piko/v1/tcp/db", timeout=60)
        shell.send(b"before")
        assert received(shell, 6) == b"before"
        place.vanish(0)
        lost = time.monotonic()
        shell.send(b"during")
        eventually(lambda: node.listeners("db") == 0, 7, "the node to notice")
        time.sleep(max(0.0, lost + seconds - time.monotonic()))
        place.appear(0)
        assert received(shell, 6) == b"during"
        shell.send(b"after")
        assert received(shell, 5) == b"after" and service.count == 1
        eventually(lambda: node.listeners("db") == 1, 20, "one tunnel again")


@pytest.mark.insecure
@pytest.mark.plain("the certificate has another name than the server's")
@timed(0.5)
def test_an_ipv6_address_that_swallows_packets_delays_an_agent_by_less_than_half_a_second(piko, place, limit):
    """The server's name has that address and one of IPv4 (RFC 8305)."""
    name, node = place.names[0], piko.server(host=place.HUB)
    run("ip", "-n", name, "addr", "add", "2001:db8:77::2/64", "dev", "f0-node", "nodad")
    nobody = ["lladdr", "02:00:00:00:00:99", "nud", "permanent"]
    run("ip", "-n", name, "neigh", "replace", "2001:db8:77::1", *nobody, "dev", "f0-node")
    directory = pathlib.Path("/etc/netns") / name
    directory.mkdir(parents=True)
    try:
        (directory / "hosts").write_text(f"2001:db8:77::1 server.test\n{place.HUB} server.test\n")
        url = node.upstream_url.replace(place.HUB, "server.test")
        command = piko.looped("agent", "http", "web", "1", "--connect.url", url, *piko.dialling)
        started = piko.start(PikoProcess, "agent-web", command, prefix=place.prefix(0))
        connected = started.wait_line(lambda line: line["msg"] == "connected to server")
        began = started.wait_line(lambda line: line["msg"] == "agent started")
        took = when(connected) - when(began)
        assert 0.2 < took < limit, took
    finally:
        shutil.rmtree(directory)


def when(line):
    return datetime.fromisoformat(line["ts"]).timestamp()


def echo(conn):
    while True:
        conn.send(conn.read_exact(1))


def received(socket, count):
    got = b""
    while len(got) < count:
        got += socket.recv()
    return got


@pytest.mark.insecure
@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("downloads", [1, 8])
def test_downloads_over_a_slow_uplink_complete(piko, place, downloads):
    size = 1_600_000 // downloads
    body = bytes(range(256)) * (size // 256)
    link = ["ip", "netns", "exec", place.names[0], "tc", "qdisc", "add", "dev", "f0-node", "root"]
    run(*link, "tbf", "rate", "200kbit", "burst", "4k", "latency", "4s")
    # TCP resends a lost segment behind that queue, which takes longer than the timeout of a ping.
    large = ["-p", "tcp", "!", "-i", "lo", "-m", "length", "--length", "1000:"]
    one_in_150 = ["-m", "statistic", "--mode", "nth", "--every", 150, "--packet", 0]
    run("iptables", "-A", "INPUT", *large, *one_in_150, "-j", "DROP")
    with Service(reply(200, body), host=place.HUB) as service:
        node = piko.server(host=place.HUB)
        started = agent(piko, place, node, "http", "web", service.addr)
        answers = []
        threads = [threading.Thread(target=lambda: answers.append(fetch(node.proxy, "web", timeout=200).body))
                   for _ in range(downloads)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert answers == [body] * downloads
        assert not [line for line in started.lines() if line["msg"] == "not connected to server"]


@pytest.mark.insecure
@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("listeners, sharing", [(2, []), (50, ["--connect.share"])], ids=["few", "many"])
def test_an_idle_agent_uses_less_than_a_megabyte_a_day(piko, place, tmp_path, listeners, sharing):
    node, names = piko.server(host=place.HUB), [f"e{number}" for number in range(listeners)]
    configuration = {"listeners": [{"endpoint_id": name, "addr": "1"} for name in names]}
    (tmp_path / "agent.yaml").write_text(json.dumps(configuration))
    # With more tunnels than nodes, the agent also looks for new nodes, at first often.
    flags = ["--config.path", tmp_path / "agent.yaml", "--connect.url", node.upstream_url, "--connect.tunnels", "1"]
    command = piko.looped("agent", "start", *flags, *sharing, *piko.dialling)
    piko.start(PikoProcess, "agent", command, prefix=place.prefix(0))
    eventually(lambda: all(node.listeners(name) == 1 for name in names), 10)
    time.sleep(5)
    before, seconds = moved(place), 150
    time.sleep(seconds)
    daily = (moved(place) - before) * 86400 / seconds
    print(f"{daily / 1e6:.2f} MB a day")
    assert 0 < daily < 1e6


def moved(place):
    """IPv4 bytes of the agent's network in both directions, without ARP and IPv6 housekeeping of the test's link."""
    command = [*place.prefix(0), "cat", "/proc/net/netstat"]
    shown = subprocess.run(command, check=True, capture_output=True, timeout=20, text=True).stdout
    names, values = (line.split() for line in shown.splitlines() if line.startswith("IpExt:"))
    counts = dict(zip(names, values))
    return int(counts["InOctets"]) + int(counts["OutOctets"])
