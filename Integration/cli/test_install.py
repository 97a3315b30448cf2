# SPDX-License-Identifier: MIT
# `piko agent install` and `uninstall`: the service gets a tunnel or its error is shown, and a device keeps its name.

import os
import re
import signal
import types

import pytest
import yaml
from harness.piko import ROOT
from harness.ports import free_port
from harness.proxies import Squid
from harness.systemd import Machine
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service, reply

pytestmark = [
    pytest.mark.linux("needs systemd"),
    pytest.mark.namespaces,
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the service has only the flags of the test"),
    pytest.mark.tokenless("the tests make their own tokens"),
]


@pytest.fixture
def node(piko, tmp_path):
    piko.tokens = None
    (tmp_path / "token").write_text(token())
    (tmp_path / "key").write_text(piko.run("token", "--device", "device-*", "--hmac-secret-key", SECRET).out)
    return piko.server("--upstream.auth.hmac-secret-key", SECRET)


@pytest.fixture
def machine(node, tmp_path):
    machine = Machine(tmp_path)
    yield machine
    machine.stop()


def install(machine, url, endpoint, service, file, *flags, **variables):
    words = "agent", "install", "http", endpoint, service.addr, "--connect.url", url, "--connect.token-file", file
    return machine.piko(*words, *flags, **variables)


def connected(done):
    """The endpoint that `install` has printed."""
    assert done.returncode == 0, done.stderr
    return re.search(r"^connected as (\S+)", done.stdout, re.MULTILINE)[1]


