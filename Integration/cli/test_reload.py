# SPDX-License-Identifier: MIT
# Reloading with SIGHUP: which settings change in a running process, which need a restart, and that an invalid file
# changes nothing. Also `--config.check`, and the effective configuration in the log.

import os
import pty
import pwd
import signal
import time

import pytest

from harness.needs import require
from harness.piko import listening
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tokens import soon, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Wire, connect


class Told:
    """A process with a configuration file, and what it logs when it reloads the file."""

    def __init__(self, path):
        self.path = path
        self.process = None

    def write(self, text):
        self.path.write_text(text)

    def _said(self, messages):
        return [line for line in self.process.lines() if line["msg"] in messages]

    def reload(self, text=None):
        """Sends SIGHUP and returns the log line with the result."""
        if text is not None:
            self.write(text)
        answers = ("configuration read again", "configuration not changed")
        before = len(self._said(answers))
        self.process.signal(signal.SIGHUP)
        eventually(lambda: len(self._said(answers)) > before, 10, "an answer to SIGHUP")
        return self._said(answers)[before]

    @property
    def restarts(self):
        """The keys that need a restart, as logged after a reload."""
        return self.process.wait_line(lambda line: line["msg"] == "configuration needs a restart")["keys"]


@pytest.fixture
def told(tmp_path):
    return Told(tmp_path / "piko.yaml")


@pytest.fixture
def server(piko, told):
    """Starts a server with a configuration file that contains `text`."""
    def start(text, *flags):
        told.write(text)
        told.process = piko.server("--config.path", told.path, *flags)
        return told.process
    return start


def access_lines(process):
    return [line for line in process.lines() if line["subsystem"] == "proxy.access"]


def test_sighup_changes_log_levels_and_the_access_log(piko, told, server, service):
    node = server("log: {level: info}\n")
    piko.agent("http", node, "web", service.addr)
    fetch(node.proxy, "web", "/one")
    eventually(lambda: len(access_lines(node)) == 1)
    line = told.reload("proxy:\n  access_log:\n    disable: true\n")
    assert line["applied"] == "proxy.access_log.disable"
    fetch(node.proxy, "web", "/two")
    line = told.reload(
        "log: {subsystems: [proxy.access]}\nproxy: {access_log: {level: debug, response_headers: {block_list: "
        "[content-length]}}}\n"
    )
    assert set(line["applied"].split(", ")) == {
        "log.subsystems",
        "proxy.access_log.level",
        "proxy.access_log.disable",
        "proxy.access_log.response_headers.block_list",
    }
    fetch(node.proxy, "web", "/three")
    eventually(lambda: len(access_lines(node)) == 2)
    last = access_lines(node)[-1]["request"]
    assert last["path"] == "/three" and "Content-Length" not in last["response_headers"]
    told.reload("log: {level: info}\nproxy: {access_log: {level: debug}}\n")
    fetch(node.proxy, "web", "/four")
    assert len(access_lines(node)) == 2


@pytest.mark.insecure
def test_an_empty_file_changes_nothing_that_protects_and_does_not_claim_so(piko, told, server):
    piko.tokens = None
    node = server("proxy: {auth: {hmac_secret_key: abcdef}}\n")
    assert told.reload("")["error"].startswith("proxy.auth: expected as before")
    warnings = [line["error"] for line in node.lines() if line["msg"] == "no configuration"]
    assert warnings == [f"{told.path}: the file is empty, so it sets nothing"]


def test_a_reload_makes_every_change_that_needs_no_restart(told, server):
    """Also those that permit more. The log names protections first."""
    server("grace_period: 9s\nproxy: {domains: [a.example], limits: {connections: 5, connections_per_ip: 5}}\n")
    assert told.reload("proxy: {limits: {connections: 0}}\n")["applied"] == (
        "proxy.domains, proxy.limits.connections, proxy.limits.connections_per_ip, grace_period"
    )


