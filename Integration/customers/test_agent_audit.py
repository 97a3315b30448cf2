# SPDX-License-Identifier: MIT
# The audit log of an agent, and `allow_requests`.

import contextlib
import json
import re
import signal
import socket
import threading
import time

import pytest
from harness.customer import (
    AS_ANN,
    AUTH,
    BEARER,
    Customer,
    is_served,
    mirror,
    session,
    unique,
)
from harness.piko import Forward, listening
from harness.ports import free_port
from harness.usage import eventually
from peer.client import Client, fetch
from peer.http2 import HTTP2Service
from peer.server import FakeServer, ask
from peer.service import Service, echo
from peer.wire import Wire, connect, readable

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agent has only the settings of its file"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
QUIET = {"log": {"level": "error"}}
NOT_LISTED = "not in the agent's allow list"
FORM = ("Content-Type", "application/x-www-form-urlencoded")
PARTS = ("Content-Type", "multipart/form-data; boundary=x")


@pytest.fixture
def database():
    with Service(mirror, raw=True) as service:
        yield service


@pytest.mark.parametrize("resume", ["2m", "0"])
def test_a_session_has_a_line_before_it_reaches_the_service_and_one_at_its_end(piko, resume):
    entrance, holder = piko.servers(2, AUTH)
    seen = []

    def handler(conn):
        seen.extend(customer.lines("session started"))
        conn.read_exact(4)
        conn.send(b"answer")

    with Service(handler, raw=True) as service:
        listener = {"endpoint_id": "db", "addr": service.addr, "protocol": "tcp", "access_log": {"disable": True}}
        customer = Customer(piko, holder.upstream_url, [listener], connect={"resume": resume}, **QUIET).start(holder)
        forward = piko.forward(entrance, "db", *AS_ANN)
        eventually(lambda: is_served(forward.addr) or seen)
    (started,), (ended,) = seen, customer.wait("session ended")
    known = {"subsystem": "audit", "endpoint_id": "db", "user": "ann", "target": service.addr}
    known["request_id"] = holder.wait_line(lambda line: line["msg"] == "connected")["request_id"]
    assert started.items() >= known.items()
    assert ended.items() >= {**known, "received": 4, "sent": 6}.items()
    customer.kill()


