# SPDX-License-Identifier: MIT
# Cluster membership: real nodes join, die, leave and come back. A scripted peer that uses another MessagePack library
# also sends them recorded messages of a Piko 0.9 node over real sockets. Routing and the effects on clients are tested
# elsewhere.

import json
import os
import pathlib
import signal
import socket

import msgpack
import pytest

from harness.ports import free_port
from harness.usage import eventually
from peer.wire import address
from support.membership import all_active, members, restart, start

VECTORS = {
    message["name"]: message
    for message in json.loads((pathlib.Path(__file__).resolve().parents[2] / "Tests/vectors/gossip.json").read_text())[
        "messages"
    ]
}


def listed(node, name):
    return next((item for item in json.loads(node.ask("/status/cluster/nodes").body) if item["id"] == name), None)


@pytest.fixture
def three(piko):
    first = start(piko, "one")
    second = start(piko, "two", "--cluster.join", first.gossip)
    third = start(piko, "three", "--cluster.join", first.gossip)
    all_active([first, second, third])
    return first, second, third


def test_three_nodes_find_each_other_through_one_seed(three):
    for node in three:
        assert (
            listed(node, "one")["proxy_addr"] == three[0].proxy
            and listed(node, "three")["admin_addr"] == three[2].admin
        )


def test_every_node_knows_the_endpoint_and_upstream_counts_of_the_others(piko, three, service):
    agents = [piko.agent("http", three[0], "web", service.addr), piko.agent("tcp", three[0], "db", service.addr)]
    for node in three:
        eventually(lambda: (listed(node, "one")["endpoints"], listed(node, "one")["upstreams"]) == (2, 2))
    agents[1].stop()
    for node in three:
        eventually(lambda: (listed(node, "one")["endpoints"], listed(node, "one")["upstreams"]) == (1, 1))


def test_a_killed_node_becomes_unreachable_and_can_rejoin_under_its_name(piko, three):
    one, two, three_ = three
    three_.kill()
    three_.checked = True
    for node in (one, two):
        eventually(lambda: members(node)["three"] == "unreachable")
    assert members(one)["two"] == "active" == members(two)["one"]
    again = restart(piko, three_, "three", "--cluster.join", one.gossip)
    all_active([one, two, again])


def test_a_node_that_stops_is_listed_as_left(three):
    one, two, ending = three
    ending.stop()
    for node in (one, two):
        eventually(lambda: members(node)["three"] == "left")


def test_a_node_that_left_can_rejoin_under_its_name(piko, three):
    one, two, ending = three
    ending.stop()
    eventually(lambda: members(one)["three"] == "left")
    again = restart(piko, ending, "three", "--cluster.join", two.gossip)
    all_active([one, two, again])


def test_a_frozen_node_becomes_unreachable_and_does_not_report_others_as_unreachable(three):
    one, two, frozen = three
    frozen.signal(signal.SIGSTOP)
    try:
        eventually(lambda: members(one)["three"] == "unreachable")
    finally:
        frozen.signal(signal.SIGCONT)
    all_active([one, two, frozen])
    assert not [line for line in frozen.lines() if line["msg"] == "node unreachable"]


def test_a_node_is_ready_once_it_has_joined(piko):
    gossip = f"127.0.0.1:{free_port()}"
    early = start(piko, "early", "--cluster.join", gossip, wait=False)
    eventually(
        lambda: early.running and b"early" in early.ask("/status/cluster/nodes").body if listening(early) else False
    )
    assert early.ask("/ready").status == 503
    piko.server("--cluster.gossip.bind-addr", gossip)
    eventually(lambda: early.ready)


def listening(node):
    try:
        socket.create_connection(address(node.admin), 1).close()
        return True
    except OSError:
        return False


@pytest.mark.parametrize("seeds", ["{gossip}", "{gossip},127.0.0.1:1", "localhost:{port}"])
def test_the_first_node_starts_when_the_join_list_contains_its_own_address(piko, seeds):
    gossip = f"127.0.0.1:{free_port()}"
    node = piko.server(
        "--cluster.gossip.bind-addr", gossip, "--cluster.join", seeds.format(gossip=gossip, port=gossip.split(":")[1])
    )
    assert list(members(node).values()) == ["active"]


def test_the_process_exits_when_no_node_answers_within_the_join_timeout(piko):
    node = start(
        piko, "lonely", "--cluster.join", f"127.0.0.1:{free_port()}", "--cluster.join-timeout", "300ms", wait=False
    )
    assert node.wait() == 1
    node.check()
    lines = [line for line in node.lines() if line["level"] == "error"]
    assert len(lines) == 1 and "cluster.join: no node answered within 300ms" in lines[0]["error"]


def test_without_abort_if_join_fails_a_node_keeps_running_and_joins_later(piko):
    gossip = f"127.0.0.1:{free_port()}"
    node = start(
        piko,
        "patient",
        "--cluster.join",
        gossip,
        "--cluster.join-timeout",
        "300ms",
        "--cluster.abort-if-join-fails=false",
    )
    other = piko.server("--cluster.gossip.bind-addr", gossip, "--cluster.node-id", "late")
    all_active([node, other])


