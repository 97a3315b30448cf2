# SPDX-License-Identifier: MIT
# A forward repeats its first dial if the node is lost, but not if only the service is slow.

import time

import pytest
from harness.blackhole import drop_packets, unresponsive
from peer.http1 import head_bytes
from peer.link import Link
from peer.service import Service
from peer.websocket import UPGRADE
from peer.wire import Wire, connect

QUICK_STOP = "--grace-period", "1s"
RELAYED = pytest.mark.plain("the relay does not speak TLS")


@pytest.fixture
def database():
    with Service(lambda conn: conn.send(b"welcome"), raw=True) as service:
        yield service


def greeting(forward):
    with Wire(connect(forward.addr, 60)) as client:
        return client.read_to_end()


def dials(agent):
    return sum(line["msg"] == "session started" for line in agent.lines())


@pytest.mark.parametrize("nodes", [pytest.param(1, marks=pytest.mark.slow), 2])
def test_a_slow_service_is_dialled_once(piko, database, nodes):
    first, last = piko.servers(nodes, QUICK_STOP)
    agent = piko.agent("tcp", last, "db", database.addr)
    forward = piko.forward(first, "db")
    assert greeting(forward) == b"welcome"
    with unresponsive(database.listener, 4.5):
        assert greeting(forward) == b"welcome"
    piko.stop()
    assert dials(agent) == 2


@pytest.mark.slow
def test_a_client_waits_for_one_timeout_and_the_agent_logs_no_reset(piko, database):
    node = piko.server()
    agent = piko.agent("tcp", node, "db", database.addr, "--timeout", "15s")
    forward = piko.forward(node, "db")
    drop_packets(database.listener)
    began = time.monotonic()
    assert greeting(forward) == b""
    assert 9.5 < time.monotonic() - began < 14
    error = forward.wait_line(lambda line: line["msg"] == "endpoint not reached")["error"]
    assert error.endswith("upstream timeout: the agent did not connect to its service in time")
    assert "timed out" in agent.wait_line(lambda line: line["msg"] == "service not reached")["error"]
    assert dials(agent) == 1


def test_a_connection_that_was_upgraded_early_carries_no_further_request(piko, database, clock):
    node = piko.server()
    piko.agent("tcp", node, "db", database.addr, "--timeout", "3s", env=clock.env)
    drop_packets(database.listener)
    request = head_bytes("GET /_piko/v1/tcp/db HTTP/1.1", [("Host", "localhost"), *UPGRADE, ("x-piko-heartbeat", "1")])
    with Wire(connect(node.proxy, 30)) as client:
        with clock.without_timeouts():
            client.send(request)
            assert client.read_until(b"\r\n\r\n").startswith(b"HTTP/1.1 101")
            client.send(request)
        frame = client.read_to_end().lstrip(b"\x8a\0")
    assert frame[:4] == b"\x82\x7e" + len(frame[4:]).to_bytes(2)
    assert frame[4:].startswith(b"HTTP/1.1 50") and frame.count(b"HTTP/1.1") == 1


@RELAYED
@pytest.mark.slow
@pytest.mark.parametrize("fate", ["drop", "forget"], ids=["killed", "powerless"])
def test_a_node_that_is_lost_after_a_heartbeat_is_replaced(piko, database, fate):
    node = piko.server(*QUICK_STOP)
    piko.agent("tcp", node, "db", database.addr, *QUICK_STOP)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        with unresponsive(database.listener, 4.5), Wire(connect(forward.addr, 20)) as client:
            time.sleep(3)
            getattr(link, fate)()
            assert client.read_to_end() == b"welcome"


@RELAYED
@pytest.mark.slow
def test_a_node_tries_another_tunnel_when_the_first_falls_silent(piko, database):
    node = piko.server(*QUICK_STOP)
    with Link(node.upstream) as link:
        agent = piko.agent("tcp", f"http://{link.addr}", "db", database.addr, *QUICK_STOP)
        forward = piko.forward(node, "db", *QUICK_STOP)
        piko.until(agent, lambda: greeting(forward) == b"welcome")
        link.forget()
        with Wire(connect(forward.addr, 20)) as client:
            piko.agent("tcp", node, "db", database.addr, *QUICK_STOP)
            assert client.read_to_end() == b"welcome"


@RELAYED
@pytest.mark.parametrize(
    "statuses, body, expected",
    [([502, 503, 504], b"<html>", b"welcome"), ([500], b"<html>", b""), ([502], b'{"error": "of a node"}', b"")],
)
def test_only_a_gateway_error_of_the_ingress_is_retried(piko, database, statuses, body, expected):
    node, remaining = piko.server(), list(statuses)
    piko.agent("tcp", node, "db", database.addr)

    def refuse(conn, head):
        is_upgrade = head.get("upgrade") is not None
        status = remaining.pop(0) if is_upgrade else 426
        if not remaining:
            link.behind = node.proxy
        conn.reply(status, body)

    with Service(refuse) as ingress, Link(ingress.addr) as link:
        assert greeting(piko.forward(f"http://{link.addr}", "db")) == expected
        assert not remaining
        piko.stop()
