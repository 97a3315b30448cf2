# SPDX-License-Identifier: MIT
# proxy.timeout and the listener's timeout limit the time until the response head and never abort a transfer in
# progress. Real processes on loopback, with short timeouts.

import json
import threading
import time

import pytest

from harness.durations import timed
from harness.usage import PATIENCE, eventually
from peer import http1
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Wire, connect

# Long enough for the steps that must finish before a timeout, even on a busy machine.
SECONDS = 2
TIMEOUT = f"{SECONDS}s"


def silent(conn, head):
    """Reads the request and sends nothing until the other side closes."""
    conn.service.requests.put(head)
    conn.read_to_end()
    conn.close()


def timed_out(message):
    assert message.status == 504 and json.loads(message.body)["error"].startswith(
        "upstream timeout: no response within "
    ), message.body


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_the_nodes_timeout_is_a_504(piko, service, kind):
    node = piko.server("--proxy.timeout", TIMEOUT)
    piko.agent(kind, node, "web", service.addr)
    service.fresh(silent)
    start = time.monotonic()
    timed_out(fetch(node.proxy, "web"))
    assert time.monotonic() - start > SECONDS - 0.05
    service.ended.get(timeout=10)  # the service connection is closed


def test_the_listeners_timeout_is_a_504(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr, "--timeout", TIMEOUT)
    service.fresh(silent)
    start = time.monotonic()
    timed_out(fetch(node.proxy, "web"))
    assert time.monotonic() - start > SECONDS - 0.05
    service.ended.get(timeout=10)


@pytest.mark.parametrize("where", ["node", "listener"])
def test_a_timeout_keeps_the_connection_for_the_next_request(piko, service, where):
    node = piko.server(*(["--proxy.timeout", TIMEOUT] if where == "node" else []))
    piko.agent("http", node, "web", service.addr, *(["--timeout", TIMEOUT] if where == "listener" else []))
    with Client(node.proxy) as client:
        service.fresh(silent)
        timed_out(client.request("web").response())
        service.fresh(lambda conn, head: conn.reply(200, b"fine"))
        assert client.request("web").response().body == b"fine"


@pytest.mark.parametrize("framing", ["Content-Length: 10", "Content-Length: 1000000", "Transfer-Encoding: chunked"])
def test_a_body_that_never_comes_is_given_up(piko, service, framing):
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT)
    piko.agent("http", node, "web", service.addr)
    service.fresh(silent)
    with Wire(connect(node.proxy)) as wire:
        wire.send(f"POST / HTTP/1.1\r\nHost: a\r\nx-piko-endpoint: web\r\n{framing}\r\n\r\n".encode())
        assert wire.read_to_end().startswith(b"HTTP/1.1 408 ")
    service.ended.get(timeout=10)


def test_a_slow_upload_and_a_late_response_outlive_the_idle_timeout(piko, service):
    """A slow upload followed by a late response."""
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT)
    piko.agent("http", node, "web", service.addr)

    def late(conn, head):
        message = conn.read_body(head)
        time.sleep(SECONDS + 0.5)
        conn.reply(200, message.body)

    service.fresh(late)
    with Wire(connect(node.proxy)) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nx-piko-endpoint: web\r\nContent-Length: 10\r\n\r\n")
        for byte in b"0123456789":
            time.sleep(SECONDS / 8)
            wire.send(bytes([byte]))
        assert wire.read_until(b"0123456789").startswith(b"HTTP/1.1 200 ")


def test_a_client_that_waits_for_100_is_not_a_slow_upload(piko, service):
    node = piko.server("--proxy.timeout", TIMEOUT)
    piko.agent("tcp", node, "web", service.addr)
    service.fresh(silent)
    with Client(node.proxy) as client:
        client.send(b"POST / HTTP/1.1\r\nHost: web.a\r\nExpect: 100-continue\r\nContent-Length: 100000\r\n\r\n")
        timed_out(client.response())
    service.ended.get(timeout=10)


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_a_body_may_take_longer_than_the_timeout(piko, service, kind):
    turn = threading.Event()

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nabc")
        turn.wait(10)
        conn.send(b"def")

    node = piko.server("--proxy.timeout", TIMEOUT)
    flags = ["--timeout", TIMEOUT] if kind == "http" else []
    piko.agent(kind, node, "web", service.addr, *flags)
    service.fresh(handler)
    with Client(node.proxy) as client:
        client.request("web").head()
        threading.Timer(SECONDS + 0.5, turn.set).start()  # the time itself is what is tested
        assert client.wire.read_exact(6) == b"abcdef"


def test_an_upload_may_take_longer_than_the_timeout(piko, service):
    node = piko.server("--proxy.timeout", TIMEOUT)
    piko.agent("http", node, "web", service.addr, "--timeout", TIMEOUT)
    service.fresh(lambda conn, head: conn.reply(200, conn.read_body(head).body))
    with Client(node.proxy) as client:
        client.send(http1.head_bytes("POST / HTTP/1.1", [("Host", "web.a"), ("Content-Length", "10")]))
        for _ in range(10):
            time.sleep(SECONDS / 8)  # a slow client
            client.send(b"x")
        assert client.response().body == b"x" * 10


@timed(8)  # less than the default timeout
def test_a_head_that_does_not_end_is_given_up(piko, limit):
    node = piko.server("--proxy.http.read-header-timeout", TIMEOUT)
    with Client(node.proxy) as client:
        client.wire.settimeout(min(limit, PATIENCE))
        client.send(b"GET / HTTP/1.1\r\nHost: a")
        assert client.wire.read_to_end().startswith(b"HTTP/1.1 408 ")


def test_an_idle_connection_is_closed_after_the_idle_timeout(piko, service):
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT)
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        start = time.monotonic()
        assert client.request("web").response().status == 200
        assert client.ends() == "end" and time.monotonic() - start > SECONDS - 0.05


def test_total_limits_are_honoured_where_given(piko, service):
    node = piko.server("--proxy.http.write-timeout", TIMEOUT, "--proxy.http.read-timeout", "10m")
    piko.agent("http", node, "web", service.addr)

    def forever(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")
        conn.read_to_end()

    service.fresh(forever)
    with Client(node.proxy) as client:
        assert client.request("web").head().status == 200
        client.ends()
    eventually(lambda: node.metric("piko_proxy_responses_overdue_total") == 1)


def test_an_idle_service_connection_is_closed(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr, "--http-client.idle-conn-timeout", "400ms")
    service.fresh(lambda conn, head: conn.reply())
    assert fetch(node.proxy, "web").status == 200
    service.ended.get(timeout=10)


@pytest.mark.parametrize("idle", ["1", "2"])
def test_the_pool_of_idle_connections_is_limited(piko, idle):
    gate = threading.Barrier(4)

    def handler(conn, head):
        gate.wait(10)
        conn.reply()

    with Service() as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr, "--http-client.max-idle-conns", idle)
        service.drop()
        service.fresh(handler)
        clients = [Client(node.proxy).request("web") for _ in range(4)]
        assert all(client.response().status == 200 for client in clients)
        for _ in range(4 - int(idle)):
            service.ended.get(timeout=10)
