# SPDX-License-Identifier: MIT
# Encrypted gossip between real nodes: a node without the key cannot join, keys are replaced without an outage, and
# replayed packets have no effect. The tests also encrypt and decrypt packets with another library, to check that the
# format is the one in docs/development/protocol.md.

import errno
import secrets
import signal
import socket
import threading

import msgpack
import pytest

from support.membership import all_active, members, restart, start
from harness.background import Background
from harness.ports import free_port
from harness.usage import eventually
from peer.client import fetch
from peer.service import reply
from peer.wire import Ended, address
from support.gossip_keys import NEW, OLD, Sealer, conversation, heard_of, keys, rejected


class Relay(Background):
    """Relays UDP packets between a node and its peers, and records them."""

    def __init__(self, node):
        super().__init__()
        self.node = address(node)
        self.packets = []
        self.other = ("127.0.0.1", 9)
        self.front = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.front.bind(("127.0.0.1", free_port()))
        self.front.settimeout(0.2)
        self.addr = "127.0.0.1:%d" % self.front.getsockname()[1]

    def run(self):
        while not self.stopped.is_set():
            try:
                packet, source = self.front.recvfrom(65536)
            except TimeoutError:
                continue
            self.packets.append(packet)
            if source == self.node:
                self.front.sendto(packet, self.other)
            else:
                self.other = source
                self.front.sendto(packet, self.node)

    def __exit__(self, *_):
        super().__exit__()
        self.front.close()


@pytest.fixture
def three(piko):
    """A cluster of three nodes with the same key."""
    first = start(piko, "one", *keys(OLD))
    nodes = [first] + [start(piko, name, "--cluster.join", first.gossip, *keys(OLD)) for name in ("two", "three")]
    all_active(nodes)
    return nodes


def test_nodes_with_the_same_key_are_a_cluster(piko, three, service):
    service.handler = reply()
    piko.agent("http", three[2], "web", service.addr)
    for node in three:
        eventually(lambda: [item["upstreams"] for item in node.nodes].count(1) >= 1, what="all know the tunnel")
        assert not set(rejected(node)) - {"stale"}
    three[0].stop()
    for node in three[1:]:
        eventually(lambda: members(node) == {"one": "left", "two": "active", "three": "active"})


@pytest.mark.parametrize("other", [keys(NEW), []])
def test_a_node_with_another_key_or_no_key_cannot_join(piko, three, other):
    stranger = start(
        piko,
        "stranger",
        "--cluster.join",
        three[0].gossip,
        "--cluster.join-timeout",
        "1s",
        "--cluster.abort-if-join-fails=false",
        *other,
    )
    reason = "unknown_key" if other else "unsealed"
    eventually(lambda: rejected(three[0]).get(reason, 0) > 5, what=f"packets counted as {reason}")
    for node in three:
        assert sorted(members(node)) == ["one", "three", "two"]
    assert list(members(stranger)) == ["stranger"]
    three[0].wait_line(lambda line: line["msg"] == "gossip not taken" and line["reason"] == reason)
    lines = [line for line in three[0].lines() if line["msg"] == "gossip not taken"]
    assert [line["reason"] for line in lines].count(reason) == 1 and all(line["level"] == "warn" for line in lines)


def test_a_node_with_a_key_cannot_join_a_cluster_without_keys(piko):
    one = start(piko, "one")
    stranger = start(
        piko,
        "stranger",
        "--cluster.join",
        one.gossip,
        "--cluster.join-timeout",
        "1s",
        "--cluster.abort-if-join-fails=false",
        *keys(OLD),
    )
    eventually(lambda: rejected(one).get("sealed", 0) > 5)
    assert list(members(one)) == ["one"] and list(members(stranger)) == ["stranger"]


class Requests(Background):
    """A client that constantly sends requests to each node in turn, except to one that is restarting."""

    def __init__(self, nodes):
        super().__init__()
        self.nodes = nodes
        self.failed = []
        self.answered = 0
        self.lock = threading.Lock()

    def run(self):
        while not self.stopped.is_set():
            with self.lock:
                for node in self.nodes:
                    try:
                        answer = fetch(node.proxy, "web", "/")
                        self.answered += 1
                        if answer.status != 200:
                            self.failed.append((answer.status, answer.body))
                    except (OSError, Ended) as error:
                        self.failed.append(error)
            self.stopped.wait(0.01)

    def serve(self, nodes):
        with self.lock:
            self.nodes = nodes


