# SPDX-License-Identifier: MIT
# The rows about how the cost of a cluster grows with its nodes and agents. The agents are stand-ins. Unless a figure
# names one node, it is for all nodes together. PIKO_SCALE=0.1 shrinks the large fleets for a trial.
"""The rows about horizontal scaling."""

import contextlib
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from .figure import Figure
from .process import BenchError
from .subjects import PIKO, REPOSITORY

sys.path.append(os.path.join(REPOSITORY, "Integration"))

from harness.scale import Cost, ScaleCluster, wait_for
from harness.stand_ins import endpoint, sign, subject

SMALL, LARGE, JOINED = (int(size * float(os.environ.get("PIKO_SCALE", "1"))) for size in (2000, 20000, 32000))
# Seconds for which a steady state is measured, and until the nodes have reacted to a change.
SPAN, REACTION = 15, 6
# The limit of a ratio that should be 1. Larger counts have more digits, and gossip is random.
SAME = 1.25
MAX_CPU_OF_PAGES = {"a page of 50 agents": 110, "the dashboard": 65}


def ratio(work: str, unit: str, limit: float, ours: float, baseline: float) -> Figure:
    return Figure("scale", work, unit, limit, True, ours, baseline)


def absolute(work: str, unit: str, limit: float, ours: float) -> Figure:
    return Figure("scale", work, unit, limit, True, ours, compares=False)


def millicores(cost: Cost) -> float:
    return cost.per_second.cpu * 1e3


@contextlib.contextmanager
def idle_cluster(nodes: int, agents: int) -> Iterator[ScaleCluster]:
    try:
        with tempfile.TemporaryDirectory() as folder, ScaleCluster(PIKO, Path(folder), nodes) as cluster:
            cluster.connect(agents)
            time.sleep(REACTION)
            cluster.quiesce()
            yield cluster
    except (AssertionError, OSError) as error:
        raise BenchError(str(error)) from error


def churn() -> list[Figure]:
    with idle_cluster(10, 300) as cluster:

        def is_listed_online(number: int) -> bool:
            status, body = cluster.nodes[0].admin(f"/status/fleet?endpoint_id={endpoint(number)}")
            return status == 200 and any(row["online"] for row in json.loads(body)["agents"])

        def request_offline_endpoint() -> None:
            for _ in range(SPAN):
                responses.append(pool.submit(random.choice(cluster.nodes).get, endpoint(299)))
                time.sleep(1)

        idle = cluster.watch(SPAN)
        responses: list[Any] = []
        with ThreadPoolExecutor(16) as pool:
            wrong = sum(not online for _ in range(5) for online in pool.map(is_listed_online, range(16)))
            cluster.agents.drop(range(200, 300))
            cluster.settle(200)
            time.sleep(SPAN)
            requested = cluster.cost(request_offline_endpoint)
        assert all(response.result()[0] == 502 for response in responses), "expected 502 for an offline endpoint"

        with cluster.agents.churn(range(200), range(200, 300), per_minute=50):
            time.sleep(REACTION)
            busy = cluster.watch(SPAN)

    leaving = "10 nodes, 100 agents offline, 50 leave each minute, vs. idle"
    requesting = "10 nodes, 100 agents offline, one is requested each second, vs. idle"
    return [
        ratio(f"{leaving}: CPU", "millicores", 2, millicores(busy), millicores(idle)),
        ratio(f"{leaving}: bytes", "kB/s", 2, busy.per_second.bytes / 1e3, idle.per_second.bytes / 1e3),
        ratio(f"{requesting}: CPU", "millicores", 1.5, millicores(requested), millicores(idle)),
        absolute("16 queries at once on 10 nodes: a connected agent is not listed online", "of 80", 0, wrong),
    ]


def idle_nodes() -> list[Figure]:
    cpu = {}
    for nodes in (3, 30):
        with idle_cluster(nodes, 300) as cluster:
            cost = cluster.watch(SPAN)
        cpu[nodes] = millicores(cost) / nodes
        print(f"    one of {nodes} nodes sends {cost.per_second.bytes / nodes / 1e3:.1f} kB/s", flush=True)
    return [ratio("an idle node in a cluster of 30 vs. 3: CPU", "millicores", 2, cpu[30], cpu[3])]


