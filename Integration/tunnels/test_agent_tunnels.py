# SPDX-License-Identifier: MIT
# How an agent maintains its tunnels: it connects to different nodes, replaces a tunnel before closing it, retries
# forever and detects dead connections within seconds. Uses scripted nodes behind one address, and real ones where both
# ends matter.

import signal
import threading
import time

import pytest

from harness.durations import timed
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import PATIENCE, eventually
from peer.agent import FakeAgent, dial_tunnel
from peer.client import Client, fetch
from peer.cluster import FakeCluster
from peer.server import FakeServer
from peer.service import Service, echo, reply
from peer.websocket import Refused, WebSocket
from peer.wire import Ended
from support.agent_tunnels import in_background, request

KINDS = pytest.mark.parametrize("kind", ["http", "tcp"])


# Choosing nodes


@KINDS
def test_an_agent_has_tunnels_to_two_different_nodes(piko, service, kind):
    with FakeCluster("a", "b", "c") as cluster:
        piko.agent(kind, cluster.url, "web", service.addr)
        first, second = cluster.tunnel("a"), cluster.tunnel("b")
        service.fresh(echo)
        assert request(first, body=b"one", method="POST").body == b"one"
        assert request(second, body=b"two", method="POST").body == b"two"
        heads = cluster.heads
        assert len(heads) == 2 and [head.get("user-agent") for head in heads] == [b"piko/0.11.0"] * 2
        assert heads[0].get("x-piko-listener") == heads[1].get("x-piko-listener") != None  # noqa: E711
        assert [head.get("x-piko-connected") for head in heads] == [None, b"a"]


def test_a_node_refuses_a_second_tunnel_and_the_agent_finds_another_node(piko, service):
    with FakeCluster("a", "a", "a", "b", nodes=2) as cluster:
        agent = piko.agent("http", cluster.url, "web", service.addr)
        cluster.tunnel("a"), cluster.tunnel("b")
        assert cluster.answers == [("a", 101), ("a", 409), ("a", 409), ("b", 101)]
        # With --tls the agent gets root CAs that a plain HTTP server does not need, and logs a warning.
        assert not [line for line in agent.lines() if line["level"] in ("warn", "error") and line["subsystem"] != "tls"]


@pytest.mark.parametrize("nodes, flags", [(3, ["--connect.tunnels", "1"]), (1, [])], ids=["one wanted", "one there"])
def test_an_agent_opens_one_tunnel_if_only_one_is_wanted_or_possible(piko, service, nodes, flags):
    with FakeCluster("a", "b", nodes=nodes) as cluster:
        piko.agent("http", cluster.url, "web", service.addr, *flags)
        cluster.tunnel("a")
        time.sleep(1.5)  # a second dial would come within a second
        assert cluster.dials == 1


def test_an_agent_opens_one_tunnel_to_a_piko_0_9_node(piko, service):
    with FakeCluster(None, nodes=3) as cluster:
        piko.agent("http", cluster.url, "web", service.addr)
        session = cluster.tunnel(None)
        time.sleep(1.5)
        assert cluster.dials == 1
        session.close()
        cluster.tunnel(None)


def test_a_node_refuses_the_second_tunnel_of_a_listener(piko, service):
    node = piko.server("--cluster.node-id", "n1")
    for connected, status in (("n1", 409), ("n0, n1", 409), ("n11,n", None), ("", None)):
        headers = [("User-Agent", "piko"), ("x-piko-connected", connected)]
        if status is None:
            with dial_tunnel(node.upstream, "web", headers) as ws:
                assert ws.head.get("x-piko-node") == b"n1" and ws.head.get("x-piko-nodes") == b"1"
            continue
        with pytest.raises(Refused) as refused:
            dial_tunnel(node.upstream, "web", headers)
        message = refused.value.message
        assert message.status == 409 and message.body == b'{"error":"already connected"}\n'
        assert message.get("x-piko-node") == b"n1" and message.get("x-piko-nodes") == b"1"
    node.counts('piko_upstreams_refused_total{status="409"}', 2)


