# SPDX-License-Identifier: MIT
# Unexpected faults: a node is killed, frozen, or cut off from the others. Only requests that it was handling may fail.
# The other nodes keep serving, all nodes agree on the cluster again, and the node can rejoin under its id. A dead node
# is never listed as active again.

import time

import pytest

from .place import Namespaces


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_kill_of_a_node_that_holds_a_tunnel(scene, seed, result):
    scene = scene(agents=1 + seed % 2)
    scene.run_load()
    victim = scene.rng.choice(scene.cluster.holders("web"))
    time.sleep(scene.rng.random())
    victim.kill()
    dead = scene.balancer.looked()  # requests sent before HAProxy could notice the closed connections were in flight
    result.update(others_settle=scene.settle())
    time.sleep(1)
    victim.start()
    scene.balancer.wait_up([victim])
    result.update(settle=scene.settle())
    requests, talks = scene.finish()
    late = requests.failed_from(dead)
    result.update(failed_after=len(late))
    assert not late, (dead, len(late), late[:5])
    assert requests.gap()[0] <= 1.0, (dead, requests.gap())
    assert not talks.wrong and not scene.service.duplicates()


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("seconds", [6, pytest.param(30, marks=pytest.mark.long)])
def test_a_frozen_node(scene, seed, result, seconds):
    scene = scene(agents=1 + seed % 2, cut=True)
    scene.run_load()
    holders = scene.cluster.holders("web")
    victim = scene.rng.choice(holders)
    process = victim.process
    frozen = time.monotonic()
    victim.freeze()
    time.sleep(seconds)
    thawed = time.monotonic()
    victim.thaw()
    result.update(converge=scene.cluster.converge(10))
    scene.balancer.wait_up([victim])
    result.update(settle=scene.settle())
    time.sleep(1)
    assert victim.process is process and process.running
    requests, talks = scene.finish()
    result.update(
        failed_late=len(requests.failed_from(frozen + 3.0, thawed)), failed_after=len(requests.failed_from(thawed))
    )
    # A node without a tunnel forwards requests, and a forwarded POST waits 5 s so that it survives a pause.
    is_forwarding = len(holders) < len(scene.cluster.members)
    for method, limit in ("get", 3.0), ("post", 6.0 if is_forwarding else 3.0):
        gap = requests.with_method(method).gap()
        assert gap[0] <= limit, (method, frozen, thawed, gap)
    late = requests.failed_from(frozen + 3.0)
    assert not late, (frozen, thawed, late[:5])
    assert not talks.wrong and not scene.service.duplicates()


@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.timeout(400)
@pytest.mark.parametrize("seconds", [10, pytest.param(150, marks=pytest.mark.long)])
def test_a_network_cut_between_nodes(scene, seed, result, seconds):
    """Cuts one node off from the other two, while the balancer and the agents still reach all three."""
    scene = scene(agents=1 + seed % 2, place=Namespaces(3))
    scene.run_load()
    victim = scene.rng.choice(scene.cluster.members)
    cut = time.monotonic()
    scene.place.cut(victim.number)
    time.sleep(seconds)
    healed = time.monotonic()
    scene.place.heal(victim.number)
    result.update(converge=scene.cluster.converge(5.0))
    result.update(settle=scene.settle())
    time.sleep(max(0.0, healed + 7 - time.monotonic()))
    requests, talks = scene.finish()
    late = requests.failed_from(healed + 5.0)
    result.update(failed_in_cut=len(requests.failed_from(cut, healed)), failed_after=len(late))
    assert not late, (cut, healed, late[:5])
    assert not requests.failed_from(0, cut - 1) and not talks.wrong and not scene.service.duplicates()


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seconds", [pytest.param(300, marks=pytest.mark.long)])
def test_a_dead_node_is_never_listed_as_active_again(scene, result, seconds):
    scene = scene()
    scene.run_load(workers=4, rate=10, streams=0)
    victim = scene.rng.choice(scene.cluster.members)
    dead = victim.kill()
    noticed, listed, looks = {}, [], 0
    while time.monotonic() < dead + seconds:
        for member in scene.cluster.living:
            active = member.view().get(victim.id, ("unknown",))[0] == "active"
            if active and member.id in noticed:
                listed.append((member.id, time.monotonic() - dead))
            elif not active:
                noticed.setdefault(member.id, time.monotonic() - dead)
            looks += 1
        time.sleep(0.1)
    requests, _ = scene.finish()
    result.update(
        looks=looks,
        noticed=max(noticed.values(), default=-1.0),
        listed=len(listed),
        failed_after=len(requests.failed_from(dead)),
    )
    assert len(noticed) == 2 and not listed, (noticed, listed[:5])
    assert max(noticed.values()) < 5 and not requests.failed_from(dead)