def join() -> list[Figure]:
    with idle_cluster(5, JOINED) as cluster:
        cluster.nodes[0].json("/revoked/thief", "PUT")
        token = sign(cluster.agent_secret, "thief")
        start = time.monotonic()
        node = cluster.start_node()
        statuses = []

        def is_ready() -> bool:
            ready = node.is_ready()
            statuses.append(node.dial("loot", token))
            return ready

        wait_for("the new node is ready", is_ready, timeout=300, interval=0.1)
        print(f"    ready after {time.monotonic() - start:.1f} s", flush=True)
        with ThreadPoolExecutor(100) as pool:
            served = sum(pool.map(node.serves, random.sample(range(JOINED), 100)))

    work = f"a node joins {JOINED:,} agents"
    return [
        absolute(f"{work}: accepts a revoked agent", "times", 0, statuses.count(101)),
        absolute(f"{work}: failed requests once it is ready", "of 100", 0, 100 - served),
    ]


def fleet_costs(agents: int) -> dict[str, Cost]:
    """Pages and events are measured ten times."""
    with idle_cluster(3, agents) as cluster:
        node = cluster.nodes[0]
        connected = time.monotonic()

        def load_pages(load: Callable[[], list[Any]]) -> None:
            for _ in range(10):
                assert not any(page.get("silent") for page in load()), "a peer was silent"

        def cause_events() -> None:
            for number in range(agents, agents + 10):
                cluster.agents.add([number])
                time.sleep(1)
            wait_for("the last event", lambda: subject(agents + 9) in str(events[-10:]))

        def leave() -> None:
            cluster.agents.drop(range(agents + 10))
            cluster.settle(0)
            time.sleep(REACTION)
            cluster.quiesce()

        costs = {"connected": cluster.watch(SPAN)}
        for name, load in zip(MAX_CPU_OF_PAGES, (lambda: [node.json("/status/fleet?limit=50")], node.dashboard)):
            costs[name] = cluster.cost(partial(load_pages, load)).above(costs["connected"])
        with node.events() as events:
            time.sleep(2)
            costs["events"] = cluster.cost(cause_events).above(costs["connected"])

        # A disconnect rewrites only a row that is a minute old. That must apply to both sizes.
        time.sleep(max(0, connected + 61 - REACTION - time.monotonic()))
        leaving = cluster.cost(leave)
        time.sleep(REACTION)
        costs["offline"] = cluster.watch(SPAN)
        costs["leaving"] = leaving.above(min(costs["connected"], costs["offline"], key=millicores))
        return costs


def fleet() -> list[Figure]:
    small, large = fleet_costs(SMALL), fleet_costs(LARGE)
    sizes = f"{LARGE:,} vs. {SMALL:,} agents"
    figures = []
    for page, limit in MAX_CPU_OF_PAGES.items():
        figures.append(ratio(f"{page}, {sizes}: bytes", "kB", SAME, large[page].admin / 1e4, small[page].admin / 1e4))
        figures.append(absolute(f"{page}, {LARGE:,} agents: CPU", "ms", limit, large[page].cpu * 100))

    work = f"one event with a reader of /events, {sizes}: bytes"
    figures.append(ratio(work, "kB", SAME, large["events"].bytes / 1e4, small["events"].bytes / 1e4))
    for agents, costs in ((SMALL, small), (LARGE, large)):
        work = f"{agents:,} agents, offline vs. connected: CPU"
        figures.append(ratio(work, "millicores", 2, millicores(costs["offline"]), millicores(costs["connected"])))
    return [*figures, ratio(f"all leave, {sizes}: CPU", "s", 12, large["leaving"].cpu, small["leaving"].cpu)]


def row(measure: Callable[[], list[Figure]]) -> Callable[[Any], list[Figure]]:
    return lambda plan: [] if plan.yardsticks_only else measure()


ROWS = {"scale-churn": row(churn), "scale-nodes": row(idle_nodes), "scale-join": row(join), "scale-fleet": row(fleet)}
