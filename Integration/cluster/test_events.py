# SPDX-License-Identifier: MIT
# The table of events of the reference deployment. Each event happens twice under the full mixed load.
# Integration/cluster/report.py prints the figures.

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest

from .reference import events
from .reference.workload import RESUMABLE, Workload

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.namespaces, pytest.mark.timeout(600)]

WEB_STREAMS = ("websocket", "events")


@dataclass
class Row:
    """What an event may cost. By default nothing fails, breaks or is critical. No row admits an unauthorized request.

    `pause`: the longest pause in seconds of the clients in `paused`, by default of all.
    `detection`: requests may fail if they were in flight at the fault, or began at most so many seconds after it.
    `breaks`: the clients whose sessions may break.
    `problem`: a text that the list of problems must have.
    `fails_today`: why the row is an expected failure."""

    event: Callable
    pause: float
    paused: tuple = ()
    detection: float | None = None
    breaks: tuple = ()
    problem: str = ""
    supervisor: str = "docker"
    grace: int = 3
    fails_today: str = ""


# An idle connection notices only at its next query that its agent or forward has stopped.
AGENT_RESTART = Row(events.agent_restart, pause=10, detection=0, breaks=("idle pool",), grace=20)
# The pause of the idle pool is the time of its new logins.
FORWARD_RESTART = Row(
    events.forward_restart, pause=3, paused=("forward", "tcp", "postgres", "udp"), detection=1,
    breaks=("idle pool", "udp"), grace=20,
)
NODE_FAULT = {"breaks": WEB_STREAMS, "problem": "node-"}
ONE_NODE_DIFFERS = "nodes do not compare their configurations"

ROWS = {
    "nodes restart by Docker": Row(events.rolling_restart, pause=3),
    "nodes restart by systemd": Row(events.rolling_restart, pause=3, supervisor="systemd"),
    # Docker kills the agent before its grace period is over. The nodes learn of that a moment later.
    "the agent restarts by Docker": replace(AGENT_RESTART, detection=1),
    "the agent restarts by systemd": replace(AGENT_RESTART, supervisor="systemd"),
    "the forward restarts by Docker": FORWARD_RESTART,
    "the forward restarts by systemd": replace(FORWARD_RESTART, supervisor="systemd"),
    "kill -9 of a node": Row(events.node_crash, pause=5, detection=1, **NODE_FAULT),
    "kill -9 of the agent": Row(
        events.agent_crash, pause=10, detection=1, breaks=("websocket", *RESUMABLE),
        fails_today="behind an ingress, the sessions of a dead agent wait for connect.resume",
    ),
    "a node loses power": Row(
        events.power_loss, pause=10, paused=RESUMABLE, detection=5, **NODE_FAULT
    ),
    # The node cannot tell a partition from the loss of its peers, so it stays ready.
    "a node is partitioned": Row(
        events.partition, pause=10, paused=RESUMABLE, detection=events.OUTAGE + 5, **NODE_FAULT
    ),
    "a node's gossip is blocked": Row(events.blocked_gossip, pause=10, paused=RESUMABLE, detection=10, **NODE_FAULT),
    "the office's link stalls for 3.5 s": Row(events.stall("office", 3.5), pause=8),
    "the laptop's link stalls for 3.5 s": Row(events.stall("laptop", 3.5), pause=8),
    "reload": Row(events.reload, pause=3),
    "a node has another key for agents": Row(
        events.other_key("upstream"), pause=5, problem="node-", fails_today=ONE_NODE_DIFFERS
    ),
    "a node has another key for clients": Row(
        events.other_key("proxy"), pause=5, problem="node-", fails_today=ONE_NODE_DIFFERS
    ),
}


def case(name, row):
    failure = pytest.mark.xfail(reason=row.fails_today, raises=Missed, strict=True)
    return pytest.param(name, marks=[failure] if row.fails_today else [])


class Missed(AssertionError):
    """The outcome is worse than its row. An expected failure covers nothing else, such as a crash or an intruder."""


def misses(row, outcome, faults):
    def is_excused(request):
        excused = faults if row.detection is not None else []
        return any(request.end >= fault - 1 and request.start <= fault + row.detection for fault in excused)

    for client, failed in outcome.failed.items():
        if unexcused := [request.outcome for request in failed if not is_excused(request)]:
            yield f"{client}: {len(unexcused)} requests failed: {sorted(set(unexcused))}"
    for client in row.paused or outcome.pauses:
        if outcome.pauses[client] > row.pause:
            yield f"{client}: a pause of {math.ceil(outcome.pauses[client])} s"
    for client in outcome.broken.keys() - set(row.breaks):
        yield f"{client}: {len(outcome.broken[client])} sessions broke"
    if row.problem and not any(row.problem in entry["problem"] for entry in outcome.problems):
        yield f"no problem says {row.problem!r}"
    if not row.problem and row.detection is None and outcome.critical:
        yield f"critical problems: {outcome.critical}"


@pytest.mark.parametrize("name", [case(name, row) for name, row in ROWS.items()])
def test_event(deployment, result, name):
    row = ROWS[name]
    deployment = deployment(supervisor=row.supervisor, grace=row.grace)
    workload = Workload(deployment)
    faults = []
    for _ in range(2):
        faults.append(row.event(deployment))
        deployment.settle()
        time.sleep(3)
    outcome = workload.finish()
    result.update(outcome.figures)
    assert not outcome.admitted
    missed = list(misses(row, outcome, faults))
    missed += [f"{each.name}: {each.failed_starts} failed starts" for each in deployment.daemons if each.failed_starts]
    if missed:
        raise Missed("; ".join(missed))
