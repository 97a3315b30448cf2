# SPDX-License-Identifier: MIT
# More agents never make a request fail: it goes on to the next agent, and one whose dials time out goes last.

import concurrent.futures
import contextlib
import json
import socket
import ssl
import threading
import time

import pytest
from harness.blackhole import DETACH_FILTER, drop_packets
from harness.certificates import Authority
from harness.ports import free_port
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.client import Client, fetch
from peer.link import Link
from peer.service import Service, echo
from support.routing import KEYS, knows, node_id, proof
from support.tls_services import SecureService

QUICK_STOP = ["--grace-period", "1s"]
KINDS = pytest.mark.parametrize("kind", ["http", "tcp"])


def closing_echo(conn, head):
    """Each request needs a dial."""
    conn.reply(200, conn.read_body(head).body, [("Connection", "close")])
    conn.close()


def failed_dials(*agents):
    return sum(line["msg"] == "service not reached" for agent in agents for line in agent.lines())


def post(address, body=b"order", timeout=40):
    response = fetch(address, "shop", "/", "POST", body=body, timeout=timeout)
    assert (response.status, response.body) == (200, body)


def entrance(piko, node, kind):
    return piko.forward(node, "shop").addr if kind == "tcp" else node.proxy


@KINDS
@pytest.mark.parametrize(
    ("count", "blocked", "timeout"),
    [(2, 1, "2s"), *(pytest.param(*row, marks=pytest.mark.slow) for row in [(5, 2, "0"), (2, 1, "15s")])],
)
def test_a_blocked_agent_goes_last_until_it_reaches_its_service_again(piko, kind, count, blocked, timeout):
    home, entry = piko.servers(2, QUICK_STOP)
    with Service(closing_echo) as near, Service(closing_echo) as far:
        agents = [
            piko.agent(kind, home, "shop", (far if number < blocked else near).addr, "--timeout", timeout)
            for number in range(count)
        ]
        piko.until(entry, lambda: sum(peer["upstreams"] for peer in entry.nodes) == count)
        address = entrance(piko, entry, kind)

        drop_packets(far.listener)
        sent = 0
        while not all(map(failed_dials, agents[:blocked])):
            post(address)
            sent += 1
        for _ in range(20):
            post(address)
        assert (failed_dials(*agents), near.count) == (blocked, sent + 20)

        served = []
        far.fresh(lambda conn, head: (served.append(head), closing_echo(conn, head)))
        far.listener.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        eventually(lambda: post(address) or served, 15, "the repaired agent gets traffic")
        assert far.count <= len(served) + blocked, "the first successful probe is the last"


@pytest.mark.slow
def test_a_blocked_agent_goes_last_although_its_clients_give_up_first(piko):
    node = piko.server(*QUICK_STOP)
    with Service(closing_echo) as near, Service(closing_echo) as far:
        for service in (far, near):
            piko.agent("http", node, "shop", service.addr)
        drop_packets(far.listener)
        with pytest.raises(TimeoutError):
            post(node.proxy, timeout=1.5)
        eventually(lambda: b"does not respond" in node.ask("/status/endpoints").body)
        for _ in range(10):
            post(node.proxy, timeout=5)


def test_the_only_agent_keeps_getting_requests_and_dials_once_for_each(piko, clock):
    nodes = piko.servers(2, QUICK_STOP)
    with Service(closing_echo) as service, FakeBalancer(*(node.upstream for node in nodes)) as balancer:
        url = f"{piko.scheme}://{balancer.addr}"
        agent = piko.agent("http", url, "shop", service.addr, "--timeout", "1s", env=clock.env)
        for node in nodes:
            piko.until(node, knows(node, 2))
        drop_packets(service.listener)
        for node in nodes:
            response = fetch(node.proxy, "shop")
            assert (response.status, json.loads(response.body)["cause"]) == (504, "connecting to the service timed out")
            assert response.get("x-piko-refused") is None and response.get("x-piko-search") is None

        service.listener.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        with clock.without_timeouts():
            post(nodes[0].proxy)
        agent.stop()
    assert failed_dials(agent) == 2


