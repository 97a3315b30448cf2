# SPDX-License-Identifier: MIT
# A forward keeps one connection for each endpoint, and its sessions are streams of that. Nodes pass them on in the
# sessions that they have with each other. The connection grants nothing, and may be dead when it is used.

import concurrent.futures
import contextlib
import os
import queue
import signal
import time

import pytest
from harness.durations import timed
from harness.tokens import SECRET, token
from harness.usage import PATIENCE, eventually
from peer import http1
from peer.link import Link
from peer.service import Connection, Service
from peer.websocket import PONG, UPGRADE, WebSocket, frame
from peer.wire import Wire, connect
from peer.yamux import Session

QUICK_STOP = "--grace-period", "1s"
PATH = "/_piko/v1/tcp/db"
RELAYED = pytest.mark.plain("the relay does not speak TLS")


@pytest.fixture
def database():
    """Echoes. `requests` has the first bytes of each connection that got any."""

    def echo(conn):
        if data := conn.read_some():
            conn.service.requests.put(data)
        while data:
            conn.send(data)
            data = conn.read_some()

    with Service(echo, raw=True) as service:
        yield service


def serve(piko, database, *flags, nodes=1):
    """Returns the node that clients enter. With two nodes, the other one has the tunnel."""
    first, last = piko.servers(nodes, (*QUICK_STOP, *flags))
    piko.agent("tcp", last, "db", database.addr, "--connect.tunnels", "1", *QUICK_STOP)
    return first


def session(forward, message=b"?"):
    client = Wire(connect(forward.addr, 60))
    client.send(message)
    assert client.read_exact(len(message)) == message
    return client


def query(forward, message=b"?"):
    """Returns the answer, or nothing if the session fails."""
    try:
        with Wire(connect(forward.addr, 60)) as client:
            client.send(message)
            return client.read_some()
    except ConnectionResetError:
        return b""


def first_bytes(database):
    return list(database.requests.queue)


def shared_requests(node):
    lines = node.ask("/metrics").body.decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("piko_upstreams_shared_requests_total"))


# One connection


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_pool_and_later_clients_need_one_connection(piko, database, nodes):
    node = serve(piko, database, nodes=nodes)
    with Link(node.proxy) as link, concurrent.futures.ThreadPoolExecutor(20) as pool:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        messages = [b"client %d" % number for number in range(20)]
        for client in list(pool.map(lambda message: session(forward, message), messages)):
            client.close()

        eventually(lambda: len(link.live) == 1, what="the forward's other connections closed")
        link.refuse()
        assert query(forward, b"later") == b"later"
        assert sorted(first_bytes(database)) == sorted([*messages, b"later"])


def test_sessions_between_nodes_are_streams_except_large_transfers(piko, database):
    node = serve(piko, database, nodes=2)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        eventually(lambda: query(forward) == b"?" and shared_requests(node) > 0)
        shared, connections = shared_requests(node), link.count

        with session(forward) as small, session(forward) as dump:
            assert (shared_requests(node), link.count) == (shared + 2, connections)
            while link.count == connections:
                block = os.urandom(100_000)
                dump.send(block)
                assert dump.read_exact(len(block)) == block
            for client in [dump, small] * 20:
                block = os.urandom(100_000 if client is dump else 10)
                client.send(block)
                assert client.read_exact(len(block)) == block

        assert (shared_requests(node), link.count) == (shared + 2, connections + 1)
        piko.stop()
    # A move is no interruption.
    assert database.count == len(first_bytes(database))
    assert not [line for process in piko.processes for line in process.lines() if "error" in line]
    assert "connection resumed" not in [line["msg"] for line in forward.lines()]


# A node gives up a dial after a second, which this burst exceeds on a busy machine.
@pytest.mark.alone
@pytest.mark.plain("the nodes use the TLS of their keys")
def test_a_cold_burst_of_sessions_waits_for_the_session_between_nodes(piko, database):
    node = serve(piko, database, "--cluster.gossip.keys", "0b" * 32, nodes=2)
    forward = piko.forward(node, "db", *QUICK_STOP)
    with contextlib.ExitStack() as stack:
        # The forward finds them all in its backlog.
        forward.signal(signal.SIGSTOP)
        clients = [stack.enter_context(Wire(connect(forward.addr, 60))) for _ in range(400)]
        forward.signal(signal.SIGCONT)
        for client in clients:
            client.send(b"?")
        assert [client.read_exact(1) for client in clients] == [b"?"] * 400
        assert shared_requests(node) >= 100


