# SPDX-License-Identifier: MIT
# Many heads of almost the maximum length at once: incomplete requests, complete requests for a silent agent, and
# responses. Their total memory is limited; heads over the limit are refused and counted, ordinary requests are still
# served, and long heads are accepted again afterwards.

import contextlib

import pytest

from harness.ports import free_port
from harness.usage import allocated, eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.server import FakeServer, ask
from peer.wire import Ended, dressed
from peer.yamux import ACK, DATA, FIN, INITIAL, RST, SYN, WINDOW

MEBI = 1 << 20
BUDGET = 256 * MEBI
SLACK = 96 * MEBI  # memory for the connections themselves, heap fragmentation and pages used once
LONG = b"l" * 900_000

# Python sends hundreds of MiB in each test, which takes minutes with TLS on a busy machine.
pytestmark = pytest.mark.timeout(300)


def head(endpoint, end=b"\r\n\r\n"):
    return b"GET / HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: %s\r\nX-Long: " % endpoint.encode() + LONG + end


class Crowd:
    """Clients that have each sent something on their own connection."""

    def __init__(self, addr, count, data):
        self.clients = []
        data = dressed(data)
        for _ in range(count):
            client = Client(addr, 20)
            client.wire.dresses = False
            with contextlib.suppress(ConnectionError):  # refused before everything was sent
                client.send(data)
            self.clients.append(client)

    def answers(self):
        """Returns the responses received so far."""
        answers = []
        for client in self.clients:
            client.wire.settimeout(0.001)
            with contextlib.suppress(TimeoutError, Ended, ConnectionError):
                answers.append(client.response())
        return answers

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.close()


@pytest.fixture
def node(piko, service):
    """A node with a good agent; "before" is its memory when idle."""
    node = piko.server(
        "--proxy.http.read-header-timeout", "10m", "--proxy.timeout", "10m", "--proxy.access-log.disable"
    )
    piko.agent("http", node, "good", service.addr, "--access-log.disable")
    assert long_is_served(node)
    node.before = allocated(node.pid)
    return node


def long_is_served(node):
    with Client(node.proxy, 20) as client:
        client.send(head("good"))
        return client.response().status == 200


def grown(process):
    return allocated(process.pid) - process.before


def refused(node):
    return node.metric("piko_proxy_memory_exhausted_total")


def check_refused(crowd):
    told = crowd.answers()
    assert told and all(
        (answer.status, answer.get("retry-after")) == (503, b"1") and b"overloaded" in answer.body for answer in told
    )


def test_unfinished_heads_use_a_limited_amount_of_memory(node):
    with Crowd(node.proxy, 600, head("good", b"")) as crowd:
        eventually(lambda: refused(node) >= 600 - BUDGET / len(LONG), 20, "refusals")
        assert grown(node) < BUDGET + SLACK, grown(node)
        assert fetch(node.proxy, "good").status == 200
        check_refused(crowd)
    eventually(lambda: long_is_served(node), what="long heads served again")


@pytest.mark.slow
def test_heads_waiting_for_a_silent_agent_use_a_limited_amount_of_memory(node):
    with FakeAgent(node.upstream, "silent", manual=True, grants=False):
        eventually(lambda: node.listeners("silent"))
        with Crowd(node.proxy, 400, head("silent")) as crowd:
            eventually(lambda: refused(node) >= 400 - BUDGET / len(LONG), 20, "refusals")
            # A copy waits for the agent, too. It counts as a buffer.
            assert grown(node) < 2 * BUDGET + SLACK, grown(node)
            assert fetch(node.proxy, "good").status == 200
            check_refused(crowd)
        eventually(lambda: long_is_served(node), what="long heads served again")


def accepted(session, count):
    """Returns the streams that the node opens: it opens more as they are acknowledged."""
    streams = []
    while len(streams) < count:
        session.wait(lambda: len(session.streams) > len(streams))
        for stream in list(session.streams.values())[len(streams) :]:
            stream.acknowledge()
            streams.append(stream)
    return streams


@pytest.mark.slow
def test_response_heads_use_a_limited_amount_of_memory(node):
    with FakeAgent(node.upstream, "bad", manual=True) as agent:
        eventually(lambda: node.listeners("bad"))
        with Crowd(node.proxy, 400, b"GET / HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: bad\r\n\r\n") as crowd:
            streams = accepted(agent.session, 400)
            for part in (b"HTTP/1.1 200 OK\r\nX-Long: " + LONG[:200_000], *[LONG[:200_000]] * 3):
                for stream in streams:
                    with contextlib.suppress(ConnectionError):  # refused
                        stream.sendall(part)
            eventually(lambda: refused(node) >= 100, 30, "refusals")
            assert grown(node) < BUDGET + SLACK, grown(node)
            assert fetch(node.proxy, "good").status == 200
            told = crowd.answers()
            assert told and all(answer.status == 502 for answer in told)
        eventually(lambda: long_is_served(node), what="long heads served again")


