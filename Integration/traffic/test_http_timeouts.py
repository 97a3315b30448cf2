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

# Steps that must finish before a timeout run while the clock is stopped.
SECONDS = 2
TIMEOUT = f"{SECONDS}s"


def silent(conn, head):
    """Reads the request and sends nothing until the other side closes."""
    conn.service.requests.put(head)
    conn.read_to_end()
    conn.close()


def request_in_time(client, service, clock):
    """Sends a request that reaches the service before any timeout."""
    with clock.without_timeouts():
        client.request("web")
        service.request()
    return client


def upload_slowly(wire, service, advance):
    """Sends ten bytes, which together take longer than the timeout. The service must use `read_each_byte`."""
    for byte in b"0123456789":
        time.sleep(SECONDS / 8)
        advance(SECONDS / 8)
        wire.send(bytes([byte]))
        service.request()


def read_each_byte(conn):
    body = b""
    while len(body) < 10:
        body += conn.read_exact(1)
        conn.service.requests.put(body)
    return body


def timed_out(message):
    assert message.status == 504 and json.loads(message.body)["error"].startswith(
        "upstream timeout: no response within "
    ), message.body


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_the_nodes_timeout_is_a_504(piko, service, clock, kind):
    node = piko.server("--proxy.timeout", TIMEOUT, env=clock.env)
    piko.agent(kind, node, "web", service.addr)
    service.fresh(silent)
    start = time.monotonic()
    with Client(node.proxy) as client:
        timed_out(request_in_time(client, service, clock).response())
    assert time.monotonic() - start > SECONDS - 0.05
    service.ended.get(timeout=10)  # the service connection is closed


def test_the_listeners_timeout_is_a_504(piko, service, clock):
    node = piko.server()
    piko.agent("http", node, "web", service.addr, "--timeout", TIMEOUT, env=clock.env)
    service.fresh(silent)
    start = time.monotonic()
    with Client(node.proxy) as client:
        timed_out(request_in_time(client, service, clock).response())
    assert time.monotonic() - start > SECONDS - 0.05
    service.ended.get(timeout=10)


@pytest.mark.parametrize("where", ["node", "listener"])
def test_a_timeout_keeps_the_connection_for_the_next_request(piko, service, clock, where):
    node = piko.server(*(["--proxy.timeout", TIMEOUT] if where == "node" else []), env=clock.env)
    piko.agent("http", node, "web", service.addr, *(["--timeout", TIMEOUT] if where == "listener" else []), env=clock.env)
    with Client(node.proxy) as client:
        service.fresh(silent)
        timed_out(request_in_time(client, service, clock).response())
        service.fresh(lambda conn, head: conn.reply(200, b"fine"))
        with clock.without_timeouts():
            assert client.request("web").response().body == b"fine"


@pytest.mark.parametrize("framing", ["Content-Length: 10", "Content-Length: 1000000", "Transfer-Encoding: chunked"])
def test_a_body_that_never_comes_is_given_up(piko, service, clock, framing):
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT, env=clock.env)
    piko.agent("http", node, "web", service.addr)
    service.fresh(silent)
    with Wire(connect(node.proxy)) as wire:
        with clock.without_timeouts():
            wire.send(f"POST / HTTP/1.1\r\nHost: a\r\nx-piko-endpoint: web\r\n{framing}\r\n\r\n".encode())
            service.request()
        assert wire.read_to_end().startswith(b"HTTP/1.1 408 ")
    service.ended.get(timeout=10)


def test_a_slow_upload_and_a_late_response_outlive_the_idle_timeout(piko, service, clock):
    """A slow upload followed by a late response."""
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT, env=clock.env)
    piko.agent("http", node, "web", service.addr)

    def late(conn, head):
        body = read_each_byte(conn)
        time.sleep(SECONDS + 0.5)
        conn.reply(200, body)

    service.fresh(late)
    with Wire(connect(node.proxy)) as wire:
        with clock.without_timeouts() as advance:
            wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nx-piko-endpoint: web\r\nContent-Length: 10\r\n\r\n")
            upload_slowly(wire, service, advance)
        assert wire.read_until(b"0123456789").startswith(b"HTTP/1.1 200 ")


def test_a_client_that_waits_for_100_is_not_a_slow_upload(piko, service, clock):
    node = piko.server("--proxy.timeout", TIMEOUT, env=clock.env)
    piko.agent("tcp", node, "web", service.addr)
    service.fresh(silent)
    with Client(node.proxy) as client:
        with clock.without_timeouts():
            client.send(b"POST / HTTP/1.1\r\nHost: web.a\r\nExpect: 100-continue\r\nContent-Length: 100000\r\n\r\n")
            service.request()
        timed_out(client.response())
    service.ended.get(timeout=10)


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_a_body_may_take_longer_than_the_timeout(piko, service, clock, kind):
    turn = threading.Event()

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nabc")
        turn.wait(PATIENCE)
        conn.send(b"def")

    node = piko.server("--proxy.timeout", TIMEOUT, env=clock.env)
    flags = ["--timeout", TIMEOUT] if kind == "http" else []
    piko.agent(kind, node, "web", service.addr, *flags, env=clock.env)
    service.fresh(handler)
    with Client(node.proxy) as client:
        with clock.without_timeouts():
            client.request("web").head()
        threading.Timer(SECONDS + 0.5, turn.set).start()  # the time itself is what is tested
        assert client.wire.read_exact(6) == b"abcdef"


def test_an_upload_may_take_longer_than_the_timeout(piko, service, clock):
    node = piko.server("--proxy.timeout", TIMEOUT, env=clock.env)
    piko.agent("http", node, "web", service.addr, "--timeout", TIMEOUT, env=clock.env)
    service.fresh(lambda conn, head: conn.reply(200, read_each_byte(conn)))
    with Client(node.proxy) as client, clock.without_timeouts() as advance:
        client.send(http1.head_bytes("POST / HTTP/1.1", [("Host", "web.a"), ("Content-Length", "10")]))
        upload_slowly(client, service, advance)
        assert client.response().body == b"0123456789"


@timed(8)  # less than the default timeout
def test_a_head_that_does_not_end_is_given_up(piko, clock, limit):
    node = piko.server("--proxy.http.read-header-timeout", TIMEOUT, env=clock.env)
    with clock.without_timeouts():
        client = Client(node.proxy, min(limit, PATIENCE))
        client.send(b"GET / HTTP/1.1\r\nHost: a")
    with client:
        assert client.wire.read_to_end().startswith(b"HTTP/1.1 408 ")


def test_an_idle_connection_is_closed_after_the_idle_timeout(piko, service):
    node = piko.server("--proxy.http.idle-timeout", TIMEOUT)
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        start = time.monotonic()
        assert client.request("web").response().status == 200
        assert client.ends() == "end" and time.monotonic() - start > SECONDS - 0.05


def test_total_limits_are_honoured_where_given(piko, service, clock):
    node = piko.server("--proxy.http.write-timeout", TIMEOUT, "--proxy.http.read-timeout", "10m", env=clock.env)
    piko.agent("http", node, "web", service.addr)

    def forever(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")
        conn.read_to_end()

    service.fresh(forever)
    with Client(node.proxy) as client:
        with clock.without_timeouts():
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
