# SPDX-License-Identifier: MIT
# What a cache or an ingress that many clients share may do with a response: Cache-Control, Vary and X-Accel-Redirect.

import contextlib
import shutil
import signal
import types
import unittest.mock

import pytest
from harness.needs import require
from harness.people import Office, Person
from harness.piko import Piko, listening
from harness.ports import free_port
from harness.process import Process
from harness.real import owned, plain_user
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer import http1, tls
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service, reply, script

pytestmark = [pytest.mark.plain("the caches speak plain HTTP"), pytest.mark.tokenless("the rules decide about tokens")]

RULES = """
access:
  - {endpoints: [open/reports], allow: [token]}
  - {endpoints: [open/staff], allow: [everyone], networks: [127.0.0.2/32]}
  - {endpoints: [open, other, "*/assets"], allow: [everyone]}
  - {endpoints: [office], allow: [everyone], networks: [127.0.0.2/32]}
  - {endpoints: [sso], allow: ["*@example.com"]}
  - {endpoints: ["*"], allow: [token]}
hosts:
  - {host: www.shop.test, endpoint_id: open}
proxy:
  domains: [localhost]
  trusted_proxies: [127.0.0.1]
  shared_caching: [Checked-*]
"""
PUBLIC = b"public, max-age=600, s-maxage=600"
FOR_CDNS = [("X-Accel-Expires", "600"), ("Surrogate-Control", "max-age=600+600"), ("CDN-Cache-Control", "max-age=600"),
            ("Cloudflare-CDN-Cache-Control", "max-age=600"), ("Edge-Control", "cache-maxage=600s")]
TOKEN = [bearer(token())]
USER, STRANGER = "127.0.0.2", "127.0.0.9"

# As Cloudflare by default: stores files without Cache-Control, and ignores Vary.
NGINX = """
daemon off; master_process off; pid {base}/pid; events {{}}
http {{
  access_log off; proxy_cache_path {base}/cache keys_zone=all:1m;
  client_body_temp_path {base}/t; proxy_temp_path {base}/t; fastcgi_temp_path {base}/t;
  uwsgi_temp_path {base}/t; scgi_temp_path {base}/t;
  server {{
    listen {addr}; proxy_http_version 1.1; proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $remote_addr;
    proxy_cache all; proxy_cache_key $host$request_uri; proxy_cache_valid 200 206 2h; proxy_cache_revalidate on;
    proxy_ignore_headers Vary;
    location / {{ proxy_pass http://127.0.0.1:{port}; }}
  }}
}}
"""
SQUID = """
http_port {addr} accel vhost
cache_peer 127.0.0.1 parent {port} 0 no-query no-digest no-netdb-exchange originserver
http_access allow all
never_direct allow all
refresh_pattern . 120 100% 120
range_offset_limit none
dns_nameservers 127.0.0.1
pid_filename none
access_log none
cache_log {base}/cache.log
visible_hostname test
pinger_enable off
netdb_filename none
shutdown_lifetime 0 seconds
max_filedescriptors 256
"""


def files(conn, head):
    """Each body has a serial number, so a repeated one comes from a cache."""
    conn.service.requests.put(head)
    fields = [("ETag", '"1"'), ("Last-Modified", "Wed, 01 Jan 2025 00:00:00 GMT")]
    if b"bare" not in head.target:
        fields += [("Cache-Control", PUBLIC.decode()), *FOR_CDNS]
    body = b"file %05d" % conn.service.requests.qsize()
    if head.get("if-none-match"):
        conn.reply(304, b"", fields)
    elif head.get("range"):
        conn.reply(206, body[:4], [*fields, ("Content-Range", "bytes 0-3/10")])
    else:
        conn.reply(200, body, fields)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, loops):
    """All agents are at the first of two nodes."""
    piko = Piko(tmp_path_factory.mktemp("caches"), loops)
    with contextlib.ExitStack() as stack:
        service = stack.enter_context(Service(files))
        stack.callback(piko.stop)
        office = stack.enter_context(contextlib.closing(Office(piko, RULES, "--insecure")))
        piko.agent("tcp", office.node, "raw", service.addr)
        piko.agent("http", office.node, "picky", service.addr, "--allow", "token")
        for name in ("open", "open/reports", "other", "office", "sso", "api", "checked-docs"):
            piko.agent("http", office.node, name, service.addr)
        second = piko.server(*office.flags, "--cluster.join", office.node.gossip)

        def get(addr, host, target="/", headers=(), source=USER):
            host = host if "." in host else f"{host}.{office.domain}".lstrip(".")
            with Client(addr, source=source) as client:
                client.send(http1.head_bytes(f"GET {target} HTTP/1.1", [("Host", host), *headers]))
                return client.response()

        eventually(lambda: get(second.proxy, "checked-docs", "/", TOKEN).status == 200)
        ann = Person(office, "ann")
        office.provider.person = ann.claims
        assert ann.browser.open(f"http://sso.{office.domain}/").status == 200
        yield types.SimpleNamespace(
            nodes=[office.node, second], service=service, get=get, login=ann.browser.line(f"sso.{office.domain}"))


