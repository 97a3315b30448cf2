# SPDX-License-Identifier: MIT
# Network listeners: the agent reaches what its list permits, whatever the server asks for, and the server opens them to
# clients with a token only. Every target here is a listener of the test on loopback. Special addresses are tested in
# Tests/PikoCoreTests/Restrictions, where nothing is dialled.

import contextlib
import json
import queue
import signal
import socket
import struct
import time
import urllib.parse

import pytest
from harness.blackhole import DETACH_FILTER, drop_packets, unresponsive
from harness.customer import AS_ANN, AUTH, BEARER, Customer, is_served, mirror, unique
from harness.dns import dns, with_hosts
from harness.ports import free_port
from harness.usage import eventually
from peer.client import fetch
from peer.server import FakeServer
from peer.service import Service
from peer.websocket import Refused, WebSocket
from peer.wire import Ended, Wire, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agent has only the settings of its file"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
NOT_LISTED = "not in the agent's allow list"
CONFIRMATION = [("x-piko-callers", "1"), ("x-piko-protocol", "network")]
CONNECTED, UNLISTED, DECLINED = b"\0", b"\1", b"\3"


@pytest.fixture
def listed():
    """On a reserved port, which is free at the other addresses too."""
    with Service(mirror, raw=True, host="127.0.0.2", port=free_port()) as service:
        yield service


@pytest.fixture
def unlisted(listed):
    """The same port at another address."""
    with Service(mirror, raw=True, host="127.0.0.3", port=listed.port) as service:
        yield service


def network(name, *targets):
    return [{"endpoint_id": name, "protocol": "network", "addr": ",".join(targets)}]


def dial(node, name, target, headers=(BEARER,)):
    return WebSocket.dial(node.proxy, f"/_piko/v1/network/{name}/{urllib.parse.quote(target)}", list(headers))


def refusal(action):
    with pytest.raises(Refused) as refused:
        action()
    return refused.value.status, json.loads(refused.value.message.body)["error"]


def mirrors(socket):
    socket.send(b"ping")
    return socket.recv() == b"ping"


def request(tunnel, target, caller="ann"):
    """Opens a stream as a node does. Returns it, and the agent's answer."""
    header, wire = f"id\n{caller}\n{target}".encode(), Wire(tunnel.open())
    wire.send(struct.pack(">H", len(header)) + header)
    return wire, wire.read_exact(1)


def test_a_client_reaches_a_listed_target_through_any_node(piko, listed, unlisted):
    entrance, holder = piko.servers(2, AUTH)
    closed = f"127.0.0.2:{free_port()}"
    customer = Customer(piko, holder.upstream_url, network("acme", listed.addr, closed)).start(holder)
    eventually(lambda: fetch(entrance.proxy, "acme", headers=[BEARER]).status == 403)
    for node in (holder, entrance):
        with dial(node, "acme", listed.addr) as socket:
            assert mirrors(socket)
        assert refusal(lambda node=node: dial(node, "acme", unlisted.addr)) == (403, NOT_LISTED)
        assert refusal(lambda node=node: dial(node, "acme", closed)) == (502, "upstream unreachable")
    assert unlisted.count == 0
    refused = customer.wait("session refused")[0]
    assert (refused["user"], refused["target"], refused["error"]) == ("ann", unlisted.addr, NOT_LISTED)
    joined = holder.wait_line(lambda line: line["msg"] == "connected")
    (ended,) = (line for line in customer.wait("session ended", 4) if line["request_id"] == joined["request_id"])
    assert (ended["addr"], ended["sent"]) == (joined["target"], 4)


def test_a_bandwidth_limit_applies_to_the_targets(piko):
    node, sent = piko.server(*AUTH), bytes(range(250)) * 500
    with Service(lambda conn: conn.send(sent), raw=True) as service:
        listeners = [network("acme", service.addr)[0] | {"bandwidth_limit": "1Mbit"}]
        Customer(piko, node.upstream_url, listeners).start(node)
        start, received = time.monotonic(), b""
        with dial(node, "acme", service.addr) as socket:
            while len(received) < len(sent):
                received += socket.recv()
        assert received == sent and time.monotonic() - start > 0.9


def test_bytes_of_a_service_that_speaks_first_arrive(piko):
    node = piko.server(*AUTH)
    with Service(lambda conn: conn.send(b"\0hello"), raw=True) as service:
        Customer(piko, node.upstream_url, network("acme", service.addr)).start(node)
        for _ in range(20):
            with dial(node, "acme", service.addr) as socket:
                assert socket.recv() == b"\0hello"


