# SPDX-License-Identifier: MIT
# A server node that shuts down (SIGTERM) finishes everything that fits into its grace period. These tests check the
# steps, their order, and what clients and agents see. A node has a peer where it needs a replacement;
# clusters are tested in cluster/.

import signal
import socket
import threading
import time

import pytest

from harness.durations import timed
from harness.usage import PATIENCE, eventually
from peer import http1
from peer.agent import FakeAgent, dial_tunnel
from peer.client import Client, fetch
from peer.service import Service, reply
from peer.websocket import Refused, WebSocket
from peer.wire import Ended, Wire, address, connect

OURS = [("User-Agent", "piko")]
ORIGINAL = [("User-Agent", "Go-http-client/1.1")]


def connects(addr):
    try:
        connect(addr, PATIENCE).close()
        return True
    except ConnectionError:  # refused; or reset, if the port closes at this moment
        return False


def leave(node):
    """Sends SIGTERM and returns the time."""
    start = time.monotonic()
    node.signal(signal.SIGTERM)
    node.wait_line(lambda line: line["msg"] == "stopping")
    return start


def closed_ports(node):
    node.wait_line(lambda line: line["msg"] == "ports closed")
    return time.monotonic()


def closes(message):
    return (message.get("connection") or b"").lower() == b"close"


@pytest.fixture
def gate():
    event = threading.Event()
    yield event
    event.set()


def gated(gate):
    """A handler that answers /held when the gate opens and everything else at once."""

    def handler(conn, head):
        conn.read_body(head)
        conn.service.requests.put(head.target)
        if head.target == b"/held":
            gate.wait(2 * PATIENCE)
        conn.reply(200, b"answer")

    return handler


def test_readiness_fails_at_once_and_the_ports_stay_open_for_a_second(piko, service, gate):
    node, peer = piko.servers(2)
    piko.agent("http", peer, "web", service.fresh(gated(gate)).addr)
    eventually(lambda: fetch(node.proxy, "web").status == 200)
    with Client(node.proxy).request("web", "/held"):  # keeps the node running
        eventually(lambda: service.request() == b"/held")
        start = last = leave(node)
        assert node.ask("/ready").status == 503 and node.ask("/health").status == 200
        while (began := time.monotonic()) - start < 0.7:
            try:
                message = fetch(node.proxy, "web")
            except (Ended, ConnectionError):  # the next assertion checks that it came a second late
                break
            assert message.status == 200 and closes(message)
            last = began
        assert closed_ports(node) - last > 0.9  # a second after the last new connection
        # The line is logged when the loops are told to close the ports.
        eventually(lambda: not connects(node.proxy) and not connects(node.upstream))
        assert node.running  # an exit would close the ports, too
        gate.set()
    assert node.wait() == 0


def test_connections_without_a_request_do_not_keep_the_ports_open(piko, service):
    """For example a load balancer whose health check only connects."""
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    start = leave(node)
    eventually(lambda: not connects(node.proxy), 20)  # with requests, they would stay open for 30 s
    assert time.monotonic() - start > 0.9
    assert node.wait() == 0


@pytest.mark.slow
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_keep_alive_client_loses_no_requests(piko, service, method):
    node, peer = piko.servers(2)
    piko.agent("http", peer, "web", service.addr)
    eventually(lambda: fetch(node.proxy, "web").status == 200)
    body = b"some" if method == "POST" else None
    answers, told = 0, []
    client = Client(node.proxy)

    def ask():
        message = client.request("web", method=method, body=body).response(method)
        assert message.status == 200 and message.body == b"hello"
        return message

    def reconnects():
        try:
            return Client(node.proxy)
        except ConnectionRefusedError:
            return None

    assert not closes(ask())
    start = leave(node)
    while client and time.monotonic() - start < 1.2:
        answers += 1
        message = ask()
        told.append(closes(message))
        assert client.ends() == "end"
        client = reconnects()
    assert answers > 5 and all(told)
    if client:
        client.close()
    assert node.wait(8) == 0


