# SPDX-License-Identifier: MIT
# Agents that violate the tunnel protocol, against our server: it may close their tunnel or stream but must keep
# running, and a good agent next to them is served all the time.

import os
import struct
import time
from collections import namedtuple

import pytest

from harness.usage import PATIENCE, allocated, cpu, eventually, sockets
from peer import yamux
from peer.agent import FakeAgent, dial_tunnel
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Ended
from peer.yamux import ACK, DATA, FIN, GO_AWAY, INITIAL, PING, RST, SYN, WINDOW

MEBI = 1 << 20
# What a node counts: tunnels closed because their agent violated the protocol or did not read, streams opened by an
# agent, frames without a stream, and requests without a complete response. None accepts any number.
Counts = namedtuple("Counts", "tunnels unread streams frames requests bodies", defaults=(0,) * 6)


class Arena:
    """A node with a good agent ("good") and hostile ones ("bad"). `expected`: the node's counters after a test."""

    def __init__(self, piko):
        self.node = piko.server()
        self.service = Service()
        self.expected = Counts()
        piko.agent("http", self.node, "good", self.service.addr)

    @property
    def counted(self):
        page = dict(
            line.rsplit(" ", 1)
            for line in self.node.ask("/metrics").body.decode().splitlines()
            if not line.startswith("#")
        )

        def total(name, *labels):
            """The sum over all samples of the family that have one of the labels."""
            return sum(
                int(value)
                for key, value in page.items()
                if key.startswith(f"piko_{name}_total") and any(label in key for label in labels)
            )

        faults = (total("upstreams_faults", f'kind="{kind}"') for kind in ("unread", "stream", "frame"))
        unanswered = total("proxy_requests", 'status="0"', 'status="4', 'status="5')
        return Counts(
            total("upstreams_protocol_errors", ""), *faults, unanswered, total("proxy_bodies_broken", 'side="upstream"')
        )

    @property
    def is_counted(self):
        return all(expected in (None, count) for expected, count in zip(self.expected, self.counted))

    def good(self):
        assert fetch(self.node.proxy, "good").body == b"hello"

    def bad(self, **options):
        return FakeAgent(self.node.upstream, "bad", manual=True, **options)

    def stream(self, agent):
        """Sends a client's request for "bad" and returns the client and the id of the stream it opened."""
        eventually(lambda: self.node.listeners("bad"))
        before = len(opened(agent))
        client = Client(self.node.proxy).request("bad", method="POST", body=b"hello")
        agent.session.wait(lambda: len(opened(agent)) > before)
        return client, opened(agent)[-1]


def opened(agent):
    return [frame.stream for frame in agent.session.frames if frame.flags & SYN and frame.stream]


@pytest.fixture
def arena(piko):
    arena = Arena(piko)
    arena.good()
    start, used = time.monotonic(), cpu(arena.node.pid)
    yield arena
    arena.good()
    eventually(lambda: arena.is_counted, what=f"{arena.expected} counted")
    assert cpu(arena.node.pid) - used < 0.5 * (time.monotonic() - start) + 1.0, "the node spins"
    assert arena.node.running
    arena.service.close()


def finished(client):
    """Expects a response or a close, but no hang."""
    try:
        message = client.response()
        assert message.status in (200, 502), message.head.raw
        return message.status
    except (Ended, ConnectionError, OSError) as error:
        assert not isinstance(error, TimeoutError), "the client hangs"
        return None


RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"


def test_exceeding_the_window_closes_the_stream_or_the_tunnel(arena):
    arena.expected = Counts(tunnels=1, bodies=1)
    agent = arena.bad()
    client, stream = arena.stream(agent)
    # The client does not read, so the node soon stops granting window.
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n"
    agent.session.send_frame(DATA, ACK, stream, body=head)
    block = b"x" * MEBI

    def gone():
        return agent.session.over or any(f.stream == stream and f.flags & RST for f in agent.session.frames)

    for _ in range(64):
        if gone():
            break
        try:
            agent.session.send_frame(DATA, 0, stream, body=block)
        except OSError:
            break
    eventually(gone)
    client.close()
    agent.close()


