# SPDX-License-Identifier: MIT
# The lists of the admin port for a large fleet: filters, pages, long responses, and one row for each agent.

import http.server
import json
import re
import socket
import threading
import time

import pytest
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service, echo, reply
from peer.wire import Wire, connect


def get(node, path):
    answer = node.ask(path)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def serve(piko, node, names, addr):
    """One agent with a listener for each name."""
    path = piko.directory / f"{names[0].replace('/', '-')}.yaml"
    path.write_text(json.dumps({"listeners": [{"endpoint_id": name, "addr": addr} for name in names]}))
    flags = ["--config.path", path, "--connect.url", node.upstream_url, "--connect.share", "--connect.tunnels", "1"]
    agent = piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags, *piko.dialling))
    eventually(lambda: get(node, "/status/overview?limit=0")["tunnels"] >= len(names), 30 + len(names) / 100)
    return agent


def fleet(node, query=""):
    return get(node, f"/status/fleet?{query}")["agents"]


LISTS = {
    "/status/agents": lambda body: [row["endpoint_id"] for row in body],
    "/status/upstream/agents": lambda body: [row["endpoint_id"] for row in body],
    "/status/upstream/endpoints": list,
    "/status/cluster/nodes/home": lambda body: list(body["endpoints"]),
    "/status/gossip/nodes/home": lambda body: [row["key"].removeprefix("endpoint:") for row in body["Entries"]],
}


@pytest.mark.tokenless("gossip then has a second entry for each endpoint, with its owner")
def test_lists_are_searched_and_come_in_pages_also_through_another_node(piko, service):
    home = piko.server("--cluster.node-id", "home")
    other = piko.server("--cluster.join", home.gossip)
    shops = [f"shop-{number:02}" for number in range(25)]
    serve(piko, home, [*shops, "blog"], service.addr)
    eventually(lambda: sum(node["endpoints"] for node in other.nodes) == 26)
    for path, names in LISTS.items():
        pages, query = [], "?search=SHOP&limit=10&forward=home"
        while query:
            answer = other.ask(path + query)
            assert answer.get("x-total-count") == b"25", path
            pages.append(names(json.loads(answer.body)))
            link = answer.get("link")
            query = link and re.fullmatch(r'<(.*)>; rel="next"', link.decode())[1]
        assert [len(page) for page in pages] == [10, 10, 5], path
        assert sorted(name for page in pages for name in page) == shops, path
        assert {*shops, "blog"} <= set(names(get(home, path))), path
    assert [row["endpoint_id"] for row in get(other, "/status/agents?endpoint_id=blog")] == ["blog"]
    assert [node["id"] for node in get(other, "/status/cluster/nodes?search=home")] == ["home"]
    refusal = home.ask("/status/agents?limit=ten")
    assert (refusal.status, json.loads(refusal.body)) == (400, {"error": 'limit: expected a number of rows, got "ten"'})


