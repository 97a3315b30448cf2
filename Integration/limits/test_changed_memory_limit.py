# SPDX-License-Identifier: MIT
# A memory limit that changes while a node runs. The node reads it from plain files, so nothing enforces it.

import contextlib
import os
import resource
import signal
import socket
import time

import pytest
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service
from peer.wire import address

pytestmark = [
    pytest.mark.namespaces,
    pytest.mark.linux("it reads cgroups"),
    pytest.mark.plain("the clients are bare sockets"),
    pytest.mark.tokenless("the clients are bare sockets"),
]
MOUNT = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/groups" /proc/$$/cgroup && exec "$@"'
BODY = bytes(4 << 20)


class Limited:
    def __init__(self, piko, mebibytes):
        self.folder = piko.directory / "cgroup"
        (self.folder / "memory").mkdir(parents=True)
        (self.folder / "groups").write_text("5:memory:/ecs/task/container\n")
        self.set(mebibytes)
        self.node = piko.server(prefix=["unshare", "--mount", "sh", "-c", MOUNT, self.folder])

    def set(self, mebibytes):
        (self.folder / "new").write_text(f"cache 0\nhierarchical_memory_limit {mebibytes << 20}\n")
        (self.folder / "new").replace(self.folder / "memory/memory.stat")

    def changes(self):
        return [line["memory_bytes"] >> 20 for line in self.node.lines() if line["msg"] == "memory limit changed"]

    def reload(self):
        before = self.node.log.count("configuration")
        self.node.signal(signal.SIGHUP)
        eventually(lambda: self.node.log.count("configuration") > before)


def download(conn, head):
    conn.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
    conn.reply(200, BODY)


@contextlib.contextmanager
def stalled_clients(piko, node, count):
    with Service(download, record=False) as service, contextlib.ExitStack() as stack:
        piko.agent("http", node, "web", service.addr)
        for _ in range(count):
            client = stack.enter_context(socket.socket())
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(address(node.proxy))
            client.sendall(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
        eventually(lambda: node.metric("piko_buffer_bytes") > 4 << 20)
        yield


def test_a_limit_that_was_lowered_while_the_node_was_idle_bounds_the_next_burst(piko):
    limited = Limited(piko, 4096)
    limited.set(32)
    with stalled_clients(piko, limited.node, 150):
        for _ in range(20):
            time.sleep(0.1)
            assert limited.node.metric("piko_buffer_bytes") <= 17 << 20
    assert limited.changes() == [32]


def test_a_limit_that_is_raised_under_load_applies_without_a_restart(piko):
    limited = Limited(piko, 32)
    with stalled_clients(piko, limited.node, 60):
        limited.set(1024)
        eventually(lambda: limited.changes() == [1024])
        before = limited.node.metric("piko_buffer_bytes")
        with stalled_clients(piko, limited.node, 90):
            eventually(lambda: limited.node.metric("piko_buffer_bytes") > max(before, 20 << 20))


def test_a_reload_reads_the_limit_but_a_lack_of_descriptors_does_not_lift_it(piko):
    limited = Limited(piko, 64)
    limited.reload()
    usual = resource.prlimit(limited.node.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(limited.node.pid, resource.RLIMIT_NOFILE, (3, usual[1]))
    limited.reload()
    resource.prlimit(limited.node.pid, resource.RLIMIT_NOFILE, usual)
    assert limited.changes() == []

    limited.set(128)
    limited.reload()
    assert limited.changes() == [128]


def test_requests_are_served_while_the_limit_is_slow_to_read(piko, service):
    """Opening a pipe blocks until it has a writer."""
    limited = Limited(piko, 4096)
    piko.agent("http", limited.node, "quick", service.addr)
    os.mkfifo(limited.folder / "pipe")
    os.link(limited.folder / "pipe", limited.folder / "new")
    (limited.folder / "new").replace(limited.folder / "memory/memory.stat")
    try:
        with stalled_clients(piko, limited.node, 50):
            assert [fetch(limited.node.proxy, "quick").body for _ in range(20)] == [b"hello"] * 20
    finally:
        limited.set(4096)
        os.close(os.open(limited.folder / "pipe", os.O_RDWR))