@pytest.fixture(params=[0, 1], ids=["own node", "other node"])
def node(request, cluster):
    cluster.service.fresh(files)
    return cluster.nodes[request.param].proxy


@pytest.fixture(params=["nginx", "squid"])
def cache(request, node, tmp_path):
    require(request.param)
    user = plain_user("proxy")
    base, addr = owned(user), f"127.0.0.1:{free_port()}"
    text, flags = (NGINX, ["-e", "stderr", "-c"]) if request.param == "nginx" else (SQUID, ["-N", "-f"])
    (base / "config").write_text(text.format(base=base, addr=addr, port=node.rpartition(":")[2]))
    process = Process([request.param, *flags, base / "config"], tmp_path, "cache", user=user, cwd=base)
    try:
        eventually(lambda: listening(addr), what="the cache listens")
        yield addr
    finally:
        process.end(signal.SIGTERM)
        shutil.rmtree(base)


def protected(cluster):
    return [("api", "", TOKEN), ("sso", "", cluster.login), ("office", "", []), ("open", "/staff", []),
            ("open", "/reports", TOKEN), ("www.shop.test", "/staff", []), ("raw", "/assets", TOKEN),
            ("picky", "/assets", TOKEN)]


def test_a_cache_serves_no_protected_response_to_a_stranger(cluster, cache):
    ways = [[], [("Range", "bytes=0-3")], [("If-None-Match", '"1"')]]
    for host, folder, credentials in protected(cluster):
        for name in ("bare", "public"):
            for index, way in enumerate(ways):
                path = f"{folder}/{name}-{index}.pdf"
                assert cluster.get(cache, host, path, credentials + way).status in (200, 206, 304), (host, path)
                assert {cluster.get(cache, host, path, each, STRANGER).status for each in ways} <= {401, 403}, (host, path)


def test_a_cache_stores_public_responses_but_not_under_the_name_of_another_endpoint(cluster, cache):
    for host, path, credentials in (("open", "/bare.js", []), ("api", "/assets/a.js", TOKEN), ("checked-docs", "/", TOKEN)):
        assert cluster.get(cache, host, path, credentials).body == cluster.get(cache, host, path, source=STRANGER).body

    planted = cluster.get(cache, "open", "/app.js", [("x-piko-endpoint", "other")])
    assert planted.status == 200 and cluster.get(cache, "open", "/app.js").body != planted.body


def test_a_cache_that_ignores_vary_does_not_mix_up_endpoints_that_share_a_host_name(cluster, cache):
    def body(endpoint, path):
        response = cluster.get(cache, "127.0.0.1", path, [("x-piko-endpoint", endpoint)])
        assert response.status == 200
        return response.body

    assert body("open", "/shared.js") != body("other", "/shared.js")
    assert body("checked-docs", "/assets/listed.js") == body("checked-docs", "/assets/listed.js")


def test_protected_responses_lose_the_fields_for_shared_caches(cluster, node):
    # At a public path, the service learns the name of a user who has logged in.
    for host, folder, credentials in [*protected(cluster), ("sso", "/assets", cluster.login)]:
        for status, way in ((200, []), (304, [("If-None-Match", '"1"')])):
            response = cluster.get(node, host, f"{folder}/a", credentials + way)
            assert (response.status, response.get("cache-control")) == (status, b"private, max-age=600"), host
            assert not any(response.get(name) for name, _ in FOR_CDNS)
    assert cluster.get(node, "offline", "/", TOKEN).get("cache-control") == b"private"

    for host, path in (("open", "/"), ("sso", "/assets/a"), ("www.shop.test", "/")):
        response = cluster.get(node, host, path)
        assert (response.get("cache-control"), response.get("vary")) == (PUBLIC, None)
        assert all(response.get(name) for name, _ in FOR_CDNS)


def test_other_cache_directives_stay(cluster, node):
    for lines, expected in [
        ([], "private"),
        (["PUBLIC,,S-MaxAge = 5", "no-transform , immutable"], "private, no-transform, immutable"),
        (['private="set-cookie, a", max-age=1'], "private, max-age=1"),
        (['no-cache="a\\", public", publicity, public'], 'private, no-cache="a\\", public", publicity'),
        (['no-store, a="\\'], 'private, no-store, a="\\'),
    ]:
        cluster.service.fresh(reply(headers=[("Cache-Control", line) for line in lines]))
        assert cluster.get(node, "api", "/", TOKEN).get("cache-control") == expected.encode()