def test_a_listener_may_dial_again_after_its_tunnel_sent_go_away(piko):
    node = piko.server("--cluster.node-id", "n1")
    name = [("User-Agent", "piko"), ("x-piko-listener", "ab12"), ("x-piko-connected", "n1")]
    gate = threading.Event()

    def wait(conn, head):
        conn.service.requests.put("came")
        gate.wait(20)
        conn.reply(200, b"old")

    with FakeAgent(node.upstream, "web", wait, headers=name[:2]) as old:
        running = in_background(lambda: fetch(node.proxy, "web").body)
        old.request()
        with pytest.raises(Refused) as refused:
            dial_tunnel(node.upstream, "web", name)
        assert refused.value.message.status == 409
        old.session.go_away()
        eventually(lambda: node.listeners("web") == 0)
        with FakeAgent(node.upstream, "web", reply(body=b"new"), headers=name):
            assert fetch(node.proxy, "web").body == b"new"
            assert not old.session.over  # its running request continues
            gate.set()
            assert running() == b"old"


def test_a_new_tunnel_from_the_same_listener_replaces_the_old_one(piko):
    node = piko.server()
    name = [("User-Agent", "piko"), ("x-piko-listener", "deadbeef01")]

    def listeners():
        return {endpoint: node.listeners(endpoint) for endpoint in ("web", "other")}

    with FakeAgent(node.upstream, "web", reply(body=b"old"), headers=name) as old, FakeAgent(
        node.upstream, "other", headers=name
    ) as other:
        assert fetch(node.proxy, "web").body == b"old"
        with FakeAgent(node.upstream, "web", reply(body=b"new"), headers=name), FakeAgent(node.upstream, "web"):
            old.session.wait_over()
            eventually(lambda: listeners() == {"web": 2, "other": 1})  # tunnels of other listeners and endpoints stay
            assert not other.session.over
        eventually(lambda: listeners() == {"web": 0, "other": 1})
    eventually(lambda: listeners() == {"web": 0, "other": 0})


# Replacing a tunnel


@KINDS
def test_a_tunnel_told_to_go_away_is_replaced_and_closes_after_its_last_stream(piko, held, kind):
    with FakeCluster("a", "b", "c") as cluster:
        piko.agent(kind, cluster.url, "web", held.addr, "--connect.tunnels", "1")
        old = cluster.tunnel("a")
        running = in_background(lambda: request(old, target="/held").body)
        held.request()
        cluster.refuse("a", 503, "node is shutting down")
        cluster.refuse("b", 503, "node is shutting down")
        old.go_away()
        new = cluster.tunnel("c")
        old.wait(lambda: old.going_away == 0)
        assert request(new).body == b"finished"
        assert not old.over
        held.gate.set()
        assert running() == b"finished"
        old.wait_over()
        assert cluster.answers[1:] == [("b", 503), ("c", 101)]


def test_the_old_tunnel_serves_until_a_new_one_is_connected(piko, service):
    with FakeCluster("a", "b") as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.tunnels", "1")
        service.fresh(reply())
        old = cluster.tunnel("a")
        for name in "ab":
            cluster.refuse(name, 503, "node is shutting down")
        old.go_away()
        eventually(lambda: len(cluster.answers) > 5)
        assert request(old).status == 200 and old.going_away is None
        cluster.refuse("b")
        cluster.tunnel("b")
        old.wait_over()


def test_the_old_tunnel_serves_until_the_cluster_has_learned_of_the_new_one(piko, service):
    with FakeCluster("a", "b") as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.tunnels", "1")
        service.fresh(reply())
        old = cluster.tunnel("a")
        start = time.monotonic()
        old.go_away()
        new = cluster.tunnel("b")
        while old.going_away is None:
            try:
                assert request(old).status == 200
            except (Ended, OSError):  # the tunnel closed meanwhile
                break
        assert old.going_away == 0 and time.monotonic() - start > 0.9
        assert request(new).status == 200
        old.wait_over()


