# SPDX-License-Identifier: MIT
# Agents that are away for a moment: requests wait for them.

import threading
import time

import pytest
from harness.durations import timed
from harness.load import Load
from harness.piko import Piko
from harness.process import PikoProcess
from harness.tokens import SECRET, token
from harness.usage import PATIENCE, eventually
from peer import http1
from peer.client import fetch
from peer.service import Connection, Service, reply
from peer.wire import Ended


def test_requests_wait_for_an_agent_that_restarts(piko: Piko, service: Service) -> None:
    one = piko.server("--cluster.node-id", "one")
    two = piko.server("--cluster.node-id", "two", "--cluster.join", one.gossip)
    piko.until(two, lambda: one.active == two.active == 2)
    agent = piko.agent("http", one, "shop", service.addr, "--connect.tunnels", "1")
    eventually(lambda: fetch(two.proxy, "shop").status == 200)
    agent.stop()
    answers: list[int] = []
    clients = [
        threading.Thread(target=lambda node=node: answers.append(fetch(node.proxy, "shop").status))
        for node in (one, two) * 3
    ]
    for client in clients:
        client.start()
    assert fetch(one.proxy, "unknown").status == 502
    assert not answers, "only requests for a known endpoint wait"
    piko.agent("http", two, "shop", service.addr)
    for client in clients:
        client.join()
    assert answers == [200] * 6


@timed(5)
def test_a_request_does_not_wait_forever(piko: Piko, service: Service, limit: float) -> None:
    server = piko.server()
    agent = piko.agent("http", server, "shop", service.addr)
    begin = time.monotonic()
    agent.stop()
    assert fetch(server.proxy, "shop", timeout=30).status == 502
    assert 5 < time.monotonic() - begin
    assert fetch(server.proxy, "shop", timeout=min(limit, PATIENCE)).status == 502


@pytest.mark.require("ipv6")
def test_an_agent_finds_the_second_node_behind_a_name_with_two_addresses(piko: Piko, service: Service) -> None:
    one = piko.server("--cluster.node-id", "one")
    port = one.upstream.rsplit(":", 1)[1]
    two = piko.server(
        "--cluster.node-id", "two", "--cluster.join", one.gossip, "--upstream.bind-addr", f"[::1]:{port}")
    piko.until(two, lambda: one.active == two.active == 2)
    piko.agent("http", f"{piko.scheme}://localhost:{port}", "shop", service.addr)
    eventually(lambda: one.listeners("shop") == two.listeners("shop") == 1)


@pytest.mark.tokenless("the test makes its own tokens")
@pytest.mark.usefixtures("own_tokens")
def test_a_request_that_waits_goes_to_an_agent_with_another_token(piko: Piko) -> None:
    piko.tokens = None
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET, "--proxy.queue-timeout", "10m")

    def agent(name: str, service: Service) -> PikoProcess:
        flags = ["--connect.token", token({"sub": name})]
        return piko.agent("http", node, "shop", service.addr, *flags)

    with Service(reply(body=b"ann")) as anns, Service(reply(body=b"bob")) as bobs:
        first = agent("ann", anns)
        assert fetch(node.proxy, "shop").body == b"ann"
        first.stop()
        answers: list[bytes] = []
        client = threading.Thread(target=lambda: answers.append(fetch(node.proxy, "shop", timeout=2 * PATIENCE).body))
        client.start()
        eventually(lambda: node.metric("piko_proxy_requests_in_flight") == 1)
        agent("bob", bobs)
        client.join(PATIENCE)
        assert answers == [b"bob"]


@pytest.mark.long
def test_clients_do_not_notice_that_the_only_agent_restarts(piko: Piko, service: Service) -> None:
    server = piko.server()
    agent = piko.agent("http", server, "shop", service.addr)
    with Load(server.proxy) as load:
        time.sleep(2)
        agent.stop()
        time.sleep(6)
        piko.agent("http", server, "shop", service.addr)
        time.sleep(2)
    longest = max(wait for _, _, wait in load.results)
    print(f"{len(load.results)} requests, {load.failed(0)} failed, longest wait {longest:.1f} s")
    assert load.failed(0) == 0 and longest < 9


@pytest.mark.long
@pytest.mark.parametrize("fault, within", [("refuses", 1), ("hangs", 20), ("answers 500", 20)])
def test_clients_do_not_notice_an_ill_service_for_long(piko: Piko, service: Service, fault: str, within: int) -> None:
    is_ill = threading.Event()

    def answer(conn: Connection, head: http1.Head) -> None:
        if is_ill.is_set() and fault == "refuses":
            raise Ended(b"", "the service is ill")
        if is_ill.is_set() and fault == "hangs":
            time.sleep(5)
        conn.reply(500 if is_ill.is_set() else 200)

    server = piko.server()
    with Service(answer) as ill:
        flags = [] if fault == "refuses" else ["--health", "/"]
        piko.agent("http", server, "shop", service.addr, *flags)
        piko.agent("http", server, "shop", ill.addr, *flags)
        with Load(server.proxy) as load:
            time.sleep(1)
            is_ill.set()
            if fault == "refuses":
                ill.listener.close()
            begin = time.monotonic()
            time.sleep(within + 5)
        print(f"{fault}: {load.failed(begin)} failed at first, {load.failed(begin + within)} after {within} s")
        assert load.failed(begin + within) == 0
