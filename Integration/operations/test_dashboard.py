# SPDX-License-Identifier: MIT
# What the dashboard of port 8002 gets from the nodes, and who gets it. test_pages.py drives the page itself.

import contextlib
import json
import re
import time

import pytest
from harness.fleet import OLD, OPERATOR, Server, signed_with
from harness.process import PikoProcess
from harness.tenants import Backend, of_tenant, scoped
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import reply
from support.dashboard import overview


def row(node, name):
    return next((one for one in overview(node)["endpoints"] if one["endpoint_id"] == name), None)


def test_every_node_lists_all_endpoints_and_its_own_traffic(piko, service):
    one, two = piko.servers(2)
    service.fresh(reply(500))
    agent = piko.agent("http", two, "web", service.addr)
    eventually(lambda: (row(one, "web") or {}).get("tunnels") == 1)
    for _ in range(3):
        fetch(one.proxy, "web")
    eventually(lambda: row(one, "web")["requests"] == 3)
    assert row(one, "web")["errors"] == 3 and row(one, "web")["median_ms"] > 0
    assert row(two, "web")["tunnels"] == 1 and row(two, "web")["requests"] == 0, "one has counted them already"
    assert "request" not in [line["msg"] for line in overview(one)["warnings"]]
    assert overview(one)["failing"][0]["endpoint_id"] == "web" and overview(one)["errors"] == 3
    assert overview(one, f"forward={overview(two)['id']}") ["id"] == overview(two)["id"] != overview(one)["id"]
    agents = json.loads(one.ask(f"/status/upstream/agents?endpoint_id=web&forward={overview(two)['id']}").body)
    assert [agent["endpoint_id"] for agent in agents] == ["web"]
    assert json.loads(two.ask("/status/upstream/agents?endpoint_id=other").body) == []
    agent.stop()
    assert eventually(lambda: row(one, "web")["gone_since"]) and row(one, "web")["tunnels"] == 0


def test_endpoints_are_searched_and_come_in_pages(piko, service, tmp_path):
    node = piko.server()
    names = [f"shop-{number:03}" for number in range(120)] + ["other"]
    path = tmp_path / "agent.yaml"
    path.write_text(json.dumps({"listeners": [{"endpoint_id": name, "addr": service.addr} for name in names]}))
    flags = ["--config.path", path, "--connect.url", node.upstream_url, "--connect.share", *piko.dialling]
    piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags))
    eventually(lambda: overview(node)["found"] == 121)
    shown, after = [], ""
    while page := [one["endpoint_id"] for one in overview(node, f"search=SHOP&limit=50&after={after}")["endpoints"]]:
        assert len(page) <= 50
        shown += page
        after = page[-1]
    assert shown == names[:-1]
    assert overview(node, "search=nothing")["found"] == 0


def test_warnings_and_certificates_are_shown(piko, authority):
    node = piko.server(*authority.expiring(days=3).flags("upstream.tls"))
    shown = overview(node)
    assert [one["port"] for one in shown["certificates"]].count("upstream") == 1
    assert "certificate expires soon" in [line["msg"] for line in shown["warnings"]]


def test_the_certificates_of_host_names_are_shown_and_the_next_to_end_comes_first(piko, authority, tmp_path):
    path, hosts = tmp_path / "server.yaml", []
    for host, days in (("shop.example.com", 30), ("blog.example.com", 3)):
        own = authority.identity(f"DNS:{host}", days)
        hosts.append({"host": host, "endpoint_id": "web", "tls": {"cert": own.cert, "key": own.key}})
    path.write_text(json.dumps({"proxy": {"domains": ["piko.test"]}, "hosts": hosts}))
    shown = overview(piko.server("--config.path", path, *authority.identity().flags("proxy.tls")))
    assert shown["host_certificates"] == 2
    certificates = shown["next_host_certificates"]
    assert [one["host"] for one in certificates] == ["blog.example.com", "shop.example.com"]
    assert abs(certificates[0]["ends"] - time.time() - 3 * 86400) < 600 and certificates[0]["automatic"] is False


@pytest.mark.tokenless("the test has its own token")
def test_the_page_is_open_and_its_data_needs_the_token_of_the_port(piko):
    node = piko.server("--admin.auth.hmac-secret-key", SECRET)
    page = node.ask("/")
    assert page.status == 200 and b"<!doctype html>" in page.body
    policy = page.get("content-security-policy").decode()
    assert "default-src 'none'" in policy and "unsafe" not in policy
    files = re.findall(rb'(?:src|href)="([^"]+)"', page.body)
    assert len(files) >= 3 and all(node.ask(f"/{name.decode()}").status == 200 for name in files)
    assert node.ask("/status/overview").status == 401
    assert node.ask("/status/overview", [bearer(token(), "authorization")]).status == 200
    assert fetch(node.admin, "admin", "/", method="POST").status == 405


@pytest.mark.tokenless("the test has its own token")
def test_the_page_learns_whether_it_can_lock_somebody_out_and_when_the_list_changes(piko):
    assert overview(piko.server())["orders"] is None
    node = piko.server("--admin.auth.hmac-secret-key", SECRET)
    operator = [bearer(token(), "authorization")]

    def orders():
        return json.loads(node.ask("/status/overview", operator).body)["orders"]

    before = orders()
    assert before is not None
    assert fetch(node.admin, "admin", "/revoked/ann", "PUT", operator).status == 200
    assert orders() != before


@pytest.mark.usefixtures("own_tokens")
@pytest.mark.tokenless("the test makes its own tokens")
@pytest.mark.plain("the backend of the tests speaks plain HTTP")
def test_endpoints_show_who_can_reach_them_and_only_operators_who_may_revoke_get_the_rules(piko):
    rules = [
        {"endpoints": ["shop", "api/hooks"], "allow": ["everyone"]},
        {"endpoints": ["db"], "allow": ["token"], "networks": ["10.8.0.0/16"]},
        {"endpoints": ["api"], "allow": ["token"]},
    ]
    server = Server(piko, "one", access=rules, proxy=signed_with(OLD))

    def rows(query, held):
        status, page = Backend(server.node, held).ask("GET", f"/status/overview?{query}")
        return {one["endpoint_id"]: one for one in page["endpoints"]} if status == 200 else status

    with contextlib.ExitStack() as agents:
        for name in ("shop", "api", "db", "forgotten"):
            agents.enter_context(server.tunnel(token({"sub": name}, OLD)))
        eventually(lambda: len(rows("", scoped("read"))) == 4)
        levels = {name: one["access"] for name, one in rows("", scoped("read")).items()}
        assert levels == {"shop": "public", "api": "token", "db": "restricted", "forgotten": "restricted"}
        assert set(rows("access=public", scoped("read"))) == {"shop", "api"}, "one path of api is public"
        assert rows("endpoint_id=db", scoped("all"))["db"]["rules"][0]["networks"] == ["10.8.0.0/16"]
        for scope in ("read", "tenants"):
            assert "10.8.0.0" not in json.dumps(rows("endpoint_id=db", scoped(scope))["db"])
        assert rows("endpoint_id=db", of_tenant("acme", OPERATOR)) == 401
