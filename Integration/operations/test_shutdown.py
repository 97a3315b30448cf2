# SPDX-License-Identifier: MIT
# SIGTERM: finish running requests within the grace period, exit with 0 and leave nothing on the loops
# (the harness checks the counters of every process that it stops).

import queue
import resource
import signal
import threading
import time

import pytest

from harness.durations import timed
from harness.usage import PATIENCE, eventually
from peer import http1
from peer.client import Client, fetch
from peer.server import FakeServer
from peer.service import Service
from peer.websocket import WebSocket
from peer.wire import Ended, Wire, connect
from peer.yamux import DATA, SYN, WINDOW, encode

NUMBERS = [signal.SIGTERM, signal.SIGINT]


def stop(process, number=signal.SIGTERM):
    process.signal(number)
    process.wait_line(lambda line: line["msg"] == "stopping")


@pytest.mark.slow
@pytest.mark.parametrize("number", NUMBERS, ids=lambda n: n.name)
@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_a_server_finishes_what_runs_and_exits_with_0(piko, held, kind, number):
    node = piko.server()
    piko.agent(kind, node, "web", held.addr)
    with Client(node.proxy) as client, Client(node.proxy) as idle:
        assert idle.request("web", "/quick").response().status == 200
        client.request("web", "/held")
        held.request()
        stop(node, number)
        assert node.running
        held.gate.set()
        assert client.response().body == b"finished"
        assert node.wait() == 0
        assert idle.wire.read_to_end() == b""


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_an_agent_finishes_what_runs_and_exits_with_0(piko, held, kind):
    node = piko.server()
    agent = piko.agent(kind, node, "web", held.addr)
    with Client(node.proxy) as client:
        client.request("web", "/held")
        held.request()
        stop(agent)
        assert agent.running
        held.gate.set()
        assert client.response().body == b"finished"
        assert agent.wait() == 0


def test_a_forward_finishes_what_runs_and_exits_with_0(piko):
    with Service(raw=True, handler=lambda conn: conn.send(conn.read_to_end()) or conn.close()) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db")
        with Wire(connect(forward.addr)) as wire:
            wire.send(b"some")
            service.accepted.get(timeout=PATIENCE)
            stop(forward)
            wire.send(b" more")
            wire.shut()
            assert wire.read_to_end() == b"some more"
        assert forward.wait() == 0


@pytest.mark.parametrize("who", ["server", "agent"])
def test_unfinished_requests_are_aborted_after_the_grace_period(piko, held, who):
    # The node queues the aborted GET for another agent. The default timeout for that equals the client's.
    node = piko.server("--grace-period", "1s", "--proxy.queue-timeout", "1s")
    agent = piko.agent("http", node, "web", held.addr, "--grace-period", "1s")
    process = node if who == "server" else agent
    with Client(node.proxy) as client:
        client.request("web", "/held")
        held.request()
        start = time.monotonic()
        process.signal(signal.SIGTERM)
        assert process.wait() == 0  # the service holds the request for longer
        assert time.monotonic() - start > 0.8
        try:
            assert client.response().status >= 500
        except (Ended, ConnectionError):
            pass


def test_a_second_signal_ends_it_at_once(piko, held):
    node = piko.server()
    piko.agent("http", node, "web", held.addr)
    with Client(node.proxy) as client:
        client.request("web", "/held")
        held.request()
        stop(node)
        node.signal(signal.SIGTERM)
        assert node.wait() == 0


@pytest.mark.linux("it changes the limits of another process")
@pytest.mark.parametrize("has_descriptors", [True, False])
def test_repeated_signals_do_not_change_the_exit_status(piko, has_descriptors):
    node = piko.server()
    if not has_descriptors:
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (3, 3))
    deadline = time.monotonic() + 30
    while node.running and time.monotonic() < deadline:
        node.signal(signal.SIGTERM)
        time.sleep(0.0001)
    assert node.wait() == 0


