# SPDX-License-Identifier: MIT
# Container images from this machine's programs, because the cluster reaches no registry. They have the names that the
# manual uses.

import hashlib
import io
import json
import pathlib
import platform
import re
import shutil
import subprocess
import tarfile

from harness.builds import previous_release
from harness.needs import PREVIOUS_VERSION
from harness.piko import ROOT, binary
from harness.real import postgres_tools

PAUSE = "registry.example.com/pause:1"
NGINX = """\
daemon off; pid /tmp/pid; events {}
http {
    access_log off;
    client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp; uwsgi_temp_path /tmp; scgi_temp_path /tmp;
    server { listen 8080; return 200 "hello\\n"; }
}
"""


class Image:
    def __init__(self, directory, names, user, entrypoint=(), env=()):
        self.names, self.user, self.entrypoint, self.env = names, user, entrypoint, env
        self.root = directory / re.sub(r"\W", "-", names[0])
        (self.root / "tmp").mkdir(parents=True)
        (self.root / "tmp").chmod(0o1777)

    def add(self, *programs):
        """Copies programs to /bin, and their shared libraries to where the loader finds them."""
        for program in programs:
            needed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
            # Traefik has no libraries but needs the loader, which ldd then does not list.
            needed += subprocess.run(["ldd", "/bin/true"], capture_output=True, text=True, check=True).stdout
            files = {f"bin/{str(program).rpartition('/')[2]}": program}
            for path in re.findall(r"(/\S+) \(0x", needed):
                files[path[1:] if "ld-linux" in path else f"usr/lib/{path.rpartition('/')[2]}"] = path
            for target, source in files.items():
                (self.root / target).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, self.root / target)
        return self

    def load(self, machines):
        """Imports the image in the format of `docker save`."""
        layer = subprocess.run(["tar", "-c", "-C", self.root, "."], capture_output=True, check=True).stdout
        config = {
            "architecture": "arm64" if platform.machine() == "aarch64" else "amd64", "os": "linux",
            "config": {"User": self.user, "Entrypoint": self.entrypoint, "Env": ["PATH=/bin", *self.env]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
        manifest = [{"Config": "config", "RepoTags": self.names, "Layers": ["layer"]}]
        files = {"layer": layer, "config": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
        archive = self.root.with_suffix(".tar")
        with tarfile.open(archive, "w") as tar:
            for name, content in files.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                tar.addfile(entry, io.BytesIO(content))
        for machine in machines:
            machine.run("ctr", "--namespace", "k8s.io", "images", "import", archive)
        archive.unlink()
        shutil.rmtree(self.root)


def load_all(directory, workers, roots, path):
    """`roots` replaces the CA bundle of piko's image. Traefik and Prometheus run on the first worker only."""

    def found(name):
        return shutil.which(name, path=path)

    # As process 1, a program ignores SIGTERM unless it has a handler.
    Image(directory, [PAUSE], "65535", ["catatonit", "-P"]).add(found("catatonit")).load(workers)

    version = re.search(r"appVersion: (.*)", (ROOT / "charts/piko/Chart.yaml").read_text())[1]
    for tag, program in ((version, binary()), (PREVIOUS_VERSION, pathlib.Path(previous_release()))):
        piko = Image(directory, [f"registry.example.com/piko:{tag}"], "65532:65532", ["/piko"])
        (piko.root / "tmp").rmdir()
        for folder in ("etc/ssl/certs", "var/lib/piko"):
            (piko.root / folder).mkdir(parents=True)
        shutil.chown(piko.root / "var/lib/piko", 65532, 65532)
        piko.add(program)  # a debug build needs libraries
        (piko.root / "bin" / program.name).rename(piko.root / "piko")
        shutil.copy(roots, piko.root / "etc/ssl/certs/ca-certificates.crt")
        (piko.root / "etc/passwd").write_text("piko:x:65532:65532::/:/piko\n")
        piko.load(workers)

    nginx = ["nginx", "-e", "stderr", "-c", "/nginx.conf"]
    web = Image(directory, ["docker.io/nginxinc/nginx-unprivileged:alpine"], "101", nginx)
    (web.root / "nginx.conf").write_text(NGINX)
    web.add(found("nginx")).load(workers)

    tools = Image(directory, ["docker.io/library/postgres:17", "registry.example.com/tools:1"], "999")
    tools.add(postgres_tools() / "psql", *map(found, ["sh", "curl", "catatonit"])).load(workers)

    for name in ("traefik", "prometheus"):
        Image(directory, [f"registry.example.com/{name}:1"], "65532", [name]).add(found(name)).load(workers[:1])