@pytest.mark.slow
def test_exceeding_the_window_slightly_on_a_new_stream_is_detected(arena):
    arena.expected = Counts(tunnels=1, requests=1)
    agent = arena.bad()
    client, stream = arena.stream(agent)
    agent.session.send_frame(DATA, ACK, stream, body=b"y" * (32 * MEBI))
    agent.session.wait(lambda: agent.session.over or any(f.flags & RST for f in agent.session.frames))
    finished(client)
    agent.close()


STAGES = {
    "at once": lambda a, s: a.session.send_frame(WINDOW, RST, s, 0),
    "after ack": lambda a, s: (a.session.send_frame(WINDOW, ACK, s, 0), a.session.send_frame(WINDOW, RST, s, 0)),
    "with the ack": lambda a, s: a.session.send_frame(WINDOW, ACK | RST, s, 0),
    "in the head": lambda a, s: (
        a.session.send_frame(DATA, ACK, s, body=RESPONSE[:10]),
        a.session.send_frame(WINDOW, RST, s, 0),
    ),
    "behind the head": lambda a, s: (
        a.session.send_frame(DATA, ACK, s, body=RESPONSE[:-5]),
        a.session.send_frame(WINDOW, RST, s, 0),
    ),
    "in the body": lambda a, s: (
        a.session.send_frame(DATA, ACK, s, body=RESPONSE[:-2]),
        a.session.send_frame(WINDOW, RST, s, 0),
    ),
    "behind the body": lambda a, s: (
        a.session.send_frame(DATA, ACK, s, body=RESPONSE),
        a.session.send_frame(WINDOW, RST, s, 0),
    ),
    "behind fin": lambda a, s: (
        a.session.send_frame(DATA, ACK | FIN, s, body=RESPONSE),
        a.session.send_frame(WINDOW, RST, s, 0),
    ),
    "on data": lambda a, s: a.session.send_frame(DATA, ACK | RST, s, body=RESPONSE[:20]),
    "twice": lambda a, s: [a.session.send_frame(WINDOW, RST, s, 0) for _ in range(2)],
    "fin without a word": lambda a, s: a.session.send_frame(WINDOW, ACK | FIN, s, 0),
    "fin in the head": lambda a, s: a.session.send_frame(DATA, ACK | FIN, s, body=RESPONSE[:12]),
    "fin in the body": lambda a, s: a.session.send_frame(DATA, ACK | FIN, s, body=RESPONSE[:-1]),
    "syn again": lambda a, s: (a.session.send_frame(WINDOW, SYN, s, 0), a.session.send_frame(WINDOW, RST, s, 0)),
}


@pytest.mark.slow
@pytest.mark.parametrize("stage", STAGES)
def test_a_stream_reset_at_any_stage_ends_its_request_only(arena, stage):
    breaks_off = stage in ("behind the head", "in the body", "fin in the body")
    is_whole = stage in ("behind the body", "behind fin")
    arena.expected = Counts(
        tunnels=int(stage == "syn again"), requests=int(not breaks_off and not is_whole), bodies=int(breaks_off)
    )
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        STAGES[stage](agent, stream)
        status = finished(client)
        assert status == 200 if stage.startswith("behind the body") or stage == "behind fin" else status != 200
        arena.good()


@pytest.mark.parametrize("what", ["data", "fin", "window", "empty"])
def test_frames_after_fin_do_no_harm(arena, what):
    arena.expected = Counts(
        frames=100 if what == "data" else None
    )  # how many of the other frames arrive after the stream is gone depends on timing
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        agent.session.send_frame(DATA, ACK | FIN, stream, body=RESPONSE)
        more = {
            "data": (DATA, 0, stream, None, b"more"),
            "fin": (WINDOW, FIN, stream, 0),
            "window": (WINDOW, 0, stream, 100),
            "empty": (DATA, 0, stream),
        }
        try:
            for _ in range(100):
                agent.session.send_frame(*more[what])
        except OSError:
            pass
        assert finished(client) == 200


