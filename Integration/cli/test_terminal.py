# SPDX-License-Identifier: MIT
# What people see: agents, forwards and servers on a pseudo terminal print short lines instead of JSON.

import os
import pty
import re
import signal
import subprocess
import threading
import time

import pytest

from harness.durations import timed
from harness.piko import binary, listening
from harness.ports import free_port
from harness.usage import PATIENCE, eventually
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = [pytest.mark.plain("the URLs are http"), pytest.mark.tokenless("the commands have no token")]


class Terminal:
    """Runs `piko WORDS` with a terminal as its standard error."""

    def __init__(self, words, env=None):
        self.screen, child = pty.openpty()
        self.bytes = b""
        environment = {**os.environ, "TERM": "xterm", "NO_COLOR": "1", **(env or {})}
        self.child = subprocess.Popen(
            [binary(), *map(str, words)], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=child,
            env=environment)
        os.close(child)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self):
        try:
            while data := os.read(self.screen, 4096):
                self.bytes += data
        except OSError:  # the program has ended
            pass

    @property
    def text(self):
        return self.bytes.decode().replace("\r\n", "\n")

    def shows(self, pattern):
        """Waits for a line that matches after its time, and returns the match."""
        full = re.compile(rf"^\d\d:\d\d:\d\d {pattern}$", re.MULTILINE)
        return eventually(lambda: full.search(self.text), what=f"{pattern!r} in\n{self.text}")

    def stop(self, number=signal.SIGINT):
        """Returns the exit code and the seconds until the program has ended."""
        start = time.monotonic()
        if self.child.poll() is None:
            self.child.send_signal(number)
        code = self.child.wait(20)
        seconds = time.monotonic() - start
        self.reader.join()
        os.close(self.screen)
        return code, seconds


@pytest.fixture
def terminal(loops):
    terminals = []

    def start(*words, env=None):
        terminals.append(Terminal([*words, "--engine.loops", loops], env))
        return terminals[-1]

    yield start
    for terminal in terminals:
        if terminal.child.returncode is None:
            assert terminal.stop()[0] == 0, terminal.text


@pytest.mark.insecure
def test_an_http_agent_shows_the_url_and_each_request(piko, service, terminal):
    node = piko.server("--proxy.public-url", "https://*.piko.example.com")
    agent = terminal("agent", "http", "my-app", service.addr, "--connect.url", node.upstream_url)
    agent.shows(rf"https://my-app\.piko\.example\.com → {service.addr}")
    fetch(node.proxy, "my-app", "/page?secret=1")
    agent.shows(r"GET /page 200 [\d.]+[mµ]?s")
    assert agent.stop()[0] == 0
    assert "stopped" in agent.text and "{" not in agent.text and "\x1b" not in agent.text


def test_without_a_public_url_the_agent_shows_only_what_it_knows(piko, service, terminal):
    node = piko.server("--insecure")
    local = terminal("agent", "http", "near", service.addr, "--connect.url", node.upstream_url)
    local.shows(rf"http://near\.localhost:{node.proxy.rpartition(':')[2]} → {service.addr}")
    node = piko.server("--proxy.domains", "example.com")
    other = terminal("agent", "http", "far", service.addr, "--connect.url", node.upstream_url)
    other.shows(rf"far at {node.upstream_url} → {service.addr}")


def test_colours_follow_the_terminal(piko, service, terminal):
    node = piko.server()
    agent = terminal("agent", "http", "web", service.addr, "--connect.url", node.upstream_url, env={"NO_COLOR": ""})
    eventually(lambda: "\x1b[1;36m" in agent.text, what="colours")


def test_json_can_be_chosen_on_a_terminal_and_text_without_one(piko, service, terminal):
    node = piko.server()
    words = ["agent", "http", "web", service.addr, "--connect.url", node.upstream_url]
    agent = terminal(*words, "--log.format", "json")
    eventually(lambda: '"msg":"connected to server"' in agent.text, what="JSON")
    ports = [word for name in ("upstream", "admin", "cluster.gossip") for word in (f"--{name}.bind-addr", f"127.0.0.1:{free_port()}")]
    proxy = ["--proxy.bind-addr", "203.0.113.1:1", "--proxy.auth.hmac-secret-key", "7f" * 16]
    server = piko.run("server", "--log.format", "text", *proxy, *ports)
    failure = r"server failed: proxy.bind_addr: cannot listen at 203.0.113.1:1: .*"
    assert re.fullmatch(rf"\d\d:\d\d:\d\d {failure}\n", server.log)


@pytest.mark.insecure
def test_tcp_connections_show_their_bytes_on_both_sides(piko, terminal):
    with Service(raw=True, handler=lambda conn: conn.send(conn.read_to_end() * 2) or conn.close()) as service:
        node = piko.server()
        agent = terminal("agent", "tcp", "db", service.addr, "--connect.url", node.upstream_url)
        command = r"piko forward \d+ db --connect.url \S+"
        agent.shows(rf"db at {node.upstream_url} → {service.addr}\n +clients use: {command}")
        port = f"127.0.0.1:{free_port()}"
        forward = terminal("forward", port, "db", "--connect.url", node.proxy_url)
        forward.shows(rf"{port} → db at {node.proxy_url}")
        eventually(lambda: listening(port))
        with Wire(connect(port)) as wire:
            wire.send(b"four")
            wire.shut()
            assert wire.read_to_end() == b"fourfour"
        agent.shows(r"TCP db [\d.]+[mµ]?s, 4 B received, 8 B sent \w+")
        forward.shows(r"TCP db [\d.]+[mµ]?s, 8 B received, 4 B sent")