def test_a_large_transfer_stays_in_its_stream_if_it_gets_no_connection(piko, database):
    node = serve(piko, database)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        with session(forward) as dump:
            link.refuse()
            for _ in range(20):
                block = os.urandom(100_000)
                dump.send(block)
                assert dump.read_exact(len(block)) == block


def test_without_resumption_each_session_has_a_connection(piko, database):
    node = serve(piko, database)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", "--connect.resume", "0s", *QUICK_STOP)
        with session(forward), session(forward), session(forward):
            assert len(link.live) >= 3


@pytest.mark.parametrize("fate", ["drop", "forget"], ids=["closed", "vanished"])
def test_a_dead_connection_is_replaced(piko, database, fate):
    node = serve(piko, database)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        assert query(forward, b"first") == b"first"
        getattr(link, fate)()
        assert query(forward, b"second") == b"second"
        assert first_bytes(database) == [b"first", b"second"]


def test_agents_on_different_loops_take_turns(piko):
    node = piko.server(*QUICK_STOP)
    with contextlib.ExitStack() as stack:
        for name in (b"a", b"b", b"c"):
            service = Service(lambda conn, name=name: conn.send(name + conn.read_some()), raw=True)
            piko.agent("tcp", node, "db", stack.enter_context(service).addr, *QUICK_STOP)
        eventually(lambda: node.listeners("db") == 3)
        forward = piko.forward(node, "db", *QUICK_STOP)
        assert sorted(query(forward) for _ in range(6)) == [b"a?", b"a?", b"b?", b"b?", b"c?", b"c?"]


# What a stream may do


@pytest.mark.usefixtures("own_tokens")
def test_each_stream_needs_a_valid_token_and_a_refused_one_sends_nothing(piko, database, tmp_path):
    node, file = serve(piko, database, "--proxy.auth.hmac-secret-key", SECRET), tmp_path / "token"
    file.write_text(token({"sub": "ann"}))
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", "--connect.token-file", str(file), *QUICK_STOP)
        assert query(forward, b"allowed") == b"allowed"
        link.refuse()
        file.write_text(token({"sub": "ann", "exp": 1}))
        assert query(forward, b"refused") == b""
        forward.wait_line(lambda line: "expired token" in line.get("error", ""))
        assert (database.count, first_bytes(database)) == (1, [b"allowed"])


def shared_connection(node, *fields):
    socket = WebSocket.dial(node.proxy, PATH, [("x-piko-streams", "1"), *fields])
    assert socket.head.get("x-piko-streams") == b"1"
    return contextlib.closing(Session(socket, 1))


def names_its_agent(node):
    with shared_connection(node) as connection:
        return connection.ws.head.get("x-piko-listener")


def ask(connection, path=PATH, fields=UPGRADE, behind=b""):
    wire = Connection(connection.open())
    wire.dresses = True
    wire.send(http1.head_bytes(f"GET {path} HTTP/1.1", [("Host", "localhost"), *fields]))
    wire.dresses = False
    wire.send(behind)
    return wire


def test_a_stream_reaches_only_its_endpoint_and_names_no_address(piko, database, service):
    node = serve(piko, database)
    piko.agent("tcp", node, "other", database.addr, *QUICK_STOP)
    piko.agent("http", node, "web", service.addr, *QUICK_STOP)
    web = http1.head_bytes("GET / HTTP/1.1", [("Host", "localhost"), ("x-piko-endpoint", "web")])
    with shared_connection(node) as connection:
        for path, fields in [
            ("/_piko/v1/tcp/other", UPGRADE),
            ("/_piko/v1/udp/db", UPGRADE),
            ("/_piko/v1/node", [*UPGRADE, ("x-piko-forward", "true"), ("x-piko-loop", "0")]),
            ("/_piko/v1/endpoints", []),
            ("/", [("x-piko-endpoint", "web")]),
            (PATH, [*UPGRADE, ("X-Forwarded-For", "192.0.2.1")]),
        ]:
            answer = ask(connection, path, fields, behind=web).read_to_end()
            assert answer.startswith(b"HTTP/1.1 403") and answer.count(b"HTTP/1.1") == 1, (path, answer)
        assert database.count == 0 and service.requests.empty()


