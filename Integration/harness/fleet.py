# SPDX-License-Identifier: MIT
# Nodes whose keys a test changes, devices with real agents, and the requests that agents of earlier versions send.

import hashlib
import json
import pathlib
import signal
import time
from typing import Any

import jwt
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import reply
from peer.websocket import Refused

from .piko import Node, Piko
from .process import PikoProcess
from .tokens import bearer, token
from .usage import eventually

OLD, NEW, WRONG, OPERATOR = (hashlib.sha256(word).hexdigest() for word in (b"old", b"new", b"wrong", b"operator"))
DAY = 86400
Fields = list[tuple[str, str]]


def signed_with(*secrets: str) -> dict[str, Any]:
    """An `auth` section. A single secret uses the key that all versions know."""
    return {"auth": {"hmac_secret_keys": list(secrets)} if secrets[1:] else {"hmac_secret_key": secrets[0]}}


def device_key(secret: str = OLD, days: int = 3650) -> str:
    """What `piko token --device` prints."""
    now = int(time.time())
    return token({"iat": now, "exp": now + days * DAY, "piko": {"endpoints": [""], "device": "device-*"}}, secret)


def device_token(name: str, secret: str = OLD, age: int = 0) -> str:
    """The token that a device got `age` days ago."""
    made = int(time.time()) - age * DAY
    own = {"endpoints": [name, f"{name}-*"], "key": "token-aaaaaaaaaa"}
    return token({"sub": name, "iat": made, "exp": made + 365 * DAY, "piko": own}, secret)


def claims(text: str) -> dict[str, Any]:
    return jwt.decode(text, options={"verify_signature": False})


def is_signed(text: str, secret: str) -> bool:
    try:
        return bool(jwt.PyJWS().decode(text, secret, ["HS256"]))
    except jwt.InvalidSignatureError:
        return False


def reload(process: PikoProcess) -> None:
    def answers() -> list[str]:
        return [line["msg"] for line in process.lines() if line["msg"].startswith("configuration ")]

    before = len(answers())
    process.signal(signal.SIGHUP)
    assert eventually(lambda: answers()[before:])[0] == "configuration read again", process.log[-2000:]


