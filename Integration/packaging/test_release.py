# SPDX-License-Identifier: MIT
# The release workflow as an ordinary user, with the real skopeo, helm, gh, sudo and apt. A registry and a mock of
# GitHub's API listen on the loopback of an overlay. The steps that need Docker are replaced: scripts/dist packs the
# program under test instead.

import concurrent.futures
import contextlib
import http.server
import json
import os
import pathlib
import platform
import re
import shutil
import subprocess
import tarfile
import threading
import urllib.parse

import pytest
from cluster.place import enter
from harness.needs import require
from harness.overlay import PATH, Overlay
from harness.piko import ROOT, binary
from harness.process import Process
from harness.real import owned, plain_user
from harness.usage import eventually
from harness.workflow import TEXT, Workflow

pytestmark = [pytest.mark.plain("the demo has no TLS"), pytest.mark.tokenless("the demo has no tokens")]
ARCH = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
HOME, REGISTRY = "/run/runner", "localhost:5000"
# The user `ann` with the password `token`.
HTPASSWD = "ann:$2b$04$hZgid3b5KXAeTjxZDQhwp.YuMNETXFCSCvCG8E5ez1DcMHnBBgDNK"
RUNNER = f"""
useradd --create-home --home-dir {HOME} runner
echo 'runner ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/runner
echo "127.0.0.1 localhost api.github.localhost $(hostname)" >/run/hosts; mount --bind /run/hosts /etc/hosts
install -m 644 "$1" {HOME}/roots.pem
install "$2" /run/helm; mv /run/helm /usr/local/bin
"""
# What `make dist-program` leaves, with this machine's libraries as the sysroot.
DIST = f"""
built=.build/{ARCH}
mkdir -p $built/sysroot/source; ln -s /usr $built/sysroot; cp "$0" $built/piko; tar -cf $built/link.tar LICENSE
dpkg-query -W -f '${{Package}} ${{source:Package}} ${{source:Version}}\\n' >$built/sysroot/packages
scripts/dist dist
rm -r .build .venv; chmod 644 dist/*
"""


@pytest.mark.require("skopeo", "llvm-objcopy")
def test_an_ordinary_user_and_root_can_copy_the_image_for_both_processors():
    user = plain_user("nobody")
    directory = owned(user)
    try:
        (directory / "share/doc/piko").mkdir(parents=True)
        (directory / "share/doc/piko/copyright").write_text("notices")
        (directory / "bin").mkdir()
        program = pathlib.Path(shutil.which("true")).read_bytes()
        for name, machine in (("amd64", 62), ("arm64", 183)):
            (directory / "bin" / name).write_bytes(program[:18] + machine.to_bytes(2, "little") + program[20:])
        subprocess.run([ROOT / "docker/image", "image.tar", "bin/amd64", "bin/arm64"], cwd=directory, check=True)
        (directory / "image.tar").chmod(0o644)

        env = {"HOME": str(directory), "XDG_RUNTIME_DIR": str(directory)}
        for name, account in (("user", user), ("own", None)):
            command = ["skopeo", "copy", "--all", "oci-archive:image.tar", f"dir:{name}"]
            skopeo = Process(command, directory, name, user=account, env=env, cwd=directory)
            assert skopeo.wait(60) == 0, skopeo.log
            manifests = json.loads((directory / name / "manifest.json").read_text())["manifests"]
            assert [manifest["platform"]["architecture"] for manifest in manifests] == ["amd64", "arm64"]
    finally:
        shutil.rmtree(directory)


class GitHub(http.server.BaseHTTPRequestHandler):
    """The calls of `gh release create`. The server has the `release` and its `assets`."""

    def do_POST(self):
        url = urllib.parse.urlsplit(self.path)
        body = self.rfile.read(int(self.headers["content-length"]))
        base = "http://api.github.localhost/repos/Vendor/Piko/releases/1"
        response = {"id": 1, "url": base, "upload_url": f"{base}/assets{{?name,label}}", "html_url": base}
        if url.path == "/graphql":
            response = {"data": {"repository": {"ref": {"id": "tag"}}}}
        elif url.path.endswith("/assets"):
            self.server.assets[urllib.parse.parse_qs(url.query)["name"][0]] = body
        else:
            self.server.release |= json.loads(body)

        text = json.dumps(response).encode()
        self.send_response(200 if self.headers["authorization"] == "token token" else 401)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_PATCH = do_POST

    def do_HEAD(self):
        self.send_error(404)  # the release does not exist yet


