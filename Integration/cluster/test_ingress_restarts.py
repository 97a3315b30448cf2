# SPDX-License-Identifier: MIT
# Three nodes behind Traefik, as the chart runs them, but without Kubernetes. The load repeats nothing.

import concurrent.futures
import contextlib
import time

import pytest
from harness.ingresses import Ingress
from harness.usage import eventually
from peer.balancer import FakeBalancer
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


def test_requests_wait_at_a_node_that_has_found_only_itself_behind_the_join_address(piko, web, tmp_path):
    """The chart's join Service picks any pod, so a node can become ready alone while the others have the agent."""
    with Link(None) as join, concurrent.futures.ThreadPoolExecutor() as background:
        alone = piko.server(*FLAGS, "--cluster.join", join.addr, wait=False)
        join.behind = alone.gossip
        home = piko.server(*FLAGS)
        piko.agent("http", home, "web", web.web)
        piko.until(alone, lambda: alone.ready)
        assert alone.active == 1

        def pick_the_peer():
            eventually(lambda: alone.metric("piko_proxy_requests_in_flight") or "request failed" in alone.log)
            time.sleep(0.5)
            join.behind = home.gossip

        picked = background.submit(pick_the_peer)
        with lossless_traffic(tmp_path, alone):
            picked.result()
