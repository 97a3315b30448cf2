# SPDX-License-Identifier: MIT
# The host name of an HTTP service moves to another address, and the old machine stays up.

import concurrent.futures
import time

import pytest
from harness.dns import dns, with_hosts
from harness.ports import free_port
from harness.usage import eventually
from peer.client import Client, fetch
from peer.http2 import HTTP2Service
from peer.service import Service, reply

pytestmark = [pytest.mark.namespaces, pytest.mark.slow]
LOOKUP_INTERVAL = 20


@pytest.fixture
def serve(piko, tmp_path):
    """Starts an agent whose /etc/hosts is `serve.hosts`."""
    with dns(tmp_path) as resolver:

        def start(port, *flags):
            node = piko.server()
            piko.agent("http", node, "web", f"api.test:{port}", *flags, prefix=[*resolver, *with_hosts(start.hosts)])
            return node

        start.hosts = tmp_path / "hosts"
        start.hosts.write_text("127.0.0.2 api.test\n")
        yield start


def test_new_requests_follow_the_name_and_open_ones_finish(serve):
    def old_machine(conn, head):
        if head.target == b"/long":
            conn.service.requests.put(head)
            eventually(lambda: new.count, 60)
        conn.reply(200, b"old")

    with Service(old_machine, host="127.0.0.2") as old, Service(reply(body=b"new"), host="127.0.0.3", port=old.port) as new:
        node = serve(old.port)
        with concurrent.futures.ThreadPoolExecutor() as threads:
            long = threads.submit(fetch, node.proxy, "web", "/long", timeout=60)
            old.request()
            assert fetch(node.proxy, "web").body == b"old"
            serve.hosts.write_text("127.0.0.3 api.test\n")
            eventually(lambda: time.sleep(0.5) or fetch(node.proxy, "web").body == b"new", 55)
            assert long.result().body == b"old"
        assert {fetch(node.proxy, "web").body for _ in range(5)} == {b"new"}
        eventually(lambda: not old.live)


def test_the_first_request_after_a_pause_follows_the_name_also_with_http2(serve):
    port = free_port()
    with (
        HTTP2Service(lambda _: [[(":status", "200")], b"old"], host="127.0.0.2", port=port) as old,
        HTTP2Service(lambda _: [[(":status", "200")], b"new"], host="127.0.0.3", port=port),
    ):
        node = serve(port, "--upstream-protocol", "h2c")
        assert fetch(node.proxy, "web").body == b"old"
        serve.hosts.write_text("127.0.0.3 api.test\n")
        eventually(lambda: not old.live, 55)
        assert fetch(node.proxy, "web").body == b"new"


@pytest.mark.parametrize("hosts", ["127.0.0.3 api.test\n127.0.0.2 api.test\n", ""], ids=["still listed", "does not resolve"])
def test_a_connection_stays_unless_its_address_is_known_to_be_gone(serve, hosts):
    with Service(host="127.0.0.2") as service:
        node = serve(service.port)
        assert fetch(node.proxy, "web").body == b"hello"
        serve.hosts.write_text(hosts)
        time.sleep(LOOKUP_INTERVAL + 3)
        assert fetch(node.proxy, "web").body == b"hello" and service.count == 1


def test_a_client_keeps_the_connection_on_which_it_has_logged_in(serve):
    with Service(reply(body=b"old"), host="127.0.0.2") as old, Service(reply(body=b"new"), host="127.0.0.3", port=old.port):
        node = serve(old.port)
        with Client(node.proxy) as client:
            assert client.request("web", headers=[("Authorization", "NTLM TlRMTVNTUAAD")]).response().body == b"old"
            assert fetch(node.proxy, "web").body == b"old"
            serve.hosts.write_text("127.0.0.3 api.test\n")
            eventually(lambda: time.sleep(0.5) or fetch(node.proxy, "web").body == b"new", 55)
            assert client.request("web").response().body == b"old"