def test_the_error_names_a_gossip_port_that_is_in_use(piko, three):
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as taken:
            taken.bind(("127.0.0.1", free_port()))
            place = f"127.0.0.1:{taken.getsockname()[1]}"
            if kind == socket.SOCK_STREAM:
                taken.listen()
            node = piko.server("--cluster.gossip.bind-addr", place, wait=False)
            assert (
                node.wait() == 1
                and f"cluster.gossip.bind_addr: cannot listen at {place}: address already in use" in node.log
            )
            node.check()


@pytest.mark.insecure
@pytest.mark.parametrize("host", ["127.0.0.1", pytest.param("::1", marks=pytest.mark.require("ipv6"))])
def test_gossip_port_0_picks_the_same_port_for_tcp_and_udp(piko, host):
    spelt = f"[{host}]:0" if ":" in host else f"{host}:0"
    first = start(piko, "zero", "--cluster.gossip.bind-addr", spelt, "--admin.advertise-addr", "elsewhere:1")
    ports = {int(line.split()[1].rpartition(":")[2], 16) for line in inodes(first, "udp6" if ":" in host else "udp")}
    (port,) = ports - {int(first.upstream.rpartition(":")[2])}  # which has sealed packets
    second = start(
        piko, "joining", "--cluster.gossip.bind-addr", spelt, "--cluster.join", spelt.removesuffix("0") + str(port)
    )
    all_active([first, second])
    assert listed(second, "zero")["admin_addr"] == "elsewhere:1"


def inodes(node, table):
    """The lines of a /proc/net table that describe sockets of this process."""
    own = set()
    for name in os.listdir(f"/proc/{node.pid}/fd"):
        try:
            own.add(os.readlink(f"/proc/{node.pid}/fd/{name}").partition("[")[2].rstrip("]"))
        except OSError:
            pass
    lines = pathlib.Path(f"/proc/{node.pid}/net/{table}").read_text().splitlines()[1:]
    return [line for line in lines if line.split()[9] in own]


class Peer:
    """A scripted gossip peer that uses another MessagePack library."""

    def __init__(self, name):
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind(("127.0.0.1", free_port()))
        self.udp.settimeout(10)
        self.name = name
        self.addr = f"127.0.0.1:{self.udp.getsockname()[1]}"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.udp.close()

    def ask(self, node, data):
        """Sends bytes over TCP and returns the answer, raw and as decoded values."""
        with socket.create_connection(address(node.gossip), 10) as connection:
            connection.settimeout(10)
            connection.sendall(data)
            answer = b""
            while piece := connection.recv(65536):
                answer += piece
        return answer, values(answer)

    def send(self, node, data):
        self.udp.sendto(data, address(node.gossip))

    def prove(self, node, digest):
        """Sends a digest, then answers the join with which the node verifies the peer's address."""
        with socket.create_server(address(self.addr)) as listener:
            listener.settimeout(10)
            self.send(node, digest)
            connection, _ = listener.accept()
            with connection:
                connection.settimeout(10)
                data = b""
                while len(values(data[2:])) < 3:
                    data += connection.recv(65536)
                connection.sendall(message(3, {"node_id": self.name, "addr": self.addr}, [])[2:])

    def hear(self, kind, wanted=lambda values: True):
        """Returns the values of the next packet of this kind that satisfies `wanted`."""
        for _ in range(1000):
            data = self.udp.recv(65536)
            if data[:2] == bytes([kind, 0]) and wanted(values(data[2:])):
                return values(data[2:])
        raise AssertionError("not among 1000 packets")


def values(data):
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(data)
    return list(unpacker)


def message(kind, *parts):
    return bytes([kind, 0]) + b"".join(msgpack.packb(part, use_bin_type=False) for part in parts)


def recorded(name, peer):
    """A recorded message with the peer's address as its sender's. Both addresses have the same length."""
    sender = {"node-a": b"127.0.0.1:28003", "node-b": b"127.0.0.1:28103"}[peer.name]
    return bytes.fromhex(VECTORS[name]["hex"]).replace(sender, peer.addr.encode())


