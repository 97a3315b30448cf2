# SPDX-License-Identifier: MIT
# What a vendor's backend uses besides tenants: the event stream, the API's description, and the manual's example.

import itertools
import json
import runpy
import socket
import subprocess
import sys

import jsonschema_rs
import pytest
from harness.fleet import OLD, OPERATOR, Server, signed_with
from harness.piko import ROOT
from harness.tenants import Backend, scoped
from harness.tokens import token
from harness.usage import eventually
from peer.service import Service, reply
from peer.wire import address

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
]


def test_the_stream_has_the_state_of_the_cluster_and_then_each_change(piko):
    one = Server(piko, "one")
    two = Server(piko, "two", one)
    backend = Backend(two.node)
    held = eventually(lambda: backend.ask("PUT", "/tenants/acme")[1].get("token"))
    eventually(lambda: "acme" in Backend(one.node).states())
    tunnels = [two.tunnel(held, "acme-db", agent="a1"), one.tunnel(held, "acme-api", agent="a1")]
    with Backend(one.node, scoped("read")).events() as events:
        assert events.state["tenants"] == ["acme"] and [agent["id"] for agent in events.state["agents"]] == ["a1"]
        with two.tunnel(backend.add("globex"), "globex", agent="b2"):
            events.wait("agent_connected", "globex")
            for tunnel in tunnels:
                tunnel.close()
            events.wait("agent_disconnected", "acme")
            backend.remove("acme")
            events.wait("endpoint_removed", "")
            assert sorted(change for change in events.changes if change[0] != "endpoint_removed") == [
                ("agent_connected", "globex"), ("agent_disconnected", "acme"),
                ("tenant_added", "globex"), ("tenant_removed", "acme"),
            ]
            with backend.events() as again:
                assert again.state["tenants"] == ["globex"]
                assert [(agent["tenant_id"], agent["endpoints"]) for agent in again.state["agents"]] == [
                    ("globex", ["globex"])
                ]
    api = json.loads(one.node.ask("/openapi.json").body)
    for event in events.received:
        jsonschema_rs.validate({"$ref": "#/components/schemas/Event", "components": api["components"]}, event)


def test_a_stream_ends_with_its_token_and_with_its_node(piko):
    server = Server(piko, "one")
    with Backend(server.node).events() as revoked, Backend(server.node, token({}, OPERATOR)).events() as other:
        server.command("revoke", "backend")
        eventually(lambda: revoked.is_over)
        assert not other.is_over
        server.node.stop()
        eventually(lambda: other.is_over)


@pytest.mark.slow
def test_a_slow_reader_is_disconnected(piko):
    server = Server(piko, "one")
    held, numbers = token({"sub": "x" * 250}, OLD), itertools.count(1)
    with socket.socket() as stuck, Backend(server.node).events() as healthy:
        stuck.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        stuck.connect(address(server.node.admin))
        stuck.sendall(f"GET /events HTTP/1.0\r\nauthorization: Bearer {scoped('read')}\r\n\r\n".encode())
        tunnels = [server.tunnel(held, "e" * 250, agent=f"{next(numbers):x}") for _ in range(300)]
        eventually(lambda: len(healthy.changes) == 300)
        for tunnel in tunnels:
            tunnel.close()
        eventually(lambda: stuck.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), what="a reset")
        eventually(lambda: len(healthy.changes) == 600)
        assert not healthy.is_over


def test_the_backend_of_the_manual_onboards_calls_and_offboards_a_customer(piko, service, monkeypatch):
    server = Server(piko, "one", proxy=signed_with(OLD))
    variables = {"ADMIN_URL": server.node.admin_url, "ADMIN_TOKEN": scoped("tenants"),
                 "PROXY_URL": server.node.proxy_url, "PROXY_TOKEN": token({}, OLD), "no_proxy": "*"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    backend = runpy.run_path(ROOT / "Examples/Backend/python/backend.py")
    events = backend["events"]()
    assert next(events)["type"] == "state"
    service.fresh(reply(body=b"42 orders"))
    piko.agent("http", server.node, "acme-api", service.addr, "--connect.token", backend["onboard"]("acme"), wait=False)
    assert [next(events)["type"] for _ in range(2)] == ["tenant_added", "agent_connected"]
    assert backend["call"]("acme", "/orders").text == "42 orders"
    with Service() as foreign:
        service.fresh(reply(302, headers=[("Location", f"http://{foreign.addr}/"), ("Set-Cookie", "id=acme; Path=/")]))
        assert [backend["call"]("acme", path).status_code for path in ("/", f"@{foreign.addr}/")] == [302, 302]
        assert foreign.count == 0, "the token for all customers has left"
    backend["offboard"]("acme")
    assert [next(events)["type"] for _ in range(2)] == ["tenant_removed", "agent_disconnected"]
    events.close()
    with Service() as other:
        held = backend["onboard"]("globex")
        piko.agent("http", server.node, "globex-api", other.addr, "--connect.token", held, wait=False)
        eventually(lambda: backend["call"]("globex", "/").ok)
        assert other.request().get("cookie") is None


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("held", [scoped("tenants"), token({}, OPERATOR)], ids=["tenants", "revocations"])
def test_schemathesis_finds_no_fault_in_the_api(piko, tmp_path, held):
    # The default statuses for a valid request, and the 412 of If-None-Match.
    statuses = '["2xx", "3xx", "401", "403", "404", "409", "412", "429", "5xx"]'
    (tmp_path / "schemathesis.toml").write_text(f"[checks]\npositive_data_acceptance.expected-statuses = {statuses}\n")
    server = Server(piko, "one")
    with server.tunnel(Backend(server.node).add("busy"), "busy-api"):
        server.dial(token({"sub": "gone"}, OLD), "shop")
        # The stream has no end; the first test of this file validates its events.
        command = [sys.executable, "-m", "schemathesis.cli", "run", f"{server.node.admin_url}/openapi.json",
                   "--header", f"Authorization: Bearer {held}", "--checks", "all", "--exclude-path", "/events",
                   "--max-examples", "40", "--seed", "1", "--no-color"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr
