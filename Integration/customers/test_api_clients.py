# SPDX-License-Identifier: MIT
# The admin API with the clients that backends use: chunked bodies, an EventSource, and a generated Go client.

import json
import os
import pathlib
import re
import signal
import subprocess
import sys

import jsonschema_rs
import pytest
from harness.fleet import OPERATOR, Server
from harness.needs import PREVIOUS_COMMIT, require
from harness.piko import ROOT, Node
from harness.tenants import Backend, scoped
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.client import Client
from peer.service import Service, reply
from peer.wire import connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
]
SPECIFICATION = ROOT / "Sources/PikoTenants/openapi.json"


def specification_of(release: str | None) -> str:
    if not release:
        return SPECIFICATION.read_text()
    require("history")
    return subprocess.check_output(["git", "show", f"{release}:./openapi.json"], cwd=SPECIFICATION.parent, text=True)


def test_a_chunked_body_is_read_up_to_the_limit(piko):
    node = Server(piko, "one").node
    head = f"PUT /tenants/acme HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {scoped('tenants')}\r\n"
    for chunks, status in [
        (b'a;x=1\r\n{"limits":\r\ne\r\n{"tunnels":7}}\r\n0\r\nA: b\r\n\r\n', b"200"),
        (b"0\r\n\r\n", b"200"),
        (b"zz\r\n", b"400"),
        (b"ffff\r\n" + b" " * 5000, b"413"),
    ]:
        with connect(node.admin) as client, client.makefile("rb") as response:
            client.sendall(f"{head}Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n".encode())
            assert response.read(25) == b"HTTP/1.1 100 Continue\r\n\r\n"
            for start in range(0, len(chunks), 7):
                client.sendall(chunks[start : start + 7])
            assert re.findall(rb"HTTP/1.1 (\d+)", response.read()) == [status]
    assert Backend(node).ask("GET", "/tenants/acme")[1]["limits"]["tunnels"] == 7


def test_a_display_name_is_kept_until_it_is_changed(piko):
    server, name = Server(piko, "one"), 'Müller & Söhne "Nord"'
    flags = "--server.url", server.node.admin_url, "--server.token", scoped("tenants")
    piko.run("server", "tenant", "add", "c17", "--display-name", name, *flags)
    Backend(server.node).add("c17", limits={"tunnels": 1})
    server.node.stop()
    server.start()

    backend = Backend(server.node)
    assert [row["display_name"] for row in backend.ask("GET", "/tenants?search=nord")[1]] == [name]
    assert name in server.command("tenant", "list").out
    for wrong in ("a\nb", "x" * 201, 7):
        assert backend.ask("PUT", "/tenants/c17", {"display_name": wrong})[0] == 400
    flags = "--server.url", server.node.admin_url, *flags[2:]
    piko.run("server", "tenant", "add", "c17", "--display-name", "", *flags)
    assert backend.ask("GET", "/tenants/c17")[1]["display_name"] == ""


@pytest.mark.slow
def test_an_event_source_continues_after_its_node_has_restarted(piko, held, browser):
    _, node = piko.servers(2)
    piko.agent("http", node, "shop", held.addr)
    browser.get(f"{node.admin_url}/openapi.json")
    browser.execute_script(
        "window.seen = {state: 0, error: 0}; const source = new EventSource('/events');"
        "for (const name in seen) source.addEventListener(name, () => seen[name]++)"
    )
    eventually(lambda: browser.execute_script("return seen.state"))
    with Client(node.proxy) as client:
        client.request("shop", "/held")
        held.request()
        node.signal(signal.SIGTERM)
        # The end of the stream, and then one attempt at the draining node.
        eventually(lambda: browser.execute_script("return seen.error") >= 2, 20)
        assert node.ask("/events").status == 503
        held.gate.set()
    node.wait(40)
    piko.start(Node, "again", node.command[1:])
    eventually(lambda: browser.execute_script("return seen.state") == 2, 30)


def test_each_integer_without_a_maximum_has_64_bits():
    def check(schema: dict) -> dict:
        if schema.get("type") in ("integer", ["integer", "null"]) and "maximum" not in schema:
            assert schema.get("format") == "int64", schema
        return schema

    specification = json.loads(SPECIFICATION.read_text())
    # The client chooses this value, and the server accepts any size. A format would imply a maximum.
    del specification["components"]["parameters"]["limit"]
    json.loads(json.dumps(specification), object_hook=check)


def closed(schema: dict) -> dict:
    """Forbids undocumented fields. It marks the places that use a schema, so that `allOf` can still extend one."""
    for part in [*schema.get("properties", {}).values(), schema.get("items", {}), schema.get("schema", {})]:
        part["unevaluatedProperties"] = False
    return schema


