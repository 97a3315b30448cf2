# SPDX-License-Identifier: MIT
# The rows beside other tunnels (tunnels.py): CPU, memory, a lossy link, and what a session survives. Needs root.
"""The rows beside Go Piko, frp and chisel."""

import math
import multiprocessing
import re
import signal
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from . import load
from .figure import Figure, short
from .link import NODE, Link, Network, network, together
from .process import BenchError, Stage, cpu_seconds, free_ports, rss_kib
from .production import HOME, Postgres, until, wait_listener
from .production_rows import anonymous_kib
from .proxies import PROXIES
from .shielded import identity
from .subjects import ENDPOINT, HAPROXY, http_service, tcp_service
from .tunnels import (
    HOST,
    VARIABLES,
    Layout,
    Path,
    Setup,
    Tunnel,
    is_answered,
    request,
    setups,
)

PRODUCTS = ["piko", *VARIABLES, PROXIES]
SESSIONS = 500
WARM_UP_SECONDS, DOWNLOAD_SECONDS, PAUSE_LIMIT_SECONDS = 2, 20, 30
BBR = ("--connect.congestion-control", "bbr")
# The links limit the speed, so these measurements can share the machine.
AT_ONCE = 4


@dataclass
class Comparison(Figure):
    """The yardstick is the best rival. An infinite value is a session that was lost."""

    # The median, the variant and the rounds of each product.
    best: dict[str, tuple[float, str, list[float]]] = field(default_factory=dict)

    def page_cells(self) -> list[str]:
        return [self.work, *(self._cell(product) for product in PRODUCTS)]

    def cells(self) -> list[str]:
        others = "; ".join(f"{product}: {self._cell(product)}" for product in self.best if product != "piko")
        ratio = f"{self.value:.2f} ×" if self.value else ""
        return [self.work, others, self._cell("piko"), ratio, "≤ 1 ×", self.verdict]

    def _cell(self, product: str) -> str:
        if product not in self.best:
            return ""
        value, variant, rounds = self.best[product]
        spread = f"{short(min(rounds))} to {short(max(rounds))}" * (len(rounds) > 1)
        notes = "; ".join(filter(None, (spread, variant)))
        return "lost" if math.isinf(value) else f"{short(value)} {self.unit}" + f" ({notes})" * bool(notes)


def compare(row: str, work: str, unit: str, rounds: list[tuple[Setup, list[float]]]) -> Comparison:
    """Each product counts with its best setup."""
    figure = Comparison(row, work, unit, 1, True)
    for setup, values in rounds:
        result = (statistics.median(values), setup.variant, values)
        figure.best[setup.product] = min(result, figure.best.get(setup.product, result))
    figure.ours = figure.best["piko"][0]
    figure.yardstick = min((value for product, (value, *_) in figure.best.items() if product != "piko"), default=None)
    return figure


@contextmanager
def machine(link: Link, laptop_link: Link | None = None) -> Iterator[Network]:
    with network(link, laptop_link) as net:
        identity(net.stage, (HOME, NODE))
        yield net


def start(setup: Setup, at: Layout) -> Tunnel:
    at.port, upstream = free_ports(2)
    at.upstream = at.upstream or upstream
    at.dialed = at.dialed or at.upstream
    return Tunnel(setup, at)


def start_nearby(net: Network, setup: Setup, path: Path, service: int, **options: Any) -> Tunnel:
    return start(setup, Layout(net.stage, path, service, (net.node,) * 3, **options))


# CPU. A workload runs against a port for some seconds, and returns the units of work that it did.

Workload = Callable[[int, int], float]


def requests(path: str, connections: int, *headers: str) -> Workload:
    """In millions, so that the cost is in microseconds."""
    fields = [f"x-piko-endpoint: {ENDPOINT}", *headers]
    return lambda port, seconds: load.wrk(
        f"http://{HOME}:{port}{path}", connections, seconds, HOST, headers=fields)["requests"] / 1e6


