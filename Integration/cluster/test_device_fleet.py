# SPDX-License-Identifier: MIT
# 1,000 devices enrol with one key: 100 of them can keep nothing, and 10 are copies of the disks of others. Every
# request reaches the device whose name it has, while the copies start and after all of them have started again.

import hashlib
import os
import random
import shutil
import threading

import pytest
from harness.tokens import bearer
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import Service
from support.devices import ask, key  # noqa: F401
from support.gossip_keys import keys
from support.revoke import GUARDS

from cluster.nodes import Cluster
from cluster.place import Loopback

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(500),
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
SIZE, DEVICES, READ_ONLY, COPIES, REQUESTS = 3, 1000, 100, 10, 10_000
SEED = int(os.environ.get("SEED", "7"))


def answering(body):
    """A service that says which device it belongs to."""

    def handler(conn, head):
        conn.read_body(head)
        conn.reply(200, body.encode())

    return handler


class Device:
    """A device with a real agent. Without a folder to write into, it has a `connect.device_id`."""

    def __init__(self, piko, number, folder, flags=()):
        self.piko, self.number, self.folder, self.flags = piko, number, folder, flags
        self.service = Service(answering(str(number)), record=False)
        self.agent = None

    def start(self, member):
        file = self.folder / "key"
        flags = ["--connect.token-file", file, *self.flags]
        self.agent = self.piko.agent("http", member.process, "device-*", self.service.addr, *flags, wait=False)

    @property
    def name(self):
        """The newest name under which the agent has connected."""
        names = [line["endpoint_id"] for line in self.agent.lines() if line["msg"] == "connected to server"]
        return names[-1] if names else None


def fake(member, held, number):
    """A device without a process. Returns its name."""
    secret = hashlib.sha256(f"{SEED} {number}".encode()).hexdigest()
    answer = ask(member.process, held, secret)[1]
    if number < COPIES + READ_ONLY:  # it asks again at each start
        assert ask(member.process, held, secret)[1]["name"] == answer["name"]
    # Like a real agent, it announces a timeout. Otherwise 1,000 threads would have to answer each ping within 2 s.
    headers = [bearer(answer["token"]), ("User-Agent", "piko/1"), ("x-piko-agent", f"{number:x}"),
               ("x-piko-place", f"place-{number}"), ("x-piko-lost-timeout", "60000")]
    FakeAgent(member.address("upstream"), answer["name"], answering(str(number)), headers=headers)
    return answer["name"]


def test_no_client_reaches_another_device(piko, key, tmp_path):  # noqa: F811
    piko.tokens = None
    cluster = Cluster(piko, Loopback(), SIZE, [*GUARDS, *keys("0b" * 32), "--grace-period", "2s"])
    cluster.start()
    members, draw = cluster.members, random.Random(SEED)

    def folder(number):
        path = tmp_path / f"device-{number}"
        path.mkdir()
        (path / "key").write_text(key)
        return path

    originals = [Device(piko, number, folder(number)) for number in range(COPIES)]
    # The folder of the unfinished file is in the way, so nothing can be written, also by root.
    bare = []
    for number in range(COPIES, 2 * COPIES):
        path = folder(number)
        (path / ".key.device.new").mkdir()
        secret = hashlib.md5(f"{SEED} {number}".encode()).hexdigest()
        bare.append(Device(piko, number, path, ["--connect.device-id", secret]))
    for device in originals + bare:
        device.start(draw.choice(members))
    owners = {}
    for number in range(2 * COPIES, DEVICES - COPIES):
        owners[fake(draw.choice(members), key, number)] = str(number)
    for device in originals + bare:
        owners[eventually(lambda device=device: device.name, 30)] = str(device.number)
    assert len(owners) == DEVICES - COPIES
    wrong = []

    def request(name, member):
        answer = fetch(member.address("proxy"), name, timeout=10)
        if (answer.status, answer.body.decode()) != (200, owners[name]):
            wrong.append((name, owners[name], answer.status, answer.body))

    def ask_for(names, count):
        for _ in range(count):
            request(draw.choice(names), draw.choice(members))

    def are_known(names):
        return all(fetch(m.address("proxy"), name).status == 200 for name in names for m in members)

    # Clients ask for the originals while their copies start.
    names = [device.name for device in originals]
    eventually(lambda: are_known(names), 30)
    client = threading.Thread(target=ask_for, args=(names, REQUESTS // 10))
    client.start()
    copies = []
    for original in originals:
        number = DEVICES - COPIES + original.number
        shutil.copytree(original.folder, tmp_path / f"device-{number}")
        copies.append(Device(piko, number, tmp_path / f"device-{number}"))
        copies[-1].start(draw.choice(members))
    for copy in copies:
        owners[eventually(lambda copy=copy: copy.name, 60)] = str(copy.number)
    client.join()
    assert len(owners) == DEVICES and not wrong

    # All start again, in another order.
    again = originals + bare + copies
    draw.shuffle(again)
    for device in again:
        device.agent.stop()
    for device in again:
        device.start(draw.choice(members))
    for device in again:
        name = eventually(lambda device=device: device.name, 60)
        assert owners[name] == str(device.number)
    eventually(lambda: are_known([device.name for device in again]), 30)
    ask_for(list(owners), REQUESTS)
    assert not wrong
    print(f"{REQUESTS + REQUESTS // 10} requests to {len(owners)} devices, each reached its own")