def test_recorded_piko_0_9_messages_can_join_query_and_leave(piko):
    node = start(piko, "node-a")
    with Peer("node-b") as peer:
        _, (header, delta) = peer.ask(node, recorded("join request accepted by the Go node", peer))
        assert header == {"node_id": "node-a", "addr": node.gossip}
        own = next(item for item in delta if item["id"] == "node-a")
        assert [entry["value"] for entry in own["entries"] if entry["key"] in ("proxy_addr", "admin_addr")] == [
            node.proxy,
            node.admin,
        ]
        known = listed(node, "node-b")
        assert (known["status"], known["proxy_addr"], known["endpoints"], known["upstreams"]) == (
            "active",
            "127.0.0.1:28100",
            1,
            2,
        )
        peer.prove(node, recorded("digest request answered by the Go node", peer))
        peer.send(node, recorded("digest request answered by the Go node", peer))
        delta = peer.hear(2, lambda values: len(values) > 1)
        assert delta[1]["node_id"] == "node-a" and [entry["key"] for entry in delta[2:4]] == [
            "proxy_addr",
            "admin_addr",
        ]
        assert {"id": "node-b", "addr": peer.addr, "version": 3, "left": False} in peer.hear(
            1, lambda values: not values[0]["request"]
        )[1:]
        # The answer to a leave equals the recorded one, except for the node's id and address.
        leave = message(4, {"node_id": "node-b", "addr": peer.addr}, [
            {"id": "node-b", "addr": peer.addr, "entries": [
                {"key": "_internal:left", "value": "", "version": 9, "internal": True, "deleted": False}]}])
        answer, _ = peer.ask(node, leave)
        assert answer == message(4, {"node_id": "node-a", "addr": node.gossip})[2:]
        assert members(node)["node-b"] == "left"


def test_recorded_piko_0_9_replies_are_understood(piko):
    """A node joins a peer that replies with recorded messages of Piko 0.9."""
    with Peer("node-a") as peer, socket.create_server(address(peer.addr)) as listener:
        listener.settimeout(10)
        node = start(piko, "node-b", "--cluster.join", peer.addr, wait=False)
        connection, _ = listener.accept()
        with connection:
            connection.settimeout(10)
            data = b""
            while len(values(data[2:])) < 3:
                data += connection.recv(65536)
            header, delta, digest = values(data[2:])
            assert (
                data[:2] == b"\x03\x00"
                and header == {"node_id": "node-b", "addr": node.gossip}
                and digest[0]["left"] is False
            )
            assert [entry["key"] for entry in delta[0]["entries"]][:2] == ["proxy_addr", "admin_addr"]
            connection.sendall(recorded("join reply of the Go node", peer))
            assert connection.recv(1) == b""
        eventually(lambda: node.ready)
        known = listed(node, "node-a")
        assert (known["status"], known["proxy_addr"], known["endpoints"]) == ("active", "127.0.0.1:28000", 1)
        mine = {"id": "node-a", "addr": peer.addr, "version": 3, "left": False}
        assert peer.hear(1, lambda values: values[0]["request"] and mine in values)
        peer.send(node, recorded("digest request", peer))
        assert peer.hear(2)[0]["node_id"] == "node-b"
        peer.ask(node, recorded("leave request", peer))
        assert members(node)["node-a"] == "left"


def test_a_node_with_rules_names_the_nodes_that_do_not_check_them(piko, tmp_path):
    """Piko 0.9 and the first versions know no rules. Both are scripted here, and send what they would."""
    rules = tmp_path / "access.yaml"
    rules.write_text('access: [{endpoints: ["*"], allow: [everyone]}]\n')
    node = start(piko, "strict", "--config.path", rules)
    start(piko, "also-strict", "--config.path", rules, "--cluster.join", node.gossip)
    with Peer("node-b") as original, Peer("first") as first:
        original.ask(node, recorded("join request accepted by the Go node", original))
        keys = {"proxy_addr": "127.0.0.1:1", "admin_addr": "127.0.0.1:2", "_internal:member": "x"}
        entries = [
            {"key": key, "value": value, "version": number, "internal": key.startswith("_"), "deleted": False}
            for number, (key, value) in enumerate(keys.items(), 1)
        ]
        state = {"id": "first", "addr": first.addr, "version": 3, "left": False}
        known = {"id": "first", "addr": first.addr, "entries": entries}
        first.ask(node, message(3, {"node_id": "first", "addr": first.addr}, [known], [state]))

        expected = {"strict": None, "also-strict": None, "node-b": False, "first": False}

        def named():
            for peer in (original, first):  # otherwise they count as unreachable
                mine = {"id": peer.name, "addr": peer.addr, "version": 3, "left": False}
                peer.send(node, message(1, {"node_id": peer.name, "addr": peer.addr, "request": False}, mine))
            found = {one["problem"] for one in json.loads(node.ask("/status/problems").body)["problems"]}
            answers = {name: listed(node, name).get("checks_access") for name in expected}
            return answers == expected and found >= {f"{name} allows all clients." for name in ("first", "node-b")}

        eventually(named)

@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x03",
        b"\x03\x00",
        b"\x03\x01\x80",
        b"\xff" * 100,
        b"GET / HTTP/1.1\r\n\r\n",
        message(1, {"node_id": "x"}),
    ],
)
def test_an_invalid_message_closes_only_the_connection(piko, data):
    node = start(piko, "node-a")
    with socket.create_connection(address(node.gossip), 10) as connection:
        connection.settimeout(15)
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        try:
            assert connection.recv(100) == b""
        except ConnectionResetError:
            pass
    with Peer("x") as peer:
        peer.send(node, data)
        peer.send(
            node,
            message(
                1,
                {"node_id": "x", "addr": peer.addr, "request": True},
                {"id": "x", "addr": peer.addr, "version": 0, "left": False},
            ),
        )
        peer.hear(2)
    assert members(node)["node-a"] == "active"
