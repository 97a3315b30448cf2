# SPDX-License-Identifier: MIT
# The program on a machine that has nothing else: it contains all libraries, and finds the system's root certificates
# wherever a distribution keeps them.

import os
import pathlib
import platform
import re
import shutil
import subprocess

import pytest

from harness.dns import dns
from harness.piko import ROOT, Piko, binary
from peer.client import fetch

OLD_KERNEL = pathlib.Path(__file__).parent / "harness" / "old_kernel.c"
BLOCKED_HEAP = OLD_KERNEL.with_name("blocked_heap.c")
ROOTS = {
    "debian": "etc/ssl/certs/ca-certificates.crt",
    "fedora": "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "centos": "etc/pki/tls/certs/ca-bundle.crt",
    "suse": "etc/ssl/ca-bundle.pem",
    "alpine": "etc/ssl/cert.pem",
}


@pytest.fixture
def empty_root(tmp_path):
    """A directory with the program and a place for /proc."""
    target = tmp_path / "root" / str(binary()).lstrip("/")
    target.parent.mkdir(parents=True)
    shutil.copy(binary(), target)
    (tmp_path / "root/proc").mkdir()
    return tmp_path / "root"


@pytest.mark.slow
@pytest.mark.namespaces
def test_the_program_runs_in_a_root_without_proc_and_hosts(empty_root):
    """`localhost` is this machine there too."""
    words = ["unshare", "--root", empty_root, binary(), "server", "status", "cluster", "nodes"]
    ended = subprocess.run([*words, "--server.url", "http://localhost:1"], capture_output=True, text=True)
    assert ended.returncode == 1 and "http://localhost:1" in ended.stderr and "refused" in ended.stderr


@pytest.mark.slow
def test_addresses_are_random():
    """Position-independent, although no dynamic linker runs."""
    headers = subprocess.run(["readelf", "-hl", binary()], check=True, capture_output=True, text=True).stdout
    assert re.search(r"Type: +DYN", headers) and "INTERP" not in headers


@pytest.mark.slow
def test_the_program_needs_no_system_call_that_linux_4_18_lacks(piko, service, tmp_path):
    older, last = tmp_path / "old_kernel", {"x86_64": "334", "aarch64": "293"}[platform.machine()]
    subprocess.run(["clang", "-O1", OLD_KERNEL, "-o", older], check=True)
    node = piko.server(prefix=[older, last])
    piko.agent("http", node, "web", service.addr, prefix=[older, last])
    assert fetch(node.proxy, "web").status == 200


def test_memory_behind_the_heap_does_not_end_the_program(tmp_path):
    """The C library's malloc would abort, as it did in one of a hundred emulated servers."""
    program = tmp_path / "blocked_heap"
    own = [BLOCKED_HEAP, ROOT / "scripts/static/program.c", "-Wl,--wrap=getaddrinfo"]
    subprocess.run(["gcc", "-static-pie", "-fPIE", *own, "-o", program], check=True)
    subprocess.run([program], check=True)


@pytest.mark.slow
@pytest.mark.namespaces
def test_names_that_dns_does_not_know_are_looked_up_by_the_machine(piko, service, tmp_path):
    """Such as those in .local. A module of the machine's C library finds them, and getent can use it."""
    getent = tmp_path / "getent"
    getent.write_text('#!/bin/sh\n[ "$1 $2" = "ahosts camera.local" ] && echo "127.0.0.1       STREAM camera.local"\n')
    getent.chmod(0o755)
    node = piko.server()
    with dns(tmp_path) as command:
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        port = service.addr.rpartition(":")[2]
        piko.agent("http", node, "camera", f"camera.local:{port}", env=env, prefix=command)
        assert fetch(node.proxy, "camera").status == 200


@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.parametrize("place", ROOTS.values(), ids=ROOTS)
def test_an_agent_without_a_toolchain_trusts_the_systems_roots(tmp_path, loops, authority, service, empty_root, place):
    roots = empty_root / place
    roots.parent.mkdir(parents=True)
    shutil.copy(authority.roots, roots)
    piko = Piko(tmp_path, loops)
    try:
        node = piko.server(*authority.identity().flags("upstream.tls"))
        agent = piko.agent(
            "http",
            f"https://{node.upstream}",
            "web",
            service.addr,
            wait=False,
            prefix=[
                "env",
                "-u",
                "SSL_CERT_FILE",
                "-u",
                "SSL_CERT_DIR",
                "unshare",
                "--mount-proc",
                "--root",
                empty_root,
            ],
        )
        piko.until(agent, lambda: node.listeners("web") == 1)
    finally:
        piko.stop()
