# SPDX-License-Identifier: MIT
# After SIGTERM, a server, an agent and a forward keep serving while they wait, and wait only for earlier work.

import contextlib
import functools
import random
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.customer import Customer
from harness.durations import timed
from harness.piko import listening
from harness.ports import free_port
from harness.usage import eventually
from peer.client import Client, fetch
from peer.link import Link
from peer.server import FakeServer, ask
from peer.service import Service, reply
from peer.websocket import WebSocket
from peer.wire import Wire, connect
from peer.yamux import GO_AWAY
from support.agent_tunnels import in_background, request
from support.udp import echo as udp_echo
from support.udp import udp, with_port

# Far longer than the tests wait for an exit.
GRACE = ("--grace-period", "5m")


def echo(conn):
    while data := conn.read_some():
        conn.send(data)
    conn.close()


def session(addr):
    wire = Wire(connect(addr))
    wire.send(b"ping")
    assert wire.read_exact(4) == b"ping"
    return wire


def stop(process):
    process.signal(signal.SIGTERM)
    process.wait_line(lambda line: line["msg"] == "stopping")


@pytest.mark.parametrize("who", ["server", "agent", "forward"])
def test_a_waiting_process_accepts_clients_and_does_not_wait_for_them(piko, who):
    with Service(raw=True, handler=echo) as database:
        server = piko.server(*GRACE)
        agent = piko.agent("tcp", server, "db", database.addr, *GRACE)
        # A server does not wait for sessions that can resume.
        forward = piko.forward(server, "db", *GRACE, *(["--connect.resume", "0"] if who == "server" else []))
        process = {"server": server, "agent": agent, "forward": forward}[who]
        with session(forward.addr):
            stop(process)
            # Longer than any process stayed open before.
            time.sleep(1.5)
            later = session(forward.addr)
            assert server.ready
        with later:
            assert process.wait() == 0
            assert later.ends() in ("end", "reset")
        lines = [line for line in process.lines() if line["msg"] == "not waiting for later work"]
        assert [line["cut"] - line.get("idle", 0) for line in lines] == [1]


@pytest.mark.parametrize("who", ["server", "agent"])
def test_a_later_request_does_not_prolong_the_wait(piko, held, who):
    server = piko.server(*GRACE)
    agent = piko.agent("http", server, "web", held.addr, *GRACE)
    process = server if who == "server" else agent
    with Client(server.proxy) as later:
        assert later.request("web").response().status == 200
        with Client(server.proxy) as earlier:
            earlier.request("web", "/held")
            held.request()
            stop(process)
            later.request("web", "/held", method="POST", body=b"")
            held.request()
            earlier.wire.reset()
        assert process.wait() == 0


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 2])
def test_the_drain_of_the_only_agent_does_not_use_up_the_queue_timeout(piko, held, nodes):
    (home, entry), responses = piko.servers(nodes), []
    agent = piko.agent("http", home, "web", held.addr, "--grace-period", "10s")
    eventually(lambda: fetch(entry.proxy, "web").status == 200)
    with Client(home.proxy) as earlier, Client(home.proxy) as later:
        earlier.request("web", "/held", "POST", body=b"")
        held.request()
        stop(agent)
        time.sleep(2)
        later.request("web", "/held", "POST", body=b"")
        while agent.running:
            responses.append(in_background(lambda: fetch(entry.proxy, "web", timeout=30)))
            time.sleep(0.25)
    time.sleep(6)
    piko.agent("http", home, "web", held.addr)
    assert {response().body for response in responses} == {b"finished"}


