# SPDX-License-Identifier: MIT
# `docker load` of a release's image, and the first `docker compose up` of both Compose files with a stand-in Dockerfile.
# The engine is that of Debian 13, in namespaces of its own without a network. It creates containers, but starts none.

import fcntl
import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from harness.piko import ROOT
from harness.usage import eventually

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.plain("piko does not run"),
    pytest.mark.tokenless("piko does not run"),
]
DEBIAN = ROOT / ".build/docker"
PACKAGES = ["docker.io", "docker-cli", "docker-buildx", "docker-compose"]
SETTINGS = {"DOMAIN": "piko.example.com"}
STORES = {
    "containerd": {"features": {"containerd-snapshotter": True}},
    "classic": {"features": {"containerd-snapshotter": False}, "storage-driver": "vfs"},
}


@pytest.fixture(scope="module")
def architecture():
    """Unpacks the engine for this machine's processor."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    DEBIAN.parent.mkdir(exist_ok=True)
    with DEBIAN.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may be unpacking it
        subprocess.run([ROOT / "scripts/static/sysroot", architecture, DEBIAN, *PACKAGES], check=True)
    return architecture


@pytest.fixture
def docker(architecture, store):
    with tempfile.TemporaryDirectory() as name:  # short, for the sockets
        home = pathlib.Path(name)
        (home / "cli-plugins").symlink_to(DEBIAN / "usr/libexec/docker/cli-plugins")
        for program in ("sbin/dockerd", "sbin/docker-proxy", "bin/docker", "bin/containerd"):
            (home / program.partition("/")[2]).symlink_to(DEBIAN / "usr" / program)
        socket = f"unix://{home}/socket"
        settings = STORES[store] | {"iptables": False, "bridge": "none"}
        (home / "daemon.json").write_text(json.dumps(settings | {"hosts": [socket], "data-root": f"{home}/data"}))
        env = {"PATH": f"{home}:{os.environ['PATH']}", "DOCKER_HOST": socket, "DOCKER_CONFIG": name, **SETTINGS}

        def run(*words):
            return subprocess.run(["docker", *words], env=env, capture_output=True, text=True, timeout=120, check=False)

        start = f"mount -t tmpfs none /run && exec dockerd --config-file {home}/daemon.json --log-level warn"
        with subprocess.Popen(["unshare", "-nmp", "--kill-child", "--mount-proc", "sh", "-c", start], env=env) as engine:
            try:
                eventually(lambda: run("version").returncode == 0, 60, "the engine")
                yield run
            finally:
                engine.kill()


def image_archive(folder, *processors):
    """In place of piko, each image has an object file for its processor."""
    (folder / "bin").mkdir()
    (folder / "share/doc/piko").mkdir(parents=True)
    (folder / "share/doc/piko/copyright").touch()
    programs = [folder / "bin" / processor for processor in processors]
    for program in programs:
        subprocess.run(["clang", f"--target={program.name}-linux-gnu", "-xc", "-c", os.devnull, "-o", program], check=True)
    subprocess.run([ROOT / "docker/image", folder / "image.tar", *programs], check=True)
    return folder / "image.tar"


@pytest.mark.parametrize("store", STORES)
def test_docker_loads_the_image_of_each_processor(docker, architecture, store, tmp_path):
    done = docker("load", "--input", image_archive(tmp_path, "amd64", "arm64"))
    assert done.returncode == 0, done.stderr
    tags = {"latest": "amd64", "amd64": "amd64", "arm64": "arm64"} if store == "classic" else {"latest": architecture}
    assert set(docker("images", "--format", "{{.Tag}}", "piko").stdout.split()) == set(tags)
    for tag, processor in tags.items():
        assert docker("inspect", "--format", "{{.Architecture}}", f"piko:{tag}").stdout.strip() == processor


@pytest.mark.parametrize("first, second", [("amd64", "arm64"), ("arm64", "amd64")])
def test_podman_ignores_the_tags_for_the_classic_store(containers, tmp_path, first, second):
    with tempfile.TemporaryDirectory() as home:  # podman limits the length of --runroot
        podman = ["podman", "--root", f"{home}/root", "--runroot", f"{home}/run"]
        containers.run(*podman, "load", "--input", image_archive(tmp_path, first, second))
        native = containers.run(*podman, "info", "--format", "{{.Host.Arch}}")
        assert containers.run(*podman, "inspect", "--format", "{{.Architecture}}", "piko") == native


@pytest.mark.parametrize("store", ["containerd"])
@pytest.mark.parametrize("file", ["compose.yaml", "production/compose.yaml"])
def test_the_first_build_succeeds_every_time(docker, tmp_path, file):
    folder = shutil.copytree(ROOT / "docker", tmp_path / "docker")
    (folder / "production/secrets").mkdir(exist_ok=True)
    for name in ("secret", "login_client_secret"):
        (folder / "production/secrets" / name).touch()
    compose = ["compose", "-f", folder / file]
    for attempt in range(10):
        (folder / "Dockerfile").write_text(f"FROM scratch\nCOPY docker/Dockerfile /{attempt}\n")
        done = docker(*compose, "up", "--no-start", "node-1", "node-2", "node-3")
        assert done.returncode == 0, done.stderr
        assert docker("ps", "--all", "--format", "{{.Image}}").stdout.split() == ["localhost/piko"] * 3
        assert docker(*compose, "down").returncode == docker("image", "rm", "localhost/piko").returncode == 0
