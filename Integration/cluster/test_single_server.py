# SPDX-License-Identifier: MIT
# A single server under the unit of the package. systemd keeps its listening sockets, and one process runs at a time.

import json
import re
import shlex
import socket
import subprocess
import threading
import time

import pytest
from harness.durations import timed
from harness.load import Load
from harness.piko import ROOT, Node, binary, listening
from harness.ports import free_port
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.wire import Ended, address

from .reference.daemons import UNITS, Daemon, Systemd

pytestmark = [pytest.mark.plain("the test writes the file"), pytest.mark.tokenless("the test writes the file")]


class Server(Daemon):
    kind = Node

    def __init__(self, piko, supervisor):
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in ("proxy", "upstream", "admin", "gossip", "public")}
        self.config, self.state = piko.directory / "server.yaml", piko.directory / "state"
        self.configure()
        command = ["server", "--config.path", self.config]
        super().__init__(piko, "server", command, [], {"STATE_DIRECTORY": str(self.state)}, supervisor, grace=2)

    def configure(self, **changes):
        settings = {name: {"bind_addr": self.addresses[name]} for name in ("proxy", "upstream", "admin")}
        settings["proxy"]["domains"] = ["example.com"]
        settings["cluster"] = {"gossip": {"bind_addr": self.addresses["gossip"]}}
        settings["ports"] = [{"addr": self.addresses["public"], "endpoint_id": "raw"}]
        for key, value in changes.items():
            settings[key] = {**settings[key], **value} if isinstance(value, dict) else value
        self.config.write_text(json.dumps(settings))

    def launch(self):
        super().launch()
        for name in ("proxy", "upstream", "admin", "gossip"):
            setattr(self.process, name, self.addresses[name])


@pytest.fixture
def server(piko):
    supervisor = Systemd("server")
    server = Server(piko, supervisor)
    yield server
    supervisor.close()


def restart_twice(server):
    server.restart()
    server.restart()


def crash_after_restart(server):
    server.restart()
    eventually(lambda: fetch(server.addresses["proxy"], "shop").status == 200)
    server.kill()
    crashed = time.monotonic()
    server.start()
    return crashed


def mend_a_broken_file(server):
    server.configure(proxy={"timeout": "soon"})
    server.stop()
    server.launch()
    assert server.process.wait() == 1
    server.process.checked = True
    server.configure()
    server.start()


def widen_the_admin_address(server):
    server.configure(admin={"bind_addr": server.addresses["admin"].replace("127.0.0.1", "0.0.0.0")})
    server.restart()
    assert fetch(server.addresses["admin"].replace("127.0.0.1", "127.0.0.2"), "admin", "/health").status == 200


@pytest.mark.insecure
@pytest.mark.slow
@pytest.mark.parametrize("event", [restart_twice, crash_after_restart, mend_a_broken_file, widen_the_admin_address])
@timed(10)
def test_no_client_is_refused(piko, server, held, event, limit):
    server.start()
    piko.agent("http", server.process, "shop", held.addr)
    proxy = server.addresses["proxy"]
    with Client(proxy) as stream, Load(proxy) as load:
        stream.request("shop", "/held")
        held.request()
        crashed = event(server)
        before = len(load.results)
        eventually(lambda: len(load.results) > before + 10)
    assert not load.refused and server.failed_starts == 0
    # A crash costs the requests that are in flight.
    assert load.failed(crashed or 0) == 0
    assert max(took for _, _, took in load.results) < limit


@pytest.mark.parametrize("loops", [1, 2, 3])
def test_clients_that_connect_while_no_process_runs_wait_for_the_server_and_its_agent(piko, server, service, loops):
    server.command[server.command.index("--engine.loops") + 1] = 1 if loops == 3 else loops
    server.start()
    server.kill()
    server.command[server.command.index("--engine.loops") + 1] = loops
    with Client(server.addresses["proxy"]) as client, socket.create_connection(address(server.addresses["public"])) as raw:
        client.request("shop", method="POST", body=b"order")
        raw.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        server.start()
        piko.agent("http", server.process, "shop", service.addr)
        piko.agent("tcp", server.process, "raw", service.addr)
        assert client.response().body == b"hello"
        assert raw.recv(12) == b"HTTP/1.1 200"