def test_an_agent_whose_server_takes_nothing_more_ends_too(piko):
    """The tunnel cannot be closed cleanly, so it is aborted."""
    stuck, gate = threading.Event(), threading.Event()

    def flood(conn, head):
        conn.sock.settimeout(0.5)
        try:
            conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n")
            conn.send(bytes(100_000_000))
        except TimeoutError:
            stuck.set()
            gate.wait(30)
        conn.open = False

    sockets = queue.Queue()
    with Service(flood) as service, FakeServer(upgrade=lambda wire: sockets.put(WebSocket.accept(wire))) as server:
        agent = piko.agent("http", server.url, "web", service.addr)
        request = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
        sockets.get(timeout=10).send(encode(WINDOW, SYN, 2, 1 << 30) + encode(DATA, 0, 2, body=request))
        assert stuck.wait(20)
        agent.signal(signal.SIGTERM)
        agent.wait_line(lambda line: line["msg"] == "stopping")
        agent.signal(signal.SIGTERM)
        assert agent.wait() == 0
        gate.set()


class Session:
    """A service that holds an open session, as a database does, and the client's end of it."""

    def __init__(self, piko, **urls):
        self.service = Service(raw=True, handler=self.serve)
        self.node = piko.server()
        self.agent = piko.agent("tcp", self.node, "db", self.service.addr)
        self.forward = piko.forward(urls.get("proxy") or self.node, "db")
        self.client = Wire(connect(self.forward.addr))
        self.say(b"begin")

    def serve(self, conn):
        while data := conn.read_some():
            conn.service.requests.put(data)
            conn.send(data)
        if conn.received:  # not a probe that only asks whether the forward listens
            conn.service.requests.put(conn.how)

    def say(self, word):
        self.client.send(word)
        assert self.client.read_exact(len(word)) == word and self.service.request() == word

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()
        self.service.close()


@pytest.mark.parametrize("who", ["forward", "agent"])
def test_the_other_end_of_a_session_learns_at_once_that_a_stopped_process_was_killed(piko, who):
    """As `docker stop` does after 10 s. A database would otherwise keep the session with its locks for two minutes."""
    with Session(piko) as session:
        victim = getattr(session, who)
        stop(victim)
        session.say(b"still here")
        victim.kill()
        victim.checked = True
        assert (session.service.request() if who == "forward" else session.client.ends()) == "reset"


@timed(4)
def test_idle_processes_end_at_once(piko, service, limit):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr)
    forward = piko.forward(node, "web")
    with Client(node.proxy) as idle:
        idle.request("web").response()
        for process in (forward, agent, node):
            start = time.monotonic()
            process.stop()
            assert time.monotonic() - start < limit  # it waits briefly for a client that does not close its side


def test_a_response_that_flows_is_finished(piko):
    step = threading.Event()

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n")
        step.wait(10)
        conn.send(b"3\r\ntwo\r\n0\r\n\r\n")

    with Service(handler) as service:
        node = piko.server()
        agent = piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            client.request("web").head()
            assert http1.read_chunk(client.wire) == b"one"
            stop(node)
            stop(agent)
            step.set()
            assert http1.read_chunk(client.wire) == b"two" and http1.read_chunk(client.wire) == b""
        assert node.wait() == 0 and agent.wait() == 0


def test_all_resource_counters_return_to_zero_after_mixed_traffic(piko, held):
    """The harness checks the counters after finished, broken, upgraded, refused and pending requests."""
    node = piko.server("--grace-period", "1s")
    for kind in ("http", "tcp"):
        piko.agent(kind, node, kind, held.addr, "--grace-period", "1s")
    for kind in ("http", "tcp"):
        assert fetch(node.proxy, kind).status == 200
        Client(node.proxy).request(kind, "/held").wire.reset()
        with Client(node.proxy) as client:
            client.send(
                b"POST / HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: %s\r\nContent-Length: 10\r\n\r\nhalf" % kind.encode()
            )
        with Client(node.proxy) as client:
            client.send(b"GET / HTTP/1.1\r\nHost : a\r\n\r\n")
            client.response()
    left = Client(node.proxy).request("http", "/held")
    held.request()
    node.stop()
    left.close()
