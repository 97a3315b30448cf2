# SPDX-License-Identifier: MIT
# `piko server revoke` and the admin API behind it: who is locked out loses what is open and stays out until --undo. Also
# what the shared table keeps over a restart, and patterns of endpoints in tokens.

import json

import pytest
from harness.people import Clock
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import reply
from peer.websocket import Refused
from peer.wire import Wire, connect
from support.revoke import GUARDS, OPERATOR, agents, audit, connected, operator, revoke

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]


def serve(piko, node, kind, endpoint, service, claims):
    return piko.agent(kind, node, endpoint, service.addr, "--connect.token", token(claims), wait=False)


@pytest.fixture
def node(piko, tmp_path):
    piko.tokens = None
    return piko.server(*GUARDS, "--state-dir", tmp_path / "state")


@pytest.mark.parametrize(("method", "status", "error"), [("GET", 401, "revoked token"), ("POST", 403, "not allowed")])
def test_a_revoked_request_without_a_response_gets_a_status(piko, held, method, status, error):
    piko.tokens = None
    node = piko.server(*GUARDS, "--proxy.auth.hmac-secret-key", SECRET)
    serve(piko, node, "http", "web", held, {"sub": "agent"})
    eventually(lambda: connected(node, "web"))
    with Client(node.proxy) as ingress:
        ingress.request("web", "/held", method, [bearer(token(sub="ann"))])
        held.request()
        revoke(piko, node, "ann")
        response = ingress.response()
        assert (response.status, json.loads(response.body)["error"]) == (status, error)
        assert ingress.request("web", headers=[bearer(token(sub="bob"))]).response().status == 200


def test_who_is_locked_out_loses_what_is_open_until_it_is_let_in_again(piko, node, service):
    service.raw, service.handler = True, lambda conn: [conn.send(conn.read_some()) for _ in range(9)]
    agent = serve(piko, node, "tcp", "db", service, {"sub": "ann", "piko": {"endpoints": ["db"]}})
    eventually(lambda: connected(node, "db"))
    key = agents(node)["db"]["key"]
    forward = piko.forward(node, "db")
    with Wire(connect(forward.addr)) as wire:
        wire.send(b"ping")
        assert wire.read_exact(4) == b"ping"
        ended = revoke(piko, node, "Ann ")
        assert ended.child.returncode == 0 and ended.out.startswith("Ann is revoked.\n"), (ended.out, ended.log)
        assert "Closed: 1 tunnel." in ended.out
        assert f"It authenticated with {key}. Add --with-key" in ended.out and "restart" not in ended.out
        assert wire.ends() in ("end", "reset")
    agent.wait_line(lambda line: "revoked token" in line.get("error", ""))
    assert agents(node)["db"]["last_seen"] and not connected(node, "db")
    ask = "server", "status", "agents", "--server.url", node.admin_url, "--server.token", token({}, OPERATOR)
    assert piko.run(*ask).out == "none\n" and "LAST SEEN" in piko.run(*ask, "--all").out
    line = audit(node, "locked out")
    assert (line["name"], line["by"]) == ("Ann", "olga") and line["peer"]
    assert audit(node, "disconnected")["endpoint_id"] == "db"
    listed = revoke(piko, node).out.splitlines()
    assert listed[0].split()[0] == "NAME" and listed[1].split()[0] == "ann" and "olga" in listed[1]

    assert revoke(piko, node, "ann", "--undo").out == "ann is restored.\n"
    eventually(lambda: connected(node, "db"))
    assert audit(node, "let in again")["name"] == "ann"
    assert revoke(piko, node).out == "none\n"


def test_a_client_that_is_locked_out_cannot_resume_its_connection(piko, service, tmp_path):
    piko.tokens = None
    piko.tokens = None
    node = piko.server(*GUARDS, "--proxy.auth.hmac-secret-key", SECRET)
    service.raw, service.handler = True, lambda conn: [conn.send(conn.read_some()) for _ in range(9)]
    serve(piko, node, "tcp", "db", service, {"sub": "ann"})
    eventually(lambda: connected(node, "db"))
    forward = piko.forward(node, "db", "--connect.token", token({"sub": "bob"}))
    with Wire(connect(forward.addr)) as wire:
        wire.send(b"ping")
        assert wire.read_exact(4) == b"ping"
        assert "Closed: 1 connection." in revoke(piko, node, "bob").out
        assert wire.ends() in ("end", "reset")
    assert connected(node, "db")


