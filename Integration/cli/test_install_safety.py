# SPDX-License-Identifier: MIT
# `install` refuses what its service could not start with, and hands `insecure` on to the service.

import pytest
from harness.piko import has_listener
from harness.ports import free_port
from harness.systemd import Machine
from harness.tokens import token
from harness.usage import eventually

pytestmark = [
    pytest.mark.linux("needs systemd"),
    pytest.mark.namespaces,
    pytest.mark.plain("the service has only the flags of the test"),
    pytest.mark.tokenless("the tests make their own tokens"),
]

# The machine has no resolver, so nothing dials these names.
CONNECT = ["--connect.url", "http://piko.invalid:8001", "--connect.token-file", "token"]
COMMANDS = {
    "agent": ["agent", "install", "http", "web", "3000", *CONNECT],
    "file": ["agent", "install", "--config.path", "agent.yaml"],
    "forward": ["forward", "install", "{port}", "web", *CONNECT],
    "server": ["server", "install", "--proxy.bind-addr", ":{port}"],
}


@pytest.fixture
def machine(tmp_path):
    (tmp_path / "token").write_text(token())
    (tmp_path / "agent.yaml").write_text(
        f"connect: {{url: '{CONNECT[1]}', token_file: token}}\nlisteners: [{{endpoint_id: web, addr: 3000}}]\n")
    machine = Machine(tmp_path)
    yield machine
    machine.stop()


@pytest.mark.parametrize("permission", ["flag", "variable"])
@pytest.mark.parametrize("kind", COMMANDS)
def test_unsafe_settings_are_installed_only_with_insecure(machine, kind: str, permission: str) -> None:
    port = free_port()
    words = [word.format(port=port) for word in COMMANDS[kind]]
    refused = machine.piko(*words)
    assert (refused.returncode, refused.stdout) == (1, "") and refused.stderr.endswith("--insecure\n"), refused
    assert not machine.files.exists()

    done = machine.piko(*words, "--insecure") if permission == "flag" else machine.piko(*words, PIKO_INSECURE="1")
    [file] = machine.files.glob("*.yaml")
    start = ["server"] if kind == "server" else [words[0], "start"]
    # From another user namespace, the check would take the service's port for that of another program.
    machine.stop()
    eventually(lambda: not has_listener(port))
    checked = machine.piko(*start, "--config.path", f"/etc/piko/{file.name}", "--config.check-start")
    assert checked.returncode == 0 and "insecure: true" in file.read_text(), (done, checked)


@pytest.mark.parametrize("kind", ["agent", "forward"])
def test_a_kept_proxy_of_another_machine_gets_no_token_in_clear(machine, kind: str) -> None:
    words = [word.format(port=free_port()) for word in COMMANDS[kind][:-4]] + ["--connect.url", f"http://localhost:{free_port()}"]
    machine.piko(*words, "--connect.proxy-url", "http://proxy.invalid:3128")
    [file] = machine.files.glob("*.yaml")
    before = file.read_text()
    refused = machine.piko(*words, "--connect.token-file", "token")
    assert refused.returncode == 1 and refused.stderr.endswith("--insecure\n") and file.read_text() == before, refused


def test_insecure_and_a_skipped_verification_are_kept_only_for_the_same_url(machine) -> None:
    def install(*flags: str):
        return machine.piko("forward", "install", port, "web", *flags)

    port, file = free_port(), machine.files / "forward-web.yaml"
    install(*CONNECT, "--insecure")
    assert install("--log.level", "warn").returncode == 0 and "insecure: true" in (before := file.read_text())
    refused = install("--connect.url", "http://other.invalid:8001")
    assert refused.returncode == 1 and refused.stderr.endswith("--insecure\n") and file.read_text() == before, refused

    install("--connect.url", "https://piko.invalid", "--connect.tls.insecure-skip-verify", "--insecure")
    assert install().returncode == 0 and "insecure_skip_verify" in file.read_text()
    moved = install("--connect.url", "https://other.invalid")
    assert "dropped connect.tls.insecure_skip_verify" in moved.stdout and "insecure" not in file.read_text(), moved


def test_headers_are_kept_for_the_same_server_and_must_be_repeated_for_another(machine, tmp_path) -> None:
    def install(*flags: str):
        return machine.piko("forward", "install", port, "web", *flags)

    port, file = free_port(), machine.files / "forward-web.yaml"
    header, other = ["--connect.headers", "CF-Access-Client-Secret: first"], ["--connect.url", "https://other.invalid"]
    install("--connect.url", "https://piko.invalid", *header)
    (tmp_path / "renewed").write_text(token({"sub": "renewed"}))
    assert install("--connect.url", "https://PIKO.invalid:443", "--connect.token-file", "renewed").returncode == 0
    assert "Secret: first" in (before := file.read_text())

    refused = install(*other)
    assert refused.stderr.endswith("repeat --connect.headers, or add --unset connect.headers\n"), refused
    assert (refused.returncode, file.read_text()) == (1, before)
    assert install(*other, *header).returncode == 0 and "Secret: first" in file.read_text()
    assert install("--connect.url", "https://third.invalid", "--unset", "connect.headers").returncode == 0
    assert "Secret" not in file.read_text()


def test_a_listener_skips_the_verification_only_of_the_service_that_it_was_told_to(piko, machine, authority) -> None:
    def skips(address: str, *flags: str) -> bool:
        done = machine.piko("agent", "install", "http", "web", address, "--connect.url", node.upstream_url, *flags)
        assert done.returncode == 0, done
        return "insecure_skip_verify" in file.read_text()

    node, file, skip = piko.server(), machine.files / "agent-web.yaml", "--tls.insecure-skip-verify"
    first, second = (f"https://localhost:{free_port()}" for _ in range(2))
    assert skips(first, skip) and skips(f"{first}/")

    before, refused = file.read_text(), machine.piko("agent", "install", "http", "web", second)
    assert refused.stderr.endswith(f"repeat {skip}, or add --unset tls.insecure_skip_verify\n"), refused
    assert (refused.returncode, file.read_text()) == (1, before)
    assert skips(second, skip) and not skips(first, "--unset", "tls.insecure_skip_verify")
    assert skips(first, skip) and not skips(str(free_port()))
    assert skips(first, skip) and not skips(first, "--tls.root-cas", authority.roots)

    # The setting also applies to a health check.
    assert skips(str(free_port()), skip, "--health", f"{first}/health", "--unset", "tls.root_cas")
    assert f"repeat {skip}" in machine.piko("agent", "install", "http", "web", free_port()).stderr
