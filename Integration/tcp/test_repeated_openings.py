# SPDX-License-Identifier: MIT
# After a cut, a node repeats the opening of a session, and the resumed tunnel may bring the first one later. A fake
# node sends both in a chosen order, and speaks for the forward. See "Resumable connections" in protocol.md.

import itertools
import os
import queue
import socket
import struct

import pytest
from harness.blackhole import drop_packets
from harness.usage import eventually
from peer import yamux
from peer.server import FakeServer
from peer.service import Service
from peer.websocket import WebSocket
from peer.wire import Wire

pytestmark = [pytest.mark.plain("the node is a fake"), pytest.mark.tokenless("the node is a fake")]
INVALID, DATA, ACK, RESET, EARLY = 0, 1, 2, 4, 9
GREETING = 8


def frame(kind, value):
    return struct.pack("!I", kind << 24 | len(value)) + value


def ack(position):
    return frame(ACK, struct.pack("!QQ", position, yamux.INITIAL))


def receive(stream, count):
    """Returns the next `count` bytes of the service, or None after a reset."""
    wire, data = Wire(stream, keep=False), b""
    while len(data) < count:
        kind, length = divmod(int.from_bytes(wire.read_exact(4)), 1 << 24)
        value = wire.read_exact(length)
        if kind == RESET:
            return None
        if kind == DATA:
            data += value
    return data


class Session:
    """One session at the agent. Its service greets its first connection with 1s, and the second with 2s."""

    def __init__(self, node, service, connections):
        self.node = node
        self.tunnel = node.tunnel()
        self.service = service
        self.connections = connections
        self.pings = itertools.count(1)
        self.id = os.urandom(16)
        self.opening = b"\x01" + self.id + bytes(4)

    def begin(self):
        stream = self.tunnel.open()
        stream.sendall(self.opening)
        self.tunnel.ping(next(self.pings))
        return stream

    def open(self):
        stream = self.begin()
        self.tunnel.wait(lambda: stream.accepted or stream.broken)
        return stream

    def open_and_cancel(self):
        """All in one message, as a resumed tunnel resends it."""
        number = self.tunnel.next_id
        self.tunnel.next_id += 2
        self.tunnel.forgotten.add(number)
        opening = yamux.encode(yamux.DATA, yamux.SYN, number, body=self.opening)
        self.tunnel.ws.send(opening + yamux.encode(yamux.WINDOW, yamux.RST, number, 0))

    def cut(self, stream):
        stream.reset()
        self.tunnel.ping(next(self.pings))

    def resume(self, position, then):
        stream = self.tunnel.open()
        stream.sendall(b"\x02" + self.id + struct.pack("!I", 1) + ack(position) + then)
        return stream


@pytest.fixture
def session(piko):
    connections = []

    def greet_and_echo(conn):
        connections.append(conn)
        conn.send(str(len(connections)).encode() * GREETING)
        while data := conn.read_some():
            conn.send(data)

    def upgrade(wire):
        return WebSocket.accept(wire, [("x-piko-resume", "1")])

    with Service(greet_and_echo, raw=True) as service, FakeServer(upgrade=upgrade) as node:
        piko.agent("tcp", node.url, "db", service.addr, "--connect.tunnels", "1", "--timeout", "60s")
        yield Session(node, service, connections)


def lose_half_the_greeting(session):
    live = session.open()
    assert receive(live, GREETING) == b"11111111"
    session.cut(live)


def deliver_a_stale_opening(session):
    stale = session.open()
    # Time for a second connection to the service, if there is one, to send its greeting.
    session.tunnel.wait(lambda: stale.received > 0 or stale.broken)
    session.cut(stale)


@pytest.mark.parametrize("stale", [deliver_a_stale_opening, Session.open_and_cancel])
def test_a_session_resumes_with_its_own_service_connection_after_a_stale_opening(session, stale):
    lose_half_the_greeting(session)
    stale(session)

    resumed = session.resume(4, then=frame(DATA, b"echo"))
    assert receive(resumed, 8) == b"1111echo"


def test_a_repeated_opening_gets_the_greeting_from_its_start(session):
    lose_half_the_greeting(session)

    repeated = session.open()
    repeated.sendall(ack(0) + frame(DATA, b"echo"))
    assert receive(repeated, 12) == b"11111111echo"


@pytest.mark.parametrize("acknowledged", [GREETING, 0], ids=["completed", "cut short"])
def test_a_session_that_has_ended_does_not_continue_on_a_stale_opening(session, acknowledged):
    live = session.open()
    assert receive(live, GREETING) == b"11111111"
    live.sendall(ack(acknowledged))
    if acknowledged:
        session.connections[0].reset()
    else:
        live.sendall(frame(INVALID, b""))
    eventually(lambda: live.ended or live.broken)
    session.cut(live)
    deliver_a_stale_opening(session)

    resumed = session.resume(GREETING, then=frame(DATA, b"echo"))
    assert receive(resumed, 4) is None


def test_early_bytes_of_an_ended_session_reach_the_service_once(session):
    received = queue.Queue()

    def record(conn):
        while data := conn.read_some():
            received.put(data)

    session.service.fresh(record)
    live = session.open()
    live.sendall(frame(EARLY, b"INSERT") + ack(0))
    assert received.get(timeout=10) == b"INSERT"
    live.sendall(frame(INVALID, b""))
    eventually(lambda: live.ended or live.broken)
    session.cut(live)
    session.cut(session.open())

    resumed = session.resume(0, then=frame(DATA, b"INSERT"))
    assert receive(resumed, 1) is None

    # The forward may now start over with another id, so this one must stay closed.
    session.cut(resumed)
    assert not session.open().accepted
    assert received.empty()


@pytest.mark.slow
def test_a_repeated_opening_is_refused_if_the_dial_fails_so_that_the_node_can_try_another_agent(session):
    drop_packets(session.service.listener)
    session.begin()
    session.tunnel.deaf = True
    session.tunnel = session.node.tunnel(30)

    repeated = session.begin()
    session.service.listener.shutdown(socket.SHUT_RDWR)
    session.tunnel.wait(lambda: repeated.accepted or repeated.broken, 30)
    assert not repeated.accepted