@pytest.mark.parametrize(
    "bytes",
    [
        struct.pack("!BBHII", 0, 9, 0, 0, 0),
        struct.pack("!BBHII", 1, 0, 0, 2, 0),
        struct.pack("!BBHII", 255, 255, 65535, 2**32 - 1, 2**32 - 1),
        b"GET / HTTP/1.1\r\n\r\n",
        os.urandom(4096),
    ],
    ids=["type", "version", "all-ones", "http", "noise"],
)
def test_invalid_yamux_closes_the_tunnel(arena, bytes):
    arena.expected = Counts(tunnels=1)
    with dial_tunnel(arena.node.upstream, "bad") as ws:
        ws.send(bytes)
        while ws.recv() is not None:
            pass


ODD = Counts(frames=50)
TOLERATED = {
    (PING, ACK, 0, 99): ODD,
    (PING, 0, 0, 0): ODD,
    (GO_AWAY, 0, 0, 77): Counts(),
    (DATA, SYN | ACK | FIN | RST, 3, None, b"abc"): Counts(streams=50),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "frame",
    [
        (DATA, 0, 0, None, b"x"),
        (WINDOW, 0, 0, 1),
        (DATA, 0, 77, None, b"x"),
        (WINDOW, 0, 78, 5),
        (WINDOW, FIN, 2, 0),
        (WINDOW, RST, 4, 0),
        (PING, SYN, 5, 1),
        (WINDOW, 0xFFF0, 2, 1),
        *TOLERATED,
    ],
    ids=str,
)
def test_unexpected_frames_without_a_stream_do_not_stop_the_node(arena, frame):
    arena.expected = TOLERATED.get(frame, Counts(tunnels=1))
    with arena.bad() as agent:
        try:
            for _ in range(50):
                agent.session.send_frame(*frame)
        except OSError:
            pass
        arena.good()


@pytest.mark.slow
@pytest.mark.parametrize(
    "bytes",
    [
        b"\x82\xff" + b"\xff" * 8 + b"mask",
        b"\x82\xff" + b"\x00" * 7 + b"\x05" + b"maskhello",
        b"\x83\x80mask",
        b"\xf2\x80mask",
        b"\x82\x05hello",
        b"\x89\xfe\x00\x7e",
        b"\x09\x80mask",
        b"\x88\x81maskX",
        b"\x00\x80mask",
        b"\x02\x80mask\x82\x80mask",
    ],
    ids=[
        "huge",
        "long-form",
        "opcode",
        "reserved",
        "unmasked",
        "long-ping",
        "split-ping",
        "short-close",
        "continuation",
        "no-continuation",
    ],
)
def test_malformed_websocket_frames_do_not_stop_the_node(arena, bytes):
    arena.expected = Counts(tunnels=1)
    with dial_tunnel(arena.node.upstream, "bad") as ws:
        ws.send_raw(bytes)
        ws.wire.shut()
        ws.wire.read_to_end()


def answer_in_pieces(size):
    """An agent that writes its yamux bytes in WebSocket messages of `size` bytes."""

    def piece(agent, stream, body):
        data = yamux.encode(DATA, ACK, stream, None, body)
        for at in range(0, len(data), size):
            agent.ws.send(data[at : at + size])

    return piece


@pytest.mark.parametrize("size", [1, 7, 12, 13])
def test_websocket_message_boundaries_do_not_matter(arena, size):
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        answer_in_pieces(size)(agent, stream, RESPONSE)
        assert finished(client) == 200


def test_a_response_may_arrive_in_one_byte_frames(arena):
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        agent.session.send_frame(WINDOW, ACK, stream, 0)
        body = b"z" * 20_000
        agent.ws.send(
            b"".join(
                yamux.encode(DATA, 0, stream, None, bytes([byte]))
                for byte in b"HTTP/1.1 200 OK\r\nContent-Length: 20000\r\n\r\n" + body
            )
        )
        assert client.response().body == body


