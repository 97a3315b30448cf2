# SPDX-License-Identifier: MIT
# Who gets in with `access` and `login`: people with a browser, machines with a token, and nobody else. Every endpoint
# belongs to somebody else, so a login for one must be worth nothing at another.

import base64
import contextlib
import itertools
import json
import re
import time

import pytest
from harness.people import Clock
from harness.piko import Piko
from harness.tokens import SECRET as TOKENS
from harness.tokens import bearer, ec_key, endpoints, key_set, token
from harness.usage import eventually
from peer import http1
from peer.client import Client, fetch
from peer.provider import CLIENT, SECRET, Browser, Provider
from peer.service import Service, reply
from peer.websocket import UPGRADE, WebSocket

pytestmark = pytest.mark.usefixtures("own_tokens")
DOMAIN = "piko.test"
KEY = ec_key()
RULES = """
access:
  - {endpoints: [hooks, "web/hooks", "*/.well-known"], allow: [everyone]}
  - {endpoints: [near], allow: [everyone], networks: [10.0.0.0/8]}
  - {endpoints: [vault], allow: ["group:dba"]}
  - {endpoints: [web, other, piko], allow: ["*@example.com", token], preflight: true}
"""


class Site:
    """A node with rules behind a load balancer that ends TLS, with agents and their service."""

    ENDPOINTS = ("web", "other", "vault", "hooks", "piko")

    def __init__(self, directory, loops, nodes=1, **options):
        self.piko = Piko(directory, loops, tokens=False)
        self.service = Service()
        self.provider = Provider(KEY, key_set(one=KEY))
        file = directory / "server.yaml"
        file.write_text(RULES)
        self.flags = [
            *("--config.path", file, "--proxy.public-url", f"https://*.{DOMAIN}", "--insecure"),
            *("--login.issuer", self.provider.url, "--login.client-id", CLIENT, "--login.client-secret", SECRET),
            *("--proxy.auth.hmac-secret-key", TOKENS),
            *(["--cluster.gossip.keys", "0b" * 32] if nodes > 1 else []),
        ]
        self.first, self.last = self.piko.servers(nodes, self.flags, **options)
        for endpoint in self.ENDPOINTS:
            self.piko.agent("http", self.last, endpoint, self.service.addr, "--connect.tunnels", "1")
        self.node = self.first

    def browser(self):
        return Browser(DOMAIN, lambda: self.node.proxy)

    def close(self):
        self.service.close()
        self.provider.close()
        self.piko.stop()


@pytest.fixture(scope="module")
def shared(tmp_path_factory, loops):
    """A site with one node, and one with two, each started when a test needs it."""
    sites = {}

    def get(nodes):
        if nodes not in sites:
            sites[nodes] = Site(tmp_path_factory.mktemp("access"), loops, nodes)
        return sites[nodes]

    yield get
    for site in sites.values():
        site.close()


def fresh(site):
    site.service.fresh(reply())
    site.provider.person = {"sub": "1", "email": "ann@example.com", "email_verified": True}
    site.provider.userinfo, site.provider.error, site.node = {}, None, site.first
    site.provider.reason, site.provider.scopes, site.provider.signs_with_secret = "", None, False
    yield site
    assert not site.service.errors and not site.provider.problems


@pytest.fixture
def site(shared):
    yield from fresh(shared(1))


@pytest.fixture
def pair(shared):
    """Two nodes. The agents are at the last one."""
    yield from fresh(shared(2))


@pytest.fixture
def ann(site):
    """A browser that has logged in at `web`."""
    browser = site.browser()
    assert browser.open(f"https://web.{DOMAIN}/").body == b"hello"
    site.service.request()
    return browser


def error(response):
    return response.status, json.loads(response.body)["error"]


