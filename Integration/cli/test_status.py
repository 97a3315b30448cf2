# SPDX-License-Identifier: MIT
# `piko server status`: the YAML that it prints for a node, and its errors when the node does not answer.
# A scripted service gives the responses that a real node does not.

import datetime
import json
import re
import subprocess
from urllib.parse import unquote

import pytest

from harness.piko import binary
from harness.ports import free_port
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import Service, reply


def test_endpoints_are_printed_as_yaml(piko, service):
    node = piko.server()
    for endpoint in ("web", "web", "db", "123"):
        piko.agent("tcp", node, endpoint, service.addr)
    ended = piko.run("server", "status", "upstream", "endpoints", "--server.url", node.admin_url, *piko.asking)
    assert (ended.child.returncode, ended.log) == (0, "")
    assert sorted(ended.out.splitlines()) == ['"123": 1', "db: 1", "web: 2"]


def test_without_endpoints_status_prints_an_empty_mapping(piko):
    node = piko.server()
    ended = piko.run("server", "status", "upstream", "endpoints", "--server.url", f"{node.admin_url}/", *piko.asking)
    assert (ended.child.returncode, ended.out) == (0, "{}\n")


@pytest.mark.plain("with TLS, the pins follow")
def test_status_alone_is_a_summary(piko, service):
    first, last = piko.servers(2)
    ask = ["server", "status", "--server.url", first.admin_url, *piko.asking]
    assert "start one next to a service: piko agent http my-app 3000" in piko.run(*ask).out
    piko.agent("http", first, "web", service.addr)
    fetch(first.proxy, "web")
    fetch(first.proxy, "nobody")
    for status in (200, 502):
        first.counts(f'piko_proxy_requests_total{{status="{status}",method="GET"}}')
    head, agents, nodes = piko.run(*ask).out.split("\n\n")
    assert re.fullmatch(r"node \S+ is ready, up 0m; requests: 2, errors \(5xx\): 1", head)
    assert agents.splitlines()[0].startswith("ENDPOINT ID") and agents.splitlines()[1].startswith("web ")
    assert [line.split()[1] for line in nodes.splitlines()] == ["STATUS", "active", "active"]
    assert json.loads(piko.run(*ask, "-o", "json").out)["agents"][0]["endpoint_id"] == "web"


def test_agents_are_printed_as_a_table_or_as_json(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr, "--connect.tunnels", "1")
    assert fetch(node.proxy, "web").status == 200
    other = FakeAgent(node.upstream, "old%e2%80%ae")  # says no version, like Piko 0.9
    eventually(lambda: node.listeners("old\u202e"))
    ask = ["server", "status", "agents", "--server.url", node.admin_url, *piko.asking]

    agents = {agent["endpoint_id"]: agent for agent in json.loads(piko.run(*ask, "-o", "json").out)}
    assert agents["web"]["version"] == piko.run("--version").out.split()[-1]
    assert agents["web"]["addr"].startswith("127.0.0.1:")
    assert (agents["web"]["requests"], agents["old\u202e"]["requests"]) == (1, 0)
    since = datetime.datetime.fromisoformat(agents["web"]["since"])
    assert abs((datetime.datetime.now(datetime.timezone.utc) - since).total_seconds()) < 60

    head, old, web = piko.run(*ask).out.splitlines()
    assert head.split("  ")[0] == "ENDPOINT ID" and head.split()[-2:] == ["KEY", "STATE"]
    assert old.split()[0] == "old?" and old.split()[2] == "-" and web.split()[1] == agents["web"]["addr"]
    other.close()


def test_an_endpoint_id_with_unprintable_characters_does_not_break_the_output(piko, service):
    node = piko.server("--cluster.node-id", "me")
    piko.agent("tcp", node, "web", service.addr)
    names = ["%ef%bf%bf", "%ef%bf%be", "%e2%80%a8"]
    agents = [FakeAgent(node.upstream, name) for name in names]
    eventually(lambda: sum(node.listeners(unquote(name)) for name in names) == len(names))
    for words in ("upstream endpoints", "cluster node local", "gossip node me"):
        ended = piko.run("server", "status", *words.split(), "--server.url", node.admin_url, *piko.asking)
        assert (ended.child.returncode, ended.log) == (0, ""), words
        assert "web" in ended.out and all(char.isprintable() for char in ended.out.replace("\n", "")), words
    assert node.ask("/status/upstream/endpoints").body.isascii()
    for agent in agents:
        agent.close()


