# SPDX-License-Identifier: MIT
# The admin port answers health checks whatever others do to the node: while its own connections are used up, and while
# clients hold all file descriptors.

import contextlib

import pytest
from harness.usage import eventually
from peer.client import Client, fetch
from peer.wire import Ended

SHORTAGE = "no file descriptors left: refused new connections"


class Monitor:
    """Asks again and again on one connection, and opens a new one only after the node has said that it closes it."""

    def __init__(self, node):
        self.node = node
        self.client = None

    def ask(self, page="/ready"):
        self.client = self.client or Client(self.node.admin)
        answer = self.client.request("admin", page).response()
        if answer.get("connection") == b"close":
            self.close()
        return answer.status

    def close(self):
        if self.client:
            self.client.close()
        self.client = None


@pytest.mark.plain("the slow clients have 10 s for their heads, too little for hundreds of handshakes of the others")
def test_a_health_check_is_answered_beside_300_busy_connections_of_its_address(piko):
    node = piko.server()
    monitors = [Monitor(node) for _ in range(300)]
    assert {monitor.ask() for monitor in monitors} == {200}
    # These have connected, and send their requests only after everybody else has got another answer.
    slow = [Client(node.admin) for _ in range(40)]
    assert {monitor.ask() for monitor in monitors} == {200}
    assert {fetch(node.admin, "admin", "/health").status for _ in range(40)} == {200}
    assert {client.request("admin", "/health").response().status for client in slow} == {200}
    assert {monitor.ask() for monitor in monitors} == {200}
    for each in [*monitors, *slow]:
        each.close()


def answer(client):
    """The status of the response to a request; "closed" if the connection closed without one."""
    try:
        return client.request("web").response().status
    except (Ended, OSError):
        return "closed"


def test_health_is_answered_while_clients_hold_all_file_descriptors(piko, service):
    # On a busy machine, 300 TLS handshakes outlast the default timeout of the first clients.
    node = piko.server("--proxy.http.read-header-timeout", "2m", descriptor_limit=200)
    piko.agent("http", node, "web", service.addr)
    held = []
    for _ in range(300):
        with contextlib.suppress(OSError):
            held.append(Client(node.proxy))
    answers = [answer(client) for client in held]
    assert answers.count(200) > 100 and 503 in answers and set(answers) <= {200, 503, "closed"}
    assert [node.ask(page).status for page in ("/health", "/ready", "/metrics") * 4] == [200] * 12
    piko.agent("http", node, "late", service.addr)
    assert [line["msg"] for line in node.lines()].count(SHORTAGE) == 1
    assert node.metric("piko_descriptors_exhausted_total") >= len(answers) - answers.count(200)
    for client in held:
        client.close()
    eventually(lambda: served(node), 15)


def served(node):
    with contextlib.suppress(Ended, OSError):
        return fetch(node.proxy, "late").status == 200


def test_health_is_answered_while_requests_hold_all_file_descriptors_of_an_agent_or_a_node(piko, held):
    """Each request needs a connection to the service, or to the node with the agent."""
    first, last = piko.servers(2, descriptor_limit=120)
    piko.agent("http", last, "web", held.addr)
    eventually(lambda: fetch(first.proxy, "web").status == 200)
    clients = []
    for _ in range(200):
        with contextlib.suppress(OSError):
            clients.append(Client(first.proxy))
            clients[-1].request("web", "/held", "POST", body=[b"x"])
    held.request()
    assert [node.ask("/health").status for node in (first, last) * 5] == [200] * 10
    held.gate.set()
    for client in clients:
        client.close()
