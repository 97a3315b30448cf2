# SPDX-License-Identifier: MIT
# Three nodes behind Traefik, as the chart runs them, but without Kubernetes. The load repeats nothing.

import contextlib
import time

import pytest
from harness.ingresses import Ingress
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.client import fetch
from peer.link import Link
from support.gossip_keys import OLD, keys

from .traffic import Load, Service, Streams

pytestmark = [pytest.mark.plain("the ingress ends TLS"), pytest.mark.tokenless("the streams have no token")]
FLAGS = [*keys(OLD), "--grace-period", "1s"]


@contextlib.contextmanager
def lossless_traffic(folder, node):
    """Requests, WebSockets and event streams through this node."""
    flags = ["--name", "web.example.com"]
    with contextlib.ExitStack() as stack:
        load = Load(folder, node.proxy, "web", 8, 4, flags=flags)
        stack.callback(load.kill)
        streams = []
        for kind in ("websocket", "events"):
            streams.append(Streams(folder, node.proxy, kind, 2, 0.1, flags=["--kind", kind, *flags]))
            stack.callback(streams[-1].kill)
        yield
        for program in (load, *streams):
            program.finish()

    requests, talks = load.result(), [talk for each in streams for talk in each.result().all]
    pause = max(requests.gap()[0], *(talk.longest for talk in talks))
    print(f"{len(requests)} requests and {len(talks)} streams, longest pause {pause:.1f} s")
    assert (requests.reasons(), {talk.how for talk in talks}) == ({}, {"alive"})


@pytest.fixture
def web(tmp_path):
    service = Service(tmp_path).start()
    yield service
    service.stop()
    assert not service.duplicates()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_30_restarts_of_traefik_lose_nothing(piko, authority, web, tmp_path):
    nodes = [piko.server(*FLAGS, "--cluster.node-id", "piko-0")]
    nodes += [piko.server(*FLAGS, "--cluster.node-id", f"piko-{n}", "--cluster.join", nodes[0].gossip) for n in (1, 2)]
    identity = authority.identity()

    with contextlib.ExitStack() as stack:
        pods = stack.enter_context(FakeBalancer(*(node.upstream for node in reversed(nodes))))

        def start_traefik(number):
            folder = tmp_path / f"ingress-{number}"
            folder.mkdir()
            return stack.enter_context(Ingress("traefik", folder, identity, pods.addr))

        traefik = start_traefik(0)
        address = stack.enter_context(Link(traefik.addr))
        agent = piko.agent("http", f"https://{address.addr}", "web", web.web, "--connect.tls.root-cas", authority.roots)
        eventually(lambda: sum(peer["upstreams"] for peer in nodes[0].nodes) == 2, 30, "two tunnels")

        with lossless_traffic(tmp_path, nodes[0]):
            for number in range(1, 31):
                old, traefik = traefik, start_traefik(number)
                address.behind = traefik.addr
                # Traefik keeps WebSockets until it exits, which would take 10 s.
                old.signal(15)
                time.sleep(0.3)
                old.kill()
                # Some restarts come while the agent still replaces its tunnels.
                time.sleep(number % 4)
        agent.stop()
    assert sum(line["msg"] == "upstream resumed" for node in nodes for line in node.lines()) >= 30


class ScriptedBalancer(Link):
    """Relays the next connections to the addresses in `picks`, and later ones to the last of them."""

    def __init__(self, *picks):
        super().__init__(None)
        self.picks = list(picks)

    def pick(self):
        with self.lock:
            if self.picks:
                self.behind = self.picks.pop(0)
            return self.behind


@pytest.mark.slow
def test_a_new_cluster_serves_although_the_join_address_leads_a_node_to_itself(piko, web, tmp_path):
    """The steps of k8s/test_tunnel_cuts.py. The chart's join Service picks any pod, also the one that dials."""
    one = piko.server(*FLAGS, "--cluster.node-id", "piko-1")
    two = piko.server(*FLAGS, "--cluster.node-id", "piko-2", "--cluster.join", one.gossip)
    with ScriptedBalancer() as join, ScriptedBalancer(one.upstream, two.upstream) as ingress:
        entry = piko.server(*FLAGS, "--cluster.node-id", "piko-0", "--cluster.join", join.addr, wait=False)
        join.behind = entry.gossip
        agent = piko.agent("http", f"http://{ingress.addr}", "web", web.web)
        piko.until(entry, lambda: entry.ready and two.listeners("web"))
        # A node cannot tell this from a cluster of one, where an unknown endpoint fails at once.
        assert entry.active == 1 and fetch(entry.proxy, "unknown", timeout=3).status == 502

        join.picks = [entry.gossip] * 3 + [one.gossip]
        time.sleep(4)
        with lossless_traffic(tmp_path, entry):
            # The agent replaces a tunnel that has resumed through another node, and logs no loss for it.
            ingress.picks = [entry.upstream] * 3 + [two.upstream]
            ingress.drop()
            eventually(lambda: entry.listeners("web"), what="a tunnel to piko-0")
            time.sleep(3)
            print([(line["msg"], line.get("node_id"), line["tunnels"]) for line in agent.lines() if "tunnels" in line])
        agent.stop()
