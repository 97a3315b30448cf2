# SPDX-License-Identifier: MIT
# Containers for the tests: podman without a registry, and the image with the program under test.

import fcntl
import os
import pathlib
import re
import subprocess
import sys
import uuid

import pytest

from harness.needs import require
from harness.piko import ROOT, binary

# runc works with cgroups of both versions. Some machines allow fewer files and processes than podman asks for.
CONFIG = """
[containers]
default_ulimits = ["nofile=10000:10000", "nproc=1000:1000"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
"""
LOCK = pathlib.Path("/tmp/piko-integration-image")


class Containers:
    """Runs podman, buildah and podman-compose. `env` is what they need to find the images of the tests."""

    def __init__(self, directory):
        config = directory / "containers.conf"
        config.write_text(CONFIG)
        self.env = {"CONTAINERS_CONF": str(config), "STORAGE_DRIVER": "vfs", "BUILDAH_ISOLATION": "chroot"}

    def run(self, *command, timeout=60, env=None):
        """Runs a command until it ends, and returns its standard output."""
        done = subprocess.run([str(part) for part in command], env={**os.environ, **self.env, **(env or {})}, cwd=ROOT,
                              capture_output=True, text=True, timeout=timeout)
        assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
        return done.stdout.strip()

    def compose(self, project, file, *command, env):
        program = (sys.executable, "-m", "podman_compose")
        return self.run(*program, "-p", project, "-f", file, *command, timeout=200, env=env)

    def pack(self, tag, *programs, command):
        """Makes an image from programs of this machine and the libraries that they load."""
        container = self.run("buildah", "from", "scratch")
        for program in programs:
            libraries = subprocess.run(["ldd", program], capture_output=True, text=True).stdout
            for file in (program, *re.findall(r"(/\S+) \(", libraries)):
                self.run("buildah", "copy", container, pathlib.Path(file).resolve(), file)
        self.run("buildah", "config", "--env", "PATH=/usr/sbin:/usr/bin", "--cmd", command, container)
        self.run("buildah", "commit", "--rm", container, tag)


@pytest.fixture(scope="session")
def containers(tmp_path_factory):
    require("namespaces", "podman", "buildah")
    return Containers(tmp_path_factory.mktemp("containers"))


@pytest.fixture(scope="session")
def image(containers):
    """The name of the image with the program under test, in podman's storage for the driver vfs."""
    run = os.environ.get("PYTEST_XDIST_TESTRUNUID", str(uuid.uuid4()))
    with open(LOCK, "a+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        lock.seek(0)
        if lock.read() != run:  # the first worker of this test run
            containers.run("docker/pack", "localhost/piko:test", binary(), env={"BUILD": "buildah build"})
            earlier = "label=org.opencontainers.image.title=piko"
            containers.run("podman", "image", "prune", "--force", "--filter", earlier)
            lock.truncate(0)
            lock.write(run)
    return "localhost/piko:test"
