# SPDX-License-Identifier: MIT
# Whenever clients fail, the list of problems has an entry, with the error that a node or an agent has seen.

import contextlib
import json
import resource
import signal
import socket
import time

import pytest
from harness.fleet import NEW, OLD, OPERATOR, Server, signed_with
from harness.ports import free_port
from harness.tokens import bearer, soon, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.link import Link
from peer.service import Service, reply
from peer.wire import address, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("independent of TLS"),
]

ADMIN = [bearer(token({}, OPERATOR))]
BACKEND = [bearer(token({"sub": "backend"}, OLD))]


def problems(node):
    return json.loads(node.ask("/status/problems", ADMIN).body)["problems"]


def entry(node, kind, text="", client=lambda: None, timeout=30):
    """Runs the client until the list has an entry of this kind with the text."""
    seen = []

    def find():
        client()
        seen[:] = problems(node)
        return next((one for one in seen if one["kind"] == kind and text in f"{one['problem']} {one['why']}"), None)

    with contextlib.suppress(AssertionError):
        return eventually(find, timeout)
    pytest.fail(f"no {kind} with {text!r}: {seen}")


@pytest.mark.parametrize("end", ["reset", "close"])
def test_a_database_that_ends_each_session_before_its_first_byte_is_down(piko, end):
    home, front = piko.servers(2)
    with Service(lambda conn: (end == "reset" and conn.read_some(), getattr(conn, end)()), raw=True) as database:
        piko.agent("tcp", home, "db", database.addr, "--connect.tunnels", "1")
        forward = piko.forward(front, "db")

        def client():
            with contextlib.suppress(ConnectionError), connect(forward.addr) as session:
                # A close after the client's message is no failure: PostgreSQL ends each cancel connection so.
                session.sendall(b"hello" if end == "reset" else b"")
                session.recv(1)

        for _ in range(20):
            client()
        found = entry(front, "requests_fail", "before its first byte", client)
    assert found["level"] == "now" and end in found["why"] and found["advice"] == ""
    eventually(lambda: json.loads(front.ask("/status/endpoints").body)[0]["state"] == "service_down")


def test_cancelled_queries_are_no_problem(piko):
    def database(conn):
        if conn.read_some() == b"query":
            conn.send(b"rows")

    def send(message):
        with connect(forward.addr) as session:
            session.sendall(message)
            return session.recv(4)

    node = piko.server("--proxy.auth.hmac-secret-key", OLD)
    with Service(database, raw=True) as service, Service(reply(500)) as broken:
        piko.agent("tcp", node, "db", service.addr)
        piko.agent("http", node, "web", broken.addr)
        forward = piko.forward(node, "db", "--connect.token", token({"sub": "pool"}, OLD))
        assert [send(message) for message in [b"query"] + [b"cancel"] * 20] == [b"rows"] + [b""] * 20
        # A real failure that has begun later shows that the list is up to date.
        entry(node, "requests_fail", "web", lambda: (send(b"cancel"), fetch(node.proxy, "web", headers=BACKEND)))
        assert not [one for one in problems(node) if "db" in one["endpoints"]]


def test_a_dead_database_behind_a_load_balancer_is_listed_but_not_one_whose_pool_cancels_queries(piko):
    def database(conn):
        while conn.read_some() == b"query":
            conn.send(b"rows")

    def send(forward, message):
        with connect(forward.addr) as session:
            session.sendall(message)
            return session.recv(4)

    def clients():
        pooled.sendall(b"query")
        assert (send(busy, b"cancel"), pooled.recv(4), send(dead, b"query")) == (b"", b"rows", b"")
        time.sleep(0.2)

    node = piko.server("--proxy.auth.hmac-secret-key", OLD)
    with Service(database, raw=True) as healthy, Service(database, raw=True) as balancer:
        piko.agent("tcp", node, "busy", healthy.addr)
        piko.agent("tcp", node, "dead", balancer.addr)
        busy, dead = (piko.forward(node, name, "--connect.token", token({"sub": name}, OLD)) for name in ("busy", "dead"))
        assert send(busy, b"query") == send(dead, b"query") == b"rows"
        balancer.fresh(lambda conn: conn.read_some())
        with connect(busy.addr) as pooled:
            assert entry(node, "requests_fail", "before its first byte", clients, timeout=90)["endpoints"] == ["dead"]
            assert not [one for one in problems(node) if "busy" in one["endpoints"]]


