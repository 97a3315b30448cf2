# SPDX-License-Identifier: MIT
# Kernels that lack socket options: Linux 4.18, as harness/old_kernel.c imitates it, and gVisor.

import contextlib
import ctypes
import os
import pathlib
import re
import socket
import subprocess
import sys
import time

import pytest
from cluster.reference.network import Network
from harness.needs import require
from harness.piko import ROOT, binary
from peer.service import Service, script
from peer.wire import Wire, address, connect

pytestmark = [
    pytest.mark.linux("it compares kernels"),
    pytest.mark.plain("the peers are bare sockets"),
    pytest.mark.tokenless("the peers are bare sockets"),
]


@pytest.fixture
def old_kernel(tmp_path):
    subprocess.run(["clang", "-O1", ROOT / "Integration/harness/old_kernel.c", "-o", tmp_path / "old_kernel"], check=True)
    return [tmp_path / "old_kernel", 1000]


def receive_buffer(conn):
    """The size of the buffer at the other end of a service's connection."""
    report = subprocess.check_output(["ss", "-tmnH", "sport", "=", f":{conn.sock.getpeername()[1]}"], text=True)
    return int(re.search(r"rb(\d+)", report)[1])


def database(conn):
    while True:
        conn.send(bytes(int(conn.read_exact(8))))


def query(client, size):
    client.send(b"%08d" % size)
    assert client.read_exact(size) == bytes(size)


@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.parametrize("is_old", [True, False])
def test_the_buffer_of_a_pooled_session_still_grows_for_a_distant_service(piko, tmp_path, old_kernel, is_old):
    network = Network(tmp_path, 0)
    try:
        site, node = network.site("far", round_trip_ms=20, mbit=400), piko.server()
        with site.entered():
            service = Service(database, raw=True, host=site.address)
        with service:
            piko.agent("tcp", node, "db", service.addr, prefix=old_kernel if is_old else ())
            with Wire(connect(piko.forward(node, "db").addr, 60), keep=False) as client:
                for size in [8000] * 140 + [16 << 20]:
                    query(client, size)
                assert receive_buffer(service.accepted.get()) > 512 << 10
        piko.stop()
    finally:
        network.close()


@pytest.mark.namespaces
def test_the_buffers_of_many_sessions_with_a_nearby_service_fit_the_memory_limit(piko, tmp_path, old_kernel):
    """Slow clients can fill all of them at once. The agent reads its limit from plain files, so nothing enforces it."""
    (tmp_path / "cgroup/agent").mkdir(parents=True)
    (tmp_path / "cgroup/groups").write_text("0::/agent\n")
    (tmp_path / "cgroup/agent/memory.max").write_text(str(64 << 20))
    mount = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/groups" /proc/$$/cgroup && exec "$@"'
    limited, node = ["unshare", "--mount", "sh", "-c", mount, tmp_path / "cgroup"], piko.server()
    with Service(database, raw=True) as service, contextlib.ExitStack() as stack:
        piko.agent("tcp", node, "db", service.addr, prefix=[*limited, *old_kernel])
        forward, buffers = piko.forward(node, "db"), []
        for _ in range(160):
            query(client := stack.enter_context(Wire(connect(forward.addr), keep=False)), 200_000)
            buffers.append(receive_buffer(last := service.accepted.get()))
            if len(buffers) <= 24:
                query(client, 1_200_000)
                assert receive_buffer(last) < 512 << 10
        # A sender waits 200 ms for a window that is smaller than its segments.
        assert last.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= buffers[-1] // 2
    assert sum(buffers) < 16 << 20, buffers


@pytest.mark.parametrize("env", [{"IGNORES": "1"}, {}], ids=["ignored", "refused"])
def test_a_bandwidth_limit_leaves_no_small_buffer_if_the_kernel_cannot_unlock_it(piko, old_kernel, env):
    node = piko.server()
    with Service(database, raw=True) as service:
        piko.agent("tcp", node, "db", service.addr, "--bandwidth-limit", "40Mbit/s", prefix=old_kernel, env=env)
        with Wire(connect(piko.forward(node, "db").addr)) as client:
            query(client, 1000)
            assert receive_buffer(service.accepted.get()) > 64 << 10


def clear_no_delay(process):
    """Of the process's sockets, so that accepted ones do not inherit it, as in gVisor."""
    pidfd_getfd, handle = 438, os.pidfd_open(process.pid)
    for link in pathlib.Path(f"/proc/{process.pid}/fd").iterdir():
        with contextlib.suppress(OSError, ValueError):
            if os.readlink(link).startswith("socket:"):
                with socket.socket(fileno=ctypes.CDLL(None).syscall(pidfd_getfd, handle, int(link.name), 0)) as copy:
                    copy.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 0)
    os.close(handle)


@pytest.mark.slow
@pytest.mark.parametrize("inherits", [True, pytest.param(False, marks=pytest.mark.require("root"))])
def test_a_response_in_two_pieces_waits_for_no_acknowledgement(piko, inherits):
    def in_two_pieces(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n")
        time.sleep(0.002)
        conn.send(b"hello")

    node, times = piko.server(), []
    if not inherits:
        clear_no_delay(node)
    with Service(in_two_pieces) as service, Wire(connect(node.proxy)) as client:
        piko.agent("http", node, "web", service.addr)
        for _ in range(60):
            began = time.monotonic()
            client.send(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
            client.read_until(b"hello")
            times.append(time.monotonic() - began)
    # A delayed acknowledgement takes 40 ms.
    assert min(times[30:]) < 0.035


@pytest.mark.slow
def test_a_slow_client_gets_all_bytes_of_a_truncated_response_before_the_reset(piko):
    body, node = os.urandom(200_000), piko.server()
    with Service(script(b"HTTP/1.1 200 OK\r\nContent-Length: 300000\r\n\r\n" + body)) as service, socket.socket() as sock:
        piko.agent("http", node, "web", service.addr)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        sock.connect(address(node.proxy))
        client = Wire(sock)
        client.send(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
        time.sleep(3)
        client.read_until(b"\r\n\r\n")
        assert client.read_exact(len(body)) == body and client.ends() == "reset"


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("file", "selection"),
    [
        ("operations/test_kernels.py", "(two_pieces and True) or before_the_reset"),
        ("tcp/test_slow_receivers.py", "printer_gets_the_whole_job and paper and tcp-tcp"),
    ],
    ids=["responses", "printer"],
)
def test_two_tests_pass_in_gvisor(tmp_path, file, selection):
    require("namespaces", "runsc")
    sandbox = ["runsc", "--network=none", "--ignore-cgroups", "--root", tmp_path, "do"]
    tests = [sys.executable, "-B", "-m", "pytest", "-q", ROOT / "Integration" / file, "-m", "slow or long", "-k", selection]
    words = ["unshare", "--net", *sandbox, "env", f"PIKO_BIN={binary()}", *tests]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "2 passed" in done.stdout, done.stdout + done.stderr
