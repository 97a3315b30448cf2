# SPDX-License-Identifier: MIT
# The records of tenants' tokens, and the step of a rotation that keeps them valid.

import base64
import hashlib
import json
import re
import time

import jwt
import pytest
from harness.private import PrivateServer, new_secret
from harness.tenants import Backend, of_tenant, scoped
from harness.tokens import bearer, derived, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch

pytestmark = [pytest.mark.plain("the test writes the file"), pytest.mark.tokenless("the test writes the file")]

OLD, NEW = new_secret(), new_secret()


def backend(server, secret=OLD, scope="tenants"):
    return Backend(server.node, scoped(scope, derived(secret, "admin")))


def connect(server, endpoint, held):
    return FakeAgent(server.upstream, endpoint, headers=[bearer(held, "authorization")])


def show(server, tenant):
    return json.loads(server.run("server", "tenant", "show", tenant, "-o", "json"))["tokens"]


def add_and_use(server, tenant, **body):
    held = backend(server).add(tenant, **body)
    with connect(server, tenant, held):
        eventually(lambda: any(row["agents"] for row in show(server, tenant)))
    return held


def refusal(server, held):
    answer = fetch(server.upstream, "unused", "/piko/v1/token", headers=[bearer(held, "authorization")])
    return json.loads(answer.body)["error"] if answer.status == 401 else None


def claims(held):
    return jwt.decode(held, options={"verify_signature": False})


def test_each_node_lists_a_used_token_with_its_agents_and_nothing_shows_its_random_bits(piko, service):
    first = PrivateServer(piko, "one", OLD)
    second = PrivateServer(piko, "two", OLD, join=first)
    eventually(lambda: backend(first).ask("PUT", "/tenants/acme")[0] == 200)
    added = backend(first).ask("PUT", "/tenants/acme")[1]
    assert first.node.wait_line(lambda line: line["msg"] == "tenant changed")["token_id"] == added["token_id"]
    assert show(first, "acme") == []

    agent = first.agent("http", "acme-api", service.addr, added["token"])
    [row] = eventually(lambda: show(second, "acme"))
    assert (row["token_id"], row["addr"], row["expires"]) == (added["token_id"], "127.0.0.1", None)
    assert abs(row["first_seen"] - time.time()) < 60 and [one["endpoints"] for one in row["agents"]] == [["acme-api"]]
    assert re.search(f"{added['token_id']} .* never +valid .* at 127.0.0.1", second.run("server", "tenant", "show", "acme"))
    agent.stop()
    eventually(lambda: show(second, "acme")[0]["agents"] == [])

    second.node.stop()
    stored = "".join(file.read_text("latin-1") for file in second.folder.glob("state/*/*"))
    nonce = claims(added["token"])["piko"]["nonce"]
    assert hashlib.sha256(added["token"].encode()).hexdigest() in stored
    assert len(base64.urlsafe_b64decode(f"{nonce}==")) == 16
    assert nonce not in stored + first.node.log + agent.log + json.dumps(row)


def test_the_scope_tenants_revokes_a_recorded_token_and_no_other(piko):
    server = PrivateServer(piko, "one", OLD)
    used, api = add_and_use(server, "acme"), backend(server)
    unused = api.ask("PUT", "/tenants/acme")[1]
    [row] = show(server, "acme")
    with connect(server, "web", server.token("agent", "web")):
        [own] = eventually(lambda: api.ask("GET", "/status/agents?endpoint_id=web")[1])
        assert [api.ask("PUT", f"/revoked/{name}")[0] for name in (own["key"], unused["token_id"])] == [403, 403]
    assert backend(server, scope="read").ask("PUT", f"/revoked/{row['token_id']}")[0] == 403
    assert [api.ask(method, f"/revoked/{row['token_id']}")[0] for method in ("PUT", "DELETE")] == [200, 403]
    assert [refusal(server, held) for held in (used, unused["token"])] == ["revoked token", None]
    assert show(server, "acme")[0]["revoked"]