@pytest.mark.plain("the test reads the socket itself")
def test_a_slow_client_that_asks_to_close_gets_the_whole_list(piko, service):
    node = piko.server()
    serve(piko, node, [f"{'e' * 50}{number}" for number in range(300)], service.addr)
    host, port = node.admin.rsplit(":", 1)
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.settimeout(30)
        client.connect((host, int(port)))
        client.sendall(b"GET /status/upstream/agents HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        received = client.recv(100)
        time.sleep(3.5)
        while part := client.recv(65536):
            received += part
    assert len(json.loads(received.partition(b"\r\n\r\n")[2])) == 300


@pytest.mark.plain("the test half-closes the socket itself")
def test_a_client_that_half_closes_after_its_request_gets_the_list(piko):
    client = Client(piko.server().admin).request("admin", "/status/agents")
    client.wire.shut()
    assert json.loads(client.response().body) == []


def test_the_status_command_reads_more_values_than_a_configuration_may_have(piko):
    body = json.dumps({f"e{number}": 1 for number in range(60_000)}).encode()

    class Admin(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    with http.server.HTTPServer(("127.0.0.1", free_port()), Admin) as admin:
        threading.Thread(target=admin.handle_request, daemon=True).start()
        url = f"http://127.0.0.1:{admin.server_port}"
        done = piko.run("server", "status", "upstream", "endpoints", "--server.url", url, "-o", "json", timeout=60)
    assert json.loads(done.out) == json.loads(body), done.log


def test_an_agent_has_one_row_with_its_round_trip_and_traffic_across_restarts(piko, service):
    one, two = piko.servers(2)
    service.fresh(reply(body=b"x" * 100_000))
    for _ in range(2):
        agent = serve(piko, one, ["api", "web"], service.addr)
        assert fetch(one.proxy, "web").status == 200
        (row,) = eventually(lambda: [row for row in fleet(two) if row["round_trip_us"]], what="a measurement")
        assert (row["online"], row["endpoints"], row["addr"]) == (True, ["api", "web"], "127.0.0.1")
        assert 100_000 < row["bytes"] < 110_000 and row["bytes_per_second"] > 0 and len(fleet(two)) == 1
        agent.stop()
        eventually(lambda: [row["endpoints"] for row in fleet(two, "state=offline")] == [["api", "web"]])
        assert len(fleet(one)) == 1
    assert b"sort: expected one of name, addr" in one.ask("/status/fleet?sort=colour").body


@pytest.mark.tokenless("the test makes its own tokens")
def test_an_offline_agent_with_a_token_stays_listed_after_a_restart_of_the_node(piko, tmp_path):
    flags = ["--upstream.auth.hmac-secret-key", SECRET, "--state-dir", tmp_path / "state"]
    node = piko.server(*flags)
    fields = [bearer(token({"sub": "acme"}), "authorization"), ("User-Agent", "piko/0.1.0"), ("x-piko-agent", "a1")]
    with FakeAgent(node.upstream, "db", headers=fields), FakeAgent(node.upstream, "web", headers=fields):
        eventually(lambda: [row["endpoint_count"] for row in fleet(node)] == [2])
    node.stop()
    (row,) = fleet(piko.server(*flags))
    assert (row["name"], row["online"], row["endpoints"], row["outdated"]) == ("acme", False, ["db", "web"], True)
    assert abs(row["since"] - time.time()) < 600


@pytest.mark.tokenless("the test makes its own tokens")
def test_an_agent_that_restarts_with_fewer_listeners_has_one_row_on_a_page(piko):
    def connect_agent(node, name, process):
        fields = [bearer(token({"sub": "acme"}), "authorization"), ("x-piko-agent", process)]
        return FakeAgent(node.upstream, name, headers=fields)

    flags = ["--upstream.auth.hmac-secret-key", SECRET, "--cluster.gossip.keys", "a5" * 32]
    one = piko.server(*flags)
    two = piko.server(*flags, "--cluster.join", one.gossip)
    eventually(lambda: two.ready)
    with connect_agent(one, "web", "a1"), connect_agent(two, "db", "a1"):
        eventually(lambda: [row["endpoint_count"] for row in fleet(one)] == [2])
    with connect_agent(one, "web", "a2"):
        eventually(lambda: "closed unexpectedly" in str(get(one, "/status/endpoints?search=db")))
        eventually(lambda: [row["id"] for row in fleet(one, "limit=9")] == ["a2"])


def test_an_endpoint_shows_the_protocol_and_bytes_of_a_session_that_is_still_open(piko):
    def endpoint(node):
        return get(node, "/status/overview")["endpoints"][0]

    one, two = piko.servers(2)
    with Service(lambda conn: [conn.send(b"x" * 50_000), conn.read_to_end()], raw=True) as database:
        piko.agent("tcp", one, "db", database.addr, "--connect.tunnels", "1")
        session = Wire(connect(piko.forward(two, "db").addr))
        session.read_exact(50_000)
        eventually(lambda: endpoint(one)["open"] == 1)
        assert endpoint(one)["protocols"] == ["tcp"] and 50_000 < endpoint(one)["bytes"] < 55_000
        assert (endpoint(two)["open"], endpoint(two)["bytes"]) == (0, 0), "the node of the tunnel counts it"
        session.close()


@pytest.mark.plain("4,096 handshakes in a row take minutes on a busy machine")
def test_requests_beyond_the_queue_limit_fail_at_once_and_the_limit_is_reported(piko, clock):
    piko.loops = 4
    node = piko.server("--proxy.queue-timeout", "5m", env=clock.env)
    with FakeAgent(node.upstream, "shop"):
        eventually(lambda: node.listeners("shop"))
    eventually(lambda: not node.listeners("shop"))
    with clock.without_timeouts():
        waiting = [Client(node.proxy, 60).request("shop") for _ in range(4096)]
        node.counts("piko_proxy_requests_in_flight", 4096)
        assert fetch(node.proxy, "shop").status == 502
    line = node.wait_line(lambda line: line["msg"] == "limit reached")
    assert (line["limit"], line["value"]) == ("queued_requests_per_client", 4096)
    assert node.metric('piko_limits_reached_total{limit="queued_requests_per_client"}') == 1
    # A close within 100 ms of the request is a half-close, after which the client still waits.
    for client in waiting[8:]:
        client.wire.reset()
    node.counts("piko_proxy_requests_in_flight", 8)
    with FakeAgent(node.upstream, "shop", echo):
        assert {client.response().status for client in waiting[:8]} == {200}
