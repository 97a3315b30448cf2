# SPDX-License-Identifier: MIT
# The container image: its size, what it needs to run, and that docker/Dockerfile builds it from source.

import json
import pathlib
import re
import shutil
import subprocess

import pytest

from harness.piko import ROOT, Piko, binary
from harness.usage import eventually
from peer.client import fetch

pytestmark = [
    pytest.mark.plain("the containers have no certificates"),
    pytest.mark.tokenless("the containers have no tokens"),
]

# As in the official Swift image.
PACKAGES = """binutils gcc git libc6-dev libcurl4-openssl-dev libedit-dev libncurses-dev libsqlite3-dev libstdc++-12-dev
libxml2-dev pkg-config tzdata uuid-dev""".split()
HARDENED = ["--read-only", "--cap-drop", "all", "--security-opt", "no-new-privileges", "--memory", "64m"]

# With the libraries of Debian 13 and the licence notices, 30.05 MB.
LARGEST = 31_000_000


class InContainers(Piko):
    """Starts Piko processes in containers that share the network of the test."""

    def __init__(self, containers, image, *arguments):
        super().__init__(*arguments)
        self.containers, self.image = containers, image

    def start(self, kind, name, command, **options):
        run = ["podman", "run", "--rm", "--timeout", "120", "--network", "host", *HARDENED, self.image]
        process = kind([*run, *command], self.directory, name, env=self.containers.env, **options)
        self.processes.append(process)
        return process


@pytest.fixture
def contained(containers, image, tmp_path, loops):
    piko = InContainers(containers, image, tmp_path, loops)
    try:
        yield piko
    finally:
        piko.stop()


def size(containers, image):
    return int(containers.run("podman", "image", "inspect", "--format", "{{.Size}}", image))


@pytest.mark.slow
def test_the_image_is_small(containers, image):
    assert size(containers, image) <= LARGEST


@pytest.mark.slow
def test_the_image_of_a_release_is_the_one_of_the_dockerfile(containers, image, tmp_path):
    def content(name):
        shown = json.loads(containers.run("podman", "image", "inspect", name))[0]
        config = {key: value for key, value in shown["Config"].items() if key != "Env"}  # buildah adds a PATH
        config["Labels"].pop("io.buildah.version", None)
        return config, shown["Architecture"], shown["Os"]

    containers.run("docker/image", tmp_path / "piko.tar", binary(), timeout=300)
    containers.run("podman", "load", "--input", tmp_path / "piko.tar")
    try:
        assert content("docker.io/library/piko") == content(image)
        assert containers.run("podman", "run", "--rm", *HARDENED, "docker.io/library/piko", "--version")
    finally:
        containers.run("podman", "image", "rm", "docker.io/library/piko")


@pytest.mark.slow
def test_containers_without_capabilities_serve_a_request(contained, service):
    node = contained.server()
    contained.agent("http", f"http://localhost:{node.upstream.rpartition(':')[2]}", "web", service.addr)
    contained.until(node, lambda: node.listeners("web") == 1)
    assert fetch(node.proxy, "web", host="web.localhost").status == 200


@pytest.mark.slow
def test_the_off_switch_of_the_manual_works_and_survives_a_new_container(containers, image, piko, service, tmp_path):
    page = (ROOT / "docs/security/customer-security-team.md").read_text()
    script = re.search(r"```sh\n(docker run .*?)```", page, re.DOTALL)[1].replace("\\\n", "")
    node = piko.server()
    name = f"piko-agent-{node.proxy.rpartition(':')[2]}"
    script = script.replace("piko-agent", name).replace(" piko agent start", f" --network host {image} agent start")
    start, disable = (f"cd {tmp_path}; {line}" for line in script.replace("docker ", "podman ").splitlines())
    (tmp_path / "acme.token").write_text("issued")
    (tmp_path / "agent.yaml").write_text(json.dumps({
        "connect": {"url": node.upstream_url, "token_file": "acme.token"},
        "listeners": [{"endpoint_id": "web", "addr": service.addr}]}))
    try:
        containers.run("sh", "-c", start)
        eventually(lambda: fetch(node.proxy, "web").status == 200)
        assert "applied by process 1" in containers.run("sh", "-c", disable)
        assert fetch(node.proxy, "web").status == 403

        containers.run("podman", "rm", "--force", name)
        eventually(lambda: not node.listeners("web"))
        containers.run("sh", "-c", start)
        eventually(lambda: node.listeners("web"))
        assert b"disabled by its owner" in fetch(node.proxy, "web").body
    finally:
        containers.run("podman", "rm", "--force", "--ignore", name)
        containers.run("podman", "volume", "rm", "--force", name)


@pytest.fixture
def swift(containers):
    """Stands in for the official Swift image. Returns its name and the directories to mount: the toolchain of this
    machine, and local copies of repositories if git is configured to use them."""
    toolchain = pathlib.Path(shutil.which("swift")).resolve().parents[2]
    container = containers.run("buildah", "from", "scratch")
    root = containers.run("buildah", "mount", container)
    containers.run("debootstrap", "--variant=minbase", f"--include={','.join(PACKAGES)}", "bookworm", root, timeout=900)
    # The official image has its toolchain in /usr, where a mount would hide the stand-in's own files.
    inside = pathlib.Path("/opt/swift") if toolchain == pathlib.Path("/") else toolchain
    mounts = {str(toolchain / "usr"): str(inside / "usr")}
    command = ["git", "config", "--get-regexp", r"^url\..*\.insteadof$"]
    rewrites = subprocess.run(command, capture_output=True, text=True).stdout.splitlines()
    for key, _, value in (line.partition(" ") for line in rewrites):
        containers.run("git", "config", "--file", f"{root}/etc/gitconfig", "--add", key, value)
        copies = key.removeprefix("url.").removesuffix(".insteadof").rstrip("/")
        mounts[copies] = copies
    containers.run("buildah", "config", "--env", f"PATH=/usr/sbin:/usr/bin:/sbin:/bin:{inside}/usr/bin", container)
    containers.run("buildah", "commit", "--rm", container, "localhost/swift", timeout=300)
    yield "localhost/swift", [f"--volume={source}:{target}:ro" for source, target in mounts.items()]
    containers.run("podman", "image", "rm", "--ignore", "localhost/swift", "localhost/piko:source")


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.builds
@pytest.mark.timeout(3600)
def test_the_dockerfile_builds_the_image_from_source(containers, swift):
    base, mounts = swift
    containers.run("buildah", "build", *mounts, "--build-arg", f"BASE={base}", "-f", "docker/Dockerfile",
                   "-t", "localhost/piko:source", ".", timeout=3000)
    assert containers.run("podman", "run", "--rm", *HARDENED, "localhost/piko:source", "--version")
    assert size(containers, "localhost/piko:source") <= LARGEST