def test_the_token_for_the_admin_port_comes_from_a_flag_or_a_file(piko, tmp_path):
    piko.tokens = None
    node = piko.server("--cluster.node-id", "me", "--admin.auth.hmac-secret-key", SECRET)
    file = tmp_path / "token"
    file.write_text(f"{token()}\n")
    for page in ("upstream endpoints", "cluster nodes", "cluster node local", "gossip nodes", "gossip node me"):
        ask = ["server", "status", *page.split(), "--server.url", node.admin_url, *piko.asking]
        assert piko.run(*ask).log == (
            f"piko: {node.admin_url}: status 401: missing authorization; --server.token-file names a file with a token\n"
        )
        for way in (["--server.token", token()], ["--server.token-file", file]):
            ended = piko.run(*ask, *way)
            assert (ended.child.returncode, ended.log) == (0, "") and ended.out, (page, way)
    file.write_text("two words")
    ended = piko.run(*ask, "--server.token-file", file)
    assert ended.child.returncode == 1
    assert (
        ended.log
        == f'piko: {node.admin_url}: server.token_file: expected a token of visible ASCII characters in "{file}"\n'
    )


def test_an_unreachable_server_is_a_one_line_error_and_exit_1(run):
    url = f"http://127.0.0.1:{free_port()}"
    error = run("server", "status", "upstream", "endpoints", "--server.url", url).error
    assert error.startswith(f"{url}: connection refused; start the server, or correct --server.url: it must point to")


@pytest.mark.parametrize("answer, error", [
    (dict(status=404, body=b"{}"), "status 404"),
    (dict(status=200, body=b"{ not json ["), "expected JSON from the admin port"),
])
def test_an_unexpected_response_is_a_one_line_error_and_exit_1(run, answer, error):
    with Service(reply(**answer)) as service:
        assert error in run("server", "status", "upstream", "endpoints", "--server.url", f"http://{service.addr}").error


def test_a_closed_connection_is_a_one_line_error_and_exit_1(run):
    with Service(raw=True, handler=lambda conn: conn.close()) as service:
        assert (
            "http://"
            in run("server", "status", "upstream", "endpoints", "--server.url", f"http://{service.addr}").error
        )


@pytest.mark.parametrize(
    "flags, error",
    [
        ("--server.url https://h --server.tls.cert c", "server.tls.key: expected a file, since cert is set"),
        (
            "--server.url https://h --server.tls.root-cas /nowhere",
            "https://h: server.tls.root_cas: /nowhere: No such file or directory",
        ),
        ("--server.url h", '--server.url: expected a URL such as http://localhost:8002, got "h"'),
        ("--server.token a --server.token-file b", "server.token_file: cannot be combined with server.token"),
        ("extra", "unexpected argument: extra"),
    ],
)
def test_a_mistake_in_the_flags_is_a_one_line_error(run, flags, error):
    assert run("server", "status", "upstream", "endpoints", *flags.split()).error == error


@pytest.mark.parametrize("words, error", [
    ("cluster nodes --status up", '--status: expected active, unreachable or left, got "up"'),
    ("cluster --status up nodes", '--status: expected active, unreachable or left, got "up"'),
    ("cluster node", "missing argument: ID"),
    ("gossip node", "missing argument: ID"),
    ("gossip node a b", "unexpected argument: b"),
    ("gossip nodes --status left", "--status: unknown flag"),
])
def test_a_mistake_in_a_cluster_or_gossip_command_is_a_one_line_error(run, words, error):
    assert run("server", "status", *words.split()).error == error


def test_an_agent_and_a_forward_say_whether_they_are_connected(piko, service):
    def status(kind):
        answer = subprocess.run([binary(), kind, "status"], capture_output=True, text=True, timeout=20)
        lines = [line for line in answer.stdout.splitlines() if f"process id {process.pid}:" in line]
        return answer.returncode, lines[0].partition(": ")[2] if lines else ""

    node = piko.server()
    process = piko.agent("http", node, "web", service.addr)
    eventually(lambda: status("agent")[1] == "ready")
    process = piko.forward(node, "web")
    eventually(lambda: status("forward")[1] == "ready")
    process = piko.agent("http", "http://127.0.0.1:9", "lost", service.addr, wait=False)
    eventually(lambda: status("agent") == (1, "not connected: lost"))
