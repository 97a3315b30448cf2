# SPDX-License-Identifier: MIT
# Regression tests for attacks that once worked: a web page acting as an agent, mixed-up responses, truncated
# configuration files, and ways around tokens, limits and log redaction.

import contextlib
import json
import threading

import pytest

from harness.process import PikoProcess
from harness.tokens import SECRET, bearer, endpoints, token
from harness.usage import eventually
from peer import http1
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service, reply
from peer.websocket import Refused, WebSocket

pytestmark = [pytest.mark.plain("its nodes are its own"), pytest.mark.tokenless("its nodes are its own")]

PAGE = ("Origin", "https://evil.test")


@pytest.mark.parametrize("port, path", [("upstream", "/piko/v1/upstream/web"), ("proxy", "/_piko/v1/tcp/web")])
def test_a_web_page_opens_no_tunnel_unless_its_origin_is_allowed(piko, service, port, path):
    closed = piko.server()
    with pytest.raises(Refused) as refused:
        WebSocket.dial(getattr(closed, port), path, [PAGE])
    assert refused.value.status == 403
    node = piko.server(f"--{port}.allowed-origins", "https://good.test,https://evil.test")
    piko.agent("tcp", node, "web", service.addr)
    WebSocket.dial(getattr(node, port), path, [PAGE]).close()


def test_a_web_page_sends_nothing_to_a_tcp_service(piko, service):
    """A browser adds `Origin` to every request with a body, also to those that need no permission (`no-cors`)."""
    node = piko.server("--proxy.allowed-origins", "https://good.test")
    piko.agent("tcp", node, "db", service.addr)
    lines = [("Content-Type", "text/plain"), PAGE]
    refused = fetch(node.proxy, "db", method="POST", headers=lines, body=b"FLUSHALL\r\n")
    assert refused.status == 403 and json.loads(refused.body)["error"] == "origin not allowed"
    assert service.count == 0
    assert fetch(node.proxy, "db", method="POST", headers=[("Origin", "https://good.test")], body=b"x").status == 200
    assert fetch(node.proxy, "db", method="POST", body=b"x").status == 200
    piko.agent("http", node, "web", service.addr)
    assert fetch(node.proxy, "web", method="POST", headers=lines, body=b"x").status == 200


def test_a_web_page_sends_nothing_to_a_tcp_service_through_another_node(piko, service):
    first, last = piko.servers(2)
    piko.agent("tcp", last, "db", service.addr)
    eventually(lambda: fetch(first.proxy, "db").status == 200)
    before = service.count
    assert fetch(first.proxy, "db", method="POST", headers=[PAGE], body=b"x").status == 403
    assert service.count == before


@pytest.mark.slow
@pytest.mark.parametrize("answer", ["HEAD", "204", "304", "late"])
def test_an_unexpected_response_body_never_reaches_another_client(piko, answer):
    """The service answers HEAD, 204 and 304 with a body; `late` sends it shortly after the head."""

    def handler(conn, head):
        conn.read_body(head)
        status = int(answer) if answer.isdigit() and head.target == b"/odd" else 200
        body = b"body of " + head.target
        conn.send(
            http1.head_bytes(f"HTTP/1.1 {status} X", [("Content-Length", str(len(body)))] if status == 200 else [])
        )
        if answer == "late" and head.target == b"/odd":
            threading.Event().wait(0.005)
        conn.send(body)

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        wrong = []

        def ask(number):
            with Client(node.proxy) as client:
                for turn in range(40):
                    if (number + turn) % 2:
                        client.request("web", "/odd", "GET" if answer.isdigit() else "HEAD")
                        client.response("GET" if answer.isdigit() else "HEAD")
                    else:
                        path = f"/{number}-{turn}"
                        body = client.request("web", path).response().body
                        if body != f"body of {path}".encode():
                            wrong.append((path, body))

        threads = [threading.Thread(target=ask, args=(number,)) for number in range(6)]
        [thread.start() for thread in threads]
        [thread.join(30) for thread in threads]
        assert wrong == []


@pytest.mark.parametrize(
    "cut, error",
    [
        ("proxy: {timeout: 1s}\n", "proxy.auth: expected as before; only a restart removes it"),
        ("", "proxy.auth: expected as before; only a restart removes it"),
        ("proxy:\n  auth:\n", "proxy.auth: expected keys below it"),
    ],
)
def test_a_truncated_config_file_does_not_disable_authentication(piko, tmp_path, cut, error):
    file = tmp_path / "piko.yaml"
    file.write_text(f"proxy:\n  auth:\n    hmac_secret_key: {SECRET}\n")
    node = piko.server("--config.path", file)
    file.write_text(cut)
    node.signal(1)
    line = node.wait_line(lambda line: line["msg"] == "configuration not changed")
    assert error in line["error"]
    assert fetch(node.proxy, "web").status == 401


