# SPDX-License-Identifier: MIT
# Requests that pass through two nodes: what the service sees of them, whose X-Piko-Forward header is trusted, which
# requests are retried elsewhere when a tunnel or a node fails, and how load is spread. Uses real nodes on loopback.
# Run the other tests with --nodes 2 to check that every kind of message passes between nodes intact.

import collections
import threading

import pytest


from harness.durations import timed
from harness.ports import free_port
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service, echo, reply
from peer.wire import Wire, connect
from support.routing import (  # noqa: F401
    check_the_other_answers_while_one_stands_still,
    knows,
    node_id,
    pair,
    proof,
    three,
)


def ask(addr, headers=(), source="127.0.0.1", target="/"):
    """Sends one request from the given source address."""
    return fetch(addr, "web", target, headers=headers, source=source)


# What the service sees


def test_the_service_sees_the_client_address_once_and_no_trace_of_the_second_node(pair, service):
    front, _ = pair
    assert ask(front.proxy, [("User-Agent", "x/1")], "127.0.0.3", "/a%2Fb?c=d").status == 200
    head = service.request().head
    assert head.target == b"/a%2Fb?c=d" and head.get("host") == b"web.example.com" and head.get("user-agent") == b"x/1"
    assert head.get("x-forwarded-for") == b"127.0.0.3" and head.get("x-forwarded-proto") == front.scheme.encode()
    assert head.get("x-forwarded-host") == b"web.example.com" and head.get("x-piko-forward") == b"true"
    assert head.get("x-piko-node") is None and head.get("x-piko-refused") is None


@pytest.mark.plain("a server with TLS keeps only those of trusted proxies")
def test_forwarded_headers_of_earlier_proxies_are_kept(pair, service):
    front, _ = pair
    before = [("X-Forwarded-For", "127.1.1.1"), ("X-Forwarded-Proto", "https"), ("X-Forwarded-Host", "shop.example")]
    assert ask(front.proxy, before, "127.0.0.3").status == 200
    head = service.request().head
    assert head.get("x-forwarded-for") == b"127.1.1.1, 127.0.0.3"
    assert head.get("x-forwarded-proto") == b"https" and head.get("x-forwarded-host") == b"shop.example"


def test_a_request_forwarded_by_a_piko_0_9_node_reaches_the_service_unchanged(pair, service):
    """Sends a recorded request head of a Piko 0.9 node. It already has the client's address, so none is added."""
    _, home = pair
    fields = [
        ("User-Agent", "curl/8.5.0"),
        ("Accept", "*/*"),
        ("X-Forwarded-For", "127.0.0.3"),
        ("X-Piko-Forward", "true"),
        ("Accept-Encoding", "gzip"),
    ]
    fields.append(proof(home))  # stands in for the address by which a Piko 0.9 node is recognized
    assert ask(home.proxy, fields).status == 200
    head = service.request().head
    assert head.get("x-forwarded-for") == b"127.0.0.3" and head.get("x-piko-forward") == b"true"
    assert head.get("x-forwarded-proto") is None and head.get("accept-encoding") == b"gzip"


@pytest.mark.slow
def test_many_requests_between_two_nodes_succeed_and_are_counted(pair, service):
    front, home = pair
    clients = [Client(front.proxy) for _ in range(4)]
    for _ in range(50):
        for client in clients:
            assert client.request("web").response().status == 200
    front.counts(f'piko_upstreams_remote_requests_total{{node_id="{node_id(front, home)}"}}', 200)
    for client in clients:
        client.close()


def test_the_access_log_names_the_node_that_served_the_request(pair, service):
    front, home = pair
    assert fetch(front.proxy, "web").status == 200
    line = front.wait_line(lambda line: line["msg"] == "request")
    assert line["request"]["node_id"] == node_id(front, home) and line["request"]["status"] == 200


# Whose X-Piko-Forward and X-Piko-Refused headers are trusted


