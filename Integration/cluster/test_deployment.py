# SPDX-License-Identifier: MIT
# The reference deployment in `make test`. It asserts no duration, so that it passes on a busy machine; test_events.py
# does that.

import pytest
from harness.usage import eventually

from .reference.events import rolling_restart
from .reference.network import DOMAIN
from .reference.workload import Workload

pytestmark = [pytest.mark.namespaces, pytest.mark.timeout(300)]


def test_a_rolling_restart_under_mixed_load_loses_nothing(deployment, result):
    deployment = deployment(grace=3)
    # A download that reaches a node just after its signal must finish within the grace period, even on a busy machine.
    workload = Workload(deployment, download=256 << 10)
    rolling_restart(deployment)
    outcome = workload.finish()
    result.update(outcome.figures)
    assert (outcome.failed, outcome.broken, outcome.admitted, outcome.critical) == ({}, {}, [], [])
    assert set(deployment.proxy.seen) == {f"{DOMAIN}:443"}

    def fleet(node):
        rows = (node.status("/status/fleet?sort=endpoints") or {}).get("agents", [])
        return [(row["online"], row["endpoint_count"], (row["round_trip_us"] or 0) >= 50_000) for row in rows]

    # The device and the office's agent have one row each, with the round trip of their links.
    eventually(lambda: all(fleet(node) == [(True, 2, True), (True, 4, True)] for node in deployment.nodes))
