# SPDX-License-Identifier: MIT
# A response that clients could interpret differently is a 502, and the service connection is not reused. Unusual
# responses that every client reads the same way are in test_odd_answers.py.

import json
import queue
import threading

import pytest

from harness.usage import PATIENCE
from peer.client import Client
from peer.http1 import Malformed, chunked
from peer.service import Service, reply, script
from peer.wire import Ended

CHUNKS = chunked(b"hello")
OK = b"HTTP/1.1 200 OK\r\n"

BAD = {
    "two lengths": OK + b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello",
    "list": OK + b"Content-Length: 5, 6\r\n\r\nhello",
    "chunked not last": OK + b"Transfer-Encoding: chunked, gzip\r\n\r\n" + CHUNKS,
    "nul": OK + b"X-A: \x00\r\nContent-Length: 5\r\n\r\nhello",
    "not http": b"SSH-2.0-OpenSSH_9.2\r\n\r\n",
    "noise": bytes(range(1, 200)) + b"\r\n\r\n",
    "status short": b"HTTP/1.1 20 OK\r\nContent-Length: 5\r\n\r\nhello",
    "status long": b"HTTP/1.1 2000 OK\r\nContent-Length: 5\r\n\r\nhello",
    "status zero": b"HTTP/1.1 000 OK\r\nContent-Length: 5\r\n\r\nhello",
    "nul in reason": b"HTTP/1.1 200 O\x00K\r\nContent-Length: 5\r\n\r\nhello",
    "head too long": OK + b"X: " + b"v" * (2 << 20) + b"\r\n\r\n",
}


@pytest.mark.parametrize("name", BAD)
def test_an_ambiguous_response_is_a_502(web, name):
    web.serve(script(BAD[name], close=False))
    with web.client() as client:
        message = client.request(web.endpoint).response()
        assert message.status == 502 and "error" in json.loads(message.body), message.head.raw
        web.service.ended.get(timeout=PATIENCE)  # the service connection is closed
        web.serve(reply())
        assert client.request(web.endpoint).response().body == b"hello"


BROKEN = {
    "not hex": b"g\r\nhello\r\n0\r\n\r\n",
    "0x": b"0x5\r\nhello\r\n0\r\n\r\n",
    "too large": b"fffffffffffffffff\r\nhello\r\n0\r\n\r\n",
    "short": b"4\r\nhello\r\n0\r\n\r\n",
    "bad trailer": b"5\r\nhello\r\n0\r\nX A: b\r\n\r\n",
    "long extension": b"5;" + b"x" * 100_000 + b"\r\nhello\r\n0\r\n\r\n",
}


@pytest.mark.parametrize("name", BROKEN)
def test_invalid_response_chunks_close_the_clients_connection(web, name):
    web.serve(script(OK + b"Transfer-Encoding: chunked\r\n\r\n" + BROKEN[name], close=False))
    with web.client() as client:
        client.request(web.endpoint)
        with pytest.raises((Ended, Malformed, ValueError)):
            message = client.response()
            assert message.status == 502
            raise Malformed("refused before a byte was passed on")
    assert web.serve(reply()).fetch().body == b"hello"


@pytest.mark.parametrize("extra", [b"more", b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nsecond", b"\r\n" * 50])
@pytest.mark.parametrize(
    "answer",
    [
        OK + b"Content-Length: 5\r\n\r\nhello",
        OK + b"Transfer-Encoding: chunked\r\n\r\n" + CHUNKS,
        b"HTTP/1.1 204 No\r\n\r\n",
        b"HTTP/1.1 304 N\r\n\r\n",
    ],
    ids=["length", "chunked", "204", "304"],
)
def test_extra_bytes_after_a_response_are_never_used_for_the_next_request(web, answer, extra):
    web.serve(script(answer + extra, close=False))
    for _ in range(3):
        with web.client() as client:
            message = client.request(web.endpoint).response()
            assert message.status in (200, 204, 304) and message.body in (b"", b"hello")
            web.service.fresh(reply(body=b"right"))
            assert client.request(web.endpoint).response().body == b"right"
            web.serve(script(answer + extra, close=False))


def test_a_body_after_a_head_response_is_never_used_for_the_next_request(web):
    web.serve(script(OK + b"Content-Length: 5\r\n\r\nhello", close=False))
    with web.client() as client:
        assert client.request(web.endpoint, method="HEAD").response("HEAD").status == 200
        web.service.fresh(reply(body=b"right"))
        assert client.request(web.endpoint).response().body == b"right"


def test_an_unsolicited_response_closes_the_service_connection(http):
    """It arrives while the connection is idle."""
    gate = threading.Event()
    used = queue.Queue()

    def early(conn, head):
        used.put(conn)
        conn.reply(body=b"asked")
        gate.wait(10)
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nunasked")

    for _ in range(5):
        http.serve(early)
        gate.clear()
        assert http.fetch().body == b"asked"
        gate.set()
        # Connections that earlier tests left open may end at the same time.
        connection = used.get()
        while http.service.ended.get(timeout=PATIENCE) is not connection:
            pass


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_an_endless_series_of_interim_responses_is_cut_off(piko, kind):
    def handler(conn, head):
        while True:
            conn.send(b"HTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\n" * 100)

    with Service(handler) as service:
        node = piko.server("--proxy.timeout", "500ms")
        piko.agent(kind, node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web")
            try:
                assert client.response().status in (502, 504)
            except (Ended, Malformed):
                pass
        service.ended.get(timeout=PATIENCE)
