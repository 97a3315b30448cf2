# SPDX-License-Identifier: MIT
# Restarts agents one after another under load: no request fails, and TCP streams may be cut only after the agent's
# grace period. Also restarts the service behind the agents: requests fail only while it is not listening.

import time

import pytest

from .scene import assert_nothing_lost

ROUNDS = [1, pytest.param(3, marks=pytest.mark.long)]


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("rounds", ROUNDS)
def test_rolling_restart_of_all_agents(scene, result, rounds):
    scene = scene(agents=2)
    scene.run_load()
    leaves = []
    for agent in scene.agents * rounds:
        leaves.append(scene.leave(scene.agents.pop(0)))
        scene.start_agent()
        scene.settle()
    result.update(leave=max(leaves))
    time.sleep(1)
    requests, talks = scene.finish()
    assert_nothing_lost(scene, requests, talks)


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_a_service_that_restarts_fails_only_the_requests_in_flight(scene, result):
    scene = scene()
    scene.run_load()
    told = time.monotonic()
    scene.service.stop()
    down = time.monotonic()
    time.sleep(1)
    scene.service.start()
    back = time.monotonic()
    time.sleep(2)
    requests, talks = scene.finish()
    before, after = requests.failed_from(0, told - 0.5), requests.failed_from(down + 0.5)
    result.update(failed_before=len(before), failed_after=len(after))
    assert not before and not after, (before[:5], after[:5])
    assert any(request.start < back < request.end and request.end - request.start > 0.5 for request in requests.all)
    assert all(request.outcome.startswith("502:") for request in requests.failed), requests.reasons()
    assert not talks.wrong and all(told - 0.1 < talk.end < back + 0.1 for talk in talks.cut), (told, back, talks.cut)
    assert not scene.service.duplicates()