@pytest.mark.slow
@pytest.mark.parametrize("has_endless_request", [False, True])
def test_the_only_agent_restarts_without_losing_a_slow_post(piko, has_endless_request):
    def slow(conn, head):
        conn.service.requests.put(conn.read_body(head))
        time.sleep(60 if head.target == b"/endless" else 3)
        conn.reply()

    server, responses = piko.server(), []
    with Service(slow) as service, Client(server.proxy) as endless:
        agent = piko.agent("http", server, "web", service.addr, "--grace-period", "12s")
        endless.request("web", "/endless" if has_endless_request else "/", "POST", body=b"")
        service.request()
        stop(agent)
        while agent.running:
            responses.append(in_background(lambda: fetch(server.proxy, "web", "/", "POST", body=b"", timeout=30)))
            time.sleep(0.25)
        piko.agent("http", server, "web", service.addr)
        assert {response().status for response in responses} == {200}
        assert service.requests.qsize() == len(responses)


@pytest.mark.slow
@pytest.mark.plain("the agent has only the settings of its file")
@pytest.mark.tokenless("the agent has only the settings of its file")
def test_a_drain_for_one_listener_does_not_use_up_the_queue_timeout_of_another(piko, service):
    server, responses = piko.server("--proxy.queue-timeout", "3s"), []
    with Service(raw=True, handler=echo) as database, contextlib.ExitStack() as pool:
        listeners = [{"endpoint_id": "web", "addr": service.addr}, {"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}]
        customer = Customer(piko, server.upstream_url, listeners, grace_period="12s").start(server)
        forward = piko.forward(server, "db", "--grace-period", "1s")
        pool.enter_context(session(forward.addr))
        stop(customer.agent)
        while customer.agent.running:
            if server.listeners("db"):
                pool.enter_context(Wire(connect(forward.addr))).send(b"query")
            responses.append(in_background(lambda: fetch(server.proxy, "web", timeout=30)))
            time.sleep(0.25)
        customer.start(server)
        assert {response().status for response in responses} == {200}


def test_a_silent_later_session_ends_when_the_waiting_agent_is_killed(piko):
    """As `docker stop` does after 10 s. Behind an ingress no node notices that, so here the node goes first."""
    with Service(raw=True, handler=echo) as database:
        server = piko.server()
        agent = piko.agent("tcp", server, "db", database.addr, *GRACE)
        forward = piko.forward(server, "db")
        with session(forward.addr):
            stop(agent)
            with Wire(connect(forward.addr)) as silent:
                eventually(lambda: database.accepted.qsize() == 2)
                session(forward.addr).close()
                for process in (server, agent):
                    process.kill()
                    process.check()
                assert silent.ends() == "reset"


def test_a_waiting_single_server_accepts_agents(piko, held, service):
    server = piko.server(*GRACE)
    piko.agent("http", server, "web", held.addr)
    with Client(server.proxy) as client:
        client.request("web", "/held")
        held.request()
        stop(server)
        piko.agent("http", server, "new", service.addr)
        assert fetch(server.proxy, "new").body == b"hello"
        held.gate.set()
        assert client.response().body == b"finished"
    assert server.wait() == 0


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_waiting_agent_leaves_new_clients_to_its_replacement(piko, held, nodes):
    first, last = piko.servers(nodes)
    old = piko.agent("http", first, "web", held.addr, *GRACE)
    with Client(first.proxy) as client, Service(reply(200, b"new")) as replacement:
        client.request("web", "/held")
        held.request()
        stop(old)
        assert fetch(first.proxy, "web").body == b"finished"
        piko.agent("http", last, "web", replacement.addr)
        for node in (first, last):
            eventually(lambda node=node: all(fetch(node.proxy, "web").body == b"new" for _ in range(10)))
        assert b'"ill"' not in first.ask("/status/problems").body
        held.gate.set()
        assert client.response().body == b"finished"
        assert old.wait() == 0


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_waiting_exclusive_agent_serves_until_its_replacement_connects(piko, held, nodes):
    first, last = piko.servers(nodes)
    old = piko.agent("http", first, "web", held.addr, "--exclusive", *GRACE)
    eventually(lambda: fetch(last.proxy, "web").status == 200)
    with Client(first.proxy) as client, Service(reply(200, b"new")) as replacement:
        client.request("web", "/held")
        held.request()
        stop(old)
        assert fetch(last.proxy, "web").body == b"finished"
        piko.agent("http", last, "web", replacement.addr, "--exclusive")
        eventually(lambda: all(fetch(first.proxy, "web").body == b"new" for _ in range(10)))
        third = piko.agent("http", last, "web", held.addr, wait=False)
        third.wait_line(lambda line: line.get("error") == "another agent serves this endpoint")
        held.gate.set()
        assert client.response().body == b"finished"
        assert old.wait() == 0


@pytest.mark.parametrize(
    ("health", "flags", "code"),
    [("4", [], 36), ("4", ["--exclusive"], 36), (None, [], 0)],
)
def test_a_waiting_agent_makes_nodes_prefer_its_replacement(piko, held, health, flags, code):
    """With the stop report, or by going away if the node accepts no reports."""
    fields = [("x-piko-health", health)] if health else []
    with FakeServer(upgrade=lambda wire: WebSocket.accept(wire, fields)) as node:
        agent = piko.agent("http", node.url, "web", held.addr, *flags, *GRACE)
        tunnel = node.tunnel()
        earlier = tunnel.open()
        answer = in_background(lambda: ask(earlier, target="/held"))
        held.request()
        stop(agent)
        expected = [32, code] if code else [code]  # the service stays healthy
        eventually(lambda: [frame.length for frame in tunnel.frames if frame.type == GO_AWAY][:2] == expected)
        if code:
            assert request(tunnel).body == b"finished"
        held.gate.set()
        assert answer().body == b"finished"
        earlier.close()
    assert agent.wait() == 0


@pytest.mark.slow
def test_a_cluster_node_finishes_a_request_that_arrives_after_the_signal(piko, held):
    """A load balancer sends it before it has noticed the stop."""
    node, _ = piko.servers(2, GRACE)
    # The agent cannot move, so the ports stay open for as long as the earlier request does.
    piko.agent("http", node, "web", held.addr)
    with Client(node.proxy) as earlier:
        earlier.request("web", "/held")
        held.request()
        stop(node)
        with Client(node.proxy) as later:
            later.request("web", "/held", method="POST", body=b"")
            held.request()
            earlier.wire.reset()
            eventually(lambda: not listening(node.proxy), timeout=15)
            # Longer than the last second, after which other later work is aborted.
            time.sleep(2)
            held.gate.set()
            assert later.response().body == b"finished"
    assert node.wait() == 0


@pytest.mark.tokenless("the clients of a public port cannot send any")
@pytest.mark.parametrize("nodes", [1, 2])
@timed(2)
def test_a_udp_client_does_not_hold_a_node(piko, tmp_path, nodes, limit):
    port = free_port()
    node = piko.server("--config.path", with_port(tmp_path, port, "game"), *GRACE)
    if nodes == 2:
        other = piko.server("--cluster.join", node.gossip)
        eventually(lambda: node.active == 2)
    with udp_echo() as (addr, _), udp() as client:
        piko.agent("udp", node if nodes == 1 else other, "game", addr)
        client.settimeout(0.05)

        def play():
            client.sendto(b"move", ("127.0.0.1", port))
            try:
                return client.recv(10) == b"move"
            except TimeoutError:
                return False

        eventually(play)
        begin = time.monotonic()
        node.signal(signal.SIGTERM)
        eventually(lambda: (play(), not node.running)[1], what="the node's exit")
        assert time.monotonic() - begin < limit
    assert node.wait() == 0


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_closed_client_of_piko_0_9_does_not_hold_a_node(piko, nodes):
    """Its WebSocket ends without a close frame, and the service keeps its side open."""
    is_over = threading.Event()

    def keep_open(conn):
        conn.service.requests.put(conn.read_to_end())
        is_over.wait(60)

    with Service(raw=True, handler=keep_open) as database:
        entry, last = piko.servers(nodes, GRACE)
        piko.agent("tcp", last, "db", database.addr, *GRACE)
        eventually(lambda: fetch(entry.proxy, "db", "/_piko/v1/tcp/db").status != 502)
        client = WebSocket.dial(entry.proxy, "/_piko/v1/tcp/db")
        client.send(b"last words")
        client.wire.close()
        assert database.request() == b"last words"
        entry.signal(signal.SIGTERM)
        status = entry.wait()
        is_over.set()
    assert status == 0


@pytest.mark.parametrize("nodes", [1, 2])
@pytest.mark.parametrize("closes", ["before the signal", "after the signal"])
@pytest.mark.parametrize("size", [10, 200_000])
def test_a_closed_client_of_piko_0_9_holds_an_agent_only_until_its_bytes_are_delivered(piko, nodes, closes, size):
    """The service reads late, and keeps its side open. The larger payload exceeds its receive buffer."""
    payload = random.Random(size).randbytes(size)
    with socket.socket() as database:
        database.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        database.bind(("127.0.0.1", free_port()))
        database.listen()
        database.settimeout(10)
        entry, last = piko.servers(nodes)
        agent = piko.agent("tcp", last, "db", f"127.0.0.1:{database.getsockname()[1]}", *GRACE)
        eventually(lambda: fetch(entry.proxy, "db", "/_piko/v1/tcp/db").status != 502)
        client = WebSocket.dial(entry.proxy, "/_piko/v1/tcp/db")
        with Wire(database.accept()[0]) as service:
            if closes == "after the signal":
                stop(agent)
            client.send(payload)
            client.wire.close()
            if closes == "before the signal":
                stop(agent)
            if size > 10:
                # Longer than the last second.
                time.sleep(1.5)
            assert service.read_to_end() == payload
            assert agent.wait() == 0


@pytest.mark.plain("the link has no certificate")
@pytest.mark.parametrize("flags", [(), ("--connect.share",)], ids=["alone", "shared"])
@pytest.mark.parametrize("was_used", [False, True])
def test_an_idle_agent_stops_soon_although_its_server_is_silent(piko, service, flags, was_used):
    node = piko.server()
    with Link(node.upstream) as link:
        agent = piko.agent("http", f"http://{link.addr}", "web", service.addr, *GRACE, *flags)
        agent.wait_line(lambda line: line["msg"] == "connected to server")
        if was_used:
            assert fetch(node.proxy, "web").status == 200
            time.sleep(1)  # for the node to acknowledge the response
        with link.stalled():
            agent.signal(signal.SIGTERM)
            assert agent.wait(20) == 0


@pytest.mark.slow
@pytest.mark.plain("the link has no certificate")
@pytest.mark.parametrize(("in_flight", "seconds"), [("request", 3), ("response", 12)])
def test_a_stopping_agent_serves_a_request_across_an_outage(piko, in_flight, seconds):
    has_arrived, may_respond = threading.Event(), threading.Event()

    def respond(conn, head):
        conn.read_body(head)
        has_arrived.set()
        may_respond.wait(60)
        time.sleep(0.2)  # so that the agent sees the request when it looks for remaining work
        conn.reply(200, b"done")

    node = piko.server()
    with Link(node.upstream) as link, Service(respond) as service, ThreadPoolExecutor(1) as thread:
        agent = piko.agent("http", f"http://{link.addr}", "web", service.addr, *GRACE)
        agent.wait_line(lambda line: line["msg"] == "connected to server")
        post = functools.partial(thread.submit, fetch, node.proxy, "web", "/", "POST", body=b"job", timeout=60)
        if in_flight == "response":
            response = post()
            assert has_arrived.wait(10)
        with link.stalled():
            if in_flight == "request":
                response = post()
            may_respond.set()
            agent.signal(signal.SIGTERM)
            time.sleep(seconds)
            assert agent.running
        assert response.result().body == b"done" and agent.wait(20) == 0
