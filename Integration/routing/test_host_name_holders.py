# SPDX-License-Identifier: MIT
# Of endpoints that differ only in case, the first keeps the host name.

import pytest
from harness.fleet import OLD, Server, headers
from harness.tokens import token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import reply

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]
ORDERS = pytest.mark.parametrize("first, second", [("Shop", "shop"), ("shop", "Shop"), ("Shop", "SHOP")])


def serve(server, endpoint, subject="ann"):
    agent = FakeAgent(server.node.upstream, endpoint, reply(body=endpoint.encode()), headers=headers(token({"sub": subject}, OLD), {}))
    eventually(lambda: endpoint in server.routable_endpoints())
    return agent


def request(server, path="/", lines=""):
    client = Client(server.node.proxy)
    client.send(f"GET {path} HTTP/1.1\r\nHost: shop.localhost\r\n{lines}\r\n".encode())
    return client


def holder(server, path="/"):
    with request(server, path) as client:
        return client.response().body.decode()


@ORDERS
def test_the_host_name_stays_with_the_first_on_all_nodes_and_both_have_their_exact_name(piko, first, second):
    one = Server(piko, "one")
    two = Server(piko, "two", one)
    with serve(one, first):
        eventually(lambda: first in two.routable_endpoints())
        with serve(two, second), serve(two, f"{second}/login"):
            eventually(lambda: holder(two) == first, what="the record of the first has spread")
            late = Server(piko, "late", two)
            for server in (one, two, late):
                eventually(lambda server=server: server.routable_endpoints() == {first, second, f"{second}/login"})
                assert [fetch(server.node.proxy, name).body.decode() for name in (first, second)] == [first, second]
                assert holder(server) == holder(server, "/login") == first

            with request(one, "/", f"x-piko-endpoint: {second}\r\n") as client:
                assert b"private" in client.response().get("cache-control"), "a CDN would serve it for the first"


@ORDERS
def test_the_second_gets_the_host_name_only_while_the_first_stays_away(piko, first, second):
    server = Server(piko, "one", proxy={"queue_timeout": "10m"})
    leaving = serve(server, first)
    with serve(server, second):
        leaving.close()
        eventually(lambda: first not in server.routable_endpoints())
        with request(server) as waiting, serve(server, first):
            assert waiting.response().body.decode() == first

        server.configure(proxy={"queue_timeout": "2s"})
        eventually(lambda: holder(server) == second)
        with serve(server, first):
            assert holder(server) == first


@ORDERS
def test_another_subject_gets_the_host_name_only_if_the_first_is_revoked(piko, first, second):
    server = Server(piko, "one", proxy={"queue_timeout": "0s"})
    leaving = serve(server, first)
    with serve(server, second, "bob"):
        leaving.close()
        eventually(lambda: first not in server.routable_endpoints())
        with request(server) as client:
            assert client.response().status == 502

        server.order("PUT", "/revoked/ann")
        eventually(lambda: holder(server) == second)


@ORDERS
def test_the_order_outlasts_a_restart(piko, first, second):
    server = Server(piko, "one")
    with serve(server, first), serve(server, second):
        server.node.stop()
    server.start()
    with serve(server, second), serve(server, first):
        assert holder(server) == first
