# SPDX-License-Identifier: MIT
# The manual's recipe for an upgrade without loss, in the reference deployment, while its nodes restart too.

import re
import signal
import subprocess
import time

import psycopg
import psycopg_pool
import pytest
from harness.background import Background
from harness.piko import ROOT, listening
from harness.real import postgres_tools
from harness.real_servers import SSHServer
from harness.usage import eventually

from .reference import events

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.namespaces, pytest.mark.timeout(600)]
DATABASE, ROWS = "postgres://postgres@127.0.0.1:5433", 2000


class Application(Background):
    """Its pool does not check connections, so each one that is cut fails a transaction."""

    def __init__(self):
        super().__init__()
        self.errors, self.commits = [], 0

    def run(self):
        with psycopg_pool.ConnectionPool(DATABASE, min_size=8, max_lifetime=30, open=True) as pool:
            while not self.stopped.wait(0.05):
                try:
                    with pool.connection() as connection:
                        connection.execute("insert into orders values (1)")
                    self.commits += 1
                except psycopg.Error as error:
                    self.errors.append(error)


def start_agents(deployment, sshd):
    page = (ROOT / "docs/operations/upgrades.md").read_text()
    deployment.grace = 3600 * int(re.search(r"`grace_period: (\d+)h`", page)[1])
    services = {"db-site": deployment.database.addr, "box": sshd.addr}
    listeners = [{"endpoint_id": name, "addr": addr, "protocol": "tcp"} for name, addr in services.items()]
    config = {"connect": {"token": deployment.issue("agent", "db-site,box", "--name", "site")}, "listeners": listeners}
    return [deployment.start_daemon(deployment.office, f"site-{number}", "agent", config) for number in range(2)]


def psql(statement):
    return subprocess.check_output([postgres_tools() / "psql", DATABASE, "-Atc", statement], timeout=60)


def test_two_agents_and_three_nodes_upgrade_at_once_without_loss(deployment, tmp_path):
    deployment = deployment(grace=8)
    with deployment.office.entered():
        sshd = SSHServer(tmp_path / "box")
    deployment.cleanup.callback(sshd.kill)
    (tmp_path / "ssh").write_text(sshd.client_options)
    ports = [{"addr": "127.0.0.1:5433", "endpoint_id": "db-site"}, {"addr": "127.0.0.1:2222", "endpoint_id": "box"}]
    config = {"connect": {"token": deployment.issue("client", "*")}, "ports": ports}
    deployment.start_daemon(deployment.laptop, "backend", "forward", config)
    agents = start_agents(deployment, sshd)
    eventually(lambda: sum(node.endpoints().get(name, 0) for node in deployment.nodes for name in ("db-site", "box")) == 8, 60)

    def start(*command):
        client = subprocess.Popen([*deployment.laptop.prefix, *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        deployment.cleanup.callback(client.kill)
        assert client.stdout.read(1)
        return client

    with deployment.laptop.entered():
        eventually(lambda: listening("127.0.0.1:2222"))
        psql(f"create table orders (n int); create table big as select repeat('x', 10000) from generate_series(1, {ROWS})")
        application = deployment.cleanup.enter_context(Application())

    def open_sessions():
        shell = start("ssh", "-F", tmp_path / "ssh", "-p2222", "127.0.0.1", "echo; cat")
        return shell, start(postgres_tools() / "pg_dump", DATABASE)

    shell, dump = open_sessions()
    for agent in agents:
        agent.process.signal(signal.SIGTERM)
        events.rolling_restart(deployment)
        # These open while the first agent drains, so they are at the second one when it stops.
        following = open_sessions() if agent is agents[0] else (None, None)
        assert (shell.communicate(b"still here", 60)[0], shell.returncode) == (b"still here", 0)
        assert (dump.communicate(timeout=120)[0].count(b"x" * 10000), dump.returncode) == (ROWS, 0)
        assert agent.process.wait(120) == 0
        agent.start().process.wait_line(lambda line: line["msg"] == "connected to server" and line["tunnels"] == 2, 60)
        shell, dump = following
        time.sleep(3)

    application.stopped.set()
    application.thread.join()
    with deployment.laptop.entered():
        assert (application.errors, int(psql("select count(*) from orders"))) == ([], application.commits)