@pytest.mark.namespaces
@pytest.mark.require("ipv6")
def test_a_server_that_asks_for_anything_reaches_nothing_outside_the_list(piko, listed, unlisted, tmp_path):
    port, hosts = listed.port, tmp_path / "hosts"
    hosts.write_text("127.0.0.2 db.corp a.kafka.corp\n127.0.0.3 b.kafka.corp other.corp\n")
    targets = (f"{host}:{port}" for host in ("db.corp", "*.kafka.corp", "127.0.0.2", "127.0.0.0/24"))
    with (
        FakeServer(upgrade=lambda wire: WebSocket.accept(wire, CONFIRMATION)) as server,
        Service(mirror, raw=True, host="::1", port=port) as version6,
        dns(tmp_path) as resolver,
    ):
        prefix = [*resolver, *with_hosts(hosts)]
        Customer(piko, server.url, network("acme", *targets)).start(prefix=prefix)
        tunnel = server.tunnel()
        for host in ("db.corp", "A.Kafka.Corp", "127.0.0.2"):
            wire, answer = request(tunnel, f"{host}:{port}")
            wire.send(b"ping")
            assert (answer, wire.read_exact(4)) == (CONNECTED, b"ping")
            wire.reset()
        assert request(tunnel, listed.addr, caller="")[1] == DECLINED
        hosts.write_text("127.0.0.3 db.corp a.kafka.corp b.kafka.corp other.corp\n")
        spellings = ["127.0.0.3", "0177.0.0.3", "2130706435", "0x7f000003", "127.3", "[::ffff:127.0.0.3]", "[::1]"]
        for host in ["db.corp", "b.kafka.corp", "other.corp", f"other.corp:{port}#.kafka.corp", *spellings]:
            assert request(tunnel, f"{host}:{port}")[1] == UNLISTED, host
        assert (listed.count, unlisted.count, version6.count) == (3, 0, 0)


@pytest.mark.parametrize("fields", [[], CONFIRMATION[:1], CONFIRMATION[1:]])
def test_the_agent_closes_a_tunnel_unless_the_node_confirms_the_protocol(piko, listed, fields):
    tunnels = queue.Queue()
    with FakeServer(upgrade=lambda wire: tunnels.put(WebSocket.accept(wire, fields))) as server:
        customer = Customer(piko, server.url, network("acme", listed.addr)).start()
        with pytest.raises(Ended):
            tunnels.get(timeout=30).wire.read_exact(1)
        assert "does not support network listeners" in customer.wait("not connected to server")[0]["error"]
        assert tunnels.get(timeout=30), "it dials again"


def test_only_clients_with_a_token_and_a_target_reach_it(piko, listed):
    public, file = f"127.0.0.1:{free_port()}", piko.directory / "server.yaml"
    ports = [{"addr": public, "endpoint_id": "acme"}]
    file.write_text(json.dumps({"access": [{"endpoints": ["*"], "allow": ["token"]}]}))
    node = piko.server(*AUTH, "--config.path", file)
    listeners = [*network("acme", listed.addr), {"endpoint_id": "db", "protocol": "tcp", "addr": listed.addr}]
    customer = Customer(piko, node.upstream_url, listeners).start(node)
    assert refusal(lambda: dial(node, "acme", listed.addr, ()))[0] == 401
    assert refusal(lambda: dial(node, "db", listed.addr)) == (403, "endpoint takes no target")
    plain = "/_piko/v1/tcp/acme"
    assert refusal(lambda: WebSocket.dial(node.proxy, plain, [BEARER])) == (403, "endpoint needs a target")
    assert fetch(node.proxy, "acme", headers=[BEARER]).status == 403

    file.write_text(json.dumps({"access": [{"endpoints": ["*"], "allow": ["everyone"]}], "ports": ports}))
    node.signal(signal.SIGHUP)
    node.wait_line(lambda line: line["msg"] == "configuration read again")
    eventually(lambda: refusal(lambda: dial(node, "acme", listed.addr, ()))[0] == 403)
    assert "needs an access rule" in refusal(lambda: dial(node, "acme", listed.addr))[1]
    # The reset can arrive before connect returns.
    with contextlib.suppress(ConnectionResetError), Wire(connect(public)) as wire:
        assert wire.read_to_end() == b""
    assert listed.count == 0 and not customer.lines("session refused")


def test_a_server_without_client_authentication_refuses_the_agent(piko, listed):
    done = piko.run("agent", "network", "acme", listed.addr, "--connect.url", piko.server().upstream_url)
    assert done.child.returncode == 1 and "needs an access rule with a token or a login" in done.log


def test_a_shorter_list_and_the_switch_end_what_they_no_longer_permit(piko, listed, unlisted):
    node, name = piko.server(*AUTH), unique("acme")
    customer = Customer(piko, node.upstream_url, network(name, listed.addr, unlisted.addr)).start(node)
    with dial(node, name, listed.addr) as kept, dial(node, name, unlisted.addr):
        eventually(lambda: unlisted.live)
        customer.reload(network(name, listed.addr))
        eventually(lambda: not unlisted.live, what="the end of the session")
        assert mirrors(kept) and customer.wait("session ended")[0]["error"] == NOT_LISTED
        customer.set("disable", name)
        eventually(lambda: not listed.live, what="the end of the session")
    assert refusal(lambda: dial(node, name, listed.addr)) == (403, "disabled by its owner")


def test_a_session_without_an_audit_line_is_refused(piko, listed):
    node = piko.server(*AUTH)
    customer = Customer(piko, node.upstream_url, network("acme", listed.addr))
    customer.start(node, prefix=["sh", "-c", 'exec "$@" 2>/dev/full', "sh"])
    assert refusal(lambda: dial(node, "acme", listed.addr))[0] == 502 and listed.count == 0
    customer.kill()


