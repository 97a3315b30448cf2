# SPDX-License-Identifier: MIT
# A forward resumes its sessions on another connection when the path stalls without a reset. A slow link is no stall.

import concurrent.futures
import contextlib
import os
import queue
import socket
import threading
import time

import pytest
from harness.ports import free_port
from harness.usage import eventually
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = pytest.mark.plain("the relay does not speak TLS")


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def session(piko, node, link, service):
    piko.agent("tcp", node, "db", service.addr, "--grace-period", "1s")
    forward = piko.forward(f"http://{link.addr}", "db", "--grace-period", "1s")
    return Wire(connect(forward.addr, 60))


@pytest.mark.parametrize("direction", ["upstream", "downstream"])
def test_a_session_resumes_when_a_firewall_drops_one_direction_twice(piko, direction):
    node = piko.server("--grace-period", "1s")
    with Service(echo, raw=True) as service, Link(node.proxy) as link:
        client = session(piko, node, link, service)
        for message in (b"first", b"second", b"third"):
            client.send(message)
            assert client.read_exact(len(message)) == message
            link.forget(upstream=direction == "upstream", downstream=direction == "downstream")
        client.close()


def test_a_client_that_only_listens_gets_its_notification_after_a_stall(piko):
    sessions = queue.Queue()

    def notify(conn):
        conn.read_exact(6)
        conn.send(b"listening")
        sessions.put(conn)
        conn.read_to_end()

    node = piko.server("--grace-period", "1s")
    with Service(notify, raw=True) as service, Link(node.proxy) as link:
        client = session(piko, node, link, service)
        client.send(b"listen")
        assert client.read_exact(9) == b"listening"
        link.forget()
        sessions.get().send(b"changed")
        assert client.read_exact(7) == b"changed"
        client.close()


def test_a_new_session_dials_again_if_the_ingress_chose_a_frozen_node(piko):
    node = piko.server("--grace-period", "1s")
    with (
        Service(echo, raw=True) as service,
        Link(node.proxy) as link,
        socket.create_server(("127.0.0.1", free_port())) as frozen,
    ):
        first = session(piko, node, link, service)
        first.send(b"x")
        assert first.read_exact(1) == b"x"
        first.close()
        eventually(lambda: not service.live)
        # In this order, because the forward dials at once if it has not yet seen the end of the first session.
        link.behind = f"127.0.0.1:{frozen.getsockname()[1]}"
        link.drop()
        second = Wire(connect(piko.processes[-1].addr, 60))
        frozen.settimeout(30)
        with frozen.accept()[0]:
            link.behind = node.proxy
            second.send(b"query")
            assert second.read_exact(5) == b"query"
        second.close()


@pytest.mark.alone
@pytest.mark.parametrize("slow, ahead", [("agent", 0), ("agent", 120_000), ("forward", 0)])
def test_a_transfer_over_128_kbit_per_second_keeps_its_connection(piko, slow, ahead):
    """With the slow link at the agent, the second session waits behind the first one for longer than a stall takes."""
    node = piko.server("--grace-period", "1s")
    rates = {"agent": None, "forward": None, slow: 16_000}
    with (
        Service(echo, raw=True) as service,
        Link(node.upstream, rates["agent"]) as far,
        Link(node.proxy, rates["forward"]) as near,
    ):
        piko.agent("tcp", f"http://{far.addr}", "db", service.addr)
        piko.until(node, lambda: node.listeners("db"))
        forward = piko.forward(f"http://{near.addr}", "db")
        bulk, short = (Wire(connect(forward.addr, 60)) for _ in range(2))
        for client in (bulk, short):
            client.send(b"x")
            assert client.read_exact(1) == b"x"
        connections, data = near.count, os.urandom(200_000)
        # These bytes are on the link before the transfer counts as large.
        bulk.send(data[:ahead])
        time.sleep(0.2)
        threading.Thread(target=bulk.send, args=(data[ahead:],), daemon=True).start()
        assert bulk.read_exact(1) == data[:1]
        short.send(b"query")
        assert short.read_exact(5) == b"query"
        assert bulk.read_exact(len(data) - 1) == data[1:]
        # The transfer leaves its stream. So does a session that waits behind its first bytes in the relay's buffer.
        assert near.count - connections in ((1,) if slow == "agent" else (1, 2))
        bulk.close()
        short.close()
        piko.stop()


# The bytes that the sender writes every 250 ms after the fault. It repeats the last number.
PATTERNS = {
    "one message": [1, 0],
    "burst": [100_000, 0],
    "trickle": [250],
    "bulk": [1 << 20],
    "burst, trickle": [100_000, 250],
    "trickle, burst, trickle": [250, 250, 100_000, 250],
}


def pause_of(sender, receiver, pattern):
    """Sends the pattern, and returns the seconds until its first byte arrives."""

    def send():
        with contextlib.suppress(OSError):
            for size in pattern + pattern[-1:] * 120:
                sender.sock.sendall(bytes(size))
                time.sleep(0.25)

    began = time.monotonic()
    threading.Thread(target=send, daemon=True).start()
    assert receiver.read_exact(1) == b"\0"
    return time.monotonic() - began


@pytest.mark.parametrize(
    "idle, rate, limit",
    [
        (0, None, 25),
        pytest.param(0, 16_000, 10, marks=pytest.mark.alone),
        pytest.param(17, None, 10, marks=pytest.mark.alone),
    ],
)
def test_a_dead_node_behind_an_ingress_is_detected_whatever_the_traffic(piko, idle, rate, limit):
    node = piko.server("--grace-period", "1s")
    with socket.create_server(("127.0.0.1", free_port())) as service, Link(node.proxy, rate) as link:
        service.settimeout(30)
        piko.agent("tcp", node, "db", f"127.0.0.1:{service.getsockname()[1]}", "--grace-period", "1s")
        forward = piko.forward(f"http://{link.addr}", "db", "--grace-period", "1s")
        with contextlib.ExitStack() as stack:
            flows = {}
            for name, pattern in PATTERNS.items():
                for direction in ("up", "down"):
                    client = stack.enter_context(Wire(connect(forward.addr, 30)))
                    served = stack.enter_context(Wire(service.accept()[0]))
                    served.settimeout(30)
                    served.send(b"!")
                    assert client.read_exact(1) == b"!"
                    flows[name, direction] = (*((client, served) if direction == "up" else (served, client)), pattern)

            time.sleep(idle)
            link.forget()
            with concurrent.futures.ThreadPoolExecutor(len(flows)) as pool:
                pauses = dict(zip(flows, pool.map(lambda flow: pause_of(*flow), flows.values()), strict=True))
            print(pauses)
            assert max(pauses.values()) < limit
            assert forward.wait_line(lambda line: line["msg"] == "connection resumed")["pause_ms"] >= 3900
        piko.stop()
