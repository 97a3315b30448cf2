# SPDX-License-Identifier: MIT
# At a limit, a node refuses or sheds the tenant or subject that has the most, and a tenant can have limits of its own.

import contextlib
import json
import socket
import subprocess

import pytest
from harness.fleet import OLD, OPERATOR, reload
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tenants import Backend
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent, dial_tunnel
from peer.client import Client, fetch
from peer.service import Service, reply
from peer.websocket import WebSocket
from peer.wire import readable
from support.fair_share import hang

pytestmark = [pytest.mark.tokenless("each owner has a token of its own"), pytest.mark.plain("independent of TLS")]

AUTH = ["--upstream.auth.hmac-secret-key", SECRET]
UPGRADE = [
    ("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Version", "13"),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
]


def serve(piko, node, subject, endpoint, addr, kind="http"):
    return piko.agent(kind, node, endpoint, addr, "--connect.token", token(sub=subject), "--connect.tunnels", "1")


def refusal(node, endpoint, headers):
    response = fetch(node.upstream, endpoint, f"/piko/v1/upstream/{endpoint}", headers=[*UPGRADE, *headers])
    return response.status, json.loads(response.body)["error"]


def tunnels(node):
    return json.loads(node.ask("/status/upstream/endpoints").body)


@pytest.mark.parametrize("is_forwarded", [False, True], ids=["at the tunnel", "through a peer"])
def test_hanging_requests_of_one_subject_give_way_to_another(piko, service, is_forwarded):
    service.fresh(reply())
    home, entry = piko.servers(2 if is_forwarded else 1, [*AUTH, "--proxy.limits.connections", "30"])
    with Service(hang) as hanging, contextlib.ExitStack() as stack:
        endpoints = [f"noisy-{number}" for number in range(2)]
        for endpoint in endpoints:
            serve(piko, home, "noisy", endpoint, hanging.addr)
        serve(piko, home, "quiet", "quiet", service.addr)
        pages = [f"/status/gossip/nodes/{node['id']}" for node in entry.nodes]
        eventually(lambda: sum(entry.ask(page).body.count(b"_internal:owner-") for page in pages) == 3)
        clients = []
        for number in range(60):
            clients.append(stack.enter_context(Client(entry.proxy, 60)).request(endpoints[number % 2]))
            # A lone owner can use the whole limit. Peers need a few connections, too.
            if number < (15 if is_forwarded else 30):
                hanging.request(60)
        eventually(lambda: len(readable([client.wire.sock for client in clients], 0)) >= 30)
        assert [fetch(entry.proxy, "quiet", timeout=60).status for _ in range(10)] == [200] * 10
    assert entry.metric('piko_proxy_connections_refused_total{limit="connections"}') > 0


def test_the_newest_connection_is_shed_for_an_http2_client_and_the_oldest_stays(piko, service):
    service.fresh(reply())
    node = piko.server(*AUTH, "--proxy.limits.connections", "4")
    with Service(hang) as hanging, Service(lambda conn: conn.send(conn.read_exact(4)), raw=True) as database:
        serve(piko, node, "noisy", "db", database.addr, "tcp")
        session = WebSocket.dial(node.proxy, "/_piko/v1/tcp/db", (), 60)
        serve(piko, node, "noisy", "api", hanging.addr)
        serve(piko, node, "quiet", "quiet", service.addr)
        with contextlib.ExitStack() as stack:
            waiting = [stack.enter_context(Client(node.proxy, 60)).request("api") for _ in range(3)]
            for _ in waiting:
                hanging.request(60)
            curl = ["curl", "-sS", "--http2-prior-knowledge", "-H", "x-piko-endpoint: quiet", node.proxy_url]
            with Client(node.proxy, 60) as kept:
                assert kept.request("quiet").response().status == 200
                shed = eventually(lambda: [one for one in waiting if readable([one.wire.sock], 0)])[0].response()
                assert (shed.status, json.loads(shed.body)["error"]) == (503, "too many connections")
                assert subprocess.run(curl, capture_output=True, check=True).stdout == b"hello"
        session.send(b"ping")
        assert session.recv() == b"ping"
        session.close()


def test_file_descriptors_are_shared_without_a_setting(piko, service):
    service.fresh(reply())
    node = piko.server(*AUTH, descriptor_limit=(200, 400))
    with Service(hang) as hanging, contextlib.ExitStack() as stack:
        serve(piko, node, "noisy", "noisy", hanging.addr)
        serve(piko, node, "quiet", "quiet", service.addr)
        sockets = []
        while not readable(sockets, 0):
            sockets.append(stack.enter_context(Client(node.proxy, 60)).request("noisy").wire.sock)
            eventually(lambda: readable(sockets, 0.002) or hanging.count >= len(sockets))
        assert [fetch(node.proxy, "quiet", timeout=60).status for _ in range(10)] == [200] * 10
        assert hanging.count > 200
    assert node.metric('piko_proxy_connections_refused_total{limit="descriptors"}') > 0


def test_limits_of_a_tenant_in_the_table_apply_to_its_open_tunnel(piko):
    node = piko.server("--upstream.auth.hmac-secret-key", OLD, "--admin.auth.hmac-secret-key", OPERATOR,
                       "--proxy.queue-timeout", "0s")
    backend = Backend(node)
    acme = [bearer(backend.add("acme", limits={"tunnels": 1}), "authorization")]
    with FakeAgent(node.upstream, "acme-api", hang, headers=acme) as agent, contextlib.ExitStack() as stack:
        assert refusal(node, "acme-more", acme) == (503, "too many upstreams of this tenant")
        stack.enter_context(Client(node.proxy)).request("acme-api")
        agent.request(60)
        backend.add("acme", limits={"connections": 1})
        # The loops answer this after they have the new limit.
        assert node.metric('piko_tenant_open{tenant="acme"}', [bearer(backend.token, "authorization")]) == 1
        assert fetch(node.proxy, "acme-api").status == 503