def test_a_request_on_an_idle_connection_is_answered_with_connection_close(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        assert not closes(client.request("web").response())
        leave(node)
        message = client.request("web").response()
        assert message.status == 200 and closes(message)
        assert client.ends() == "end"
        assert node.wait() == 0


@timed(4)
def test_an_idle_connection_ends_cleanly_after_two_seconds(piko, service, limit):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        client.request("web").response()
        start = leave(node)
        assert client.ends() == "end"
        assert 1.8 < time.monotonic() - start < limit
        assert node.wait() == 0


def test_a_connection_promised_as_keep_alive_serves_one_more_request(piko):
    """The response head was sent before the node began to drain."""
    step = threading.Event()

    def handler(conn, head):
        if head.target == b"/slow":
            conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\none")
            step.wait(10)
            conn.send(b"two")
        else:
            conn.reply(200, b"next")

    with Service(handler) as service:
        node, _ = piko.servers(2)
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web", "/slow")
            assert client.head().get("connection") is None
            leave(node)
            step.set()
            assert client.wire.read_exact(6) == b"onetwo"
            message = client.request("web").response()
            assert message.body == b"next" and closes(message)
        assert node.wait() == 0


@pytest.mark.slow
@pytest.mark.plain("a TLS client reads ahead: what it has not asked for is no longer with the system")
def test_a_slow_reader_receives_the_whole_response(piko, gate):
    """The node has written everything to the socket and exits; the kernel delivers the rest."""
    body = bytes(range(256)) * 2000

    def handler(conn, head):
        if head.target == b"/probe":
            return conn.reply(200, b"")
        conn.service.requests.put(head.target)
        gate.wait(10)
        conn.reply(200, body)

    with Service(handler) as service:
        node, peer = piko.servers(2)
        piko.agent("http", peer, "web", service.addr)
        eventually(lambda: fetch(node.proxy, "web", "/probe").status == 200)
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        sock.settimeout(10)
        sock.connect(address(node.proxy))
        with Wire(sock) as wire:
            wire.send(http1.head_bytes("GET / HTTP/1.1", [("Host", "web.example.com")]))
            service.request()
            leave(node)
            gate.set()
            assert http1.read_head(wire).status == 200
            got = bytearray()
            while len(got) < len(body):
                part = wire.take(4096) if wire.buffer else wire.sock.recv(4096)
                assert part, f"ended after {len(got)} of {len(body)}"
                got += part
                time.sleep(0.03)
            assert bytes(got) == body and not node.running
        assert node.wait(1) == 0


def test_new_tunnels_are_refused_while_the_port_is_open(piko):
    node, _ = piko.servers(2)  # with a peer, the ports stay open for ten seconds or until the agent has moved
    with FakeAgent(node.upstream, "web", headers=OURS) as agent:
        eventually(lambda: node.listeners("web") == 1)
        leave(node)
        with pytest.raises(Refused) as refusal:
            dial_tunnel(node.upstream, "other", OURS)
        assert refusal.value.status == 503 and b"node is shutting down" in refusal.value.message.body
        node.counts('piko_upstreams_refused_total{status="503"}')
        agent.session.go_away()
        agent.session.wait_over()
        assert node.wait() == 0


def test_an_agent_is_told_to_go_away_and_serves_until_it_has_moved(piko):
    node, _ = piko.servers(2)  # with a peer, the ports stay open for ten seconds or until the agent has moved
    with FakeAgent(node.upstream, "web", reply(200, b"here"), headers=OURS) as agent:
        eventually(lambda: node.listeners("web") == 1)
        leave(node)
        agent.session.wait(lambda: agent.session.going_away == 0)
        assert fetch(node.proxy, "web").body == b"here" and node.listeners("web") == 1
        with Client(node.proxy):  # keeps the node running
            agent.session.go_away()
            eventually(lambda: node.listeners("web") == 0)
        agent.session.wait_over()
        assert agent.ws.closed_with is not None  # with a WebSocket close frame
        assert node.wait() == 0


def test_requests_in_a_tunnel_that_has_moved_are_finished(piko, gate):
    node, _ = piko.servers(2)
    with FakeAgent(node.upstream, "web", gated(gate), headers=OURS) as agent, Client(node.proxy) as client:
        eventually(lambda: node.listeners("web") == 1)
        client.request("web", "/held")
        agent.request()
        leave(node)
        agent.session.go_away()
        closed_ports(node)
        assert not agent.session.over
        gate.set()
        message = client.response()
        assert message.body == b"answer" and closes(message)
        assert node.wait() == 0


def test_a_piko_0_9_agent_gets_an_error_go_away_after_its_last_stream(piko, gate):
    node, _ = piko.servers(2)
    with FakeAgent(node.upstream, "web", gated(gate), headers=ORIGINAL) as agent, Client(node.proxy) as client:
        eventually(lambda: node.listeners("web") == 1)
        client.request("web", "/held")
        agent.request()
        start = leave(node)
        try:
            is_served = fetch(node.proxy, "web", "/quick").body == b"answer"
        except (Ended, ConnectionError):
            is_served = False
        assert is_served or time.monotonic() - start > 0.9, "the agent serves for the first second"
        closed_ports(node)
        eventually(lambda: node.listeners("web") == 0)
        assert not agent.session.over and agent.session.going_away is None
        gate.set()
        assert client.response().body == b"answer"
        agent.session.wait_over()
        assert agent.session.going_away == 2  # this code makes a Piko 0.9 agent reconnect, also behind a load balancer
        assert node.wait() == 0


def test_an_idle_piko_0_9_agent_gets_an_error_go_away(piko):
    node = piko.server()
    with FakeAgent(node.upstream, "web", reply(), headers=ORIGINAL) as agent:
        eventually(lambda: node.listeners("web") == 1)
        leave(node)
        agent.session.wait_over()
        assert agent.session.going_away == 2  # this code makes a Piko 0.9 agent reconnect, also behind a load balancer
        assert node.wait() == 0


def endless(conn, head):
    """/events never ends; any other path upgrades to an echo protocol."""
    if head.target == b"/events":
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
        while True:
            conn.send(http1.chunked(b"data: x\n\n")[:-5])
            time.sleep(0.05)
    conn.send(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
    while data := conn.read_some():
        conn.send(data)
    conn.close()


def until_it_ends(step):
    """Repeats `step` until it fails and returns the time."""
    try:
        while True:
            step()
            time.sleep(0.05)
    except (Ended, OSError):
        return time.monotonic()


@pytest.mark.slow
def test_long_streams_may_use_the_whole_grace_period_and_the_rest_is_logged(piko):
    with Service(endless) as service, Service(raw=True, handler=lambda conn: conn.send(conn.read_to_end())) as raw:
        node = piko.server("--grace-period", "4s")
        piko.agent("http", node, "web", service.addr)
        piko.agent("tcp", node, "db", raw.addr)
        forward = piko.forward(node, "db", "--connect.resume", "0")
        with Client(node.proxy) as events, Client(node.proxy) as upgraded, Wire(connect(forward.addr)) as tcp:
            events.request("web", "/events").head()
            upgraded.request("web", "/up", headers=[("Connection", "Upgrade"), ("Upgrade", "echo")])
            assert upgraded.head().status == 101
            tcp.send(b"some")
            raw.accepted.get(timeout=5)
            start = leave(node)

            def echo():
                upgraded.send(b"ping")
                assert upgraded.wire.read_exact(4) == b"ping"

            ends = []
            steps = [lambda: http1.read_chunk(events.wire), echo]
            threads = [threading.Thread(target=lambda step=step: ends.append(until_it_ends(step))) for step in steps]
            for thread in threads:
                thread.start()
            assert tcp.read_to_end() == b""
            ends.append(time.monotonic())
            for thread in threads:
                thread.join(10)
            assert len(ends) == 3 and all(3.8 < end - start < 6 for end in ends), [end - start for end in ends]
        assert node.wait() == 0
        line = next(line for line in node.lines() if line["msg"] == "grace period is over")
        assert (line["cut"], line["requests"], line["upgrades"], line["tcp"], line["idle"]) == (3, 1, 1, 1, 0)


def test_a_second_signal_stops_the_node_at_once_and_logs_what_was_aborted(piko, gate):
    with Service(gated(gate)) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web", "/held")
            service.request()
            leave(node)
            node.signal(signal.SIGTERM)
            assert node.wait() == 0
        line = next(line for line in node.lines() if line["msg"] == "stopped at once")
        assert line["cut"] == line["requests"] == 1


@timed(0.8)
def test_a_single_idle_node_exits_at_once(piko, limit):
    node = piko.server()
    start = time.monotonic()
    node.stop(number=signal.SIGINT)
    assert time.monotonic() - start < limit


@timed(2.5)
def test_a_single_node_does_not_wait_for_agents_that_cannot_move(piko, service, limit):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr)
    start = time.monotonic()
    node.stop(number=signal.SIGINT)
    assert time.monotonic() - start < limit
    assert agent.running


def test_a_websocket_may_close_normally_within_the_grace_period(piko):
    served = threading.Event()

    def handler(conn, head):
        with WebSocket(conn, False) as socket_:
            conn.send(
                http1.head_bytes(
                    "HTTP/1.1 101 Switching Protocols", [("Upgrade", "websocket"), ("Connection", "Upgrade")]
                )
            )
            while (data := socket_.recv()) is not None:
                socket_.send(data)
            served.set()

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web", headers=[("Connection", "Upgrade"), ("Upgrade", "websocket")])
            assert client.head().status == 101
            peer = WebSocket(client.wire, True)
            leave(node)
            peer.send(b"late")
            assert peer.recv() == b"late"
            peer.send_close()
            assert served.wait(PATIENCE) and peer.recv() is None
        assert node.wait() == 0