def test_a_kept_token_outlives_its_secret_for_agents_only_and_until_the_next_rotation(piko):
    server = PrivateServer(piko, "one", OLD)
    held = {name: add_and_use(server, name) for name in ("acme", "mixed", "revoked", "removed")}
    unused, earlier = backend(server).add("unused"), of_tenant("mixed", derived(OLD, "upstream"), sub="mixed")
    connect(server, "mixed-db", earlier).close()

    assert server.reload(NEW, OLD) is None
    kept, uncovered = server.run("server", "tenant", "keep-tokens").split("not covered")
    assert all(show(server, name)[0]["token_id"] in kept for name in held)
    assert [line.split()[0] for line in uncovered.splitlines()[2:]] == ["mixed", "unused"]
    assert [row["endpoint_id"] for row in server.status("secrets")["old"] if row["kind"] == "agent"] == ["mixed-db"]
    late = token({**claims(held["acme"]), "jti": "late"}, derived(OLD, "upstream"))
    connect(server, "acme-late", late).close()

    server.write(NEW)
    server.restart()
    connect(server, "acme", held["acme"]).close()
    assert server.accepts(held["acme"]) == ["upstream"]
    assert {refusal(server, other) for other in (unused, earlier, late)} == {"invalid token"}
    server.run("server", "revoke", show(server, "revoked")[0]["token_id"])
    backend(server, NEW).remove("removed")
    backend(server, NEW).add("removed")
    assert [refusal(server, held[name]) for name in ("revoked", "removed")] == ["revoked token", "tenant was removed"]

    third = new_secret()
    assert server.reload(third, NEW) is None
    assert [row["endpoint_id"] for row in server.status("secrets")["old"] if row["kind"] == "agent"] == ["acme", "mixed"]
    assert server.reload(third) is None
    assert refusal(server, held["acme"]) == "invalid token"


def test_keeping_needs_the_scope_all_from_the_new_line_and_respects_the_date(piko):
    server = PrivateServer(piko, "one", OLD)
    held = add_and_use(server, "acme")
    assert "no old secret" in backend(server, OLD, "all").ask("PUT", "/kept-tokens")[1]["error"]

    assert server.reload(NEW, OLD) is None
    unscoped = Backend(server.node, token({}, derived(NEW, "admin")))
    for caller in (backend(server, OLD, "all"), backend(server, NEW, "tenants"), backend(server, NEW, "read"), unscoped):
        assert caller.ask("PUT", "/kept-tokens")[0] == 403
    for body in ({"befor": "2020-01-01"}, {"before": "2020-02-31"}, {"before": "yesterday"}, {"before": None}, []):
        assert backend(server, NEW, "all").ask("PUT", "/kept-tokens", body)[0] == 400

    seen = show(server, "acme")[0]["first_seen"]
    times = [time.strftime("%FT%T+02:00", time.gmtime(seen + 7200 + later)) for later in (0, 1)]
    for date, expected in (("2020-01-01", "invalid token"), (times[0], "invalid token"), (times[1], None)):
        assert server.reload(NEW, OLD) is None
        assert ("too late" in server.run("server", "tenant", "keep-tokens", "--before", date)) == bool(expected)
        assert server.reload(NEW) is None
        assert refusal(server, held) == expected


@pytest.mark.parametrize("insecure", [False, True])
def test_keeping_needs_persistent_state(piko, insecure):
    server = PrivateServer(piko, "one", NEW, OLD, insecure=insecure)
    del server.settings["state_dir"]
    server.restart()
    status, answer = backend(server, NEW, "all").ask("PUT", "/kept-tokens")
    assert status == 409 and "state_dir" in answer["error"]


def test_a_removed_tenants_agents_and_endpoints_leave_the_lists(piko):
    def listed():
        pages = [backend(server).ask("GET", f"/status/{page}") for server in servers for page in ("fleet", "agents", "endpoints")]
        return [name for name in ("acme", "globex") if name in json.dumps(pages)]

    first = PrivateServer(piko, "one", OLD)
    held = add_and_use(first, "acme")
    add_and_use(first, "globex")
    servers = first, PrivateServer(piko, "two", OLD, join=first)
    with connect(first, "acme-db", held):
        assert listed() == ["acme", "globex"]
        backend(first).remove("acme")
        eventually(lambda: listed() == ["globex"])
    backend(first).add("acme")
    assert listed() == ["globex"]


def test_the_advice_for_suspending_a_tenant_spares_a_token_of_the_same_name(piko):
    server = PrivateServer(piko, "one", OLD)
    customer, own = backend(server).add("backend"), server.token("client", "*", "--name", "backend")
    [name] = re.findall(r"'piko server revoke (\S+)'", " ".join(piko.run("server", "tenant", "remove", "--help").out.split()))
    server.run("server", "revoke", name.replace("ID", "backend"))
    assert refusal(server, customer) == "revoked token" and server.accepts(own) == ["proxy"]
    assert "revoke tenant:backend --undo" in backend(server).ask("PUT", "/tenants/backend")[1]["warnings"][0]