def test_a_message_over_a_mebibyte_with_window_sized_frames_is_accepted(arena):
    """Five responses, each one frame that fills a stream's window, in one WebSocket message."""
    body = os.urandom(INITIAL - 200)
    frame = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body
    with arena.bad() as agent:
        clients, streams = zip(*[arena.stream(agent) for _ in range(5)])
        agent.ws.send(b"".join(yamux.encode(DATA, ACK, stream, None, frame) for stream in streams))
        for client in clients:
            assert client.response().body == body


def test_a_flood_of_empty_frames_and_pings_does_not_stall_the_node(arena):
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        agent.session.send_frame(WINDOW, ACK, stream, 0)
        flood = yamux.encode(DATA, 0, stream) * 20_000 + yamux.encode(PING, SYN, 0, 1) * 20_000
        agent.ws.send(flood)
        arena.good()
        agent.session.send_frame(DATA, 0, stream, body=RESPONSE)
        assert finished(client) == 200


def test_an_agent_that_never_grants_window_stalls_only_itself(arena):
    arena.expected = Counts(requests=8)
    with FakeAgent(arena.node.upstream, "bad", manual=True, grants=False) as agent:
        before = allocated(arena.node.pid)
        clients = []
        for _ in range(8):
            client = Client(arena.node.proxy)
            clients.append(client)
            client.send(b"POST / HTTP/1.1\r\nHost: a\r\nX-Piko-Endpoint: bad\r\nContent-Length: 100000000\r\n\r\n")
            client.wire.settimeout(0.3)
            try:
                for _ in range(64):
                    client.send(b"u" * MEBI)
            except (TimeoutError, OSError):
                pass
            arena.good()
        assert allocated(arena.node.pid) - before < 8 * 2 * MEBI
        got = sum(1 for f in agent.session.frames if f.type == DATA)
        assert got and agent.session.violations == []  # the node did not exceed the agent's windows
        for client in clients:
            client.close()


def test_10000_streams_opened_by_an_agent_are_refused(arena):
    """Agents must not open streams, so each one is reset."""
    arena.expected = Counts(streams=10_000)
    with arena.bad() as agent:
        before = allocated(arena.node.pid)
        try:
            for at in range(0, 10_000, 500):
                agent.ws.send(b"".join(yamux.encode(WINDOW, SYN, 2 * n + 1, 0) for n in range(at, at + 500)))
        except OSError:
            pass
        agent.session.wait(lambda: sum(1 for f in agent.session.frames if f.flags & RST) >= 10_000, 20)
        assert allocated(arena.node.pid) - before < 16 * MEBI


def test_an_agent_that_never_reads_does_not_affect_others(arena):
    """The responses to all of its pings would take 100 MB."""
    arena.expected = Counts(unread=1, requests=50)
    # By default the node closes a silent tunnel after 4 s. A busy machine takes longer to connect the clients.
    long_timeout = [("User-Agent", "piko/1"), ("x-piko-lost-timeout", "600000")]
    ws = dial_tunnel(arena.node.upstream, "bad", long_timeout)
    before = allocated(arena.node.pid)
    clients = [Client(arena.node.proxy, PATIENCE).request("bad", method="POST", body=b"b" * 100_000) for _ in range(50)]
    flood = yamux.encode(PING, SYN, 0, 1) * 50_000
    ws.wire.settimeout(PATIENCE)
    try:
        for _ in range(170):
            ws.send(flood)
    except (TimeoutError, OSError):
        pass
    for _ in range(20):
        arena.good()
    assert allocated(arena.node.pid) - before < 32 * MEBI
    for client in clients:
        client.close()
    ws.reset()


def test_an_endless_response_head_is_a_502_and_uses_little_memory(arena):
    """The response head has 64 MiB; the node stops reading at its own limit."""
    arena.expected = Counts(requests=1)
    sent = []

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\n")
        for number in range(1024):
            conn.send(b"X-%d: " % number + b"x" * 65_000 + b"\r\n")
            sent.append(number)

    with FakeAgent(arena.node.upstream, "bad", handler):
        eventually(lambda: arena.node.listeners("bad"))
        before = allocated(arena.node.pid)
        assert fetch(arena.node.proxy, "bad").status == 502
        assert len(sent) < 100
        assert allocated(arena.node.pid) - before < 16 * MEBI