def test_a_closed_udp_port_is_listed_but_not_a_one_way_service_or_a_scanned_port(piko):
    public = f"127.0.0.1:{free_port()}"
    ports = [{"addr": public, "endpoint_id": "dns", "protocol": "udp"}, {"addr": public, "endpoint_id": "scanned"}]
    node = Server(piko, "one", upstream={}, admin={}, ports=ports).node
    piko.agent("udp", node, "dns", f"127.0.0.1:{free_port()}")
    with Service(lambda conn: conn.read_some(), raw=True) as sink, Service(lambda conn: None, raw=True) as closer:
        piko.agent("tcp", node, "scanned", closer.addr)
        piko.agent("tcp", node, "syslog", sink.addr)
        forward = piko.forward(node, "syslog")

        def clients():
            with connect(public) as scanner:
                scanner.recv(1)
            with connect(forward.addr) as session, socket.socket(type=socket.SOCK_DGRAM) as sender:
                session.sendall(b"line")
                session.recv(1)
                sender.sendto(b"query", address(public))

        entry(node, "requests_fail", "connection refused", clients)
    assert [one["endpoints"] for one in problems(node)] == [["dns"]]


def test_an_agent_reports_that_it_has_too_many_open_files(piko, service):
    home, front = piko.servers(2, ["--metrics.endpoints", "0"])
    agent = piko.agent("http", home, "web", service.addr, "--connect.tunnels", "1")
    limits = resource.prlimit(agent.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(agent.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    found = entry(front, "requests_fail", "too many open files", lambda: fetch(front.proxy, "web"))
    resource.prlimit(agent.pid, resource.RLIMIT_NOFILE, limits)
    assert "The agent at 127.0.0.1 reports" in found["why"] and "limit of open files" in found["advice"]
    assert found["endpoints"] == ["web"] and str(service.port) not in found["why"]


def test_one_failing_agent_among_many_is_named(piko, service):
    server = Server(piko, "one")
    with Service(reply(500)) as broken, contextlib.ExitStack() as healthy:
        for number in range(5):
            healthy.enter_context(server.tunnel(token({"sub": "healthy"}, OLD), "web", agent=str(number)))
        piko.agent("http", server.node, "web", broken.addr, "--connect.token", token({"sub": "canary"}, OLD), wait=False)
        found = entry(server.node, "agent_fails", "through the agent canary", lambda: fetch(server.node.proxy, "web"))
        assert (found["level"], found["why"]) == ("now", "The service responds with status 500.")
        assert len(problems(server.node)) == 1


def test_clients_that_time_out_are_listed_with_the_service_that_hangs(piko):
    node = piko.server()
    with Service(lambda conn, head: conn.read_to_end()) as service, contextlib.ExitStack() as clients:
        piko.agent("http", node, "web", service.addr)
        for _ in range(5):
            clients.enter_context(Client(node.proxy)).request("web")
            service.accepted.get(timeout=10)
        time.sleep(1)
        clients.close()
        assert entry(node, "requests_unanswered", "the service accepts requests, but does not respond")["advice"] == ""


def test_an_agent_reports_that_its_service_has_caused_a_timeout(piko):
    node = piko.server("--proxy.timeout", "1s")
    with Service(lambda conn, head: conn.read_to_end()) as service:
        piko.agent("http", node, "web", service.addr)
        entry(node, "requests_fail", "the service accepts requests, but", lambda: fetch(node.proxy, "web"))


def test_an_agent_reports_that_its_tcp_service_hangs(piko):
    node = piko.server()
    with Service(lambda conn: conn.send(conn.read_some()), raw=True) as database:
        agent = piko.agent("tcp", node, "db", database.addr)
        forward = piko.forward(node, "db")

        def client():
            with contextlib.suppress(TimeoutError), connect(forward.addr, 1.2) as session:
                session.sendall(b"hello")
                session.recv(5)

        client()
        eventually(lambda: "session ended" in agent.log)
        database.fresh(lambda conn: conn.read_to_end())
        entry(node, "requests_unanswered", "the service accepts connections, but sends nothing", client)


def test_a_service_that_throttles_known_callers_is_listed_but_not_one_that_throttles_strangers(piko, tmp_path):
    rules = tmp_path / "access.yaml"
    rules.write_text('access: [{endpoints: [open], allow: [everyone]}, {endpoints: [web], allow: [token]}]\n')
    node = piko.server("--proxy.auth.hmac-secret-key", OLD, "--config.path", rules)
    with Service(reply(429)) as service:
        for name in ("open", "web"):
            piko.agent("http", node, name, service.addr)
        assert {fetch(node.proxy, "open").status for _ in range(10)} == {429}
        found = entry(node, "requests_refused", "status 429", lambda: fetch(node.proxy, "web", headers=BACKEND))
        assert [one["subject"] for one in problems(node) if one["kind"] == "requests_refused"] == ["web"]
    assert (found["advice"], found["endpoints"]) == ("", ["web"])


def test_an_agent_reports_that_its_service_resets_requests(piko):
    node = piko.server()
    with Service(lambda conn, head: conn.reset()) as service:
        piko.agent("http", node, "web", service.addr)
        entry(node, "requests_fail", "before the response (reset", lambda: fetch(node.proxy, "web"))


def test_an_agent_reports_dropped_syns_although_its_clients_leave_first(piko):
    node = piko.server()
    # Linux drops SYNs while the accept queue is full.
    with (
        socket.create_server(("127.0.0.1", free_port()), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        piko.agent("http", node, "web", f"127.0.0.1:{full.getsockname()[1]}")

        def impatient():
            with contextlib.ExitStack() as clients:
                for _ in range(5):
                    clients.enter_context(Client(node.proxy)).request("web")
                time.sleep(1.2)

        assert entry(node, "requests_unanswered", "TCP connection attempts", impatient)["advice"] == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "status", "error"), [("backend", 200, "unknown endpoint backend"), ("web", 401, "status 401")]
)
def test_an_error_that_replaces_all_successes_is_listed(piko, name, status, error):
    """An ingress begins to rewrite Host, or the service loses its keys."""
    node = piko.server("--proxy.auth.hmac-secret-key", OLD)
    with Service(reply()) as service:
        piko.agent("http", node, "web", service.addr)
        for _ in range(50):
            assert fetch(node.proxy, "web", headers=BACKEND).status == 200
            time.sleep(0.1)
        service.fresh(reply(status))
        found = entry(node, "requests_refused", error, lambda: fetch(node.proxy, name, headers=BACKEND))
        assert (found["level"], found["advice"]) == ("soon", "")
        service.fresh(reply())
        eventually(lambda: fetch(node.proxy, "web", headers=BACKEND).status == 200 and "requests_refused" not in str(problems(node)))


def test_the_entry_of_a_refused_agent_has_the_reason_that_the_agent_does_not_get(piko, service):
    node = Server(piko, "one").node
    early = token({"sub": "till", "nbf": soon(600)}, OLD)
    agent = piko.agent("http", node, "web", service.addr, "--connect.token", early, wait=False)
    found = entry(node, "agents_refused", "is refused: invalid token (not valid yet")
    assert found["subject"] == "invalid token" and "clocks" in found["advice"]
    assert "invalid token" in agent.log and "nbf claim" not in agent.log


def test_the_address_of_a_caller_outside_the_allowlist_is_named(piko):
    access = [{"endpoints": ["web"], "allow": ["token"], "networks": ["127.0.0.2/32"]}]
    server = Server(piko, "one", proxy=signed_with(OLD), access=access)

    def send(source):
        return fetch(server.node.proxy, "web", headers=BACKEND, source=source).status

    with server.tunnel(token({"sub": "web"}, OLD)):
        assert send("127.0.0.2") == 200
        found = entry(server.node, "caller_fails", "network not allowed", lambda: send("127.0.0.3"))
    assert "127.0.0.3" in found["why"]


def test_only_refusals_of_known_callers_are_listed_and_those_of_the_main_one_are_critical(piko, clock):
    server = Server(piko, "one", env=clock.env, proxy={"auth": {"hmac_secret_key": OLD, "leeway": "0s"}})
    node = server.node

    def send(held, count, endpoint="web"):
        return {fetch(node.proxy, endpoint, headers=[bearer(held)]).status for _ in range(count)}

    with server.tunnel(token({"sub": "web"}, OLD)):
        backend, cron, fired = (token({"sub": name}, OLD) for name in ("backend", "cron", "fired"))
        assert send(backend, 10) == send(fired, 1) == send(cron, 1) == {200}
        with clock.without_expiry():
            brief = token({"sub": "brief", "exp": soon(4)}, OLD)
            assert send(brief, 1) == {200}
        server.command("revoke", "fired")
        for stranger in (fired, token({"sub": "backend"}, NEW), token({"sub": "backend", "exp": 1}, OLD)):
            assert send(stranger, 10) == {401}
        assert send(backend, 10, "random") == {502}
        node.counts("piko_proxy_unknown_endpoint_requests_total", 10, ADMIN)

        time.sleep(5)  # `soon` rounds up, and more successes would make it the main caller
        assert entry(node, "caller_fails", "expired token", lambda: send(brief, 1))["level"] == "soon"
        assert [one["subject"] for one in problems(node)] == ["brief"]

        server.configure(proxy=signed_with(NEW))
        for held in (fired, cron, backend):
            assert send(held, 10) == {401}
        assert "invalid token" in entry(node, "caller_fails", "the caller backend were refused")["why"]
        assert {one["subject"]: one["level"] for one in problems(node)} == {"backend": "now", "brief": "soon", "cron": "soon"}


def test_a_busy_caller_is_known_among_more_users_than_a_node_remembers_in_a_second(piko):
    server = Server(piko, "one", proxy=signed_with(OLD))
    users = [[bearer(token({"sub": f"user-{number}"}, OLD))] for number in range(600)]
    with server.tunnel(token({"sub": "web"}, OLD)), Client(server.node.proxy) as client:
        for number, user in enumerate(users):
            for headers in [user] + [BACKEND] * (number % 20 == 19):
                assert client.request("web", headers=headers).response().status == 200

    server.configure(proxy=signed_with(NEW))
    entry(server.node, "caller_fails", "the caller backend", lambda: fetch(server.node.proxy, "web", headers=BACKEND))


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_a_broken_ingress_is_one_critical_entry_and_the_agents_report_why_afterwards(piko, service):
    server = Server(piko, "one")
    with Link(server.node.upstream) as ingress, Service(reply(503)) as error_page:
        for name in "abc":
            held = token({"sub": name}, OLD)
            piko.agent("http", f"http://{ingress.addr}", name, service.addr, "--connect.token", held)
        eventually(lambda: len(server.page("/status/endpoints")) == 3)
        ingress.behind = error_page.addr
        ingress.drop()
        found = entry(server.node, "agent_gone", "3 of 3")
        assert found["level"] == "now" and "ingress" in found["advice"]
        time.sleep(8)
        dials = error_page.count
        eventually(lambda: error_page.count > dials, 30, "a failure after ten seconds")
        assert [one["endpoints"] for one in problems(server.node)] == [["a", "b", "c"]]

        ingress.behind = server.node.upstream
        assert entry(server.node, "agent_outage", "status 503")["level"] == "soon"
        eventually(lambda: [one["kind"] for one in problems(server.node)] == ["agent_outage"], 30)


@pytest.mark.slow
def test_an_agent_that_is_missing_after_a_restart_is_listed_once_a_known_caller_fails(piko):
    server = Server(piko, "one", proxy={**signed_with(OLD), "queue_timeout": "100ms"})
    assert server.dial(token({"sub": "shop"}, OLD)) == 101
    server.node.stop()
    server.start()

    def backend():
        for endpoint in ("shop", "random"):
            fetch(server.node.proxy, endpoint, headers=[bearer(token({"sub": "backend"}, OLD))])

    assert entry(server.node, "agent_gone", "requests to shop failed", backend)["level"] == "now"
    assert [one["endpoints"] for one in problems(server.node)] == [["shop"]]


def test_a_rejected_reload_is_listed_until_one_succeeds(piko):
    server = Server(piko, "one")
    server.file.write_text(json.dumps({**server.sections, "proxy": {"timeout": "soon"}}))
    server.node.signal(signal.SIGHUP)
    entry(server.node, "reload_rejected", "proxy.timeout")
    assert server.node.metric("piko_config_last_reload_successful", ADMIN) == 0
    server.configure()
    eventually(lambda: "reload_rejected" not in [one["kind"] for one in problems(server.node)])
    assert server.node.metric("piko_config_last_reload_successful", ADMIN) == 1


@pytest.mark.slow
def test_a_peer_with_other_gossip_keys_is_not_taken_for_stopped(piko):
    one = Server(piko, "one")
    two = Server(piko, "two", one)
    two.configure(cluster={"gossip": {"keys": ["0c" * 32]}})
    advice = entry(one.node, "node_silent", "It runs, but has other gossip keys.")["advice"]
    assert "secret_file" in advice and "cluster.gossip.keys" in advice


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_addresses_at_which_another_node_answers_are_listed(piko, service):
    first = piko.server("--cluster.node-id", "a", "--proxy.queue-timeout", "0s")
    with Link(first.proxy) as balancer:
        wrong = ["--proxy.advertise-addr", balancer.addr, "--admin.advertise-addr", first.admin]
        second = piko.server("--cluster.node-id", "b", "--cluster.join", first.gossip, *wrong)
        piko.agent("http", second, "web", service.addr, "--connect.tunnels", "1")
        found = entry(first, "address_wrong", "Requests for b arrive at a.", lambda: fetch(first.proxy, "web"))
        assert found["level"] == "now" and "proxy.advertise_addr" in found["advice"]
        entry(first, "address_wrong", "a answers there instead of b.", timeout=50)