def test_x_piko_forward_from_a_client_is_ignored(pair, service):
    front, _ = pair
    assert ask(front.proxy, [("x-piko-forward", "true")], "127.0.0.3").status == 200
    assert service.request().head.all("x-piko-forward") == [b"true"]


def test_a_request_forwarded_by_a_node_is_never_forwarded_again(pair, service):
    front, _ = pair
    message = ask(front.proxy, [("x-piko-forward", "true"), proof(front)])
    assert (message.status, message.get("x-piko-refused")) == (502, b"1")
    assert service.requests.empty()


def test_an_x_piko_refused_header_from_a_service_is_dropped_and_causes_no_retry(pair, service):
    front, _ = pair
    service.fresh(reply(502, b"mine", [("x-piko-refused", "1")]))
    message = ask(front.proxy, source="127.0.0.3")
    assert (message.status, message.body, message.get("x-piko-refused")) == (502, b"mine", None)
    service.request()
    assert service.requests.empty()


# Retries on another tunnel or node


@pytest.mark.slow
def test_load_is_shared_between_the_listeners_of_other_nodes(three):
    front, _, _, _ = three
    answers = collections.Counter(fetch(front.proxy, "web").body for _ in range(200))
    assert answers[b"0"] > 60 and answers[b"1"] > 60 and sum(answers.values()) == 200


@pytest.mark.slow
def test_no_request_fails_after_a_node_was_killed(three):
    front, others, _, _ = three
    with Client(front.proxy) as client:
        for _ in range(20):
            assert client.request("web").response().status == 200
        others[0].kill()
        others[0].checked = True
        for number in range(200):
            method, body = ("POST", b"x") if number % 2 else ("GET", None)
            message = client.request("web", method=method, body=body).response(method)
            assert (message.status, message.body) == (200, b"1"), number


@timed(6)
def test_requests_pending_on_a_frozen_node_are_retried_on_another_node(three, limit):
    front, others, _, _ = three
    check_the_other_answers_while_one_stands_still(front, others[0], limit)


def test_a_request_to_a_node_that_just_lost_its_tunnel_is_served_by_another_node(three):
    """The front node may not know yet that the tunnel is gone. POST is retried too, since no service received it."""
    front, others, services, agents = three
    agents[0].kill()
    agents[0].checked = True
    eventually(lambda: others[0].listeners("web") == 0)
    for _ in range(30):
        message = fetch(front.proxy, "web", method="POST", body=b"x")
        assert (message.status, message.body) == (200, b"1")


def refusing(node, endpoint):
    """An agent whose tunnel is open but refuses every stream, as if the agent had just gone."""
    agent = FakeAgent(node.upstream, endpoint, lambda conn, head: None, manual=True)
    agent.session.on_stream = lambda stream: stream.reset()
    return agent


@pytest.mark.slow
@pytest.mark.parametrize("body", [None, b"small", b"x" * 60_000], ids=["none", "small", "60k"])
def test_a_request_refused_by_the_local_tunnel_is_served_by_another_node(pair, service, body):
    front, _ = pair
    with refusing(front, "web"):
        eventually(lambda: front.listeners("web") == 1)
        service.fresh(echo)
        for _ in range(5):
            message = fetch(front.proxy, "web", method="POST", body=body)
            assert (message.status, message.body) == (200, body or b"")


def test_a_request_refused_by_the_tunnel_of_one_node_is_served_by_the_next_node(piko, service):
    front = piko.server()
    nodes = [piko.server("--cluster.join", front.gossip) for _ in range(2)]
    piko.agent("http", nodes[1], "web", service.addr)
    with refusing(nodes[0], "web"):
        piko.until(front, knows(front, 2))
        for _ in range(20):
            assert fetch(front.proxy, "web", method="POST", body=b"x").status == 200