@KINDS
def test_a_request_waits_for_a_restart_behind_five_agents(piko, kind):
    node, port = piko.server(*QUICK_STOP, "--proxy.queue-timeout", "5m"), free_port()
    agents = [piko.agent(kind, node, "shop", f"127.0.0.1:{port}") for _ in range(5)]
    address = entrance(piko, node, kind)
    with Service(closing_echo, port=port):
        for _ in agents:
            post(address)

    with concurrent.futures.ThreadPoolExecutor() as client:
        response = client.submit(post, address)
        eventually(lambda: failed_dials(*agents) == 5 or response.done())
        with Service(closing_echo, port=port):
            response.result()
    assert failed_dials(*agents) == 5


def test_a_streamed_body_goes_to_the_next_agent_if_none_of_it_has_flowed(piko):
    def ask_for_body(conn, head):
        conn.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        echo(conn, head)

    node, body = piko.server(*QUICK_STOP), bytes(range(256)) * 1000
    with Service(ask_for_body) as service, Client(node.proxy) as client:
        dead = piko.agent("http", node, "shop", f"127.0.0.1:{free_port()}")
        piko.agent("http", node, "shop", service.addr)
        client.request("shop", "/", "POST", [("Expect", "100-continue"), ("Content-Length", str(len(body)))])
        assert client.head().status == 100
        client.send(body)
        assert client.response().body == body
    eventually(lambda: failed_dials(dead) == 1)


def test_only_a_peer_can_pass_on_how_long_a_request_has_waited(piko, service):
    home, entry = piko.servers(2, [*KEYS, *QUICK_STOP, "--proxy.queue-timeout", "5m"])
    piko.agent("http", home, "shop", service.addr).stop()
    waited = ("x-piko-search", "waited=299700")
    forwarded = [("x-piko-forward", "true"), proof(home), ("x-piko-node", node_id(home, entry)), waited]
    response = fetch(home.proxy, "shop", "/", "POST", forwarded, [b"chunk"])
    assert response.status == 502 and int(response.get("x-piko-search").partition(b"=")[2]) >= 300_000

    with concurrent.futures.ThreadPoolExecutor() as client:
        response = client.submit(fetch, home.proxy, "shop", headers=[waited])
        time.sleep(0.6)
        piko.agent("http", home, "shop", service.addr)
        assert response.result().body == b"hello" and service.request().head.get("x-piko-search") is None


@pytest.mark.parametrize("fault", ["refuses", pytest.param("fails TLS", marks=pytest.mark.slow)])
def test_an_agent_that_has_never_reached_its_service_goes_last(piko, fault):
    node, port = piko.server(*QUICK_STOP), free_port()
    with Service(echo) as good, SecureService(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)) as keyless:
        bad = f"127.0.0.1:{port}" if fault == "refuses" else f"https://{keyless.addr}"
        for address in (bad, good.addr):
            piko.agent("http", node, "shop", address)
        for _ in range(2):
            post(node.proxy)
        if fault == "fails TLS":
            eventually(lambda: len(keyless.refused) > 1, what="a probe")
        for _ in range(10):
            assert fetch(node.proxy, "shop", "/", "POST", body=[b"chunk"]).body == b"chunk"

        if fault == "refuses":
            with Service(echo, port=port) as late:
                eventually(lambda: post(node.proxy) or late.requests.qsize(), 15, "the agent gets traffic")