def test_a_list_of_subjects_does_not_pass_for_their_revocation(piko, node):
    for _ in range(2):
        ended = revoke(piko, node, "bob,cy")
        assert ended.child.returncode == 1 and "run the command for each" in ended.log
    assert revoke(piko, node, "bob,cy", "--undo").child.returncode == 0

    with FakeAgent(node.upstream, "web", reply(), headers=[bearer(token({"sub": "Doe, Jo"}))]):
        eventually(lambda: connected(node, "web"))
        assert revoke(piko, node, "Doe, Jo").child.returncode == 0
        eventually(lambda: not connected(node, "web"))


def test_a_token_is_locked_out_by_its_file_or_its_id_and_others_are_not(piko, node, tmp_path):
    leaked, other = token({"piko": {"endpoints": ["web"]}}), token({"piko": {"endpoints": ["web", "x"]}})
    file = tmp_path / "leaked"
    file.write_text(f"{leaked}\n")
    with FakeAgent(node.upstream, "web", reply(), headers=[bearer(leaked)]):
        eventually(lambda: connected(node, "web"))
        name = agents(node)["web"]["name"]
        assert revoke(piko, node, "--token-file", file).out.startswith(f"{name} is revoked.")
        eventually(lambda: not connected(node, "web"))
    with pytest.raises(Refused):
        FakeAgent(node.upstream, "web", reply(), headers=[bearer(leaked)])
    with FakeAgent(node.upstream, "web", reply(), headers=[bearer(other)]):
        eventually(lambda: connected(node, "web"))
    ended = revoke(piko, node, name.swapcase()[:-1] + "!")
    assert f"This subject has not connected since the servers started: did you mean {name}?" in ended.out
    for pattern in ("*@example.com", "device-*"):
        assert "expected the name of one agent, person or token, got a pattern" in revoke(piko, node, pattern).log
    file.write_text("no-token\n")
    assert revoke(piko, node, "--token-file", file).log.startswith("piko: --token-file: expected a JSON Web Token")


def test_with_its_key_a_device_leaves_no_way_in(piko, node, service):
    claims = {"sub": "device-1", "piko": {"endpoints": ["device-1"], "key": "token-abc"}}
    serve(piko, node, "http", "device-1", service, claims)
    eventually(lambda: connected(node, "device-1"))
    assert "token-abc, which is revoked too." in revoke(piko, node, "device-1", "--with-key").out
    rows = json.loads(node.ask("/revoked", [operator()]).body)
    assert [row["name"] for row in rows] == ["device-1", "token-abc"]


def test_a_restart_keeps_who_is_locked_out_and_when_agents_were_here(piko, node, service, tmp_path):
    serve(piko, node, "http", "web", service, {"sub": "ann"})
    eventually(lambda: connected(node, "web"))
    revoke(piko, node, "ann")
    eventually(lambda: not connected(node, "web"))
    node.stop()
    again = piko.server(*GUARDS, "--state-dir", tmp_path / "state")
    with pytest.raises(Refused) as refused:
        FakeAgent(again.upstream, "web", reply(), headers=[bearer(token({"sub": "ann"}))])
    assert json.loads(refused.value.message.body) == {"error": "revoked token"}
    assert agents(again)["web"]["last_seen"]


