# SPDX-License-Identifier: MIT
# The sessions of a forward recover together: one connection dials for all, and they resume as its streams.

import contextlib
import json
import queue
import signal
import threading
import time

import pytest
from harness.durations import timed
from harness.ports import free_port
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = pytest.mark.plain("the relay does not speak TLS")
QUICK_STOP = "--grace-period", "1s"


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


class Scene:
    """A forward that reaches its node through `link`."""

    def __init__(self, piko, stack, handler=echo, agents=1, flags=()):
        self.stack = stack
        self.node = piko.server(*QUICK_STOP)
        self.service = stack.enter_context(Service(handler, raw=True))
        self.agents = [piko.agent("tcp", self.node, "db", self.service.addr, *QUICK_STOP) for _ in range(agents)]
        eventually(lambda: self.node.listeners("db") == agents)
        self.link = stack.enter_context(Link(self.node.proxy))
        stack.callback(piko.stop)
        self.forward = piko.forward(f"http://{self.link.addr}", "db", *QUICK_STOP, *flags)
        eventually(lambda: self.link.count == 1 and not self.link.live, what="the forward's check of its endpoint")

    def connect(self):
        return self.stack.enter_context(Wire(connect(self.forward.addr, 30)))

    def pool(self, size):
        clients = [self.connect() for _ in range(size)]
        assert_echoes(clients)
        return clients

    def wait_for(self, message):
        return self.forward.wait_line(lambda line: line["msg"] == message)


@pytest.fixture
def scene(piko):
    with contextlib.ExitStack() as stack:
        yield lambda *words, **options: Scene(piko, stack, *words, **options)


def assert_echoes(clients):
    for number, client in enumerate(clients):
        client.send(b"%04d" % number)
    for number, client in enumerate(clients):
        assert client.read_exact(4) == b"%04d" % number


def is_refused(forward):
    with contextlib.suppress(ConnectionResetError), Wire(connect(forward.addr, 30)) as client:
        return client.read_to_end() == b""
    return True


def max_dials(since):
    """The backoff has four short steps. The later ones take at least half a second."""
    return 6 + 2 * (time.monotonic() - since)


@pytest.mark.parametrize("size, agents", [(60, 2), pytest.param(500, 1, marks=pytest.mark.slow)])
def test_a_pool_dials_like_one_session_and_resumes_in_one_connection(scene, size, agents):
    scene = scene(agents=agents)
    pool = scene.pool(size)
    for seconds in (2.2, 0):
        began, before = time.monotonic(), scene.link.count
        with scene.link.outage():
            time.sleep(seconds)
        assert_echoes(pool)
        assert scene.link.count - before <= max_dials(began)
        assert (len(scene.link.live), scene.service.count) == (1, size)


@pytest.mark.slow
def test_requests_that_wait_behind_others_are_not_repeated(scene):
    """The requests take longer to pass the link than a forward waits for a silent node."""

    def serve(conn):
        conn.send(b"!")
        echo(conn)

    scene = scene(serve)
    scene.link.rate = 8000
    clients = [scene.connect() for _ in range(150)]
    assert {client.read_exact(1) for client in clients} == {b"!"}
    scene.link.rate = None
    assert_echoes(clients)
    assert scene.service.count == len(clients)


@timed(1.5)
def test_only_sessions_with_a_backlog_leave_the_connection_after_an_outage(scene, limit):
    backlog, is_down, sent = bytes(range(250)) * 800, threading.Event(), queue.Queue()

    def serve(conn):
        if (word := conn.read_exact(4)) == b"dump":
            conn.send(word)
            is_down.wait(30)
            conn.send(backlog)
            sent.put(True)
        else:
            conn.send(word)
        echo(conn)

    scene = scene(serve)
    dumps = [scene.connect() for _ in range(10)]
    for dump in dumps:
        dump.send(b"dump")
        assert dump.read_exact(4) == b"dump"
    queries = scene.pool(3)

    with scene.link.outage():
        is_down.set()
        assert all(sent.get(timeout=30) for _ in dumps)
        scene.wait_for("connection interrupted")
        scene.link.rate = 250_000
    began = time.monotonic()
    for _ in range(3):
        assert_echoes(queries)
    assert time.monotonic() - began < limit
    assert all(dump.read_exact(len(backlog)) == backlog for dump in dumps)
    assert len(scene.link.live) == 1 + len(dumps)


@pytest.mark.slow
def test_a_backlog_leaves_the_connection_even_if_the_forwards_first_ack_was_lost(scene):
    backlog, is_down, is_sent = bytes(range(250)) * 400, threading.Event(), threading.Event()

    def serve(conn):
        scene.link.forget(downstream=False)
        scene.link.rate = None
        conn.send(b"!")
        is_down.wait(30)
        conn.send(backlog)
        is_sent.set()
        echo(conn)

    scene = scene(serve)
    # The relay pauses after the request, so it still has the ack when the service accepts.
    scene.link.rate = 1000
    client = scene.connect()
    assert client.read_exact(1) == b"!"

    with scene.link.outage():
        is_down.set()
        assert is_sent.wait(30)
        scene.wait_for("connection interrupted")
    assert client.read_exact(len(backlog)) == backlog
    assert len(scene.link.live) == 2


