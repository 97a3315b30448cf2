# SPDX-License-Identifier: MIT
# Requests that wait for a response when an agent or a node loses its network. Each node and each agent runs in a
# network namespace of its own, so these tests need root.

import concurrent.futures
import threading
import time

import pytest
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply

from .nodes import Cluster
from .place import Namespaces

pytestmark = pytest.mark.namespaces
CLIENTS = 32
LIMIT = 7.0  # seconds from the loss of the network to the last response


@pytest.fixture
def place():
    """Three nodes, and two agents with their services."""
    place = Namespaces(5)
    try:
        yield place
    finally:
        place.close()


@pytest.fixture
def cluster(place, piko):
    cluster = Cluster(piko, place)
    cluster.start()
    return cluster


def hold(conn, head):
    conn.service.requests.put(head)
    conn.read_to_end()


def serve(piko, place, number, node, handler):
    """Starts an agent with one tunnel, and its service, in a namespace. Returns the service."""
    service = place.within(number, lambda: Service(handler))
    url = f"{piko.scheme}://{node.address('upstream')}"
    command = ["agent", "http", "web", service.addr, "--connect.url", url, "--connect.tunnels", "1", *piko.dialling]
    before = node.listeners("web")
    piko.start(PikoProcess, f"agent-{number}", piko.looped(*command), prefix=place.prefix(number))
    eventually(lambda: node.listeners("web") == before + 1, 10)
    return service


@pytest.mark.slow
@pytest.mark.parametrize("lost, first, second", [("agent", 0, 0), ("agent", 1, 2), ("node", 1, 2)])
def test_waiting_requests_go_another_way_when_a_network_is_lost(place, piko, cluster, lost, first, second):
    """The clients reach node 0. `first` and `second`: the nodes of both agents. The lost agent also has an idle tunnel to
    the second node, which does not know yet that it is dead."""
    slow = serve(piko, place, 3, cluster.members[first], hold)
    cluster.converge()
    proxy = cluster.members[0].address("proxy")
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as clients:
        answers = []
        for _ in range(CLIENTS):
            answers.append(clients.submit(lambda: (fetch(proxy, "web", timeout=60).body, time.monotonic())))
            slow.request()
        if lost == "agent":
            serve(piko, place, 3, cluster.members[second], hold)
        serve(piko, place, 4, cluster.members[second], reply())
        cluster.converge()
        cut = time.monotonic()
        place.vanish(3 if lost == "agent" else first)
        if lost == "node":
            place.cut(first)
        try:
            took = sorted(answer.result()[1] - cut for answer in answers)
        finally:
            place.appear(3 if lost == "agent" else first)
            place.heal(first)
            slow.close()  # ends the requests that the lost node still knows
            # A stop would wait until the agent's old connections have recovered, which can take TCP half a minute.
            for process in piko.processes:
                if process.name.endswith("agent-3"):
                    process.checked = True
                    process.kill()
    print(f"{lost} {first} {second}: {took[0]:.1f} to {took[-1]:.1f} s")
    assert all(answer.result()[0] == b"hello" for answer in answers)
    assert took[-1] < LIMIT


@pytest.mark.slow
def test_a_waiting_request_survives_the_outage_of_the_only_agent(place, piko, cluster):
    gate = threading.Event()

    def answer(conn, head):
        conn.service.requests.put(head)
        gate.wait(20)
        conn.reply(200, b"late")

    service = serve(piko, place, 3, cluster.members[1], answer)
    cluster.converge()
    with concurrent.futures.ThreadPoolExecutor() as clients:
        answers = [clients.submit(fetch, cluster.members[number].address("proxy"), "web", timeout=30)
                   for number in (0, 1)]
        for _ in answers:
            service.request()
        place.vanish(3)
        eventually(lambda: cluster.members[1].listeners("web") == 0, 7, "the node to notice")
        gate.set()
        place.appear(3)
        assert [answer.result().body for answer in answers] == [b"late"] * 2
    assert service.requests.qsize() <= 2, "if the agent's new tunnel comes first, each GET is sent once more"
