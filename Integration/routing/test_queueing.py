# SPDX-License-Identifier: MIT
# Requests wait for a service that restarts, and only as long as that makes sense. test_absence.py has agents that
# restart. With a queue timeout of minutes, a request that waits by mistake runs into its client's timeout.

import concurrent.futures
import json
import signal
import time

import pytest
from harness.durations import timed
from harness.ports import free_port
from harness.tokens import SECRET, bearer, token
from harness.usage import PATIENCE, eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service, echo, reply
from peer.wire import Wire, connect
from support.routing import KEYS, knows, node_id, proof

LONG = ["--proxy.queue-timeout", "5m"]
PAIR = ["--cluster.gossip.keys", "a5" * 32, "--grace-period", "1s"]
AGENTS = "/status/upstream/agents"
REFUSED = b"the service refused the connection"


def pair(piko, *flags):
    """A node for the agent, and another one."""
    return piko.servers(2, [*PAIR, *flags])


def serve(piko, nodes, kind, address, *flags):
    agent = piko.agent(kind, nodes[0], "shop", address, "--connect.tunnels", "1", *flags)
    return agent


@pytest.mark.parametrize("entry", [0, 1], ids=["the agent's node", "another node"])
@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_a_post_waits_each_time_its_service_restarts(piko, kind, entry):
    nodes, port = pair(piko, *LONG), free_port()
    agent = serve(piko, nodes, kind, f"127.0.0.1:{port}")
    proxy = nodes[entry].proxy
    address = piko.forward(nodes[entry], "shop").addr if kind == "tcp" else proxy

    def post(body):
        return fetch(address, "shop", "/hook", "POST", [("Connection", "close")], body, timeout=60)

    def answer(conn, head):
        echo(conn, head)
        conn.close()

    def refusals():
        return sum(line["msg"] == "service not reached" for line in agent.lines())

    with Service(answer, port=port):
        assert post(b"first").body == b"first"
    with concurrent.futures.ThreadPoolExecutor() as client:
        for body in (b"second", b"third"):
            eventually(lambda: not nodes[0].metric("piko_proxy_requests_in_flight"))
            before = refusals()
            response = client.submit(post, body)
            eventually(lambda before=before: refusals() > before, what="a refused connection")
            time.sleep(1)
            assert not response.done()
            with Service(answer, port=port) as service:
                assert response.result().body == body
                assert service.requests.qsize() == 1


def test_a_streamed_body_waits_at_the_agents_node_for_an_outage_that_is_known(piko):
    nodes, port, body = pair(piko, *LONG), free_port(), b"x" * 300_000
    agent = serve(piko, nodes, "http", f"127.0.0.1:{port}")
    with Service(reply(headers=[("Connection", "close")]), port=port):
        assert fetch(nodes[1].proxy, "shop").status == 200
    with concurrent.futures.ThreadPoolExecutor() as clients:
        first = clients.submit(fetch, nodes[0].proxy, "shop", timeout=60)
        agent.wait_line(lambda line: line["msg"] == "service not reached")
        eventually(lambda: any(row.get("open") == 0 for row in json.loads(nodes[0].ask(AGENTS).body)))
        upload = clients.submit(fetch, nodes[1].proxy, "shop", "/", "POST", body=body, timeout=60)
        time.sleep(0.5)
        with Service(echo, port=port):
            assert first.result().status == 200 and upload.result().body == body


def stale_route(piko):
    """Three nodes, and the headers with which the first forwards to the second before it learns of a lost tunnel."""
    flags = [*KEYS, *LONG, "--grace-period", "1s"]
    nodes = [piko.server(*flags)]
    nodes += [piko.server(*flags, "--cluster.join", nodes[0].gossip) for _ in range(2)]
    entry, home = nodes[:2]
    piko.until(home, lambda: len(home.nodes) == 3)
    return nodes, [("x-piko-forward", "true"), proof(home), ("x-piko-node", node_id(home, entry))]


@pytest.mark.parametrize("new_home", [0, 2], ids=["the entry node", "a third node"])
def test_a_streamed_body_follows_its_agent_to_another_node(piko, new_home):
    nodes, forwarded = stale_route(piko)
    entry, home = nodes[:2]
    with Service(echo) as service, concurrent.futures.ThreadPoolExecutor() as client:
        agent = serve(piko, [home, entry], "http", service.addr)
        agent.stop()
        upload = client.submit(fetch, home.proxy, "shop", "/", "POST", forwarded, [b"first", b" second"], timeout=20)
        time.sleep(0.3)
        assert not upload.done()
        piko.agent("http", nodes[new_home], "shop", service.addr)
        assert upload.result().body == b"first second"

        # A request that has passed this node before is not forwarded again.
        looped = [*forwarded[:2], ("x-piko-node", f"{node_id(home, home)}, {node_id(home, entry)}")]
        with pytest.raises(TimeoutError):
            fetch(home.proxy, "shop", "/", "POST", looped, [b"third"], timeout=0.5)
        assert service.requests.qsize() == 1


