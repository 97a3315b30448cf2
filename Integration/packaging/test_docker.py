# SPDX-License-Identifier: MIT
# The first `docker compose up` of both Compose files, with Docker's own engine and a stand-in Dockerfile. The engine is
# that of Debian 13, in namespaces of its own without a network. It creates the containers, but does not start them.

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
SETTINGS = {"DOMAIN": "piko.example.com", "PIKO_EARLIER_KEYS": "/dev/null"}


@pytest.fixture(scope="module")
def docker():
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    subprocess.run([ROOT / "scripts/static/sysroot", architecture, DEBIAN, *PACKAGES], check=True)
    with tempfile.TemporaryDirectory() as name:  # short, for the sockets
        home = pathlib.Path(name)
        (home / "cli-plugins").symlink_to(DEBIAN / "usr/libexec/docker/cli-plugins")
        for program in ("sbin/dockerd", "sbin/docker-proxy", "bin/docker", "bin/containerd"):
            (home / program.partition("/")[2]).symlink_to(DEBIAN / "usr" / program)
        socket = f"unix://{home}/socket"
        settings = {"features": {"containerd-snapshotter": True}, "iptables": False, "bridge": "none"}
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


@pytest.mark.parametrize("file", ["compose.yaml", "production/compose.yaml"])
def test_the_first_build_succeeds_every_time(docker, tmp_path, file):
    folder = shutil.copytree(ROOT / "docker", tmp_path / "docker")
    (folder / "production/secrets").mkdir(exist_ok=True)
    (folder / "production/secrets/login_client_secret").touch()
    compose = ["compose", "-f", folder / file]
    for attempt in range(10):
        (folder / "Dockerfile").write_text(f"FROM scratch\nCOPY docker/Dockerfile /{attempt}\n")
        done = docker(*compose, "up", "--no-start", "node-1", "node-2", "node-3")
        assert done.returncode == 0, done.stderr
        assert docker("ps", "--all", "--format", "{{.Image}}").stdout.split() == ["localhost/piko"] * 3
        assert docker(*compose, "down").returncode == docker("image", "rm", "localhost/piko").returncode == 0