@pytest.mark.insecure
@pytest.mark.parametrize("release", [None, PREVIOUS_COMMIT])
def test_the_specification_has_each_field_of_real_responses(piko, service, authority, release):
    """Clients that were generated from a release's specification may reject any other field."""
    api = json.loads(specification_of(release), object_hook=closed)
    # Behind a proxy, a TCP endpoint without a rule is public. A certificate that expires soon is a problem.
    identity = authority.expiring(days=3)
    proxy = {"trusted_proxies": ["10.0.0.1"], "tls": {"cert": identity.cert, "key": identity.key}}
    server, checked = Server(piko, "one", proxy=proxy), set()

    def resolve(part: dict) -> dict:
        kind, name = part.get("$ref", "/").split("/")[-2:]
        return api["components"][kind][name] if name else part

    def validate(schema: dict, value: object) -> None:
        jsonschema_rs.validate(schema | {"components": api["components"], "unevaluatedProperties": False}, value)

    def check(method: str, route: str, status: int = 200, body: bytes = b"", host: str = "", **query: object):
        operation = api["paths"][route][method.lower()]
        parameters = {part["name"]: part["schema"] for part in map(resolve, operation.get("parameters", []))}
        for name, value in query.items():
            validate(parameters[name], value)
        target = re.sub("{.*}", "acme", route) + "?" + "&".join(f"{name}={value}" for name, value in query.items())
        held = token({}, OPERATOR) if route.startswith("/revoked") else scoped("tenants")
        with Client(server.node.admin, 30) as client:
            answer = client.request("admin", target, method, [bearer(held)], body, host=host).response(method)
        assert answer.status == status, answer.body
        described, value = resolve(operation["responses"][str(status)]), json.loads(answer.body)
        validate(described["content"]["application/json"]["schema"], value)
        assert ("X-Total-Count" in described.get("headers", {})) == bool(answer.get("x-total-count"))
        checked.add((route, method.lower()))
        return value

    with Backend(server.node).events() as events:
        held = check("PUT", "/tenants/{id}", body=b'{"display_name": "Acme"}')["token"]
        agent = piko.agent("tcp", server.node, "acme-db", service.addr, "--connect.token", held, wait=False)
        row = eventually(lambda: check("GET", "/status/fleet", state="healthy", tenant_id="acme")["agents"])[0]
        assert row["protocols"] == ["tcp"]
        assert check("GET", "/status/fleet", agent_id=row["id"], endpoint_id="acme-db")["states"]["online"] == 1
        for state in ("degraded", "service_down", "disabled"):
            assert check("GET", "/status/fleet", state=state)["found"] == 0
        eventually(lambda: check("GET", "/status/endpoints")[0].get("public"))
        assert "tenants" in eventually(lambda: check("GET", "/status/problems", limit=5)["problems"])[0]
        assert check("GET", "/status/problems")["problems"]
        assert check("GET", "/status/agents") and check("GET", "/tenants") and check("GET", "/tenants/{id}")
        check("GET", "/status/agents", 404, forward="missing")
        check("GET", "/tenants", 421, host="other.test")
        check("PUT", "/tenants/{id}", 413, b" " * 5000)
        events.wait("agent_connected", "acme")

        agent.stop()
        events.wait("agent_disconnected", "acme")
        assert check("GET", "/status/fleet", state="offline")["agents"] and check("GET", "/status/agents")
        check("PUT", "/revoked/{name}")
        assert check("GET", "/revoked")
        check("DELETE", "/revoked/{name}")
        check("DELETE", "/tenants/{id}")
        events.wait("tenant_removed", "acme")

    for event in events.received:
        validate({"$ref": "#/components/schemas/Event"}, event)
    operations = {(route, method) for route, item in api["paths"].items() for method in item if method != "parameters"}
    assert operations - checked == {("/events", "get")}


BACKEND = """package main

import ("context"; "fmt"; "os"; api "backend/api")

func must[T any, R any](value T, _ R, err error) T {
    if err != nil { panic(err) }
    return value
}

func main() {
    settings := api.NewConfiguration()
    settings.Servers = api.ServerConfigurations{{URL: os.Args[1]}, {URL: os.Args[2]}}
    client := api.NewAPIClient(settings).DefaultAPI
    node := context.WithValue(context.Background(), api.ContextAccessToken, os.Args[3])
    must(client.PutTenant(node, "acme").TenantChange(api.TenantChange{DisplayName: api.PtrString("Acme")}).Execute())
    must(client.ListTunnels(node).Execute())
    must(client.ListProblems(node).Execute())
    must(client.ListAgents(node).Execute())
    must(client.Revoke(node, "acme").Execute())
    must(client.ListRevocations(node).Execute())
    must(client.Restore(node, "acme").Execute())
    fmt.Println(must(client.ListTenants(node).Execute())[0].GetDisplayName())
    must(client.RemoveTenant(node, "acme").Execute())
    fmt.Println(must(client.ListAgents(context.WithValue(node, api.ContextServerIndex, 1)).Execute()).Agents[0].Bytes)
}
"""


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize("release", [None, PREVIOUS_COMMIT])
def test_a_generated_go_client_uses_the_api_and_reads_large_counters(piko, tmp_path, release):
    """The clients have the generator's defaults, with which they reject unknown fields."""
    require("java", "go")
    specification, properties = tmp_path / "openapi.json", "withGoMod=false"
    specification.write_text(specification_of(release))

    generator = pathlib.Path(sys.executable).with_name("openapi-generator-cli")
    options = "-g", "go", "-p", properties, "-i", specification, "-o", tmp_path / "api"
    subprocess.run([generator, "generate", *options], check=True, stdout=subprocess.DEVNULL)
    # No operation returns this type, and it alone needs a module from the network.
    (tmp_path / "api/model_event.go").unlink()
    (tmp_path / "go.mod").write_text("module backend\ngo 1.18\n")
    (tmp_path / "main.go").write_text(BACKEND)
    subprocess.run(["go", "build", "."], check=True, cwd=tmp_path, env=os.environ | {"GOPROXY": "off"})

    server = Server(piko, "one")
    with server.tunnel(Backend(server.node).add("acme"), "acme-db"):
        eventually(lambda: server.page("/status/fleet")["agents"])
        fleet = server.page("/status/fleet")
        fleet["agents"][0]["bytes"] = 5 << 30
        with Service(reply(200, json.dumps(fleet).encode(), [("Content-Type", "application/json")])) as later:
            words = tmp_path / "backend", server.node.admin_url, f"http://{later.addr}", scoped("tenants")
            assert subprocess.check_output(words, text=True).split() == ["Acme", str(5 << 30)]
