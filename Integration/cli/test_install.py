# SPDX-License-Identifier: MIT
# `piko agent install` and `uninstall`: the service gets a tunnel or its error is shown, and a device keeps its name.

import re

import pytest
from harness.proxies import Squid
from harness.systemd import Machine
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply

pytestmark = [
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


def test_a_second_install_keeps_listeners_that_were_added_to_the_file(machine, node, service):
    connected(install(machine, node.upstream_url, "web", service, "token"))
    with (machine.files / "agent-web.yaml").open("a") as file:
        file.write(f"- {{endpoint_id: added, addr: '{service.addr}'}}\n")
    connected(install(machine, node.upstream_url, "web", service, "token"))
    eventually(lambda: [fetch(node.proxy, name).status for name in ("web", "added")] == [200, 200])


def test_install_does_not_replace_a_file_of_the_user_or_of_the_server(machine, node, service):
    assert machine.piko("server", "install", "--upstream.auth.hmac-secret-key", SECRET).returncode == 0
    (machine.files / "agent-web.yaml").write_text("# mine\n")
    for done in (install(machine, node.upstream_url, "web", service, "token"), machine.piko("server", "install")):
        assert done.returncode == 1 and "exists already" in done.stderr and "uninstall" not in done.stderr
    assert (machine.files / "agent-web.yaml").read_text() == "# mine\n"
    assert SECRET in (machine.files / "server.yaml").read_text()


def test_the_service_uses_the_proxy_of_the_environment(machine, node, service, tmp_path):
    squid = Squid(tmp_path)
    try:
        # Only the proxy resolves this host.
        url = node.upstream_url.replace("127.0.0.1", "piko.test")
        done = install(machine, url, "web", service, "token", HTTP_PROXY=squid.login)
        assert connected(done) == "web" and fetch(node.proxy, "web").status == 200
        assert "p%40ss" not in done.stdout + done.stderr, "the password of the proxy"
        again = install(machine, url, "web", service, "token")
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