@KINDS
def test_a_stream_opened_before_the_node_reads_the_agents_go_away_is_served(piko, service, kind):
    with FakeCluster("a", "b") as cluster:
        piko.agent(kind, cluster.url, "web", service.addr, "--connect.tunnels", "1")
        service.fresh(echo)
        old = cluster.tunnel("a")
        old.deaf = True  # leaves the agent's ping after its go away unanswered
        old.go_away()
        cluster.tunnel("b")
        old.wait(lambda: old.going_away == 0)
        assert request(old, method="POST", body=b"x" * 100_000).body == b"x" * 100_000
        assert not old.over
        question = next(frame for frame in reversed(old.frames) if frame.type == 2 and frame.flags & 1)
        old.send_frame(2, 2, 0, question.length)
        old.wait_over()


def test_an_agent_reconnects_if_a_node_dies_while_the_agent_is_leaving_it(piko, service):
    with FakeCluster("a", "b") as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.tunnels", "1")
        service.fresh(reply())
        old = cluster.tunnel("a")
        cluster.refuse("b", 503, "not yet")
        old.go_away()
        old.ws.reset()
        cluster.refuse("b")
        cluster.refuse("a", 503, "node is shutting down")
        assert request(cluster.tunnel("b")).status == 200


# Retrying forever


def test_a_known_refusal_becomes_a_warning_when_the_last_tunnel_closes(piko, service):
    with FakeCluster("a", nodes=2) as cluster:
        agent = piko.agent("http", cluster.url, "web", service.addr)
        session = cluster.tunnel("a")
        cluster.refuse("a", 401, "not you")
        assert agent.wait_line(lambda line: "not you" in line.get("error", ""))["level"] == "info"
        session.close()
        agent.wait_line(lambda line: "not you" in line.get("error", "") and line["level"] == "warn")


@pytest.mark.slow
@pytest.mark.parametrize("status", [401, 404, 503])
def test_a_connected_agent_keeps_retrying_after_any_refusal(piko, service, status):
    with FakeCluster("a") as cluster:
        agent = piko.agent("http", cluster.url, "web", service.addr)
        service.fresh(reply())
        session = cluster.tunnel("a")
        cluster.refuse("a", status, "not you")
        session.close()
        eventually(lambda: len(cluster.answers) >= 5, 20)
        cluster.refuse("a")
        assert request(cluster.tunnel("a", 20)).status == 200
        lines = [line for line in agent.lines() if line["msg"] == "not connected to server"]
        assert [line["error"] for line in lines if "not you" in line["error"]] == [f"status {status}: not you"]


def test_a_connected_agent_keeps_running_when_its_node_is_killed(piko, service):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr)
    node.kill()
    node.checked = True
    agent.wait_line(lambda line: line["msg"] == "not connected to server" and "refused" in line["error"])
    assert agent.running


@pytest.mark.parametrize("status", [401, 403, 404, 502])
def test_an_agent_retries_after_any_refusal_of_its_first_dial(piko, service, status):
    with FakeCluster("a") as cluster:
        cluster.refuse("a", status, "not yet")
        agent = piko.agent("http", cluster.url, "web", service.addr)
        eventually(lambda: len(cluster.answers) >= 2, 20)
        lines = [line for line in agent.lines() if line["msg"] == "not connected to server"]
        assert agent.running and [line["error"] for line in lines] == [f"status {status}: not yet"]


def test_an_agent_that_dials_the_port_for_clients_is_told_the_right_one(piko):
    node = piko.server()
    ended = piko.run("agent", "http", "web", "1", "--connect.url", node.proxy_url, *piko.dialling)
    line = next(line for line in ended.lines() if line["msg"] == "server not reached")
    assert line["hint"] == "--connect.url must point to the server's upstream port, by default 8001"


