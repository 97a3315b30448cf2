# SPDX-License-Identifier: MIT
# What rules for paths, exclusive agents and tenants must keep permitting, and what clients and agents are told.
# test_access_property.py checks that nothing else gets through.

import json
import signal
from contextlib import ExitStack

import pytest
from harness.tokens import SECRET, bearer, endpoints, token
from harness.usage import eventually
from peer import http1
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.websocket import Refused, WebSocket

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]

NEAR = "127.0.0.2"
AUTH = {"auth": {"hmac_secret_key": SECRET}}


def rule(name, allow="everyone", **more):
    return {"endpoints": [name], "allow": [allow], **more}


def configured(piko, tmp_path, **keys):
    piko.tokens = None
    file = tmp_path / "server.yaml"
    file.write_text(json.dumps(keys))
    return "--config.path", file


def repeat_target(conn, head):
    conn.reply(200, head.target)


def agent(node, name, speaks="http", *headers, handler=repeat_target):
    own = [("User-Agent", "piko/0.2.0"), ("x-piko-protocol", speaks)] if speaks else []
    return FakeAgent(node.upstream, name, handler, headers=[*own, *headers])


def test_an_open_path_accepts_ordinary_escapes(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, proxy=AUTH, access=[rule("shop/public"), rule("*", "token")]))
    with agent(node, "shop"):
        for path in ("/public/price%20list.pdf", "/public/%23room%3Aexample.com", "/p%75blic/caf%C3%A9"):
            assert fetch(node.proxy, "shop", path).body == path.encode()
        for tail in ("%2e", "%2F", "%5c", "%25", "%3b", "%00", "%7f", "%zz", "%2", "%ff", "%c3", "..%20"):
            assert fetch(node.proxy, "shop", f"/public/{tail}").status == 401, tail
        for name in ("X-Original-URL", "X_Original_URL", "x.rewrite_url"):
            assert fetch(node.proxy, "shop", "/public/x", headers=[(name, "/admin")]).status == 401, name


def test_an_open_path_accepts_a_header_that_repeats_its_url_and_passes_it_on(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, proxy=AUTH, access=[rule("shop/public"), rule("*", "token")]))

    def get(*values):
        return fetch(node.proxy, "shop", "/public/x?a", headers=[("X-Original-URL", value) for value in values])

    with agent(node, "shop", handler=lambda conn, head: conn.reply(200, head.get("x-original-url"))):
        for value in ("/public/x?a", "https://shop.example.com/public/x?a"):
            assert get(value).body == value.encode()
            assert get(value, "/admin").status == 401
        assert get("https://shop.example.com/admin/public/x?a").status == 401


def test_an_open_route_accepts_every_path_that_stays_in_it(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, proxy=AUTH, access=[rule("shop/api"), rule("*", "token")]))
    with agent(node, "shop"), agent(node, "shop/api"):
        for path in ("/api/p/a%2Fb", "/api/100%25", "/api/a[0]", "/api/a|b"):
            assert fetch(node.proxy, "shop", path).body == path.encode()
        for path in ("/api/..%2fusers", "/api/%252e%252e/users", "/api/..;/users", "/users/../api"):
            assert fetch(node.proxy, "shop", path).status == 401, path


def test_a_token_for_the_endpoint_reaches_its_tcp_service_at_an_open_path(piko, tmp_path):
    def repeat_token(conn, head):
        conn.reply(200, head.get("authorization") or b"none")

    rules = [rule("*/.well-known"), rule("app/api"), rule("*", "token")]
    nodes = piko.servers(2, configured(piko, tmp_path, proxy=AUTH, access=rules))
    signed = (endpoints("app"), endpoints("db"), token(key="another secret"))
    own, *others = (("Authorization", f"Bearer {one}") for one in signed)
    with ExitStack() as stack:
        for name, speaks in (("app", "tcp"), ("app/api", "tcp"), ("web", "http")):
            stack.enter_context(agent(nodes[0], name, speaks, handler=repeat_token))
        eventually(lambda: all(sum(one["upstreams"] for one in node.nodes) == 3 for node in nodes))
        for node in nodes:
            for path in ("/.well-known/x", "/api/x"):
                assert fetch(node.proxy, "app", path, headers=[own]).body == b"none"
                for other in others:
                    assert fetch(node.proxy, "app", path, headers=[other]).status == 403
            assert fetch(node.proxy, "web", "/.well-known/x", headers=[others[1]]).body == others[1][1].encode()