def test_a_watched_file_is_read_when_nobody_writes_it_any_more(told, server):
    node = server("proxy: {timeout: 20s}\n", "--config.watch")
    for part in range(1, 6):
        told.write(f"proxy: {{timeout: {part}s}}\n" + "# cut off: [" * (part % 2))
        time.sleep(0.3)
    told.write("proxy: {timeout: 7s}\n")
    assert node.wait_line(lambda line: line["msg"] == "configuration read again")["applied"] == "proxy.timeout"
    told.write("proxy: {timeout: soon}\n")
    assert 'got "soon"' in node.wait_line(lambda line: line["msg"] == "configuration not changed")["error"]
    time.sleep(2.5)
    answers = [line["msg"] for line in node.lines() if line["msg"].startswith("configuration ")]
    assert answers == ["configuration read again", "configuration not changed"], "each change has one answer"


def test_the_reload_result_is_logged_if_the_old_or_new_log_level_allows_it(told, server):
    server("log: {level: info}\n")
    assert told.reload("log: {level: error}\n")["applied"] == "log.level"
    assert told.reload("log: {level: info}\n")["applied"] == "log.level"


def test_an_unknown_log_subsystem_is_only_a_warning(told, server):
    node = server("log: {subsystems: [proxy, prox, proxy.http]}\n")
    line = node.wait_line(lambda line: line["msg"] == "no such subsystem")
    assert line["key"] == "log.subsystems" and line["got"] == "prox" and line["expected"].startswith("main, agent")
    assert told.reload("log: {subsystems: [upstraem]}\n")["applied"] == "log.subsystems"
    node.wait_line(lambda line: line["msg"] == "no such subsystem" and line["got"] == "upstraem")


def test_a_new_timeout_applies_only_to_new_requests(piko, told, server, held):
    node = server("proxy: {timeout: 20s}\n")
    piko.agent("http", node, "web", held.addr)
    first = Client(node.proxy)
    first.request("web", "/held")
    held.requests.get(timeout=10)
    assert told.reload("proxy: {timeout: 200ms}\n")["applied"] == "proxy.timeout"
    assert fetch(node.proxy, "web", "/held").status == 504
    held.gate.set()
    assert first.response().status == 200
    first.close()


def test_new_limits_leave_open_connections_alone(piko, told, server, service):
    node = server("proxy: {limits: {connections: 1}}\n")
    piko.agent("http", node, "web", service.addr)
    first = Client(node.proxy)
    assert first.request("web").response().status == 200
    assert fetch(node.proxy, "web", "/").status == 503
    told.reload("proxy: {limits: {connections: 9}, http: {max_header_bytes: 1024}}\n")
    assert fetch(node.proxy, "web", "/").status == 200
    assert fetch(node.proxy, "web", "/" + "x" * 2000).status == 431
    told.reload("proxy: {limits: {connections: 1}}\n")
    assert first.request("web", "/" + "x" * 2000).response().status == 200
    assert fetch(node.proxy, "web", "/").status == 503
    first.close()


def test_a_new_limit_per_address_counts_new_connections_only(piko, told, server, service):
    node = server("proxy: {timeout: 20s}\n")
    piko.agent("http", node, "web", service.addr)
    old = [Client(node.proxy) for _ in range(3)]
    assert {client.request("web").response().status for client in old} == {200}
    told.reload("proxy: {limits: {connections_per_ip: 1}}\n")
    with Client(node.proxy) as new:
        assert new.request("web").response().status == 200
        assert fetch(node.proxy, "web", "/").status == 429
        assert {client.request("web").response().status for client in old} == {200}
    for client in old:
        client.close()


def test_sighup_changes_upstream_limits_and_rebalancing(piko, told, server, service):
    node = server("upstream: {limits: {sessions: 1}}\n")
    piko.agent("http", node, "one", service.addr)
    late = piko.agent("http", node, "two", service.addr, wait=False)
    late.wait_line(lambda line: "too many upstreams" in line.get("error", ""))
    line = told.reload("upstream: {limits: {sessions: 2}, rebalance: {threshold: 0.5}}\n")
    assert set(line["applied"].split(", ")) == {"upstream.limits.sessions", "upstream.rebalance.threshold"}
    eventually(lambda: node.listeners("two") == 1, 20)


@pytest.mark.insecure
def test_settings_that_need_a_restart_are_logged_and_not_applied(told, server):
    node = server("proxy: {timeout: 20s}\n")
    line = told.reload("proxy: {timeout: 21s, advertise_addr: 'h:1'}\ncluster: {join: [a]}\n")
    assert line["applied"] == "proxy.timeout"
    assert set(told.restarts.split(", ")) == {"proxy.advertise_addr", "cluster.join"}
    assert node.ready


