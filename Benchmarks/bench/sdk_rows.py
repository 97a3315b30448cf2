# SPDX-License-Identifier: MIT
# The row of the Swift library: messages through listen and connect beside agent and forward, and the memory of open
# connections. Benchmarks/echoes is the program at both ends.
"""What the Swift library costs."""

import os
import subprocess

from .figure import Figure
from .process import BenchError, free_ports, rss_kib
from .subjects import REPOSITORY, piko_server, piko_tcp_chain

PACKAGE = os.path.join(REPOSITORY, "Benchmarks/echoes")
ECHOES = os.path.join(PACKAGE, ".build/release/Echoes")
OPEN = 10_000


def run(*args):
    """Returns the output of a program that must succeed."""
    done = subprocess.run(args, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"{' '.join(args[:2])} ended with {done.returncode}: {done.stderr[-500:]}")
    return done.stdout


def exchange(command, place, seconds):
    """Sends messages of 64 KiB and waits for each to come back. Returns the bytes in one direction."""
    count, taken = run(ECHOES, command, place, str(seconds)).split()
    return {"bytes": int(count) * 64 * 1024, "seconds": float(taken)}


class Chain:
    """A client's command, where it connects to, and the processes in between."""

    def __init__(self, name, command, place, hops):
        self.name, self.command, self.place, self.hops = name, command, place, hops


def library_chain(stage):
    server, proxy, upstream = piko_server(stage, name="piko-server-sdk")
    listener = stage.start("listener", ECHOES, "serve", f"http://127.0.0.1:{upstream}")
    return Chain("sdk", "connect", f"http://127.0.0.1:{proxy}", [server, listener])


def agent_chain(stage):
    (port,) = free_ports(1)
    stage.start("service", ECHOES, "serve-socket", str(port))
    stage.wait_port(port)
    chain = piko_tcp_chain(stage, port)
    return Chain("agent and forward", "connect-socket", chain.port, chain.hops)


def wait_echo(stage, chain, tries=50):
    """Waits until the endpoint is served."""
    for _ in range(tries):
        stage.check()
        try:
            return exchange(chain.command, str(chain.place), 0.1)
        except BenchError as error:
            last = error
    raise last


def build():
    run("swift", "build", "--build-system", "native", "-c", "release", "--package-path", PACKAGE)


def throughput(plan, stage, alternate):
    """Returns the samples of both chains."""
    chains = [agent_chain(stage), library_chain(stage)]
    for chain in chains:
        wait_echo(stage, chain)
    return alternate(plan, stage, chains, lambda chain: exchange(chain.command, str(chain.place), plan.seconds))


def memory(stage):
    """Returns the KiB of the listener's process for each open connection."""
    chain = library_chain(stage)
    wait_echo(stage, chain)
    listener = chain.hops[-1]
    before = rss_kib(listener)
    with subprocess.Popen([ECHOES, "hold", chain.place, str(OPEN)], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True) as clients:
        if clients.stdout.readline().strip() != "open":
            raise BenchError("the clients could not connect; raise the limit for open files (ulimit -n)")
        after = rss_kib(listener)
        clients.stdin.close()
    print(f"    listener {before} to {after} KiB")
    return (after - before) / OPEN


def figures():
    return (Figure("sdk", "Swift SDK vs. agent and forward, echo of 64 KiB messages, 4 connections: throughput",
                   "MB/s", 0.7, False),
            Figure("sdk", f"Swift SDK listener, {OPEN:,} open connections: memory per connection", "KiB", 8, True,
                   compares=False))
