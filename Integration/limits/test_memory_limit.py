# SPDX-License-Identifier: MIT
# A node and an agent in a control group with little memory, as in a container with a limit. Needs root. Runs alone,
# because hundreds of clients use much of the machine's TCP memory.

import os
import pathlib
import socket

import pytest

from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from peer.wire import address

pytestmark = pytest.mark.alone

LIMIT = 64 << 20
GROUPS = pathlib.Path("/sys/fs/cgroup")


class Group:
    """A memory limit of 64 MiB, with cgroup v1 or v2."""

    def __init__(self, name):
        own = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
        old = [line.split(":", 2)[2] for line in own if line.split(":")[1] == "memory"]
        parent = GROUPS / "memory" / old[0].lstrip("/") if old else GROUPS
        self.path = parent / name
        self.path.mkdir()
        (self.path / ("memory.limit_in_bytes" if old else "memory.max")).write_text(str(LIMIT))
        self.events = self.path / ("memory.oom_control" if old else "memory.events")
        self.prefix = ["sh", "-c", f'echo $$ >{self.path}/cgroup.procs && exec "$@"', "sh"]

    @property
    def kills(self):
        return int(self.events.read_text().split("oom_kill ")[1].split()[0])


@pytest.fixture
def group():
    groups = []

    def make(name):
        groups.append(Group(f"piko-{os.getpid()}-{name}"))
        return groups[-1]

    yield make
    for group in groups:
        eventually(lambda: not (group.path / "cgroup.procs").read_text(), 10)
        group.path.rmdir()


@pytest.mark.parametrize("size", [200_000, 8 << 20])
def test_700_clients_that_read_nothing_do_not_exhaust_64_mib(group, piko, size):
    server_group, agent_group = group("server"), group("agent")
    with Service(reply(body=b"x" * size), record=False) as service:
        node = piko.server(prefix=server_group.prefix)
        agent = piko.agent("http", node, "web", service.addr, prefix=agent_group.prefix)
        clients = []
        for _ in range(700):
            client = socket.socket()
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(address(node.proxy))
            client.sendall(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
            clients.append(client)
        for _ in range(20):
            assert fetch(node.proxy, "web").body == b"x" * size
        assert node.running and agent.running
        assert server_group.kills == agent_group.kills == 0
        assert any("memory for requests is used up" in process.log for process in (node, agent))
        for client in clients:
            client.close()
