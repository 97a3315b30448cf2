# SPDX-License-Identifier: MIT
# An ingress carries many clients in one HTTP/2 connection. What it passes on for one does not end the others' streams.

import struct

import pytest
from peer.http2_frames import (
    CANCEL,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    RST_STREAM,
    SETTINGS,
    HTTP2Client,
    field,
    frame,
    number,
    request_block,
)
from peer.service import echo

pytestmark = pytest.mark.tokenless("the frames have no tokens")

TRUSTED = ("--proxy.trusted-proxies", "127.0.0.1")
MAX_HEADER_LIST_SIZE = 6
WEB = request_block("web")


def request(stream, block=WEB):
    return frame(HEADERS, stream, block, END_HEADERS | END_STREAM)


def cancelled(stream):
    return request(stream, request_block("none")) + frame(RST_STREAM, stream, number(CANCEL))


def malformed(stream):
    return request(stream, WEB + field(b"a", b"\n"))


@pytest.fixture
def start(piko, service):
    def start(*flags):
        node = piko.server(*flags)
        piko.agent("http", node, "web", service.fresh(echo).addr)
        return node

    return start


def provoke(client, make):
    """Opens an upload on stream 1, and sends bad streams until a GOAWAY arrives. Returns the next stream's id."""
    client.send(frame(HEADERS, 1, WEB, END_HEADERS))
    for first in range(3, 8000, 40):
        client.send(b"".join(make(stream) for stream in range(first, first + 40, 2)) + frame(PING, 0, b"in step."))
        while (received := client.frame())[3] != b"in step.":
            if received[0] == GOAWAY:
                assert first > 1900
                return first + 40
    raise AssertionError("no GOAWAY")


@pytest.mark.insecure
@pytest.mark.parametrize(("flags", "announced"), [((), 1 << 20), (TRUSTED, 64 << 10)])
def test_a_trusted_proxy_is_asked_for_shorter_heads_than_are_accepted(start, flags, announced):
    with HTTP2Client(start(*flags)) as client:
        assert dict(struct.iter_unpack(">HI", client.until(SETTINGS, 0)))[MAX_HEADER_LIST_SIZE] == announced
        client.send(frame(HEADERS, 1, WEB, END_STREAM) + frame(CONTINUATION, 1, field(b"a", b"b" * 15_000)) * 5)
        client.send(frame(CONTINUATION, 1, b"", END_HEADERS))
        assert client.until(HEADERS, 1)[:1] == b"\x88"  # status 200


@pytest.mark.insecure
@pytest.mark.parametrize(("flags", "make"), [((), cancelled), (TRUSTED, cancelled), (TRUSTED, malformed)])
def test_open_streams_finish_after_too_many_resets(start, service, flags, make):
    node = start(*flags)
    with HTTP2Client(node) as client:
        stream = provoke(client, make)
        if flags:
            client.send(request(stream) + frame(PING, 0, bytes(8), flags=1))  # the request has crossed the GOAWAY
            assert client.until(GOAWAY, 0) == number(stream) + number(0)
            assert service.request().body == b""

        client.send(frame(HEADERS, stream + 2, WEB, END_HEADERS) + frame(DATA, stream + 2, b"too late", END_STREAM))
        client.send(frame(DATA, 1, b"bystander", END_STREAM))
        assert client.until(DATA, 1) == b"bystander"
        client.read_to_end()
    assert service.request().body == b"bystander" and service.requests.empty()
    node.counts('piko_proxy_http2_errors_total{reason="flood"}')
    node.wait_line(lambda line: (line["level"], line["msg"]) == ("warn", "too many HTTP/2 resets"))


def test_open_streams_get_only_the_grace_period(start):
    with HTTP2Client(start("--grace-period", "2s")) as client:
        provoke(client, cancelled)
        client.read_to_end()


@pytest.mark.insecure
def test_a_proxy_that_ignores_the_goaway_is_disconnected(start, service):
    with HTTP2Client(start(*TRUSTED)) as client:
        first = provoke(client, cancelled)
        assert client.flood(b"".join(request(stream) for stream in range(first, first + 50_000, 2))) in ("end", "reset")
    assert service.requests.qsize() <= 100
