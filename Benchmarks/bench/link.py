# SPDX-License-Identifier: MIT
# Two network namespaces with an emulated link between them (lossy_link.c). Needs root.
"""A network with delay, loss and limited speed."""

import ctypes
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import TypeVar

from .process import BenchError, Stage
from .subjects import REPOSITORY

NODE, SITE = "10.79.0.1", "10.79.0.2"
NETWORK_NAMESPACE = 0x40000000
T = TypeVar("T")


@dataclass(frozen=True)
class Link:
    mbit: float
    round_trip_ms: float = 50
    # Percent of the packets, in each direction.
    loss: float = 0
    queue_ms: float = 25
    blocks_udp: bool = False


@dataclass
class Network:
    """`node` and `site` name the namespaces of the server and of the agent or forward."""

    stage: Stage
    node: str
    site: str


def within(space: str) -> list[str]:
    return ["ip", "netns", "exec", space]


def run(space: str, *commands: str) -> None:
    for command in commands:
        subprocess.run([*within(space), *command.split()], check=True, stdout=subprocess.DEVNULL)


def together(space: str, *jobs: Callable[[], T]) -> list[T]:
    """Runs the jobs at once, each on a thread in the namespace. Sockets stay in the namespace that made them."""

    def inside(job: Callable[[], T]) -> T:
        with open(f"/run/netns/{space}", "rb") as file:
            if ctypes.CDLL(None).setns(file.fileno(), NETWORK_NAMESPACE) != 0:
                raise BenchError(f"cannot enter the network namespace {space}")
        return job()

    with ThreadPoolExecutor(len(jobs)) as threads:
        return list(threads.map(inside, jobs))


@contextmanager
def network(link: Link) -> Iterator[Network]:
    if os.getuid() != 0:
        raise BenchError("network namespaces need root")
    node, site = (f"piko-bench-{os.getpid()}-{side}" for side in ("node", "site"))
    with ExitStack() as stack:
        for space in (node, site):
            subprocess.run(["ip", "netns", "add", space], check=True)
            stack.callback(subprocess.run, ["ip", "netns", "del", space], check=False)
        stage = stack.enter_context(Stage())
        program = stage.path("lossy_link")
        subprocess.run(["cc", "-O2", "-Wall", "-o", program, f"{REPOSITORY}/Benchmarks/lossy_link.c"], check=True)
        stage.start("link", program, node, site, str(link.round_trip_ms / 2), str(link.loss), str(link.mbit),
                    f"queue={link.queue_ms}", *["no-udp"] * link.blocks_udp)
        while subprocess.run(["ip", "-n", site, "link", "show", "far"], capture_output=True, check=False).returncode:
            stage.check()
            time.sleep(0.05)
        for space, own, other in ((node, NODE, SITE), (site, SITE, NODE)):
            # Users have cubic. This machine's default may be bbr, which hides most effects of loss and queues.
            run(space, f"ip addr add {own} peer {other} dev far", "ip link set far txqueuelen 5000 up",
                "ip link set lo up", f"ip route replace {other} dev far congctl cubic",
                "ip route replace local 127.0.0.1 dev lo table local congctl cubic")
        yield Network(stage, node, site)
