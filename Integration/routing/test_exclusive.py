# SPDX-License-Identifier: MIT
# `--exclusive`: an agent that does not share its endpoint with agents of other processes.

import json
import signal
import time

import pytest

from harness.usage import eventually
from peer.agent import FakeAgent, dial_tunnel
from peer.client import fetch
from peer.websocket import Refused


def refused(piko, node, addr):
    """Whether an exclusive agent ends by itself because another one serves the endpoint."""
    agent = piko.agent("http", node, "web", addr, "--exclusive", wait=False)
    agent.checked = True  # it does not end with 0
    reason = agent.wait_line(lambda line: line["msg"] == "server not reached")["error"]
    return agent.wait() == 1 and reason == "another agent serves this endpoint"


def test_an_exclusive_agent_ends_if_another_one_serves_the_endpoint(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    assert refused(piko, node, service.addr)
    assert fetch(node.proxy, "web").status == 200


@pytest.mark.slow
def test_an_agent_at_another_node_counts_too(piko, service):
    first, second = piko.servers(2)
    piko.agent("http", first, "web", service.addr)
    eventually(lambda: fetch(second.proxy, "web").status == 200)  # the second node knows of it
    assert refused(piko, second, service.addr)


def test_nobody_joins_an_exclusive_agent(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr, "--exclusive")
    other = piko.agent("http", node, "web", service.addr, wait=False)
    other.wait_line(lambda line: line.get("error") == "another agent serves this endpoint")
    assert node.listeners("web") == 1


@pytest.mark.slow
@pytest.mark.parametrize("place", ["the same node", "another node"])
def test_an_agent_that_lost_its_power_does_not_stand_in_its_own_way(piko, service, place):
    """Its old tunnel is still open, because the node has not noticed yet."""
    first, second = piko.servers(2)
    old = piko.agent("http", first, "web", service.addr, "--exclusive")
    eventually(lambda: fetch(second.proxy, "web").status == 200)
    old.signal(signal.SIGSTOP)  # it answers nothing more, and its connections stay open
    try:
        time.sleep(3.5)  # an agent that was heard in the last three seconds is there
        node = first if place == "the same node" else second
        new = piko.agent("http", node, "web", service.addr, "--exclusive", wait=False)
        new.wait_line(lambda line: line["msg"] == "connected to server")
        eventually(lambda: fetch(node.proxy, "web").status == 200)
        assert new.running
    finally:
        old.kill()
        old.checked = True


def identity(number, *visited):
    fields = [("User-Agent", "piko"), ("x-piko-agent", f"{number:x}"), ("x-piko-exclusive", "1")]
    return fields + [("x-piko-visited", ",".join(visited))] if visited else fields


@pytest.mark.slow
def test_an_agent_does_not_compete_with_itself(piko):
    """A node may not have noticed yet that an old tunnel is dead."""
    first, second = piko.servers(2)
    with FakeAgent(first.upstream, "web", headers=identity(1)), FakeAgent(first.upstream, "web", headers=identity(1)):
        with pytest.raises(Refused) as refusal:
            dial_tunnel(first.upstream, "web", identity(2))
        assert refusal.value.status == 423
        name = json.loads(first.ask("/status/cluster/nodes/local").body)["id"]
        eventually(lambda: "web" in json.loads(second.ask(f"/status/cluster/nodes/{name}").body)["endpoints"])
        with pytest.raises(Refused):
            dial_tunnel(second.upstream, "web", identity(1))
        with FakeAgent(second.upstream, "web", headers=identity(1, name)):
            assert second.listeners("web") == 1
