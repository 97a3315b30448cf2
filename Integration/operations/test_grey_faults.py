# SPDX-License-Identifier: MIT
# Something hangs or half works, and piko passes on the cause that it knows.

import contextlib
import json
import signal
import time

import pytest
from harness.customer import AS_ANN, AUTH, Customer, is_served
from harness.disk import Disk
from harness.people import Office, Person
from harness.ports import free_port
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from support.revoke import GUARDS, operator

pytestmark = [pytest.mark.plain("the files have no TLS"), pytest.mark.tokenless("the tests have tokens of their own")]


def problem(node, kind):
    entries = json.loads(node.ask("/status/problems", [operator()]).body)["problems"]
    return next((entry for entry in entries if entry["kind"] == kind), None)


def test_the_problem_of_an_endpoint_names_the_replica_that_fails(piko, service):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    with Service(reply(500)) as broken:
        for name, each in (("good", service), ("bad", broken)):
            piko.agent("http", node, "web", each.addr, "--connect.token", token(sub=name))
        assert {fetch(node.proxy, "web").status for _ in range(40)} == {200, 500}
        why = eventually(lambda: problem(node, "requests_fail"))["why"]
        assert "agent bad" in why and "good" not in why


@pytest.mark.slow
def test_a_hanging_state_disk_is_reported_and_holds_neither_a_revocation_nor_the_exit(piko, tmp_path):
    disk = Disk(tmp_path)
    node = piko.server(*GUARDS, "--proxy.auth.hmac-secret-key", SECRET[::-1], "--state-dir", tmp_path / "state",
                       "--grace-period", "2s", env=disk.env)

    def is_kept(name):
        return json.loads(fetch(node.admin, "admin", f"/revoked/{name}", "PUT", [operator()], b"", timeout=15).body)["kept"]

    with disk.hanging("state", seconds=3):
        assert is_kept("slow") and not problem(node, "disk_full")
    with disk.hanging("state"):
        assert not is_kept("ann")
        assert "has not finished" in eventually(lambda: problem(node, "disk_full"))["why"]
    eventually(lambda: not problem(node, "disk_full"), 30)
    assert is_kept("bob")
    backend = [operator(sub="backend", piko={"endpoints": [], "scope": "tenants"})]
    added = fetch(node.admin, "admin", "/tenants/globex", "PUT", backend, b"{}")
    assert added.status == 200, added.body

    with disk.hanging("state"):
        with pytest.raises(TimeoutError):
            fetch(node.admin, "admin", "/tenants/acme", "PUT", backend, b"{}", timeout=2)
        assert b"has not finished" in fetch(node.admin, "admin", "/tenants/acme", "PUT", backend, b"{}", timeout=15).body
        node.signal(signal.SIGTERM)
        assert node.wait(10) == 0


@pytest.mark.slow
def test_the_probes_of_peers_fit_into_a_small_head_limit(piko):
    nodes = piko.servers(2, ["--proxy.http.max-header-bytes", "1024"])
    time.sleep(10)
    assert not any("proxy.access" in node.log or problem(node, "port_closed") for node in nodes)


@pytest.mark.slow
def test_a_provider_that_fails_is_listed_until_it_responds(piko, tmp_path):
    (tmp_path / "server.yaml").write_text('access: [{endpoints: ["*"], allow: ["*@example.com"]}]')
    with Service(reply(503)) as provider:
        url = f"http://{provider.addr}"
        node = piko.server("--login.issuer", url, "--login.client-id", "piko", "--login.client-secret", SECRET,
                           "--proxy.public-url", "http://*.localhost:1", "--config.path", tmp_path / "server.yaml")
        assert "status 503" in eventually(lambda: problem(node, "sso_unavailable"), 30)["why"]
        metadata = dict.fromkeys(["issuer", "authorization_endpoint", "token_endpoint", "jwks_uri"], url)
        provider.fresh(reply(200, json.dumps(metadata).encode()))
        eventually(lambda: not problem(node, "sso_unavailable"), 40)


@pytest.mark.slow
def test_a_token_endpoint_that_fails_stays_listed_although_discovery_works(piko):
    with contextlib.closing(Office(piko, 'access: [{endpoints: ["*"], allow: ["*@example.com"]}]')) as office:
        provider, get = office.provider, office.provider.get
        provider.token = lambda request, _: provider.answer(request, {}, 503)
        provider.get = lambda request, path, query: (provider.token(request, {}) if path == "/token" else get(request, path, query))
        assert Person(office, "ann").browser.open(f"http://web.{office.domain}/").status >= 500
        eventually(lambda: problem(office.node, "sso_unavailable"), 30)
        time.sleep(25)
        assert problem(office.node, "sso_unavailable")
        provider.get = get
        eventually(lambda: not problem(office.node, "sso_unavailable"), 40)


def test_a_forward_learns_that_the_agent_cannot_write_its_audit_log(piko, service):
    home, entry = piko.servers(2, AUTH)
    customer = Customer(piko, home.upstream_url, [{"endpoint_id": "lan", "addr": service.addr, "protocol": "network"}])
    customer.start(home, prefix=["sh", "-c", 'exec "$@" 2>/dev/full', "sh"])
    for node in (home, entry):
        forward = piko.forward(node, "lan", "--to", service.addr, *AS_ANN)
        assert not is_served(forward.addr)
        line = forward.wait_line(lambda line: line["msg"] == "endpoint not reached")
        assert "cannot write its audit log" in line["error"] and "hint" not in line
    customer.kill()


def test_an_agent_drops_the_metrics_of_a_removed_listener(piko, service):
    node, port = piko.server(), f"127.0.0.1:{free_port()}"
    kept, removed = ({"endpoint_id": name, "addr": service.addr} for name in ("kept", "removed"))
    customer = Customer(piko, node.upstream_url, [kept, removed], server={"enabled": True, "bind_addr": port}).start(node)

    def series(name):
        return fetch(port, "admin", "/metrics").body.count(f'endpoint="{name}"'.encode())

    assert [fetch(node.proxy, name).status for name in ("kept", "removed")] == [200, 200] and series("removed")
    customer.reload([kept | {"sticky": True}])
    eventually(lambda: not series("removed") and node.log.count("upstream disconnected") == 2)
    assert series("kept")
