# SPDX-License-Identifier: MIT
# The rows about thousands of agents that dial at once, with TLS. The server has one core, and all others share another,
# where the agents have the lowest priority. An endpoint that is not concerned gets requests meanwhile.
"""The rows about storms of agents."""

import json
import os
import subprocess
import time
import urllib.request

from . import load
from .figure import Figure
from .process import BenchError, Stage
from .shielded import identity, piko_tls_server
from .subjects import ENDPOINT, http_service, piko

HOST = ENDPOINT + ".localhost"
SIZES = (1000, 4000, 15000)
# Each process of agents dials an address of its own: one client address has too few ports for 15,000 connections to
# the same one.
ADDRESSES = [f"127.0.0.{number}" for number in range(1, 9)]
LONGEST = 300  # seconds


def figures():
    first, last = SIZES[0], SIZES[-1]
    return [
        Figure("storm", f"{last:,} vs. {first:,} agents connect at once with TLS: total time ÷ agents", "ms", 1.2,
               True),
        Figure("storm", f"requests while {last:,} agents connect: latency, p99", "ms", 20, True, compares=False),
    ]


def pin(process, core):
    """Moves all threads of a process to a core."""
    subprocess.run(["taskset", "-a", "-p", "-c", str(core), str(process.pid)], check=True, capture_output=True)


def write_agents(stage, service, upstream, number, count):
    lines = ["connect:", f"  url: https://{ADDRESSES[number]}:{upstream}", "  tls:",
             f"    root_cas: {stage.path('cert.pem')}", "listeners:"]
    lines += [f"  - {{endpoint_id: storm-{number}-{one}, addr: 127.0.0.1:{service}}}" for one in range(count)]
    return stage.write(f"storm-{number}.yaml", "\n".join(lines) + "\n")


def tunnels(port):
    """The tunnels of the server with this admin port."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/status/cluster/nodes", timeout=30) as answer:
        return sum(node["upstreams"] for node in json.load(answer))


def wait_tunnels(stage, port, count):
    """Returns the seconds from the second tunnel to the last one."""
    start, began = time.monotonic(), None
    while (now := tunnels(port)) < count:
        stage.check()
        if time.monotonic() > start + LONGEST:
            raise BenchError(f"{now:,.0f} of {count:,} agents after {LONGEST} s")
        began = began or (time.monotonic() if now > 1 else None)
        time.sleep(0.1)
    return time.monotonic() - (began or start)


def p99(times):
    return sorted(times)[len(times) * 99 // 100]


def one_storm(count):
    """Returns the seconds until all agents have a tunnel, and those that each request took meanwhile."""
    cores = sorted(os.sched_getaffinity(0))
    if len(cores) < 2:
        raise BenchError("expected two cores")
    with Stage() as stage:
        identity(stage, ADDRESSES)
        service = http_service(stage)
        server, proxy, upstream, admin = piko_tls_server(stage, with_admin=True, upstream_address="0.0.0.0")
        flags = ["--connect.url", f"https://localhost:{upstream}", "--connect.tls.root-cas", stage.path("cert.pem")]
        piko(stage, "piko-agent", "agent", "http", ENDPOINT, f"127.0.0.1:{service}", *flags, "--access-log.disable",
             "--engine.loops", "1")
        for process in stage.running:
            pin(process, cores[0] if process is server else cores[1])
        wait_tunnels(stage, admin, 1)
        each = count // len(ADDRESSES)
        files = [write_agents(stage, service, upstream, number, each) for number in range(len(ADDRESSES))]
        clients = load.Steady(f"https://127.0.0.1:{proxy}/", HOST, stage.path("requests.log"), cores[1])
        since = 0
        try:
            last = ["taskset", "-c", str(cores[1]), "nice", "-n", "19"]
            for number, file in enumerate(files):
                flags = ["--config.path", file, "--engine.loops", "1"]
                piko(stage, f"storm-{number}", "agent", "start", *flags, prefix=last)
            took = wait_tunnels(stage, admin, each * len(ADDRESSES) + 1)
            since = time.time() - took  # before, the agents' processes started on the core of the clients
        finally:
            failed, times = clients.stop(since)
        print(f"    {count:,} agents: {took:.1f} s; requests meanwhile: {failed} failed, p99 {p99(times) * 1e3:.1f} ms",
              flush=True)
        if failed:
            raise BenchError(f"{failed} requests failed")
        return took, times


def storm(plan):
    growth, meanwhile = figures()
    if plan.yardsticks_only:
        return [growth, meanwhile]
    taken = {count: one_storm(count) for count in SIZES}
    growth.yardstick = taken[SIZES[0]][0] / SIZES[0] * 1e3
    growth.ours = taken[SIZES[-1]][0] / SIZES[-1] * 1e3
    meanwhile.ours = p99([time for _, times in taken.values() for time in times]) * 1e3
    return [growth, meanwhile]
