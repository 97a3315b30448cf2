# SPDX-License-Identifier: MIT
# Network namespaces with emulated links between them (lossy_link.c). Needs root.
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

NODE, SITE, LAPTOP = "10.79.0.1", "10.79.0.2", "10.79.0.3"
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
    # Users have cubic. This machine's default may be bbr, which hides most effects of loss and queues.
    congestion: str = "cubic"


@dataclass
class Network:
    """`node` and `site` name the namespaces of the server and of the agent or forward. If the forward has a link
    of its own, it is in `laptop`."""

    stage: Stage
    node: str
    site: str
    laptop: str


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


def connect(stage: Stage, link: Link, node: str, space: str, address: str) -> None:
    """Lays a link from the node to a namespace, which gets the address."""
    stage.start("link", stage.path("lossy_link"), node, space, str(link.round_trip_ms / 2), str(link.loss),
                str(link.mbit), f"queue={link.queue_ms}", *["no-udp"] * link.blocks_udp)
    for end in (node, space):
        while subprocess.run(["ip", "-n", end, "link", "show", "far"], capture_output=True, check=False).returncode:
            stage.check()
            time.sleep(0.05)
    device = f"to{address}"
    run(node, f"ip link set far name {device}")
    for end, name, own, other in ((node, device, NODE, address), (space, "far", address, NODE)):
        run(end, f"ip addr add {own} peer {other} dev {name}", f"ip link set {name} txqueuelen 5000 up",
            "ip link set lo up", f"ip route replace {other} dev {name} congctl {link.congestion}",
            "ip route replace local 127.0.0.1 dev lo table local congctl cubic")
    run(space, f"ip route add default dev far congctl {link.congestion}")


@contextmanager
def network(link: Link, laptop_link: Link | None = None) -> Iterator[Network]:
    """With a link for the laptop, the node's namespace also routes between the laptop and the site."""
    if os.getuid() != 0:
        raise BenchError("network namespaces need root")
    node, site, laptop = (f"piko-bench-{os.getpid()}-{side}" for side in ("node", "site", "laptop"))
    with ExitStack() as stack:
        for space in (node, site, laptop) if laptop_link else (node, site):
            subprocess.run(["ip", "netns", "add", space], check=True)
            stack.callback(subprocess.run, ["ip", "netns", "del", space], check=False)
        stage = stack.enter_context(Stage())
        source = f"{REPOSITORY}/Benchmarks/lossy_link.c"
        subprocess.run(["cc", "-O2", "-Wall", "-o", stage.path("lossy_link"), source], check=True)
        connect(stage, link, node, site, SITE)
        if laptop_link:
            connect(stage, laptop_link, node, laptop, LAPTOP)
            run(node, "sysctl -w net.ipv4.ip_forward=1")
        yield Network(stage, node, site, laptop)
