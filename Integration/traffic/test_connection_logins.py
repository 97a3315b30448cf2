# SPDX-License-Identifier: MIT
# Services that log in the connection, not the request, as NTLM and Negotiate do (IIS, SharePoint). Each user's
# connection to the service belongs to that user's client, on every way through the cluster, and ends with it.

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import Service


def login(conn, head):
    """Three steps, as in NTLM: a hello, a challenge that only this connection knows, and the user's answer to it."""
    scheme, _, said = (head.get("authorization") or b"").partition(b" ")
    conn.read_body(head)
    if said == b"hello":
        conn.challenge = b"%d" % id(conn)
        return conn.reply(401, b"go on", [("WWW-Authenticate", f"{scheme.decode()} {id(conn)}")])
    if said:
        user, _, challenge = said.partition(b":")
        conn.user = user if challenge == getattr(conn, "challenge", None) else None
    user = getattr(conn, "user", None)
    if user:
        return conn.reply(200, user)
    return conn.reply(401, b"who are you?", [("WWW-Authenticate", "Negotiate"), ("WWW-Authenticate", "NTLM")])


class User:
    """A browser with one connection."""

    def __init__(self, node, endpoint, name, scheme="NTLM"):
        self.client = Client(node.proxy)
        self.endpoint, self.name, self.scheme = endpoint, name, scheme
        self.headers = []

    def ask(self, credentials=None, **options):
        login = [("Authorization", f"{self.scheme} {credentials}")] if credentials else []
        headers = [*self.headers, *login]
        return self.client.request(self.endpoint, headers=headers, **options).response(options.get("method", "GET"))

    def hello(self):
        answer = self.ask("hello")
        assert answer.status == 401
        self.challenge = answer.get("www-authenticate").decode().split(" ")[1]
        return self

    def finish(self):
        assert self.ask(f"{self.name}:{self.challenge}").body == self.name.encode()
        return self

    def sees_own_page(self):
        assert self.ask().body == self.name.encode()


def log_in_together(node, endpoint, count=6, scheme="NTLM"):
    """Users log in at the same time, while strangers use the service. Nobody gets a page of somebody else."""
    users = [User(node, endpoint, f"user-{number}", scheme) for number in range(count)]
    strangers = [Client(node.proxy) for _ in range(3)]
    for step in (User.ask, User.hello, User.finish, User.sees_own_page, User.sees_own_page):
        for user in users:
            step(user)
            for stranger in strangers:
                assert stranger.request(endpoint).response().status == 401
    with ThreadPoolExecutor(count) as pool:
        list(pool.map(lambda user: [user.sees_own_page() for _ in range(20)], users))
    for stranger in strangers:
        stranger.close()
    return users


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["NTLM", "Negotiate"])
def test_people_log_in_at_the_same_time_and_see_their_own_pages(web, scheme):
    users = log_in_together(web.serve(login).node, web.endpoint, scheme=scheme)
    assert {fetch(web.proxy, web.endpoint).status for _ in range(10)} == {401}
    for user in users:
        user.client.close()
    assert {fetch(web.proxy, web.endpoint).status for _ in range(10)} == {401}


@pytest.mark.slow
def test_people_log_in_through_other_nodes_and_two_agents(piko):
    """Before, between and after ordinary requests, which share the connections between nodes."""
    with Service(login) as service:
        nodes = piko.servers(2)
        for node in nodes:
            piko.agent("http", node, "web", service.addr)
        third = piko.server("--cluster.join", nodes[0].gossip)
        piko.until(third, lambda: sum(item["endpoints"] for item in third.nodes) >= 2)
        for _ in range(2):
            with ThreadPoolExecutor(8) as pool:
                answers = pool.map(lambda _: fetch(third.proxy, "web").status, range(100))
                assert set(answers) == {401}
            for user in log_in_together(third, "web") + log_in_together(nodes[0], "web"):
                user.client.close()


def test_the_connection_to_the_service_ends_with_the_clients(http):
    http.serve(login)
    user = User(http.node, "web", "anna").hello().finish()
    (conn,) = [conn for conn in http.service.live if getattr(conn, "user", None)]
    user.client.close()
    eventually(lambda: conn not in http.service.live, what="the end of the connection to the service")


def test_the_clients_connection_ends_with_that_to_the_service(http):
    """The client then knows that it has to log in again."""
    http.serve(login)
    user = User(http.node, "web", "anna").hello().finish()
    http.service.drop()
    assert user.client.ends() == "end"


