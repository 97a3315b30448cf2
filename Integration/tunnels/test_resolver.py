# SPDX-License-Identifier: MIT
# DNS resolvers that hang, fail, answer slowly or know no address yet. Real processes, and a DNS server of the tests.

import pytest

from harness.dns import dns
from harness.ports import free_port
from peer.client import fetch
from peer.wire import Wire, connect

pytestmark = pytest.mark.namespaces


@pytest.fixture(scope="module")
def odd(tmp_path_factory):
    """Runs a program with a DNS server that resolves names ending in .hung, .nodata, .servfail or .slow as they say."""
    with dns(tmp_path_factory.mktemp("resolver")) as command:
        yield ["env", "RES_OPTIONS=timeout:30 attempts:5", *command]  # a lookup hangs for longer than any test waits


def test_an_http_agents_service(piko, odd):
    node = piko.server()
    agent = piko.agent("http", node, "web", "a.hung:80", "--timeout", "500ms", prefix=odd)
    assert fetch(node.proxy, "web").status == 504
    agent.stop()


def test_a_tcp_agents_service(piko, odd):
    node = piko.server()
    agent = piko.agent("tcp", node, "db", "a.hung:80", "--timeout", "500ms", prefix=odd)
    forward = piko.forward(node, "db")
    with Wire(connect(forward.addr)) as wire:
        assert wire.read_to_end() == b""
    agent.stop()


def test_more_names_than_threads(piko, odd):
    """Hanging lookups delay other names by no more than their own timeout."""
    node = piko.server()
    agent = piko.agent("tcp", node, "db", "a.hung:80", "--timeout", "500ms", prefix=odd)
    forward = piko.forward(node, "db")
    wires = [Wire(connect(forward.addr)) for _ in range(40)]
    for wire in wires:
        with wire:
            assert wire.read_to_end() == b""
    agent.stop()


@pytest.mark.tokenless("a token for an http:// URL of another machine is refused")
def test_an_agents_server(piko, odd):
    ended = piko.run(
        "agent", "http", "web", "80", "--connect.url", "http://a.hung:8001", "--connect.timeout", "500ms", prefix=odd
    )
    assert ended.child.returncode == 1 and "timed out" in ended.log
    agent = piko.agent("http", "http://a.hung:8001", "web", "80", prefix=odd)
    agent.wait_line(lambda line: line["msg"] == "agent started")
    agent.stop()


@pytest.mark.tokenless("a token for an http:// URL of another machine is refused")
def test_a_name_that_does_not_exist_is_named(piko, odd):
    agent = piko.agent("http", "http://a.nodata:8001", "web", "80", prefix=odd)
    line = agent.wait_line(lambda line: line["msg"] == "not connected to server")
    assert (
        line["error"] == "the host name does not resolve" and "correct the host a.nodata in --connect.url" in line["hint"]
    )


@pytest.mark.tokenless("a token for an http:// URL of another machine is refused")
def test_a_forwards_server(piko, odd):
    forward = piko.forward("http://a.hung:8000", "db", "--connect.timeout", "500ms", prefix=odd)
    with Wire(connect(forward.addr)) as wire:
        assert wire.read_to_end() == b""
    forward.stop()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["nodes.nodata", "nodes.servfail"])
def test_a_node_starts_alone_when_the_join_name_has_no_address_yet(piko, odd, name):
    """A headless service of Kubernetes has no address before the first pod is ready."""
    node = piko.server("--cluster.join", name, prefix=odd)
    assert any(line["msg"] == "no other node found, starting as the first node" for line in node.lines())


def test_a_node_is_ready_only_when_it_knows_the_endpoints_of_others(piko, service, odd):
    first = piko.server("--cluster.gossip.bind-addr", f"127.0.0.1:{(port := free_port())}")
    piko.agent("http", first, "web", service.addr)
    node = piko.server("--cluster.join", f"nodes.slow:{port}", prefix=odd)
    assert fetch(node.proxy, "web").status == 200
