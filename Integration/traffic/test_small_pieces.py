# SPDX-License-Identifier: MIT
# Services and clients that write a message in small pieces. Their system sends the second piece only when the first one
# was acknowledged, and ours would delay that by 40 ms.

import http.server
import socket
import threading
import time

import pytest
from harness.ports import free_port
from peer.client import Client
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = pytest.mark.alone
ROUNDS = 10
PAUSE = 0.035  # less than the delay


class Pieces(http.server.BaseHTTPRequestHandler):
    """Writes head and body separately, as many services in Python do."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "4")
        self.end_headers()
        self.wfile.write(b"done")

    def log_message(self, *_):
        pass


@pytest.fixture
def pieces():
    with http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Pieces) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


def best(exchange):
    """The shortest time of the last exchanges: at the start of a connection, nothing is delayed."""
    times = []
    for _ in range(3 * ROUNDS):
        begin = time.monotonic()
        exchange()
        times.append(time.monotonic() - begin)
    return min(times[-ROUNDS:])


def test_a_service_that_writes_head_and_body_separately_answers_at_once(piko, pieces):
    node = piko.server()
    piko.agent("http", node, "web", pieces)
    with Client(node.proxy) as client:
        assert best(lambda: client.request("web").response()) < PAUSE


def test_a_tcp_service_that_answers_in_pieces_is_not_slowed_down(piko):
    def answer(conn):
        conn.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 0)
        while conn.read_exact(1):
            conn.send(b"first")
            conn.send(b"second")

    with Service(answer, raw=True) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db")
        with Wire(connect(forward.addr)) as wire:

            def exchange():
                wire.send(b"?")
                assert wire.read_exact(11) == b"firstsecond"

            assert best(exchange) < PAUSE
