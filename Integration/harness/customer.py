# SPDX-License-Identifier: MIT
# An agent with a configuration file at a customer, and the vendor's servers, which ask clients for a token.
"""Helpers for the tests of the switch, the audit log and network listeners."""

import json
import secrets
import signal
from typing import Any

from peer.wire import Ended, Wire, connect

from .piko import Node, Piko
from .process import PikoProcess
from .tokens import SECRET, token
from .usage import eventually

AUTH = ("--proxy.auth.hmac-secret-key", SECRET)
ANN = token(sub="ann")
AS_ANN = ("--connect.token", ANN)
BEARER = ("x-piko-authorization", f"Bearer {ANN}")

Line = dict[str, Any]


def unique(name: str) -> str:
    """`piko agent disable` finds every agent of this machine, including those of other tests."""
    return f"{name}-{secrets.token_hex(4)}"


def mirror(conn: Wire) -> None:
    """A raw service that returns what it receives."""
    while data := conn.read_some():
        conn.send(data)


def echoes(wire: Wire) -> bool:
    try:
        wire.send(b"ping")
        return bool(wire.read_exact(4) == b"ping")
    except (Ended, ConnectionError):
        return False


def session(addr: str) -> Wire:
    """An open connection to a `mirror`."""
    wire = Wire(connect(addr))
    assert echoes(wire)
    return wire


def is_served(addr: str) -> bool:
    try:
        with Wire(connect(addr)) as wire:
            return echoes(wire)
    except ConnectionResetError:
        return False


class Customer:
    """`agent` is the running process, and `file` its configuration."""

    def __init__(self, piko: Piko, url: str, listeners: list[Line], **settings: Any) -> None:
        self.piko = piko
        self.settings = {**settings, "connect": {"url": url, **settings.get("connect", {})}}
        self.file = piko.directory / f"{unique('agent')}.yaml"
        self.switch = self.file.with_suffix(".yaml.switch")
        self.write(listeners)

    def write(self, listeners: list[Line]) -> None:
        self.listeners = listeners
        self.file.write_text(json.dumps({**self.settings, "listeners": listeners}))

    def start(self, *nodes: Node, **options: Any) -> "Customer":
        """Waits until each of the nodes has all endpoints."""
        command = self.piko.looped("agent", "start", "--config.path", self.file)
        self.agent = self.piko.start(PikoProcess, "agent", command, **options)
        names = {listener["endpoint_id"] for listener in self.listeners}
        for node in nodes:
            self.piko.until(self.agent, lambda node=node: names <= set(json.loads(node.ask(ENDPOINTS).body)))
            self.piko.spread(node, *names)
        return self

    def kill(self) -> None:
        self.agent.kill()
        self.agent.check()

    def reload(self, listeners: list[Line]) -> None:
        before = len(self.lines("configuration read again"))
        self.write(listeners)
        self.agent.signal(signal.SIGHUP)
        eventually(lambda: len(self.lines("configuration read again")) > before, what="the reload")

    def run(self, *words: object, **options: Any) -> PikoProcess:
        """Runs `piko agent WORDS` to its end."""
        process = self.piko.start(PikoProcess, "command", ["agent", *words], **options)
        process.checked = True
        process.wait(30)
        return process

    def set(self, *words: object) -> str:
        """Runs `piko agent enable` or `disable`, which must succeed."""
        done = self.run(*words)
        assert done.child.returncode == 0, done.log
        return str(done.out)

    def lines(self, message: str) -> list[Line]:
        return [line for line in self.agent.lines() if line["msg"] == message]

    def wait(self, message: str, count: int = 1) -> list[Line]:
        eventually(lambda: len(self.lines(message)) >= count, what=f"{count} lines '{message}'")
        return self.lines(message)


ENDPOINTS = "/status/upstream/endpoints"
