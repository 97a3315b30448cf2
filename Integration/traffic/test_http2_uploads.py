# SPDX-License-Identifier: MIT
# The credit that an HTTP/2 client gets for its upload.

import itertools

from peer.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    SETTINGS,
    WINDOW_UPDATE,
    HTTP2Client,
    frame,
    request_block,
)
from peer.service import Service

ACK = 1
FRAME = 16384
INITIAL_WINDOW_SIZE = 4


def initial_window(client):
    settings = client.until(SETTINGS, 0)
    values = {int.from_bytes(settings[at:at + 2]): int.from_bytes(settings[at + 2:at + 6]) for at in range(0, len(settings), 6)}
    return values.get(INITIAL_WINDOW_SIZE, 65535)


def test_a_client_gets_no_credit_that_its_body_cannot_need(piko):
    """After an early response, curl closes once it has written its body. A later frame would destroy the unsent rest."""
    def answer(conn, head):
        conn.reply(200, b"%d" % len(conn.read_body(head).body))

    node = piko.server()
    with Service(answer) as service, HTTP2Client(node) as client:
        piko.agent("http", node, "web", service.addr)
        frames = initial_window(client) // FRAME - 1

        fields = [*(piko.tokens.headers.items() if piko.tokens else ()), ("content-length", str(frames * FRAME + 1))]
        post = b"\x83" + request_block("web", fields)[1:]
        client.send(frame(SETTINGS, 0, flags=ACK) + frame(HEADERS, 1, post, END_HEADERS) + frame(DATA, 1, bytes(FRAME)) * frames)
        client.send(frame(PING, 0, bytes(8)))
        received = [client.frame()]
        while received[-1][0] != PING:
            received.append(client.frame())

        client.send(frame(DATA, 1, b"x", END_STREAM))
        while received[-1][0] != DATA:
            received.append(client.frame())
    assert received[-1][3] == b"%d" % (frames * FRAME + 1)
    assert (WINDOW_UPDATE, 1) not in [(kind, stream) for kind, _, stream, _ in received]


def test_after_an_early_response_a_body_without_a_length_gets_credit_only_when_it_has_none(piko):
    def answer(conn, head):
        conn.reply(200)
        conn.read_body(head)

    def frames_until_pong():
        client.send(frame(PING, 0, bytes(8)))
        return list(itertools.takewhile(lambda received: received[0] != PING, iter(client.frame, None)))

    node = piko.server()
    with Service(answer) as service, HTTP2Client(node) as client:
        piko.agent("http", node, "web", service.addr)
        window = initial_window(client)
        post = b"\x83" + request_block("web", piko.tokens.headers if piko.tokens else ())[1:]
        client.send(frame(SETTINGS, 0, flags=ACK) + frame(HEADERS, 1, post, END_HEADERS))
        client.until(HEADERS, 1)

        client.send(frame(DATA, 1, bytes(FRAME)) * (window // FRAME - 1))
        assert WINDOW_UPDATE not in [kind for kind, *_ in frames_until_pong()]
        client.send(frame(DATA, 1, bytes(FRAME)) + frame(DATA, 1, bytes(window % FRAME)))
        assert int.from_bytes(client.until(WINDOW_UPDATE, 1)) > 0