def uninstall(machine, *words):
    done = machine.piko("agent", "uninstall", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_without_systemd_install_names_the_command_to_run(machine, node, service):
    done = install(machine, node.upstream_url, "web", service, "token", NO_SYSTEMD="1")
    assert done.returncode == 1 and "does not run systemd; let your supervisor run 'piko agent start " in done.stderr


def test_a_second_install_changes_the_service_and_uninstall_leaves_nothing(machine, node):
    # The second one logs no line about its tunnel.
    for body, flags in ((b"first", []), (b"second", ["--log.level=error"])):
        with Service(reply(body=body)) as service:
            done = install(machine, node.upstream_url, "web", service, "token", *flags)
            assert done.returncode == 0, done.stderr
            assert fetch(node.proxy, "web").body == body and connected(done) == "web"
    assert "log:" not in (machine.files / "agent-web.yaml.old").read_text()
    uninstall(machine, "web")
    assert not list(machine.files.iterdir())


@pytest.mark.parametrize("origin", ["flags", "file"])
def test_a_connected_agent_keeps_its_settings_unless_the_new_ones_work(machine, node, service, tmp_path, origin):
    def again(url, held):
        (tmp_path / "token").write_text(held)
        if origin == "flags":
            return install(machine, url, "web", service, "token")
        listeners = f"[{{endpoint_id: web, addr: '{service.addr}'}}]"
        (tmp_path / "agent.yaml").write_text(f"connect: {{url: '{url}', token_file: token}}\nlisteners: {listeners}\n")
        return machine.piko("agent", "install", "--config.path", "agent.yaml")

    def files():
        return {path: path.read_bytes() for path in machine.files.rglob("*") if path.is_file()}

    connected(again(node.upstream_url, token()))
    before = files()
    for url, held, cause in [
        (node.upstream_url, token({}, SECRET[::-1]), "invalid token"),
        (node.upstream_url, token(piko={"endpoints": ["other"]}), "not permitted"),
        (f"http://127.0.0.1:{free_port()}", token(), "refused"),
        (f"http://{service.addr}", token(), "200"),
    ]:
        done = again(url, held)
        assert done.returncode == 1 and cause in done.stderr and "systemctl stop piko-agent@web" in done.stderr
        assert files() == before and fetch(node.proxy, "web").body == b"hello"

    connected(again(node.upstream_url, token(sub="new")))
    node.wait_line(lambda line: line["msg"] == "upstream connected" and line.get("name") == "new")
    assert node.log.count("upstream connected") == 2, "the check opens no tunnel"

    with Service(reply(503)) as busy:
        assert "has no tunnel" in again(f"http://{busy.addr}", token()).stderr


@pytest.mark.alone  # a paused agent can fail the `agent disable` of other tests
def test_a_device_keeps_its_url_even_while_it_does_not_respond(machine, node, service):
    name = connected(install(machine, node.upstream_url, "device-*", service, "key"))
    agent = int((machine.root / "piko-agent@device.pid").read_text())
    for number in (signal.SIGSTOP, signal.SIGCONT):
        os.kill(agent, number)
        assert "nothing was changed" in install(machine, f"http://127.0.0.1:{free_port()}", "device-*", service, "key").stderr
    assert connected(install(machine, node.upstream_url.replace("127.0.0.1", "localhost"), "device-*", service, "key")) == name


@pytest.mark.insecure
def test_install_names_each_listener_and_a_url_only_for_http(piko, machine, service, tmp_path):
    node = piko.server("--proxy.public-url", "https://*.piko.example.com", "--proxy.auth.hmac-secret-key", SECRET)
    listeners = "".join(
        f"- {{endpoint_id: {name}, addr: '{service.addr}', protocol: {name}}}\n" for name in ("tcp", "http", "network"))
    (tmp_path / "agent.yaml").write_text(f"connect: {{url: '{node.upstream_url}'}}\nlisteners:\n{listeners}")
    done = machine.piko("agent", "install", "--config.path", "agent.yaml")
    expected = ["tcp", "http at https://http.piko.example.com", "network"]
    assert re.findall("^connected as (.*)", done.stdout, re.MULTILINE) == expected, done.stderr


def stored(machine, name="agent-web"):
    return yaml.safe_load((machine.files / f"{name}.yaml").read_text())


def test_a_second_install_keeps_every_setting_that_it_does_not_name(machine, node, service, tmp_path):
    flags = "--grace-period", "1h", "--connect.resume", "15s", "--timeout", "7s", "--connect.headers", "X-Key: sesame"
    connected(install(machine, node.upstream_url, "web", service, "token", *flags))
    expected = stored(machine)
    (tmp_path / "token").unlink()

    done = machine.piko("agent", "install", "http", "web", service.addr, "--connect.resume", "20s")
    expected["connect"]["resume"] = "20s"
    assert connected(done) == "web" and fetch(node.proxy, "web").body == b"hello"
    assert stored(machine) == expected
    assert "kept grace_period" in done.stdout and "dropped" not in done.stdout and "sesame" not in done.stdout

    # A renewal names only the token.
    (tmp_path / "token").write_text(token(sub="renewed"))
    connected(machine.piko("agent", "install", "http", "web", service.addr, "--connect.token-file", "token"))
    node.wait_line(lambda line: line["msg"] == "upstream connected" and line.get("name") == "renewed")
    assert stored(machine) == expected


def test_unset_drops_a_setting_or_a_section(machine, node, service):
    def again(*flags):
        return machine.piko("agent", "install", "http", "web", service.addr, *flags)

    flags = "--grace-period", "1h", "--allow-requests", "GET /a", "--access-log.level", "warn", "--timeout", "7s"
    connected(install(machine, node.upstream_url, "web", service, "token", *flags))
    before = stored(machine)
    for words in (["grace_periode"], [""], ["addr"], ["timeout", "--timeout", "8s"]):
        done = again("--unset", *words)
        assert done.returncode == 1 and "--unset: expected" in done.stderr and stored(machine) == before

    unset = "--unset", "grace-period,allow_requests", "--unset", "access_log"
    connected(done := again(*unset))
    assert sorted(re.findall(r"^dropped (\S+)", done.stdout, re.MULTILINE)) == ["access_log.level", "allow_requests", "grace_period"]
    eventually(lambda: fetch(node.proxy, "web", "/b").status == 200)
    assert set(stored(machine)["listeners"][0]) == {"endpoint_id", "addr", "protocol", "timeout"}
    assert connected(again(*unset)), "a script can repeat it"


def test_a_second_install_of_a_forward_keeps_its_settings_and_added_ports(machine, node):
    port, other = free_port(), free_port()
    flags = "--connect.url", node.proxy_url, "--connect.token-file", "token", "--to", "db.corp:5432", "--grace-period", "1s"
    assert machine.piko("forward", "install", port, "net", *flags).returncode == 0
    with (machine.files / "forward-net.yaml").open("a") as file:
        file.write(f"- {{addr: '{other}', endpoint_id: added}}\n")
    expected = stored(machine, "forward-net")

    done = machine.piko("forward", "install", port, "net", "--log.level", "warn", "--unset", "grace_period")
    del expected["grace_period"]
    assert done.returncode == 0 and stored(machine, "forward-net") == expected | {"log": {"level": "warn"}}, done.stderr


def test_a_device_keeps_its_name_if_install_names_no_key(machine, node, service):
    name = connected(install(machine, node.upstream_url, "device-*", service, "key"))
    assert connected(machine.piko("agent", "install", "http", "device-*", service.addr, "--timeout", "7s")) == name


def test_a_second_install_keeps_listeners_that_were_added_to_the_file(machine, node, service):
    connected(install(machine, node.upstream_url, "web", service, "token"))
    with (machine.files / "agent-web.yaml").open("a") as file:
        file.write(f"- {{endpoint_id: added, addr: '{service.addr}'}}\n")
    connected(install(machine, node.upstream_url, "web", service, "token"))
    eventually(lambda: [fetch(node.proxy, name).status for name in ("web", "added")] == [200, 200])


def test_a_second_install_keeps_the_restrictions_of_the_listener(machine, node, service):
    def again(*flags):
        done = install(machine, node.upstream_url, "web", service, "token", *flags)
        connected(done)
        return done.stdout, [fetch(node.proxy, "web", path).status for path in ("/a", "/b")]

    file = machine.files / "agent-web.yaml"
    again("--allow-requests", "GET /a", "--host-header", "wiki.corp", "--set-request-headers", "X-Role: reader")
    service.fresh(reply())
    printed, statuses = again()
    assert statuses == [200, 403] and "kept allow_requests" in printed and "reader" not in printed
    request = service.request()
    assert (request.get("host"), request.get("x-role")) == (b"wiki.corp", b"reader")
    printed, statuses = again("--allow-requests", "GET /b,GET /a/{id}")
    assert statuses == [403, 200] and "changed allow_requests of web" in printed
    file.write_text(file.read_text() + "  enabled: false\n")
    assert again()[1] == [403, 403]
    for typo, error in (("", "a tcp listener cannot keep it"), ("[", "is not valid YAML")):
        file.write_text(text := file.read_text() + typo)
        done = machine.piko("agent", "install", "tcp", "web", service.addr, "--connect.url", node.upstream_url)
        assert done.returncode == 1 and error in done.stderr and file.read_text() == text


def test_a_second_install_keeps_standby_and_the_bandwidth_limit(machine, node, service):
    def again(*flags):
        return install(machine, node.upstream_url, "web", service, "token", *flags)

    connected(again("--standby", "--bandwidth-limit", "5Mbit"))
    done = again()
    assert connected(done) and "kept standby" in done.stdout and "kept bandwidth_limit" in done.stdout
    text = (machine.files / "agent-web.yaml").read_text()
    assert "standby: true" in text and "bandwidth_limit: 5Mbit" in text

    done = again("--exclusive")
    assert done.returncode == 1 and "a standby cannot be exclusive" in done.stderr
    assert (machine.files / "agent-web.yaml").read_text() == text


def test_a_new_service_is_no_way_around_an_installed_one(machine, node, service):
    connected(install(machine, node.upstream_url, "web", service, "token"))
    nameless = machine.piko("agent", "install", "http", service.addr, "--connect.url", node.upstream_url)
    assert nameless.returncode == 1 and "is installed as web" in nameless.stderr
    machine.stop()
    assert machine.piko("agent", "disable", "--all", "--config.path", "/etc/piko/agent-web.yaml").returncode == 0
    done = install(machine, node.upstream_url, "added", service, "token")
    assert fetch(node.proxy, connected(done)).status == 403 and "enable --all" in done.stdout


def test_a_file_neither_inherits_nor_drops_the_installed_ca_bundle(machine, node, service, tmp_path, authority):
    connected(install(machine, node.upstream_url, "web", service, "token", "--connect.tls.root-cas", authority.roots))
    (tmp_path / "a.yaml").write_text(reviewed(node, f"- {{endpoint_id: web, addr: '{service.addr}'}}\n"))
    done = machine.piko("agent", "install", "--config.path", "a.yaml")
    assert done.returncode == 1 and "connect.tls.root_cas: expected a value" in done.stderr


def reviewed(node, *listeners):
    return f"# Reviewed.\nconnect:\n  url: {node.upstream_url}\n  token_file: token # ours\nlisteners:\n{''.join(listeners)}"


def test_install_runs_a_file_as_it_was_reviewed(machine, node, service, tmp_path, authority):
    web = f"- {{endpoint_id: web, addr: '{service.addr}', allow_requests: [GET /a]}} # ticket 7\n"
    wiki = f"- {{endpoint_id: wiki, addr: 'https://{service.addr}', tls: {{root_cas: '{authority.roots}'}}}}\n"
    source, installed = tmp_path / "agent.yaml", machine.files / "agent-web.yaml"
    command = "agent", "install", "--config.path", "agent.yaml"
    source.write_text(reviewed(node, web, wiki), encoding="utf-8-sig", newline="\r\n")
    assert machine.piko("agent", "disable", "wiki", "--config.path", "agent.yaml").returncode == 0
    connected(machine.piko(*command))
    expected = reviewed(node, web, wiki).replace(": token", ": /etc/piko/agent-web.files/connect.token_file")
    expected = expected.replace(str(authority.roots), "/etc/piko/agent-web.files/listeners.1.tls.root_cas")
    assert installed.read_text().partition("\n")[2] == expected
    # Another order is still the same service, with the same switches.
    source.write_text(reviewed(node, wiki, web))
    connected(machine.piko(*command, "--connect.tunnels", 1))
    requests = ("web", "/a"), ("web", "/b"), ("wiki", "/")
    eventually(lambda: [fetch(node.proxy, *request).status for request in requests] == [200, 403, 403])
    assert "tunnels: 1" in (text := installed.read_text())
    source.write_text(reviewed(node, web.replace(", allow_requests: [GET /a]", "")))
    refusals = {
        "listeners[0].allow_requests: expected": machine.piko(*command),
        "was installed from a file": install(machine, node.upstream_url, "web", service, "token"),
        "has the listener wiki already": install(machine, node.upstream_url, "wiki", service, "token"),
    }
    for error, done in refusals.items():
        assert done.returncode == 1 and error in done.stderr and installed.read_text() == text
    uninstall(machine, "web")
    assert [file.name for file in machine.files.iterdir()] == ["agent-web.yaml.switch"]


def test_a_file_that_replaces_a_restriction_prints_both_values_but_no_secret(machine, node, service, tmp_path):
    for rule, key in (("GET /items/{id}", "hunter2"), ("GET /*", "hunter3")):
        limits = f"allow_requests: ['{rule}', PUT /a], set_request_headers: ['X-Key: {key}']"
        (tmp_path / "a.yaml").write_text(reviewed(node, f"- {{endpoint_id: web, addr: '{service.addr}', {limits}}}\n"))
        connected(done := machine.piko("agent", "install", "--config.path", "a.yaml"))
    assert "changed allow_requests of web\n  old: GET /items/{id}, PUT /a\n  new: GET /*, PUT /a\n" in done.stdout
    assert "new: X-Key: [redacted]" in done.stdout and "hunter" not in done.stdout


def test_a_file_that_is_in_its_place_already_stays_the_file_of_the_user(machine, node, service):
    machine.files.mkdir()
    (machine.files / "agent-mine.yaml").write_text(reviewed(node, f"- {{endpoint_id: web, addr: '{service.addr}'}}\n"))
    assert connected(machine.piko("agent", "install", "--config.path", "/etc/piko/agent-mine.yaml")) == "web"
    assert fetch(node.proxy, "web").status == 200 and "kept /etc/piko/agent-mine.yaml" in uninstall(machine, "mine")


def test_a_device_keeps_its_name_when_a_file_replaces_its_flags(machine, node, service, tmp_path):
    name = connected(install(machine, node.upstream_url, "device-*", service, "key"))
    (tmp_path / "a.yaml").write_text(reviewed(node, f"- {{endpoint_id: 'device-*', addr: '{service.addr}'}}\n"))
    assert connected(machine.piko("agent", "install", "--config.path", "a.yaml", "--connect.token-file", "key")) == name


def test_install_does_not_replace_a_file_of_the_user_or_of_the_server(machine, node, service):
    assert machine.piko("server", "install", "--insecure", "--upstream.auth.hmac-secret-key", SECRET).returncode == 0
    (machine.files / "agent-web.yaml").write_text("# mine\n")
    for done in (install(machine, node.upstream_url, "web", service, "token"), machine.piko("server", "install", "--insecure")):
        assert done.returncode == 1 and "exists already" in done.stderr and "uninstall" not in done.stderr
    assert (machine.files / "agent-web.yaml").read_text() == "# mine\n"
    assert SECRET in (machine.files / "server.yaml").read_text()


def test_the_service_uses_the_proxy_of_the_environment(machine, node, service, tmp_path):
    squid = Squid(tmp_path)
    try:
        # Only the proxy resolves this host.
        url = node.upstream_url.replace("127.0.0.1", "piko.test")
        done = install(machine, url, "web", service, "token", HTTP_PROXY=squid.login, PIKO_INSECURE="1")
        assert connected(done) == "web" and fetch(node.proxy, "web").status == 200
        assert "p%40ss" not in done.stdout + done.stderr, "the password of the proxy"
        again = install(machine, url, "web", service, "token", "--insecure")
        assert connected(again) == "web" and "kept connect.proxy_url" in again.stdout
        assert "p%40ss" not in again.stdout + again.stderr
        words = "forward", "install", "0", "web", "--connect.url", "https://piko.test:1"
        for variables in ({"HTTPS_PROXY": squid.url}, {}):
            assert machine.piko(*words, **variables).returncode == 0
            assert f"proxy_url: {squid.url}" in (machine.files / "forward-web.yaml").read_text()
    finally:
        squid.kill()


def test_the_service_trusts_the_ca_bundle_of_the_environment(piko, machine, service, authority):
    node = piko.server(*authority.identity().flags("upstream.tls"))
    url = f"https://{node.upstream}"
    for variables in ({"SSL_CERT_FILE": authority.roots}, {}):
        assert connected(install(machine, url, "web", service, "token", **variables)) == "web"
    words = "forward", "install", "0", "web", "--connect.url"
    for server, variables in ((url, {"SSL_CERT_FILE": authority.roots}), ("https://localhost:1", {})):
        assert machine.piko(*words, server, **variables).returncode == 0
        assert ("root_cas" in (machine.files / "forward-web.yaml").read_text()) == (server == url)


@pytest.mark.parametrize(("endpoint", "claims"), [("web", {}), ("device-*", {"piko": {"device": "device-*"}})])
def test_install_prints_the_error_of_the_agent(machine, node, service, tmp_path, endpoint, claims):
    (tmp_path / "wrong").write_text(token(claims, key="another secret, which this server does not have"))
    done = install(machine, node.upstream_url, endpoint, service, "wrong")
    assert done.returncode == 1 and re.search("has no tunnel: .*401", done.stderr), done.stderr
    assert "uninstall" not in done.stderr


def test_a_device_keeps_its_name_until_it_is_purged(machine, node, service, tmp_path):
    def name():
        return connected(install(machine, node.upstream_url, "device-*", service, "key"))

    first = name()
    assert re.fullmatch("device-[a-z0-9]{10}", first) and fetch(node.proxy, first).status == 200
    assert "--purge" in uninstall(machine, "device")
    eventually(lambda: node.listeners(first) == 0)
    assert not (machine.files / "agent-device.files/connect.token_file").exists(), "the key enrols other devices"
    # What a trial in the terminal leaves beside the key.
    (tmp_path / "key.device").write_text("x" * 40)
    assert name() == first
    uninstall(machine, "device-*")
    uninstall(machine, "device", "--purge")
    assert not list(machine.files.iterdir())
    assert name() != first


def test_a_device_that_was_tried_in_the_terminal_keeps_its_name(piko, machine, node, service, tmp_path):
    agent = piko.agent("http", node, "device-*", service.addr, "--connect.token-file", tmp_path / "key", wait=False)
    name = agent.wait_line(lambda line: line["msg"] == "connected to server")["endpoint_id"]
    agent.stop()
    assert connected(install(machine, node.upstream_url, "device-*", service, "key")) == name


def test_a_device_whose_token_replaced_its_key_keeps_its_name(machine, node, service):
    """Version 0.1.0 wrote the token of the device over the key."""
    name = connected(install(machine, node.upstream_url, "device-*", service, "key"))
    uninstall(machine, "device")
    folder = machine.files / "agent-device.files"
    own = (folder / "connect.token_file.device").read_text().split()[0]
    for file in folder.iterdir():
        file.unlink()
    (folder / "connect.token_file").write_text(own)
    for _ in range(2):
        assert connected(install(machine, node.upstream_url, "device-*", service, "key")) == name
        uninstall(machine, "device")


def test_a_device_keeps_its_device_id(machine, node, service):
    secret = "4f1c9a7be2d84056a3c71e9b5d20f8a6"
    name = connected(install(machine, node.upstream_url, "device-*", service, "key", "--connect.device-id", secret))
    uninstall(machine, "device")
    for file in (machine.files / "agent-device.files").glob("*"):
        file.unlink()
    assert connected(install(machine, node.upstream_url, "device-*", service, "key")) == name


def test_install_says_which_host_a_service_with_a_name_gets(machine, node):
    done = install(machine, node.upstream_url, "web", types.SimpleNamespace(addr="wiki.invalid:80"), "token")
    assert "to send Host: wiki.invalid, use --host-header rewrite" in done.stderr


def test_install_warns_of_a_service_that_refuses_and_shows_the_facts_of_a_failed_dial(machine, node, service):
    assert "cannot reach" not in install(machine, node.upstream_url, "web", service, "token").stderr
    closed = types.SimpleNamespace(addr=f"127.0.0.1:{free_port()}")
    done = install(machine, node.upstream_url, "web", closed, "token")
    assert connected(done) == "web"
    assert f"warning: cannot reach the service of web at {closed.addr}: connection refused" in done.stderr

    done = install(machine, f"{node.upstream_url}/x", "web", service, "token")
    assert f"(step=upgrade remote_addr={node.upstream} received_path=/x/piko/v1/upstream/web)" in done.stderr


@pytest.mark.parametrize(
    ("unit", "command"), [("server", "server init"), ("agent@", "agent install"), ("forward@", "forward install")]
)
def test_a_unit_without_a_configuration_names_the_command_that_writes_it(tmp_path, unit, command):
    text = (ROOT / f"scripts/package/piko-{unit}.service").read_text()
    done = Machine(tmp_path).piko(*re.search("ExecStart=piko (.*)", text)[1].split(), INVOCATION_ID="1")
    assert done.stderr.endswith(f"does not exist: run 'piko {command}' first\n")
    assert f"RestartPreventExitStatus={done.returncode}\n" in text and "Assert" not in text


def test_a_moved_device_sends_its_new_key_only_to_the_new_server(machine, node, service, piko, tmp_path):
    def record(conn, head):
        received.append(head.raw)
        conn.reply(401)

    received = []
    (tmp_path / "old").write_text(piko.run("token", "--device", "device-*", "--hmac-secret-key", SECRET[::-1]).out)
    with Service(record) as old:
        assert "has no tunnel" in install(machine, f"http://{old.addr}", "device-*", service, "old").stderr
        # Long enough for a retry of the previous process.
        before = len(received)
        name = connected(install(machine, node.upstream_url, "device-*", service, "key", RELOAD_SECONDS="6"))
    assert len(received) > before and all((tmp_path / "old").read_bytes().strip() in head for head in received)
    assert fetch(node.proxy, name).body == b"hello"


def test_a_moved_device_keeps_its_name_through_a_reload_and_a_restart(machine, node, service):
    name = connected(install(machine, node.upstream_url, "device-*", service, "key"))
    with Link(node.upstream) as link:
        assert connected(install(machine, f"http://{link.addr}", "device-*", service, "key", "--connect.resume", "0")) == name
        kept = {file.name for file in (machine.files / "agent-device.files").iterdir() if not file.is_symlink()}
        assert kept == {f"connect.token_file{end}" for end in ("", ".device", ".device-copy")}

        # The process has started with the interim file, and the configuration now names the usual one.
        os.kill(int((machine.root / "piko-agent@device.pid").read_text()), signal.SIGHUP)
        eventually(lambda: "configuration read again" in (machine.root / "journal").read_text())
        tunnels = node.log.count("upstream connected")
        link.drop()
        eventually(lambda: node.log.count("upstream connected") > tunnels)
        eventually(lambda: fetch(node.proxy, name).status == 200)
        assert connected(install(machine, f"http://{link.addr}", "device-*", service, "key")) == name


def test_the_job_that_moves_a_token_has_a_description_of_one_line(machine, node, service):
    (machine.root / "bin/systemd-run").write_text('#!/bin/sh\nprintf "%s\\0" "$@" >"$MACHINE/job"\n')
    (machine.root / "bin/systemd-run").chmod(0o755)
    connected(install(machine, node.upstream_url, "web", service, "token"))
    assert not (machine.root / "job").exists()
    connected(install(machine, node.upstream_url.replace("127.0.0.1", "localhost"), "web", service, "token"))
    words = (machine.root / "job").read_text().split("\0")
    assert any(re.fullmatch("--description=.+", word) for word in words[:words.index("sh")])