@pytest.mark.parametrize("entry", ["*:443", "10.0.0.0/0:443", "db.corp"])
def test_an_error_names_the_entry(piko, entry):
    done = piko.run("agent", "network", "acme", f"db.corp:5432,{entry}", "--config.check")
    assert done.child.returncode == 1 and entry in done.log and "db.corp:5432," + entry not in done.log


def test_the_targets_can_be_a_yaml_list(piko):
    node = piko.server(*AUTH)
    with Service(mirror, raw=True) as listed, Service(mirror, raw=True) as other:
        customer = Customer(piko, node.upstream_url, [{"endpoint_id": "acme"}])
        text = f"""
            connect: {{url: "{node.upstream_url}"}}
            listeners:
              - endpoint_id: acme
                addr:
                  - "*.corp:22"  # replaces {other.addr}
                  - {listed.addr}
                protocol: network
        """
        mistakes = {
            "addr: expected a single value": text.replace("network", "http"),
            "addr: expected targets with ports": text.replace("corp:22", "corp"),
            "quote a value that begins with *": text.replace('"*.corp:22"', "*.corp:22"),
        }
        for error, wrong in mistakes.items():
            customer.file.write_text(wrong)
            assert error in customer.run("start", "--config.path", customer.file, "--config.check").log
        customer.file.write_text(text)
        customer.start(node)
        served = [is_served(piko.forward(node, "acme", "--to", each.addr, *AS_ANN).addr) for each in (listed, other)]
        assert served == [True, False]


class Sites:
    """A primary and a standby, for which db.corp is another address. The primary is at `home`."""

    def __init__(self, stack, piko, nodes, has_standby=True, timeout="3s"):
        self.entry, self.home = piko.servers(nodes, AUTH)
        self.name, port, other = unique("acme"), free_port(), free_port()
        self.database, self.wiki = f"db.corp:{port}", f"db.corp:{other}"
        self.services = {}
        for site, host, node in [("primary", "127.0.0.2", self.home), ("standby", "127.0.0.3", self.entry)][:1 + has_standby]:
            for number in (port, other):
                greeter = Service(lambda conn, site=site: conn.send(site.encode()), raw=True, host=host, port=number)
                self.services[site, number] = stack.enter_context(greeter)
            hosts = piko.directory / f"{site}.hosts"
            hosts.write_text(f"{host} db.corp\n")
            [listener] = network(self.name, self.database, self.wiki, f"{host}:{port}", f"{host}:{other}")
            listener |= {"standby": site == "standby", "timeout": timeout}
            before = node.listeners(self.name)
            Customer(piko, node.upstream_url, [listener], grace_period="1s").start(node, prefix=with_hosts(hosts))
            eventually(lambda node=node, before=before: node.listeners(self.name) > before)
        self.socket = self.services["primary", port].listener

    def greeting(self, target, node=None):
        with dial(node or self.entry, self.name, target) as session:
            return session.recv()

    def problems(self):
        return str(json.loads(self.entry.ask("/status/problems").body))


@pytest.mark.namespaces
@pytest.mark.parametrize("nodes", [1, 2])
def test_sessions_avoid_the_agent_whose_target_drops_packets_and_return_to_it(piko, nodes):
    with contextlib.ExitStack() as stack:
        sites = Sites(stack, piko, nodes)
        for is_repeat in (False, True):
            assert sites.greeting(sites.database) == b"primary"
            drop_packets(sites.socket)
            assert sites.greeting(sites.database) == b"standby"
            eventually(lambda: f"target {sites.database} does not respond" in sites.problems())

            # A dial through the primary would take 3 s.
            start = time.monotonic()
            assert {sites.greeting(sites.database, node) for node in (sites.entry, sites.home) * 5} == {b"standby"}
            assert time.monotonic() - start < 15
            assert sites.greeting(sites.wiki) == b"primary"

            sites.socket.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
            eventually(lambda: sites.greeting(sites.database) == b"primary")
            # A problem that has returned stays listed for 30 s, so that it does not flap.
            if not is_repeat:
                eventually(lambda: sites.database not in sites.problems())


@pytest.mark.namespaces
def test_an_only_agent_dials_for_each_session_although_its_target_has_timed_out(piko):
    with contextlib.ExitStack() as stack:
        sites = Sites(stack, piko, 2, has_standby=False)
        drop_packets(sites.socket)
        assert refusal(lambda: sites.greeting(sites.database))[0] == 502
        sites.socket.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        assert sites.greeting(sites.database) == b"primary"


@pytest.mark.namespaces
def test_one_lost_syn_moves_no_session_to_the_standby(piko):
    with contextlib.ExitStack() as stack:
        sites = Sites(stack, piko, 1, timeout="30s")
        with unresponsive(sites.socket, 0.5):
            assert sites.greeting(sites.database) == b"primary"
        assert sites.greeting(sites.database) == b"primary"