def test_flags_still_override_the_file_after_sighup(told, server):
    server("proxy: {timeout: 20s}\n", "--proxy.timeout", "5s")
    assert told.reload("proxy: {timeout: 1s}\n")["applied"] == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    "text, error",
    [
        ("proxy: {timeout: soon}\n", 'expected a duration such as 10s or 1m30s, got "soon"'),
        ("proxy: {tmeout: 1s}\n", "unknown key, did you mean proxy.timeout?"),
        ("proxy: [\n", "not YAML"),
        ("proxy: {auth: {hmac_secret_key: }}\n", 'proxy.auth.hmac_secret_key: expected a secret, got ""'),
        (
            "proxy: {timeout: 1s, access_log: {request_headers: {allow_list: [a], block_list: [b]}}}\n",
            "allow_list or block_list, not both",
        ),
    ],
)
def test_an_invalid_file_changes_nothing_and_is_logged(piko, told, server, service, text, error):
    node = server("log: {level: info}\n")
    piko.agent("http", node, "web", service.addr)
    line = told.reload("log: {level: debug}\n" + text)
    assert line["msg"] == "configuration not changed" and line["level"] == "error" and error in line["error"]
    assert fetch(node.proxy, "web", "/").status == 200
    assert not [line for line in node.lines() if line["level"] == "debug"]
    assert told.reload("log: {level: debug}\n")["applied"] == "log.level"


def test_a_missing_file_changes_nothing(told, server):
    server("log: {level: info}\n")
    told.path.unlink()
    line = told.reload()
    assert (
        line["msg"] == "configuration not changed" and "config.path: expected a readable file" in line["error"]
    )


def test_sighup_changes_the_listeners_of_an_agent(piko, told, held, clock):
    node = piko.server()
    text = "listeners:\n  - {{endpoint_id: web, addr: '{addr}', timeout: {timeout}}}\n"
    told.write(text.format(addr=held.addr, timeout="20s"))
    told.process = piko.start(
        PikoProcess,
        "agent",
        piko.looped("agent", "start", "--config.path", told.path, "--connect.url", node.upstream_url, *piko.dialling),
        env=clock.env,
    )
    eventually(lambda: node.listeners("web") == 1)
    assert fetch(node.proxy, "web", "/").status == 200
    assert told.reload(text.format(addr=held.addr, timeout="200ms"))["applied"] == "listeners[0].timeout"
    with Client(node.proxy) as client:
        with clock.without_timeouts():
            client.request("web", "/held")
            held.request()  # otherwise the wait for the next request could return this one
        assert client.response().status == 504
    connected = len([line for line in node.lines() if line["msg"] == "upstream connected"])
    both = text.format(addr=held.addr, timeout="20s") + f"  - {{endpoint_id: other, addr: '{held.addr}'}}\n"
    assert set(told.reload(both)["applied"].split(", ")) == {"listeners"}
    eventually(lambda: node.listeners("other") == 1, 10)
    # The unchanged listener keeps its tunnel and its connections.
    eventually(lambda: len([line for line in node.lines() if line["msg"] == "upstream connected"]) == connected + 1)
    with Client(node.proxy) as client:
        client.request("web", "/held")
        held.requests.get(timeout=10)
        renamed = both.replace("endpoint_id: web", "endpoint_id: new")
        assert told.reload(renamed)["applied"] == "listeners[0].endpoint_id"
        eventually(lambda: node.listeners("new") == 1 and node.listeners("web") == 0, 10)
        held.gate.set()
        assert client.response().status == 200
    assert fetch(node.proxy, "other", "/").status == 200 and node.listeners("web") == 0


def test_an_endpoint_stays_reachable_while_its_service_changes(piko, told, held):
    node = piko.server()
    text = "listeners:\n  - {{endpoint_id: web, addr: '{addr}'}}\n"
    told.write(text.format(addr=held.addr))
    told.process = piko.start(
        PikoProcess,
        "agent",
        piko.looped("agent", "start", "--config.path", told.path, "--connect.url", node.upstream_url, *piko.dialling),
    )
    eventually(lambda: node.listeners("web") == 1, 10)
    with Service(lambda conn, head: conn.reply(200, b"new")) as other:
        assert told.reload(text.format(addr=other.addr))["applied"] == "listeners[0].addr"

        def is_new():
            answer = fetch(node.proxy, "web", "/")
            assert answer.status == 200
            return answer.body == b"new"

        eventually(lambda: is_new() and node.listeners("web") == 1, 10)
        assert is_new()


