# SPDX-License-Identifier: MIT
# Several agents in the office for the same web service and the same PostgreSQL, and a firewall that can block each.

import collections
import concurrent.futures
import contextlib
import secrets
import subprocess
import time

from harness.piko import listening
from harness.real import postgres_tools
from harness.tokens import bearer
from harness.usage import eventually
from peer.client import Client

from ..place import run
from .deployment import INGRESS
from .network import DOMAIN

WEB, DATABASE, PORT = "web-replicas", "db-replicas", 5433


class Replicas:
    """Each agent dials the services at an address of its own. A listener is an agent's number and an endpoint."""

    def __init__(self, deployment, count):
        self.deployment, self.token = deployment, deployment.issue("client", "*")
        office, laptop = deployment.office, deployment.laptop
        self.iptables("-t", "nat", "-A", "OUTPUT", "-d", "127.0.1.0/24", "-j", "DNAT", "--to", "127.0.0.1")

        self.agents = []
        for number in range(count):
            listeners = [
                {"endpoint_id": WEB, "addr": f"127.0.1.{number}:{office.service.ports[0]}"},
                {"endpoint_id": DATABASE, "addr": f"127.0.1.{number}:{deployment.database.port}", "protocol": "tcp"},
            ]
            config = {"connect": {"token": deployment.issue("agent", f"{WEB},{DATABASE}")}, "listeners": listeners}
            env = {"HTTPS_PROXY": deployment.proxy.url, "NO_PROXY": ""}
            self.agents.append(deployment.start_daemon(office, f"replica-{number}", "agent", config, env))
        for name in (WEB, DATABASE):
            eventually(lambda name=name: sum(node.endpoints().get(name, 0) for node in deployment.nodes) == 2 * count, 90)
        deployment.settle()

        ports = [{"addr": f"127.0.0.1:{PORT}", "endpoint_id": DATABASE}]
        deployment.start_daemon(laptop, "replicas", "forward", {"ports": ports}, deployment.user.env)
        with laptop.entered():
            eventually(lambda: listening(ports[0]["addr"]))

    def iptables(self, *words):
        run(*self.deployment.office.prefix, "iptables", *words)

    @contextlib.contextmanager
    def blocked(self, numbers):
        rules = [("INPUT", "-m", "conntrack", "--ctorigdst", f"127.0.1.{number}", "-j", "DROP") for number in numbers]
        for rule in rules:
            self.iptables("-A", *rule)
        # A POST that is written to a pooled connection cannot be replayed. It takes none that is older than 1 s.
        time.sleep(1.2)
        yield
        for rule in rules:
            self.iptables("-D", *rule)

    def count_lines(self, matches):
        return collections.Counter(
            (number, line.get("endpoint_id", WEB))
            for number, agent in enumerate(self.agents) for line in agent.process.lines() if matches(line))

    def uses(self):
        return self.count_lines(lambda line: line["msg"] in ("request", "session started"))

    def timeouts(self):
        return self.count_lines(lambda line: line["msg"] == "service not reached")

    def bypassed(self):
        """The listeners that the forward does not reach now, because its node prefers its own agents.

        The forward can change its node: a node sends GoAway if only its other loops have healthy agents."""

        def lines(daemon, message):
            wanted = {"msg": message, "endpoint_id": DATABASE}.items()
            return [line for line in daemon.process.lines() if wanted <= line.items()]

        _, entry = max((line["ts"], node.name) for node in self.deployment.nodes for line in lines(node, "connected"))
        remote = {
            (number, DATABASE) for number, agent in enumerate(self.agents)
            if all(line["node_id"] != entry for line in lines(agent, "connected to server"))}
        return remote if len(remote) < len(self.agents) else set()

    def call(self, kind):
        begin, name = time.monotonic(), secrets.token_hex(8)
        if kind == "psql":
            psql = [postgres_tools() / "psql", f"postgres://postgres@127.0.0.1:{PORT}", "-Atc", f"select '{name}'"]
            answer = subprocess.check_output([*self.deployment.laptop.prefix, *psql], timeout=60).strip()
        else:
            with Client(INGRESS, timeout=60) as client:
                headers, body = [bearer(self.token), ("x-id", name)], f"{name} ".encode() if kind == "POST" else None
                answer = client.request(WEB, "/", kind, headers, body, host=f"{WEB}.{DOMAIN}").response().body
        assert answer == name.encode()
        return time.monotonic() - begin

    def burst(self):
        """Makes 36 calls at once, which must all succeed. Returns the seconds of the slowest."""
        with concurrent.futures.ThreadPoolExecutor(36) as clients:
            return max(clients.map(self.call, ["GET", "POST", "psql"] * 12))