@pytest.mark.insecure
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_stream_has_the_address_that_the_ingress_named_for_its_connection(piko, database, nodes):
    first, last = piko.servers(nodes, (*QUICK_STOP, "--proxy.trusted-proxies", "127.0.0.1"))
    piko.agent("tcp", last, "db", database.addr, "--proxy-protocol", "v1", "--connect.tunnels", "1")
    with shared_connection(first, ("X-Forwarded-For", "192.0.2.7")) as connection:
        for _ in range(4):
            wire = ask(connection)
            assert http1.read_response(wire).status == 101
            assert database.request().startswith(b"PROXY TCP4 192.0.2.7 127.0.0.1 ")


def test_streams_do_not_share_a_source_port_in_the_proxy_protocol(piko, database):
    node = piko.server(*QUICK_STOP)
    piko.agent("tcp", node, "db", database.addr, "--proxy-protocol", "v1", *QUICK_STOP)
    with shared_connection(node) as connection:
        assert http1.read_response(ask(connection)).status == 101
        assert database.request().startswith(b"PROXY TCP4 127.0.0.1 127.0.0.1 0 ")


def test_streams_count_against_the_limit_of_their_address(piko, database):
    node = serve(piko, database, "--proxy.limits.connections-per-ip", "20")
    with shared_connection(node) as connection:
        wires = [ask(connection) for _ in range(20)]
        assert [http1.read_response(wire).status for wire in wires] == [101] * 19 + [429]


def test_a_shared_connection_leaves_room_for_sessions_and_costs_no_request(piko, database):
    limits = "--proxy.limits.connections-per-ip", "18", "--proxy.limits.requests-per-second-per-ip", "1"
    node = serve(piko, database, *limits)
    with shared_connection(node) as connection, Wire(connect(node.proxy)), Wire(connect(node.proxy)):
        assert http1.read_response(ask(connection)).status == 101
        time.sleep(1.1)  # for the rate limit
        with WebSocket.dial(node.proxy, PATH, [("x-piko-streams", "1")]) as ordinary:
            assert ordinary.head.get("x-piko-streams") is None


# Early bytes


def send_early(forward, agent, message):
    """The agent pauses, so that its acceptance cannot overtake the message."""
    agent.signal(signal.SIGSTOP)
    client = Wire(connect(forward.addr, 60))
    client.send(message)
    time.sleep(0.5)
    agent.signal(signal.SIGCONT)
    return client


@RELAYED
@pytest.mark.parametrize("nodes", [1, 2])
@timed(2)
def test_the_first_bytes_reach_the_service_before_the_forward_has_its_answer(piko, database, nodes, limit):
    node = serve(piko, database, nodes=nodes)
    agent = piko.processes[-1]
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        assert query(forward, b"first") == b"first"
        assert database.request() == b"first"

        # The answer never arrives, so the forward continues the session on another connection.
        link.forget(upstream=False)
        with send_early(forward, agent, b"once") as client:
            assert database.requests.get(timeout=min(limit, PATIENCE)) == b"once"
            link.drop()
            client.send(b" only")
            client.shut()
            assert client.read_to_end() == b"once only"
        assert database.count == 2


@RELAYED
@timed(2)
def test_a_forward_that_is_killed_before_its_answer_resets_the_client(piko, database, limit):
    node = serve(piko, database)
    agent = piko.processes[-1]
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
        assert query(forward, b"first") == database.request() == b"first"

        link.forget(upstream=False)
        with send_early(forward, agent, b"half") as client:
            assert database.requests.get(timeout=min(limit, PATIENCE)) == b"half"
            forward.kill()
            forward.checked = True
            assert client.ends() == "reset"