def test_an_agent_says_why_it_is_not_connected(terminal):
    agent = terminal("agent", "http", "web", "3000", "--connect.url", f"http://127.0.0.1:{free_port()}")
    agent.shows(r"web is not connected: connection refused; retrying\n +start the server, or correct --connect.url: .*")


def test_an_agent_that_tries_only_once_says_how_long_and_stops_without_a_farewell(terminal):
    url = f"http://127.0.0.1:{free_port()}"
    agent = terminal("agent", "http", "web", "3000", "--connect.url", url, "--connect.once", "--connect.timeout", "2s")
    agent.shows(r"web is not connected: connection refused; retrying for 2s\n +start the server.*")
    agent.shows(r"cannot connect to http://127.*: connection refused\n +start the server.*")
    assert agent.child.wait(10) == 1
    agent.shows("stopped")
    assert "stopping" not in agent.text


@pytest.mark.parametrize("words", [["http", "3000"], ["tcp", "5432"]])
def test_an_agent_without_a_name_gets_a_readable_one(piko, terminal, words):
    node = piko.server()
    agent = terminal("agent", *words, "--connect.url", node.upstream_url)
    name = agent.shows(r"(?:http://)?([a-z]+-[a-z]+-\d+)(\.localhost:\d+| at) ?.*→ localhost:\d+.*").group(1)
    eventually(lambda: node.listeners(name) == 1)


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_both_agents_say_that_they_share_a_name(piko, service, terminal, kind):
    node = piko.server()
    first = terminal("agent", kind, "web", service.addr, "--connect.url", node.upstream_url)
    eventually(lambda: node.listeners("web") == 1)
    assert "another agent" not in first.text
    second = terminal("agent", kind, "web", service.addr, "--connect.url", node.upstream_url)
    second.shows(r"another agent \(127\.0\.0\.1\) also serves web, so they share the requests")
    first.shows(r"another agent also serves web, so they share the requests")
    assert node.listeners("web") == 2, "both go on"


def test_agents_for_tcp_and_udp_of_one_name_show_their_own_ports_and_share_nothing(piko, service, terminal, tmp_path):
    tcp, udp, local = (f"127.0.0.1:{free_port()}" for _ in range(3))
    config = tmp_path / "server.yaml"
    ports = [f"{{addr: '{at}', endpoint_id: dns, protocol: {kind}}}" for at, kind in ((tcp, "tcp"), (udp, "udp"))]
    config.write_text(f"ports: [{', '.join(ports)}]")
    node = piko.server("--config.path", config)
    first = terminal("agent", "tcp", "dns", service.addr, "--connect.url", node.upstream_url)
    first.shows(rf"dns at .*\n +clients use: {tcp}")
    second = terminal("agent", "udp", "dns", service.addr, "--connect.url", node.upstream_url)
    second.shows(rf"dns at .*\n +clients use: {udp} \(UDP\)")
    forward = terminal("forward", "udp", local, "dns", "--connect.url", node.proxy_url)
    forward.shows(rf"{local} \(UDP\) → dns at .*")
    assert "another agent" not in first.text + second.text


@pytest.mark.insecure
@pytest.mark.parametrize("has_terminal", [True, False])
@timed(2)
def test_ctrl_c_ends_an_agent_within_two_seconds_and_says_what_it_cut(piko, held, terminal, has_terminal, limit):
    node = piko.server()
    if has_terminal:
        agent = terminal("agent", "http", "web", held.addr, "--connect.url", node.upstream_url)
        agent.shows(r"http://web.*")
    else:
        agent = piko.agent("http", node, "web", held.addr)
    with Client(node.proxy) as client:
        client.request("web", "/held")
        held.request()
        if has_terminal:
            code, seconds = agent.stop()
            agent.shows(r"stopped at once: cut 1 request or connection")
        else:
            start = time.monotonic()
            agent.signal(signal.SIGINT)
            code, seconds = agent.wait(), time.monotonic() - start
            assert next(line for line in agent.lines() if line["msg"] == "stopped at once")["cut"] == 1
        assert code == 0 and seconds < limit


@timed(2)
def test_ctrl_c_ends_a_forward_within_two_seconds(piko, terminal, limit):
    with Service(raw=True, handler=lambda conn: conn.read_to_end()) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        port = f"127.0.0.1:{free_port()}"
        forward = terminal("forward", port, "db", "--connect.url", node.proxy_url)
        eventually(lambda: listening(port))
        with Wire(connect(port)) as wire:
            wire.send(b"open")
            service.accepted.get(timeout=PATIENCE)
            code, seconds = forward.stop()
            assert code == 0 and seconds < limit
        forward.shows(r"stopped at once: cut 1 request or connection")


def test_a_stopping_server_prints_one_line(service, terminal):
    ports = [f"127.0.0.1:{free_port()}" for _ in range(4)]
    names = ["proxy.bind-addr", "upstream.bind-addr", "admin.bind-addr", "cluster.gossip.bind-addr"]
    binds = [word for name, port in zip(names, ports) for word in (f"--{name}", port)]
    server = terminal("server", "--proxy.domains", "example.com", *binds)
    server.shows(rf"server \w+ started: clients at {ports[0]}, agents at {ports[1]}, status at {ports[2]}")
    for kind in ("http", "tcp"):
        terminal("agent", kind, f"my-{kind}", service.addr, "--connect.url", f"http://{ports[1]}")
        server.shows(rf"agent at \S+ serves my-{kind}")
    assert fetch(ports[0], "my-http").status == 200
    assert fetch(ports[0], "my-tcp", "/_piko/v1/tcp/my-tcp").status == 426, "as a forward asks at its start"
    server.shows(r"GET / 200 .*")
    assert "_piko" not in server.text
    before = server.text
    assert server.stop()[0] == 0
    assert re.fullmatch(r"\d\d:\d\d:\d\d stopped\n", server.text.removeprefix(before))
