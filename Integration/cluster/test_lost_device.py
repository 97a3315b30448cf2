# SPDX-License-Identifier: MIT
# Two of 2,000 devices are locked out: one while a node is cut off, the other while the nodes restart one by one. Both
# stay out when the node that took the orders leaves for good, and when all others restart at once.

import json
import resource
import selectors
import threading
import time

import pytest
from harness.tokens import bearer, token
from harness.usage import eventually
from peer import wire as wires
from peer.agent import dial_tunnel
from peer.balancer import FakeBalancer
from peer.client import fetch
from peer.service import Service
from peer.websocket import Refused
from peer.wire import Ended
from support.gossip_keys import keys
from support.revoke import GUARDS, operator, revoke

from cluster.nodes import Cluster
from cluster.place import Namespaces

pytestmark = [
    pytest.mark.long,
    pytest.mark.namespaces,
    pytest.mark.insecure,
    pytest.mark.timeout(500),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the nodes have addresses of their own"),
]
SIZE, DEVICES = 5, 2000


class Kept(Namespaces):
    """Each node has a folder for its state."""

    def __init__(self, count, directory):
        super().__init__(count)
        self.directory = directory

    def flags(self, number):
        return [*super().flags(number), "--state-dir", str(self.directory / f"state-{number}")]


@pytest.fixture
def cluster(piko, tmp_path, monkeypatch):
    monkeypatch.setattr(wires, "line_behind_endpoint", None)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    piko.tokens = None
    place = Kept(SIZE, tmp_path)
    try:
        cluster = Cluster(piko, place, SIZE, [*GUARDS, *keys("0b" * 32), "--grace-period", "2s"])
        cluster.start()
        yield cluster
        piko.stop()
    finally:
        place.close()


def active(member):
    rows = json.loads(member.process.ask("/status/cluster/nodes", [operator()]).body)
    return sum(row["status"] == "active" for row in rows)


def connected(member):
    """The names of the devices that are connected to any node."""
    rows = json.loads(member.process.ask("/status/agents", [operator()]).body)
    return {row["name"] for row in rows if row["since"]}


def device(name):
    return token({"sub": name, "piko": {"endpoints": [name], "key": "token-abc"}})


class Fleet:
    """Devices that only keep a tunnel open, each with a token of its own. If a node leaves, they go to the next one."""

    AWAY = bytes([0, 3, 0, 0, 0, 0, 0, 0])  # how a "go away" of yamux begins

    def __init__(self, members, count):
        self.addrs = [member.address("upstream") for member in members]
        self.selector = selectors.DefaultSelector()
        self.names = {f"device-{number}" for number in range(count)}
        self.over = False
        for place, name in enumerate(self.names):
            self.dial(name, device(name), place)
        threading.Thread(target=self.run, daemon=True).start()

    def dial(self, name, held, place):
        headers = [bearer(held), ("User-Agent", "piko/1"), ("x-piko-lost-timeout", "600000")]
        while not self.over:
            place = (place + 1) % len(self.addrs)
            try:
                tunnel = dial_tunnel(self.addrs[place], name, headers, 5)
            except (OSError, Ended, Refused):
                time.sleep(0.01)
            else:
                return self.selector.register(tunnel.wire.sock, selectors.EVENT_READ, (tunnel, name, held, place))

    def run(self):
        while not self.over:
            for key, _ in self.selector.select(0.1):
                tunnel, name, held, place = key.data
                try:
                    data = key.fileobj.recv(65536)
                except OSError:
                    data = b""
                if not data or self.AWAY in data:
                    self.selector.unregister(key.fileobj)
                    self.dial(name, held, place)
                    tunnel.close()


class Lost:
    """A device with a real agent, which clients ask for on every node, ten times a second."""

    def __init__(self, piko, members, balancer, name):
        self.name, self.last, self.over = name, 0, False
        self.reached = dict.fromkeys((member.id for member in members), 0)
        self.service = Service(self.answer, record=False)
        piko.agent("http", f"http://{balancer.addr}", name, self.service.addr, "--connect.token", device(name))
        for member in members:
            threading.Thread(target=self.ask, args=(member.id, member.address("proxy")), daemon=True).start()

    def answer(self, conn, head):
        self.last = time.monotonic()
        conn.reply()

    def ask(self, member, addr):
        while not self.over:
            try:
                if fetch(addr, self.name, timeout=5).status == 200:
                    self.reached[member] = time.monotonic()
            except (OSError, Ended):
                pass
            time.sleep(0.1)

    def is_reached(self, *members):
        """Whether requests to these nodes reach it from now on."""
        now = time.monotonic()
        eventually(lambda: all(self.reached[member.id] > now for member in members), 20)
        return True

    def is_refused(self, member):
        try:
            dial_tunnel(member.address("upstream"), self.name, [bearer(device(self.name))]).close()
            return False
        except Refused as refused:
            return b"revoked token" in refused.message.body


def test_a_lost_device_stays_out(piko, cluster):
    members = cluster.members
    eventually(lambda: all(active(member) == SIZE for member in members), 30)
    fleet = Fleet(members, DEVICES - 2)
    with FakeBalancer(*(member.address("upstream") for member in members)) as balancer:
        stolen, sold = (Lost(piko, members, balancer, name) for name in ("device-stolen", "device-sold"))
        everybody = fleet.names | {stolen.name, sold.name}
        eventually(lambda: connected(members[0]) == everybody, 60)
        assert stolen.is_reached(*members) and sold.is_reached(*members)

        # During a split.
        cluster.place.cut(0)
        eventually(lambda: active(members[1]) == SIZE - 1, 60)
        ended = revoke(piko, members[1].process, stolen.name)
        assert f"{stolen.name} is revoked" in ended.out, (ended.out, ended.log)
        assert "No response from n0" in ended.out, "the operator must know that a node still lets the device in"
        assert stolen.is_reached(members[0]), "the node that was cut off cannot know"
        cluster.place.heal(0)
        healed = time.monotonic()
        eventually(lambda: all(stolen.is_refused(member) for member in members), 30)
        eventually(lambda: all(active(member) == SIZE for member in members), 60)
        everybody.remove(stolen.name)
        eventually(lambda: connected(members[0]) == everybody, 60)

        # During a rolling restart.
        for member in members:
            member.stop()
            if member is members[2]:
                assert sold.is_reached(members[1])
                revoked = time.monotonic()
                revoke(piko, members[1].process, sold.name)
            member.start()
            assert stolen.is_refused(member)
        eventually(lambda: connected(members[0]) == fleet.names, 60)

        # The node that took the orders leaves for good, then all others restart at once.
        members[1].stop()
        rest = [member for member in members if member is not members[1]]
        for member in rest:
            member.kill()
        cluster.start(rest)
        assert all(lost.is_refused(member) for lost in (stolen, sold) for member in rest)
        eventually(lambda: connected(members[0]) == fleet.names, 60)
        late = max(stolen.last - healed, 0), max(sold.last - revoked, 0)
        print(f"the last request came {late[0]:.1f} s after the split and {late[1]:.1f} s after the order")
        assert max(late) < 5
        fleet.over = stolen.over = sold.over = True
