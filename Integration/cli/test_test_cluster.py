# SPDX-License-Identifier: MIT
# `piko test cluster`: starts several nodes behind a built-in balancer. The nodes must serve requests, be replaced as
# configured, and leave no process behind. The tests choose the ports of the balancer; the nodes use any free ports.

import json
import os
import signal
import sys
import time

import pytest

from harness.piko import Node
from harness.ports import free_port
from harness.usage import eventually, thread_files
from peer.client import fetch
from peer.wire import Ended


class Cluster(Node):
    """A test cluster. Its balancer has the same ports as a node."""

    @property
    def nodes(self):
        """The status of each node by id, as listed by one of the nodes."""
        return {item["id"]: item["status"] for item in json.loads(self.ask("/status/cluster/nodes").body)}

    @property
    def children(self):
        return sorted({int(pid) for pids in thread_files(self.pid, "children") for pid in pids.split()})

    def active(self, count, without=None):
        """Whether exactly `count` nodes are active, and `without` is not. False if the asked node is just exiting."""
        try:
            names = [name for name, status in self.nodes.items() if status == "active"]
        except (OSError, Ended):
            return False
        return len(names) == count and without not in names


@pytest.fixture
def start(piko):
    def start(*flags, prefix=()):
        ports = {name: f"127.0.0.1:{free_port()}" for name in ("proxy", "upstream", "admin")}
        words = [word for name, addr in ports.items() for word in (f"--{name}.bind-addr", addr)]
        cluster = piko.start(
            Cluster, "test-cluster", ["test", "cluster", "--grace-period", "5s", *words, *flags], prefix=prefix
        )
        for name, addr in ports.items():
            setattr(cluster, name, addr)
        piko.until(cluster, lambda: cluster.ready)
        return cluster
    return start


def gone(pid):
    try:
        os.kill(pid, 0)
        return False
    except ProcessLookupError:
        return True


def test_three_nodes_serve_requests_and_exit_with_the_command(piko, start, service):
    cluster = start()
    eventually(lambda: cluster.active(3), 10, "three nodes")
    children = cluster.children
    assert len(children) == 3
    agent = piko.agent("http", cluster.upstream_url, "web", service.addr)
    # The balancer takes the nodes in turn; each must find the node with the tunnel.
    eventually(lambda: all(fetch(cluster.proxy, "web", "/", host="localhost").status == 200 for _ in range(6)), 10, "all nodes reach it")
    agent.stop()
    cluster.stop()
    assert all(map(gone, children))


def test_a_node_that_is_killed_is_replaced(start):
    cluster = start("--nodes", "2")
    eventually(lambda: cluster.active(2), 10)
    victim = cluster.children[0]
    os.kill(victim, signal.SIGKILL)
    eventually(lambda: len(cluster.children) == 2 and victim not in cluster.children, 10)
    eventually(lambda: cluster.active(2), 10)
    cluster.wait_line(lambda line: line["msg"] == "node ended" and line["status"] == 137)


