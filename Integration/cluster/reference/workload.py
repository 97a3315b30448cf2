# SPDX-License-Identifier: MIT
# The steady mixed load of the reference deployment, and what every run checks: failed requests, the longest pause,
# broken sessions, unauthorized requests that were admitted, and the output of `piko server status problems`.

import contextlib
import dataclasses
import itertools
import json
import signal
import time

from harness.background import Background
from harness.tokens import bearer, token
from peer.client import Client
from peer.http1 import head_bytes
from peer.websocket import UPGRADE
from peer.wire import Ended

from ..traffic import Load, Streams
from .deployment import INGRESS, PORTS
from .network import DOMAIN

# These sessions survive the loss of a node. A WebSocket or an event stream ends with the grace period of its node.
RESUMABLE = ("tcp", "postgres", "idle pool")


class Intruder(Background):
    """Sends requests that the ingress must refuse, as a client, a forward and an agent."""

    def __init__(self, deployment):
        super().__init__()
        sign = deployment.production.token
        others = {
            "no token": [],
            "a forged token": [bearer(token())],
            "an admin token": [bearer(sign("admin"))],
        }
        client = {
            **others,
            "an agent's token": [bearer(sign("upstream"))],
            "an expired token": [bearer(sign("proxy", exp=1))],
            "a token for another endpoint": [bearer(sign("proxy", piko={"endpoints": ["other"]}))],
        }
        outsider = {"a login outside the group": [deployment.log_in("bob").bearer]}
        agent = {**others, "a client's token": [bearer(sign("proxy"))]}
        self.attempts = [
            *((f"web.{DOMAIN}", "/", how, fields) for how, fields in client.items()),
            *((DOMAIN, "/_piko/v1/tcp/db-orders", how, UPGRADE + fields) for how, fields in (client | outsider).items()),
            *((DOMAIN, "/piko/v1/upstream/web", how, UPGRADE + fields) for how, fields in agent.items()),
        ]
        self.admitted, self.refused = [], set()

    def run(self):
        for host, path, how, fields in itertools.cycle(self.attempts):
            # A fault may break a request, but must not admit it.
            with contextlib.suppress(Ended, OSError), Client(INGRESS, timeout=2) as client:
                client.send(head_bytes(f"GET {path} HTTP/1.1", [("Host", host), ("x-id", "intruder"), *fields]))
                status = int(client.head().start.split()[1])
                if status in (401, 403):
                    self.refused.add((path, how))
                elif status < 300:
                    self.admitted.append(f"{path} with {how}")
            if self.stopped.wait(0.1):
                return


class Operator(Background):
    """Runs `piko server status problems` on one node after the other, and keeps each problem that it reports."""

    def __init__(self, deployment):
        super().__init__()
        self.deployment = deployment
        self.problems, self.answers = {}, 0

    def run(self):
        for node in itertools.cycle(self.deployment.nodes):
            self.ask(node)
            if self.stopped.wait(1):
                return

    def ask(self, node):
        admin = self.deployment.production.token("admin")
        done = self.deployment.run("server", "status", "problems", "--server.token", admin, "-o", "json", node=node)
        if done.stdout:
            self.answers += 1
            for entry in json.loads(done.stdout):
                self.problems[entry["kind"], entry.get("subject")] = entry


def lost(talks, stops):
    """The sessions that were cut before the grace period of a stop was over, and those that never came back."""
    last = {talk.stream: talk for talk in talks.all}.values()
    # A busy machine may deliver a cut seconds late.
    early = talks.early([(begin, grace, end + 5) for begin, grace, end in stops], slack=0.5)
    return list({*early, *(talk for talk in last if talk.how != "alive")})


@dataclasses.dataclass
class Outcome:
    """`failed`, `pauses` (seconds) and `broken` are by client."""

    requests: int
    failed: dict
    pauses: dict
    broken: dict
    admitted: list
    problems: list

    @property
    def pause(self):
        return max(self.pauses.values())

    @property
    def critical(self):
        return [entry["problem"] for entry in self.problems if entry["level"] == "now"]

    @property
    def figures(self):
        """For the results file."""
        return {
            "requests": self.requests,
            "failed": sum(map(len, self.failed.values())),
            "pause": self.pause,
            "broken": sum(map(len, self.broken.values())),
            "admitted": len(self.admitted),
            "failures": {name: sorted({request.outcome for request in failed}) for name, failed in self.failed.items()},
            "pauses": {name: round(pause, 2) for name, pause in self.pauses.items()},
            "broken_by_client": {name: [talk.how for talk in talks] for name, talks in self.broken.items()},
            "problems": [f"{entry['level']}: {entry['problem']}" for entry in self.problems],
        }


