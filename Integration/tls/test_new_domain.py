# SPDX-License-Identifier: MIT
# A cluster moves to a new domain as the manual describes it, and its agents keep their URL.

import pytest
import yaml
from harness.guide import blocks
from harness.ports import free_port
from harness.private import PrivateServer, new_secret
from harness.tokens import bearer
from harness.usage import eventually
from peer import http1
from peer.tls import TLSSocket
from peer.wire import Wire, connect

pytestmark = [pytest.mark.plain("the test writes the file"), pytest.mark.tokenless("the test writes the file")]

OLD, NEW = "piko.localhost", "piko.new.localhost"
UPGRADE = [("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Version", "13"),
           ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==")]


@pytest.mark.slow
def test_agents_keep_the_old_domain_after_the_move(piko, authority, service):
    def start(name, **more):
        tls = {"cert": str(identity.cert), "key": str(identity.key), "client": {"root_cas": str(authority.roots)}}
        proxy = {"tls": tls, "redirect_addr": f"127.0.0.1:{free_port()}"}
        return PrivateServer(piko, name, secret, domain=OLD, proxy=proxy, **more)

    def status(host, path, *fields):
        with Wire(TLSSocket(connect(second.proxy), authority.context(), host)) as wire:
            wire.send(http1.head_bytes(f"GET {path} HTTP/1.1", [("Host", host), *fields]))
            return http1.read_response(wire, "GET").status

    def dial(host, *fields):
        return status(host, "/piko/v1/upstream/other", *UPGRADE, *fields)

    secret, identity = new_secret(), authority.identity(",".join(f"DNS:{name},DNS:*.{name}" for name in (OLD, NEW)))
    first = start("one")
    second = start("two", join=first)
    held, client = first.token("agent", "*"), bearer(first.token("client", "*"))
    for endpoint in ("web", "piko"):
        url = f"https://{OLD}:{first.proxy.rpartition(':')[2]}"
        piko.agent("http", url, endpoint, service.addr, "--connect.token", held, "--connect.tls.root-cas", authority.roots)
    eventually(lambda: status(f"web.{OLD}", "/", client) == 200)

    [block] = blocks("traffic/domains-and-routing", "Move to a new domain")
    moved = yaml.safe_load(block.replace("piko.example.com", OLD).replace("piko.example.net", NEW))
    for server in (first, second):
        server.settings["proxy"]["domains"] = moved["proxy"]["domains"]
        assert server.reload() is None
    for server in (first, second):
        server.settings["domain"] = moved["domain"]
        server.restart()
    # For clients, the bare name selects an endpoint by its first label, as any other in proxy.domains does.
    eventually(lambda: {status(host, "/", client) for host in (f"web.{OLD}", f"web.{NEW}", OLD)} == {200}, 30)

    agent = bearer(held, "authorization")
    assert [dial(OLD, agent), dial(NEW, agent), dial(OLD)] == [101, 101, 401]
    assert 101 not in (dial(f"web.{OLD}", agent), dial(OLD, agent, ("x-piko-endpoint", "web")))
    second.settings["hosts"] = [{"host": OLD, "endpoint_id": "web"}]
    assert second.reload() is None
    assert dial(OLD, agent) != 101
