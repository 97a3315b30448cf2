# SPDX-License-Identifier: MIT
# Floods at the gossip port: recorded and invented packets, and idle connections. Members still reach each other, and
# the node counts everything that it rejects.

import selectors
import socket
import threading
import time

import msgpack
import pytest

from support.gossip_keys import OLD, Sealer, conversation, heard_of, keys, rejected
from support.membership import all_active, members, start
from harness.background import Background
from harness.durations import timed
from harness.usage import eventually
from peer.wire import address, connect


@pytest.mark.slow
def test_greetings_above_the_limit_are_rejected_and_counted(piko):
    node = start(piko, "node", *keys(OLD))
    with Sealer(bytes.fromhex(OLD)) as peer:
        for packet in [peer.seal() for _ in range(3000)]:
            peer.send(node, packet)
        eventually(lambda: rejected(node).get("bound", 0) > 0)
        assert set(rejected(node)) == {"bound"}
    with Sealer(bytes.fromhex(OLD)) as other:
        other.udp.settimeout(0.2)
        eventually(lambda: answered(other, node), what="the next one answered")


def answered(peer, node):
    try:
        return peer.greet(node)
    except TimeoutError:
        return None


class Flood(Background):
    """An attacker without a key that replays one recorded packet several thousand times a second."""

    def __init__(self, node, packet):
        super().__init__()
        self.node, self.packet = address(node.gossip), packet
        self.sent = 0

    def run(self):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            while not self.stopped.wait(0.01):
                for _ in range(40):
                    udp.sendto(self.packet, self.node)
                self.sent += 40


class SilentCrowd(Background):
    """Keeps `count` idle TCP connections open, and replaces each one that the node closes."""

    def __init__(self, node, count):
        super().__init__()
        self.node, self.count = node.gossip, count
        self.opened = 0
        self.full = threading.Event()

    def run(self):
        with selectors.DefaultSelector() as crowd:
            while not self.stopped.wait(0.01):
                for key, _ in crowd.select(0):
                    crowd.unregister(key.fileobj)
                    key.fileobj.close()
                while len(crowd.get_map()) < self.count:
                    crowd.register(connect(self.node), selectors.EVENT_READ)
                    self.opened += 1
                self.full.set()
            for key in list(crowd.get_map().values()):
                key.fileobj.close()

    def __enter__(self):
        super().__enter__()
        assert self.full.wait(20)
        return self


@timed(10)
def test_a_node_can_join_despite_a_replay_flood_and_idle_connections(piko, limit):
    """Replayed packets are rejected and counted; the oldest idle connection is closed for a new one."""
    node = start(piko, "node", *keys(OLD))
    with Sealer(bytes.fromhex(OLD)) as peer:
        recorded = peer.seal()
    question = b"\x03\x00" + b"".join(
        msgpack.packb(part, use_bin_type=False) for part in ({"node_id": "peer", "addr": "127.0.0.1:9"}, None, None)
    )

    def asked():
        try:
            return b"proxy_addr" in conversation(node, bytes.fromhex(OLD), question)
        except OSError:
            return False

    with Flood(node, recorded) as flood, SilentCrowd(node, 128) as crowd:
        eventually(lambda: rejected(node).get("replayed", 0) > 3000, 20, "a flood of what was recorded")
        began = time.monotonic()
        late = start(piko, "late", "--cluster.join", node.gossip, *keys(OLD))
        all_active([node, late])
        assert time.monotonic() - began < limit
        eventually(asked, 20, "a question by TCP answered")
        eventually(lambda: crowd.opened > 128, 20, "connections that gave way")
        assert flood.sent > 3000 and set(rejected(node)) <= {"replayed", "bound", "late"}
        assert members(node)["late"] == members(late)["node"] == "active"


def test_a_packet_from_an_unknown_node_is_counted(piko):
    """Without keys, any packet can introduce a new node. Only its first packet counts as unknown."""
    node = start(piko, "node")
    counter = "piko_gossip_unknown_node_packets_total"
    with Sealer(bytes(32)) as peer:
        assert node.metric(counter) == 0
        for name, count in (("one", 1), ("one", 1), ("other", 2)):
            peer.send(node, peer.heartbeat(name))
            eventually(lambda: heard_of(node).get(name) == "active")
            node.counts(counter, count)


def large_join(name, endpoints):
    """A join message of a node with so many endpoints."""
    peer = {"addr": "127.0.0.1:9"}
    entries = [
        {"key": f"endpoint:{number:030}", "value": "1", "version": number + 1, "internal": False, "deleted": False}
        for number in range(endpoints)
    ]
    parts = ({"node_id": name, **peer}, [{"id": name, **peer, "entries": entries}], None)
    return b"\x03\x00" + b"".join(msgpack.packb(part, use_bin_type=False) for part in parts)


@pytest.mark.alone
def test_health_checks_do_not_wait_for_a_large_join(piko):
    node = start(piko, "node")
    message = large_join("large", 170_000)
    assert 14_000_000 < len(message) < 1 << 24
    answers, waits = [], []

    def join():
        with socket.create_connection(address(node.gossip), 30) as joining:
            joining.sendall(message)
            answers.append(joining.recv(1))

    joining = threading.Thread(target=join)
    started = time.monotonic()
    joining.start()
    while joining.is_alive():
        began = time.monotonic()
        assert node.ask("/health").status == 200
        waits.append(time.monotonic() - began)
    took = time.monotonic() - started
    assert answers != [b""] and heard_of(node)["large"] == "active"
    assert max(waits) < max(0.1, took / 4), (took, sorted(waits)[-5:])
