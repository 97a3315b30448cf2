# SPDX-License-Identifier: MIT
# Nodes that leave the cluster, and nodes that have more than their share of the tunnels: agents are asked to move, and
# no client request fails. The nodes are real; most agents are scripted, so that a test controls each step.

import contextlib
import json
import signal
import threading
import time

import pytest

from harness.durations import timed
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.balancer import FakeBalancer
from peer.client import Client, fetch
from peer.service import reply
from peer.yamux import DATA, GO_AWAY

OURS = [("User-Agent", "piko")]
ORIGINAL = [("User-Agent", "Go-http-client/1.1")]


class Steady:
    """Sends requests one after another, each on a new connection, and records answers and failures."""

    def __init__(self, addr, endpoint):
        self.answers, self.failures = [], []
        self.over = threading.Event()
        self.thread = threading.Thread(target=self.run, args=(addr, endpoint), daemon=True)
        self.thread.start()

    def run(self, addr, endpoint):
        while not self.over.is_set():
            try:
                message = fetch(addr, endpoint)
                (self.answers if message.status == 200 else self.failures).append(message.body)
            except Exception as failure:
                self.failures.append(repr(failure))
            self.over.wait(0.005)

    def more(self, count=20):
        wanted = len(self.answers) + count
        eventually(lambda: len(self.answers) >= wanted or self.failures)
        assert not self.failures, self.failures[:5]

    def end(self):
        self.over.set()
        self.thread.join(10)
        assert not self.failures, self.failures[:5]


@contextlib.contextmanager
def steady(addr, endpoint):
    load = Steady(addr, endpoint)
    try:
        load.more()
        yield load
        load.end()
    finally:
        load.over.set()


def told(agent):
    return sum(frame.type == GO_AWAY for frame in agent.session.frames)


def listed(node, other):
    """The entry for `other` in the node list of `node`."""
    nodes = json.loads(node.ask("/status/cluster/nodes").body)
    return next(item for item in nodes if item["proxy_addr"] == other.proxy)


def serves(addr, body):
    def check():
        message = fetch(addr, "web")
        return message.status == 200 and message.body == body
    return check


def test_no_request_through_another_node_fails_when_the_node_with_the_tunnel_leaves(piko):
    leaver, other = piko.servers(2)
    with FakeAgent(leaver.upstream, "web", reply(200, b"old"), headers=OURS) as old:
        eventually(serves(other.proxy, b"old"))
        with steady(other.proxy, "web") as load:
            leaver.signal(signal.SIGTERM)
            old.session.wait(lambda: old.session.going_away == 0)
            load.more()
            assert load.answers[-1] == b"old"  # the old tunnel serves until the agent has moved
            with FakeAgent(other.upstream, "web", reply(200, b"new"), headers=OURS):
                eventually(lambda: other.listeners("web") == 1)
                old.session.go_away()
                assert leaver.wait(10) == 0
                load.more()
                assert load.answers[-1] == b"new"
                load.end()
    assert listed(other, leaver)["status"] == "left"


def test_peers_avoid_a_leaving_node_before_its_agent_has_moved(piko):
    """A request that begins late in the grace period would be aborted at its end."""
    leaver, other = piko.servers(2)
    entrance = piko.server("--cluster.join", other.gossip)

    def answers():
        return {fetch(entrance.proxy, "web").body for _ in range(30)}

    with FakeAgent(other.upstream, "web", reply(200, b"other"), headers=OURS):
        with FakeAgent(leaver.upstream, "web", reply(200, b"leaver"), headers=OURS) as old:
            eventually(lambda: answers() == {b"leaver", b"other"})
            # An open request keeps the node from leaving the cluster.
            with FakeAgent(leaver.upstream, "slow", headers=OURS) as slow, Client(leaver.proxy) as client:
                client.request("slow")
                slow.session.wait(lambda: any(frame.type == DATA for frame in slow.session.frames))
                leaver.signal(signal.SIGTERM)
                eventually(lambda: answers() == {b"other"}, 20)
                assert listed(entrance, leaver)["status"] == "active" and leaver.listeners("web") == 1
            old.session.go_away()
        assert leaver.wait(30) == 0


def test_requests_to_a_leaving_node_are_served_through_another_node(piko):
    """As when the load balancer in front has not noticed yet that the node is leaving."""
    leaver, other = piko.servers(2)
    with FakeAgent(leaver.upstream, "web", reply(200, b"old"), headers=OURS) as old, \
            FakeAgent(other.upstream, "web", reply(200, b"new"), headers=OURS), Client(leaver.proxy) as client:
        eventually(lambda: listed(leaver, other)["endpoints"] == 1)
        client.request("web").response()
        leaver.signal(signal.SIGTERM)
        old.session.wait(lambda: old.session.going_away == 0)
        old.session.go_away()
        eventually(lambda: leaver.listeners("web") == 0)
        assert fetch(leaver.proxy, "web").body == b"new"
        message = client.request("web").response()
        assert message.body == b"new" and message.get("connection").lower() == b"close"
        assert leaver.wait(10) == 0


