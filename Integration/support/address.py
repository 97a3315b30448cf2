# SPDX-License-Identifier: MIT
# A server from `piko server init --address`, its agents and forwards, and an impostor.

import base64
import contextlib
import hashlib
import re
import shutil
import socket
import ssl
import subprocess
import threading

import jwt
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from harness.piko import Node, has_listener
from harness.ports import free_port
from harness.process import PikoProcess


def succeeded(done):
    assert done.child.returncode == 0, done.log
    return done.out


def failed(done):
    assert done.child.returncode == 1, done.out
    return done.log


def claims(file):
    return jwt.decode(file.read_text().split()[0], options={"verify_signature": False})


class Server:
    """The files of `init`. `start` runs them."""

    def __init__(self, piko, name, *flags, host="127.0.0.1", port=None, address=None, names_upstream=True):
        upstream = "--upstream.bind-addr", f"127.0.0.1:{free_port()}"
        self.upstream, self.later = upstream[1], () if names_upstream else upstream
        self.piko, self.folder, self.port = piko, piko.directory / name, port or free_port()
        self.admin, self.gossip = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.url = f"https://{address or f'{host}:{self.port}'}"
        self.config = "--config.path", self.folder / "server.yaml"
        self.printed = succeeded(piko.run(
            "server", "init", self.folder, "--address", self.url.removeprefix("https://"), "--grace-period", "1s",
            "--proxy.bind-addr", f"{host}:{self.port}", *(upstream if names_upstream else ()),
            "--admin.bind-addr", self.admin, "--cluster.gossip.bind-addr", self.gossip, *flags))
        key = x509.load_pem_x509_certificate((self.folder / "tls.crt").read_bytes()).public_key()
        der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
        self.pin = f"sha256//{base64.b64encode(hashlib.sha256(der).digest()).decode()}"

    def start(self, *flags, **options):
        self.node = self.piko.start(Node, "server", self.piko.looped("server", *self.config, *self.later, *flags), **options)
        self.node.admin = self.admin
        self.piko.until(self.node, lambda: self.node.ready)
        return self

    def run(self, *words):
        return succeeded(self.piko.run(*words, *self.config))

    def token(self, *words):
        file = self.folder / f"{self.piko.started}.token"
        file.write_text(self.run("token", *words))
        return file

    def get(self, endpoint):
        """The response of an endpoint, with the curl line that `init` has printed."""
        shutil.copy(self.token("client", "*"), self.folder / "ann.token")
        line = re.search(r"^  (curl .*)", self.printed, re.MULTILINE)[1].replace("my-db", endpoint)
        done = subprocess.run(line, shell=True, cwd=self.folder, capture_output=True, text=True, timeout=20, check=False)
        return done.stdout


def agent(piko, kind, endpoint, service, *flags, **options):
    process = piko.start(PikoProcess, "agent", piko.looped("agent", kind, endpoint, service.addr, *flags), **options)
    process.endpoint = process.wait_line(lambda line: line["msg"] == "connected to server")["endpoint_id"]
    return process


def forward(piko, *flags, **options):
    port = free_port()
    process = piko.start(PikoProcess, "forward", piko.looped("forward", f"127.0.0.1:{port}", "db", *flags), **options)
    process.addr = f"127.0.0.1:{port}"
    piko.until(process, lambda: has_listener(port))
    return process


@contextlib.contextmanager
def impostor(port, cert, key, version=ssl.TLSVersion.MAXIMUM_SUPPORTED):
    """A TLS server. Yields what each connection has sent after the handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    context.maximum_version = version
    received = []

    def serve():
        with contextlib.suppress(OSError):
            while True:
                raw, data = listener.accept()[0], b""
                raw.settimeout(10)
                with contextlib.suppress(OSError), raw, context.wrap_socket(raw, server_side=True) as connection:
                    data = connection.recv(65536)
                received.append(data)

    with socket.create_server(("127.0.0.1", port)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield received
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)