@pytest.mark.insecure
@pytest.mark.slow
def test_a_new_agent_token_is_used_from_the_next_dial_on(piko, told, service, tmp_path):
    """The open tunnel stays until its old token expires; the agent then dials with the new one."""
    piko.tokens = None  # use only the keys and tokens in the files
    keys = tmp_path / "server.yaml"
    keys.write_text(
        "upstream: {tenants: [{id: red, endpoints: [web], auth: {hmac_secret_key: of red, leeway: 0s}}, "
        "{id: blue, endpoints: [web], auth: {hmac_secret_key: of blue}}]}\n"
    )
    node = piko.server("--config.path", keys)
    text = f"listeners: [{{endpoint_id: web, addr: '{service.addr}'}}]\n"
    old, new = token(key="of red", exp=soon(8)), token(key="of blue")
    told.write(text + f"connect: {{token: {old}, tenant_id: red}}\n")
    told.process = piko.start(
        PikoProcess,
        "agent",
        piko.looped("agent", "start", "--config.path", told.path, "--connect.url", node.upstream_url, *piko.dialling),
    )
    eventually(lambda: node.listeners("web") == 1, 10)
    assert (
        told.reload(text + f"connect: {{token: {new}, tenant_id: blue}}\n")["applied"]
        == "connect.token, connect.tenant_id"
    )
    assert node.listeners("web") == 1
    node.wait_line(lambda line: line["msg"] == "upstream token expired")
    eventually(
        lambda: len([line for line in node.lines() if line["msg"] == "upstream connected"]) == 2
        and node.listeners("web") == 1
    )
    assert fetch(node.proxy, "web").body == b"hello"
    assert node.metric('piko_upstreams_refused_total{status="401"}') == 0
    assert old not in told.process.log and new not in told.process.log


@pytest.mark.slow
@pytest.mark.parametrize(
    "content, expected",
    [(None, "a readable file, got"), ("", "a token of visible ASCII"), ("a b", "a token of visible ASCII")],
)
def test_an_invalid_token_file_changes_nothing(piko, told, service, tmp_path, content, expected):
    """An agent and a forward keep their configuration, and accept the token file once it is valid."""
    piko.tokens = None
    node = piko.server()
    file = tmp_path / "token"
    addr = f"127.0.0.1:{free_port()}"
    commands = {
        "agent": f"listeners: [{{endpoint_id: web, addr: '{service.addr}', protocol: tcp}}]\n",
        "forward": f"ports: [{{addr: '{addr}', endpoint_id: web}}]\n",
    }
    for command, text in commands.items():
        url = node.upstream_url if command == "agent" else node.proxy_url
        text += f"connect: {{url: '{url}'}}\ngrace_period: {{time}}\n"
        told.write(text.replace("{time}", "20s"))
        told.process = piko.start(
            PikoProcess, command, piko.looped(command, "start", "--config.path", told.path, *piko.dialling)
        )
        told.process.wait_line(lambda line: line["msg"] in ("agent started", "forwarding"))
        file.unlink(missing_ok=True)
        if content is not None:
            file.write_text(content)
        changed = text.replace("{time}", "21s").replace("connect: {", f"connect: {{token_file: '{file}', ")
        line = told.reload(changed)
        assert line["msg"] == "configuration not changed" and line["error"].startswith(
            f"connect.token_file: expected {expected}"
        )
        file.write_text("abc")
        assert {"connect.token_file", "grace_period"} <= set(told.reload()["applied"].split(", "))
    eventually(lambda: node.listeners("web") == 1, 10)
    assert fetch(addr, "any", "/").status == 200


