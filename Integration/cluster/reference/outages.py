# SPDX-License-Identifier: MIT
# Faults of the reference deployment that last for a `with` block, and an observer of what the nodes say about them.

import concurrent.futures
import contextlib
import json
import re
import signal
import time

from harness.background import Background
from harness.tokens import bearer, token
from peer.client import Client
from peer.wire import Ended

from .deployment import INGRESS
from .network import DOMAIN

# A starting node refuses admin tokens until it has its peers' revocations.
STARTING = {"error": "tenants not read yet"}


class Observer(Background):
    """Sets `notify.url`. Twice a second, it sends a request to `web` and reads the lists of the running nodes."""

    def __init__(self, deployment, chat):
        super().__init__()
        self.deployment, self.chat = deployment, chat
        self.lists, self.longest, self.critical = {}, [], []
        self.headers = [bearer(deployment.issue("client", "*")), ("x-id", "observer")]
        url = f"http://{deployment.network.HUB}:{chat.port}/"
        for node in deployment.nodes:
            node.config.write_text(f"{node.config.read_text()}notify: {{url: '{url}'}}\n")
            node.reload()

    def run(self):
        with concurrent.futures.ThreadPoolExecutor(8) as clients:
            while not self.stopped.wait(0.5):
                clients.submit(self.request)
                for node in self.deployment.nodes:
                    self.read(node)

    def request(self):
        with contextlib.suppress(Ended, OSError, AssertionError), Client(INGRESS, timeout=3) as client:
            client.request("web", headers=self.headers, host=f"web.{DOMAIN}").response()

    def read(self, node):
        try:
            page = json.loads(node.process.ask("/status/problems").body)
        except (Ended, OSError):
            page = None
        if page in (None, STARTING):
            self.lists.pop(node.id, None)
            return
        assert "problems" in page, page
        entries = page["problems"]
        self.lists[node.id] = entries
        self.longest = max(self.longest, entries, key=len)
        self.critical += [entry for entry in entries if entry["level"] == "now"]

    @property
    def states(self):
        return [message["state"] for _, message in self.chat.told]

    def names(self, pattern, level):
        """Whether two nodes list the problem. The third may be the faulty one. An empty `level` matches both."""
        found = [
            any(re.match(pattern, entry["problem"]) and level in ("", entry["level"]) for entry in entries)
            for entries in list(self.lists.values())
        ]
        return sum(found) >= 2

    def is_quiet(self):
        return list(self.lists.values()) == [[]] * len(self.deployment.nodes)


class Repeater(Background):
    def __init__(self, action, seconds):
        super().__init__()
        self.action, self.seconds = action, seconds

    def run(self):
        self.action()
        while not self.stopped.wait(self.seconds):
            self.action()


@contextlib.contextmanager
def hanging_service(deployment):
    program = deployment.office.service.program
    program.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        program.signal(signal.SIGCONT)


@contextlib.contextmanager
def dead_agent(deployment):
    deployment.agent.kill()
    yield
    deployment.agent.start()


@contextlib.contextmanager
def refused_agent(deployment):
    file = deployment.office.directory / "token"
    right = file.read_text()
    file.write_text(token())
    deployment.agent.restart()
    yield
    file.write_text(right)


def crashing(what):
    """The agent, or the node that sends the messages, is killed every 10 s."""

    @contextlib.contextmanager
    def outage(deployment):
        daemon = deployment.agent if what == "agent" else deployment.nodes[0]
        # A process ends with the thread that has started it.
        launcher = deployment.cleanup.enter_context(concurrent.futures.ThreadPoolExecutor(1))

        def crash():
            daemon.kill()
            time.sleep(1)
            launcher.submit(daemon.start).result()

        with Repeater(crash, 9):
            yield

    return outage


def cut_tunnels(deployment):
    def cut():
        for node in deployment.nodes:
            deployment.ingress.ask(f"shutdown sessions server agents/{node.id}")

    return Repeater(cut, 10)


def other_setting(old, new):
    @contextlib.contextmanager
    def outage(deployment):
        node = deployment.nodes[-1]
        right = node.config.read_text()
        node.config.write_text(right.replace(old, new))
        node.reload()
        yield
        node.config.write_text(right)
        node.reload()

    return outage


def revoke_agent(deployment):
    file, admin = deployment.office.directory / "token", deployment.production.token("admin")
    done = deployment.run("server", "revoke", "--token-file", file, "--server.token", admin)
    assert done.returncode == 0, done.stderr
