# SPDX-License-Identifier: MIT
# Clients that keep sending requests without reading the responses: they use little memory, whether the service, the
# server itself or the admin port answers, and are disconnected in time. Clients that read later get every response, in
# order.

import threading

import pytest

from harness.tokens import SECRET
from harness.usage import allocated, eventually, sockets
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service

MEBI = 1 << 20
MOST = 12 * MEBI  # buffered requests and queued responses, with some tolerance


def flood(addr, endpoint, target="/", most=48 * MEBI):
    """Sends requests until none is accepted for two seconds; returns the client and the number of bytes sent."""
    client = Client(addr, timeout=2)
    block = f"GET {target} HTTP/1.1\r\nHost: a.b\r\nX-Piko-Endpoint: {endpoint}\r\n\r\n".encode() * 500
    sent = 0
    try:
        while sent < most:
            client.send(block)
            sent += len(block)
    except OSError:
        pass
    return client, sent


def small(conn, head):
    conn.reply(200, b"x" * 8000)


KINDS = {
    "an answer of the service": ([], "web"),
    "no such endpoint": ([], "nobody"),
    "beyond the rate": (["--proxy.limits.requests-per-second-per-ip", "5"], "web"),
    "no token": (["--proxy.auth.hmac-secret-key", SECRET, "--proxy.auth.audience", "others"], "web"),
}


@pytest.mark.slow
@pytest.mark.timeout(120)
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[] if kind == "an answer of the service" else pytest.mark.long) for kind in KINDS]
)
def test_a_client_that_never_reads_uses_little_memory_and_is_disconnected(piko, kind):
    flags, endpoint = KINDS[kind]
    with Service(small, record=False) as service:
        node = piko.server("--proxy.http.idle-timeout", "3s", "--proxy.access-log.disable", *flags)
        agent = piko.agent("http", node, "web", service.addr, "--access-log.disable")
        fetch(node.proxy, endpoint)
        before, idle = [allocated(process.pid) for process in (node, agent)], sockets(node.pid)
        clients = [flood(node.proxy, endpoint) for _ in range(3)]
        assert all(sent < 48 * MEBI for _, sent in clients), "everything was taken"
        grown = [allocated(process.pid) - then for process, then in zip((node, agent), before)]
        assert max(grown) < MOST, grown
        if endpoint == "nobody":
            eventually(
                lambda: sockets(node.pid) <= idle, 60, "the clients' end"
            )  # the idle timeout, and 30 s for a queue to make progress
        for client, _ in clients:
            client.close()
        node.lines()


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_an_admin_client_that_never_reads_uses_little_memory(piko):
    node = piko.server()
    before = allocated(node.pid)
    clients = [flood(node.admin, "", "/health") for _ in range(3)]
    assert all(sent < 48 * MEBI for _, sent in clients), "everything was taken"
    assert allocated(node.pid) - before < MOST
    assert node.ask("/health").status == 200
    for client, _ in clients:
        client.close()


@pytest.mark.slow
@pytest.mark.parametrize("ends", [False, True], ids=["goes on", "half closes"])
def test_responses_read_late_arrive_complete_and_in_order(piko, ends):
    """About 16 MiB of responses: more than fits into the buffers."""
    with Service(lambda conn, head: conn.reply(200, head.target * 500), record=False) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy, timeout=20) as client:
            def ask():
                for number in range(3000):
                    client.request("web", f"/{number:09}")
                if ends:
                    client.wire.shut()
            asking = threading.Thread(target=ask)
            asking.start()
            asking.join(3)  # until it is blocked or has sent everything
            for number in range(3000):
                assert client.response().body == f"/{number:09}".encode() * 500
            asking.join()
            if ends:
                assert client.ends() == "end"
            else:
                assert client.request("web", "/last").response().status == 200


@pytest.mark.parametrize("by", ["the node", "the agent"])
def test_interim_responses_are_limited_to_the_size_of_one_head(piko, by):
    """However many there are: they are queued for a client that does not read."""
    early = b"HTTP/1.1 103 Early Hints\r\nLink: " + b"l" * 900_000 + b"\r\n\r\n"

    def hint(conn, head):
        for _ in range(3):
            conn.send(early)
        conn.reply(200)

    node = piko.server()
    with Service(hint) as service, Client(node.proxy) as client:
        if by == "the agent":
            piko.agent("http", node, "web", service.addr)
        else:
            agent = FakeAgent(node.upstream, "web", hint)
            eventually(lambda: node.listeners("web") == 1)
        client.request("web")
        assert client.head().status == 103
        assert client.response().status == 502
        if by == "the node":
            agent.close()