def test_sighup_changes_the_server_of_a_forward(piko, told, service):
    one, two = piko.server(), piko.server()
    piko.agent("tcp", two, "tcp", service.addr)
    addr = f"127.0.0.1:{free_port()}"
    text = "ports: [{{addr: '{addr}', endpoint_id: tcp}}]\nconnect: {{url: '{url}'}}\n"
    told.write(text.format(addr=addr, url=one.proxy_url))
    told.process = piko.start(
        PikoProcess, "forward", piko.looped("forward", "start", "--config.path", told.path, *piko.dialling)
    )
    eventually(lambda: listening(addr), 10)
    assert told.reload(text.format(addr=addr, url=two.proxy_url))["applied"] == "connect.url"
    assert fetch(addr, "any", "/").status == 200


def test_sighup_without_a_configuration_file_changes_nothing(piko):
    node = piko.server()
    node.signal(signal.SIGHUP)
    assert node.wait_line(lambda line: line["msg"] == "configuration read again")["applied"] == ""
    assert node.ready


def test_closing_the_terminal_ends_the_process(piko):
    """A process that was started in a terminal exits cleanly when the terminal closes."""
    master, slave = pty.openpty()
    name = os.ttyname(slave)

    # setsid makes the process a session leader; the terminal that it then opens becomes its controlling terminal.
    node = piko.start(
        PikoProcess,
        "server",
        [
            "server",
            "--proxy.bind-addr",
            f"127.0.0.1:{free_port()}",
            "--upstream.bind-addr",
            f"127.0.0.1:{free_port()}",
            "--admin.bind-addr",
            f"127.0.0.1:{free_port()}",
            "--cluster.gossip.bind-addr",
            f"127.0.0.1:{free_port()}",
        ],
        prefix=("setsid", "sh", "-c", f'exec 0<>{name}; exec "$0" "$@"'),
    )
    os.close(slave)
    node.wait_line(lambda line: line["msg"] == "server started")
    os.close(master)
    assert node.wait(15) == 0
    node.check()
    assert not [line for line in node.lines() if line["msg"] == "configuration read again"]


def test_config_check_accepts_a_valid_configuration(run, file):
    assert (
        run("server", "--config.path", file("proxy: {timeout: 1s}\n"), "--config.check").text
        == "the configuration is valid\n"
    )
    assert run("server", "--config.check").text == "the configuration is valid\n"
    assert run("agent", "http", "web", "3000", "--config.check").text == "the configuration is valid\n"
    listeners = file("listeners: [{endpoint_id: a, addr: 1}]\n")
    assert run("agent", "start", "--config.path", listeners, "--config.check").text == "the configuration is valid\n"
    ports = file(f"ports: [{{endpoint_id: a, addr: {free_port()}}}]\n")
    assert run("forward", "start", "--config.path", ports, "--config.check").text == "the configuration is valid\n"
    assert run("forward", "4000", "web", "--config.check").text == "the configuration is valid\n"
    assert run("forward", "tcp", "4000", "web", "--config.check").text == "the configuration is valid\n"
    assert run("agent", "tcp", "db", "3000", "--config.check").text == "the configuration is valid\n"
    assert run("bench", "http", "--config.check").text == "the configuration is valid\n"
    assert run("test", "cluster", "--config.check").text == "the configuration is valid\n"


@pytest.mark.insecure
@pytest.mark.parametrize(
    "words, error",
    [
        (("server", "--config.check", "--proxy.timeout", "soon"), "--proxy.timeout: expected a duration"),
        (("server", "--config.check", "--config.path", "none.yaml"), "config.path: expected a readable file"),
        (("agent", "http", "a//b", "3000", "--config.check"), "ENDPOINT: expected an endpoint id"),
        (("agent", "start", "--config.check"), "listeners: expected at least one"),
        (("forward", "x", "web", "--config.check"), "ADDR: expected a port, host:port or unix:/path"),
        (
            ("bench", "http", "--config.check", "--connect.tls.root-cas", "/nowhere"),
            "connect.tls.root_cas: /nowhere: No such file or directory",
        ),
        (
            ("agent", "http", "web", "3000", "--config.check", "--connect.tls.root-cas", "/nowhere"),
            "connect.tls.root_cas: /nowhere: No such file or directory",
        ),
        (
            ("agent", "http", "web", "3000", "--config.check", "--connect.token-file", "/nowhere"),
            'connect.token_file: expected a readable file, got "/nowhere"',
        ),
        (
            ("forward", "4000", "web", "--config.check", "--connect.token-file", "/nowhere"),
            'connect.token_file: expected a readable file, got "/nowhere"',
        ),
        (
            ("forward", "4000", "web", "--connect.token-file", "/nowhere"),
            'connect.token_file: expected a readable file, got "/nowhere"',
        ),
        (
            ("server", "--config.check", "--insecure", "--admin.auth.jwks.endpoint", "file:///nowhere"),
            'admin.auth.jwks.endpoint: expected a readable file, got "/nowhere"',
        ),
    ],
)
def test_config_check_reports_what_is_wrong(run, words, error):
    assert error in run(*words).error


