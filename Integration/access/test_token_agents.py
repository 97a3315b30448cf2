# SPDX-License-Identifier: MIT
# Tokens of agents and forwards: token files, tenants and the disconnect at expiry; and tokens on the admin port. Fake
# agents show statuses and disconnects; real ones show that they keep running.

import json
import math
import signal
import time

import pytest

from harness.durations import timed
from harness.tokens import SECRET, bearer, endpoints, soon, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import reply
from peer.websocket import Refused
from peer.wire import Wire, connect

pytestmark = pytest.mark.usefixtures("own_tokens")
UPSTREAM = ["--upstream.auth.hmac-secret-key", SECRET]


@pytest.fixture
def bare(piko):
    """Processes without the suite's own tokens."""
    piko.tokens = None
    return piko


def refusal(node, *fields, endpoint="web"):
    with pytest.raises(Refused) as refused:
        FakeAgent(node.upstream, endpoint, reply(), headers=fields)
    message = refused.value.message
    return message.status, json.loads(message.body)["error"]


def through(forward):
    """Returns the response to a ping through a forward; without a token the connection is reset."""
    try:
        with Wire(connect(forward.addr)) as wire:
            wire.send(b"ping")
            return wire.read_some()
    except OSError:
        return b""


def test_an_agent_is_let_in_by_its_token_only(bare):
    node = bare.server(*UPSTREAM)
    assert refusal(node) == (401, "missing authorization")
    assert refusal(node, bearer("abc")) == (401, "invalid token")
    assert refusal(node, ("Authorization", "Basic x")) == (401, "unsupported auth type")
    assert refusal(node, bearer(token(exp=soon(-60)))) == (401, "expired token")
    assert refusal(node, bearer(endpoints("other"))) == (401, "endpoint not permitted")
    assert refusal(node, bearer(token()), ("x-piko-tenant-id", "t")) == (401, "unknown tenant")
    for field in (bearer(token(), "Authorization"), bearer(endpoints("web", "x"))):
        with FakeAgent(node.upstream, "web", reply(), headers=[field]):
            eventually(lambda: node.listeners("web") == 1)
        eventually(lambda: node.listeners("web") == 0)
    for reason in ("missing", "invalid", "unsupported_type", "expired", "not_permitted", "unknown_tenant"):
        node.counts(f'piko_auth_rejected_total{{port="upstream",reason="{reason}"}}')
    node.counts('piko_upstreams_refused_total{status="401"}', 6)


def test_an_agent_without_a_good_token_ends_and_says_why(bare, service):
    node = bare.server(*UPSTREAM)
    for flags, text in (
        ([], "missing authorization"),
        (["--connect.token", endpoints("other")], "endpoint not permitted"),
    ):
        agent = bare.agent("http", node, "web", service.addr, "--connect.once", *flags, wait=False)
        assert agent.wait() == 1
        agent.checked = True
        assert f"status 401: {text}" in agent.log


def test_agent_and_forward_send_their_tokens(bare, service):
    node = bare.server(*UPSTREAM, "--proxy.auth.hmac-secret-key", SECRET)
    service.raw, service.handler = True, lambda conn: conn.send(conn.read_some())
    bare.agent("tcp", node, "db", service.addr, "--connect.token", endpoints("db"))
    forward = bare.forward(node, "db", "--connect.token", endpoints("db"))
    with Wire(connect(forward.addr)) as wire:
        wire.send(b"ping")
        assert wire.read_exact(4) == b"ping"
    stranger = bare.forward(node, "db")
    assert through(stranger) == b""
    stranger.wait_line(lambda line: "missing authorization" in line.get("error", ""))


def test_a_fake_agent_is_disconnected_when_its_token_expires(bare, clock):
    node = bare.server(*UPSTREAM, "--upstream.auth.leeway", "0s", env=clock.env)
    with clock.without_expiry():
        end = soon(2)
        agent = FakeAgent(node.upstream, "web", reply(), headers=[bearer(token(exp=end))])
        eventually(lambda: node.listeners("web") == 1)
    with agent:
        eventually(lambda: node.listeners("web") == 0)
        assert time.time() >= end - 0.05
    node.wait_line(lambda line: line["msg"] == "upstream token expired")


def test_leeway_puts_the_disconnect_off_and_a_flag_turns_it_off(bare, clock):
    late = bare.server(*UPSTREAM, "--upstream.auth.leeway", "2s", env=clock.env)
    never = bare.server(
        *UPSTREAM, "--upstream.auth.leeway", "0s", "--upstream.auth.disable-disconnect-on-expiry", env=clock.env
    )
    with clock.without_expiry():
        end = soon(2)
        first = FakeAgent(late.upstream, "web", reply(), headers=[bearer(token(exp=end))])
        second = FakeAgent(never.upstream, "web", reply(), headers=[bearer(token(exp=end))])
        eventually(lambda: late.listeners("web") == never.listeners("web") == 1)
    with first, second:
        eventually(lambda: late.listeners("web") == 0)
        assert time.time() >= end + 1.95
        assert never.listeners("web") == 1
    assert refusal(never, bearer(token(exp=end))) == (401, "expired token")