def test_a_streamed_body_avoids_the_node_that_it_came_from(piko):
    """An agent with two tunnels loses both at once. For a moment, each of the two nodes counts on the other."""
    (entry, home, third), forwarded = stale_route(piko)
    with FakeAgent(entry.upstream, "shop", reply(body=b"stale")), FakeAgent(third.upstream, "shop", echo):
        piko.until(home, knows(home, 2))
        for _ in range(10):
            assert fetch(home.proxy, "shop", "/", "POST", forwarded, [b"upload"]).body == b"upload"


@pytest.mark.parametrize("first", ["request", "close"])
def test_a_post_waits_if_it_arrives_as_its_tunnel_closes(piko, first):
    """The node is frozen meanwhile, so it reads both events in one loop iteration."""
    node = piko.server(*LONG, "--grace-period", "1s", "--engine.loops", "1")
    with FakeAgent(node.upstream, "shop", echo) as agent, Client(node.proxy) as client:
        assert client.request("shop", "/", "POST", body=b"first").response().body == b"first"
        time.sleep(0.1)
        node.signal(signal.SIGSTOP)
        if first == "request":
            client.request("shop", "/", "POST", body=b"second")
        # GO_AWAY tells the node that the agent has not taken the request.
        agent.session.go_away()
        agent.close()
        if first == "close":
            client.request("shop", "/", "POST", body=b"second")
        node.signal(signal.SIGCONT)
        node.wait_line(lambda line: line["msg"] == "upstream disconnected")
        with FakeAgent(node.upstream, "shop", echo):
            assert client.response().body == b"second"


def test_a_request_keeps_waiting_while_a_peer_answers_that_it_has_no_agent(piko):
    """A node passes on its agent's cause. So `home` answers as if it had lost the tunnel before gossip reports it."""
    home, entry = pair(piko, *LONG)
    no_agent = [("x-piko-refused", "1"), ("x-piko-cause", "no agent is connected for this endpoint")]
    answers = [reply(502, b"", no_agent)] * 3 + [echo]

    def answer(conn, head):
        answers.pop(0)(conn, head)

    with FakeAgent(home.upstream, "shop", answer, headers=[("User-Agent", "piko"), ("x-piko-protocol", "http")]):
        piko.until(entry, lambda: any(peer["upstreams"] for peer in entry.nodes))
        response = fetch(entry.proxy, "shop", "/", "POST", body=b"order")
    assert (response.status, response.body, answers) == (200, b"order", [])


def test_a_request_keeps_waiting_after_the_node_of_its_agent_has_crashed(piko, service):
    """Until gossip detects the crash, the entry node dials the other every second."""
    home, entry = nodes = pair(piko, *LONG, "--cluster.gossip.interval", "500ms")
    agent = serve(piko, nodes, "http", service.addr)
    for process in (home, agent):
        process.checked = True
        process.kill()
    with concurrent.futures.ThreadPoolExecutor() as client:
        response = client.submit(fetch, entry.proxy, "shop", timeout=60)
        time.sleep(3)
        piko.agent("http", entry, "shop", service.addr)
        assert response.result().body == b"hello"


def test_no_request_goes_to_the_old_id_of_a_node_that_is_back_after_a_crash(piko, service):
    """The old id would time out after some seconds. Its address leads to the new process, which has no tunnel."""
    stays, crashes = pair(piko, *LONG)
    piko.agent("http", stays, "shop", service.addr)
    proxy = crashes.proxy
    flags = ["--proxy.bind-addr", proxy, "--cluster.gossip.bind-addr", crashes.gossip]
    for _ in range(2):
        with FakeAgent(crashes.upstream, "shop", reply(body=b"hello")):
            piko.until(stays, lambda: sum(peer["upstreams"] for peer in stays.nodes if peer["status"] == "active") > 1)
            crashes.checked = True
            crashes.kill()
        crashes = piko.server(*PAIR, *LONG, *flags, "--cluster.join", stays.gossip)
        for body in [None, [b"chunk"]] * 10:
            assert fetch(proxy, "shop", "/", "POST", body=body).body == b"hello"


def test_a_request_waits_while_its_node_joins_the_cluster(piko, service):
    """nginx has no health checks, so it sends requests to a restarted node as soon as the port is open."""
    home = piko.server()
    piko.agent("http", home, "shop", service.addr)
    home.signal(signal.SIGSTOP)
    entry = piko.server("--cluster.join", home.gossip, wait=False)
    entry.wait_line(lambda line: line["msg"] == "server started")
    with concurrent.futures.ThreadPoolExecutor() as client:
        response = client.submit(fetch, entry.proxy, "shop", timeout=60)
        time.sleep(0.5)
        home.signal(signal.SIGCONT)
        assert response.result().body == b"hello"


