# SPDX-License-Identifier: MIT
# Connections end when the token that opened them expires: event streams, WebSockets, uploads and TCP connections, on
# one node and through another. Short tokens, real processes on loopback.

import contextlib
import itertools
import time

import pytest
from harness.tokens import SECRET, bearer, soon, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service
from peer.websocket import WebSocket
from peer.wire import Ended, Wire, connect

pytestmark = pytest.mark.usefixtures("own_tokens")
PROXY = ["--proxy.auth.hmac-secret-key", SECRET, "--proxy.auth.leeway", "0s"]


@pytest.fixture
def bare(piko):
    """Processes without the suite's own tokens."""
    piko.tokens = None
    return piko


@pytest.fixture
def streaming():
    """A service that upgrades to echo, or sends one event and never ends its response."""

    def handler(conn, head):
        if head.get("upgrade"):
            conn.send(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
            while data := conn.read_some():
                conn.send(data)
        elif head.target == b"/silent":
            conn.service.requests.put(head)
            conn.read_to_end()
        else:
            conn.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
            conn.read_to_end()
        conn.close()

    with Service(handler) as service:
        yield service


def event_stream(node, field):
    client = Client(node.proxy)
    client.request("web", headers=[field])
    assert client.head().status == 200
    client.wire.read_until(b"data: 1\n\n")
    return client


def upgraded(node, field):
    client = Client(node.proxy)
    client.request("web", headers=[("Connection", "Upgrade"), ("Upgrade", "echo"), field])
    assert client.head().status == 101
    client.send(b"ping")
    assert client.wire.read_exact(4) == b"ping"
    return client


def request_errors(node):
    return [line["request"].get("error") for line in node.lines() if line["msg"] == "request"]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 2])
def test_streams_and_upgrades_end_with_their_token(bare, streaming, nodes):
    near, far = bare.servers(nodes, PROXY)
    bare.agent("http", far, "web", streaming.addr)
    eventually(lambda: fetch(near.proxy, "web", "/", "HEAD", [bearer(token())]).status == 200)
    end = soon(2)
    field, lasting = bearer(token(exp=end)), bearer(token(exp=soon(60)))
    kept = event_stream(near, lasting)
    for client in (event_stream(near, field), upgraded(near, field)):
        with client:
            client.wire.read_to_end()
            assert time.time() >= end
    # Both nodes check the token, and either may be first. The log is written after the connection has closed.
    eventually(lambda: "token expired" in request_errors(near) + request_errors(far), what="the access log")
    kept.wire.settimeout(0.2)
    with kept, pytest.raises(TimeoutError):
        kept.wire.fill()


def test_a_request_without_a_response_gets_a_401_when_its_token_expires(bare, streaming, clock):
    node = bare.server(*PROXY, env=clock.env)
    bare.agent("http", node, "web", streaming.addr)

    def response_to(method, body=None):
        with Client(node.proxy) as client:
            with clock.without_expiry():
                client.request("web", "/silent", method, [bearer(token(exp=soon(2)))], body)
                streaming.request()
            return client.response()

    answer = response_to("GET")
    assert (answer.status, b"expired token" in answer.body) == (401, True)
    # A service may have acted on a POST, so its client must not believe that it can be repeated.
    with pytest.raises(Ended):
        response_to("POST", b"order")


def test_connections_outlive_their_token_if_the_port_allows_it(bare, streaming, clock):
    node = bare.server(*PROXY, "--proxy.auth.disable-disconnect-on-expiry", env=clock.env)
    bare.agent("http", node, "web", streaming.addr)
    with clock.without_expiry():
        field = bearer(token(exp=soon(2)))
        client = upgraded(node, field)
    with client:
        eventually(lambda: fetch(node.proxy, "web", "/", "HEAD", [field]).status == 401)
        time.sleep(1.1)  # the connection is checked once in its first second
        client.send(b"pong")
        assert client.wire.read_exact(4) == b"pong"


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def test_a_tcp_connection_ends_with_its_token(bare, service, clock):
    """That of a client that cannot resume it, and that of a forward whose token stays the same."""
    service.raw, service.handler = True, echo
    node = bare.server(*PROXY, env=clock.env)
    bare.agent("tcp", node, "db", service.addr)
    with contextlib.ExitStack() as stack:
        with clock.without_expiry():
            end = soon(2)
            forward = bare.forward(node, "db", "--connect.token", token(exp=end))
            socket = stack.enter_context(WebSocket.dial(node.proxy, "/_piko/v1/tcp/db", [bearer(token(exp=end))]))
            wire = stack.enter_context(Wire(connect(forward.addr)))
            for connection, read in ((socket, socket.recv), (wire, wire.read_some)):
                connection.send(b"ping")
                assert read() == b"ping"
        assert socket.recv() is None and wire.read_some() == b""
        assert time.time() >= end
    node.wait_line(lambda line: line["msg"] == "client token expired")


def test_a_forward_continues_its_connections_with_a_new_token(bare, service, tmp_path, clock):
    numbers = itertools.count()

    def answer(conn):
        """Answers with the number of the connection."""
        number = b"%04d" % next(numbers)
        while conn.read_exact(4):
            conn.send(number)

    service.raw, service.handler = True, answer
    node = bare.server(*PROXY, env=clock.env)
    bare.agent("tcp", node, "db", service.addr)
    file = tmp_path / "token"
    file.write_text(token())
    forward = bare.forward(node, "db", "--connect.token-file", file)
    with clock.without_expiry():
        file.write_text(token(exp=soon(2)))
        wire = Wire(connect(forward.addr))
        wire.send(b"ping")
        number = wire.read_exact(4)
        file.write_text(token())
    with wire:
        node.wait_line(lambda line: line["msg"] == "client token expired")
        wire.send(b"pong")
        assert wire.read_exact(4) == number