@timed(4)
def test_a_token_file_is_read_again_on_every_dial(bare, service, tmp_path, limit):
    """The token expires and its replacement comes late: the agent gets 401 for a while and keeps running."""
    node = bare.server(*UPSTREAM, "--upstream.auth.leeway", "0s")
    file = tmp_path / "token"
    file.write_text(f"\n  {token(exp=soon(4))} \n")
    # After a slow start, the first dial already gets the 401.
    agent = bare.agent("http", node, "web", service.addr, "--connect.token-file", file, wait=math.isfinite(limit))
    agent.wait_line(lambda line: "expired token" in line.get("error", ""))
    assert agent.running
    file.unlink()
    agent.wait_line(lambda line: "connect.token_file: expected a readable file" in line.get("error", ""), 20)
    file.write_text(token())
    eventually(lambda: node.listeners("web") == 1, 20)
    assert fetch(node.proxy, "web").body == b"hello"


def test_a_forward_reads_its_token_file_for_every_connection(bare, service, tmp_path):
    node = bare.server("--proxy.auth.hmac-secret-key", SECRET)
    service.raw, service.handler = True, lambda conn: conn.send(conn.read_some())
    bare.agent("tcp", node, "db", service.addr)
    file = tmp_path / "token"
    file.write_text("abc")
    forward = bare.forward(node, "db", "--connect.token-file", file)
    for text, answer in (("abc", b""), (token(), b"ping"), ("", b""), (token({"iss": "again"}), b"ping")):
        file.write_text(text)
        assert through(forward) == answer
    forward.wait_line(lambda line: "expected a token of visible ASCII characters" in line.get("error", ""))


@pytest.mark.parametrize("content", [None, "", "two words", "caf\u00e9"])
def test_an_agent_exits_if_its_token_file_is_invalid_at_startup(bare, service, tmp_path, content):
    node = bare.server()
    file = tmp_path / "token"
    if content is not None:
        file.write_text(content)
    agent = bare.agent("http", node, "web", service.addr, "--connect.token-file", file, wait=False)
    assert agent.wait() == 1
    agent.checked = True
    assert "connect.token_file: expected a" in agent.log


@pytest.mark.insecure
def test_tenants_have_their_own_keys(bare, service, tmp_path):
    file = tmp_path / "server.yaml"
    file.write_text("""
upstream:
  tenants:
    - id: red
      auth: {hmac_secret_key: red secret, issuer: idp}
      endpoints: [web]
    - id: blue
      auth: {hmac_secret_key: blue secret, require_endpoints: true}
      endpoints: [web]
""")
    node = bare.server("--config.path", file)
    red, blue = token({"iss": "idp"}, "red secret"), token({"piko": {"endpoints": ["web"]}}, "blue secret")
    assert refusal(node, bearer(red)) == (401, "unknown tenant")
    assert refusal(node, bearer(red), ("x-piko-tenant-id", "green")) == (401, "unknown tenant")
    assert refusal(node, bearer(red), ("x-piko-tenant-id", "blue")) == (401, "invalid token")
    assert refusal(node, bearer(token({}, "red secret")), ("x-piko-tenant-id", "red")) == (401, "invalid token")
    assert refusal(node, bearer(token({}, "blue secret")), ("x-piko-tenant-id", "blue")) == (
        401,
        "endpoint not permitted",
    )
    bare.agent("http", node, "web", service.addr, "--connect.token", red, "--connect.tenant-id", "red")
    bare.agent("http", node, "web", service.addr, "--connect.token", blue, "--connect.tenant-id", "blue")
    assert node.listeners("web") == 2
    assert (
        fetch(node.proxy, "web", headers=[("x-piko-tenant-id", "any")]).body == b"hello"
    )  # tenants apply to the upstream port only


def test_health_and_readiness_need_no_token_and_all_else_does(bare):
    node = bare.server("--admin.auth.hmac-secret-key", SECRET)

    def status(path, *fields):
        return fetch(node.admin, "admin", path, headers=fields).status

    assert [status(path) for path in ("/health", "/ready", "//health", "/health?x=y")] == [200] * 4
    for path in (
        "/metrics",
        "/status/cluster/nodes",
        "/status/upstream/endpoints",
        "/status/gossip/nodes",
        "/debug/pprof",
        "/else",
        "/health/x",
    ):
        answer = fetch(node.admin, "admin", path)
        assert (answer.status, json.loads(answer.body)["error"]) == (401, "missing authorization"), path
        assert answer.get("www-authenticate") == b'Bearer realm="piko"'
        assert status(path, bearer("abc")) == 401
    for field in (bearer(token()), bearer(token(), "authorization")):
        assert (
            status("/metrics", field) == 200
            and status("/status/cluster/nodes", field) == 200
            and status("/else", field) == 404
        )
    for field in (
        bearer(token(exp=soon(-60))),
        ("authorization", "Basic x"),
        ("authorization", "x"),
        ("x-piko-tenant-id", "t"),
    ):
        assert status("/metrics", *([bearer(token()), field] if field[0] == "x-piko-tenant-id" else [field])) == 401
    for reason, count in {
        "missing": 7,
        "invalid": 7,
        "expired": 1,
        "unsupported_type": 1,
        "malformed": 1,
        "unknown_tenant": 1,
    }.items():
        node.counts(f'piko_auth_rejected_total{{port="admin",reason="{reason}"}}', count, [bearer(token())])