def test_a_login_for_a_page_is_one_for_its_api(pair):
    """Both are behind another node, and the API has an agent of its own."""
    with Service(reply(body=b"the api")) as api:
        agent = pair.piko.agent("http", pair.last, "web/api", api.addr)
        eventually(lambda: error(fetch(pair.node.proxy, "web", "/api"))[0] == 401)
        browser = pair.browser()
        assert browser.open(f"https://web.{DOMAIN}/").body == b"hello"
        assert browser.open(f"https://web.{DOMAIN}/api/orders").body == b"the api"
        agent.stop()


def test_a_person_logs_in_once_and_the_service_knows_who_it_is(site):
    site.provider.person |= {"groups": ["dba", "staff"]}
    browser, before = site.browser(), site.provider.logins
    assert browser.open(f"https://web.{DOMAIN}/a/b?c=d&e=%2f").body == b"hello"
    head = site.service.request().head
    assert (head.target, head.get("x-piko-user"), head.get("x-piko-email")) == (b"/a/b?c=d&e=%2f", b"1", b"ann@example.com")
    assert head.get("x-piko-groups") == b"dba", "only groups that rules name"
    assert browser.open(f"https://vault.{DOMAIN}/").body == b"hello"
    assert site.provider.logins == before + 1
    assert max(len(value) for jar in browser.cookies.values() for value in jar.values()) < 1000
    eventually(lambda: '"user":"ann@example.com"' in site.node.log, what="the access log names the person")


def test_the_login_and_invented_names_never_enter_a_tunnel(site, ann):
    invented = [("X-Piko-User", "root"), ("x-piko-email", "root@example.com"), ("X-Piko-Groups", "all")]
    ann.cookies[f"web.{DOMAIN}"]["theirs"] = "1"
    assert ann.send(f"https://web.{DOMAIN}/", headers=invented).body == b"hello"
    head = site.service.request().head
    assert head.get("cookie") == b"theirs=1" and head.get("x-piko-user") == b"1" and head.get("x-piko-groups") is None
    ann.send(f"https://hooks.{DOMAIN}/", headers=invented)
    assert not re.search(rb"(?i)x-piko-(user|email|groups)", site.service.request().head.raw)


def test_scripts_and_sockets_get_an_error_that_they_can_read(site):
    browser, url = site.browser(), f"https://web.{DOMAIN}/"
    origin = ("Origin", f"https://other.{DOMAIN}")
    script = browser.send(url, headers=[("Accept", "*/*"), origin])
    assert error(script) == (401, "login required") and script.get("access-control-allow-origin") == origin[1].encode()
    for method, headers in (("POST", browser.PAGE), ("GET", [*browser.PAGE, *UPGRADE])):
        assert browser.send(url, method, headers, b"" if method == "POST" else None).status == 401
    assert browser.send(url, headers=[("Accept", "text/html"), ("Sec-Fetch-Mode", "cors")]).status == 401


def test_a_cookie_counts_only_for_the_endpoint_of_its_host_name(site, ann):
    stolen = ann.line(f"web.{DOMAIN}")
    asked = site.browser()
    assert asked.send(f"https://other.{DOMAIN}/", headers=stolen).status == 401
    assert ann.send(f"https://web.{DOMAIN}/", headers=[("X-Piko-Endpoint", "other")]).status == 401
    assert ann.send(f"https://web.{DOMAIN}/_piko/v1/tcp/other", headers=UPGRADE).status == 401
    assert asked.send(f"https://{DOMAIN}/", headers=[*Browser.PAGE, *stolen]).body.count(b"Log in") > 0
    assert site.service.requests.empty()