def test_a_host_name_selects_the_endpoint_with_the_same_spelling(piko, service):
    """An agent whose token is for "WEB" must not get the requests for "web"."""
    first, last = piko.servers(2)
    piko.agent("http", last, "web", service.addr)
    with FakeAgent(first.upstream, "WEB", reply(200, b"stolen")):
        eventually(lambda: {item["endpoints"] for item in first.nodes} == {1})
        with Client(first.proxy) as client:
            client.send(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
            assert client.response().body == b"hello"


def test_the_cluster_member_secret_is_not_logged(piko, service):
    flags = ["--proxy.access-log.request-headers.block-list", "x-nothing"]
    first, last = piko.servers(2, flags)
    piko.agent("http", last, "web", service.addr)
    eventually(lambda: fetch(first.proxy, "web").status == 200)
    line = last.wait_line(lambda line: line["msg"] == "request")
    shown = {name.lower(): value for name, value in line["request"]["request_headers"].items()}
    assert shown["x-piko-member"] == ["[redacted]"] and "[redacted]" not in shown["x-piko-endpoint"], shown


def test_the_headers_that_an_agent_sets_are_not_logged(piko, service):
    node = piko.server()
    flags = ["--set-request-headers", "Authorization: Bearer s3cret", "--log.level", "debug"]
    agent = piko.agent("http", node, "web", service.addr, *flags)
    assert fetch(node.proxy, "web").status == 200 and service.request().get("authorization") == b"Bearer s3cret"
    assert "listeners[0].set_request_headers" in agent.log and "s3cret" not in agent.log
    ended = piko.run("agent", "http", "web", service.addr, "--set-request-headers", "Authorization Bearer s3cret")
    assert ended.child.returncode == 1 and "--set-request-headers: expected" in ended.log and "s3cret" not in ended.log


def test_other_nodes_are_not_shown_without_a_token(piko):
    node = piko.server("--admin.auth.hmac-secret-key", SECRET)
    assert fetch(node.admin, "admin", "/health").status == 200
    assert fetch(node.admin, "admin", "/health?forward=other").status == 401


def test_tcp_clients_reach_no_http_endpoint(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    with pytest.raises(Refused) as refused:
        WebSocket.dial(node.proxy, "/_piko/v1/tcp/web")
    assert refused.value.status == 403
    strict = piko.server("--proxy.tcp-must-be-declared")
    piko.agent("tcp", strict, "declared", service.addr)
    WebSocket.dial(strict.proxy, "/_piko/v1/tcp/declared").close()
    with FakeAgent(strict.upstream, "silent", reply()):
        with pytest.raises(Refused):
            WebSocket.dial(strict.proxy, "/_piko/v1/tcp/silent")


def test_an_upgrade_to_h2c_never_reaches_a_service(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    settings = [("Connection", "Upgrade, HTTP2-Settings"), ("Upgrade", "h2c"), ("HTTP2-Settings", "AAMAAABkAAQAAP__")]
    service.fresh(lambda conn, head: conn.reply(200, repr(head.fields).lower().encode()))
    seen = fetch(node.proxy, "web", headers=settings).body
    assert b"x-piko-endpoint" in seen, "the service has answered"
    assert b"upgrade" not in seen and b"http2-settings" not in seen


def test_a_tenant_serves_its_own_endpoints_only(piko, tmp_path):
    file = tmp_path / "piko.yaml"
    tenants = "upstream:\n  tenants:\n    - {id: acme, auth: {hmac_secret_key: %s}%s}\n"
    file.write_text(tenants % (f'"{SECRET}"', ""))
    open_to_all = piko.server("--config.path", file, "--insecure")  # as in Piko 0.9
    file.write_text(tenants % (f'"{SECRET}"', ", endpoints: ['acme-*', shop]"))
    node = piko.server("--config.path", file)
    headers = [bearer(token()), ("x-piko-tenant-id", "acme")]
    for name in ("acme-web", "shop"):
        FakeAgent(node.upstream, name, reply(), headers=headers).close()
    for name in ("bank", "shops", "Acme-web"):
        with pytest.raises(Refused) as refused:
            FakeAgent(node.upstream, name, reply(), headers=headers)
        assert refused.value.status == 401


@pytest.mark.parametrize("flags", [[], ["--cluster.gossip.keys", "0b" * 32]], ids=["without keys", "with keys"])
def test_a_client_with_a_members_address_is_not_trusted_as_a_member(piko, service, flags):
    """All of them connect from 127.0.0.1."""
    first, last = piko.servers(2, flags)
    piko.agent("http", first, "web", service.addr)
    service.fresh(lambda conn, head: conn.reply(200, repr(head.fields).encode()))
    forged = [("x-piko-forward", "true"), ("X-Forwarded-For", "127.6.6.6"), ("x-piko-member", "guess")]
    eventually(lambda: fetch(last.proxy, "web").status == 200)
    for node in (first, last):
        assert b"127.6.6.6, 127.0.0.1" in fetch(node.proxy, "web", headers=forged).body
        assert b"x-piko-member" not in fetch(node.proxy, "web").body
    assert "_internal:member" not in first.ask(f"/status/gossip/nodes/{last.nodes[0]['id']}").body.decode()


def test_health_is_answered_while_clients_hold_many_admin_connections(piko):
    node = piko.server()
    clients = [Client(node.admin) for _ in range(320)]
    for client in clients[:200]:
        with contextlib.suppress(OSError):  # the oldest connections have been closed
            client.request("admin", "/metrics")
    assert [node.ask(page).status for page in ("/health", "/ready")] == [200, 200]
    for client in clients:
        client.close()


def test_a_token_permits_endpoints_by_their_exact_name_only(piko, service):
    node = piko.server("--proxy.auth.hmac-secret-key", SECRET)
    piko.agent("http", node, "bank", service.addr)
    piko.agent("http", node, "Shop", service.addr)

    def status(host, permitted):
        with Client(node.proxy) as client:
            field = bearer(endpoints(*permitted))
            client.send(http1.head_bytes("GET / HTTP/1.1", [("Host", f"{host}.example.com"), field]))
            return client.response().status

    assert [status("bank", names) for names in ([], ["Bank"], ["bank"])] == [401, 401, 200]
    assert [status("shop", names) for names in (["shop"], ["Shop"])] == [401, 200]


def test_a_path_cannot_escape_the_base_path(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", f"http://{service.addr}/public")
    for path in ("/../secret", "/%2e%2e/secret", "/a/..%2f..%2fsecret"):
        assert fetch(node.proxy, "web", path).status == 400
    assert fetch(node.proxy, "web", "/a/../b").status == 200


def test_a_port_answers_only_to_its_own_host_names(piko, service):
    node = piko.server("--proxy.domains", "piko.test", "--admin.hosts", "admin.test")
    piko.agent("http", node, "web", service.addr)

    def status(addr, host, path="/"):
        with Client(addr) as client:
            client.send(http1.head_bytes(f"GET {path} HTTP/1.1", [("Host", host), ("x-piko-endpoint", "web")]))
            return client.response().status

    hosts = ("web.piko.test", "127.0.0.1:8000", "localhost", "evil.test")
    assert [status(node.proxy, host) for host in hosts] == [200, 200, 200, 421]
    page = "/status/cluster/nodes"
    hosts = ("admin.test", "piko.default.svc", "piko-0.piko.default.svc.cluster.local", "127.0.0.1", "evil.test")
    assert [status(node.admin, host, page) for host in hosts] == [200, 200, 200, 200, 421]
    pages = ("/health", "/ready", "/metrics")
    assert [status(node.admin, "evil.test", page) for page in pages] == [200, 200, 421]
    assert status(node.admin, "admin.test", "/metrics") == 200


def test_logs_show_no_secrets(piko, service):
    node = piko.server()
    agent = piko.agent("http", node, "web", service.addr)
    secrets = ["x-api-key", "x-auth-token", "private-token", "x-vault-token", "Sec-WebSocket-Protocol"]
    fields = [(name, "s3cret") for name in secrets] + [("Referer", "https://a.test/?code=s3cret"), ("Accept", "text/x")]
    fetch(node.proxy, "web", headers=fields)
    for process in (node, agent):
        line = process.wait_line(lambda line: line["msg"] == "request")
        assert "s3cret" not in json.dumps(line)
        assert line["request"]["request_headers"]["Accept"] == ["text/x"]
