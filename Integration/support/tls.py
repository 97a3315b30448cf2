# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_tls.py that other tests use, too.

import subprocess

import pytest
from harness.piko import Piko
from peer import tls

PORTS = ("proxy", "upstream", "admin")


@pytest.fixture
def piko(tmp_path, loops):
    """Without TLS unless a test asks for it."""
    piko = Piko(tmp_path, loops)
    yield piko
    piko.stop()


@pytest.fixture(scope="module")
def identity(authority):
    return authority.identity()


def secure(piko, authority, ports, *flags, identity=None, clients=None, host="127.0.0.1", context=None, env=None):
    """A node whose `ports` use TLS. `context`: for the tests' own clients if the certificate is not for `host`."""
    identity = identity or authority.identity()
    words = [word for port in ports for word in identity.flags(f"{port}.tls")]
    words += [word for port in ports if clients for word in (f"--{port}.tls.client-cas", clients)]
    node = piko.server(*words, *flags, host=host, wait=False, env=env)
    context = context or authority.context(identity if clients else None)
    tls.trusted.update((getattr(node, port), context) for port in ports)
    piko.until(node, lambda: node.ready)
    return node


def url(node, port, ports=PORTS):
    return f"{'https' if port in ports else 'http'}://{getattr(node, port)}"


def trust(authority, identity=None):
    return ["--connect.tls.root-cas", authority.roots, *(identity.flags("connect.tls") if identity else [])]


def agent(piko, authority, node, service, *flags, ports=PORTS, endpoint="web", kind="http"):
    process = piko.agent(
        kind, url(node, "upstream", ports), endpoint, service.addr, *trust(authority), *flags, wait=False
    )
    piko.until(process, lambda: node.listeners(endpoint) > 0)
    return process


@pytest.fixture
def shielded(piko, authority, identity, service):
    """A node with TLS on all ports, and an agent with its service."""
    node = secure(piko, authority, PORTS, identity=identity)
    agent(piko, authority, node, service)
    return node


def curl(authority, *words):
    done = subprocess.run(
        ["curl", "-sS", "--max-time", "10", "--cacert", authority.roots, *words], capture_output=True, text=True,
        check=False,
    )
    return done.returncode, done.stdout, done.stderr


def s_client(addr, *words):
    done = subprocess.run(
        ["openssl", "s_client", "-connect", addr, *words], input="", capture_output=True, text=True, timeout=20,
        check=False,
    )
    return done.stdout + done.stderr