def test_only_a_page_of_the_same_host_acts_with_a_login(site, ann):
    url, foreign = f"https://web.{DOMAIN}/", ("Origin", f"https://other.{DOMAIN}")
    own = ("Origin", f"https://web.{DOMAIN}")
    basic = ("Authorization", f"Basic {base64.b64encode(f'x:{token()}'.encode()).decode()}")
    assert error(ann.send(url, "POST", [foreign], b"x")) == (403, "origin not allowed")
    assert error(ann.send(url, headers=[foreign, *UPGRADE])) == (403, "origin not allowed")
    assert error(site.browser().send(url, "DELETE", [foreign, basic])) == (403, "origin not allowed")
    assert site.service.requests.empty()
    assert ann.send(url, "POST", [own], b"x").status == 200 and ann.send(url, headers=[foreign]).status == 200
    for browser in (ann, site.browser()):
        assert browser.send(url, "POST", [foreign, bearer(token())], b"x").status == 200


def test_tokens_count_also_as_passwords_and_other_passwords_are_for_the_service(site, ann):
    def basic(password):
        return ("Authorization", f"Basic {base64.b64encode(f'user:{password}'.encode()).decode()}")

    stranger, url = site.browser(), f"https://web.{DOMAIN}/"
    for fields in ([bearer(endpoints("web"), "Authorization")], [basic(endpoints("web"))]):
        assert stranger.send(url, headers=fields).status == 200
        assert site.service.request().head.get("authorization") is None
    assert error(stranger.send(url, headers=[bearer(endpoints("other"))])) == (401, "endpoint not permitted")
    assert error(stranger.send(url, headers=[basic("secret")])) == (401, "login required")
    assert b'Basic realm="piko"' in stranger.send(url).head.all("www-authenticate"), "many programs wait to be asked"
    script = stranger.send(url, headers=[("Sec-Fetch-Mode", "cors")])
    assert script.head.all("www-authenticate") == [b'Bearer realm="piko"'], "a browser would ask the person"
    assert stranger.send(f"https://vault.{DOMAIN}/", headers=[bearer(token())]).status == 401
    assert ann.send(url, headers=[basic("secret")]).status == 200
    assert site.service.request().head.get("authorization") == basic("secret")[1].encode()


def test_no_service_gets_a_token_for_piko_but_it_gets_all_others(site, ann):
    def sent(browser, host, value):
        assert browser.send(f"https://{host}.{DOMAIN}/", headers=[("Authorization", value)]).status == 200
        got = site.service.request().head.get("authorization")
        return got and got.decode()

    def basic(password):
        return f"Basic {base64.b64encode(f'x:{password}'.encode()).decode()}"

    own = endpoints("other")
    for browser, host in ((site.browser(), "hooks"), (ann, "web")):
        for value in (f"Bearer {own}", f"bearer {own}", basic(own)):
            assert sent(browser, host, value) is None
        for value in (f"Bearer {token(key='k' * 32)}", "Bearer opaque", basic("secret"), basic(token(key="k" * 32)), "x"):
            assert [sent(browser, host, value) for _ in range(2)] == [value] * 2


def test_a_second_authorization_line_takes_no_token_to_a_service(site):
    url, own = f"https://hooks.{DOMAIN}/", ("Authorization", f"Bearer {endpoints('other')}")
    theirs, other = ("Authorization", "Basic dTpw"), ("Authorization", "Bearer opaque")
    for fields, expected in (([theirs, own], []), ([own, theirs], []), ([theirs, other], [b"Basic dTpw", b"Bearer opaque"])):
        assert site.browser().send(url, headers=fields).status == 200
        assert site.service.request().head.all("authorization") == expected, fields