@pytest.mark.slow
@pytest.mark.parametrize("where", ["here", "there", "both"])
def test_a_request_to_an_agent_whose_service_is_down_is_served_by_another_agent(piko, service, where):
    front, home = piko.servers(2)
    dead = [front] if where == "here" else [home] if where == "there" else [front, home]
    for node in dead:
        piko.agent("http", node, "web", f"127.0.0.1:{free_port()}")
    assert fetch(front.proxy, "web").status == 502
    piko.agent("http", home, "web", service.addr)
    piko.until(front, lambda: sum(item["upstreams"] for item in front.nodes) == len(dead) + 1)
    for number in range(30):
        method, body = ("POST", b"x") if number % 2 else ("GET", None)
        message = fetch(front.proxy, "web", method=method, body=body)
        assert (message.status, message.get("x-piko-refused")) == (200, None), number


def test_a_tcp_connection_refused_by_the_local_tunnel_is_served_by_another_node(piko):
    def answer(conn):
        conn.send(b"got " + conn.read_to_end())
        conn.close()

    with Service(answer, raw=True) as raw:
        front, home = piko.servers(2)
        piko.agent("tcp", home, "db", raw.addr)
        with refusing(front, "db"):
            eventually(lambda: front.listeners("db") == 1)
            forward = piko.forward(front, "db")
            for _ in range(3):
                with Wire(connect(forward.addr)) as wire:
                    wire.send(b"x" * 1000)
                    wire.shut()
                    assert wire.read_to_end() == b"got " + b"x" * 1000


@pytest.mark.slow
def test_no_request_fails_while_a_node_stops(three):
    """The agent knows no other node, so the stopping node waits for it in vain.

    Until that wait ends, the front node may still choose the stopping node."""
    front, others, services, agents = three
    stop, failures, count = threading.Event(), [], collections.Counter()

    def load():
        with Client(front.proxy) as client:
            while not stop.is_set():
                message = client.request("web", method="POST", body=b"x").response("POST")
                count[message.body] += 1
                if message.status != 200:
                    failures.append(message.head.raw + message.body)

    threads = [threading.Thread(target=load) for _ in range(4)]
    [thread.start() for thread in threads]
    eventually(lambda: count[b"0"] > 100)
    others[0].stop(40)
    before = sum(count.values())
    eventually(lambda: sum(count.values()) > before + 200)
    stop.set()
    [thread.join(10) for thread in threads]
    assert not failures, (len(failures), failures[:3])


# How load is spread


@pytest.mark.slow
def test_cluster_load_balancing_gives_every_listener_an_equal_share(piko):
    front = piko.server("--proxy.load-balancing", "cluster")
    other = piko.server("--cluster.join", front.gossip)
    services = [Service(reply(body=b"%d" % n)) for n in range(3)]
    try:
        for node, service in zip((front, other, other), services):
            piko.agent("http", node, "web", service.addr)
        answers = collections.Counter(fetch(front.proxy, "web").body for _ in range(300))
        assert min(answers[b"%d" % n] for n in range(3)) > 60
        assert {fetch(other.proxy, "web").body for _ in range(20)} == {b"1", b"2"}
    finally:
        for service in services:
            service.close()


# Headers that a service may not set


@pytest.mark.parametrize("kind", ["tcp", "original"])
def test_an_x_piko_refused_header_from_a_service_never_repeats_a_post(piko, service, kind):
    """If the header were trusted, the same POST would be sent again to each agent."""
    node = piko.server()
    forged = reply(503, b"busy", [("x-piko-refused", "1")])
    service.fresh(forged)
    if kind == "tcp":
        for _ in range(3):
            piko.agent("tcp", node, "web", service.addr)
        answer = fetch(node.proxy, "web", method="POST", body=b"once")
        seen = service.requests.qsize()
    else:
        agents = [
            FakeAgent(
                node.upstream,
                "web",
                forged,
                headers=[("User-Agent", "Go-http-client/1.1"), ("x-piko-protocol", "http")],
            )
            for _ in range(3)
        ]
        eventually(lambda: node.listeners("web") == 3)
        answer = fetch(node.proxy, "web", method="POST", body=b"once")
        seen = sum(agent.requests.qsize() for agent in agents)
        for agent in agents:
            agent.close()
    assert answer.status == 503 and answer.body == b"busy" and answer.get("x-piko-refused") is None
    assert seen == 1
