# SPDX-License-Identifier: MIT
# The headline figures: each program with its default logs and threads, all in one run of five minutes. The README and
# the page on sizing take their figures from the same run. Needs root.
"""The rows of `make bench ROWS=headline`."""

import re
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from . import load, rival_rows
from .agent_rows import many_agents
from .figure import Figure, short
from .link import Link, Network, together
from .process import cpu_seconds
from .production import HOME, Postgres, until
from .production_rows import raise_descriptor_limit
from .proxies import proxies
from .rival_rows import SESSIONS, compare, machine, nearby, start_nearby
from .subjects import ENDPOINT, MEBIBYTE, http_service, tcp_service
from .tunnels import HOST, Path, Setup, Tunnel, setups

ROW, CAPACITY_ROW = "headline", "capacity"
SECONDS = 2
ROLES = ("node", "agent", "forward")
# Multiples of the plan's seconds. piko's resident memory still grows during the first 20 s.
IDLE_FACTOR, DOWNLOAD_FACTOR = 30, 10
# With CUBIC and loss, a download takes an eighth of its link and hardly any CPU.
DOWNLOADS_AT_ONCE = 9

# Runs against a port for some seconds. Returns the units of work that were done, and the seconds that they took.
Load = Callable[[int, int], tuple[float, float]]


@dataclass
class Workload:
    title: str
    # What a unit of work is called. The cost of a GiB is in seconds, and that of the others in microseconds.
    unit: str
    run: Load
    has_one_client: bool = False
    # The unit of the rate at which one core does this work, and the rate of one unit of work a second.
    rate: tuple[str, float] | None = None


@dataclass
class Sample:
    units: float
    seconds: float
    # In the order of ROLES.
    cpu: list[float]


@dataclass
class Capacity(Figure):
    """The work that each of piko's processes does in a second of its CPU time."""

    # The rounds of each role.
    rates: tuple[list[float], ...] = ()

    def page_cells(self) -> list[str]:
        def text(rate: float) -> str:
            return str(short(float(f"{rate:.2g}")))

        cells = [f"{text(statistics.median(rates))} ({text(min(rates))} to {text(max(rates))})" for rates in self.rates]
        return [f"{self.work}, in {self.unit}", *cells, *[""] * (len(ROLES) - len(cells))]

    def cells(self) -> list[str]:
        work, *cells = self.page_cells()
        rates = "; ".join(f"{role}: {cell}" for role, cell in zip(ROLES, cells, strict=True) if cell)
        return [f"one core, {work}", "", rates, "", "", ""]


def requests(path: str, connections: int, port: int, seconds: int) -> tuple[float, float]:
    done = load.wrk(f"http://{HOME}:{port}{path}", connections, seconds, HOST, headers=[f"x-piko-endpoint: {ENDPOINT}"])
    return done["requests"], done["seconds"]


def download(port: int, seconds: int) -> tuple[float, float]:
    done = load.iperf3(port, seconds, reverse=True)
    return done["bytes"] / 2**30, done["seconds"]


def queries(database: Postgres, port: int, seconds: int) -> tuple[float, float]:
    report = database.pgbench(port, "--no-vacuum", "-S", "--time", str(seconds))
    count = int(re.findall(r"actually processed: (\d+)", report)[0])
    return count, count / float(re.findall(r"tps = ([\d.]+)", report)[0])


def sample(workload: Workload, tunnel: Tunnel, seconds: int) -> Sample:
    before = [cpu_seconds([hop]) for hop in tunnel.hops]
    units, elapsed = workload.run(tunnel.at.port, seconds)
    return Sample(units, elapsed, [cpu_seconds([hop]) - cpu for hop, cpu in zip(tunnel.hops, before, strict=True)])


def figures_of(workload: Workload, taken: list[tuple[Setup, list[Sample]]]) -> list[Figure]:
    def costs(title: str, seconds: Callable[[Sample], float]) -> Figure:
        unit, scale = ("s", 1) if workload.unit == "GiB" else ("µs", 1e6)
        rounds = [(setup, [seconds(one) / one.units * scale for one in samples]) for setup, samples in taken]
        return compare(ROW, f"{workload.title}: {title}", unit, rounds)

    figures = [costs(f"CPU per {workload.unit}", lambda one: sum(one.cpu))]
    if workload.has_one_client:
        figures.append(costs("mean latency", lambda one: one.seconds))

    if workload.rate:
        unit, scale = workload.rate
        [ours] = [samples for setup, samples in taken if setup.product == "piko"]
        rates = tuple([one.units * scale / one.cpu[role] for one in ours] for role in range(len(ours[0].cpu)))
        figures.append(Capacity(CAPACITY_ROW, workload.title, unit, 0, at_most=False, rates=rates))
    return figures


