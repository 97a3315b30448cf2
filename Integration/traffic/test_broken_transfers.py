# SPDX-License-Identifier: MIT
# Transfers that break off in the middle, in both directions, for HTTP and TCP: a service, a client or a part of piko
# dies. The other end gets everything that had arrived and then sees the break, never an end. And transfers that only
# look as if they were over, because their client reads slowly while a part of piko stops.

import fcntl
import signal
import socket
import struct
import termios
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.piko import Piko
from harness.usage import PATIENCE, eventually
from peer.client import Client
from peer.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RST_STREAM,
    WINDOW_UPDATE,
    HTTP2Client,
    frame,
    number,
    request_block,
)
from peer.server import FakeServer
from peer.service import Service
from peer.wire import Wire, connect

HALF = b"the first half of the file\n"


def tries(normal):
    """The number of attempts, and with --long a thousand."""
    return pytest.mark.parametrize("count", [normal, pytest.param(1000, marks=pytest.mark.long)])


def each(count, attempt):
    """Runs the attempts, several at a time, and returns their results."""
    with ThreadPoolExecutor(8) as threads:
        return list(threads.map(attempt, range(count)))


def dies(data):
    """A service that sends these bytes and dies."""

    def handler(conn, head):
        conn.send(data)
        conn.reset()

    return handler


HEADS = {
    "1.0": b"HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n",
    "until close": b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
    "length": b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n",
    "chunked": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1000\r\n",
}


@tries(20)
@pytest.mark.parametrize("head", HEADS.values(), ids=HEADS)
def test_a_broken_response_arrives_as_far_as_it_was_sent_and_then_breaks(web, head, count):
    web.serve(dies(head + HALF))

    def attempt(_):
        with web.client() as client:
            data = client.request(web.endpoint).wire.read_to_end()
            return data.startswith(b"HTTP/1.1 200 ") and data.removesuffix(b"\r\n").endswith(HALF), client.wire.how

    assert set(each(count, attempt)) == {(True, "reset")}


class Path:
    """forward, server and TCP agent in front of one raw service."""

    def __init__(self, directory, loops, nodes, armour):
        self.piko = Piko(directory, loops, armour)
        self.service = Service(raw=True, handler=lambda conn: None)
        self.node, home = self.piko.servers(nodes)
        self.piko.agent("tcp", home, "db", self.service.addr)
        self.forward = self.piko.forward(self.node, "db")


@pytest.fixture(scope="module")
def path(tmp_path_factory, loops, nodes, armour):
    path = Path(tmp_path_factory.mktemp("path"), loops, nodes, armour)
    try:
        yield path
    finally:
        path.service.close()
        path.piko.stop()


@tries(50)
def test_a_tcp_service_that_dies_is_never_a_service_that_has_finished(path, count):
    path.service.fresh(lambda conn: (conn.read_exact(1), conn.send(HALF), conn.reset()))

    def attempt(_):
        with Wire(connect(path.forward.addr)) as client:
            client.send(b"x")
            return client.read_to_end(), client.how

    assert set(each(count, attempt)) == {(HALF, "reset")}


@tries(50)
def test_a_tcp_client_that_dies_is_never_a_client_that_has_finished(path, count):
    path.service.fresh(
        lambda conn: (conn.send(b"!"), conn.service.requests.put((conn.read_to_end(), conn.how)))
    )

    def attempt(_):
        client = Wire(connect(path.forward.addr))
        client.read_exact(1)
        client.send(HALF)
        client.reset()

    each(count, attempt)
    assert {path.service.request() for _ in range(count)} == {(HALF, "reset")}


@tries(10)
def test_a_slow_client_gets_all_that_a_dead_service_had_sent(path, count):
    """Most of it is on its way through piko when the service dies."""
    data = bytes(range(256)) * 1200

    def handler(conn):
        conn.read_exact(1)
        conn.send(data)
        eventually(lambda: unsent(conn.sock) == 0)
        conn.reset()
        conn.service.requests.put("dead")

    path.service.fresh(handler)
    for _ in range(count):
        with Wire(connect(path.forward.addr)) as client:
            client.send(b"x")
            path.service.request()
            assert client.read_to_end() == data and client.how == "reset"


def unsent(sock):
    """The number of bytes that the system of the other end has not acknowledged."""
    return struct.unpack("i", fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))[0]


