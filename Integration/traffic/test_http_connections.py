# SPDX-License-Identifier: MIT
# The life of a client connection: keep-alive, pipelining, early responses, disconnects; and the connections between
# agent and service.

import queue
import threading
import time

import pytest

from harness.durations import timed
from peer import http1
from peer.service import echo, reply
from peer.wire import Ended, dressed


def test_one_connection_serves_different_endpoints_in_turn(http):
    with http.client() as client:
        for round in range(3):
            for endpoint in ("web", "raw", "none"):
                message = client.request(endpoint, f"/{round}").response()
                assert message.status == (502 if endpoint == "none" else 200)


def test_pipelined_requests_to_different_endpoints_are_answered_in_order(http):
    def handler(conn, head):
        conn.reply(200, head.target + b" " + head.get("x-piko-endpoint"))

    http.serve(handler)
    names = ["web", "raw"] * 10
    with http.client() as client:
        client.send(
            b"".join(
                b"GET /%d HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: %s\r\n\r\n" % (i, name.encode())
                for i, name in enumerate(names)
            )
        )
        assert [client.response().body for _ in names] == [f"/{i} {name}".encode() for i, name in enumerate(names)]


def test_pipelined_requests_before_a_half_close_are_all_answered(http):
    """Also if the connection has to move between event loops."""
    gate = threading.Event()
    http.serve(lambda conn, head: gate.wait(10) and conn.reply(200, head.target))
    names = [b"web", b"raw"] * 3
    with http.client() as client:
        client.send(
            b"".join(
                b"GET /%d HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: %s\r\n\r\n" % item for item in enumerate(names)
            )
        )
        client.wire.shut()
        gate.set()
        assert [client.response().body for _ in names] == [b"/%d" % i for i in range(len(names))]
        assert client.ends() == "end"


def test_pipelined_bodies_of_both_framings_do_not_mix(web):
    part = b"POST / HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: ENDPOINT\r\n"
    one = part + b"Content-Length: 5\r\n\r\nfirst"
    two = part + b"Transfer-Encoding: chunked\r\n\r\n" + http1.chunked(b"sec", b"ond")
    three = part + b"Content-Length: 0\r\n\r\n"
    with web.serve(echo).raw(one + two + three + one) as client:
        assert [client.response().body for _ in range(4)] == [b"first", b"second", b"", b"first"]


def test_a_pipelined_request_waits_for_a_slow_one(web):
    def handler(conn, head):
        if head.target == b"/slow":
            conn.service.requests.get(timeout=10)
        conn.reply(200, head.target)

    web.serve(handler)
    with web.client() as client:
        client.request(web.endpoint, "/slow").request(web.endpoint, "/fast")
        web.service.requests.put("go on")
        assert [client.response().body for _ in range(2)] == [b"/slow", b"/fast"]


def test_head_and_interim_in_a_pipeline_keep_the_order(web):
    def handler(conn, head):
        if head.target == b"/hints":
            conn.send(b"HTTP/1.1 103 Early Hints\r\nA: b\r\n\r\n")
        conn.reply(204 if head.target == b"/none" else 200, head.target)

    with web.serve(handler).client() as client:
        client.request(web.endpoint, "/h", "HEAD").request(web.endpoint, "/none").request(
            web.endpoint, "/hints"
        ).request(web.endpoint, "/last")
        assert client.response("HEAD").status == 200
        assert client.response().status == 204
        message = client.response()
        assert (message.body, len(message.interim)) == (b"/hints", 1)
        assert client.response().body == b"/last"


def test_a_request_that_arrives_byte_by_byte(web):
    data = (
        b"POST /slow HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: ENDPOINT\r\nTransfer-Encoding: chunked\r\n\r\n".replace(
            b"ENDPOINT", web.endpoint.encode()
        )
    )
    with web.serve(echo).client() as client:
        for byte in dressed(data) + http1.chunked(b"abc", b"defg"):
            client.send(bytes([byte]))
        assert client.response().body == b"abcdefg"


def test_a_response_that_is_written_byte_by_byte(web):
    def handler(conn, head):
        for byte in b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + http1.chunked(b"abc", b"defg"):
            conn.send(bytes([byte]))

    assert web.serve(handler).fetch().body == b"abcdefg"


