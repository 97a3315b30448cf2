# SPDX-License-Identifier: MIT
# A server with `secret_file`, and the commands that its operator runs beside it.

import json
import secrets
import signal

from peer.client import fetch

from .piko import Node
from .ports import free_port
from .tokens import bearer
from .usage import eventually

PORTS = {"proxy": "client", "upstream": "agent", "admin": "admin"}


def new_secret():
    return secrets.token_hex(32)


class PrivateServer:
    """`settings` is its server.yaml. Without `lines`, it has no `secret_file` yet."""

    def __init__(self, piko, name, *lines, join=None, flags=(), **settings):
        self.piko, self.flags, self.folder = piko, flags, piko.directory / name
        self.folder.mkdir()
        self.config, self.secret = self.folder / "server.yaml", self.folder / "secret"
        self.proxy, self.upstream, self.admin, self.gossip = (f"127.0.0.1:{free_port()}" for _ in range(4))
        gossip = {"bind_addr": self.gossip, **settings.pop("gossip", {})}
        self.settings = {"state_dir": str(self.folder / "state"), "grace_period": "2s", **settings}
        self.settings["cluster"] = {"gossip": gossip, "join": [join.gossip] if join else []}
        for port in PORTS:
            self.settings[port] = {"bind_addr": getattr(self, port), **settings.get(port, {})}
        self.settings["admin"]["hosts"] = ["example.com"]
        self.write(*lines)
        self.start()

    def write(self, *lines):
        """Replaces the secret as Kubernetes does: a link then leads to a new file."""
        if lines:
            target, link = self.folder / f"data-{secrets.token_hex(4)}", self.folder / "link"
            target.write_text("".join(f"{line}\n" for line in lines))
            link.symlink_to(target)
            link.replace(self.secret)
            self.settings["secret_file"] = str(self.secret)
        text = json.dumps(self.settings)
        if not self.config.exists() or self.config.read_text() != text:
            self.config.write_text(text)

    def start(self):
        self.node = self.piko.start(Node, "server", self.piko.looped("server", "--config.path", self.config, *self.flags),
                                    env={"STATE_DIRECTORY": ""})
        self.node.proxy, self.node.upstream, self.node.admin = self.proxy, self.upstream, self.admin
        self.piko.until(self.node, lambda: self.node.ready)

    def restart(self):
        self.node.stop()
        self.write()
        self.start()

    def reload(self, *lines):
        """Returns the error, or None."""

        def outcomes():
            messages = ("configuration read again", "configuration not changed")
            return [line for line in self.node.lines() if line["msg"] in messages]

        before = len(outcomes())
        self.write(*lines)
        if "--config.watch" not in self.flags:
            self.node.signal(signal.SIGHUP)
        return eventually(lambda: outcomes()[before:])[0].get("error")

    def run(self, *words, **options):
        done = self.piko.run(*words, "--config.path", self.config, timeout=30, **options)
        assert done.child.returncode == 0, done.log + done.out
        return done.out.strip()

    def status(self, *words):
        return json.loads(self.run("server", "status", *words, "-o", "json"))

    def token(self, *words):
        return self.run("token", *words)

    def agent(self, kind, endpoint, addr, token, *flags):
        """A connected agent; `file` has its token."""
        file = self.folder / f"{secrets.token_hex(4)}.token"
        file.write_text(token)
        agent = self.piko.agent(kind, self.node.upstream_url, endpoint, addr, "--connect.token-file", file, *flags)
        agent.file = file
        agent.endpoint = agent.wait_line(lambda line: line["msg"] == "connected to server")["endpoint_id"]
        return agent

    def accepts(self, token):
        """The ports that accept a token, or a request without one."""
        paths = {"proxy": "/", "upstream": "/piko/v1/upstream/unused", "admin": "/metrics"}
        headers = [bearer(token, "authorization")] if token else []
        answers = {port: fetch(getattr(self, port), "unused", path, headers=headers) for port, path in paths.items()}
        # No agent serves the endpoint, and the request is no upgrade.
        accepted = {"proxy": (502,), "upstream": (400, 426), "admin": (200,)}
        assert all(answer.status in (401, *accepted[port]) for port, answer in answers.items()), answers
        return [port for port, answer in answers.items() if answer.status != 401]