def test_a_response_head_that_arrives_too_slowly_is_a_504(piko):
    """An agent that sends its head slowly delays only its own client, and only until the timeout."""
    node = piko.server("--proxy.timeout", "1s")
    with FakeAgent(node.upstream, "bad", manual=True) as agent:
        eventually(lambda: node.listeners("bad"))
        client = Client(node.proxy).request("bad")
        agent.session.wait(lambda: opened(agent))
        stream = opened(agent)[0]
        agent.session.send_frame(DATA, ACK, stream, body=b"HTTP/1.1 200 OK\r\n")

        def is_reset():
            agent.session.send_frame(DATA, 0, stream, body=b"a: b\r\n")
            return any(frame.stream == stream and frame.flags & RST for frame in agent.session.frames)

        eventually(is_reset, what="a timeout while header fields keep arriving")
        assert client.response().status == 504
    node.counts('piko_proxy_requests_total{status="504",method="GET"}')


@pytest.mark.parametrize("order", [(2, 1, 0), (1, 2, 0)])
def test_responses_out_of_order_reach_the_right_clients(arena, order):
    with arena.bad() as agent:
        asked = [arena.stream(agent) for _ in range(3)]
        for index in order:
            body = b"answer-%d" % index
            agent.session.send_frame(
                DATA, ACK | FIN, asked[index][1], body=b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n" + body
            )
        for index, (client, _) in enumerate(asked):
            assert client.response().body == b"answer-%d" % index


def test_a_second_response_on_a_stream_is_discarded(arena):
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        agent.session.send_frame(
            DATA, ACK, stream, body=RESPONSE + b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nother"
        )
        assert client.response().body == b"hello"
        # The client's connection stays usable, and the next response is the right one.
        assert client.request("good").response().body == b"hello"


def test_a_response_for_a_client_that_left_is_discarded(arena):
    arena.expected = Counts(requests=1)
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        client.leave()
        agent.session.wait(lambda: any(frame.stream == stream and frame.flags & RST for frame in agent.session.frames))
        other, fresh = arena.stream(agent)
        assert fresh != stream
        for _ in range(10):
            agent.session.send_frame(DATA, ACK, stream, body=RESPONSE)
        agent.session.send_frame(DATA, ACK | FIN, fresh, body=RESPONSE.replace(b"hello", b"fresh"))
        assert other.response().body == b"fresh"
        arena.good()


def test_an_agent_with_similar_endpoint_names_gets_no_requests_of_another(arena):
    """Whatever endpoint names the bad agents register, the good agent keeps receiving its requests."""
    agents = [FakeAgent(arena.node.upstream, f"good{number}", manual=True) for number in range(50)]
    agents += [FakeAgent(arena.node.upstream, name, manual=True) for name in ("GOOD", "good.", "good%20", "goo")]
    for _ in range(20):
        arena.good()
    for agent in agents:
        agent.close()


def test_a_go_away_in_the_middle_of_a_response_lets_it_finish(arena):
    with arena.bad() as agent:
        client, stream = arena.stream(agent)
        agent.session.send_frame(DATA, ACK, stream, body=RESPONSE[:-3])
        agent.session.go_away(2)
        agent.session.send_frame(DATA, FIN, stream, body=RESPONSE[-3:])
        assert finished(client) == 200
        eventually(lambda: arena.node.listeners("bad") == 0)


@pytest.mark.parametrize("times", [200])
def test_short_lived_tunnels_leak_no_sockets(arena, times):
    before = sockets(arena.node.pid)
    for number in range(times):
        ws = dial_tunnel(arena.node.upstream, f"bad{number % 7}")
        ws.reset() if number % 2 else ws.close()
    eventually(lambda: sockets(arena.node.pid) <= before)


def test_an_incomplete_frame_does_not_block_the_node(arena):
    with dial_tunnel(arena.node.upstream, "bad") as ws:
        ws.send(yamux.encode(DATA, 0, 2, 1000, b"")[:7])
        arena.good()