def test_a_part_of_an_endpoint_is_open_for_paths_with_one_meaning(site, ann):
    stranger, foreign = site.browser(), [("Origin", "https://payments.example")]
    for path in ("/hooks", "/hooks/paid?id=%2f", "/.well-known/acme"):
        assert stranger.send(f"https://web.{DOMAIN}{path}", "POST", foreign, b"x").status == 200, path
        assert site.service.request().head.get("x-piko-user") is None
    for path in ("/", "/hooksx", "/hooks%2f..", "/hooks/%2e%2e/x", "/hooks/../x", "//hooks", "/hooks;x", "/hooks//x"):
        assert error(stranger.send(f"https://web.{DOMAIN}{path}")) == (401, "login required"), path
    fields = [("X-Original-URL", "/admin")]
    assert stranger.send(f"https://web.{DOMAIN}/hooks", headers=fields).status == 401, "some services believe it"
    assert ann.send(f"https://web.{DOMAIN}/hooks").status == 200
    assert site.service.request().head.get("x-piko-user") == b"1", "the rule changes nothing for those who get in anyway"
    assert ann.send(f"https://web.{DOMAIN}/hooks", "POST", foreign, b"x").status == 200
    assert site.service.request().head.get("x-piko-user") is None, "another page acts, not the person"
    with Client(site.node.proxy) as client:
        for target, status in (("/hooks", 200), ("/x", 401), ("/hooks", 200)):
            client.send(http1.head_bytes(f"GET {target} HTTP/1.1", [("Host", f"web.{DOMAIN}")]))
            assert client.response().status == status, "an admission is for one request"


def test_tcp_clients_need_a_token(site):
    browser, url = site.browser(), f"https://{DOMAIN}/_piko/v1/tcp/web"
    assert error(browser.send(url, headers=UPGRADE)) == (401, "login required")
    assert browser.send(url, headers=[*UPGRADE, bearer(endpoints("web"))]).status != 401


def test_closed_endpoints_look_the_same_whether_they_exist_or_not(site, ann):
    for name in ("unknown", "unknown2"):
        assert error(ann.send(f"https://{name}.{DOMAIN}/")) == (403, "no access rule for this endpoint")
    answers = {site.browser().send(f"https://{name}.{DOMAIN}/").status for name in ("web", "other")}
    assert answers == {401}


def test_a_refusal_names_the_account_and_the_endpoint_to_the_person_only(site, ann):
    page = ann.open(f"https://vault.{DOMAIN}/")
    assert page.status == 403 and b"ann@example.com cannot open vault" in page.body
    assert f'<a href="https://{DOMAIN}">'.encode() in page.body, "where to log out"
    assert page.get("access-control-allow-origin") is None
    script = ann.send(f"https://vault.{DOMAIN}/", headers=[("Origin", f"https://web.{DOMAIN}"), ("Accept", "text/html")])
    assert script.status == 403 and b"ann@" not in script.body


def test_an_unverified_address_opens_nothing(site):
    site.provider.person = {"sub": "2", "email": "ann@example.com"}
    page = site.browser().open(f"https://web.{DOMAIN}/")
    assert page.status == 403 and b"not verified" in page.body
    site.provider.person = {"sub": "3"}
    site.provider.userinfo = {"email": "eve@example.com", "email_verified": "true", "groups": ["dba"]}
    browser = site.browser()
    assert browser.open(f"https://web.{DOMAIN}/").status == browser.open(f"https://vault.{DOMAIN}/").status == 200


def test_five_tabs_log_in_at_once(site):
    browser = site.browser()
    tabs, pages = [f"https://web.{DOMAIN}/{number}" for number in range(5)], []
    for _ in range(60):
        # Every tab makes one step before any makes the next.
        steps = [browser.step(url) for url in tabs]
        pages += [response for response, url in steps if url is None]
        tabs = [url for _, url in steps if url]
    assert [page.status for page in pages] == [200] * 5
    assert {site.service.request().head.target for _ in range(5)} == {b"/%d" % number for number in range(5)}


def test_a_code_is_for_one_host_one_browser_and_one_time(site, ann):
    response, url = ann.step(f"https://other.{DOMAIN}/")
    response, url = ann.step(url)
    assert "/_piko/login/enter?code=" in url and response.get("access-control-allow-origin") is None
    thief = site.browser()
    assert f"{DOMAIN}/_piko/login?" in thief.step(url)[1], "another browser has to log in itself"
    page = thief.step(url.replace("https://other.", "https://web."))[0]
    assert page.status == 400 and page.get("referrer-policy") == b"strict-origin", "no service gets the code"
    before = ann.line(f"other.{DOMAIN}")
    assert ann.step(url)[1] == f"https://other.{DOMAIN}/"
    again = site.browser().send(url, headers=before)
    assert b"piko-login=" not in b"".join(again.head.all("set-cookie"))