@RELAYED
@timed(2)
def test_the_first_bytes_are_not_repeated_after_the_agent_has_lost_their_session(piko, limit):
    received = queue.Queue()

    def reset_after_the_second(conn):
        received.put(data := conn.read_some())
        conn.send(data) if data == b"first" else conn.reset()

    with Service(reset_after_the_second, raw=True) as service:
        node = serve(piko, service)
        agent = piko.processes[-1]
        with Link(node.proxy) as link:
            forward = piko.forward(f"http://{link.addr}", "db", *QUICK_STOP)
            assert query(forward, b"first") == received.get() == b"first"

            link.forget(upstream=False)
            with send_early(forward, agent, b"once") as client:
                assert received.get(timeout=min(limit, PATIENCE)) == b"once"
                eventually(lambda: not service.live)
                link.drop()
                assert client.ends() == "reset" and service.count == 2


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_node_does_not_give_early_bytes_to_a_second_agent(piko, database, nodes):
    """The first agent's connection closes after the bytes went into it, and before its answer."""
    first, last = piko.servers(nodes, QUICK_STOP)
    with Link(last.upstream) as link:
        agent = piko.agent("tcp", f"http://{link.addr}", "db", database.addr, "--connect.tunnels", "1", *QUICK_STOP)
        eventually(lambda: any(node["endpoints"] for node in first.nodes))
        eventually(lambda: names_its_agent(first))  # a gossip entry of its own, which can follow that of the endpoint
        with shared_connection(first) as connection:
            assert http1.read_response(ask(connection)).status == 101  # an idle tunnel would get a ping first
            link.forget(downstream=False)
            early = "x-piko-early", connection.ws.head.get("x-piko-listener")
            fields = [*UPGRADE, ("x-piko-connection", "0" * 32 + "/0"), ("x-piko-heartbeat", "1"), early]
            wire = ask(connection, fields=fields, behind=frame(PONG, b"once", mask=bytes(4)))
            assert database.request() == b"once"

            piko.agent("tcp", last, "db", database.addr, "--connect.tunnels", "1", *QUICK_STOP)
            link.refuse()
            link.drop()
            answer = wire.read_to_end()  # on a busy machine, heartbeats come first
            assert b"HTTP/1.1 502" in answer and b"x-piko-lost: 1" in answer and database.count == 2
        agent.kill()
        agent.checked = True


@RELAYED
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_session_fails_over_if_the_endpoint_has_a_second_agent(piko, database, nodes):
    first, last = piko.servers(nodes, QUICK_STOP)
    with Link(first.upstream) as link:
        lost = piko.agent("tcp", f"http://{link.addr}", "db", database.addr, "--connect.tunnels", "1", *QUICK_STOP)
        piko.until(first, lambda: first.listeners("db"))
        forward = piko.forward(first, "db", *QUICK_STOP)
        assert query(forward, b"first") == b"first"
        piko.agent("tcp", last, "db", database.addr, "--connect.tunnels", "1", *QUICK_STOP)

        link.refuse()
        link.forget()
        assert [query(forward, b"%d" % number) for number in range(2)] == [b"0", b"1"]
        assert first_bytes(database) == [b"first", b"0", b"1"]
        lost.kill()
        lost.checked = True


@RELAYED
@pytest.mark.parametrize("message", [b"", b"early"], ids=["service first", "client first"])
def test_a_session_waits_for_its_agent_if_the_only_tunnel_is_cut_while_it_opens(piko, message):
    def greet(conn):
        conn.send(b"hello")
        if data := conn.read_to_end():
            conn.service.requests.put(data)

    node = piko.server(*QUICK_STOP)
    with Service(greet, raw=True) as service, Link(node.upstream) as link:
        piko.agent("tcp", f"http://{link.addr}", "db", service.addr, *QUICK_STOP)
        piko.until(node, lambda: node.listeners("db"))
        forward = piko.forward(node, "db", *QUICK_STOP)
        with Wire(connect(forward.addr, 20)) as earlier:
            assert earlier.read_exact(5) == b"hello"
            link.forget(upstream=True, downstream=False)
            with Wire(connect(forward.addr, 20)) as client:
                client.send(message)
                eventually(lambda: service.count == 2)
                link.drop()
                assert client.read_exact(5) == b"hello"
                client.send(b"!")
            assert service.request() == message + b"!"
        piko.stop()


@pytest.mark.alone
def test_a_slow_agent_gets_one_connection_for_each_client(piko, database):
    node = serve(piko, database)
    agent, forward = piko.processes[-1], piko.forward(node, "db", *QUICK_STOP)
    assert query(forward) == b"?"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        agent.signal(signal.SIGSTOP)
        second = pool.submit(query, forward)
        time.sleep(1.5)
        agent.signal(signal.SIGCONT)
        assert second.result() == b"?" and database.count == 2