def check_rolling_restarts(piko, service, steps):
    """Starts three nodes with the flags of the first step, then restarts them one by one with the flags of each
    further step. Checks that requests through the other nodes are answered all the time."""
    service.handler = reply()
    names = ["one", "two", "three"]
    places = [f"127.0.0.1:{free_port()}" for _ in names]

    def flags(index, step):
        others = ",".join(place for place in places if place != places[index])
        return ["--cluster.join", others, "--grace-period", "1s", *step]

    nodes = [
        start(piko, name, "--cluster.gossip.bind-addr", places[index], *flags(index, steps[0]), wait=False)
        for index, name in enumerate(names)
    ]
    for index, node in enumerate(nodes):
        node.gossip = places[index]
        piko.until(node, lambda: node.ready)
        piko.agent("http", node, "web", service.addr)
    all_active(nodes)
    with Requests(list(nodes)) as requests:
        for step in steps[1:]:
            for index, name in enumerate(names):
                requests.serve([node for node in nodes if node is not nodes[index]])
                nodes[index].stop()
                nodes[index] = restart(piko, nodes[index], name, *flags(index, step))
                all_active(nodes)
                eventually(lambda: nodes[index].listeners("web") > 0, what="its agent is back")
                requests.serve(list(nodes))
    assert not requests.failed and requests.answered > 50, (requests.answered, requests.failed[:5])
    return nodes, places


def check_outsider(piko, place, *flags):
    """Checks that a node with these flags cannot join."""
    late = start(
        piko,
        "late",
        "--cluster.join",
        place,
        "--cluster.join-timeout",
        "1s",
        "--cluster.abort-if-join-fails=false",
        *flags,
    )
    assert len(members(late)) == 1


@pytest.mark.slow
def test_a_rolling_restart_turns_on_keys_without_an_outage(piko, service):
    _, places = check_rolling_restarts(piko, service, [[], [*keys(OLD), "--cluster.gossip.accept-unsealed"], keys(OLD)])
    check_outsider(piko, places[0])


@pytest.mark.slow
def test_a_rolling_restart_replaces_the_key_without_an_outage(piko, service):
    """Every node first gets the new key as its second key, then as its first, then as its only one."""
    steps = [keys(OLD), keys(OLD, NEW), keys(NEW, OLD), keys(NEW)]
    nodes, places = check_rolling_restarts(piko, service, steps)
    for node in nodes:
        assert not set(rejected(node)) - {"stale", "replayed"}, rejected(node)
    check_outsider(piko, places[0], *keys(OLD))


@pytest.mark.slow
def test_sighup_replaces_the_key_without_a_restart(piko, tmp_path):
    """No node sees another as unreachable meanwhile, and an invalid key or an empty list changes nothing."""
    files = [tmp_path / f"{name}.yaml" for name in ("one", "two", "three")]

    def write(file, *texts):
        file.write_text("cluster: {gossip: {keys: [%s]}}\n" % ", ".join(f'"{text}"' for text in texts))

    nodes = []
    for file in files:
        write(file, OLD)
        join = ["--cluster.join", nodes[0].gossip] if nodes else []
        nodes.append(start(piko, file.stem, "--config.path", file, *join))
    all_active(nodes)

    def reload(node, file, *texts):
        answers = ("configuration read again", "configuration not changed")
        before = len([line for line in node.lines() if line["msg"] in answers])
        write(file, *texts)
        node.signal(signal.SIGHUP)
        return eventually(
            lambda: [line for line in node.lines() if line["msg"] in answers][before:], what="an answer to SIGHUP"
        )[0]

    for texts in ([OLD, NEW], [NEW, OLD], [NEW]):
        for node, file in zip(nodes, files):
            assert reload(node, file, *texts)["applied"] == "cluster.gossip.keys"
    late = start(piko, "late", "--cluster.join", nodes[0].gossip, *keys(NEW))
    all_active([*nodes, late])
    for node, file in zip(nodes, files):
        assert not set(rejected(node)) - {"stale", "replayed"}, rejected(node)
        assert not [line for line in node.lines() if line["msg"] in ("node unreachable", "node left")]
        assert (
            "cluster.gossip.keys" in reload(node, file)["error"]
            and "cluster.gossip.keys" in reload(node, file, "short")["error"]
        )
        assert OLD not in node.log and NEW not in node.log
    all_active([*nodes, late])


def test_packets_encrypted_by_another_library_are_accepted_and_hide_their_text(piko):
    node = start(piko, "node", *keys(OLD))
    with Sealer(bytes.fromhex(OLD)) as peer:
        echo = peer.greet(node)
        peer.send(node, peer.seal(peer.digest("peer"), echo))
        packet = peer.udp.recv(65536)
        stamp, echoed, text = peer.open(packet)
        assert echoed == peer.stamp and stamp > echo and text[:2] in (b"\x01\x00", b"\x02\x00") and b"node" in text
        assert b"node" not in packet and len(packet) == len(text) + 54
        assert heard_of(node)["peer"] == "active"
        question = b"\x03\x00" + b"".join(
            msgpack.packb(part, use_bin_type=False) for part in ({"node_id": "peer", "addr": peer.addr}, None, None)
        )
        assert b"proxy_addr" in conversation(node, bytes.fromhex(OLD), question)