def test_sighup_reloads_the_configuration_file(start, tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text("nodes: 1\n")
    cluster = start("--config.path", str(file))
    eventually(lambda: cluster.active(1), 10)
    file.write_text("nodes: none\n")
    cluster.signal(signal.SIGHUP)
    line = cluster.wait_line(lambda line: line["msg"] == "configuration not changed")
    assert line["error"] == f'{file}:1: nodes: expected a whole number from 1 to 100, got "none"'
    file.write_text("nodes: 3\n")
    cluster.signal(signal.SIGHUP)
    eventually(lambda: cluster.active(3), 20)
    file.write_text("nodes: 2\n")
    cluster.signal(signal.SIGHUP)
    eventually(lambda: cluster.active(2, without="node-1") and len(cluster.children) == 2, 20)


@pytest.mark.slow
def test_churn_replaces_nodes_without_a_failed_request(piko, start, service):
    cluster = start("--nodes", "2", "--churn.interval", "1s")
    piko.agent("http", cluster.upstream_url, "web", service.addr)
    # The balancer takes the nodes in turn, so after this both nodes know the endpoint.
    eventually(lambda: all(fetch(cluster.proxy, "web", "/", host="localhost").status == 200 for _ in range(4)), 10)
    first = set(cluster.children)
    failures = []

    def replaced():
        try:
            answer = fetch(cluster.proxy, "web", "/", host="localhost")
            if answer.status != 200:
                failures.append(answer.status)
        except OSError as failure:
            failures.append(failure)
        return not first & set(cluster.children)
    eventually(replaced, 60, "both nodes replaced")
    assert not failures


def test_the_nodes_exit_when_the_command_is_killed(start):
    cluster = start("--nodes", "2")
    children = cluster.children
    assert len(children) == 2, cluster.log
    cluster.kill()
    cluster.checked = True
    eventually(lambda: all(map(gone, children)), 15)


# Narrows the ephemeral range to provoke collisions. Half of the odd ports and half of the even ones are bound for UDP.
FEW_PORTS = """
import os, pathlib, socket, subprocess, sys
subprocess.run("ip link set lo up".split(), check=True)
pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").write_text("40000 40255")
for port in range(40000, 40256):
    if port % 4 < 2:
        taken = socket.socket(type=socket.SOCK_DGRAM)
        taken.bind(("127.0.0.1", port))
        os.set_inheritable(taken.detach(), True)
os.execv(sys.argv[1], sys.argv[1:])
"""


@pytest.mark.linux("it makes a network namespace")
def test_each_node_can_bind_the_ports_that_were_chosen_for_it(piko):
    command = piko.looped("test", "cluster", "--nodes", "8", "--grace-period", "5s")
    prefix = ["unshare", "--map-root-user", "--net", sys.executable, "-c", FEW_PORTS]
    cluster = piko.start(Cluster, "test-cluster", command, prefix=prefix)

    def outcomes():
        return [line for line in cluster.lines() if line["msg"] in ("server started", "server failed")]
    eventually(lambda: len(outcomes()) >= 8, 30)
    assert sorted(line.get("error") or line["node_id"] for line in outcomes()) == [f"node-{n}" for n in range(1, 9)]


# Commands that run the cluster as a child process and wait for it: a shell, a shell with nohup, and a terminal that
# closes when its owner exits.
SHELL = ["sh", "-c", '"$0" "$@" & wait']
NOHUP = ["sh", "-c", 'nohup "$0" "$@" & wait']
TERMINAL = [sys.executable, "-c", """
import os, pty, sys
child, terminal = pty.fork()
if child == 0:
    os.execv(sys.argv[1], sys.argv[1:])
while True:
    os.read(terminal, 65536)
"""]


IGNORING = "import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); os.execv(sys.argv[1], sys.argv[1:])"


@pytest.mark.parametrize("holder", [SHELL, TERMINAL], ids=["parent", "terminal"])
def test_the_cluster_exits_when_its_parent_or_its_terminal_is_gone(start, holder):
    cluster = start("--nodes", "2", prefix=holder)
    (child,) = cluster.children
    cluster.checked = True
    cluster.kill()
    try:
        eventually(lambda: gone(child), 15)
    finally:
        if not gone(child):
            os.kill(child, signal.SIGTERM)


def test_a_cluster_started_with_nohup_survives_its_parent(start):
    cluster = start("--nodes", "1", prefix=NOHUP)
    (child,) = cluster.children
    cluster.checked = True
    cluster.kill()
    try:
        for _ in range(10):
            assert cluster.ready and not gone(child)
            time.sleep(0.1)
    finally:
        os.kill(child, signal.SIGTERM)
    eventually(lambda: gone(child), 15)


def test_a_killed_node_is_replaced_even_if_sigchld_is_ignored(start):
    """A process that starts with SIGCHLD ignored cannot wait for its children."""
    cluster = start("--nodes", "2", prefix=[sys.executable, "-c", IGNORING])
    eventually(lambda: cluster.active(2), 10)
    victim = cluster.children[0]
    os.kill(victim, signal.SIGKILL)
    eventually(lambda: len(cluster.children) == 2 and victim not in cluster.children, 10)
    cluster.stop()


def test_a_port_in_use_is_an_error_and_no_node_is_started(piko, start):
    cluster = start("--nodes", "1")
    second = piko.start(Cluster, "second", ["test", "cluster", "--proxy.bind-addr", cluster.proxy])
    assert second.wait() == 1
    second.check()
    assert (
        f"proxy.bind_addr: cannot listen at {cluster.proxy}: address already in use" in second.log
        and "node started" not in second.log
    )


@pytest.mark.parametrize("words, error", [
    ("--nodes 0", '--nodes: expected a whole number from 1 to 100, got "0"'),
    ("--churn.interval x", '--churn.interval: expected a duration such as 10s or 1m30s, got "x"'),
    ("extra", "unexpected argument: extra"),
])
def test_a_mistake_in_the_arguments_is_a_one_line_error(run, words, error):
    assert run("test", "cluster", *words.split()).error == error
