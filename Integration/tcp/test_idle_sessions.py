# SPDX-License-Identifier: MIT
# Sessions in which nothing is sent for minutes: which of them stay open, and which end.

import os
import queue
import select
import signal
import socket
import threading
import time

import pytest
from harness.blackhole import drop_packets
from harness.piko import listening
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually
from peer.server import FakeServer
from peer.service import Service
from peer.websocket import PING, WebSocket
from peer.wire import Wire, connect, readable

pytestmark = [pytest.mark.plain("the peers are bare sockets"), pytest.mark.tokenless("the peers are bare sockets")]
NO_RESUMPTION = ("--connect.resume", "0")
HAPROXY = """defaults
    mode tcp
    timeout connect 5s
    timeout client 25s
    timeout server 25s
listen ingress
    bind {}
    server node {}
"""


@pytest.mark.slow
def test_a_session_without_resumption_outlasts_the_idle_timeout_of_an_ingress(piko, tmp_path):
    node = piko.server()
    addr = f"127.0.0.1:{free_port()}"
    (tmp_path / "haproxy.cfg").write_text(HAPROXY.format(addr, node.proxy))
    ingress = Process(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"], tmp_path, "haproxy")
    try:
        with Service(lambda conn: (conn.read_exact(5), time.sleep(35), conn.send(b"done")), raw=True) as service:
            piko.agent("tcp", node, "db", service.addr)
            eventually(lambda: listening(addr))
            with Wire(connect(piko.forward(f"http://{addr}", "db", *NO_RESUMPTION).addr, 60)) as client:
                client.send(b"query")
                assert client.read_to_end() == b"done"
    finally:
        ingress.end(signal.SIGTERM)


@pytest.fixture
def session(piko):
    """A client of a forward, and the other end of its WebSocket, at a server that knows no extension."""
    sockets = queue.Queue()
    with (
        FakeServer(upgrade=lambda wire: sockets.put(WebSocket.accept(wire))) as server,
        Wire(connect(piko.forward(server.url, "db", *NO_RESUMPTION).addr, 200)) as client,
    ):
        client.send(b"query")
        websocket = sockets.get(timeout=30)
        websocket.wire.settimeout(60)
        assert websocket.recv() == b"query"
        yield client, websocket


@pytest.mark.slow
def test_a_client_that_pauses_gets_what_a_server_has_sent_before_it_closed(session):
    """A ping would make the server's system discard the bytes that wait in its socket."""
    client, websocket = session
    sent = 0
    websocket.wire.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 131072)
    while select.select([], [websocket.wire.sock], [], 2)[1]:
        websocket.send(bytes(8192))
        sent += 8192
    websocket.wire.sock.close()
    time.sleep(25)
    assert len(client.read_to_end()) == sent


@pytest.mark.long
@pytest.mark.timeout(240)
def test_pings_do_not_delay_the_end_of_a_session_whose_server_has_vanished(session):
    client, websocket = session
    assert websocket.read_frame()[0] == PING
    time.sleep(1)
    drop_packets(websocket.wire.sock)
    assert not readable([client.sock], 100)
    assert readable([client.sock], 40) and client.ends() == "reset"


@pytest.mark.long
@pytest.mark.timeout(240)
@pytest.mark.parametrize("flags", [(), NO_RESUMPTION], ids=["resumable", "plain"])
def test_only_the_session_of_a_client_that_has_gone_ends(piko, flags):
    """The service neither reads nor closes. One client exits, one half-closes and waits, and one exits after an upload."""
    go_on, upload = threading.Event(), os.urandom(400_000)

    def busy(conn):
        go_on.wait(200)
        received = conn.read_to_end()
        conn.service.requests.put(received)
        if received == b"waits":
            conn.send(b"result")

    with Service(busy, raw=True) as service:
        node = piko.server()
        agent = piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db", *flags)
        with Wire(connect(forward.addr)) as waiting:
            waiting.send(b"waits")
            waiting.shut()
            for data in (b"exits", upload):
                with connect(forward.addr) as client:
                    client.sendall(data)

            began = time.monotonic()
            try:
                agent.wait_line(lambda line: line["msg"] == "session ended", 120)
                time.sleep(began + 130 - time.monotonic())
                assert agent.log.count("session ended") == 1
            finally:
                go_on.set()
            assert waiting.read_to_end() == b"result"
        assert {service.request() for _ in range(3)} == {b"exits", b"waits", upload}