def test_a_304_gets_no_field_that_would_replace_the_stored_one(cluster, node):
    for fields, expected in [
        ([], (None, None)),
        ([("Vary", "Cookie")], (b"Cookie, x-piko-endpoint", None)),
        ([("Cache-Control", "public, no-cache")], (None, b"private, no-cache")),
    ]:
        cluster.service.fresh(reply(304, headers=fields))
        response = cluster.get(node, "other", "/", [("x-piko-endpoint", "open")])
        assert (response.status, response.get("vary"), response.get("cache-control")) == (304, *expected)


def test_a_response_varies_by_the_header_that_chose_its_endpoint(cluster, node):
    named = [("x-piko-endpoint", "open")]
    for lines, expected in [([], "x-piko-endpoint"), (["Cookie", "X-Piko-Endpoint, Origin"], "Cookie, Origin, x-piko-endpoint"),
                            (["Cookie", "*"], "*")]:
        cluster.service.fresh(reply(headers=[("Vary", line) for line in lines]))
        response = cluster.get(node, "127.0.0.1", "/", named)
        assert (response.get("vary"), response.get("cache-control")) == (expected.encode(), b"private")

    cluster.service.fresh(reply())
    for host in ("OPEN", "www.shop.test"):
        response = cluster.get(node, host, "/", named)
        assert (response.status, response.get("vary"), response.get("cache-control")) == (200, None, None), host
    for host in ("other", "offline", ""):  # the last one has the login pages
        response = cluster.get(node, host, "/", named)
        assert (response.get("vary"), response.get("cache-control")) == (b"x-piko-endpoint", b"private"), host


def test_the_bare_domain_varies_also_for_requests_without_the_header(piko, service):
    node = piko.server("--proxy.domains", "piko.example.com")
    piko.agent("http", node, "piko", service.addr)
    with Client(node.proxy) as client:
        client.send(http1.head_bytes("GET / HTTP/1.1", [("Host", "piko.example.com")]))
        response = client.response()
    assert (response.body, response.get("vary")) == (b"hello", b"x-piko-endpoint")


def test_client_certificates_make_responses_private(piko, authority, service):
    identity = authority.identity()
    node = piko.server(*identity.flags("proxy.tls"), "--proxy.tls.client-cas", authority.roots)
    piko.agent("http", node, "web", service.addr)
    with unittest.mock.patch.dict(tls.trusted, {node.proxy: authority.context(identity)}):
        assert fetch(node.proxy, "web").get("cache-control") == b"private"


def test_a_reload_of_shared_caching_applies_to_open_connections(piko, service, tmp_path):
    config = tmp_path / "server.yaml"
    config.write_text("proxy: {shared_caching: [web]}")
    node = piko.server("--config.path", config, "--proxy.auth.hmac-secret-key", SECRET)
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        assert client.request("web", headers=TOKEN).response().get("cache-control") is None
        config.write_text("proxy: {shared_caching: []}")
        node.signal(signal.SIGHUP)
        eventually(lambda: client.request("web", headers=TOKEN).response().get("cache-control") == b"private")


def test_a_service_cannot_redirect_an_ingress_to_the_routes_of_piko(piko):
    node = piko.server()
    with FakeAgent(node.upstream, "web", reply()) as agent:
        eventually(lambda: node.listeners("web"))

        def passed(target, headers=()):
            line = f"X-Accel-Redirect: {target}\r\n"
            agent.fresh(script(f"HTTP/1.1 103 \r\n{line}\r\nHTTP/1.1 200 \r\n{line}Content-Length: 0\r\n\r\n".encode()))
            response = fetch(node.proxy, "web", headers=headers)
            return [head.get("x-accel-redirect") for head in (*response.interim, response.head)]

        for target in ("/_piko/v1/tcp/db", "_piko", "//_piko/x", "/./%5Fpiko", "/%255fPIKO/x", "/a%2Fb/../_piko", "/\\_piko;a/x",
                       "/piko/v1/token", "/piko/a/%2e%2e/v1/upstream/db", "https://host/_piko/x", "//host/_piko/x",
                       "/a%3F/../_piko", "/prefix/_piko/v1/tcp/db"):
            assert passed(target) == [None] * 2, target
        for target in ("/files/100%25.pdf", "@download", "/piko/logo.png", "/files/_piko/a", "/_pikos", "/a?b=/../_piko"):
            assert passed(target) == [target.encode()] * 2
        assert passed("/files/a", [("Connection", "Upgrade"), ("Upgrade", "websocket")]) == [None] * 2
