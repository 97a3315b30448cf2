# SPDX-License-Identifier: MIT
# Restarts nodes one after another under load: no request fails, whether the balancer spreads requests or connections.
# A leaving node may cut TCP streams, but only after its grace period.

import time

import pytest

from .scene import assert_nothing_lost

ROUNDS = [1, pytest.param(3, marks=pytest.mark.long)]


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("mode", ["http", "http2", pytest.param("tcp", marks=pytest.mark.long)])
@pytest.mark.parametrize("rounds", ROUNDS)
def test_rolling_restart_of_all_nodes(scene, seed, result, rounds, mode):
    """The balancer spreads requests (http, http2) or connections (tcp). Odd seeds use two agents, even seeds one."""
    scene = scene(agents=1 + seed % 2, mode=mode)
    scene.run_load()
    leaves = [scene.restart(member) for _ in range(rounds) for member in scene.cluster.members]
    result.update(leave=max(leaves), settle=scene.settle())
    while rounds == 3 and scene.load.count() < 20_000:
        time.sleep(1)
    requests, talks = scene.finish()
    assert_nothing_lost(scene, requests, talks)
    assert len(requests) >= (20_000 if rounds == 3 else 1000)


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_a_node_without_streams_leaves_long_before_its_grace_is_over(scene, seed, result):
    """The node does not wait for idle HTTP connections; it tells clients to close them."""
    scene = scene(grace=12, agents=1 + seed % 2)
    scene.run_load(streams=0)
    leaves = [scene.restart(member) for member in scene.cluster.members]
    result.update(leave=max(leaves))
    requests, _ = scene.finish()
    assert not requests.failed, (len(requests.failed), requests.reasons(), requests.failed[:5])
    assert max(leaves) < 10 and not scene.service.duplicates()