def gibibytes(reverse: bool) -> Workload:
    return lambda port, seconds: load.iperf3(port, seconds, reverse)["bytes"] / 2**30


def queries(database: Postgres, clients: int) -> Workload:
    def run(port: int, seconds: int) -> float:
        report = database.pgbench(port, "--no-vacuum", "-S", "-c", str(clients), "--time", str(seconds))
        return int(re.findall(r"actually processed: (\d+)", report)[0]) / 1e6

    return run


def has_run(workload: Workload, port: int) -> bool:
    with suppress(BenchError):
        return workload(port, 1) > 0
    return False


def cpu_figures(plan: Any, net: Network, path: Path, service: Callable[[], int], unit: str,
                workloads: dict[str, Workload], **options: Any) -> list[Figure]:
    tunnels = [start_nearby(net, setup, path, service(), **options) for setup in setups(path)]
    figures: list[Figure] = []
    for work, workload in workloads.items():
        rounds: list[tuple[Setup, list[float]]] = [(tunnel.setup, []) for tunnel in tunnels]
        for tunnel in tunnels:
            until(net.stage, f"{work} through {tunnel.setup.product}", partial(has_run, workload, tunnel.at.port))
        for _ in range(plan.rounds):
            for tunnel, (_, costs) in zip(tunnels, rounds, strict=True):
                before = cpu_seconds(tunnel.hops)
                units = workload(tunnel.at.port, plan.seconds)
                costs.append((cpu_seconds(tunnel.hops) - before) / units)
        figures.append(compare("rivals-cpu", work, unit, rounds))

    for tunnel in tunnels:
        tunnel.stop()
    return figures


def cpu(plan: Any, net: Network) -> list[Figure]:
    measure = partial(cpu_figures, plan, net)
    web = http_service(net.stage)

    # iperf3 serves one client at a time.
    figures = measure(Path.FORWARD, partial(tcp_service, net.stage), "s", {
        "upload through a forward: CPU per GiB": gibibytes(False)})
    figures += measure(Path.PORT, partial(tcp_service, net.stage), "s", {
        f"{way} through {Path.PORT.value}: CPU per GiB": gibibytes(way == "download") for way in ("download", "upload")})

    database = Postgres(net.stage, host=HOME, has_tls=False)
    database.pgbench(database.PORT, "--initialize")
    figures += measure(Path.FORWARD, lambda: database.PORT, "µs", {
        "`pgbench -S -c 16` through a forward: CPU per query": queries(database, 16)})
    return figures + measure(Path.FORWARD, lambda: web, "µs", {
        "new connections through a forward: CPU per connection": requests("/", 4, "Connection: close")})


# Memory


def memory_of(tunnel: Tunnel) -> list[float]:
    server, agent, _ = (rss_kib(process) / 1024 for process in tunnel.hops)
    before = anonymous_kib(tunnel.hops)
    with ExitStack() as stack:
        if not all(is_answered(stack.enter_context(tunnel.connect())) for _ in range(SESSIONS)):
            raise BenchError(f"a session through {tunnel.setup.product} got no answer")
        time.sleep(1)
        grown = anonymous_kib(tunnel.hops) - before
    tunnel.stop()
    return [server, agent, grown / SESSIONS]


# A lossy link


def download_ms_per_megabyte(setup: Setup, path: Path, link: Link, seconds: int) -> float:
    with machine(link, link if path is Path.FORWARD else None) as net:
        (web,) = together(net.site, partial(http_service, net.stage))
        with open(net.stage.path("www/dump"), "wb") as file:
            file.truncate(1 << 30)
        tunnel = start(setup, Layout(net.stage, path, web, (net.node, net.site, net.laptop), NODE))
        tunnel.wait_until_served()

        with tunnel.connect() as client:
            client.sendall(request("/dump"))
            begin, received = time.monotonic() + WARM_UP_SECONDS, 0
            while time.monotonic() < begin + seconds:
                data = client.recv(1 << 18)
                if not data:
                    raise BenchError(f"a download through {setup.product} has ended early")
                received += len(data) * (time.monotonic() > begin)
        tunnel.stop()
        return seconds * 1e3 / (received / 1e6)


