# SPDX-License-Identifier: MIT
# A seeded schedule of overlapping faults in the reference deployment, and which streams each of them may break.

import dataclasses
import heapq
import random
import signal
import time
from collections.abc import Callable, Iterator

from ..reference.daemons import Daemon
from ..reference.deployment import Deployment
from ..reference.network import Site
from .streams import Stream

# How long a fault can still break streams after its repair.
AFTERMATH = 10.0
# How long a node waits for an agent to accept a new session.
CONNECT_TIMEOUT = 10.0
# The sites of the agents.
SITES = ("office", "plant")


@dataclasses.dataclass
class Fault:
    """`chance` (0 to 1) selects the victim and the duration."""

    name: str
    site: str
    chance: float
    begin: float
    end: float = float("inf")

    def excuses(self, stream: Stream) -> bool:
        """No cut may break a stream. Sessions of the forward also survive the loss of nodes."""
        if stream.end < self.begin or stream.begin > self.end + AFTERMATH:
            return False
        if self.name == "kill_agent":
            return stream.site == self.site
        if self.name == "black_hole":
            # Lanes hide the loss of their tunnel for longer than a new session waits (docs/traffic/tcp.md).
            has_timed_out = not stream.was_open and stream.end - stream.begin >= CONNECT_TIMEOUT
            return stream.kind == "TCP" and stream.site == self.site and has_timed_out
        is_new = stream.arrivals == 0
        if KINDS[self.name].group == "node":
            return stream.kind != "TCP" or is_new
        # A new session of the forward needs the ingress.
        return stream.kind == "TCP" and is_new and self.name in ("restart_ingress", "reload_ingress")


# Each fault is a generator that yields the seconds until its next step.
Steps = Iterator[float]


@dataclasses.dataclass
class Stage:
    """The deployment, and the site and the agent that a fault has drawn."""

    deployment: Deployment
    site: Site
    agent: Daemon


def some_ports(site: Site, fault: Fault) -> list[int]:
    ports = site.ports()
    return random.Random(fault.chance).sample(ports, min(len(ports), 1 + int(len(ports) * fault.chance)))


def reset(fault: Fault, stage: Stage) -> Steps:
    site = stage.site
    for port in some_ports(site, fault):
        site.reset(port)
    yield 0


def black_hole(fault: Fault, stage: Stage) -> Steps:
    site = stage.site
    for port in some_ports(site, fault)[:1]:
        with site.forgotten(port):
            yield 1 + 20 * fault.chance


def new_address(fault: Fault, stage: Stage) -> Steps:
    stage.site.move()
    yield 6


def stall(fault: Fault, stage: Stage) -> Steps:
    with stage.site.stalled():
        yield 0.5 + 3 * fault.chance


def reload_ingress(_: Fault, stage: Stage) -> Steps:
    stage.deployment.ingress.signal(signal.SIGHUP)
    yield 2


def restart_ingress(fault: Fault, stage: Stage) -> Steps:
    stage.deployment.ingress.close()
    yield 3 * fault.chance
    stage.deployment.ingress.start()


def kill_agent(fault: Fault, stage: Stage) -> Steps:
    stage.agent.kill()
    yield 3 * fault.chance
    stage.agent.start()


def node_fault(fault: Fault, stage: Stage) -> Steps:
    node = random.Random(fault.chance).choice(stage.deployment.nodes)
    network = stage.deployment.network
    begin, end = {
        "kill_node": (node.kill, node.start),
        "restart_node": (node.stop, node.start),
        "power_loss": (node.power_off, node.power_on),
        "freeze_node": (node.freeze, node.thaw),
        "partition": (lambda: network.cut(node.number), lambda: network.heal(node.number)),
    }[fault.name]
    begin()
    yield 1 + 12 * fault.chance
    end()


@dataclasses.dataclass
class Kind:
    """Faults of one `group` keep a distance, so that their outages do not add up to the 10 s of a cut tunnel."""

    steps: Callable[[Fault, Stage], Steps]
    weight: float
    group: str = ""


NODE_FAULTS = ("kill_node", "restart_node", "power_loss", "freeze_node", "partition")
KINDS = {
    "reset": Kind(reset, 10),
    "black_hole": Kind(black_hole, 4),
    "new_address": Kind(new_address, 2, "path"),
    "stall": Kind(stall, 2, "path"),
    "reload_ingress": Kind(reload_ingress, 2, "path"),
    "restart_ingress": Kind(restart_ingress, 2, "path"),
    "kill_agent": Kind(kill_agent, 0.4, "agent"),
    **{name: Kind(node_fault, 0.3, "node") for name in NODE_FAULTS},
}


def play(deployment: Deployment, agents: dict[str, Daemon], seed: int, seconds: float) -> list[Fault]:
    """Starts faults for this long, and returns when the last one is repaired."""
    dice, start = random.Random(seed), time.monotonic()
    faults: list[Fault] = []
    steps: list[tuple[float, int, Steps]] = []
    due = start
    while steps or due < start + seconds:
        is_step = bool(steps) and (steps[0][0] <= due or due >= start + seconds)
        time.sleep(max(0, (steps[0][0] if is_step else due) - time.monotonic()))
        now = time.monotonic()
        if is_step:
            _, index, rest = heapq.heappop(steps)
            if (delay := next(rest, None)) is None:
                faults[index].end = time.monotonic()
            else:
                heapq.heappush(steps, (time.monotonic() + delay, index, rest))
            continue

        [name] = dice.choices(list(KINDS), [kind.weight for kind in KINDS.values()])
        fault, group = Fault(name, dice.choice(SITES), dice.random(), now), KINDS[name].group
        due += dice.choice((0.2, 1, 2, 4, 8))
        if not any(group and KINDS[other.name].group == group and other.end + 6 > now for other in faults):
            stage = Stage(deployment, getattr(deployment, fault.site), agents[fault.site])
            heapq.heappush(steps, (now, len(faults), KINDS[name].steps(fault, stage)))
            faults.append(fault)
    return faults