def test_networks_of_a_path_apply_to_tcp_clients_of_the_endpoint_that_the_rule_names(piko, tmp_path):
    limited = [rule(name, networks=[NEAR]) for name in ("site/admin", "game/admin", "*/metrics")]
    node = piko.server(*configured(piko, tmp_path, access=[*limited, rule("*")]))
    with agent(node, "site", "tcp"), agent(node, "db", "tcp"), agent(node, "game", "udp"):
        with pytest.raises(Refused, match="network not allowed"):
            WebSocket.dial(node.proxy, "/_piko/v1/tcp/site")
        assert fetch(node.proxy, "site", "/shop").body == b"/shop"
        for path, source in (("tcp/site", NEAR), ("tcp/db", "127.0.0.1"), ("udp/game", "127.0.0.1")):
            WebSocket.dial(node.proxy, f"/_piko/v1/{path}", source=source).wire.close()


def test_networks_guard_a_path_of_an_open_endpoint(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, access=[rule("shop/admin", networks=[NEAR]), rule("shop")]))
    with agent(node, "shop", speaks=None):
        for path in ("/admin", "/ADMIN/x", "//admin", "/x/../admin", "/admin/../x", "/%2561dmin", "/admin%20"):
            assert fetch(node.proxy, "shop", path).status == 403, path
            assert fetch(node.proxy, "shop", path, source=NEAR).body == path.encode()
        for path in ("/", "/administrator", "/projects/a%2fb", "/x/admin"):
            assert fetch(node.proxy, "shop", path).body == path.encode()
        with pytest.raises(Refused):  # an agent of Piko 0.9 would pass any request on
            WebSocket.dial(node.proxy, "/_piko/v1/tcp/shop")


def test_neither_an_open_path_nor_a_preflight_reaches_a_tcp_service(piko, tmp_path):
    rules = [rule("*/.well-known"), rule("site"), rule("db", "token", preflight=True)]
    proxy = {**AUTH, "allowed_origins": ["https://app.test"]}
    node = piko.server(*configured(piko, tmp_path, proxy=proxy, access=rules))
    preflight = [("Origin", "https://app.test"), ("Access-Control-Request-Method", "PUT")]
    with agent(node, "db", "tcp") as db, agent(node, "site", "tcp"):
        for answer in (fetch(node.proxy, "db", "/.well-known/x"), fetch(node.proxy, "db", "/", "OPTIONS", preflight)):
            assert (answer.status, json.loads(answer.body)["error"]) == (403, "endpoint serves TCP, not HTTP")
        assert db.accepted.empty()
        assert fetch(node.proxy, "site", "/.well-known/x").status == 200, "its own rule permits it"


def test_preflight_with_a_wildcard_skips_agents_that_declare_no_protocol(piko, tmp_path):
    rules = [{"endpoints": ["*", "Named"], "allow": ["token"], "preflight": True}]
    node = piko.server(*configured(piko, tmp_path, proxy=AUTH, access=rules))
    preflight = [("Origin", "https://app.test"), ("Access-Control-Request-Method", "PUT")]
    with agent(node, "db", None) as db, agent(node, "named", None), agent(node, "web"):
        answers = [fetch(node.proxy, name, "/x", "OPTIONS", preflight) for name in ("db", "named", "web")]
        assert [answer.status for answer in answers] == [403, 200, 200] and b"must name its endpoint" in answers[0].body
        assert db.accepted.empty()


def test_a_route_keeps_its_own_host_name_and_odd_paths_on_every_node(piko, tmp_path):
    flags = configured(
        piko,
        tmp_path,
        proxy={**AUTH, "domains": ["example.com"]},
        hosts=[{"host": "hooks.test", "endpoint_id": "shop/hooks"}],
        access=[rule("shop/hooks"), rule("shop/api", "token")],
    )
    nodes = piko.servers(2, flags)
    with agent(nodes[0], "shop/hooks"), agent(nodes[0], "shop/api"):
        for node in nodes:
            login = [bearer(endpoints("shop/api"))]
            eventually(
                lambda node=node, login=login: fetch(node.proxy, "shop", "/api/a%2fb", headers=login).status == 200
            )
            eventually(lambda node=node: fetch(node.proxy, "shop", "/hooks").status == 200)
            with Client(node.proxy) as client:
                client.send(http1.head_bytes("GET /paid HTTP/1.1", [("Host", "hooks.test")]))
                assert client.response().body == b"/paid"
            assert fetch(node.proxy, "shop/hooks", "/paid").status != 200


def test_a_new_rule_for_a_path_ends_only_the_requests_for_that_path(piko, tmp_path):
    def repeat(conn, head):
        socket = WebSocket.accept(conn, head=head)
        while (payload := socket.recv()) is not None:
            socket.send(payload)

    node = piko.server(*configured(piko, tmp_path, access=[rule("shop")]))
    with agent(node, "shop", handler=repeat):
        admin, chat = (WebSocket.dial(node.proxy, path, host="shop.test") for path in ("/admin/ws", "/chat"))
        with admin.wire, chat.wire:
            configured(piko, tmp_path, access=[rule("shop/admin", networks=[NEAR]), rule("shop")])
            node.signal(signal.SIGHUP)
            admin.wire.settimeout(10)
            assert admin.wire.ends() in ("end", "reset")
            chat.send(b"still here")
            assert chat.recv() == b"still here"


