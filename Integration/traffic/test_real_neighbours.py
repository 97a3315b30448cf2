# SPDX-License-Identifier: MIT
# The real programs of test_apps.py and test_neighbours.py, behind piko and in front of it.
# `scripts/install-deps apps` installs them.

import hashlib
import io
import json
import socket
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness.certificates import Authority
from harness.dns import with_hosts
from harness.piko import Piko, listening
from harness.ports import free_port
from harness.process import Process
from harness.real import Nginx
from harness.tokens import SECRET, endpoints
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service

pytestmark = [pytest.mark.long, pytest.mark.timeout(120)]
Start = Callable[..., None]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts a program and waits for its port."""
    started = []

    def run(*command: object, port: int) -> None:
        process = Process(command, tmp_path, f"program-{len(started)}", cwd=tmp_path, env={"HOME": str(tmp_path)})
        started.append(process)
        eventually(lambda: listening(f"127.0.0.1:{port}"), 30, f"{command[0]}: {process.log[-2000:]}")

    yield run
    for process in started:
        process.end(15)


def test_nginx_sends_to_a_directory_inside_the_tunnel(piko: Piko, files: Nginx) -> None:
    (files.www / "docs").mkdir()
    (files.www / "docs/index.html").write_text("the docs")
    server = piko.server()
    piko.agent("http", server, "web", files.addr)
    port = server.proxy.rsplit(":", 1)[1]
    url = f"http://web.example.com:{port}/docs"
    command = ["curl", "-sSL", "--resolve", f"web.example.com:{port}:127.0.0.1", "-w", " %{url_effective}", url]
    assert subprocess.check_output(command, text=True, timeout=30) == f"the docs {url}/"


def test_browsers_do_not_hear_of_the_http3_port_of_caddy(
    piko: Piko, start: Start, authority: Authority, tmp_path: Path
) -> None:
    port, identity = free_port(), authority.identity()
    (tmp_path / "Caddyfile").write_text(
        "{\n admin off\n auto_https disable_redirects\n}\n"
        f"https://localhost:{port} {{\n tls {identity.cert} {identity.key}\n respond hello\n}}\n")
    start("caddy", "run", "--config", tmp_path / "Caddyfile", port=port)
    server = piko.server()
    piko.agent("http", server, "web", f"https://localhost:{port}", "--host-header", "rewrite",
               env={"SSL_CERT_FILE": authority.roots})
    url = f"https://localhost:{port}/"
    direct = subprocess.check_output(["curl", "-sSi", "--cacert", authority.roots, url], text=True, timeout=30)
    assert "alt-svc: h3=" in direct.lower()
    answer = fetch(server.proxy, "web")
    assert (answer.body, answer.head.get("Alt-Svc")) == (b"hello", None)


@pytest.mark.insecure
def test_nginx_passes_tcp_on_and_names_the_client(piko: Piko, service: Service, start: Start, tmp_path: Path) -> None:
    config, port = tmp_path / "server.yaml", free_port()
    config.write_text(
        "access: [{endpoints: ['*'], allow: [everyone], networks: [127.0.0.7]}]\n"
        "proxy: {trusted_proxies: [127.0.0.2], proxy_protocol: true}\n")
    server = piko.server("--config.path", config)
    piko.agent("http", server, "web", service.addr)
    (tmp_path / "stream.conf").write_text(
        "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\n"
        f"daemon off; pid {tmp_path}/nginx.pid; events {{}}\n"
        f"stream {{ server {{ listen 127.0.0.1:{port}; proxy_pass {server.proxy}; proxy_bind 127.0.0.2;"
        " proxy_protocol on; } }\n")
    start("nginx", "-c", tmp_path / "stream.conf", "-e", tmp_path / "error.log", port=port)
    for source, status in (("127.0.0.7", 200), ("127.0.0.8", 403)):
        with Client(f"127.0.0.1:{port}", source=source) as client:
            assert client.request("web").response().status == status
    assert service.request().head.get("X-Forwarded-For") == b"127.0.0.7"


HAPROXY = """
global
  stats socket {dir}/admin.sock level admin
defaults
  timeout connect 5s
  timeout client 20s
  timeout server 20s
  default-server send-proxy-v2 check inter 20ms rise 20
  source 127.0.0.2
listen web
  bind 127.0.0.1:{web}
  server web {proxy}
listen plain
  bind 127.0.0.1:{plain}
  server plain {proxy} port {proxy_port}
listen db
  bind 127.0.0.1:{db}
  server db 127.0.0.1:{tcp}
listen plain_db
  bind 127.0.0.1:{plain_db}
  server plain_db 127.0.0.1:{tcp} port {tcp}