@pytest.mark.slow
def test_a_session_is_a_stream_again_after_its_transfer(scene):
    scene = scene()
    pool = scene.pool(2)
    while len(scene.link.live) < 2:
        pool[0].send(bytes(50_000))
        pool[0].read_exact(50_000)
    time.sleep(5)
    before = scene.link.count
    scene.link.drop()
    assert_echoes(pool)
    assert scene.link.count == before + 1


def test_new_sessions_leave_a_node_that_refuses_them(piko, scene):
    scene = scene()
    scene.pool(1)[0].close()
    other = piko.server(*QUICK_STOP)
    piko.agent("tcp", other, "db", scene.service.addr, *QUICK_STOP)
    scene.agents[0].stop()
    scene.link.behind, before = other.proxy, scene.link.count

    scene.pool(20)
    scene.pool(20)
    assert (scene.link.count, scene.service.count) == (before + 1, 41)


def test_the_clients_of_an_offline_endpoint_share_their_dials(scene):
    scene = scene(agents=0)
    began = time.monotonic()
    scene.forward.signal(signal.SIGSTOP)
    clients = [scene.connect() for _ in range(100)]
    scene.forward.signal(signal.SIGCONT)
    assert {client.ends() for client in clients} == {"reset"}
    assert scene.link.count <= max_dials(began)


@pytest.mark.slow
@pytest.mark.parametrize("pooled", [0, 1])
def test_few_clients_that_gave_up_in_an_outage_reach_the_service(scene, pooled):
    """MariaDB blocks a host after 100 of them."""
    scene = scene()
    pool = scene.pool(pooled)
    with scene.link.stalled():
        for _ in range(130):
            scene.connect().close()
            time.sleep(0.03)
        pool.append(scene.connect())
        time.sleep(3)
    assert_echoes(pool)
    time.sleep(1)
    assert scene.service.count <= (50 if pooled else 3)


def test_clients_that_send_nothing_get_their_greeting(scene):
    scene = scene(lambda conn: conn.send(b"220 ready"))
    for _ in range(2):
        with scene.link.stalled():
            clients = [scene.connect() for _ in range(5)]
            for client in clients:
                client.shut()
        assert {client.read_to_end() for client in clients} == {b"220 ready"}


@pytest.mark.parametrize("end", ["close", "reset"])
def test_a_complete_session_gets_no_warning_if_the_agents_last_frame_is_lost(scene, end):
    def serve(conn):
        conn.send(b"bye")
        if end == "close":
            conn.shut()
        conn.service.requests.put(conn.read_to_end())
        getattr(conn, end)()

    scene = scene(serve, flags=["--log.level", "debug"])
    client = scene.connect()
    assert (client.read_to_end() if end == "close" else client.read_exact(3)) == b"bye"
    scene.link.forget(upstream=False)
    client.send(b"quit")
    client.shut()
    assert scene.service.request() == b"quit"
    scene.agents[0].wait_line(lambda line: line["msg"] == "connection")
    scene.link.drop()
    line = scene.wait_for("connection ended")
    assert (line["level"], line.get("error")) == ("debug", None)


def test_a_sidecar_serves_probes_and_metrics(scene):
    addr = f"127.0.0.1:{free_port()}"
    scene = scene(flags=["--server.enabled", "--server.bind-addr", addr])

    def get(path):
        return fetch(addr, "any", path)

    def figures():
        lines = get("/metrics").body.decode().splitlines()
        samples = dict(line.removeprefix("piko_forward_").split() for line in lines if line.startswith("piko_forward_"))
        return {name: int(value) for name, value in samples.items() if value != "0"}

    eventually(lambda: get("/ready").status == 200)
    pool = scene.pool(3)
    with scene.link.outage():
        eventually(lambda: get("/ready").status == 503)
        assert json.loads(get("/ready").body)["error"].startswith("not connected") and get("/health").status == 200
        assert figures() == {"sessions_open": 3, "sessions_interrupted": 3}
    assert_echoes(pool)
    assert figures() == {"sessions_open": 3, "resumptions_total": 3}

    for client in pool:
        client.close()
    eventually(lambda: "sessions_open" not in figures())
    with scene.link.outage():
        assert is_refused(scene.forward)
        eventually(lambda: get("/ready").status == 503)
    assert figures() == {"resumptions_total": 3, 'sessions_failed_total{reason="server"}': 1}
    # A pod that is not ready gets no traffic, so the forward must recover without a client.
    eventually(lambda: get("/ready").status == 200)


@timed(2.5)
def test_a_pool_does_not_wait_for_a_dial_to_a_frozen_node(scene, limit):
    scene = scene()
    pool = scene.pool(10)
    with Service(lambda conn: conn.read_to_end(), raw=True) as frozen:
        scene.link.behind = frozen.addr
        scene.link.drop()
        eventually(lambda: frozen.count)
        scene.link.behind, began = scene.node.proxy, time.monotonic()
        assert_echoes(pool)
        assert time.monotonic() - began < limit
    assert scene.service.count == len(pool)
