# SPDX-License-Identifier: MIT
# docker/production as its page describes it. The reference deployment runs the same files without containers.

import re
import shutil
import subprocess
import sys

import pytest
from harness.guide import blocks, steps
from harness.piko import ROOT, binary
from harness.usage import eventually

pytestmark = [pytest.mark.plain("it has its own certificate"), pytest.mark.tokenless("it has its own tokens")]

DOMAIN = "piko.localhost"
PROJECT = "piko-production-test"
ARGUMENTS = [DOMAIN, "https://sso.localhost:9", "piko"]


@pytest.fixture
def folder(tmp_path):
    ignored = shutil.ignore_patterns("secrets", ".env")
    return shutil.copytree(ROOT / "docker/production", tmp_path / "production", ignore=ignored)


def init(folder, *arguments, secret="the client secret of the identity provider\n"):
    command = [folder / "init", *arguments]
    return subprocess.run(command, input=secret, capture_output=True, text=True, timeout=60, check=False)


def secrets(folder):
    return {file.name: file.read_text() for file in (folder / "secrets").iterdir()}


def test_init_creates_the_secrets_and_keeps_them(folder):
    assert init(folder, *ARGUMENTS).returncode == 0
    first = secrets(folder)
    assert set(first) == {"secret", "certificate.pem", "login_client_secret"}
    assert (folder / "secrets").stat().st_mode & 0o077 == 0
    with open(folder / ".env", "a") as file:
        file.write("PIKO_IMAGE=piko:mine\n")
    assert init(folder, DOMAIN, "https://other.localhost", "piko", secret="").returncode == 0
    assert secrets(folder) == first
    assert {"PIKO_IMAGE=piko:mine", "LOGIN_ISSUER=https://other.localhost"} < set((folder / ".env").read_text().split())


@pytest.mark.parametrize(
    ("arguments", "secret", "message"),
    [
        ([DOMAIN], "x", "expected DOMAIN ISSUER CLIENT-ID"),
        ([f"https://{DOMAIN}", *ARGUMENTS[1:]], "x", f"https://{DOMAIN}: expected a domain"),
        (ARGUMENTS, "", "expected the OIDC client secret"),
    ],
)
def test_init_names_a_mistake_and_writes_nothing(folder, arguments, secret, message):
    done = init(folder, *arguments, secret=secret)
    assert done.returncode == 1 and message in done.stderr and done.stderr.count("\n") == 1
    assert not (folder / ".env").exists() and not list(folder.glob("secrets/*"))


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_steps_of_the_page_serve_an_agent_and_keep_a_revocation(containers, image, folder, authority, service):
    def compose(*words):
        return containers.compose(PROJECT, folder / "compose.yaml", *words, env={"PIKO_IMAGE": image})

    def in_node(*words):
        return containers.run("podman", "exec", f"{PROJECT}_node-1_1", "/piko", *words)

    def is_ready(port):
        return subprocess.run(["curl", "-fs", "--max-time", "5", f"http://127.0.0.1:{port}/ready"], check=False).returncode == 0

    def revocations(port, token):
        return containers.run("curl", "-s", "--oauth2-bearer", token, f"http://127.0.0.1:{port}/revoked")

    identity = authority.identity(f"DNS:{DOMAIN},DNS:*.{DOMAIN}")
    shutil.copy(identity.cert, folder / "fullchain.pem")
    shutil.copy(identity.key, folder / "privkey.pem")
    commands = "".join(steps("compose")) + "curl https://my-app.piko.example.com/"
    for shown, local in {
        "docker/production": str(folder), "piko.example.com": DOMAIN, "https://sso.example.com": ARGUMENTS[1],
        "localhost:3000": service.addr, "CLIENT-ID": "piko <<< 'the client secret of the identity provider'",
        "docker compose": f"{sys.executable} -m podman_compose -p {PROJECT}", "piko agent": f"{binary()} agent",
    }.items():
        commands = commands.replace(shown, local)
    env = {"PIKO_IMAGE": image, "SSL_CERT_FILE": authority.roots, "CURL_CA_BUNDLE": authority.roots}
    haproxy = f"localhost/haproxy:{PROJECT}"  # test_compose.py creates and removes the original tag, in parallel
    file = folder / "compose.yaml"
    file.write_text(re.sub(r"\S+/haproxy:\d\S+", haproxy, file.read_text()))
    containers.pack(haproxy, "/usr/sbin/haproxy", command="haproxy -db -f /usr/local/etc/haproxy/haproxy.cfg")
    busybox = re.search(r"\S+/busybox:\S+", blocks("operations/backup", "Docker Compose")[0])[0]
    containers.pack(busybox, "/usr/bin/tar", command="tar")
    try:
        out = containers.run("bash", "-ec", f"trap 'kill -9 $(jobs -p)' EXIT\n{commands}", timeout=300, env=env)
        assert re.search(r'hello\{"error":"login required"', out), out
        in_node("server", "revoke", "lost-laptop")
        compose("down", "-t", "5")
        compose("up", "-d")
        eventually(lambda: all(is_ready(port) for port in (8002, 8012, 8022)), 60)
        assert "lost-laptop" in in_node("server", "revoke")

        backup, restore = blocks("operations/backup", "Docker Compose")
        loss = "docker compose down -t 5 --volumes; rm -r .env config secrets"
        script = f"exec </dev/null; cd {folder}\n{backup}{loss}\n{restore}".replace("piko-production_", f"{PROJECT}_")
        script = script.replace("docker compose", f"{sys.executable} -m podman_compose -p {PROJECT}")
        token = in_node("token", "admin")
        containers.run("bash", "-ec", script.replace("docker run", "podman run"), timeout=300, env=env)
        for port in (8002, 8012, 8022):
            eventually(lambda port=port: is_ready(port) and "lost-laptop" in revocations(port, token), 60)
    finally:
        compose("down", "-t", "5", "--volumes")
        containers.run("podman", "image", "rm", haproxy, busybox)