def test_orders_need_admin_auth_and_a_token_of_an_operator(piko, node):
    def order(method="PUT", path="/revoked/ann", headers=()):
        answer = fetch(node.admin, "admin", path, method, headers)
        return answer.status, json.loads(answer.body or b"{}").get("error")

    assert order() == (401, "missing authorization")
    assert order("GET", "/revoked") == (401, "missing authorization")
    assert order(headers=[bearer(token({"piko": {"endpoints": ["web"]}}))]) == (401, "invalid token")
    assert order(headers=[operator(piko={"endpoints": ["web"]})]) == (401, "token for endpoints only")
    assert order("POST", headers=[operator()]) == (405, "method not allowed")
    assert order("PUT", "/status/agents", [operator()]) == (405, "method not allowed")
    assert order(headers=[operator()])[0] == 200
    line = audit(node, "refused")
    assert line["error"] == "missing authorization" and line["peer"]
    for _ in range(100):
        order()
    minutes = [line["ts"][:16] for line in node.lines() if line["msg"] == "refused"]
    assert len(minutes) <= 20 * len(set(minutes)), "a stranger cannot fill the disk"

    open_node = piko.server()
    answer = fetch(open_node.admin, "admin", "/revoked/ann", "PUT")
    assert (answer.status, json.loads(answer.body)["error"]) == (403, "orders need admin.auth: give it a key")
    assert "needs authentication: set secret_file" in revoke(piko, open_node, "ann").log


def test_an_operator_can_be_locked_out_too(piko, node):
    revoke(piko, node, "olga")
    assert "revoked token" in revoke(piko, node, "ann").log


def test_a_token_permits_endpoints_by_a_pattern(piko, run_token, node):
    made = run_token("--endpoint", "acme-*,db")
    for endpoint, status in (("acme-1", None), ("db", None), ("other", 401), ("acme", 401)):
        try:
            FakeAgent(node.upstream, endpoint, reply(), headers=[bearer(made)]).close()
            assert status is None, endpoint
        except Refused as refused:
            assert refused.message.status == status, endpoint


@pytest.fixture
def run_token(piko):
    def make(*words):
        ended = piko.run("token", *words, env={"PIKO_HMAC_SECRET_KEY": SECRET})
        assert ended.child.returncode == 0, ended.log
        return ended.out.strip()

    return make


def test_a_lone_client_gets_a_line_in_the_audit_log_each_hour(piko, tmp_path):
    piko.tokens, clock = None, Clock(tmp_path)
    node = piko.server("--proxy.auth.hmac-secret-key", SECRET, env=clock.env)
    ann = bearer(token({"sub": "ann", "exp": 2**32}))
    with FakeAgent(node.upstream, "cam", reply()), Client(node.proxy) as client:
        for seconds in (0, 3700):
            clock.set(seconds)
            assert client.request("cam", headers=[ann]).response().status == 200
    eventually(lambda: [line["name"] for line in node.lines() if line["msg"] == "uses"] == ["ann", "ann"], 10)


def test_the_audit_log_names_those_whose_tokens_have_expired(piko):
    piko.tokens = None
    node = piko.server(*GUARDS, "--proxy.auth.hmac-secret-key", SECRET)
    for _ in range(3):
        with pytest.raises(Refused):
            FakeAgent(node.upstream, "cam", reply(), headers=[bearer(token({"sub": "cam-7", "exp": 9, "nbf": 8}))])
        assert fetch(node.proxy, "cam", headers=[bearer(token({"sub": "ann", "exp": 9}))]).status == 401
        nothing = bearer(token({"sub": "bob", "piko": {"endpoints": []}}))
        assert fetch(node.proxy, "cam", headers=[nothing]).status == 401
        assert fetch(node.admin, "admin", "/revoked/ann", "PUT", [operator(sub="olga", exp=9)]).status == 401
    with FakeAgent(node.upstream, "cam", reply(), headers=[bearer(token())]):
        assert fetch(node.proxy, "cam", headers=[bearer(token())]).status == 200
    assert audit(node, "uses")["name"] == audit(node, "serves")["name"], "a token without a subject has an id"
    refusals = [(line.get("name"), line["error"]) for line in node.lines() if line["msg"] == "refused"]
    assert refusals == [
        ("cam-7", "expired token"),
        ("ann", "expired token"),
        ("bob", "endpoint not permitted"),
        ("olga", "expired token"),
    ], "each of them once"
