# SPDX-License-Identifier: MIT
# Lasting faults of the reference deployment in which a node half works. Its peers take over, the list of problems names
# it, and both end with the fault. Each happens twice.

import concurrent.futures
import contextlib
import json
import secrets
import threading
import time

import pytest
from harness.disk import Disk
from harness.tokens import bearer, key_set, rsa_key, token
from harness.usage import eventually
from peer.client import Client
from peer.service import Service

from .place import run
from .reference.deployment import INGRESS
from .reference.network import DOMAIN

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.namespaces, pytest.mark.timeout(600)]


def post(held, addr=INGRESS, path="/", size=8000, timeout=5):
    """Returns the status and the seconds."""
    name, begin = secrets.token_hex(8), time.monotonic()
    with contextlib.suppress(OSError), Client(addr, timeout=timeout) as client:
        client.request("web", path, "POST", [bearer(held), ("x-id", name)], name.ljust(size).encode(), host=f"web.{DOMAIN}")
        return client.response().status, time.monotonic() - begin
    return None, timeout


def burst(held):
    """The statuses of 60 requests, and the seconds of the slowest."""
    with concurrent.futures.ThreadPoolExecutor(6) as clients:
        statuses, seconds = zip(*clients.map(post, [held] * 60), strict=True)
    return set(statuses), max(seconds)


def problems(node):
    return [entry["problem"] for entry in json.loads(node.process.ask("/status/problems").body)["problems"]]


def entry_and_home(deployment):
    """The node without a tunnel of `web`, and one of the two others."""
    return sorted(deployment.nodes, key=lambda node: "web" in node.endpoints())[:2]


@contextlib.contextmanager
def dropping(node, *match):
    run(*node.prefix, "iptables", "-w", "-A", "INPUT", *match, "-j", "DROP")
    yield
    run(*node.prefix, "iptables", "-w", "-D", "INPUT", *match, "-j", "DROP")


@pytest.mark.parametrize("match", ["-m length --length 1401:65535", "-p tcp --dport 8000"], ids=["large packets", "proxy port"])
def test_a_peer_comes_last_while_its_probes_fail(deployment, match):
    deployment = deployment()
    held, (entry, home) = deployment.issue("client", "*"), entry_and_home(deployment)
    forwarded = f'piko_upstreams_remote_requests_total{{node_id="{home.id}"}}'
    for _ in range(2):
        with dropping(home, "-s", deployment.network.between(entry.number), *match.split()):
            begin = time.monotonic()
            eventually(lambda: f"{entry.id} cannot forward requests to {home.id}." in problems(entry), 30)
            print(f"listed after {time.monotonic() - begin:.0f} s")
            before = entry.process.metric(forwarded)
            statuses, slowest = burst(held)
            assert (statuses, entry.process.metric(forwarded)) == ({200}, before) and slowest < 1
            assert all(node.process.ready for node in deployment.nodes)
        eventually(lambda: not problems(entry), 45)
        assert burst(held)[0] == {200} and entry.process.metric(forwarded) > before
    assert not any("/_piko/ready" in node.process.log for node in deployment.nodes)


def test_a_post_fails_if_its_connection_between_nodes_is_dropped_silently(deployment):
    deployment = deployment()
    held, (entry, _) = deployment.issue("client", "*"), entry_and_home(deployment)
    for _ in range(2):
        with concurrent.futures.ThreadPoolExecutor() as clients:
            # Such a body gets a connection of its own. The ingress could choose a node with a tunnel.
            call = clients.submit(post, held, entry.address("proxy"), "/wait/5", 100_000, 47)
            time.sleep(2)
            with dropping(entry, "-p", "tcp", "--sport", 8000):
                status, seconds = call.result()
        print(f"{status} after {seconds:.0f} s")
        assert status == 502 and burst(held)[0] == {200}
    assert post(held, entry.address("proxy"), "/wait/40", 100_000, 47)[0] == 200, "a slow service is no such fault"


def test_a_node_whose_log_hangs_steps_aside(deployment, tmp_path):
    deployment, disk = deployment(), Disk(tmp_path)
    node, peer, _ = deployment.nodes
    node.env |= disk.env
    # The node gets tunnels again when its peer restarts.
    for each in (node, peer):
        each.restart()
        deployment.settle()

    held = deployment.issue("client", "*")
    for waits_for_liveness in (True, False):
        with disk.hanging("log"):
            begin = time.monotonic()
            post(held, node.address("proxy"), timeout=1)
            time.sleep(5)
            assert node.process.ready
            eventually(lambda: not node.process.ready, 10)
            eventually(lambda: any(text.endswith(f"{node.id}.") for text in problems(peer)), 20)
            print(f"listed after {time.monotonic() - begin:.0f} s")
            time.sleep(5)
            assert burst(held)[0] == {200} and node.process.alive
            if waits_for_liveness:
                eventually(lambda: not node.process.alive, 60)
                assert 59 < time.monotonic() - begin < 65
        deployment.settle()
        eventually(lambda: not problems(peer) and node.process.alive, 75)


def test_a_node_that_restarts_while_the_key_set_hangs_gets_no_requests(deployment):
    deployment, key, responds = deployment(), rsa_key(), threading.Event()
    issuer = Service(lambda conn, _: responds.wait(60) and conn.reply(200, key_set(one=key)), host=deployment.network.HUB)
    deployment.cleanup.enter_context(issuer)
    responds.set()
    for node in deployment.nodes:
        node.command += ["--proxy.auth.jwks.endpoint", f"http://{issuer.addr}/", "--insecure"]
        node.restart()
        deployment.settle()

    held = token({"sub": "ann", "piko": {"endpoints": ["*"]}}, key, "RS256", "one")
    for node in deployment.nodes[:2]:
        responds.clear()
        node.stop()
        node.launch()
        time.sleep(36)
        assert not node.process.ready and burst(held)[0] == {200}
        responds.set()
        deployment.settle()
        assert post(held, node.address("proxy"))[0] == 200