@pytest.mark.slow
def test_unfinished_heads_from_a_server_use_a_limited_amount_of_agent_memory(piko, service):
    addr = f"127.0.0.1:{free_port()}"
    with FakeServer() as server:
        agent = piko.agent("http", server.url, "web", service.addr, "--server.enabled", "--server.bind-addr", addr)
        session = server.tunnel()
        assert ask(session.open(), headers=[("X-Long", LONG.decode())]).status == 200
        agent.before = allocated(agent.pid)
        ids = range(10_000, 13_200, 2)
        for id in ids:
            session.send_frame(DATA, SYN, id, body=head("web")[:INITIAL])  # fills the whole window at once
        sample = '\npiko_agent_memory_exhausted_total{endpoint="web"} '
        refused = lambda: int(fetch(addr, "agent", "/metrics").body.decode().split(sample)[1].split("\n")[0])
        eventually(lambda: refused() >= 400, what="refusals")
        assert grown(agent) < BUDGET + SLACK, grown(agent)
        assert ask(session.open()).status == 200
        for id in ids:
            session.send_frame(WINDOW, RST, id, 0)
        session.next_id = 20_000
        eventually(
            lambda: ask(session.open(), headers=[("X-Long", LONG.decode())]).status == 200,
            what="long heads served again",
        )


@pytest.mark.slow
@pytest.mark.parametrize("what", ["token", "endpoint"])
def test_an_idle_client_holds_no_memory_for_its_earlier_long_head(node, what):
    line = {"token": b"X-Piko-Endpoint: good\r\nX-Piko-Authorization: ", "endpoint": b"X-Piko-Endpoint: "}[what]
    with contextlib.ExitStack() as stack:
        for _ in range(150):
            client = stack.enter_context(Client(node.proxy, 20))
            client.wire.dresses = False
            client.send(b"GET / HTTP/1.1\r\nHost: a.b\r\n" + line + LONG + b"\r\n\r\n")
            assert client.response().status in (200, 401, 502)
        assert grown(node) < SLACK, grown(node)


TCP = (
    b"GET /_piko/v1/tcp/%s HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nX-Long: " + LONG + b"\r\n\r\n"
)
ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"


class Ends:
    """Ways in which a buffered long head ends: what the client sends to the agent, and how the agent reacts."""

    def __init__(self, node):
        self.node = node
        self.agent = None
        self.dial()

    def dial(self):
        self.agent = FakeAgent(self.node.upstream, "bad", manual=True, grants=False)
        self.seen = 0
        eventually(lambda: self.node.listeners("bad"))

    def opened(self):
        """Returns the next stream that the node opens."""
        session = self.agent.session
        ids = lambda: [frame.stream for frame in session.frames if frame.flags & SYN and frame.stream]
        session.wait(lambda: len(ids()) > self.seen)
        self.seen += 1
        return ids()[self.seen - 1]

    def reset(self, stream):
        self.agent.session.send_frame(WINDOW, RST, stream, 0)

    def run(self, kind):
        with Client(self.node.proxy, 20) as client:
            client.send(
                TCP % b"bad"
                if kind.startswith("TCP")
                else TCP % b"nobody" if kind == "no TCP endpoint" else head("bad")
            )
            if kind == "no TCP endpoint":
                return client.response().status
            stream = self.opened()
            if kind in ("the client leaves", "TCP, the client leaves"):
                client.wire.reset()
                return None
            if kind == "the tunnel is lost":
                self.agent.session.ws.wire.reset()
                # The request waits for the agent to come back.
                eventually(lambda: not self.node.listeners("bad"))
                self.dial()
                self.reset(self.opened())
            elif kind == "answered before it was read":
                self.agent.session.send_frame(DATA, ACK | FIN, stream, body=ANSWER)
            else:
                self.reset(stream)
            status = client.response().status
            if kind == "answered before it was read":
                self.reset(stream)
            return status


ENDS = {
    "the client leaves": None,
    "the agent resets": 502,
    "the tunnel is lost": 502,
    "answered before it was read": 200,
    "TCP, the client leaves": None,
    "TCP, the agent resets": 502,
    "no TCP endpoint": 502,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ENDS)
def test_the_memory_of_long_heads_is_always_released(node, kind):
    """One after the other; together they need more memory than the limit."""
    ends = Ends(node)
    statuses = [ends.run(kind) for _ in range(170)]
    assert set(statuses) == {ENDS[kind]}
    assert refused(node) == 0
    assert long_is_served(node)
    ends.agent.close()
