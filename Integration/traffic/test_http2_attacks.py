# SPDX-License-Identifier: MIT
# Hostile HTTP/2 clients, which write their frames themselves. Their connection ends or their request is refused, the
# fault is counted, and other clients are served.

import contextlib
import struct

import pytest

from harness.usage import allocated, eventually
from peer import http2_frames
from peer.client import Client, fetch
from peer.http2_frames import (
    CANCEL,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    PRIORITY,
    PROTOCOL_ERROR,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    HTTP2Client,
    field,
    frame,
    number,
)
from peer.service import Service, reply

MEBI = 1 << 20


@pytest.fixture
def request_block(piko):
    return http2_frames.request_block("web", piko.tokens.headers if piko.tokens else ())


@pytest.fixture
def served(piko, service):
    """A node whose other clients are served before and after the attack."""
    node = piko.server("--proxy.http.read-header-timeout", "1m")  # a busy node can pause within a head for seconds
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as other:
        assert other.request("web").response().status == 200
        yield node
        assert other.request("web").response().status == 200
    assert fetch(node.proxy, "web").status == 200


def errors(node, reason, count=1):
    node.counts('piko_proxy_http2_errors_total{reason="%s"}' % reason, count)


def complete(stream, block):
    return frame(HEADERS, stream, block, END_HEADERS | END_STREAM)


