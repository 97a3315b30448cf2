# SPDX-License-Identifier: MIT
# What a node does about peers that fall silent: it aborts its connections to them, and leaves its load balancer if they
# are a larger group that is ready without it.

import signal
import time

import pytest
from harness.usage import eventually
from peer.client import Client, fetch
from peer.http1 import read_response_body
from peer.service import Service
from peer.websocket import WebSocket

KEYS = ["a5" * 32, "b6" * 32, "c7" * 32]


def test_websockets_through_a_frozen_node_are_closed_on_both_sides_of_it(piko):
    def answer(conn, head):
        if head.target != b"/socket":
            return conn.reply()
        socket = WebSocket.accept(conn, head=head)
        while payload := socket.recv():
            socket.send(payload)
        conn.service.requests.put(head.get("x-piko-test"))
        conn.close()

    alive, frozen = piko.servers(2, ["--grace-period", "1s"])
    with Service(answer) as service:
        sockets = {}
        for name, home, entry in (("behind", frozen, alive), ("before", alive, frozen)):
            piko.agent("http", home, name, service.addr, "--connect.tunnels", "1", "--grace-period", "1s")
            eventually(lambda entry=entry, name=name: fetch(entry.proxy, name).status == 200)
            sockets[name] = WebSocket.dial(entry.proxy, "/socket", [("x-piko-endpoint", name), ("x-piko-test", name)])
            sockets[name].send(b"hello")
            assert sockets[name].recv() == b"hello"
        frozen.signal(signal.SIGSTOP)
        try:
            sockets["behind"].wire.settimeout(60)
            assert sockets["behind"].wire.ends() == "reset"
            assert service.request(60) == b"before"
        finally:
            frozen.signal(signal.SIGCONT)
            for socket in sockets.values():
                socket.close()


class Group:
    """Nodes that are partitioned by their gossip keys. Their admin ports stay reachable."""

    def __init__(self, piko, size):
        self.files = [piko.directory / f"node-{number}.yaml" for number in range(size)]
        self.nodes = []
        for file in self.files:
            file.write_text(f"cluster: {{gossip: {{keys: [{KEYS[0]}]}}}}")
            join = ["--cluster.join", self.nodes[0].gossip] if self.nodes else []
            self.nodes.append(piko.server("--config.path", file, "--grace-period", "1s", *join))
        self.await_sizes(*[size] * size)

    def use_key(self, number, key):
        self.files[number].write_text(f"cluster: {{gossip: {{keys: [{KEYS[key]}]}}}}")
        self.nodes[number].signal(signal.SIGHUP)

    def await_sizes(self, *sizes):
        eventually(lambda: tuple(node.active for node in self.nodes) == sizes, 60, f"groups of {sizes}")

    def await_ready(self, *ready):
        eventually(lambda: tuple(node.ready for node in self.nodes) == ready, what=f"readiness of {ready}")


def test_a_node_is_not_ready_while_a_larger_group_is_ready_without_it(piko):
    group = Group(piko, 3)
    group.use_key(2, 1)
    group.await_ready(True, True, False)
    assert "cluster.gossip.keys" in group.nodes[2].wait_line(lambda line: "not ready" in line["msg"])["hint"]
    group.use_key(2, 0)
    group.await_ready(True, True, True)
    group.await_sizes(3, 3, 3)
    group.use_key(1, 1)
    group.await_ready(True, False, True)
    for number in (0, 2):
        group.nodes[number].checked = True
        group.nodes[number].kill()
    group.await_ready(False, True, False)


@pytest.mark.slow
def test_an_event_stream_continues_if_only_gossip_fails(piko):
    def events(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        for _ in range(120):
            conn.send(b"data: x\n\n")
            time.sleep(0.1)
        conn.close()

    group = Group(piko, 2)
    home, entry = group.nodes
    with Service(events) as service:
        piko.agent("http", home, "news", service.addr, "--connect.tunnels", "1")
        with Client(entry.proxy) as client:
            head = client.request("news").head()
            assert head.start.startswith(b"HTTP/1.1 200")
            group.use_key(1, 1)
            group.await_sizes(1, 1)
            assert read_response_body(client.wire, head, "GET").body == b"data: x\n\n" * 120


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
def test_nodes_that_are_all_alone_stay_ready(piko, size):
    group = Group(piko, size)
    for number in range(size):
        group.use_key(number, number)
    group.await_sizes(*[1] * size)
    time.sleep(2)
    for _ in range(20):
        assert all(node.ready for node in group.nodes)
        time.sleep(0.2)