def test_a_tcp_connection_that_waits_in_vain_gets_the_real_cause(piko, service):
    """By default, the queue timeout equals the connect timeout, whose error blames the service."""
    entry = piko.server()
    home = piko.server("--cluster.join", entry.gossip, "--proxy.advertise-addr", f"127.0.0.1:{free_port()}")
    serve(piko, [home, entry], "tcp", service.addr)
    with Wire(connect(piko.forward(entry, "shop").addr, 60)) as client:
        assert client.ends() == "reset"
    line = entry.wait_line(lambda line: line["msg"] == "request failed")
    assert line.get("cause") == "another node of the cluster could not be reached"


def test_a_service_that_was_never_up_gets_its_502_at_once(piko):
    nodes = pair(piko, *LONG)
    serve(piko, nodes, "http", f"127.0.0.1:{free_port()}")
    for node in nodes:
        response = fetch(node.proxy, "shop")
        assert response.status == 502 and REFUSED in response.body


@pytest.mark.parametrize("timeout", ["0", "1s"])
@timed(8)
def test_after_the_queue_timeout_clients_get_the_real_cause(piko, timeout, limit):
    nodes = pair(piko, "--proxy.queue-timeout", timeout)
    with Service(reply(headers=[("Connection", "close")]), port=free_port()) as service:
        serve(piko, nodes, "http", service.addr)
        assert fetch(nodes[1].proxy, "shop").status == 200

    def has_cause(node):
        """The first request's own timeout can end just before the node stops expecting the restart."""
        response = fetch(node.proxy, "shop", timeout=min(limit, PATIENCE))
        assert response.status == 502
        return REFUSED in response.body

    for node in reversed(nodes):
        eventually(lambda node=node: has_cause(node))


@pytest.mark.alone
def test_a_service_that_stopped_long_before_the_request_gets_its_502_at_once(piko):
    nodes = pair(piko)
    with Service(port=free_port()) as service:
        serve(piko, nodes, "http", service.addr)
        assert fetch(nodes[1].proxy, "shop").status == 200
        connection = service.accepted.get()
        connection.wake()
    time.sleep(11)
    assert REFUSED in fetch(nodes[1].proxy, "shop", timeout=1).body


@pytest.mark.parametrize("entry", [0, 1], ids=["the agent's node", "another node"])
def test_a_get_whose_agent_dies_is_repeated_and_a_post_is_not(piko, held, entry):
    nodes = pair(piko, *LONG)
    agent = serve(piko, nodes, "http", held.addr)
    with concurrent.futures.ThreadPoolExecutor() as clients:
        get = clients.submit(fetch, nodes[entry].proxy, "shop", "/held", timeout=60)
        post = clients.submit(fetch, nodes[entry].proxy, "shop", "/held", "POST", body=b"", timeout=60)
        held.request(), held.request()
        agent.checked = True
        agent.kill()
        assert post.result().status == 502 and post.result().get("x-piko-lost") is None
        held.gate.set()
        piko.agent("http", nodes[0], "shop", held.addr, wait=False)
        assert get.result().body == b"finished"


@pytest.mark.tokenless("the test makes its own tokens")
@pytest.mark.usefixtures("own_tokens")
def test_no_request_waits_for_a_revoked_agent(piko, service):
    piko.tokens = None
    keys = ["--upstream.auth.hmac-secret-key", SECRET, "--admin.auth.hmac-secret-key", SECRET]
    flags = [*LONG, *keys, "--cluster.gossip.keys", "a5" * 32]
    home = piko.server(*flags)
    other = piko.server(*flags, "--cluster.join", home.gossip)
    piko.agent("http", home, "shop", service.addr, "--connect.token", token(sub="ann"), wait=False)
    eventually(lambda: fetch(other.proxy, "shop").status == 200)
    assert fetch(other.admin, "admin", "/revoked/ann", "PUT", [bearer(token())], b"").status == 200
    for node in (other, home):
        eventually(lambda node=node: fetch(node.proxy, "shop").status == 502)


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "survivors"), [([], 200), (["--connect.resume-limit", "50"], 50)])
def test_a_pool_waits_for_a_node_that_is_down_for_22_seconds(piko, limit, survivors):
    def works(client):
        try:
            client.send(b"x")
            return client.read_some() == b"x"
        except OSError:
            return False

    def repeat(conn):
        while data := conn.read_some():
            conn.send(data)

    node = piko.server()
    with Service(repeat, raw=True) as service:
        agent = piko.agent("tcp", node, "db", service.addr, *limit)
        forward = piko.forward(node, "db")
        pool = [Wire(connect(forward.addr, 60)) for _ in range(200)]
        assert all(map(works, pool))
        node.checked = True
        node.kill()
        # The cut tunnel waits 10 s for its resumption. Then sessions over the limit get another 10 s.
        time.sleep(22)
        piko.server("--proxy.bind-addr", node.proxy, "--upstream.bind-addr", node.upstream)
        assert sum(map(works, pool)) == survivors
        assert ("connect.resume_limit" in agent.log) == bool(limit)
        for client in pool:
            client.close()