def test_the_path_of_a_token_file_can_begin_with_a_home_folder(run, file, tmp_path):
    require("account")
    account = pwd.getpwuid(os.geteuid())
    path = os.path.relpath(tmp_path / file("secret", "token"), os.path.realpath(account.pw_dir))
    for home in ("~", f"~{account.pw_name}"):
        done = run("forward", "4000", "web", "--config.check", f"--connect.token-file={home}/{path}")
        assert done.text == "the configuration is valid\n"


def entries(process):
    """The configuration keys and values in the log."""
    return {key: value for line in process.lines() if line["msg"] == "configuration" and line["subsystem"] == "main"
            for key, value in line.items() if key not in ("level", "ts", "subsystem", "msg")}


def test_the_configuration_in_effect_is_logged_at_debug_level(piko, server, service):
    piko.tokens = None  # the server has no secret
    node = server("log: {level: debug}\nproxy: {timeout: 21s}\n", "--proxy.limits.connections", "77")
    shown = entries(node)
    assert (
        shown["proxy.timeout"] == "21s"
        and shown["proxy.limits.connections"] == "77"
        and shown["upstream.bind_addr"] == node.upstream
    )
    assert shown["proxy.auth.hmac_secret_key"] == "" and "cut" not in shown
    agent = piko.agent("http", node, "web", service.addr, "--log.level", "debug", "--connect.token", "s3cret-token")
    shown = entries(agent)
    assert (
        shown["connect.token"] == "[redacted]"
        and shown["listeners[0].endpoint_id"] == "web"
        and "s3cret-token" not in agent.log
    )


@pytest.mark.insecure
def test_a_server_never_logs_its_secrets(piko, server, service):
    piko.tokens = None
    secrets = ["hmac-s3cret", "tenant-s3cret", "7f" * 32]
    node = server(f"""
log: {{level: debug}}
upstream: {{tenants: [{{id: t, endpoints: [web], auth: {{hmac_secret_key: {secrets[1]}}}}}]}}
proxy: {{auth: {{hmac_secret_key: {secrets[0]}}}}}
cluster: {{gossip: {{keys: ["{secrets[2]}"]}}}}
""")
    shown = entries(node)
    masked = {key for key, value in shown.items() if value == "[redacted]"}
    assert masked == {"proxy.auth.hmac_secret_key", "upstream.tenants[0].auth.hmac_secret_key", "cluster.gossip.keys"}
    fetch(node.proxy, "web", "/")
    assert not [secret for secret in secrets if secret in node.log]


def test_the_configuration_is_not_logged_at_info_level(piko):
    assert not entries(piko.server())


@pytest.mark.tokenless("the clients of a public port have none")
def test_a_reload_opens_closes_and_changes_public_ports(piko, told, server):
    first, second = (f"127.0.0.1:{free_port()}" for _ in range(2))

    def ports(*pairs):
        return "ports:\n" + "".join(f"  - {{addr: '{addr}', endpoint_id: {name}}}\n" for addr, name in pairs)

    with Service(raw=True, handler=lambda conn: conn.send(b"one")) as one, Service(
        raw=True, handler=lambda conn: conn.send(b"two")
    ) as two:
        node = server(ports((first, "one")))
        piko.agent("tcp", node, "one", one.addr)
        piko.agent("tcp", node, "two", two.addr)

        def reached(addr):
            with Wire(connect(addr)) as wire:
                return wire.read_exact(3)

        assert reached(first) == b"one"
        told.reload(ports((first, "two"), (second, "one")))
        assert (reached(first), reached(second)) == (b"two", b"one")
        told.reload(ports((second, "one")))
        eventually(lambda: not listening(first))
        assert reached(second) == b"one"
        assert "cannot listen" in told.reload(ports((two.addr, "one")))["error"]
        assert reached(second) == b"one"
