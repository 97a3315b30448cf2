# SPDX-License-Identifier: MIT
# The table of events of the reference deployment. Each event happens twice under the full mixed load. A
# second table has faults that last, with what the list of problems and `notify.url` must say about each.
# Integration/cluster/report.py prints the figures.

import itertools
import math
import os
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest
from harness.builds import previous_release
from harness.piko import binary
from harness.usage import eventually

from .faults import Chat
from .reference import events, outages
from .reference.deployment import INGRESS
from .reference.network import DOMAIN
from .reference.outages import Observer
from .reference.production import INGRESSES
from .reference.replicas import Replicas
from .reference.shop import Shop
from .reference.workload import RESUMABLE, Workload

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.namespaces, pytest.mark.timeout(600)]

WEB_STREAMS = ("websocket", "events")
# The idle PostgreSQL sessions of the laptop.
POOL = 200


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


# nginx skips a restarted node for 3 s, which delays the agents' move. The last download then needs up to 3 s more.
NODE_RESTART = Row(events.rolling_restart, pause=3, grace=8)
# An idle connection notices only at its next query that its agent or forward has stopped.
AGENT_RESTART = Row(events.agent_restart, pause=10, detection=0, breaks=("idle pool",), grace=20)
# The pause of the idle pool is the time of its new logins.
FORWARD_RESTART = Row(
    events.forward_restart, pause=3, paused=("forward", "tcp", "postgres", "udp"), detection=1,
    breaks=("idle pool", "udp"), grace=20,
)
NODE_FAULT = {"breaks": WEB_STREAMS, "problem": "node-"}