def downloads(plan: Any, name: str, rows: list[tuple[str, Path, Link, tuple[str, ...]]], seconds: int = DOWNLOAD_SECONDS,
              at_once: int = AT_ONCE) -> list[Figure]:
    """A row has a title, a path, a link and flags for piko."""
    with multiprocessing.get_context("fork").Pool(at_once, maxtasksperchild=1) as pool:
        jobs = [[(setup, [pool.apply_async(download_ms_per_megabyte, (setup, path, link, seconds)) for _ in range(plan.rounds)])
                 for setup in setups(path, flags, with_kcp=True)] for _, path, link, flags in rows]
        return [compare(name, f"1 % loss, {row[0]}: time per MB", "ms",
                        [(setup, [job.get() for job in started]) for setup, started in row_jobs])
                for row, row_jobs in zip(rows, jobs, strict=True)]


def loss(plan: Any) -> list[Figure]:
    cubic, bbr = Link(20, loss=1), Link(20, loss=1, congestion="bbr")
    return downloads(plan, "rivals-loss", [
        ("an HTTP download, piko with `congestion_control: bbr`, the others without BBR", Path.HTTP, cubic, BBR),
        ("an HTTP download, BBR on all hosts", Path.HTTP, bbr, ()),
        ("a download through a forward, BBR on all hosts", Path.FORWARD, bbr, ()),
    ])


# Faults


def start_ingress(stage: Stage, port: int, to: int) -> Any:
    config = stage.write(f"ingress-{port}.cfg", HAPROXY.format(port=port, to=to))
    return stage.start(f"ingress-{port}", "haproxy", "-db", "-q", "-f", config)


def pause_seconds(net: Network, setup: Setup, web: int, victim: str, how: signal.Signals) -> float:
    """Ends a process and starts it again a second later. Returns the time from its end to a session's next answer."""
    upstream, dialed = free_ports(2)
    ingress = start_ingress(net.stage, dialed, upstream)
    wait_listener(net.stage, dialed)
    tunnel = start_nearby(net, setup, Path.FORWARD, web, upstream=upstream, dialed=dialed)
    tunnel.wait_until_served()

    pause = math.inf
    with tunnel.connect(PAUSE_LIMIT_SECONDS) as session:
        if not is_answered(session):
            raise BenchError(f"a session through {setup.product} got no answer")
        time.sleep(3)
        process = tunnel.hops[0] if victim == "server" else ingress
        process.send_signal(how)
        process.wait(90)
        net.stage.stop(process)
        began = time.monotonic()

        time.sleep(1)
        if victim == "server":
            tunnel.hops[0] = tunnel.start(0)
        else:
            ingress = start_ingress(net.stage, dialed, upstream)
        with suppress(OSError):
            pause = time.monotonic() - began if is_answered(session) else math.inf

    tunnel.stop()
    net.stage.stop(ingress)
    return pause


def faults(_: Any, net: Network) -> list[Figure]:
    web = http_service(net.stage)
    events = [("the server restarts", "server", signal.SIGTERM), ("the server crashes", "server", signal.SIGKILL),
              ("the agent's ingress crashes", "ingress", signal.SIGKILL)]
    return [compare("rivals-faults", f"{title}, and is down for 1 s: pause of an open session", "s",
                    [(setup, [pause_seconds(net, setup, web, victim, how)]) for setup in setups(Path.FORWARD)])
            for title, victim, how in events]


def nearby(row: Callable[[Any, Network], list[Figure]], plan: Any) -> list[Figure]:
    """Runs a row in the node's namespace alone. Its loopback has CUBIC, whatever this host has."""
    with machine(Link(1)) as net:
        return together(net.node, partial(row, plan, net))[0]


ROWS = {"rivals-cpu": partial(nearby, cpu), "rivals-loss": loss, "rivals-faults": partial(nearby, faults)}
