# SPDX-License-Identifier: MIT
# Real reverse proxies in front of one address. They serve HTTP/1.1 and HTTP/2 with TLS, and stream bodies.

import json
import pathlib
import shutil
import signal

from .needs import require
from .piko import ROOT, listening
from .ports import free_port
from .process import Process
from .usage import eventually

HAPROXY = """
global
  maxconn 200
defaults
  mode http
  timeout connect 10s
  timeout client 60s
  timeout server 60s
listen front
  bind {addr} ssl crt {folder}/both.pem alpn h2,http/1.1
  server node {backend} proto {proto}
"""

NGINX = """
daemon off; master_process off; pid {folder}/nginx.pid; events {{}}
http {{
  access_log off; proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  server {{
    listen {addr} ssl http2; ssl_certificate {folder}/both.pem; ssl_certificate_key {folder}/both.pem;
    location / {{ proxy_pass http://{backend}; }}
  }}
}}
"""


def haproxy3():
    """The command for Debian 13's HAProxy, which `scripts/install-deps apps` unpacks with its libraries."""
    root = ROOT / ".venv/haproxy"
    require(str(root / "usr/sbin/haproxy"))
    [loader] = root.glob("usr/lib/*-linux-gnu/ld-linux-*")
    return [loader, "--library-path", loader.parent, root / "usr/sbin/haproxy"]


class Ingress(Process):
    """`kind`: haproxy, haproxy3, nginx or traefik. With the suffix -h2, it uses HTTP/2 towards the backend."""

    def __init__(self, kind, folder, identity, backend):
        self.addr = f"127.0.0.1:{free_port()}"
        program, _, proto = kind.partition("-")
        folder = folder / kind
        folder.mkdir()
        (folder / "both.pem").write_text("".join(pathlib.Path(file).read_text() for file in (identity.cert, identity.key)))
        config = folder / "config.yaml"
        values = {"addr": self.addr, "folder": folder, "backend": backend, "proto": proto or "h1"}

        if program.startswith("haproxy"):
            config.write_text(HAPROXY.format(**values))
            command = [*(haproxy3() if program == "haproxy3" else [program]), "-db", "-f", config]
        elif program == "nginx":
            config.write_text(NGINX.format(**values))
            command = ["nginx", "-p", folder, "-c", config, "-e", "stderr"]
        else:
            servers = [{"url": f"{'h2c' if proto else 'http'}://{backend}"}]
            config.write_text(json.dumps({
                "http": {"routers": {"all": {"rule": "PathPrefix(`/`)", "service": "node", "tls": {}}},
                         "services": {"node": {"loadBalancer": {"servers": servers}}}},
                "tls": {"stores": {"default": {"defaultCertificate": {"certFile": identity.cert, "keyFile": identity.key}}}},
            }))
            command = [shutil.which("traefik") or ROOT / ".venv/traefik/bin/traefik", "--global.checkNewVersion=false",
                       f"--entryPoints.front.address={self.addr}", f"--providers.file.filename={config}"]

        super().__init__(command, folder, kind)
        eventually(lambda: listening(self.addr), what=f"{kind}: {self.log}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end(signal.SIGKILL)