class Runner:
    def __init__(self, directory, authority, stack):
        self.directory, self.identity, self.stack = directory, authority.identity("DNS:localhost"), stack
        self.machine = Overlay(directory)
        stack.callback(self.machine.kill)
        self.machine.sh(RUNNER, authority.roots, shutil.which("helm"))
        self.checkout = self.machine.path(f"{HOME}/piko")
        self.registry = None

    def check_out(self, version):
        """The sources at the tag, and the artifact of the jobs that build."""
        source = self.directory / "piko"
        shutil.copytree(ROOT, source, symlinks=True, ignore=shutil.ignore_patterns(".git", ".build*", ".venv"))
        (source / ".venv").symlink_to(ROOT / ".venv")
        subprocess.run(["sh", "-ec", DIST, binary()], cwd=source, check=True)

        changelog = source / "CHANGELOG.md"
        dated = re.sub(rf"^(## {version}) .*", r"\1 - 2030-01-01", changelog.read_text(), flags=re.MULTILINE)
        changelog.write_text(dated)
        self.machine.sh(f'cp -r "$1" {HOME}; touch {HOME}/piko/output; chown -R runner: {HOME}', source)
        self.shell("git init --quiet; git remote add origin http://github.localhost/Vendor/Piko", {})

    def start_registry(self, is_public):
        if self.registry:
            self.registry.kill()
        (self.directory / "htpasswd").write_text(HTPASSWD)
        settings = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": str(self.directory / "registry")}},
            "http": {"addr": REGISTRY, "tls": {"certificate": str(self.identity.cert), "key": str(self.identity.key)}},
        }
        if not is_public:
            settings["auth"] = {"htpasswd": {"realm": "test", "path": str(self.directory / "htpasswd")}}
        (self.directory / "registry.yaml").write_text(json.dumps(settings))

        command = [*self.machine.enter, "docker-registry", "serve", self.directory / "registry.yaml"]
        self.registry = Process(command, self.directory, "registry")
        self.stack.callback(self.registry.kill)
        eventually(lambda: "listening on" in self.registry.log)

    def start_github(self):
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            thread.submit(enter, f"/proc/{self.machine.pid}/ns/net").result()
            github = thread.submit(http.server.ThreadingHTTPServer, ("127.0.0.1", 80), GitHub).result()
        github.release, github.assets = {}, {}
        threading.Thread(target=github.serve_forever).start()
        self.stack.callback(github.server_close)
        self.stack.callback(github.shutdown)
        return github

    def shell(self, script, env):
        if script.startswith(".devcontainer/run "):
            return None
        [host] = re.findall(r"image=([\w.]+)/", TEXT)
        env = env | {"HOME": HOME, "PATH": PATH, "XDG_RUNTIME_DIR": HOME, "SSL_CERT_FILE": f"{HOME}/roots.pem",
                     "GH_HOST": "github.localhost"}
        user = ["setpriv", "--reuid", "runner", "--regid", "runner", "--clear-groups"]
        command = [*self.machine.enter, *user, "env", "-i", f"--chdir={HOME}/piko", *map("=".join, env.items()),
                   "bash", "-ec", script.replace(host, REGISTRY)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, timeout=200, check=False)
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout


@pytest.fixture
def runner(tmp_path, authority):
    require("namespaces", "skopeo", "docker-registry", "gh", "sudo", "helm", "nfpm", "/usr/bin/python3")
    with contextlib.ExitStack() as stack:
        yield Runner(tmp_path, authority, stack)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_tag_publishes_the_image_and_the_files(runner):
    version = subprocess.check_output([binary(), "--version"], text=True).split()[-1]
    runner.check_out(version)
    runner.start_registry(is_public=False)
    github = runner.start_github()

    with pytest.raises(AssertionError, match="(?m)^ *::error::PikoVersion.swift has another version"):
        Workflow(runner.shell, runner.checkout / "output", "push", "v99.0.0", has_key=True).run("amd64")
    workflow = Workflow(runner.shell, runner.checkout / "output", "push", f"v{version}", has_key=True)
    for job in ("amd64", "arm64", "try", "publish"):
        workflow.run(job)

    assert (github.release["tag_name"], github.release["draft"]) == (f"v{version}", False)
    [_, heading] = re.findall(r"^## .*", github.release["body"], re.MULTILINE)
    assert version in heading
    assert github.assets == {file.name: file.read_bytes() for file in (runner.checkout / "dist").iterdir()}
    assert {"SHA256SUMS.sig", f"piko-{version}.tgz", f"piko_{version}_linux_{ARCH}.deb"} <= set(github.assets)

    with pytest.raises(AssertionError, match=r"(?m)^ *::error::The anonymous pull"):
        workflow.run("pull")
    runner.start_registry(is_public=True)
    workflow.run("pull")
    largest = max((runner.checkout / "pulled").iterdir(), key=os.path.getsize)
    with tarfile.open(largest) as layer:
        assert layer.extractfile("piko").read() == runner.machine.path("/usr/bin/piko").read_bytes()