def test_a_logged_in_client_can_use_other_endpoints_too(http):
    http.serve(login)
    user = User(http.node, "web", "anna").hello().finish()
    assert user.client.request("nobody").response().status == 502
    user.sees_own_page()
    user.client.close()


def test_clients_of_a_load_balancer_do_not_share_a_login(http):
    """It may send requests of several clients on one connection, and these can have one address."""
    http.serve(login)
    user = User(http.node, "web", "anna")
    user.headers = [("X-Forwarded-For", "127.0.2.1")]
    assert user.hello().ask(f"anna:{user.challenge}").status == 401
    for address in ("127.0.2.1", "127.0.2.2"):
        assert user.client.request("web", headers=[("X-Forwarded-For", address)]).response().status == 401
    user.client.close()


def test_uploads_and_long_pages_belong_to_the_user(http):
    page = b"x" * 300_000

    def handler(conn, head):
        if getattr(conn, "user", None):
            body = conn.read_body(head).body
            return conn.reply(200, conn.user + body + page)
        return login(conn, head)

    http.serve(handler)
    users = [User(http.node, "web", name).hello().finish() for name in ("anna", "bert")]
    for user in users * 3:
        for body in (b"small", [b"y" * 100_000], b"z" * 200_000):
            sent = b"".join(body) if isinstance(body, list) else body
            assert user.ask(method="POST", body=body).body == user.name.encode() + sent + page
    for user in users:
        user.client.close()


def test_an_http2_client_logs_in_over_http1(piko):
    """RFC 9113 9.2.3: the client is told to use HTTP/1.1, and repeats its request. curl speaks real NTLM."""
    # The service's part of NTLM: any challenge; the answer names the user.
    challenge = "TlRMTVNTUAACAAAAAAAAADgAAAABAoAAASNFZ4mrze8AAAAAAAAAAAAAAAAAAAAA"

    def handler(conn, head):
        said = head.get("authorization") or b""
        if said.startswith(b"NTLM TlRMTVNTUAAB"):
            conn.greeted = True
            return conn.reply(401, b"", [("WWW-Authenticate", f"NTLM {challenge}")])
        if said.startswith(b"NTLM TlRMTVNTUAAD") and getattr(conn, "greeted", False):
            return conn.reply(200, b"welcome")
        return conn.reply(401, b"", [("WWW-Authenticate", "NTLM")])

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        http2 = [] if node.scheme == "https" else ["--http2-prior-knowledge"]
        command = [
            "curl", "-sS", "--max-time", "20", *http2, *piko.curl, "-H", "x-piko-endpoint: web",
            "-w", " %{http_code} %{http_version}", f"{node.proxy_url}/",
        ]
        first = subprocess.run(command, capture_output=True, check=False)
        assert b"HTTP_1_1_REQUIRED" in first.stderr or first.stdout == b" 401 1.1", first
        if node.scheme == "https":
            done = subprocess.run([*command, "--anyauth", "-u", "anna:secret"], capture_output=True, check=True)
            assert done.stdout == b"welcome 200 1.1"


class TestOldPrograms:
    """Agents and nodes of Piko 0.9, and older ones of this program, share connections to the service. They refuse an
    expectation that they do not know."""

    @staticmethod
    def old(conn, head):
        if head.get("expect"):
            conn.reply(417, b"", [("Connection", "close")])
            return conn.close()
        return login(conn, head)

    def test_a_login_never_reaches_an_agent_that_shares_its_connections(self, piko):
        node = piko.server()
        with FakeAgent(node.upstream, "web", self.old):
            eventually(lambda: node.listeners("web") == 1)
            with Client(node.proxy) as client:
                assert client.request("web").response().status == 401
                answer = client.request("web", headers=[("Authorization", "NTLM hello")]).response()
                assert answer.status == 502 and b"newer version of piko" in answer.body
                assert client.request("web").response().status == 401

    def test_a_login_uses_another_agent_if_there_is_one(self, piko):
        node = piko.server()
        with FakeAgent(node.upstream, "web", self.old), Service(login) as service:
            piko.agent("http", node, "web", service.addr)
            eventually(lambda: node.listeners("web") >= 2)
            for number in range(4):
                User(node, "web", f"user-{number}").hello().finish().sees_own_page()