def test_a_browser_gets_the_last_message_of_a_service_that_dies(http):
    """An upgraded connection carries raw bytes, too."""
    http.serve(dies(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n" + HALF))
    fields = [("Connection", "Upgrade"), ("Upgrade", "x")]
    with Client(http.proxy) as client:
        data = client.request(http.endpoint, headers=fields).wire.read_to_end()
        assert data.endswith(HALF) and client.wire.how == "reset"


@pytest.mark.parametrize("killed", ["agent", "forward"])
def test_the_system_ends_no_transfer_of_a_killed_process(piko, killed):
    def handler(conn):
        conn.service.requests.put(conn.read_exact(4))
        conn.read_to_end()
        conn.service.requests.put(conn.how)

    with Service(raw=True, handler=handler) as service:
        node = piko.server()
        agent = piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db")
        with Wire(connect(forward.addr)) as client:
            client.send(b"half")
            assert service.request() == b"half"
            victim = agent if killed == "agent" else forward
            victim.kill()
            victim.checked = True
            assert (service.request() if killed == "agent" else client.ends()) == "reset"


def test_a_killed_node_completes_no_response_that_ends_with_its_connection(piko):
    def handler(conn, head):
        conn.send(HEADS["1.0"] + HALF)
        conn.service.requests.get(timeout=20)

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web", version="1.0").wire.read_until(HALF)
            node.kill()
            node.checked = True
            assert client.ends() == "reset"
        service.requests.put("over")


def headers_of(piko):
    return piko.tokens.headers if piko.tokens else ()


def test_a_broken_response_is_broken_for_http2_clients_of_every_loop(piko, loops):
    """The tunnels of the endpoints are on different loops, and the client is on one of them."""
    with Service(dies(HEADS["until close"] + HALF)) as service:
        node = piko.server()
        names = [f"web-{index}" for index in range(2 * loops)]
        for name in names:
            piko.agent("http", node, name, service.addr)
        with HTTP2Client(node) as client:
            for index, name in enumerate(names):
                stream = 2 * index + 1
                client.send(frame(HEADERS, stream, request_block(name, headers_of(piko)), END_HEADERS | END_STREAM))
                body, kind, flags = b"", None, 0
                while kind != RST_STREAM and not flags & END_STREAM:
                    kind, flags, on, payload = client.frame()
                    flags = flags if on == stream and kind in (HEADERS, DATA) else 0
                    body += payload if kind == DATA else b""
                assert (kind, body) == (RST_STREAM, HALF), name


@pytest.mark.slow
def test_a_slow_http2_client_reads_the_whole_response_while_its_node_stops(piko):
    """It returns window credit as it reads, as every client does. A closed connection would answer that with a reset."""
    data, thin = bytes(range(256)) * 1000, 190_000
    with Service(lambda conn, head: conn.reply(200, data)) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with HTTP2Client(node, struct.pack(">HI", 4, 1 << 20)) as client:
            client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
            client.send(frame(WINDOW_UPDATE, 0, number(1 << 20)))
            client.send(frame(HEADERS, 1, request_block("web", headers_of(piko)), END_HEADERS | END_STREAM))
            body, flags = b"", 0
            while not flags & END_STREAM:
                kind, flags, _, payload = client.frame()
                if kind != DATA:
                    flags = 0
                    continue
                if len(body) < thin <= len(body) + len(payload):
                    node.signal(signal.SIGTERM)
                body += payload
                client.send(frame(WINDOW_UPDATE, 0, number(len(payload))))
                time.sleep(len(payload) / 16_000 if len(body) > thin else 0)
            assert body == data
        assert node.wait(10) == 0


def test_an_agent_that_stops_leaves_a_node_time_to_pass_on_the_response(piko):
    """A node of Piko 0.9 discards what it has buffered when it gets RST."""
    data = bytes(100_000)
    with Service(lambda conn, head: conn.reply(200, data)) as service, FakeServer() as server:
        agent = piko.agent("http", server.url, "web", service.addr)
        session = server.tunnel()
        stream = session.open()
        stream.sendall(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
        session.wait(lambda: stream.ended)
        agent.signal(signal.SIGTERM)
        time.sleep(1)  # the client of the node is slow
        assert not stream.broken and agent.running
        stream.close()
        assert agent.wait(PATIENCE) == 0