@pytest.mark.parametrize("status, final", [(401, True), (404, True), (429, False), (503, False)])
def test_with_connect_once_an_agent_exits_on_a_final_error_or_at_its_timeout(piko, service, clock, status, final):
    with FakeCluster("a") as cluster:
        cluster.refuse("a", status, "not you")
        timeout = "10m" if final else "3s"
        flags = "--connect.timeout", timeout, "--connect.once"
        with clock.without_timeouts() as advance:
            agent = piko.agent("http", cluster.url, "web", service.addr, *flags, env=clock.env)
            agent.checked = True
            if not final:
                agent.wait_line(lambda line: line["msg"] == "not connected to server")
                advance(2)  # past the first backoff
                eventually(lambda: len(cluster.answers) > 1)
        assert agent.wait() == 1
        assert (len(cluster.answers) == 1) == final
        failed = next(line for line in agent.lines() if line["msg"] == "server not reached")
        assert failed["error"] == f"status {status}: not you"


def test_with_connect_once_an_agent_exits_if_the_server_does_not_answer(piko, service):
    with FakeCluster("a") as cluster:
        cluster.upgrade = lambda wire: time.sleep(30)
        start = time.monotonic()
        agent = piko.agent("http", cluster.url, "web", service.addr, "--connect.timeout", "1s", "--connect.once")
        agent.checked = True
        assert agent.wait() == 1  # by default it would try for 30 s
        assert time.monotonic() - start > 0.9


# Dead connections


@timed(7)
def test_an_agent_detects_a_frozen_node(piko, service, limit):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr, "--connect.lost-timeout", "5s")
    agent.wait_line(lambda line: line["msg"] == "connected to server")  # the node lists the tunnel a little earlier
    service.fresh(reply())
    start = time.monotonic()
    node.signal(signal.SIGSTOP)
    try:
        agent.wait_line(lambda line: line["msg"] == "not connected to server")
        assert time.monotonic() - start < limit
    finally:
        node.signal(signal.SIGCONT)
    eventually(lambda: node.listeners("web") == 1 and fetch(node.proxy, "web").status == 200, 20)


@timed(7)
def test_a_node_detects_a_frozen_agent(piko, service, limit):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr, "--connect.lost-timeout", "5s")
    service.fresh(reply())
    start = time.monotonic()
    agent.signal(signal.SIGSTOP)
    try:
        eventually(lambda: node.listeners("web") == 0)
        assert time.monotonic() - start < limit
    finally:
        agent.signal(signal.SIGCONT)
    eventually(lambda: node.listeners("web") == 1 and fetch(node.proxy, "web").status == 200, 20)


@pytest.mark.slow
def test_a_suspended_machine_keeps_its_tunnels(piko, service):
    """Simulates a suspended machine: no connection was lost, so the agent must not reconnect."""
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr)
    for process in (agent, node):
        process.signal(signal.SIGSTOP)
    time.sleep(7)
    for process in (node, agent):
        process.signal(signal.SIGCONT)
    service.fresh(reply())
    eventually(lambda: fetch(node.proxy, "web").status == 200)
    time.sleep(3)
    assert sum(line["msg"] == "connected to server" for line in agent.lines()) == 1


def test_when_a_busy_tunnel_falls_silent_a_dead_idle_one_is_replaced_too(piko, service):
    """As after a change of the agent's address. The idle tunnel's own ping would come after a minute."""
    with FakeCluster("a", "b", "c", "d") as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.lost-timeout", "5m")
        busy, idle = cluster.tunnel("a"), cluster.tunnel("b")
        idle.ping()
        busy.open().sendall(b"GET")
        busy.ping()
        busy.deaf = idle.deaf = True
        service.fresh(reply())
        assert [request(cluster.tunnel(name, timeout=20)).status for name in "cd"] == [200, 200]