def test_no_socket_is_left_without_a_listener(server):
    """Its clients would wait forever: after a reload or a restart has removed a port, and with fewer loops."""
    loops = server.command.index("--engine.loops") + 1
    server.command[loops] = 4
    server.start()
    other = f"127.0.0.1:{free_port()}"
    server.configure(ports=[{"addr": other, "endpoint_id": "raw"}])
    server.reload()
    # Each loop closes its own socket, and the log line does not wait for them.
    eventually(lambda: not listening(server.addresses["public"]))
    server.configure(ports=[])
    server.command[loops] = 1
    server.restart()
    assert not listening(other)
    for _ in range(20):
        assert fetch(server.addresses["proxy"], "any", "/_piko/none").status == 404


def test_a_failed_first_start_leaves_no_socket_behind(server):
    with socket.create_server(address(server.addresses["admin"])):
        server.launch()
        server.process.checked = True
        assert server.process.wait() == 1
    assert server.supervisor.descriptors() == ([], [])
    assert not any(map(listening, server.addresses.values()))


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_the_first_node_of_a_cluster_leaves_no_socket_behind(piko, server, end):
    """It has no `cluster.join`, so it learns only later that other nodes can serve its clients."""
    server.start()
    piko.server("--cluster.join", server.addresses["gossip"])
    eventually(lambda: server.process.active == 2)
    if end == "kill":
        eventually(lambda: server.supervisor.descriptors() == ([], []), what="an empty store")
        assert listening(server.addresses["proxy"])
    getattr(server, end)()
    assert not any(map(listening, server.addresses.values()))


@pytest.mark.slow
def test_each_confirmed_revocation_outlives_the_restart(server):
    server.configure(**{port: {"auth": {"hmac_secret_key": SECRET}} for port in ("proxy", "admin")})
    server.start()
    confirmed, is_over = [], threading.Event()

    def revoke():
        while not is_over.wait(0.005):
            name = f"user-{len(confirmed)}"
            try:
                answer = fetch(server.addresses["admin"], "admin", f"/revoked/{name}", method="PUT",
                               headers=[bearer(token({"sub": "olga"}))])
            except (Ended, OSError):
                continue
            if answer.status == 200:
                confirmed.append(name)

    operator = threading.Thread(target=revoke)
    operator.start()
    try:
        eventually(lambda: len(confirmed) > 5)
        restart_twice(server)
    finally:
        is_over.set()
        operator.join()
    for name in confirmed:
        assert fetch(server.addresses["proxy"], "shop", headers=[bearer(token({"sub": name}))]).status == 401, name


FILES = {
    "server": 'access: [{endpoints: [web], allow: [everyone]}]\nports: [{addr: "127.0.0.1:PORT", endpoint_id: closed}]',
    "agent": "listeners: [{endpoint_id: web, addr: 3000}]\nconnect: {token: $TOKEN}",
    "forward": "ports: [{endpoint_id: db, addr: 5432}]\nconnect: {token: $TOKEN}",
}


@pytest.mark.parametrize("command", UNITS)
def test_a_reload_fails_only_for_a_mistake_that_would_stop_a_start(command, tmp_path):
    file = tmp_path / "piko.yaml"
    unit = (ROOT / "scripts/package" / UNITS[command]).read_text()
    check, hangup = re.findall(r"^ExecReload=(.*)$", unit, re.MULTILINE)
    words = [binary(), *shlex.split(re.sub(r"/etc/piko/\S+", str(file), check))[1:]]
    if command == "server":  # The check binds the ports, and another program may use the default ones.
        words += [f"--{port}.bind-addr=127.0.0.1:{free_port()}" for port in ("proxy", "upstream", "admin", "cluster.gossip")]

    def run(*more):
        return subprocess.run([*words, *more], capture_output=True, text=True, timeout=30, check=False)

    assert "kill -HUP" in hangup
    text = FILES[command].replace("PORT", str(free_port()))
    file.write_text(text)
    assert run().returncode == 0 and run("--config.check").returncode == 1
    file.write_text(text + "\ngrace_period: soon")
    assert run().returncode == 1 and "grace_period" in run().stderr