class Server:
    """A node with a configuration file and a `state_dir` of its own. `sections` are those of the file."""

    def __init__(self, piko: Piko, name: str, peer: "Server | None" = None, env: dict[str, str] | None = None,
                 has_state: bool = True, **sections: Any) -> None:
        self.piko, self.env, self.has_state = piko, env, has_state
        piko.tokens = None
        self.file, self.state = piko.directory / f"{name}.yaml", piko.directory / f"{name}-state"
        self.sections = {
            "upstream": signed_with(OLD), "admin": signed_with(OPERATOR), "cluster": {"gossip": {"keys": ["0b" * 32]}},
            **sections,
        }
        self.start(peer)

    def start(self, peer: "Server | None" = None) -> None:
        self.file.write_text(json.dumps(self.sections))
        join = ["--cluster.join", peer.node.gossip] if peer else []
        state = ["--state-dir", self.state] if self.has_state else []
        flags = ["--config.path", self.file, *state, "--grace-period", "2s", *join]
        self.node: Node = self.piko.server(*flags, env={"STATE_DIRECTORY": "", **(self.env or {})})
        if peer:
            eventually(lambda: all(len(server.active) > 1 for server in (self, peer)))

    def configure(self, **sections: Any) -> None:
        self.sections.update(sections)
        self.file.write_text(json.dumps(self.sections))
        reload(self.node)

    def page(self, path: str) -> Any:
        return json.loads(self.node.ask(path, [bearer(token({}, OPERATOR))]).body)

    def order(self, method: str, path: str) -> tuple[int, Any]:
        """Sends a request to the admin port, with a token that permits it."""
        scope = {"piko": {"endpoints": [], "scope": "tenants"}} if path.startswith("/tenants") else {}
        answer = fetch(self.node.admin, "admin", path, method, [bearer(token(scope, OPERATOR))], b"", 30)
        return answer.status, json.loads(answer.body)

    def command(self, *words: str) -> PikoProcess:
        """Runs `piko server …` against this node."""
        ended = self.piko.run("server", *words, "--server.url", self.node.admin_url, "--server.token",
                              token({}, OPERATOR))
        assert ended.child.returncode == 0, ended.log
        return ended

    @property
    def active(self) -> list[str]:
        return [node["id"] for node in self.page("/status/cluster/nodes") if node["status"] == "active"]

    @property
    def old_keys(self) -> set[str]:
        """The agents that depend on an old key."""
        return {row["name"] for row in self.page("/status/agents") if row.get("old_key")}

    def serves(self, endpoint: str) -> bool:
        return any(row["endpoint_id"] == endpoint and row["since"] for row in self.page("/status/agents"))

    def routable_endpoints(self) -> set[str]:
        """The list of agents asks all peers, so it is ahead of the gossip that routing uses."""
        nodes = [self.page(f"/status/cluster/nodes/{node['id']}") for node in self.page("/status/cluster/nodes")]
        return {endpoint for node in nodes for endpoint in node["endpoints"] or ()}

    def ask(self, held: str, **fields: str) -> tuple[int, dict[str, str]]:
        """Asks for a device's token. `fields` get the prefix `x-piko-`."""
        answer = fetch(self.node.upstream, "none", "/piko/v1/token", "POST", headers(held, fields), body=b"")
        return answer.status, json.loads(answer.body)

    def tunnel(self, held: str, endpoint: str = "", **fields: str) -> FakeAgent:
        endpoint = endpoint or claims(held)["sub"]
        return FakeAgent(self.node.upstream, endpoint, reply(), headers=headers(held, fields))

    def dial(self, held: str, endpoint: str = "", **fields: str) -> int:
        """Opens a tunnel and closes it again. Returns the status."""
        try:
            self.tunnel(held, endpoint, **fields).close()
        except Refused as refused:
            return refused.message.status
        return 101


def headers(held: str, fields: dict[str, str]) -> Fields:
    own = [(f"x-piko-{name.replace('_', '-')}", value) for name, value in fields.items()]
    return [bearer(held, "authorization"), ("User-Agent", "piko/1"), *own]


class Device:
    """A real agent with a folder of its own. Without storage, it has a `connect.device_id` and cannot write."""

    def __init__(self, piko: Piko, label: str, key: str, service: str, has_storage: bool = True) -> None:
        self.piko, self.service = piko, service
        self.file = pathlib.Path(piko.directory) / label / "key"
        self.own = self.file.with_name("key.device")
        self.file.parent.mkdir()
        self.file.write_text(key)
        self.flags = ["--connect.token-file", str(self.file)]
        self.agents: list[PikoProcess] = []
        if not has_storage:
            # A folder in the place of the temporary file also stops root from writing.
            self.file.with_name(".key.device.new").mkdir()
            self.flags += ["--connect.device-id", hashlib.sha256(label.encode()).hexdigest()]

    def start(self, url: str, *flags: str) -> "Device":
        self.agents.append(self.piko.agent("http", url, "device-*", self.service, *self.flags, *flags, wait=False))
        return self

    def stop(self) -> None:
        self.agents[-1].stop()

    def connected(self, timeout: float = 30) -> str:
        """Waits for the first tunnel of the running agent, and returns its endpoint."""
        return self.agents[-1].wait_line(lambda line: line["msg"] == "connected to server", timeout)["endpoint_id"]

    @property
    def names(self) -> set[str]:
        """All names that it has had."""
        lines = [line for agent in self.agents for line in agent.lines()]
        renamed = {line["name"] for line in lines if line["msg"] == "this device has another name now"}
        return renamed | {line["endpoint_id"] for line in lines if line["msg"] == "connected to server"}

    @property
    def token(self) -> str:
        return self.own.read_text().split()[0]
