# SPDX-License-Identifier: MIT
# Three nodes with 200 tenants rotate their secret twice and restart, and no customer acts.

import collections
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import builds, older
from harness.private import PrivateServer, new_secret
from harness.tenants import Backend
from harness.tokens import bearer, derived, token
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.client import fetch

WHY = "the test writes the file"
pytestmark = [
    pytest.mark.long, pytest.mark.builds, pytest.mark.timeout(2400), pytest.mark.plain(WHY), pytest.mark.tokenless(WHY),
]
SECRETS = [new_secret() for _ in range(3)]


class Client:
    """Requests each tenant in turn, at the nodes that a load balancer would use."""

    def __init__(self, servers):
        self.lock, self.is_over, self.statuses = threading.Lock(), threading.Event(), collections.Counter()
        self.use(servers, SECRETS[0])

    def use(self, servers, secret):
        with self.lock:
            self.servers, self.token = itertools.cycle(servers), token({"sub": "backend"}, derived(secret, "proxy"))

    def get(self, name):
        with self.lock:
            return fetch(next(self.servers).proxy, name, headers=[bearer(self.token)], timeout=30).status

    def run(self, names):
        for name in itertools.cycle(names):
            if self.is_over.wait(0.01):
                return
            self.statuses[self.get(name)] += 1


def rotate(servers, client, old, new):
    def roll_out(*lines):
        assert [server.reload(*lines) for server in servers] == [None] * 3

    roll_out(old, new)
    roll_out(new, old)
    client.use(servers, new)
    result = json.loads(servers[1].run("server", "tenant", "keep-tokens", "-o", "json"))
    assert (len(result["kept"]), result["uncovered"], result["warnings"]) == (200, [], [])
    assert [row for row in servers[2].status("secrets")["old"] if row["kind"] == "agent"] == []
    roll_out(new)


def test_200_tenants_keep_their_tokens_through_two_rotations_and_a_restart(piko, service):
    def start(name):
        prefix = earlier if int(name[1:]) % 4 == 0 else ()
        flags = ["--connect.token", held[name], "--engine.loops", "1"]
        return piko.agent("http", f"http://{balancer.addr}", name, service.addr, *flags, prefix=prefix)

    def await_tunnels(endpoints):
        def counts():
            return collections.Counter(row["endpoint_id"] for row in servers[0].status("agents", "--all") if row["since"])

        eventually(lambda: counts() >= collections.Counter(endpoints * 2), 120, "two tunnels of each agent")

    earlier = older.prefix(builds.previous_release())
    servers = [PrivateServer(piko, "one", SECRETS[0], grace_period="30s")]
    backend = Backend(servers[0].node, servers[0].token("admin"))
    held = {name: backend.add(name) for name in (f"t{number}" for number in range(200))}
    servers += [PrivateServer(piko, name, SECRETS[0], join=servers[0], grace_period="30s") for name in ("two", "three")]
    offline, online, client = list(held)[:20], list(held)[20:], Client(servers)

    with FakeBalancer(*(server.upstream for server in servers)) as balancer, ThreadPoolExecutor() as pool:
        agents = {name: start(name) for name in held}
        await_tunnels(list(held))
        list(pool.map(lambda name: agents.pop(name).stop(), offline))
        load, began = pool.submit(client.run, online), time.monotonic()
        try:
            for old, new in itertools.pairwise(SECRETS):
                rotate(servers, client, old, new)
            rotated = time.monotonic() - began
            for server in servers:
                others = [other for other in servers if other is not server]
                client.use(others, SECRETS[2])
                server.settings["cluster"]["join"] = [others[0].gossip]
                server.restart()
                await_tunnels(online)
        finally:
            client.is_over.set()
        load.result()
        print(f"two rotations: {rotated:.1f} s; with restarts: {time.monotonic() - began:.1f} s; {client.statuses}")
        assert set(client.statuses) == {200} and rotated < 600

        agents.update({name: start(name) for name in offline})
        await_tunnels(list(held))
        assert {client.get(name) for name in held} == {200}
        assert "token_ends" not in [row["kind"] for row in servers[0].status("problems")]
        claims = {"sub": "t0", "piko": {"endpoints": [], "tenant": "t0", "generation": 0, "nonce": "new"}}
        for server, secret in itertools.product(servers, SECRETS):
            assert server.accepts(token(claims, derived(secret, "upstream"))) == ["upstream"] * (secret == SECRETS[2])
        list(pool.map(lambda agent: agent.stop(), agents.values()))