def test_a_replayed_packet_has_no_effect(piko):
    # A silent peer is unreachable after 20 intervals.
    node = start(piko, "node", *keys(OLD), "--cluster.gossip.interval", "100ms")
    with Sealer(bytes.fromhex(OLD)) as peer:
        recorded = [peer.seal(peer.heartbeat("peer"), peer.greet(node)) for _ in range(20)]
        for packet in recorded:
            peer.send(node, packet)
        eventually(lambda: heard_of(node).get("peer") == "active")
        assert not rejected(node)
        eventually(lambda: heard_of(node)["peer"] == "unreachable", 10)
        for packet in recorded:
            peer.send(node, packet)
        eventually(lambda: sum(rejected(node).values()) == 20)
        assert heard_of(node)["peer"] == "unreachable", "a heartbeat would have brought it back"
        peer.send(node, peer.seal(peer.heartbeat("peer"), peer.greet(node)))
        eventually(lambda: heard_of(node)["peer"] == "active")


def test_rejected_packets_are_counted_by_reason(piko):
    """Each packet differs from a valid one in a single way."""
    node = start(piko, "node", *keys(OLD))
    with Sealer(bytes.fromhex(OLD)) as peer, Sealer(secrets.token_bytes(32)) as stranger:
        good = peer.seal(peer.heartbeat("peer"), peer.greet(node))
        peer.send(node, good)
        eventually(lambda: heard_of(node).get("peer") == "active")
        assert not rejected(node)
        fresh = peer.seal(peer.heartbeat("peer"), peer.greet(node))
        bad = {
            "replayed": good,
            "forged": fresh[:-1] + bytes([fresh[-1] ^ 1]),
            "stale": peer.seal(peer.heartbeat("peer"), 1 << 40),  # an echo that this node never sent
            "unknown_key": stranger.seal(stranger.heartbeat("peer")),
            "malformed": fresh[:40],
            "unsealed": peer.heartbeat("peer"),
        }
        for packet in bad.values():
            peer.send(node, packet)
        eventually(lambda: rejected(node) == dict.fromkeys(bad, 1), what=f"one of each: {rejected(node)}")
        node.counts("piko_gossip_malformed_messages_total")


def test_a_packet_to_an_unreachable_address_is_counted_as_lost(piko):
    """A node that uses IPv4 learns of one with an IPv6 address."""
    node = start(piko, "node")
    with Sealer(bytes(32)) as peer:
        peer.addr = "[::1]:9"
        peer.send(node, peer.heartbeat("far"))
        eventually(lambda: "far" in heard_of(node))
        eventually(lambda: node.metric("piko_gossip_lost_packets_total") > 0)


def test_replaying_all_recorded_packets_of_a_node_has_no_effect(piko):
    """Records the packets of a node, kills it, and replays them to its peer and to the restarted node."""
    one = start(piko, "one", *keys(OLD))
    place = f"127.0.0.1:{free_port()}"
    with Relay(place) as relay:
        flags = [
            "--cluster.gossip.bind-addr",
            place,
            "--cluster.gossip.advertise-addr",
            relay.addr,
            "--cluster.join",
            one.gossip,
            *keys(OLD),
        ]
        two = start(piko, "two", *flags)
        two.gossip = place
        all_active([one, two])
        eventually(lambda: len(relay.packets) > 30)
        recorded = list(relay.packets)
        two.kill()
        two.checked = True
        eventually(lambda: members(one)["two"] == "unreachable")
        before = sum(rejected(one).values())
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as replay:
            for packet in recorded:
                replay.sendto(packet, address(one.gossip))
        eventually(lambda: sum(rejected(one).values()) >= before + len(recorded), what="every packet rejected")
        assert members(one)["two"] == "unreachable"
        two = start(piko, "two", *flags)
        two.gossip = place
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as replay:
            for packet in recorded:
                replay.sendto(packet, address(two.gossip))
        all_active([one, two])
        assert sorted(members(two)) == ["one", "two"]


@pytest.mark.parametrize(
    "data", [b"\xc1", b"\xc1\x02" + bytes(20), b"\xc1\x03" + bytes(20), b"\x03\x00\x80", b"GET / HTTP/1.1\r\n\r\n"]
)
def test_data_not_encrypted_with_the_key_closes_only_the_connection(piko, data):
    node = start(piko, "node", *keys(OLD))
    with socket.create_connection(address(node.gossip), 10) as connection:
        connection.settimeout(15)
        connection.sendall(data)
        try:
            connection.shutdown(socket.SHUT_WR)
            assert connection.recv(100) == b""
        except OSError as error:
            assert error.errno in (errno.ECONNRESET, errno.ENOTCONN), error
    with Sealer(bytes.fromhex(OLD)) as peer:
        peer.send(node, data)
        peer.greet(node)
    if data != b"\xc1":
        assert sum(rejected(node).values()) >= 2
    assert list(members(node)) == ["node"]


@pytest.mark.parametrize("wrong", ["short", "0b" * 31, f"{OLD},{OLD}"])
def test_an_invalid_key_is_a_one_line_error_that_does_not_show_the_key(piko, wrong):
    run = piko.run("server", "--cluster.gossip.keys", wrong)
    assert run.child.returncode == 1 and run.log.count("\n") == 1
    assert (
        "cluster.gossip.keys: expected different keys of 32 bytes" in run.log
        and "0b0b" not in run.log
        and "short" not in run.log
    )