def serving(node, name, subject, *headers):
    return agent(node, name, "http", bearer(token(sub=subject)), *headers)


def test_only_its_owner_serves_the_routes_of_an_exclusive_agent(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, upstream=AUTH))
    exclusive = ("x-piko-exclusive", "1")
    with serving(node, "shop", "ann", exclusive), serving(node, "shop/api", "ann"), serving(node, "blog/x", "ben"):
        assert node.listeners("shop/api") == 1
        for arguments in (("shop/login", "ben"), ("shop/api", "ben"), ("blog", "ann", exclusive)):
            with pytest.raises(Refused, match="another agent serves this endpoint"):
                serving(node, *arguments)


def test_two_long_subjects_are_different_owners(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, upstream=AUTH))
    ann, ben = (f"spiffe://cluster.example.com/ns/{'production-' * 4}shop/sa/{name}" for name in ("ann", "ben"))
    with serving(node, "shop", ann, ("x-piko-exclusive", "1")), serving(node, "shop/api", ann):
        assert node.listeners("shop/api") == 1
        with pytest.raises(Refused, match="another agent serves this endpoint"):
            serving(node, "shop/login", ben)


def test_an_exclusive_agent_is_protected_whatever_the_case(piko, tmp_path):
    node = piko.server(*configured(piko, tmp_path, upstream=AUTH))
    exclusive = ("x-piko-exclusive", "1")
    with serving(node, "MyApp", "ann", exclusive), serving(node, "myapp/api", "ann"), serving(node, "Blog/x", "ben"):
        for arguments in (("myapp/login", "ben"), ("MYAPP/x", "ben"), ("myapp", "ben"), ("blog", "ann", exclusive)):
            with pytest.raises(Refused, match="another agent serves this endpoint"):
                serving(node, *arguments)


@pytest.mark.slow
def test_other_nodes_also_protect_the_routes_of_an_exclusive_agent(piko, tmp_path):
    first, second = piko.servers(2, configured(piko, tmp_path, upstream=AUTH))
    with serving(first, "shop", "ann", ("x-piko-exclusive", "1")):
        eventually(lambda: fetch(second.proxy, "shop").status == 200)
        with serving(second, "shop/api", "ann"), pytest.raises(Refused, match="another agent serves this endpoint"):
            serving(second, "shop/login", "ben")


@pytest.mark.insecure
def test_the_tenant_with_the_more_specific_pattern_owns_a_name(piko, tmp_path):
    patterns = {"acme": ["acme-*"], "corp": ["acme-corp-*"], "twin": ["acme-corp-*"], "old": None}
    tenants = [{"id": name, **AUTH, **({"endpoints": own} if own else {})} for name, own in patterns.items()]
    flags = configured(piko, tmp_path, upstream={"tenants": tenants})
    check = piko.run("server", *flags, "--config.check")
    assert check.child.returncode == 0 and "acme-corp-* belongs to corp and twin, not to acme (acme-*)" in check.log
    node = piko.server(*flags)
    with ExitStack() as stack:
        for tenant, name in (("acme", "acme-api"), *((one, "acme-corp-api") for one in ("corp", "twin", "old"))):
            stack.enter_context(serving(node, name, "x", ("x-piko-tenant-id", tenant)))
        for name in ("acme-corp-api", "acme-corp-api/login", "acme-CORP-api"):
            with pytest.raises(Refused, match="not permitted"):
                serving(node, name, "x", ("x-piko-tenant-id", "acme"))


def test_a_public_path_with_a_wildcard_skips_agents_that_declare_no_protocol(piko, tmp_path):
    hooks = {"endpoints": ["*/hooks", "named/hooks"], "allow": ["everyone"]}
    nodes = piko.servers(2, configured(piko, tmp_path, proxy=AUTH, access=[hooks, rule("open"), rule("*", "token")]))
    reached = []

    def record(conn, head):
        reached.append(head.target)
        conn.reply(200)

    home = nodes[0]
    with agent(home, "db", None, handler=record), agent(home, "named", None), agent(home, "open", None), agent(home, "web"):
        piko.spread(home, "db", "named", "open", "web")
        for node in nodes:
            for headers in ([], [("Origin", "https://other.test")]):
                refused = fetch(node.proxy, "db", "/hooks/anonymous", headers=headers)
                assert refused.status == 403 and b"must name its endpoint" in refused.body
            assert fetch(node.proxy, "db", "/hooks", headers=[("Authorization", f"Bearer {token()}")]).status == 200
            assert [fetch(node.proxy, name, "/hooks").body for name in ("named", "open", "web")] == [b"/hooks"] * 3
    assert reached == [b"/hooks"] * 2
