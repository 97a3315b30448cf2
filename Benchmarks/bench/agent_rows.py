# SPDX-License-Identifier: MIT
# A vendor's traffic: each client has an agent of its own, so no two requests share a write. Needs root.
"""The row with many agents."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from . import load
from .figure import Figure
from .link import Network, within
from .process import cpu_seconds, free_ports
from .production import HOME, until
from .rival_rows import compare, has_run, start_nearby
from .subjects import http_service
from .tunnels import Layout, Path, Tunnel, setups

AGENTS = 16


def add_agents(tunnel: Tunnel) -> list[Layout]:
    """Returns where clients reach each agent."""
    first = tunnel.at
    others = [replace(first, endpoint=f"customer-{number}", port=port) for number, port in enumerate(free_ports(AGENTS - 1))]
    for at in others:
        tunnel.hops.append(at.stage.start(f"agent-{at.port}", *within(at.spaces[1]), *tunnel.setup.commands(at)[1]))
    # chisel has a port for each agent, and the others tell them apart by the host name.
    return [first, *(at if tunnel.setup.product == "chisel" else replace(at, port=first.port) for at in others)]


def requests(clients: list[Layout], _: int, seconds: int) -> int:
    def run(at: Layout) -> int:
        done = load.wrk(f"http://{HOME}:{at.port}/", 1, seconds, f"{at.endpoint}.localhost",
                        headers=[f"x-piko-endpoint: {at.endpoint}"])
        return int(done["requests"])

    with ThreadPoolExecutor(len(clients)) as pool:
        return sum(pool.map(run, clients))


def many_agents(plan: Any, net: Network) -> list[Figure]:
    web = http_service(net.stage)
    tunnels = [start_nearby(net, setup, Path.HTTP, web, has_default_logs=True) for setup in setups(Path.HTTP)]
    loads = [partial(requests, add_agents(tunnel)) for tunnel in tunnels]
    for tunnel, run in zip(tunnels, loads, strict=True):
        until(net.stage, f"{AGENTS} agents of {tunnel.setup.product}", partial(has_run, run, 0))

    rounds: list[list[float]] = [[] for _ in tunnels]
    for _ in range(plan.rounds):
        for tunnel, run, costs in zip(tunnels, loads, rounds, strict=True):
            before = cpu_seconds(tunnel.hops)
            count = run(0, plan.seconds)
            costs.append((cpu_seconds(tunnel.hops) - before) / count * 1e6)

    for tunnel in tunnels:
        tunnel.stop()
    return [compare("headline", f"12-byte responses, {AGENTS} connections to {AGENTS} agents: CPU per request", "µs",
                    [(tunnel.setup, costs) for tunnel, costs in zip(tunnels, rounds, strict=True)])]