def measure(plan: Any, net: Network, path: Path, service: Callable[[], int], workloads: list[Workload]) -> list[Figure]:
    """The programs take turns, so that a slow minute of the machine affects all of them."""
    tunnels = [start_nearby(net, setup, path, service(), has_default_logs=True) for setup in [*setups(path), proxies(path)]]
    for tunnel in tunnels:
        warm_up = partial(rival_rows.has_run, lambda port, seconds: workloads[0].run(port, seconds)[0], tunnel.at.port)
        until(net.stage, f"{workloads[0].title} through {tunnel.setup.product}", warm_up)

    figures = []
    for workload in workloads:
        taken: list[tuple[Setup, list[Sample]]] = [(tunnel.setup, []) for tunnel in tunnels]
        for _ in range(plan.rounds):
            for tunnel, (_, samples) in zip(tunnels, taken, strict=True):
                samples.append(sample(workload, tunnel, plan.seconds))
        figures += figures_of(workload, taken)

    for tunnel in tunnels:
        tunnel.stop()
    return figures


def http(plan: Any, net: Network) -> list[Figure]:
    web = http_service(net.stage)
    return measure(plan, net, Path.HTTP, lambda: web, [
        Workload("12-byte responses, 32 connections", "request", partial(requests, "/", 32), rate=("requests/s", 1)),
        Workload("12-byte responses, 1 connection", "request", partial(requests, "/", 1), has_one_client=True,
                 rate=("requests/s", 1)),
        Workload("1 MiB responses, 4 connections", "request", partial(requests, "/1m", 4),
                 rate=("Mbit/s", MEBIBYTE * 8 / 1e6))])


def tcp(plan: Any, net: Network) -> list[Figure]:
    # iperf3 serves one client at a time, so each tunnel has its own.
    figures = measure(plan, net, Path.FORWARD, partial(tcp_service, net.stage), [
        Workload("download through a forward", "GiB", download, rate=("Mbit/s", 2**30 * 8 / 1e6))])

    database = Postgres(net.stage, host=HOME, has_tls=False)
    database.pgbench(database.PORT, "--initialize")
    return figures + measure(plan, net, Path.FORWARD, lambda: database.PORT, [
        Workload("`pgbench -S -c 1` through a forward", "query", partial(queries, database), has_one_client=True,
                 rate=("queries/s", 1))])


def memory_and_loss(plan: Any) -> list[Figure]:
    """The lossy downloads run while the tunnels idle. Each round of memory has processes of its own."""
    raise_descriptor_limit()
    with machine(Link(1)) as net:

        def start() -> list[tuple[Setup, list[Tunnel]]]:
            web = http_service(net.stage)
            started = [(setup, [start_nearby(net, setup, Path.FORWARD, web, has_default_logs=True) for _ in range(plan.rounds)])
                       for setup in setups(Path.FORWARD) if not setup.variant]
            for tunnel in (tunnel for _, tunnels in started for tunnel in tunnels):
                tunnel.wait_until_served()
            return started

        [idle] = together(net.node, start)
        end = time.monotonic() + IDLE_FACTOR * plan.seconds
        loss = rival_rows.downloads(plan, ROW, [("an HTTP download, CUBIC", Path.HTTP, Link(20, loss=1), ())],
                                    DOWNLOAD_FACTOR * plan.seconds, DOWNLOADS_AT_ONCE)
        time.sleep(max(0, end - time.monotonic()))
        taken = [(setup, [rival_rows.memory_of(tunnel) for tunnel in tunnels]) for setup, tunnels in idle]

    titles = [("idle server: resident memory", "MiB"), ("idle agent: resident memory", "MiB"),
              (f"{SESSIONS} open sessions: memory per session, all processes", "KiB")]
    memory = [compare(ROW, title, unit, [(setup, [values[index] for values in rounds]) for setup, rounds in taken])
              for index, (title, unit) in enumerate(titles)]
    return [*memory, *loss]


ROWS = {"headline-http": partial(nearby, http), "headline-agents": partial(nearby, many_agents),
        "headline-tcp": partial(nearby, tcp), "headline-idle": memory_and_loss}
