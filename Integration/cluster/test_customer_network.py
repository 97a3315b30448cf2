# SPDX-License-Identifier: MIT
# A network listener in the reference deployment: a user's login, the proxy and psycopg, two failovers and the switch.

import json
import pathlib
import subprocess

import psycopg
import pytest
from harness.customer import unique
from harness.piko import binary
from harness.usage import eventually

pytestmark = [pytest.mark.namespaces, pytest.mark.slow, pytest.mark.timeout(300)]
PROXY = "127.0.0.1:1080"


def run(*command):
    return subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=60, check=True).stdout


def test_a_session_survives_failovers_and_ends_with_the_switch(deployment):
    deployment, name = deployment(grace=3), unique("acme")
    office, laptop = deployment.office, deployment.laptop
    listeners = json.loads(deployment.agent.config.read_text())["listeners"]
    database = next(listener["addr"] for listener in listeners if listener["endpoint_id"] == "db-orders")
    network = {"endpoint_id": name, "protocol": "network", "addr": f"{database},{office.service.web}"}
    config = {"connect": {"token": deployment.issue("agent", name)}, "listeners": [network]}
    env = {"HTTPS_PROXY": deployment.proxy.url, "NO_PROXY": ""}
    agent = deployment.start_daemon(office, name, "agent", config, env)
    deployment.endpoints.append(name)
    deployment.settle()
    config = {"proxy": {"addr": PROXY, "state_dir": str(laptop.directory / "state")}}
    proxy = deployment.start_daemon(laptop, "proxy", "forward", config, deployment.user.env)
    started = proxy.process.wait_line(lambda line: line["msg"] == "proxy started")
    password = pathlib.Path(started["password_file"]).read_text().strip()
    curl = [*laptop.prefix, "curl", "-sS", "--noproxy"]
    url = f"http://{PROXY}/ports/{name}/{database}"
    port = json.loads(run(*curl, "*", "-u", f":{password}", "-X", "PUT", url))["port"]

    def connect():
        with laptop.entered():
            return psycopg.connect(host="127.0.0.1", port=port, user="postgres", sslmode="disable")

    def is_refused_as_disabled():
        """Until gossip has reported the switch, a node may refuse with another cause."""
        assert not is_open(connect)
        return "disabled by its owner" in proxy.process.log

    for _ in range(2):
        with connect() as connection:
            process = connection.execute("select pg_backend_pid()").fetchone()
            # The session is on one of the two nodes with a tunnel.
            for node in [node for node in deployment.nodes if name in node.endpoints()]:
                node.kill()
                assert connection.execute("select pg_backend_pid()").fetchone() == process
                node.start()
                deployment.settle()
            socks = f"socks5h://{name}:{password}@{PROXY}"
            assert run(*curl, "", "-x", socks, "-H", "x-id: hello", f"http://{office.service.web}/") == "hello"
            run(binary(), "agent", "disable", name)
            with pytest.raises(psycopg.OperationalError):
                connection.execute("select 1")
        eventually(is_refused_as_disabled)
        admin = "--server.token", deployment.production.token("admin")
        assert name not in deployment.run("server", "status", "problems", *admin).stdout
        run(binary(), "agent", "enable", name, "--for", "1h")
        eventually(lambda: is_open(connect))
    lines = [line for line in agent.process.lines() if line["msg"] == "session started"]
    assert {line["user"] for line in lines} == {"ann@example.com"}


def is_open(connect):
    try:
        connect().close()
    except psycopg.OperationalError:
        return False
    return True