class Workload:
    """Runs from its creation until `finish`."""

    def __init__(self, deployment, download=1 << 20, pool=8):
        self.deployment = deployment
        self.loads, self.streams = {}, {}
        self.watchers = deployment.cleanup.enter_context(contextlib.ExitStack())
        self.intruder = self.watchers.enter_context(Intruder(deployment))
        self.operator = self.watchers.enter_context(Operator(deployment))
        self.token = deployment.issue("client", "*")
        device = deployment.device_name
        # The vendor's backend is close to the ingress, so the download fills the link of the office.
        self.load("download", INGRESS, 1, 10, f"--download={download}", *self.https("web"))
        self.load("backend", INGRESS, 4, 5, *self.https("web"))
        with deployment.laptop.entered():
            self.load("browser", INGRESS, 4, 2, *self.https(device))
            self.load("forward", PORTS["api"], 4, 2)
            self.stream("websocket", INGRESS, "websocket", 2, 0.1, *self.https("web"))
            self.stream("events", INGRESS, "events", 2, 0, *self.https(device))
            self.stream("tcp", PORTS["echo"], "tcp", 8, 0.2)
            self.stream("postgres", PORTS["db-orders"], "postgres", 2, 0.1)
            self.stream("idle pool", PORTS["db-orders"], "postgres", pool, 86_400)
            self.stream("udp", PORTS["udp"], "udp", 2, 0.1)
        self.begin = time.monotonic()

    def https(self, endpoint):
        return ["--name", f"{endpoint}.{DOMAIN}", "--roots", self.deployment.roots, "--token", self.token]

    def load(self, name, address, workers, rate, *flags):
        self.loads[name] = Load(self.deployment.directory, address, "api", workers, rate, name=name, flags=flags)
        self.deployment.cleanup.callback(self.loads[name].kill)

    def stream(self, name, address, kind, count, interval, *flags):
        directory, flags = self.deployment.directory, ["--kind", kind, "--until-alive", *flags]
        self.streams[name] = Streams(directory, address, name.replace(" ", "-"), count, interval, flags=flags)
        self.deployment.cleanup.callback(self.streams[name].kill)

    def finish(self):
        programs = [*self.loads.values(), *self.streams.values()]
        for program in programs:
            program.signal(signal.SIGTERM)
        for program in programs:
            assert program.wait(60) == 0 and not program.log, f"{program.name}: {program.log[-3000:]}"
        self.watchers.close()
        assert len(self.intruder.refused) + len(set(self.intruder.admitted)) >= len(self.intruder.attempts)
        assert self.operator.answers, "no node has reported its problems"
        requests = {name: load.result() for name, load in self.loads.items()}
        talks = {name: streams.result() for name, streams in self.streams.items()}
        stops = [stop for daemon in self.deployment.daemons for stop in daemon.stops]
        ends = [stop for daemon in set(self.deployment.daemons) - set(self.deployment.nodes) for stop in daemon.stops]
        broken = {name: lost(each, ends if name in RESUMABLE else stops) for name, each in talks.items()}
        for site in (self.deployment.office, self.deployment.plant):
            assert not site.service.duplicates(), "a service has received a POST twice"
        assert not any(each.wrong for each in talks.values()), "a session has received wrong data"
        return Outcome(
            requests=sum(map(len, requests.values())),
            failed={name: each.failed for name, each in requests.items() if each.failed},
            pauses={
                **{name: each.gap(self.begin)[0] for name, each in requests.items()},
                **{name: max(talk.longest for talk in each.all) for name, each in talks.items()},
            },
            broken={name: each for name, each in broken.items() if each},
            admitted=self.intruder.admitted,
            problems=list(self.operator.problems.values()),
        )