def test_a_token_that_names_endpoints_opens_no_admin_page(bare):
    """Both ports may have one secret, and such a token is for a client or an agent."""
    node = bare.server("--admin.auth.hmac-secret-key", SECRET)
    for field in (bearer(endpoints("web")), bearer(endpoints()), bearer(endpoints("web"))):  # the last one is cached
        for path in ("/metrics", "/status/cluster/nodes", "/health?forward=other"):
            answer = fetch(node.admin, "admin", path, headers=[field])
            assert (answer.status, json.loads(answer.body)["error"]) == (401, "token for endpoints only"), path
        assert fetch(node.admin, "admin", "/health", headers=[field]).status == 200
    node.counts('piko_auth_rejected_total{port="admin",reason="not_permitted"}', 9, [bearer(token())])


def test_a_forwarded_admin_request_keeps_its_token(bare):
    first = bare.server("--admin.auth.hmac-secret-key", SECRET, "--cluster.node-id", "first")
    second = bare.server(
        "--admin.auth.hmac-secret-key", SECRET, "--cluster.node-id", "second", "--cluster.join", first.gossip
    )

    def ask(*fields):
        return fetch(first.admin, "admin", "/status/cluster/nodes/local?forward=second", headers=fields)

    eventually(lambda: ask(bearer(token())).status == 200)
    for field in (bearer(token()), bearer(token(), "Authorization")):
        assert json.loads(ask(field).body)["id"] == "second"
    assert ask().status == 401 and second.ready


@pytest.mark.insecure
def test_agents_of_a_removed_tenant_are_disconnected(bare, service, tmp_path):
    file = tmp_path / "server.yaml"

    def write(**tenants):
        item = "  - {{id: {0}, endpoints: [{1}], auth: {{hmac_secret_key: {0}}}}}\n"
        lines = [item.format(*tenant) for tenant in tenants.items()]
        file.write_text("upstream:\n  tenants:\n" + "".join(lines))

    write(red="web, db", blue="shop")
    node = bare.server("--config.path", file)
    for tenant, endpoint in (("red", "web"), ("red", "db"), ("blue", "shop")):
        bare.agent(
            "http", node, endpoint, service.addr, "--connect.token", token({}, tenant), "--connect.tenant-id", tenant
        )
    write(red="web")
    node.signal(signal.SIGHUP)
    eventually(lambda: node.listeners("shop") == 0 and node.listeners("db") == 0, 10)
    assert node.listeners("web") == 1 and fetch(node.proxy, "web").body == b"hello"


@pytest.mark.insecure
def test_sighup_reloads_keys_and_tenants_and_ignores_an_invalid_configuration(bare, service, tmp_path):
    file = tmp_path / "server.yaml"

    def write(secret, tenants, more=""):
        file.write_text(f"proxy: {{auth: {{hmac_secret_key: {secret}{more}}}}}\nupstream: {{tenants: {tenants}}}\n")

    write("first", "[{id: red, endpoints: ['*'], auth: {hmac_secret_key: red}}]")
    node = bare.server("--config.path", file)
    bare.agent("http", node, "web", service.addr, "--connect.token", token({}, "red"), "--connect.tenant-id", "red")
    first, second = bearer(token({}, "first")), bearer(token({}, "second"))

    def status(field):
        return fetch(node.proxy, "web", headers=[field]).status

    assert (status(first), status(second)) == (200, 401)
    write(
        "second",
        "[{id: red, endpoints: ['*'], auth: {hmac_secret_key: other}}, "
        "{id: blue, endpoints: [x], auth: {hmac_secret_key: blue}}]",
    )
    node.signal(signal.SIGHUP)
    eventually(lambda: status(second) == 200)
    assert status(first) == 401
    assert refusal(node, bearer(token({}, "red")), ("x-piko-tenant-id", "red")) == (401, "invalid token")
    with FakeAgent(node.upstream, "x", reply(), headers=[bearer(token({}, "blue")), ("x-piko-tenant-id", "blue")]):
        assert node.listeners("web") == 1  # connected agents stay connected
    write("third", "[]", ", rsa_public_key: broken")
    node.signal(signal.SIGHUP)
    line = node.wait_line(lambda line: line["msg"] == "configuration not changed")
    assert "proxy.auth.rsa_public_key: expected a PEM" in line["error"] and "third" not in node.log
    assert status(second) == 200