@pytest.mark.slow
def test_an_agent_stays_last_while_its_service_requires_a_client_certificate(piko, tmp_path):
    node, authority = piko.server(*QUICK_STOP), Authority(tmp_path, "services")
    context = authority.server_context(authority.identity())
    context.verify_mode = ssl.CERT_REQUIRED
    with Service(echo) as good, SecureService(context) as strict:
        piko.agent("http", node, "shop", f"https://{strict.addr}", "--tls.root-cas", authority.roots)
        assert fetch(node.proxy, "shop").status == 502
        piko.agent("http", node, "shop", good.addr)
        eventually(lambda: len(strict.refused) > 2, 20, "two probes")
        for _ in range(10):
            assert fetch(node.proxy, "shop", "/", "POST", body=[b"chunk"]).body == b"chunk"


@pytest.mark.slow
@KINDS
def test_a_client_waits_for_one_of_the_agents_that_are_known_to_time_out(piko, kind):
    home, entry = piko.servers(2, QUICK_STOP)
    with Service(closing_echo) as service:
        agents = [piko.agent(kind, node, "shop", service.addr, "--timeout", "1s") for node in (home, home, entry)]
        address = entrance(piko, entry, kind)
        drop_packets(service.listener)
        for _ in range(3):
            with Client(address) as client:
                client.request("shop")
                assert client.wire.ends() == "reset" if kind == "tcp" else client.response().status == 504
        piko.stop()
    assert failed_dials(*agents) == 3 + 1 + 1


@pytest.mark.parametrize("survivor", [None, 3], ids=["all crash", "the third accepts the redial"])
def test_a_request_that_crashes_its_service_is_delivered_three_times(piko, survivor):
    deliveries = []

    def replica(conn, head):
        if head.target != b"/crash":
            return conn.reply()
        deliveries.append(head.get("x-piko-search"))
        return conn.close() if len(deliveries) == survivor else conn.service.close()

    home, entry = piko.servers(2, QUICK_STOP)
    with contextlib.ExitStack() as stack:
        for node in (entry, home, home, home, home):
            service = stack.enter_context(Service(replica))
            piko.agent("http", node, "shop", service.addr)
            eventually(lambda node=node, service=service: fetch(node.proxy, "shop") and service.count)
        piko.until(entry, lambda: sum(peer["upstreams"] for peer in entry.nodes) == 5)
        assert fetch(entry.proxy, "shop", "/crash", timeout=30).status == 502
        assert deliveries == [None] * 3


@pytest.mark.slow
def test_the_timeout_of_a_request_covers_its_attempts_on_all_loops(piko):
    piko.loops = 4
    node = piko.server(*QUICK_STOP, "--proxy.timeout", "3s")
    with Service(closing_echo) as service:
        agents = [piko.agent("http", node, "shop", service.addr, "--timeout", "2s") for _ in range(6)]
        drop_packets(service.listener)
        assert fetch(node.proxy, "shop", timeout=30).status == 504
        piko.stop()
    assert failed_dials(*agents) <= 1


@pytest.mark.plain("the relay does not speak TLS")
def test_an_error_from_a_silent_agent_does_not_cancel_the_retry(piko):
    # A request that moves to another loop closes its silent upstream.
    piko.loops = 1
    node = piko.server()
    released = {name: threading.Event() for name in ("first", "second")}

    def held(name, status):
        def handler(conn, head):
            conn.service.requests.put(conn.read_body(head))
            released[name].wait(40)
            conn.reply(status, name.encode())

        return Service(handler)

    with held("first", 502) as first, held("second", 200) as second, Link(node.upstream) as link:
        piko.agent("http", f"{piko.scheme}://{link.addr}", "shop", first.addr, "--timeout", "1m")
        eventually(lambda: node.listeners("shop"))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            response = pool.submit(fetch, node.proxy, "shop", timeout=40)
            first.request()
            piko.agent("http", node, "shop", second.addr, "--timeout", "1m")
            with link.stalled():
                second.requests.get(timeout=30)
                released["first"].set()
            # Time for the error to arrive first.
            concurrent.futures.wait([response], timeout=2)
            released["second"].set()
            assert response.result().body == b"second"
        piko.stop()