"""


@pytest.mark.insecure
def test_haproxy_names_the_client_and_its_checks_leave_no_line_in_the_log(
    piko: Piko, service: Service, start: Start, tmp_path: Path
) -> None:
    def command(text: str) -> str:
        with socket.socket(socket.AF_UNIX) as admin:
            admin.connect(str(tmp_path / "admin.sock"))
            admin.sendall(f"{text}\n".encode())
            return admin.makefile().read()

    tcp, names = free_port(), ("web", "plain", "db", "plain_db")
    config = tmp_path / "server.yaml"
    config.write_text(
        f"ports: [{{addr: '127.0.0.1:{tcp}', endpoint_id: db, proxy_protocol: true}}]\n"
        "proxy: {trusted_proxies: [127.0.0.2], proxy_protocol: true}\n")
    server = piko.server("--config.path", config)
    piko.agent("http", server, "web", service.addr)
    startup = len(server.lines())
    ports = {name: free_port() for name in names}
    (tmp_path / "haproxy.cfg").write_text(HAPROXY.format(
        dir=tmp_path, proxy=server.proxy, proxy_port=server.proxy.rsplit(":", 1)[1], tcp=tcp, **ports))
    start("haproxy", "-db", "-f", tmp_path / "haproxy.cfg", port=ports["web"])
    with Client(f"127.0.0.1:{ports['web']}", source="127.0.0.7") as client:
        assert client.request("web").response().status == 200
    assert service.request().head.get("X-Forwarded-For") == b"127.0.0.7"
    for name in names:
        command(f"set server {name}/{name} health down")
    assert command("show stat").count("DOWN") >= len(names)
    eventually(lambda: "DOWN" not in command("show stat"), 30, "20 good checks of each port")
    server.stop()
    lines = [line for line in server.lines()[startup:] if line["subsystem"] == "proxy.access" or line["level"] != "info"]
    assert [line["request"]["status"] for line in lines] == [200], lines


def image(path: Path) -> None:
    """Writes an image with one file, in the format of `docker save`."""
    def add(archive: tarfile.TarFile, name: str, data: bytes) -> None:
        entry = tarfile.TarInfo(name)
        entry.size = len(data)
        archive.addfile(entry, io.BytesIO(data))

    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        add(archive, "hello", b"hello")
    digest = hashlib.sha256(layer.getvalue()).hexdigest()
    config = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}}
    with tarfile.open(path, "w") as archive:
        add(archive, "layer.tar", layer.getvalue())
        add(archive, "config.json", json.dumps(config).encode())
        add(archive, "manifest.json", json.dumps([{"Config": "config.json", "Layers": ["layer.tar"]}]).encode())


@pytest.mark.parametrize("flags", [[], ["--host-header", "rewrite"]], ids=["plain", "rewrite"])
def test_skopeo_logs_in_at_a_registry_with_a_token(
    piko: Piko, start: Start, tmp_path: Path, flags: list[str]
) -> None:
    def skopeo(*arguments: object) -> str:
        command = [*named, "skopeo", "--insecure-policy", *map(str, arguments)]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
        return done.stdout if done.returncode == 0 else f"{done.returncode}: {done.stderr}"

    port = free_port()
    (tmp_path / "registry.yaml").write_text(
        f"{{version: 0.1, http: {{addr: '127.0.0.1:{port}'}}, storage: {{filesystem: {{rootdirectory: {tmp_path}}}}}}}")
    start("docker-registry", "serve", tmp_path / "registry.yaml", port=port)
    config = tmp_path / "server.yaml"
    config.write_text("access: [{endpoints: [registry], allow: [token]}]\n")
    server = piko.server("--config.path", config, "--proxy.auth.hmac-secret-key", SECRET)
    piko.agent("http", server, "registry", port, *flags)
    image(tmp_path / "image.tar")
    (tmp_path / "hosts").write_text("127.0.0.1 localhost registry.example.com\n")
    named = with_hosts(tmp_path / "hosts")
    host, login = f"registry.example.com:{server.proxy.rsplit(':', 1)[1]}", ["--authfile", tmp_path / "login.json"]
    place = f"docker://{host}/test/hello:1"
    insecure = ["--src-tls-verify=false", "--dest-tls-verify=false"]
    assert "authentication required" in skopeo("copy", *insecure, f"docker-archive:{tmp_path}/image.tar", place)
    token = endpoints("registry")
    assert "Succeeded" in skopeo("login", "--tls-verify=false", *login, "-u", "me", "-p", token, host)
    copied = skopeo("copy", *insecure, *login, f"docker-archive:{tmp_path}/image.tar", place)
    assert "Writing manifest" in copied
    assert "Writing manifest" in skopeo("copy", *insecure, *login, place, f"dir:{tmp_path}/copy")


JAVA = """
import java.net.URI;
import java.net.http.*;

class Ask {
    public static void main(String[] urls) throws Exception {
        var client = HttpClient.newHttpClient();
        for (var url : urls) {
            var request = HttpRequest.newBuilder(URI.create(url)).header("X-Piko-Endpoint", "web").build();
            System.out.println(client.send(request, HttpResponse.BodyHandlers.ofString()).body());
        }
    }
}
"""


def test_no_service_hears_that_java_would_like_http2(piko: Piko, service: Service, tmp_path: Path) -> None:
    server = piko.server()
    piko.agent("http", server, "web", service.addr)
    (tmp_path / "Ask.java").write_text(JAVA)
    urls = [f"http://{service.addr}/", f"{server.proxy_url}/", f"{server.proxy_url}/"]
    assert subprocess.check_output(["java", tmp_path / "Ask.java", *urls], timeout=60) == b"hello\n" * 3
    heads = [service.request().head for _ in urls]
    assert [head.get("Upgrade") for head in heads] == [b"h2c", None, None]
    assert not heads[1].get("HTTP2-Settings")
