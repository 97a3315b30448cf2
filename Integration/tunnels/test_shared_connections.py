# SPDX-License-Identifier: MIT
# `connect.share`: all listeners of an agent use one connection to a node. Real processes, and a scripted older server.

import json
import signal
import subprocess

from harness.process import PikoProcess
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.client import Client, fetch
from peer.cluster import FakeCluster
from peer.server import ask

NAMES = [f"e{number}" for number in range(20)]


def configure(path, names, service):
    """Writes a configuration whose listeners serve HTTP and TCP in turn."""
    kinds = ("http", "tcp")
    listeners = [{"endpoint_id": name, "addr": service.addr, "protocol": kinds[int(name[1:]) % 2]} for name in names]
    path.write_text(json.dumps({"listeners": listeners}))


def connections(node):
    """The number of connections to the node's port for agents."""
    command = ["ss", "-tnH", "state", "established", f"sport = :{node.upstream.split(':')[1]}"]
    return len(subprocess.run(command, check=True, capture_output=True, timeout=20, text=True).stdout.splitlines())


def test_listeners_come_and_go_on_one_shared_connection(piko, service, tmp_path):
    node, path = piko.server(), tmp_path / "agent.yaml"
    configure(path, NAMES, service)
    flags = ["--config.path", path, "--connect.url", node.upstream_url, "--connect.share"]
    agent = piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags, *piko.dialling))
    eventually(lambda: all(node.listeners(name) == 1 for name in NAMES))
    assert connections(node) == 1
    assert all(fetch(node.proxy, name).body == b"hello" for name in NAMES)
    with Client(node.proxy) as client:
        assert client.request("e1").response().status == 200
        configure(path, [*NAMES[1:], "e20"], service)
        agent.signal(signal.SIGHUP)
        eventually(lambda: node.listeners("e0") == 0 and node.listeners("e20") == 1)
        assert client.request("e1").response().status == 200
    assert fetch(node.proxy, "e20").status == 200
    assert connections(node) == 1
    configure(path, ["e1"], service)
    agent.signal(signal.SIGHUP)
    eventually(lambda: node.listeners("e2") == 0)
    agent.stop()
    eventually(lambda: connections(node) == 0)


def test_a_listener_that_a_full_node_refuses_goes_to_another_node(piko, service, tmp_path):
    full, other = piko.servers(2, ["--upstream.limits.sessions", "1"])
    path = tmp_path / "agent.yaml"
    configure(path, ["e1", "e2"], service)
    with FakeBalancer(full.upstream, other.upstream) as balancer:
        flags = ["--connect.url", f"{piko.scheme}://{balancer.addr}", "--connect.share", "--connect.tunnels", 1]
        piko.start(
            PikoProcess, "agent", piko.looped("agent", "start", "--config.path", path, *flags, *piko.dialling))
        eventually(lambda: sum(node.listeners(name) for node in (full, other) for name in ("e1", "e2")) == 2, 20)


class OlderCluster(FakeCluster):
    """Knows no shared connections."""

    def refusal(self, name, head):
        return (404, "not found") if head.target == b"/piko/v1/upstream/" else super().refusal(name, head)


def test_an_older_server_gets_a_connection_for_each_listener(piko, service):
    with OlderCluster("a") as cluster:
        piko.agent("http", cluster.url, "web", service.addr, "--connect.share")
        stream = cluster.tunnel("a").open()
        assert ask(stream).body == b"hello"
        stream.close()
