# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_routing.py that other tests use, too.

import signal
import threading
import time

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from peer.client import Client
from peer.service import Service, reply

KEY = "0b" * 32
KEYS = ["--cluster.gossip.keys", KEY]


def proof(node):
    """The header with which another node that has the key proves to `node` that it is a member."""
    node_id = next(item["id"] for item in node.nodes if item["proxy_addr"] == node.proxy)
    return "x-piko-member", HKDF(hashes.SHA256(), 16, node_id.encode(), b"piko member").derive(bytes.fromhex(KEY)).hex()


def knows(node, endpoints):
    """A condition: the node knows this number of (node, endpoint) pairs."""
    return lambda: sum(item["endpoints"] for item in node.nodes) == endpoints


def node_id(front, other):
    return next(item["id"] for item in front.nodes if item["proxy_addr"] == other.proxy)


@pytest.fixture
def pair(piko, service):
    """Two nodes: `front` has no tunnel, `home` has the only tunnel to the service."""
    front, home = piko.servers(2, KEYS)
    piko.agent("http", home, "web", service.addr)
    return front, home


@pytest.fixture
def three(piko):
    """A front node without tunnels, and two nodes with one tunnel each. Their services answer "0" and "1"."""
    front = piko.server()
    others = [piko.server("--cluster.join", front.gossip) for _ in range(2)]
    services = [Service(reply(body=b"%d" % n)) for n in range(2)]
    agents = [piko.agent("http", node, "web", service.addr) for node, service in zip(others, services)]
    yield front, others, services, agents
    for service in services:
        service.close()


def check_the_other_answers_while_one_stands_still(front, frozen, limit):
    """Freezes one node and checks that 20 concurrent requests are all answered in time by the service "1"."""
    frozen.signal(signal.SIGSTOP)
    try:
        answers, started = [], time.monotonic()

        def one():
            with Client(front.proxy, 20) as client:
                answers.append(client.request("web").response().body)

        threads = [threading.Thread(target=one) for _ in range(20)]
        [thread.start() for thread in threads]
        [thread.join(20) for thread in threads]
        assert answers == [b"1"] * 20 and time.monotonic() - started < limit
    finally:
        frozen.signal(signal.SIGCONT)