def test_the_node_marks_the_line_of_a_resumption(piko, database):
    """A busy session resumes, to move to a connection of its own."""
    node = piko.server(*AUTH)
    Customer(piko, node.upstream_url, [{"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}]).start(node)
    with Wire(connect(piko.forward(node, "db", *AS_ANN).addr)) as client:
        while len(lines := [line for line in node.lines() if line["msg"] == "connected"]) < 2:
            client.send(bytes(20_000))
            client.read_exact(20_000)
    assert [line.get("resumed") for line in lines] == [None, True]


def test_after_a_kill_every_session_that_reached_the_service_has_its_line(piko, database):
    """More of them at once than the rate limit of other lines permits."""
    # Queued dials would delay the stop of the forward.
    node = piko.server(*AUTH, "--proxy.queue-timeout", "0")
    listener = {"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}
    customer = Customer(piko, node.upstream_url, [listener], **QUIET).start(node)
    forward = piko.forward(node, "db", *AS_ANN)
    clients = [connect(forward.addr) for _ in range(450)]
    eventually(lambda: database.count >= 350)
    customer.kill()
    eventually(lambda: not database.live)
    assert len({line["request_id"] for line in customer.lines("session started")}) >= database.count
    for client in clients:
        client.close()


def test_requests_that_arrive_together_share_writes_and_none_overtakes_its_line(piko):
    node, lock, writes, overtaken = piko.server(*AUTH), threading.Lock(), [], []
    # Each write to the log is one packet.
    log, standard_error = socket.socketpair(type=socket.SOCK_SEQPACKET)
    log.setblocking(False)
    all_connected = threading.Barrier(20, timeout=30)

    def targets(message):
        with lock, contextlib.suppress(BlockingIOError):
            while packet := log.recv(65536):
                writes.append([json.loads(line) for line in packet.splitlines()])
        return [line["target"] for write in list(writes) for line in write if line["msg"] == message]

    def handler(conn, head):
        if f"GET {head.target.decode()}" not in targets("session started"):
            overtaken.append(head.target)
        all_connected.wait()
        conn.reply()

    with log, standard_error, Service(handler) as service, contextlib.ExitStack() as stack:
        customer = Customer(piko, node.upstream_url, [{"endpoint_id": "web", "addr": service.addr}], **QUIET)
        descriptor = standard_error.fileno()
        customer.start(node, prefix=["bash", "-c", f'exec "$@" 2>&{descriptor}', "bash"], pass_fds=[descriptor])
        customer.agent.checked = True
        stack.callback(customer.agent.kill)
        clients = [stack.enter_context(Client(node.proxy)) for _ in range(20)]
        # The second round finds connections to the service, so nothing else delays its requests.
        for name in ("cold", "warm"):
            customer.agent.signal(signal.SIGSTOP)
            for number, client in enumerate(clients):
                client.request("web", f"/{name}/{number}", headers=[BEARER])
            time.sleep(0.5)  # nothing shows that the requests wait in the agent's socket
            customer.agent.signal(signal.SIGCONT)
            assert [client.response().status for client in clients] == [200] * 20
        customer.agent.end(signal.SIGTERM)
        assert sorted(targets("session ended")) == sorted(targets("session started")) and not overtaken
        assert len(targets("session ended")) == 40
    assert sum(any(line["msg"] == "session started" for line in write) for write in writes) <= 20


def test_a_line_that_cannot_be_written_is_counted(piko, database):
    node, pages = piko.server(*AUTH), f"127.0.0.1:{free_port()}"
    listener = {"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}
    customer = Customer(piko, node.upstream_url, [listener], server={"enabled": True, "bind_addr": pages})
    customer.start(node, prefix=["sh", "-c", 'exec "$@" 2>/dev/full', "sh"])
    assert listening(pages)
    with session(piko.forward(node, "db", *AS_ANN).addr):
        assert b"\npiko_agent_audit_lines_lost_total 1\n" in fetch(pages, "admin", "/metrics").body
    eventually(lambda: b"\npiko_agent_audit_lines_lost_total 2\n" in fetch(pages, "admin", "/metrics").body)
    customer.kill()


def test_a_udp_client_is_logged_with_its_name(piko):
    node, port = piko.server(*AUTH), free_port()
    with socket.socket(type=socket.SOCK_DGRAM) as service, socket.socket(type=socket.SOCK_DGRAM) as client:
        service.bind(("127.0.0.1", free_port()))
        listener = {"endpoint_id": "game", "addr": f"127.0.0.1:{service.getsockname()[1]}", "protocol": "udp"}
        customer = Customer(piko, node.upstream_url, [listener]).start(node)
        command = ["forward", "udp", f"127.0.0.1:{port}", "game", "--connect.url", node.proxy_url, *AS_ANN]
        piko.start(Forward, "forward", command).wait_line(lambda line: line["msg"] == "forwarding")
        # A packet expires if its session opens late.
        eventually(lambda: client.sendto(b"move", ("127.0.0.1", port)) and readable([service], 1))
        assert service.recv(100) == b"move"
    (started,), joined = customer.lines("session started"), node.wait_line(lambda line: line["msg"] == "connected")
    assert (started["user"], started["request_id"]) == ("ann", joined["request_id"])


def test_status_shows_what_can_be_reached_and_who_is_connected(piko, database):
    node, name = piko.server(*AUTH), unique("db")
    listeners = [
        {"endpoint_id": name, "addr": database.addr, "protocol": "tcp"},
        {"endpoint_id": f"{name}-web", "addr": "1", "allow_requests": ["GET /a/*"], "enabled": False},
        {"endpoint_id": f"{name}-net", "addr": "db.corp:5432, *.kafka.corp:9092", "protocol": "network"},
    ]
    customer = Customer(piko, node.upstream_url, listeners).start(node)
    forward = piko.forward(node, name, *AS_ANN)
    with session(forward.addr), session(forward.addr):
        shown = eventually(lambda: name in (out := customer.run("status").out) and out)
    assert re.search(rf"{name} \(tcp\) → .*\n +ann → {database.addr}: 2 sessions, the oldest for \w+\n", shown)
    assert re.search(rf"{name}-web \(http\) → localhost:1: connected, disabled.*\n +allows GET /a/\*\n", shown)
    assert f"{name}-net (network) → db.corp:5432,*.kafka.corp:9092: connected" in shown


def test_a_request_is_logged_with_the_name_from_the_server_and_never_with_one_from_the_client(piko):
    node, forged = piko.server(*AUTH), [("X-Piko-Caller", "bob"), ("X-Request-ID", "one")]
    with Service(echo) as service, FakeServer() as older:
        listener = {"endpoint_id": "web", "addr": service.addr}
        customer = Customer(piko, node.upstream_url, [listener], **QUIET).start(node)
        assert fetch(node.proxy, "web", "/a?key=secret", "POST", [BEARER, *forged], b"four").body == b"four"
        known = {"user": "ann", "target": "POST /a", "request_id": "one"}
        assert customer.lines("session started")[0].items() >= known.items()
        assert customer.wait("session ended")[0].items() >= {**known, "received": 4, "sent": 4, "status": 200}.items()
        customer.kill()
        # A server that does not know the header passes that of the client on.
        customer = Customer(piko, older.url, [{**listener, "allow_requests": ["GET /"]}]).start()
        assert ask(older.tunnel().open(), headers=forged).status == 200
        assert "user" not in customer.lines("session started")[0]
        assert [service.request().get("x-piko-caller") for _ in range(2)] == [None, None]


def test_allow_requests_forwards_the_listed_requests_only(piko):
    node = piko.server(*AUTH)
    with Service(echo) as service:
        listener = {
            "endpoint_id": "jira",
            "addr": service.addr,
            "allow_requests": ["GET /rest/api/2/*", "POST /rest/api/2/issue"],
            "set_request_headers": ["Authorization: Basic c2VjcmV0"],
        }
        customer = Customer(piko, node.upstream_url, [listener]).start(node)
        refused = [
            ("GET", "/admin", [], None),
            ("DELETE", "/rest/api/2/issue", [], None),
            ("GET", "/rest/api/2/../../../admin", [], None),
            ("GET", "/rest/api/2/x", [("Connection", "Upgrade"), ("Upgrade", "websocket")], None),
            ("POST", "/rest/api/2/issue", [("X-HTTP-Method-Override", "DELETE")], b""),
            ("POST", "/rest/api/2/issue?_method=DELETE", [], b""),
            ("POST", "/rest/api/2/issue", [FORM], b"a=1&_method=DELETE"),
            ("POST", "/rest/api/2/issue", [FORM], b"][_method=DELETE"),
            ("POST", "/rest/api/2/issue", [PARTS], b"--x\r\nContent-ID: _method\r\n\r\nPUT\r\n--x--\r\n"),
            ("POST", "/rest/api/2/%69ssue", [FORM, ("Content-Encoding", "gzip")], b"a"),
            ("GET", "/rest/api/2%2Fissue", [], None),
        ]
        causes = []
        for method, path, headers, body in refused:
            response = fetch(node.proxy, "jira", path, method, [BEARER, *headers], body)
            assert (response.status, json.loads(response.body)["error"]) == (403, NOT_LISTED), (method, path)
            causes.append(json.loads(response.body).get("cause"))
        words = ["ambiguous", "upgrade", "header", *["parameter"] * 4, "compressed", "encoded slash"]
        assert causes[:2] == [None, None] and all(word in cause for word, cause in zip(words, causes[2:], strict=True))
        assert service.count == 0
        lines = customer.wait("session refused", len(refused))
        assert [(line["user"], line["error"]) for line in lines] == [("ann", NOT_LISTED)] * len(refused)
        assert [line.get("cause") for line in lines] == causes
        assert fetch(node.proxy, "jira", "/rest/api/2/fix%2Fone", headers=[BEARER]).status == 200
        assert service.request().head.target == b"/rest/api/2/fix%2Fone"
        assert fetch(node.proxy, "jira", "/rest/api/2/issue/7?fields=a", headers=[BEARER]).status == 200
        assert service.request().get("authorization") == b"Basic c2VjcmV0"
        # A form that arrives in pieces is checked as a whole.
        for rest, status in ((b"hod=PUT", 403), (b"er=1234", 200)):
            with Client(node.proxy) as client:
                client.request("jira", "/rest/api/2/issue", "POST", [BEARER, FORM, ("Content-Length", "11")])
                client.send(b"_met")
                time.sleep(0.1)
                client.send(rest)
                assert client.response().status == status
        assert service.request().body == b"_meter=1234"
        with Client(node.proxy) as client:
            headers = [BEARER, FORM, ("Content-Length", "3"), ("Expect", "100-continue")]
            client.request("jira", "/rest/api/2/issue", "POST", headers)
            assert client.wire.read_until(b"\r\n\r\n").startswith(b"HTTP/1.1 100 ")
            client.send(b"a=1")
            assert client.response().body == b"a=1"


def test_allow_requests_removes_a_repeat_of_the_request_and_names_another_override(piko):
    node = piko.server(*AUTH)
    with Service(echo) as service:
        listener = {"endpoint_id": "web", "addr": service.addr, "allow_requests": ["GET /*"]}
        customer = Customer(piko, node.upstream_url, [listener]).start(node)
        repeats = [("X-Original-URL", "https://web.example.com/a?b"), ("X-Forwarded-Uri", "/a?b"), ("X-Original-Method", "GET")]
        assert fetch(node.proxy, "web", "/a?b", headers=[BEARER, *repeats, ("X-Other", "1")]).status == 200
        request = service.request()
        assert [request.get(name) for name, _ in repeats] == [None] * 3 and request.get("x-other") == b"1"

        assert fetch(node.proxy, "web", "/a?b", headers=[BEARER, *repeats, ("X-Rewrite-URL", "/c")]).status == 403
        assert customer.wait("session refused", 1)[0]["header"] == "X-Rewrite-URL"


def test_allow_requests_isolates_a_body_that_the_service_may_not_read(piko):
    node, methods = piko.server(*AUTH), ["GET", "HEAD", "DELETE", "OPTIONS"]
    rules = {"allow_requests": [f"{method} /" for method in methods]}
    with Service(echo) as service, HTTP2Service(lambda request: [[(":status", "200")], request.body]) as framed:
        h2c = {"endpoint_id": "h2c", "addr": f"127.0.0.1:{framed.port}", "upstream_protocol": "h2c", **rules}
        Customer(piko, node.upstream_url, [{"endpoint_id": "web", "addr": service.addr, **rules}, h2c]).start(node)
        for method in methods:
            assert fetch(node.proxy, "web", headers=[BEARER]).status == 200
            assert service.request().get("connection") is None
            assert fetch(node.proxy, "web", "/", method, [BEARER, ("TE", "trailers")], b"body").status == 200
            assert service.request().get("connection") == b"close"
            # The service keeps its connections open, so the agent has closed this one.
            received = service.ended.get(timeout=10).received
            assert received.count(b" HTTP/1.1\r\n") == 1 and received.endswith(b"body")
        assert fetch(node.proxy, "h2c", "/", "GET", [BEARER], b"body").body == b"body"


def test_repeated_refusals_are_summarized_and_all_are_counted(piko):
    node = piko.server(*AUTH)
    listener = {"endpoint_id": "web", "addr": str(free_port()), "allow_requests": ["GET /"]}
    customer = Customer(piko, node.upstream_url, [listener]).start(node)

    def refuse(paths):
        with Client(node.proxy) as client:
            for path in paths:
                client.request("web", path, "GET", [BEARER])
                assert client.response().status == 403

    def total():
        return sum(line.get("count", 1) for line in customer.lines("session refused"))

    refuse(["/same"] * 300 + [f"/{number}" for number in range(200)])
    eventually(lambda: total() == 500, 30)
    lines = customer.lines("session refused")
    assert len(lines) < 250 and "GET /0" in [line["target"] for line in lines]
    assert {(line.get("user"), line["target"]) for line in lines if "count" in line} == {("ann", "GET /same"), (None, "*")}
    refuse(["/same"] * 20)
    customer.agent.stop(number=signal.SIGINT)
    assert total() == 520
