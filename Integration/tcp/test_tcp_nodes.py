# SPDX-License-Identifier: MIT
# A TCP connection on its way through a node, as an independent forward and agent see it: the first bytes of each
# stream, the agent that continues a connection, agents that refuse, and a node that drains.

import json
import signal
import threading
import time

import pytest
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.websocket import Refused, WebSocket
from peer.wire import connect, dressed
from peer.yamux import ACK, FIN, RST, SYN, WINDOW

PATH = "/_piko/v1/tcp/db"
NAME = "00112233445566778899aabbccddeeff"
LISTENERS = ["1405e85899150794", "2405e85899150794"]


def agent(node, handler=None, listener=LISTENERS[0], extra=(), **options):
    """An agent that supports resumable connections. Its streams begin with a preamble."""
    headers = [("User-Agent", "piko"), ("x-piko-listener", listener), ("x-piko-resume", "1"),
               ("x-piko-protocol", "tcp"), *extra]
    before = node.listeners("db")
    agent = FakeAgent(node.upstream, "db", handler, raw=True, headers=headers, **options)
    eventually(lambda: node.listeners("db") == before + 1)
    return agent


def said(answer):
    """Reads the preamble, and answers with a word."""

    def handler(conn):
        kind = conn.read_exact(1)
        named = conn.read_exact(20) if kind != b"\0" else b""
        first = conn.read_exact(int.from_bytes(named[16:], "big")) if kind == b"\1" else b""
        conn.service.requests.put((kind, named[:16].hex(), int.from_bytes(named[16:], "big"), first))
        conn.send(answer)
        conn.read_to_end()

    return handler


def opened(agent):
    """Returns the id of the first stream that the node opened."""
    agent.session.wait(lambda: [frame for frame in agent.session.frames if frame.flags & SYN and frame.stream])
    return next(frame.stream for frame in agent.session.frames if frame.flags & SYN and frame.stream)


def refuse_all(agent):
    """Refuses each stream."""

    def run():
        done = set()
        while not agent.session.over:
            with agent.session.changed:
                agent.session.changed.wait(0.2)
                frames = list(agent.session.frames)
            for stream in {frame.stream for frame in frames if frame.flags & SYN and frame.stream} - done:
                done.add(stream)
                agent.session.send_frame(WINDOW, RST, stream, 0)

    threading.Thread(target=run, daemon=True).start()
    return agent


@pytest.mark.parametrize("version", [None, "v1"])
def test_a_stream_begins_with_the_name_of_its_connection_and_the_header_for_the_service(piko, version):
    node = piko.server()
    with agent(node, said(b"ok"), extra=[("x-piko-proxy-protocol", version)] if version else []) as served:
        with WebSocket.dial(node.proxy, PATH, [("x-piko-connection", f"{NAME}/0")]) as forward:
            assert forward.recv() == b"ok"
            listener = forward.head.get("x-piko-listener").decode()
        kind, name, length, first = served.request()
        assert (kind, name, length) == (b"\1", NAME, len(first))
        assert first.startswith(b"PROXY TCP4 127.0.0.1 127.0.0.1 ") if version else first == b""
        again = [("x-piko-connection", f"{NAME}/7"), ("x-piko-listener", listener)]
        with WebSocket.dial(node.proxy, PATH, again) as forward:
            assert forward.recv() == b"ok" and forward.head.get("x-piko-listener").decode() == listener
        assert served.request()[:3] == (b"\2", NAME, 7)
        with WebSocket.dial(node.proxy, PATH) as plain:
            assert plain.recv() == b"ok" and not plain.head.get("x-piko-listener")
        assert served.request()[0] == b"\0"


def test_a_connection_continues_at_its_listener_through_every_node(piko):
    first, last = piko.servers(2)
    with agent(last, said(b"one")), agent(last, said(b"two"), LISTENERS[1]):
        eventually(lambda: [item["endpoints"] for item in first.nodes].count(1) == 1)
        with WebSocket.dial(last.proxy, PATH, [("x-piko-connection", f"{NAME}/0")]) as forward:
            word, listener = forward.recv(), forward.head.get("x-piko-listener").decode()
        for attempt in range(1, 5):
            fields = [("x-piko-connection", f"{NAME}/{attempt}"), ("x-piko-listener", listener)]
            with WebSocket.dial((first, last)[attempt % 2].proxy, PATH, fields) as forward:
                assert forward.recv() == word


def test_a_refused_connection_goes_to_another_agent_also_of_another_node(piko):
    first, last = piko.servers(2)
    with refuse_all(agent(first, manual=True)):
        with pytest.raises(Refused) as refused:
            WebSocket.dial(first.proxy, PATH)
        body = json.loads(refused.value.message.body)
        assert (refused.value.status, body["error"]) == (502, "upstream unreachable")
        assert body["cause"] == "the agent refused the connection"
        with agent(last, said(b"elsewhere"), LISTENERS[1]):
            eventually(lambda: {item["endpoints"] for item in first.nodes} == {1})
            for _ in range(4):
                with WebSocket.dial(first.proxy, PATH) as forward:
                    assert forward.recv() == b"elsewhere"
        with agent(first, said(b"here"), LISTENERS[1]):
            for _ in range(4):
                with WebSocket.dial(first.proxy, PATH) as forward:
                    assert forward.recv() == b"here"


def test_a_client_that_leaves_before_an_agent_accepts_it_leaves_no_connection_behind(piko):
    node = piko.server()
    with agent(node, manual=True) as late:
        with connect(node.proxy) as client:
            client.sendall(dressed(
                f"GET {PATH} HTTP/1.1\r\nHost: any\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n".encode()))
            stream = opened(late)
        late.session.send_frame(WINDOW, ACK, stream, 0)
        late.session.wait(lambda: [frame for frame in late.session.frames
                                   if frame.stream == stream and frame.flags & (FIN | RST)])


@pytest.mark.slow
def test_a_connection_that_opens_while_the_node_drains_is_served_to_its_end(piko):
    node = piko.server()
    with agent(node, manual=True) as late:
        answers = []
        dial = threading.Thread(target=lambda: answers.append(WebSocket.dial(node.proxy, PATH)))
        dial.start()
        stream = opened(late)
        node.signal(signal.SIGTERM)
        node.wait_line(lambda line: line["msg"] == "stopping")
        late.session.send_frame(WINDOW, ACK, stream, 0)
        dial.join(10)
        time.sleep(2.5)  # later work would have been aborted
        late.session.send_frame(0, 0, stream, body=b"late")
        assert answers[0].recv() == b"late"
        answers[0].close()
    assert node.wait() == 0