@pytest.mark.slow
def test_a_leaving_node_waits_for_agents_that_are_slow_to_move(piko):
    leaver, other = piko.servers(2)
    with FakeAgent(leaver.upstream, "web", reply(200, b"old"), headers=OURS) as old:
        eventually(serves(other.proxy, b"old"))
        with steady(other.proxy, "web") as load:
            leaver.signal(signal.SIGTERM)
            start = time.monotonic()
            while time.monotonic() - start < 2.5:
                load.more(5)
            with FakeAgent(other.upstream, "web", reply(200, b"new"), headers=OURS):
                eventually(lambda: other.listeners("web") == 1)
                old.session.go_away()
                assert leaver.wait(10) == 0
                load.more()
                load.end()


@timed(4.5)
def test_a_leaving_node_stops_waiting_for_agents_that_do_not_move(piko, limit):
    leaver, other = piko.servers(2, flags=["--grace-period", "4s"])
    with FakeAgent(leaver.upstream, "web", reply(200, b"old"), headers=OURS) as old:
        eventually(serves(other.proxy, b"old"))
        start = time.monotonic()
        leaver.signal(signal.SIGTERM)
        assert leaver.wait() == 0
        assert 1.9 < time.monotonic() - start < limit
        old.session.wait_over()
        assert old.ws.closed_with is not None  # closed with a WebSocket close frame
    assert listed(other, leaver)["status"] == "left"


@pytest.mark.slow
@pytest.mark.parametrize("through", ["both", "the leaver"])
def test_a_node_leaves_quickly_when_its_agents_have_nowhere_to_move(piko, service, through):
    """The agent already has a tunnel to the other node, or knows only the address of the leaving one."""
    leaver, other = piko.servers(2)
    service.fresh(reply(200, b"hello"))
    if through == "both":
        with FakeBalancer(leaver.upstream, other.upstream) as balancer:
            piko.agent("http", f"http://{balancer.addr}", "web", service.addr)
            eventually(lambda: leaver.listeners("web") == other.listeners("web") == 1)
            eventually(lambda: listed(leaver, other)["endpoints"] == listed(other, leaver)["endpoints"] == 1)
            with steady(other.proxy, "web") as load:
                start = time.monotonic()
                leaver.signal(signal.SIGTERM)
                assert leaver.wait(10) == 0
                assert time.monotonic() - start < 4
                load.more()
                load.end()
    else:
        piko.agent("http", leaver, "web", service.addr)
        start = time.monotonic()
        leaver.signal(signal.SIGTERM)
        assert leaver.wait(10) == 0
        assert 2.9 < time.monotonic() - start < 7


# Rebalancing

SHEDS = [
    "--upstream.rebalance.threshold",
    "0.2",
    "--upstream.rebalance.shed-rate",
    "1",
    "--upstream.rebalance.min-conns",
    "4",
]


@pytest.fixture
def agents():
    with contextlib.ExitStack() as stack:
        yield lambda node, count, headers, **options: [
            stack.enter_context(FakeAgent(node.upstream, f"e{index}", options.get("handler", reply()), headers=headers))
            for index in range(count)
        ]


def settles(agents, count):
    """Checks that exactly `count` agents are asked to move, once each, and no more within two seconds. Returns them."""
    eventually(lambda: sum(told(agent) > 0 for agent in agents) >= count)
    end = time.monotonic() + 2.2
    while time.monotonic() < end:
        assert [told(agent) for agent in agents].count(1) == count and sum(told(agent) for agent in agents) == count
        time.sleep(0.05)
    return [agent for agent in agents if told(agent)]


def test_a_node_with_too_many_tunnels_asks_some_agents_once_to_move(piko, agents):
    full, other = piko.servers(2, flags=SHEDS)
    crowd = agents(full, 8, OURS)
    for agent in settles(crowd, 4):  # down to the average
        index = crowd.index(agent)
        assert full.listeners(f"e{index}") == 1  # the tunnel stays until the agent has moved
        with FakeAgent(other.upstream, f"e{index}", reply(), headers=OURS):
            eventually(lambda: listed(full, other)["endpoints"] == 1)
            agent.session.go_away()
            eventually(lambda: full.listeners(f"e{index}") == 0)
            assert fetch(full.proxy, f"e{index}").status == 200
            assert not agent.session.over
        eventually(lambda: listed(full, other)["endpoints"] == 0)


def test_rebalancing_closes_a_piko_0_9_agent_with_an_error_after_its_last_stream(piko, agents):
    gate = threading.Event()

    def held(conn, head):
        conn.service.requests.put(head.target)
        gate.wait(20)
        conn.reply(200, b"held")

    full, other = piko.servers(2)
    alone = piko.server("--cluster.join", full.gossip, *SHEDS)
    crowd = agents(alone, 6, ORIGINAL, handler=held)
    clients = [Client(alone.proxy).request(f"e{index}") for index in range(6)]
    for agent in crowd:
        agent.request()
    eventually(lambda: sum(alone.listeners(f"e{index}") for index in range(6)) == 2)  # average of 3 nodes
    assert not any(agent.session.over or told(agent) for agent in crowd)
    gate.set()
    assert [client.response().body for client in clients] == [b"held"] * 6
    eventually(lambda: sum(agent.session.over for agent in crowd) == 4)
    assert all(agent.session.going_away == 2 for agent in crowd if agent.session.over)
    for client in clients:
        client.close()