def test_a_logout_ends_all_logins_and_the_next_one_asks_who_it_is(site, ann):
    home, elsewhere = f"https://{DOMAIN}", site.browser()
    assert elsewhere.open(f"https://web.{DOMAIN}/").body == b"hello"
    assert b"ann@example.com" in ann.open(f"{home}/").body
    assert b"ann@example.com" in ann.send(f"{home}/_piko/logout", "POST", [("Origin", f"https://web.{DOMAIN}")], b"").body
    assert ann.send(f"https://web.{DOMAIN}/").status == 200, "a page of an endpoint logs nobody out"
    old = ann.line(f"web.{DOMAIN}")
    assert ann.send(f"{home}/_piko/logout", "POST", [("Origin", home)], b"").status == 200
    assert site.browser().send(f"https://web.{DOMAIN}/", headers=old).status == 401
    # This provider does not say whether it has asked.
    assert b"You have logged out" in elsewhere.open(f"https://web.{DOMAIN}/").body, "also in another browser"
    page = ann.open(f"https://web.{DOMAIN}/x")
    assert page.status == 200 and b"You have logged out" in page.body and site.provider.asked["prompt"] == "login"
    link = re.search(rb'href="([^"]+)"', page.body)[1].decode().replace("&amp;", "&")
    foreign = ann.send(link, headers=[*Browser.PAGE, ("Sec-Fetch-Site", "same-site")])
    assert b"prompt=login" in foreign.get("location"), "a link on another page logs nobody in"
    site.provider.person["auth_time"] = time.time() - 3600
    assert b"did not ask you to log in again" in ann.open(f"https://web.{DOMAIN}/x").body
    assert ann.open(link).body == b"hello"
    site.provider.person["auth_time"] = time.time()
    assert elsewhere.open(f"https://web.{DOMAIN}/").body == b"hello"


def test_people_who_open_another_name_of_an_endpoint_are_sent_to_the_one_where_logins_count(site, tmp_path):
    file = tmp_path / "server.yaml"
    names = f"proxy: {{domains: [{DOMAIN}]}}\nhosts: [{{host: shop.example.com, endpoint_id: web}}]\n"
    file.write_text(RULES + names)
    node = site.piko.server("--config.path", file, *site.flags[2:])
    with Client(node.proxy) as client:
        client.send(http1.head_bytes("GET /a?b=%2f HTTP/1.1", [("Host", "shop.example.com"), *Browser.PAGE]))
        response = client.response()
    assert response.status == 302 and response.get("location") == f"https://web.{DOMAIN}/a?b=%2f".encode()


def test_a_login_that_an_endpoint_does_not_accept_is_not_used_again(site, ann):
    """Nodes that disagree about a login would send the browser back and forth."""
    begin = f"https://{DOMAIN}/_piko/login?endpoint=web&browser=x"
    assert "/_piko/login/enter?" in ann.step(begin)[1]
    assert ann.step(f"{begin}&after={10**14}")[1].startswith(site.provider.url)


def test_networks_and_permission_requests(site):
    stranger = site.browser()
    assert error(stranger.send(f"https://near.{DOMAIN}/")) == (403, "network not allowed")
    forged = [("X-Forwarded-For", "10.1.2.3")]
    assert error(stranger.send(f"https://near.{DOMAIN}/", headers=forged)) == (403, "network not allowed")
    eventually(lambda: "proxy.trusted_proxies" in site.node.log)
    asks = [("Origin", f"https://other.{DOMAIN}"), ("Access-Control-Request-Method", "PUT")]
    assert stranger.send(f"https://web.{DOMAIN}/", "OPTIONS", asks).status == 200
    assert stranger.send(f"https://web.{DOMAIN}/", "OPTIONS", asks[:1]).status == 401


