# SPDX-License-Identifier: MIT
# Starts the files of docker/ingress in front of some nodes. Only names, addresses and certificates are replaced. Piko's
# own host name is localhost, so that agents and forwards can resolve it. `http2` applies the manual's advice for gRPC.

import pathlib
import re
import shutil
import subprocess

from .needs import require
from .piko import ROOT, listening
from .process import Process
from .usage import eventually

FOLDER = ROOT / "docker/ingress"


def start(directory, name, port, nodes, changes, command, env=None):
    text = (FOLDER / name).read_text()
    for old, new in {"piko.example.com": "localhost", **changes}.items():
        assert old in text, f"{name} has no {old!r}"
        text = text.replace(old, str(new))

    def for_each_node(found):
        addresses = [node.proxy if found[1].endswith("8000") else node.upstream for node in nodes]
        return "".join(found[0].replace(found[1], addr).replace("node-1", addr) for addr in addresses)

    entry = r" \S*(127.0.0.1:800[01])\b" if name == "Caddyfile" else r".*(127.0.0.1:800[01])\b.*\n"
    (directory / name).write_text(re.sub(entry, for_each_node, text))
    process = Process([*command, directory / name], directory, name, env=env)
    eventually(lambda: listening(f"127.0.0.1:{port}") or not process.running, what=f"{name} listens")
    assert process.running, process.log
    return process


def advised(setting):
    assert f"`{setting}`" in (ROOT / "docs/operations/load-balancers.md").read_text()
    return setting


def apply_nginx_sysctls(namespace):
    for line in re.findall(r"^# +(sysctl .*)", (FOLDER / "nginx.conf").read_text(), re.MULTILINE):
        subprocess.run(["ip", "netns", "exec", namespace, *line.split()], check=True, capture_output=True)


def nginx(directory, port, identity, *nodes):
    require("nginx")
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    own = "access_log off;" + "".join(f" {kind}_temp_path {directory}/{kind};" for kind in kinds)
    changes = {"/etc/nginx/piko.pem": identity.cert, "/etc/nginx/piko.key": identity.key,
               "listen 443": f"listen 127.0.0.1:{port}", "http {": f"http {{ {own}"}
    settings = f"daemon off; pid {directory}/pid;"
    command = ["nginx", "-p", directory, "-e", directory / "error.log", "-g", settings, "-c"]
    return start(directory, "nginx.conf", port, nodes, changes, command)


def haproxy(directory, port, identity, *nodes, http2=False, program=("haproxy",), domain="localhost"):
    require(str(program[-1]))
    bundle = directory / "bundle.pem"
    bundle.write_text("".join(pathlib.Path(part).read_text() for part in (identity.cert, identity.key)))
    changes = {"/etc/haproxy/piko.pem": bundle, "bind :443": f"bind 127.0.0.1:{port}",
               "port 8002": f"port {nodes[0].admin.rpartition(':')[2]}", "piko.example.com": domain}
    if http2:
        changes[":8000"] = f":8000 {advised('proto h2 check-proto h1')}"
    return start(directory, "haproxy.cfg", port, nodes, changes, [*program, "-db", "-f"])


def haproxy_http2(*arguments):
    return haproxy(*arguments, http2=True)


def caddy(directory, port, identity, *nodes, http2=False):
    require("caddy")
    changes = {"/etc/caddy/piko.pem": identity.cert, "/etc/caddy/piko.key": identity.key,
               "# SPDX": "{\n\tadmin off\n\tauto_https off\n\tdefault_bind 127.0.0.1\n}\n# SPDX",
               "localhost, *.localhost": f"localhost:{port}, *.localhost:{port}"}
    if http2:
        changes["127.0.0.1:8000"] = f"{advised('h2c://')}127.0.0.1:8000"
    home = {"XDG_DATA_HOME": str(directory), "XDG_CONFIG_HOME": str(directory)}
    return start(directory, "Caddyfile", port, nodes, changes, ["caddy", "run", "--config"], home)


def traefik(directory, port, identity, *nodes, http2=False):
    program = shutil.which("traefik") or str(ROOT / ".venv/traefik/bin/traefik")
    require(program)
    changes = {"/etc/traefik/piko.pem": identity.cert, "/etc/traefik/piko.key": identity.key,
               r"piko\.example\.com": "localhost"}
    if http2:
        changes["http://127.0.0.1:8000"] = f"{advised('h2c://')}127.0.0.1:8000"
    flags = re.findall(r"--entryPoints\S+", (FOLDER / "traefik.yaml").read_text().replace(":443", f"127.0.0.1:{port}"))
    command = [program, "--global.checkNewVersion=false", *flags, "--providers.file.filename"]
    process = start(directory, "traefik.yaml", port, nodes, changes, command)

    # Traefik listens before it has read its routes.
    probe = ["curl", "-fsk", "--noproxy", "*", f"https://localhost:{port}/_piko/ready"]
    eventually(lambda: subprocess.run(probe, check=False).returncode == 0, what="Traefik has its routes")
    return process