def test_a_busy_tunnel_is_not_pinged(piko):
    def stream(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while True:
            conn.send(b"1\r\nx\r\n")
            time.sleep(0.2)

    with Service(stream) as service, FakeCluster(None) as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.lost-timeout", "1m")  # no ping every 7 s
        session = cluster.tunnel(None)
        session.open().sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        for _ in range(25):
            session.ping()
            time.sleep(0.2)
        # The first one measures the round trip.
        assert [frame.length for frame in session.frames if frame.type == 2 and frame.flags & 1] == [1]
        service.errors.clear()


# Stopping


@KINDS
@timed(5)
def test_an_agent_with_several_tunnels_finishes_its_requests_and_exits_with_0(piko, held, kind, limit):
    with FakeCluster("a", "b") as cluster:
        agent = piko.agent(kind, cluster.url, "web", held.addr)
        sessions = [cluster.tunnel("a"), cluster.tunnel("b")]
        running = [in_background(lambda s=session: request(s, target="/held").body) for session in sessions]
        for _ in sessions:
            held.request()
        agent.signal(signal.SIGTERM)
        for session in sessions:
            session.wait(lambda s=session: s.going_away == 0)  # at once, since these nodes take no health reports
            assert request(session).body == b"finished"  # the node may not have read the go away yet
        assert agent.running
        held.gate.set()
        assert [result() for result in running] == [b"finished"] * 2
        assert agent.wait(min(limit, PATIENCE)) == 0


@pytest.mark.slow
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_agents_restarted_one_at_a_time_lose_no_requests(piko, method):
    node = piko.server()
    stop, failures, served = threading.Event(), [], []

    def load(keep):
        client = Client(node.proxy)
        while not stop.is_set():
            try:
                answer = client.request("web", "/", method, body=b"once" if method == "POST" else None).response()
            except (EOFError, OSError) as error:
                failures.append(repr(error))
                return
            served.append(answer.status)
            if answer.status != 200:
                failures.append((answer.status, answer.body))
            if not keep or (answer.get("connection") or b"").lower() == b"close":
                client.close()
                client = Client(node.proxy)
        client.close()

    with Service(echo) as service:
        agents = [piko.agent("http", node, "web", service.addr) for _ in range(2)]
        threads = [threading.Thread(target=load, args=(keep,)) for keep in (True, True, False, False)]
        for thread in threads:
            thread.start()
        for turn in range(6):
            count = len(served)
            agents[turn % 2].stop()
            eventually(lambda: len(served) > count + 50, 20)
            agents[turn % 2] = piko.agent("http", node, "web", service.addr)
        stop.set()
        for thread in threads:
            thread.join(10)
        service.errors.clear()
    assert failures == [] and len(served) > 300


def test_with_connect_once_an_agent_exits_if_the_name_does_not_resolve(piko, service):
    agent = piko.agent(
        "http",
        f"http://no-such-host.invalid:{free_port()}",
        "web",
        service.addr,
        "--connect.timeout",
        "1s",
        "--connect.once",
    )
    agent.checked = True
    assert agent.wait(10) == 1


# Many listeners


def test_an_agent_with_many_listeners_dials_a_few_at_a_time(piko, service, tmp_path):
    answers = threading.Event()

    def accept(wire):
        answers.wait(60)
        return WebSocket.accept(wire)

    path = tmp_path / "many.yaml"
    listeners = "".join(f"  - {{endpoint_id: e{n}, addr: '{service.addr}'}}\n" for n in range(100))
    path.write_text("listeners:\n" + listeners)
    with FakeServer(upgrade=accept) as server:
        piko.start(PikoProcess, "many", ["agent", "start", "--config.path", path, "--connect.url", server.url,
                                         "--connect.tunnels", "1", "--engine.loops", "1"])
        eventually(lambda: server.dials == 16)
        time.sleep(0.5)
        assert server.dials == 16
        answers.set()
        for _ in range(100):
            server.tunnel(30)