@pytest.mark.insecure
def test_a_load_balancer_that_does_not_name_its_clients_lets_nobody_in(site, tmp_path):
    """It may be in the permitted network itself."""
    file = tmp_path / "server.yaml"
    file.write_text("access: [{endpoints: ['*'], allow: [everyone], networks: [127.0.0.0/8, 10.0.0.0/8]}]")
    node = site.piko.server("--config.path", file, "--proxy.trusted-proxies", "127.0.0.1")
    for fields, status in (([], 403), ([("X-Forwarded-For", "10.1.2.3")], 502), ([("X-Forwarded-For", "192.0.2.1")], 403)):
        assert fetch(node.proxy, "web", headers=fields).status == status, fields
    eventually(lambda: "must name its clients in X-Forwarded-For" in node.log)


def test_no_agent_serves_the_name_where_people_log_in(site):
    browser = site.browser()
    assert b"Log in" in browser.send(f"https://{DOMAIN}/").body and browser.send(f"https://{DOMAIN}/x").status == 404
    assert site.service.requests.empty()
    with Client(site.node.proxy) as client:
        fields = [("Host", DOMAIN), ("X-Piko-Endpoint", "hooks")]
        client.send(http1.head_bytes("GET / HTTP/1.1", fields))
        assert client.response().body == b"hello", "other programs name an endpoint there"


def test_errors_of_the_provider_are_shown_and_logged(site):
    site.provider.error = "access_denied"
    page = site.browser().open(f"https://web.{DOMAIN}/")
    assert page.status == 400 and b"Try again" in page.body
    site.provider.error = None
    browser = site.browser()
    url = f"https://web.{DOMAIN}/"
    while "/callback" not in url:
        url = browser.step(url)[1]
    assert browser.step(re.sub("code=[^&]+", "code=wrong", url))[0].status == 502
    eventually(lambda: "invalid_grant" in site.node.log)
    assert site.browser().step(url)[1].startswith(f"https://{DOMAIN}/_piko/login?"), "another browser begins again"


def test_a_provider_whose_client_has_no_scope_for_groups_is_asked_without_it(site):
    site.provider.scopes = {"openid", "email"}
    assert site.browser().open(f"https://web.{DOMAIN}/").body == b"hello"
    eventually(lambda: "the provider refuses the scope groups" in site.node.log)


def test_a_client_without_the_scope_profile_keeps_its_groups_while_the_browser_changes_nodes(pair):
    pair.provider.scopes, pair.provider.reason = {"openid", "email", "groups"}, "invalid_scope"
    pair.provider.person |= {"groups": ["dba"]}
    nodes = itertools.cycle([pair.first.proxy, pair.last.proxy])
    assert Browser(DOMAIN, lambda: next(nodes)).open(f"https://vault.{DOMAIN}/").body == b"hello"
    assert pair.provider.asked["scope"] == "openid email groups"


