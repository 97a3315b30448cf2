# SPDX-License-Identifier: MIT
# The metrics of a cluster add up to what its clients count, while their connections are open.

import contextlib
import json
import socket

import pytest
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Wire, connect

from .reference.deployment import PORTS

pytestmark = [pytest.mark.tokenless("the tenant has a token of its own"), pytest.mark.plain("independent of TLS")]


def cluster(piko, tmp_path, listeners, ports=(), **more):
    """Three nodes, and an agent of acme at the first one."""
    tenant = {"id": "acme", "endpoints": ["*"], "auth": {"hmac_secret_key": SECRET}}
    nodes = []
    for index in range(3):
        path = tmp_path / f"server-{index}.yaml"
        own = {"ports": [ports[index]]} if index < len(ports) else {}
        path.write_text(json.dumps({"upstream": {"tenants": [tenant]}, **own, **more}))
        nodes.append(piko.server("--config.path", path, *(["--cluster.join", nodes[0].gossip] if nodes else [])))
    dialling = {"url": nodes[0].upstream_url, "token": token(), "tenant_id": "acme", "tunnels": 1}
    (tmp_path / "agent.yaml").write_text(json.dumps({"connect": dialling, "listeners": listeners}))
    piko.start(PikoProcess, "agent", ["agent", "start", "--config.path", tmp_path / "agent.yaml"])
    eventually(lambda: all(sum(peer["endpoints"] for peer in node.nodes) == len(listeners) for node in nodes))
    return nodes


def total(nodes, *samples):
    return [sum(node.metric(sample) for node in nodes) for sample in samples]


def usage(nodes):
    names = ["received_bytes_total", "sent_bytes_total", "requests_total", "connections_total", "open"]
    return total(nodes, *(f'piko_tenant_{name}{{tenant="acme"}}' for name in names))


def web(conn, head):
    body = conn.read_body(head).body
    if b"/events" not in head.start:
        return conn.reply(200, body * 3)
    conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n" + b"x" * 5000)
    conn.read_to_end()


def database(conn):
    while True:
        conn.send(conn.read_exact(10) * 2)


def test_requests_and_open_sessions_count_once(piko, tmp_path):
    with Service(web) as api, Service(database, raw=True) as db, contextlib.ExitStack() as stack:
        listeners = [{"endpoint_id": "api", "addr": api.addr}, {"endpoint_id": "db", "addr": db.addr, "protocol": "tcp"}]
        nodes = cluster(piko, tmp_path, listeners, metrics={"endpoints": 1})
        for node in nodes:
            assert len(fetch(node.proxy, "api", method="POST", body=b"x" * 100_000).body) == 300_000
            download = stack.enter_context(Client(node.proxy)).request("api", "/events")
            stack.callback(download.wire.reset)
            download.head()
            download.wire.read_exact(5000)
        # Short messages, whose frames would add a third.
        for node in nodes[:2]:
            session = stack.enter_context(Wire(connect(piko.forward(node, "db").addr)))
            for _ in range(20):
                session.send(b"0123456789")
                session.read_exact(20)
        eventually(lambda: usage(nodes) == [300_400, 915_800, 6, 2, 5])
        samples = ['sent_bytes_total{endpoint="api"}', 'requests_total{endpoint="api",status="2xx"}', 'open{endpoint="api"}']
        assert total(nodes, *(f"piko_endpoint_{sample}" for sample in samples)) == [915_000, 3, 3]
        assert total(nodes, 'piko_endpoint_sent_bytes_total{endpoint="other"}') == [800]
        stack.close()
        eventually(lambda: usage(nodes) == [300_400, 915_800, 6, 2, 0])


def test_a_session_that_moves_to_its_own_connection_counts_once(piko, tmp_path):
    with Service(database, raw=True) as db:
        nodes = cluster(piko, tmp_path, [{"endpoint_id": "db", "addr": db.addr, "protocol": "tcp"}])
        with Wire(connect(piko.forward(nodes[0], "db").addr)) as session:
            while not any(line["msg"] == "connection" for line in nodes[0].lines()):
                session.send(b"x" * 20_000)
                session.read_exact(40_000)
            eventually(lambda: usage(nodes)[3:] == [1, 1])


@pytest.mark.slow
def test_udp_sessions_count_once_while_they_are_open(piko, tmp_path):
    with socket.socket(type=socket.SOCK_DGRAM) as service, socket.socket(type=socket.SOCK_DGRAM) as client:
        service.bind(("127.0.0.1", free_port()))
        service.settimeout(10), client.settimeout(10)
        numbers = [free_port() for _ in range(3)]
        ports = [{"addr": f"127.0.0.1:{port}", "endpoint_id": "game", "protocol": "udp"} for port in numbers[:2]]
        listener = {"endpoint_id": "game", "addr": f"127.0.0.1:{service.getsockname()[1]}", "protocol": "udp"}
        nodes = cluster(piko, tmp_path, [listener], ports)
        command = ["forward", "udp", f"127.0.0.1:{numbers[2]}", "game", "--connect.url", nodes[2].proxy_url]
        piko.start(PikoProcess, "forward", command).wait_line(lambda line: line["msg"] == "forwarding")
        for port in numbers:
            for _ in range(100):
                client.sendto(b"0123456789", ("127.0.0.1", port))
                packet, source = service.recvfrom(100)
                service.sendto(packet * 2, source)
                client.recv(100)
        eventually(lambda: usage(nodes) == [3000, 6000, 0, 3, 3])


@pytest.mark.long
@pytest.mark.namespaces
@pytest.mark.timeout(400)
def test_a_session_that_fails_over_twice_in_the_reference_deployment_counts_once(deployment):
    site = deployment()
    with site.laptop.entered():
        session = Wire(connect(PORTS["echo"], 60))

    def counted():
        return [node.process.metric('piko_endpoint_sent_bytes_total{endpoint="echo"}') for node in site.nodes]

    def exchange(count, size):
        """Returns how many bytes each node has counted."""
        before = counted()
        for _ in range(count):
            session.send(b"x" * size)
            session.read_exact(size)
        return [after - earlier for earlier, after in zip(before, counted(), strict=True)]

    def carrier():
        """Checks the count of 100 kB, and returns the node that counts now. A busy session may move to another node."""
        exchange(1, 1)
        assert sum(exchange(20, 5000)) == 100_000
        return site.nodes[exchange(1, 1).index(1)]

    with session:
        for _ in range(2):
            node = carrier()
            node.kill()
            site.settle()
            node.start()
            site.settle()
        carrier()