def test_a_subject_with_all_tunnels_gives_up_half_of_them(piko):
    node = piko.server(*AUTH, "--upstream.limits.sessions", "4")
    noisy, quiet = ([bearer(token(sub=name), "authorization")] for name in ("noisy", "quiet"))
    with contextlib.ExitStack() as stack:
        for number in range(4):
            stack.enter_context(FakeAgent(node.upstream, f"noisy-{number}", headers=noisy))
        assert refusal(node, "noisy-4", noisy) == (503, "too many upstreams")
        for number in range(2):
            stack.enter_context(FakeAgent(node.upstream, f"quiet-{number}", reply(), headers=quiet))
        assert refusal(node, "quiet-2", quiet) == refusal(node, "noisy-3", noisy) == (503, "too many upstreams")
        eventually(lambda: sorted(tunnels(node)) == ["noisy-0", "noisy-1", "quiet-0", "quiet-1"])
        assert fetch(node.proxy, "quiet-1").status == 200


def test_a_tenant_has_limits_of_its_own(piko, tmp_path):
    path = tmp_path / "server.yaml"

    def write(**limits):
        tenant = {"id": "acme", "endpoints": ["*"], "auth": {"hmac_secret_key": SECRET}, "limits": limits}
        path.write_text(json.dumps({"upstream": {"tenants": [tenant]}}))

    write(tunnels=1, connections=2)
    home, peer = piko.servers(2, ["--config.path", path])
    acme = [bearer(token(sub="another"), "authorization"), ("x-piko-tenant-id", "acme")]
    with Service(hang) as hanging, contextlib.ExitStack() as stack:
        flags = ["--connect.token", token(), "--connect.tenant-id", "acme", "--connect.tunnels", "1"]
        piko.agent("http", home, "api", hanging.addr, *flags)
        assert refusal(home, "more", acme) == (503, "too many upstreams of this tenant")
        eventually(lambda: any(node["endpoints"] for node in peer.nodes))
        for node in (home, peer):
            stack.enter_context(Client(node.proxy)).request("api")
            hanging.request(60)
        for node in (home, peer):
            response = fetch(node.proxy, "api")
            assert response.status == 503 and b"the tenant has reached its limit of connections" in response.body
        assert home.metric('piko_tenant_refused_total{tenant="acme",limit="connections"}') >= 2
        eventually(lambda: b"refuses connections of the tenant acme." in peer.ask("/status/problems").body)

        write(connections=3)
        reload(home)
        home.counts('piko_tenant_open{tenant="acme"}', 2)
        dial_tunnel(home.upstream, "more", acme).close()
        stack.enter_context(Client(home.proxy)).request("api")
        hanging.request(60)
    home.counts('piko_tenant_open{tenant="acme"}', 0)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_with_limits_of_2000_a_tenant_that_tries_twice_as_much_causes_no_error_for_others(piko, service, tmp_path):
    service.fresh(reply())
    tenants = [{"id": name, "endpoints": [f"{name}-*"], "auth": {"hmac_secret_key": name * 10}} for name in ("noisy", "quiet")]
    limits = {"upstream": {"tenants": tenants, "limits": {"sessions": 2000}}, "proxy": {"limits": {"connections": 2000}}}
    (tmp_path / "server.yaml").write_text(json.dumps(limits))
    node = piko.server("--config.path", tmp_path / "server.yaml", "--proxy.access-log.disable")

    def start(tenant, name, count, addr):
        connect = {"url": node.upstream_url, "token": token({}, tenant * 10), "tenant_id": tenant, "tunnels": 1}
        listeners = [{"endpoint_id": f"{tenant}-{name}{number}", "addr": addr} for number in range(count)]
        (tmp_path / f"{name}.yaml").write_text(json.dumps({"connect": connect, "listeners": listeners}))
        return piko.start(PikoProcess, "agent", ["agent", "start", "--config.path", tmp_path / f"{name}.yaml"])

    with socket.create_server(("127.0.0.1", free_port()), backlog=4096) as hanging, contextlib.ExitStack() as stack:
        agents = [start("quiet", "early", 1, service.addr)]
        eventually(lambda: "quiet-early0" in tunnels(node))
        noisy = start("noisy", "api", 4000, f"127.0.0.1:{hanging.getsockname()[1]}")
        eventually(lambda: len(tunnels(node)) == 2000, 120)
        agents.append(start("quiet", "late", 20, service.addr))
        eventually(lambda: node.metric('piko_tenant_tunnels{tenant="quiet"}') == 21, 60)
        eventually(lambda: len(tunnels(node)) == 2000)
        targets, statuses = [name for name in tunnels(node) if name.startswith("noisy")], []
        for number in range(4000):
            stack.enter_context(Client(node.proxy, 60)).request(targets[number % len(targets)])
            if number % 20 == 0:
                statuses.append(fetch(node.proxy, f"quiet-late{number // 20 % 20}", timeout=60).status)
        statuses += [fetch(node.proxy, "quiet-early0", timeout=60).status for _ in range(50)]
        assert statuses == [200] * 250
        eventually(lambda: 1900 < node.metric('piko_tenant_open{tenant="noisy"}') <= 2000)
        assert [line for agent in agents for line in agent.lines() if line["level"] != "info"] == []
        noisy.kill()
        noisy.checked = True
