# SPDX-License-Identifier: MIT
# TCP connections through `piko forward` continue when their node restarts or dies. Clients and services only notice a
# pause.

import re
import subprocess
import threading
import time

import pytest

from harness.piko import Node
from harness.process import PikoProcess
from harness.real import Postgres
from harness.usage import eventually

from .place import Namespaces, run
from .traffic import Service, Streams


def assert_unbroken(scene, pause):
    """On a busy machine, HAProxy may see no node for a moment and refuse new connections. Open ones must continue."""
    _, talks = scene.finish()
    assert not talks.cut and not talks.wrong, (talks.cut[:4], talks.wrong[:4])
    longest = max(talk.longest for talk in talks.all)
    assert longest <= pause, longest


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_tcp_connections_survive_a_rolling_restart(scene, seed, result):
    scene = scene(agents=1 + seed % 2)
    scene.run_load(streams=12)
    result.update(leave=max(scene.restart(member) for member in scene.cluster.members))
    assert_unbroken(scene, pause=5.0)


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_tcp_connections_survive_a_killed_node(scene, seed, result):
    scene = scene(agents=1 + seed % 2)
    scene.run_load(streams=12)
    for victim in scene.cluster.members:
        victim.kill()
        time.sleep(1)
        victim.start()
        scene.balancer.wait_up([victim])
        result.update(settle=scene.settle())
    assert_unbroken(scene, pause=5.0)


class Database:
    """PostgreSQL behind an agent, and a forward to it; both reach the nodes through the balancer."""

    def __init__(self, scene, directory):
        self.postgres = Postgres(directory)
        url = scene.balancer.upstream_url
        scene.piko.agent("tcp", url, "db", self.postgres.addr)
        self.forward = scene.piko.forward(scene.balancer.proxy_url, "db")
        self.address = ["-h", "127.0.0.1", "-p", self.forward.addr.rpartition(":")[2], "-U", "postgres"]
        ready = lambda: self.run("pgbench", "-i", "-q", "postgres").returncode == 0  # noqa: E731
        eventually(ready, 30, "a database behind a tunnel")

    def run(self, *command):
        return subprocess.run([command[0], *self.address, *command[1:]], capture_output=True, text=True, timeout=60)

    def start(self, *command):
        return subprocess.Popen(
            [command[0], *self.address, *command[1:]], text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(400)
def test_database_sessions_survive_restarts_and_a_killed_node(scene, seed, result, tmp_path):
    """50 pgbench clients, 20 idle psql and a copy of 1 GiB, while all nodes restart three times and one is killed."""
    scene = scene(agents=1, grace=5)
    scene.run_load(streams=4)
    database = Database(scene, tmp_path)
    try:
        idle = [database.start("psql", "-X", "-A", "-t", "postgres") for _ in range(20)]
        bench = database.start("pgbench", "-n", "-c", "50", "-j", "2", "-T", "100", "-P", "1", "postgres")
        gibibyte = "copy (select repeat('x', 1023) from generate_series(1, 1048576)) to stdout"
        copy = database.start("psql", "-X", "-A", "-t", "-c", gibibyte, "postgres")
        copied = []

        def count():
            copied.append(sum(len(part) for part in iter(lambda: copy.stdout.read(65536), "")))

        reader = threading.Thread(target=count)
        reader.start()
        for _ in range(3):
            for member in scene.cluster.members:
                scene.restart(member)
        scene.cluster.members[0].kill()
        scene.settle()
        output = bench.communicate(timeout=120)[0]
        assert bench.returncode == 0 and "aborted" not in output, output[-2000:]
        for psql in idle:
            assert psql.communicate("select 6 * 7;\n", timeout=30)[0].strip() == "42"
        reader.join(60)
        assert copy.wait(10) == 0 and copied == [1 << 30]
        result.update(transactions=int(re.search(r"processed: (\d+)", output)[1]))
        print(output[-600:])
        assert_unbroken(scene, pause=2.0)
    finally:
        for process in (*idle, bench, copy):
            process.kill()
        database.postgres.kill()


@pytest.mark.long
@pytest.mark.namespaces
@pytest.mark.timeout(240)
def test_tcp_connections_survive_a_network_failure_and_a_new_address(piko, tmp_path):
    """The forward and its clients run on a machine of their own. It loses its network for 60 s, then gets
    another address."""
    place = Namespaces(2)
    try:
        service = Service(tmp_path)
        service.start()
        # At the end, the node still has bytes for the old address, and waits its grace period to deliver them.
        command = piko.looped("server", *place.flags(0), "--grace-period", "2s")
        node = piko.start(Node, "node", command, prefix=place.prefix(0))
        node.proxy, node.upstream, node.admin = (place.address(0, port) for port in ("proxy", "upstream", "admin"))
        piko.until(node, lambda: node.ready)
        piko.agent("tcp", node, "echo", service.echo)
        laptop = place.prefix(1)
        command = piko.looped("forward", "tcp", "127.0.0.1:7000", "echo", "--connect.url", node.proxy_url)
        forward = piko.start(PikoProcess, "forward", command, prefix=laptop)
        forward.wait_line(lambda line: line["msg"] == "forwarding")
        streams = Streams(tmp_path, "127.0.0.1:7000", 1, 4, prefix=laptop)
        place.vanish(1)
        time.sleep(60)
        place.appear(1)
        eventually(lambda: forward.log.count("connection resumed") == 4, 40, "connections that continue")
        run("ip", "-n", place.names[1], "addr", "del", "10.77.0.11/24", "dev", "f1-node")
        run("ip", "-n", place.names[1], "addr", "add", "10.77.0.99/24", "dev", "f1-node")
        eventually(lambda: forward.log.count("connection resumed") == 8, 40, "connections on the new address")
        time.sleep(1)
        streams.finish()
        talks = streams.result()
        assert not talks.cut and not talks.refused and not talks.wrong, talks.all
        piko.stop()
    finally:
        place.close()
