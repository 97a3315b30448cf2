# SPDX-License-Identifier: MIT
# What real nodes know about each other while tunnels open and close: every node must have the correct counts.
# Joining and leaving is tested in test_membership.py, and requests between nodes in test_routing.py.

import pytest

from harness.usage import eventually
from peer.agent import FakeAgent
from peer.service import reply

from .nodes import Cluster
from .place import Loopback


def has(member, wanted):
    return sum(member.endpoints().values()) == wanted


@pytest.mark.slow
def test_every_node_knows_the_tunnel_counts_of_the_others_as_agents_come_and_go(piko):
    cluster = Cluster(piko, Loopback(), 3)
    cluster.start()
    for round in range(5):
        agents = [
            FakeAgent(member.process.upstream, f"e{number % 4}", reply())
            for member in cluster.members
            for number in range(6)
        ]
        eventually(lambda: all(has(member, 6) for member in cluster.members))
        cluster.converge()
        for agent in agents[round % 2::2]:
            agent.close()
        eventually(lambda: all(has(member, 3) for member in cluster.members))
        cluster.converge()
        for agent in agents[1 - round % 2::2]:
            agent.close()
        eventually(lambda: all(has(member, 0) for member in cluster.members))
        cluster.converge()