def test_connection_close_is_honoured_and_announced(web):
    with web.client() as client:
        message = client.request(web.endpoint, headers=[("Connection", "close")]).response()
        assert message.body == b"hello" and message.get("connection").lower() == b"close"
        assert client.ends() == "end"


def test_empty_lines_before_a_request_are_skipped(web):
    with web.raw(b"\r\n\r\nGET / HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: ENDPOINT\r\n\r\n") as client:
        assert client.response().body == b"hello"


def test_a_service_may_close_its_connection_after_each_response(web):
    with web.serve(reply(headers=[("Connection", "close")])).client() as client:
        for _ in range(5):
            message = client.request(web.endpoint).response()
            assert message.status == 200


def test_an_idle_service_connection_that_died_is_replaced(web):
    with web.client() as client:
        for _ in range(10):
            assert client.request(web.endpoint).response().body == b"hello"
            web.service.drop()


def test_an_agent_reuses_its_connections_to_the_service(http):
    with http.client() as client:
        client.request("web").response()
        before = http.service.count
        for _ in range(20):
            assert client.request("web").response().status == 200
    assert http.service.count - before <= 1


def test_an_early_answer_reaches_a_client_that_still_sends(web):
    def handler(conn, head):
        conn.send(b"HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\nConnection: close\r\n\r\nbig")
        try:
            conn.read_body(head)  # drains the body, as a careful service does
        except (Ended, OSError):
            pass
        conn.close()

    with web.serve(handler).client() as client:
        client.send(
            http1.head_bytes(
                "POST / HTTP/1.1", [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", "100000")]
            )
        )
        client.send(b"x" * 1000)
        message = client.response()
        assert (message.status, message.body) == (413, b"big")


def test_an_early_answer_does_not_cut_the_upload(web):
    total = 2 << 20

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nearly\r\n")
        body = conn.read_body(head).body
        conn.send(b"%x\r\n%d\r\n0\r\n\r\n" % (len(b"%d" % len(body)), len(body)))

    with web.serve(handler).client() as client:
        client.send(
            http1.head_bytes(
                "POST / HTTP/1.1", [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", str(total))]
            )
        )
        client.head()
        assert http1.read_chunk(client.wire) == b"early"
        client.send(b"x" * total)
        assert http1.read_chunk(client.wire) == b"%d" % total
        assert http1.read_chunk(client.wire) == b""


@pytest.mark.parametrize("status, expected", [(202, b"first second"), (413, None)])
def test_an_upload_may_pause_after_an_early_success_but_not_after_an_error(web, status, expected):
    def handler(conn, head):
        conn.reply(status)
        try:
            received.put(conn.read_body(head).body)
        except (Ended, OSError):
            received.put(None)
            conn.close()

    received = queue.Queue()
    with web.serve(handler).client() as client:
        fields = [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Transfer-Encoding", "chunked")]
        client.send(http1.head_bytes("POST / HTTP/1.1", fields) + b"6\r\nfirst \r\n")
        assert client.response().status == status
        if expected:
            time.sleep(3)
            client.send(b"6\r\nsecond\r\n0\r\n\r\n")
        assert received.get(timeout=10) == expected


def accept_early(conn, has_length):
    length = b"Content-Length: 8\r\n" if has_length else b""
    conn.send(b"HTTP/1.1 202 Accepted\r\nConnection: close\r\n" + length + b"\r\naccepted")


@pytest.mark.parametrize("kind", ["plain", "expect", "half-close", "expect, half-close", "no length"])
def test_an_upload_goes_on_after_an_early_success_that_closes_the_connection(web, kind):
    def handler(conn, head):
        accept_early(conn, has_length=kind != "no length")
        if "half-close" in kind or kind == "no length":
            conn.shut()
        try:
            received.put(len(conn.read_body(head).body))
        except (Ended, OSError):
            received.put(None)
        conn.close()

    received, total = queue.Queue(), 4 << 20
    expects = [("Expect", "100-continue")] if "expect" in kind else []
    with web.serve(handler).client() as client:
        fields = [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", str(total)), *expects]
        client.send(http1.head_bytes("POST / HTTP/1.1", fields))
        assert client.response().body == b"accepted"
        time.sleep(2.5 if "half-close" in kind else 0)
        client.send(b"x" * total)
        assert received.get(timeout=30) == total


def test_a_client_that_did_not_wait_for_continue_is_not_told_to_close_by_an_early_success(web):
    """curl would stop its upload, and exit with 0."""

    def handler(conn, head):
        first = conn.read_exact(5)
        conn.reply(202)
        received.put(first + conn.read_exact(6))

    received = queue.Queue()
    with web.serve(handler).client() as client:
        fields = [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", "11"), ("Expect", "100-continue")]
        client.send(http1.head_bytes("POST / HTTP/1.1", fields) + b"first")
        response = client.response()
        assert (response.status, response.head.get("connection")) == (202, None)
        client.send(b"second")
        assert received.get(timeout=30) == b"firstsecond"


@pytest.mark.parametrize("has_length", [True, False])
def test_an_upload_ends_if_the_service_closes_after_an_early_success(web, has_length):
    def handler(conn, head):
        accept_early(conn, has_length)
        conn.close()

    with web.serve(handler).client() as client:
        fields = [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", str(1 << 40))]
        client.send(http1.head_bytes("POST / HTTP/1.1", fields))
        assert client.response().body == b"accepted"
        client.send(b"x" * 1000)
        time.sleep(0.2)
        client.send(b"x" * 1000)
        assert client.ends()


def test_an_early_response_is_not_lost_if_the_service_closes(web):
    def handler(conn, head):
        conn.send(b"HTTP/1.1 403 No\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno")
        conn.shut()
        conn.read_to_end()

    with web.serve(handler).client() as client:
        client.send(
            http1.head_bytes(
                "POST / HTTP/1.1",
                [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Transfer-Encoding", "chunked")],
            )
        )
        message = client.response()
        assert (message.status, message.body) == (403, b"no")


def test_bodies_in_both_directions_at_once(web):
    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while data := http1.read_chunk(conn):
            conn.send(b"%x\r\n%s\r\n" % (len(data), data.upper()))
        http1.read_trailers(conn)
        conn.send(b"0\r\n\r\n")

    with web.serve(handler).client() as client:
        client.send(
            http1.head_bytes(
                "POST / HTTP/1.1",
                [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Transfer-Encoding", "chunked")],
            )
        )
        client.send(b"3\r\nabc\r\n")
        client.head()
        for word in (b"abc", b"def", b"ghi"):
            assert http1.read_chunk(client.wire) == word.upper()
            client.send(b"0\r\n\r\n" if word == b"ghi" else b"3\r\ndef\r\n" if word == b"abc" else b"3\r\nghi\r\n")
        assert http1.read_chunk(client.wire) == b""


@pytest.mark.parametrize("how", ["close", "reset"])
@pytest.mark.parametrize("stage", ["before the head", "in the body", "in the upload"])
@timed(1)
def test_a_client_that_leaves_closes_the_service_connection_within_a_second(web, stage, how, limit):
    started, ended = threading.Event(), []

    def handler(conn, head):
        if stage == "in the body":
            conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\nsome")
        started.set()
        try:
            conn.read_to_end()
        finally:
            ended.append(time.monotonic())
            conn.service.requests.put("ended")
            conn.close()

    client = web.serve(handler).client()
    client.request(web.endpoint)
    if stage == "in the upload":
        assert started.wait(10)
        client.leave()
        web.service.request()
        started.clear(), ended.clear()
        client = web.client()
        client.send(
            http1.head_bytes(
                "POST / HTTP/1.1", [("Host", "a.b"), ("X-Piko-Endpoint", web.endpoint), ("Content-Length", "100")]
            )
            + b"part"
        )
    assert started.wait(10)
    if stage == "in the body":
        client.head()
        client.wire.read_until(b"some")
    left = time.monotonic()
    client.leave() if how == "close" else client.wire.reset()
    web.service.request()
    assert ended[0] - left < limit


def test_one_client_that_leaves_does_not_disturb_another(web):
    gate = threading.Event()

    def handler(conn, head):
        if head.target == b"/held":
            gate.wait(10)
        conn.reply(200, head.target)

    web.serve(handler)
    with web.client() as stays:
        stays.request(web.endpoint, "/held")
        for _ in range(20):
            leaver = web.client().request(web.endpoint, "/held")
            leaver.wire.reset()
        gate.set()
        assert stays.response().body == b"/held"