def test_groups_have_another_name_at_some_providers_and_none_if_there_are_too_many(site):
    site.provider.person |= {"cognito:groups": ["dba"]}
    assert site.browser().open(f"https://vault.{DOMAIN}/").body == b"hello"
    site.provider.person = {"sub": "4", "_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {}}}
    page = site.browser().open(f"https://vault.{DOMAIN}/")
    assert page.status == 403 and b"so many groups" in page.body and b"not verified" not in page.body
    eventually(lambda: "restrict the groups claim" in site.node.log)


def test_the_log_says_which_setting_of_the_provider_is_wrong(site):
    def fails(expected):
        assert site.browser().open(f"https://web.{DOMAIN}/").status in (400, 502)
        eventually(lambda: expected in site.node.log, what=expected)

    site.provider.error, site.provider.reason = "access_denied", 'the secret has "expired"' + "!" * 2000
    fails('access_denied: the secret has \\"expired\\"!!!')
    assert "!" * 400 not in site.node.log
    site.provider.error = None
    site.provider.person["aud"] = []
    fails("its audience is [], expected piko")
    site.provider.signs_with_secret = True
    fails("choose a signing key (RS256)")


def test_who_is_in_stays_in_while_the_provider_is_away_until_the_login_ends(tmp_path, loops):
    clock = Clock(tmp_path)
    site = Site(tmp_path, loops, env=clock.env)
    try:
        ann = site.browser()
        assert ann.open(f"https://web.{DOMAIN}/").body == b"hello"
        site.provider.close()
        clock.set(3700)
        assert ann.open(f"https://web.{DOMAIN}/").body == ann.open(f"https://other.{DOMAIN}/").body == b"hello"
        clock.set(12 * 3600 - 60)
        assert ann.send(f"https://web.{DOMAIN}/").status == 200
        clock.set(12 * 3600 + 60)
        assert ann.send(f"https://web.{DOMAIN}/").status == 401
    finally:
        site.close()


def test_every_node_knows_a_login_that_another_one_has_made(pair):
    """Each step of the login goes to another node than the one before."""
    nodes = [pair.first, pair.last]
    browser = Browser(DOMAIN, lambda: nodes[len(browser.visited) % 2].proxy)
    assert browser.open(f"https://web.{DOMAIN}/").body == b"hello"
    for node in nodes:
        pair.node = node
        direct = pair.browser()
        direct.cookies = browser.cookies
        assert direct.send(f"https://web.{DOMAIN}/").body == b"hello"
    for _ in range(3):
        head = pair.service.request().head
        assert head.get("x-piko-user") == b"1" and head.get("cookie") is None
        assert head.get("x-piko-authorization") is None


def test_a_logout_ends_what_the_person_has_open_on_all_nodes(pair):
    host, people = f"web.{DOMAIN}", []
    for sub, email in (("2", "bob@example.com"), ("1", "ann@example.com")):
        pair.provider.person |= {"sub": sub, "email": email}
        people.append(pair.browser())
        assert people[-1].open(f"https://{host}/").status == 200

    def repeat(conn, head):
        socket = WebSocket.accept(conn, head=head)
        while (payload := socket.recv()) is not None:
            socket.send(payload)
        conn.close()

    def answers(socket):
        socket.wire.settimeout(10)
        socket.send(b"hello")
        return socket.recv() == b"hello"

    pair.service.fresh(repeat)
    nodes = (pair.first, pair.last)
    of_bob, of_ann = ([WebSocket.dial(node.proxy, "/", one.line(host), host=host) for node in nodes] for one in people)
    assert all(map(answers, of_bob + of_ann))
    home = f"https://{DOMAIN}"
    assert b"Logged out" in people[1].send(f"{home}/_piko/logout", "POST", [("Origin", home)], b"").body
    assert all(socket.wire.ends() in ("end", "reset") for socket in of_ann)
    assert all(map(answers, of_bob))
    for socket in of_bob:
        socket.close()


def test_a_login_and_a_logout_apply_on_another_node_without_a_gossip_round(tmp_path, loops, monkeypatch):
    monkeypatch.setattr(Piko, "gossip_interval", "1m")
    with contextlib.closing(Site(tmp_path, loops, nodes=2)) as site:
        site.provider.person = {"sub": "1", "email": "ann@example.com", "email_verified": True}
        browser, host, home = site.browser(), f"web.{DOMAIN}", f"https://{DOMAIN}"
        assert browser.open(f"https://{host}/").body == b"hello"
        cookie = browser.line(host)

        def status_at_the_other_node():
            return Browser(DOMAIN, lambda: site.last.proxy).send(f"https://{host}/", headers=cookie).status

        assert status_at_the_other_node() == 200
        assert b"Logged out" in browser.send(f"{home}/_piko/logout", "POST", [("Origin", home)], b"").body
        eventually(lambda: status_at_the_other_node() == 401)