ROWS = {
    "nodes restart by Docker": NODE_RESTART,
    "nodes restart by systemd": replace(NODE_RESTART, supervisor="systemd"),
    # Docker kills the agent before its grace period is over. The nodes learn of that a moment later.
    "the agent restarts by Docker": replace(AGENT_RESTART, detection=1),
    "the agent restarts by systemd": replace(AGENT_RESTART, supervisor="systemd"),
    "the forward restarts by Docker": FORWARD_RESTART,
    "the forward restarts by systemd": replace(FORWARD_RESTART, supervisor="systemd"),
    # HAProxy marks a node down after five failed checks, and then ends the requests that are connecting to it.
    "kill -9 of a node": Row(events.node_crash, pause=5, detection=2, **NODE_FAULT),
    "kill -9 of the agent": Row(events.agent_crash, pause=10, detection=1, breaks=("websocket", *RESUMABLE)),
    "a node loses power": Row(
        events.power_loss, pause=10, paused=RESUMABLE, detection=7, **NODE_FAULT
    ),
    "a node freezes": Row(events.freeze, pause=15, detection=12, **NODE_FAULT),
    # The node cannot tell a partition from the loss of its peers, so it stays ready.
    "a node is partitioned": Row(
        events.partition, pause=10, paused=RESUMABLE, detection=events.OUTAGE + 5, **NODE_FAULT
    ),
    "a node's gossip is blocked": Row(events.blocked_gossip, pause=10, paused=RESUMABLE, detection=10, **NODE_FAULT),
    "the office's link stalls for 3.5 s": Row(events.stall("office", 3.5), pause=8),
    "the laptop's link stalls for 3.5 s": Row(events.stall("laptop", 3.5), pause=8),
    "reload": Row(events.reload, pause=3),
    "a node has another key for agents": replace(
        NODE_RESTART, event=events.other_key("upstream"), pause=5, problem="in upstream.auth."
    ),
    # The node refuses the tokens of clients for as long as it has this key.
    "a node has another key for clients": replace(
        NODE_RESTART, event=events.other_key("proxy"), pause=5, detection=events.OUTAGE + 15, problem="in proxy.auth."
    ),
}
# nginx has no health checks, so it keeps using a node that is not ready.
BEHIND_NGINX = {
    "kill -9 of a node": {"detection": 1},
    "a node loses power": {"detection": 5},
    "a node's gossip is blocked": {"detection": events.OUTAGE + 5},
    "a node freezes": {"detection": events.OUTAGE + 5, "paused": RESUMABLE},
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
@pytest.mark.parametrize("ingress", INGRESSES)
def test_event(deployment, result, name, ingress):
    row = ROWS[name]
    if ingress == "nginx":
        row = replace(row, **BEHIND_NGINX.get(name, {}))
    deployment = deployment(supervisor=row.supervisor, grace=row.grace, ingress=ingress)
    workload = Workload(deployment, pool=POOL)
    faults = []
    for _ in range(2):
        eventually(deployment.lanes, 60, "a lane for the download")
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


# In the order of an upgrade.
UPGRADES = {"server": NODE_RESTART, "agent": AGENT_RESTART, "forward": FORWARD_RESTART}


@pytest.mark.builds
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("role", UPGRADES)
def test_an_upgrade_from_the_previous_release_and_its_rollback_cost_no_more_than_restarts(deployment, monkeypatch, result, role):
    old, new, row = previous_release(), str(binary()), UPGRADES[role]
    for each in itertools.dropwhile(lambda each: each != role, UPGRADES):
        monkeypatch.setenv(f"PIKO_{each.upper()}_BIN", old)
    deployment = deployment(supervisor="systemd", grace=row.grace)
    daemons = deployment.nodes if role == "server" else [getattr(deployment, role)]

    workload, faults = Workload(deployment, pool=POOL), []
    for program in (new, old):
        eventually(deployment.lanes, 60, "a lane for the download")
        monkeypatch.setenv(f"PIKO_{role.upper()}_BIN", program)
        faults.append(row.event(deployment))
        deployment.settle()
        assert all(os.path.samefile(f"/proc/{each.process.child.pid}/exe", program) for each in daemons)
        time.sleep(3)
    outcome = workload.finish()
    result.update(outcome.figures)
    assert not [*misses(row, outcome, faults), *outcome.admitted]


# Each event, and the sticky users that it may move because their own request could not be served.
HICCUPS = {
    "each node and the ingress pause for 3 s": (events.node_pauses, 0),
    "each process of the sites pauses for 3 s": (events.site_pauses, 0),
    "each link drops everything for 2 s": (events.short_losses, 0),
    "all links drop 3 % for a minute": (events.lossy_minute, 0),
    "a service drops one TLS handshake": (events.dropped_handshake, 1),
}


@pytest.mark.parametrize("name", HICCUPS)
@pytest.mark.parametrize("ingress", INGRESSES)
def test_a_hiccup_costs_nothing(deployment, result, name, ingress):
    event, moves = HICCUPS[name]
    # A lost SYN-ACK raises TCP's retransmission timeout. Three more losses then delay a head beyond the default 10 s.
    flags = ["--proxy.http.read-header-timeout", "60s"] if event is events.lossy_minute else []
    deployment = deployment(ingress=ingress, node_flags=flags)
    with Shop(deployment) as shop:
        workload = Workload(deployment, pool=POOL)
        workload.load("slow", INGRESS, 24, 1, "--path", "/wait/3", *workload.https("web"))
        for _ in range(2):
            time.sleep(3)
            event(deployment, shop)
            deployment.settle()
        outcome = workload.finish()
    result.update(outcome.figures, moves=len(shop.moves))

    missed = [*misses(Row(event, pause=math.inf), outcome, []), *outcome.admitted, *shop.failures]
    assert not missed and len(shop.moves) <= 2 * moves, f"{missed}; moved: {shop.moves}"


# Clients that do not pass the ingress, and sessions of the forward, which resume through it.
BYPASSING = ("direct", "direct websocket", "direct events", *RESUMABLE)
# The event, the longest pause in seconds, and the clients that count; by default all.
CUTS = {
    "nginx reloads": (events.nginx_reload, 3, BYPASSING),
    "nginx restarts": (events.nginx_restart, 3, BYPASSING),
    "a proxy ends connections at a fixed age": (events.connections_expire, 3, None),
    "the agent's address changes": (events.address_change, 10, None),
    "the agent's token expires": (events.token_renewal, 3, None),
}


@pytest.mark.parametrize("name", CUTS)
def test_requests_survive_a_cut_tunnel(deployment, result, name):
    event, pause, judged = CUTS[name]
    deployment = deployment(ingress="nginx", size=5)
    if event is events.token_renewal:
        # It must outlast the logins of the pool.
        events.write_short_token(deployment, int(time.time()) + 40)
        deployment.agent.restart()
        deployment.settle()

    workload = Workload(deployment, pool=POOL)
    node, flags = deployment.nodes[-1].address("proxy"), ("--name", f"web.{DOMAIN}", "--token", workload.token)
    workload.load("direct", node, 8, 5, *flags)
    workload.stream("direct websocket", node, "websocket", 4, 0.1, *flags)
    workload.stream("direct events", node, "events", 4, 0, *flags)
    for _ in range(2):
        time.sleep(3)
        event(deployment)
    outcome = workload.finish()
    result.update(outcome.figures)

    assert not outcome.admitted
    missed = misses(Row(event, pause), outcome, [])
    assert not [miss for miss in missed if not judged or miss.partition(":")[0] in (*judged, "critical problems")]


@pytest.mark.parametrize(("blocked", "count"), [(1, 2), (2, 5)])
def test_a_firewall_blocks_some_agents_from_their_services(deployment, result, blocked, count):
    deployment = deployment()
    replicas = Replicas(deployment, count)
    workload = Workload(deployment)
    for _ in range(2):
        usual = max(replicas.burst() for _ in range(3))
        used = replicas.uses().keys() - replicas.bypassed()
        numbers = sorted(range(count), key=lambda number: -sum(agent == number for agent, _ in used))[:blocked]
        listeners = {listener for listener in used if listener[0] in numbers}

        before, slowest = replicas.timeouts(), 0
        with replicas.blocked(numbers):
            while not listeners - replicas.bypassed() <= (replicas.timeouts() - before).keys():
                slowest = max(slowest, replicas.burst())
            later = max(replicas.burst() for _ in range(3))

        before, repaired = replicas.uses(), time.monotonic()
        while not listeners - replicas.bypassed() <= (replicas.uses() - before).keys():
            assert time.monotonic() - repaired < 15, "the agents get traffic again"
            replicas.burst()
        figures = {"usual": usual, "slowest": slowest, "later": later, "back_after": time.monotonic() - repaired}
        result.setdefault("seconds", []).append({name: round(value, 1) for name, value in figures.items()})
        print(result["seconds"][-1])
        assert later < usual + 2

    outcome = workload.finish()
    result.update(outcome.figures)
    assert not (outcome.admitted or outcome.failed or outcome.broken)


@dataclass
class Diagnosis:
    """`problem`: a pattern for the entry that names the cause. `is_sent`: whether `notify.url` gets it in a minute."""

    outage: Callable
    problem: str
    level: str
    is_sent: bool = True


DIAGNOSES = {
    "a service hangs": Diagnosis(outages.hanging_service, "Requests to web get no response", "soon"),
    "the agent is dead": Diagnosis(outages.dead_agent, "The agent token-.* is offline: api, db-orders, echo", "now"),
    # A new process without a valid signature is a stranger. The message is about the agent that is offline.
    "the agent is refused": Diagnosis(outages.refused_agent, "The agent at .* is refused: invalid token", "soon"),
    "the agent is in a crash loop": Diagnosis(outages.crashing("agent"), "The agent token-.* is in a crash loop", ""),
    "a node is in a crash loop": Diagnosis(outages.crashing("node"), "The node node-1 is in a crash loop", "now"),
    "the ingress cuts tunnels": Diagnosis(outages.cut_tunnels, "The agents .* lose their tunnels", ""),
    # The message is about the caller whose requests that node refuses.
    "a node has another domain": Diagnosis(
        outages.other_setting("domains: $DOMAIN", "domains: other.example"), "node-3 differs .* in proxy.domains",
        "soon",
    ),
    "a node has another rule": Diagnosis(
        outages.other_setting("access:\n", "access:\n  - {endpoints: [web], allow: [everyone]}\n"),
        "node-3 differs .* in access", "soon", is_sent=False,
    ),
}


@pytest.mark.parametrize("name", DIAGNOSES)
def test_a_lasting_fault_is_named_once_and_resolved_when_it_is_over(deployment, result, name):
    row = DIAGNOSES[name]
    deployment = deployment()
    with Chat() as chat, Observer(deployment, chat) as observer:
        for waits_for_message in (True, False):
            with row.outage(deployment):
                begin = time.monotonic()
                eventually(lambda: observer.names(row.problem, row.level), 60, f"the cause: {observer.lists}")
                result.setdefault("named_after", []).append(round(time.monotonic() - begin))
                time.sleep(70 if waits_for_message else 25)
                assert observer.names(row.problem, row.level), observer.lists
                assert "solved" not in observer.states or not waits_for_message
            deployment.settle()
            eventually(observer.is_quiet, 75, f"an empty list: {observer.lists}")
            if waits_for_message:
                expected = ["found", "solved"] if row.is_sent else []
                eventually(lambda expected=expected: observer.states == expected, 45, f"the messages: {chat.told}")
        assert len(observer.longest) <= 3, observer.longest


def test_a_slow_rollout_and_a_revocation_are_not_critical_and_send_no_message(deployment):
    deployment = deployment()
    with Chat() as chat, Observer(deployment, chat) as observer:
        for node in deployment.nodes:
            rule = "access:\n  - {endpoints: [new], allow: [token]}\n"
            node.config.write_text(node.config.read_text().replace("access:\n", rule))
            node.restart()
            time.sleep(35)
        for _ in range(3):
            events.rolling_restart(deployment)
        outages.revoke_agent(deployment)
        time.sleep(70)
        assert (observer.critical, chat.told) == ([], [])
        assert observer.is_quiet(), observer.lists