FLOODS = {
    "resets": lambda block: b"".join(
        complete(id, block) + frame(RST_STREAM, id, number(CANCEL)) for id in range(1, 6001, 2)
    ),
    "streams that the server resets": lambda block: b"".join(
        frame(HEADERS, id, block, END_HEADERS) + frame(WINDOW_UPDATE, id, number(2**31 - 1)) for id in range(1, 6001, 2)
    ),
    "settings": lambda _: frame(SETTINGS) * 30_000,
    "pings": lambda _: frame(PING, 0, b"12345678") * 30_000,
    "priorities": lambda _: b"".join(frame(PRIORITY, id, number(0) + b"\x10") for id in range(1, 60_001, 2)),
    "empty data": lambda block: frame(HEADERS, 1, block, END_HEADERS) + frame(DATA, 1) * 30_000,
    "continuations": lambda block: frame(HEADERS, 1, block) + frame(CONTINUATION, 1, field(b"a", b"b")) * 1000,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", FLOODS)
def test_a_flood_of_frames_ends_the_connection(served, request_block, kind):
    with HTTP2Client(served) as client:
        assert client.flood(FLOODS[kind](request_block)) in ("end", "reset")
    errors(served, "flood")


INVALID = {
    "transfer-encoding": lambda block: block + field(b"transfer-encoding", b"chunked"),
    "connection": lambda block: block + field(b"connection", b"close"),
    "line end in a value": lambda block: block + field(b"a", b"b\r\nx-piko-endpoint: other"),
    "line end in a name": lambda block: block + field(b"a: b\r\nc", b"d"),
    "repeated pseudo field": lambda block: b"\x84" + block,
    "unknown pseudo field": lambda block: field(b":unknown", b"x") + block,
    "pseudo field after others": lambda block: field(b"a", b"b") + block,
    "two lengths": lambda block: block + field(b"content-length", b"0") * 2,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", INVALID)
def test_an_invalid_request_is_refused_and_the_next_one_served(served, service, request_block, kind):
    service.fresh(reply())
    with HTTP2Client(served) as client:
        client.send(complete(1, INVALID[kind](request_block)))
        assert client.until(RST_STREAM, 1) == number(PROTOCOL_ERROR)
        client.send(complete(3, request_block))
        assert client.until(HEADERS, 3)[:1] == b"\x88"  # status 200
        errors(served, "request")
    assert service.requests.qsize() == 1


@pytest.mark.parametrize("host, status", [(b"WEB", b"\x88"), (b"other", b"\x8c")])
def test_a_host_that_differs_from_the_authority_is_refused(served, request_block, host, status):
    """A load balancer in front may have checked the other one."""
    with HTTP2Client(served) as client:
        client.send(complete(1, request_block + field(b"host", host)))
        assert client.until(HEADERS, 1)[:1] == status  # 200 or 400


def test_tcp_connections_over_http2_count_as_connections(piko, service):
    def handler(conn):
        conn.send(b"ready")
        conn.read_to_end()

    headers = piko.tokens.headers if piko.tokens else {}
    tokens = [field(name.encode(), value.encode()) for name, value in headers.items()]
    pseudo = {b":method": b"CONNECT", b":protocol": b"websocket", b":scheme": b"http", b":path": b"/_piko/v1/tcp/db",
              b":authority": b"web"}
    block = b"".join([*(field(*pair) for pair in pseudo.items()), field(b"sec-websocket-version", b"13"), *tokens])
    with Service(raw=True, handler=handler) as database:
        node = piko.server("--proxy.limits.connections", "3", "--proxy.http.http2-websockets")
        piko.agent("tcp", node, "db", database.addr)
        piko.agent("http", node, "web", service.addr)
        with HTTP2Client(node) as client:
            for stream in range(1, 41, 2):
                client.send(frame(HEADERS, stream, block, END_HEADERS))
                assert client.until(DATA, stream)
                client.send(frame(RST_STREAM, stream, number(CANCEL)))
        eventually(lambda: served_at_once(node, 8) == 3)


def test_health_is_answered_while_streams_hold_all_file_descriptors(piko, held):
    """A stream needs a pair of sockets if its tunnel lives on another loop than the connection's first request."""
    node = piko.server(descriptor_limit=120)
    for name in ("first", "web"):
        piko.agent("http", node, name, held.addr)
    headers = piko.tokens.headers if piko.tokens else {}
    tokens = [field(name.encode(), value.encode()) for name, value in headers.items()]

    def block(endpoint, path):
        fields = {b":method": b"GET", b":scheme": b"http", b":path": path, b":authority": b"web"}
        return b"".join([*(field(*pair) for pair in fields.items()), field(b"x-piko-endpoint", endpoint), *tokens])

    with HTTP2Client(node) as client:
        client.send(complete(1, block(b"first", b"/")))
        client.until(HEADERS, 1)
        client.send(b"".join(complete(stream, block(b"web", b"/held")) for stream in range(3, 203, 2)))
        held.request()
        assert [node.ask("/health").status for _ in range(10)] == [200] * 10
        held.gate.set()


def served_at_once(node, count):
    """How many of so many connections get a response while all are open."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(node.proxy)) for _ in range(count)]
        return sum(client.request("web").response().status == 200 for client in clients)


def test_a_small_head_that_becomes_large_is_refused(served, request_block):
    """Each byte repeats a field of 4000 bytes: 400 bytes become 1.6 MB."""
    with HTTP2Client(served) as client:
        client.send(frame(HEADERS, 1, request_block + field(b"a", b"b" * 4000, 0x40), END_STREAM))
        client.send(frame(CONTINUATION, 1, b"\xbe" * 400, END_HEADERS))
        assert b"431" in client.until(HEADERS, 1)
    errors(served, "request")


def test_a_small_head_that_becomes_huge_ends_the_connection(served, request_block):
    """130 KB would become 500 MB, which takes the processor some time."""
    before = allocated(served.pid)
    with HTTP2Client(served) as client:
        client.send(frame(HEADERS, 1, request_block + field(b"a", b"b" * 4000, 0x40), END_STREAM))
        client.send(frame(CONTINUATION, 1, b"\xbe" * 16_000) * 8)
        client.until(GOAWAY, 0)
    errors(served, "flood")
    assert allocated(served.pid) - before < 16 * MEBI


def test_a_head_that_never_ends_times_out(piko, service, clock, request_block):
    node = piko.server("--proxy.http.read-header-timeout", "2s", env=clock.env)
    piko.agent("http", node, "web", service.addr)
    with clock.without_timeouts():
        other = Client(node.proxy)
        assert other.request("web").response().status == 200
        client = HTTP2Client(node)
        client.send(frame(HEADERS, 1, request_block))
    with other, client:
        client.read_to_end()
        errors(node, "timeout")
        with clock.without_timeouts():
            assert other.request("web").response().status == fetch(node.proxy, "web").status == 200


@pytest.mark.parametrize("ended_by", ["response", "reset"])
def test_frames_on_a_closed_stream_end_the_connection(served, request_block, ended_by):
    with HTTP2Client(served) as client:
        if ended_by == "response":
            client.send(complete(1, request_block))
            client.until(DATA, 1)
        else:
            client.send(frame(HEADERS, 1, request_block, END_HEADERS) + frame(RST_STREAM, 1, number(CANCEL)))
        client.send(frame(DATA, 1, b"x"))
        client.until(GOAWAY, 0)
        client.read_to_end()
    errors(served, "protocol")


def test_a_client_that_never_opens_its_window_uses_little_memory(piko, request_block):
    with Service(reply(body=b"x" * (8 * MEBI)), record=False) as service:
        node = piko.server()
        agent = piko.agent("http", node, "web", service.addr)
        fetch(node.proxy, "web")
        before = [allocated(process.pid) for process in (node, agent)]
        with HTTP2Client(node, struct.pack(">HI", 4, 0)) as client:  # SETTINGS_INITIAL_WINDOW_SIZE
            unanswered = set(range(1, 101, 2))
            client.send(b"".join(complete(stream, request_block) for stream in unanswered))
            while unanswered:
                kind, _, stream, _ = client.frame()
                if kind == HEADERS:
                    unanswered.remove(stream)
            grown = [allocated(process.pid) - then for process, then in zip((node, agent), before)]
            # Of 400 MiB. If a busy machine makes the round trip long, each stream's window doubles before it stalls.
            assert max(grown) < 64 * MEBI, grown
            assert fetch(node.proxy, "web").status == 200
