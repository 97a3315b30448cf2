# SPDX-License-Identifier: MIT
# A node and an agent in a control group with little memory, as in a container with a limit. Needs root. Runs alone,
# because hundreds of clients use much of the machine's TCP memory.

import asyncio
import contextlib
import os
import pathlib
import socket
import subprocess
import threading
import time
import urllib.request

import pytest
from harness.needs import require
from harness.ports import free_port
from harness.real import Postgres, postgres_tools
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service
from peer.wire import address, readable
from support.hung_services import hung_service, send_job, start_agent

GROUPS = pathlib.Path("/sys/fs/cgroup")
plain = pytest.mark.plain("the clients are bare sockets")
tokenless = pytest.mark.tokenless("the clients are bare sockets")


class Group:
    """A memory limit, with cgroup v1 or v2."""

    def __init__(self, name, mebibytes):
        own = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
        old = [line.split(":", 2)[2] for line in own if line.split(":")[1] == "memory"]
        parent = GROUPS / "memory" / old[0].lstrip("/") if old else GROUPS
        self.path = parent / name
        self.path.mkdir()
        (self.path / ("memory.limit_in_bytes" if old else "memory.max")).write_text(str(mebibytes << 20))
        self.events = self.path / ("memory.oom_control" if old else "memory.events")
        self.prefix = ["sh", "-c", f'echo $$ >{self.path}/cgroup.procs && exec "$@"', "sh"]

    @property
    def kills(self):
        return int(self.events.read_text().split("oom_kill ")[1].split()[0])


@pytest.fixture
def group():
    require("namespaces")
    groups = []

    def make(name, mebibytes=64):
        groups.append(Group(f"piko-{os.getpid()}-{name}", mebibytes))
        return groups[-1]

    yield make
    for group in groups:
        eventually(lambda group=group: not (group.path / "cgroup.procs").read_text(), 10)
        group.path.rmdir()


def download(body):
    """Like `reply`, but without a copy of the body for each client in this process and in the kernel."""

    def handler(conn, head):
        conn.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 131072)
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body))
        conn.send(body)

    return handler


@plain
@tokenless
@pytest.mark.parametrize("size", [200_000, 8 << 20])
@pytest.mark.parametrize("arrival", ["burst", "sequential"])
def test_700_clients_that_read_nothing_do_not_exhaust_64_mib(group, piko, size, arrival):
    """New requests wait once buffers take 7/16 of the limit. A burst can reach that; sequential clients do not."""
    server_group, agent_group = group("server"), group("agent")
    with Service(download(b"x" * size), record=False) as service, contextlib.ExitStack() as stalled:
        node = piko.server(prefix=server_group.prefix)
        agent = piko.agent("http", node, "web", service.addr, prefix=agent_group.prefix)
        clients = []
        for _ in range(700):
            client = connect(node.proxy, b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n", buffer=4096)
            clients.append(stalled.enter_context(client))
            if arrival == "sequential":
                assert readable([client], 10)

        if arrival == "burst":
            eventually(lambda: len(readable(clients, 0)) == 700 or node.metric("piko_buffer_bytes") >= 28 << 20, 20)
            for _ in range(20):  # the buffers may still be filling
                time.sleep(0.1)
                assert node.metric("piko_buffer_bytes") <= 32 << 20
            stalled.close()

        for _ in range(20):
            assert fetch(node.proxy, "web").body == b"x" * size
        assert node.running and agent.running
        assert server_group.kills == agent_group.kills == 0
        assert node.metric("piko_buffer_bytes") <= 32 << 20


WARNING = "memory for requests is used up"
BODY = os.urandom(2 << 20)
GET = b"GET / HTTP/1.1\r\nHost: web.example.com\r\nConnection: close\r\n\r\n"
with_any_loops = pytest.mark.parametrize("loop_count", [1, 2, 32])


def connect(addr, request=b"", buffer=32768):
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
    client.connect(address(addr))
    client.sendall(request)
    client.setblocking(False)
    return client


def count_complete(clients):
    """Reads from all clients at once, far more slowly than a service sends. Counts those that get the body."""

    async def read(client):
        received = bytearray()
        with client, contextlib.suppress(ConnectionError):
            while part := await asyncio.get_running_loop().sock_recv(client, 32768):
                received += part
                await asyncio.sleep(0.05)
        return received.endswith(BODY)

    async def read_all():
        return sum(await asyncio.wait_for(asyncio.gather(*map(read, clients)), 90))

    return asyncio.run(read_all())


@with_any_loops
@pytest.mark.parametrize(("count", "mebibytes"), [(50, 64), (200, 256), (200, 64)])
@pytest.mark.alone
def test_slow_readers_finish_through_an_agent_and_a_forward(group, piko, loop_count, count, mebibytes):
    piko.loops = loop_count
    with Service(lambda conn: conn.send(BODY), raw=True) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr, prefix=group("agent", mebibytes).prefix)
        forward = piko.forward(node, "db", prefix=group("forward", mebibytes).prefix)
        assert count_complete([connect(forward.addr) for _ in range(count)]) == count


@plain
@tokenless
@with_any_loops
@pytest.mark.parametrize(("count", "mebibytes"), [(100, 1024), (200, 64)])
@pytest.mark.alone
def test_slow_downloads_from_one_agent_finish(group, piko, loop_count, count, mebibytes):
    piko.loops = loop_count
    with Service(download(BODY), record=False) as service:
        node = piko.server(prefix=group("server", mebibytes).prefix)
        piko.agent("http", node, "web", service.addr)
        assert count_complete([connect(node.proxy, GET) for _ in range(count)]) == count


@with_any_loops
@pytest.mark.alone
def test_a_parallel_dump_passes_through_an_agent_with_256_mib(group, piko, loop_count, tmp_path):
    def run(*command):
        return subprocess.run(command, check=True, capture_output=True, timeout=120).stdout

    piko.loops = loop_count
    tools = postgres_tools()
    with contextlib.ExitStack() as stack:
        database = Postgres(tmp_path)
        stack.callback(database.kill)
        rows = "select repeat(md5(n::text), 300) from generate_series(1, 1000) n"
        tables = ";".join(f"create table t{number} as {rows}" for number in range(12))
        run(tools / "psql", "-c", tables, f"postgres://postgres@{database.addr}")
        node = piko.server()
        piko.agent("tcp", node, "db", database.addr, prefix=group("agent", 256).prefix)
        forward = piko.forward(node, "db")
        run(tools / "pg_dump", "-j12", "-Fd", "-f", tmp_path / "dump", f"postgres://postgres@{forward.addr}")
    lines = run(tools / "pg_restore", "-f", "-", tmp_path / "dump").splitlines()
    assert sum(len(line) == 9600 for line in lines) == 12_000


@plain
@tokenless
@pytest.mark.parametrize(("loop_count", "node_count"), [(1, 1), (2, 1), (32, 1), (2, 2)])
@pytest.mark.alone
def test_1000_trickling_readers_of_one_owner_do_not_stop_another(group, piko, loop_count, node_count):
    piko.loops = loop_count
    flags = ["--upstream.auth.hmac-secret-key", SECRET]
    with Service(download(BODY), record=False) as service, contextlib.ExitStack() as stack:
        home, entry = piko.servers(node_count, flags, prefix=group("servers", 256).prefix)
        for name in ("web", "quiet"):
            piko.agent("http", home, name, service.addr, "--connect.token", token(sub=name), "--connect.tunnels", "1")
            eventually(lambda name=name: fetch(entry.proxy, name).status == 200)
        clients = [stack.enter_context(connect(entry.proxy, GET, buffer=4096)) for _ in range(1000)]
        waiting = set(clients)

        def trickle():
            for client in clients:
                with contextlib.suppress(BlockingIOError):
                    assert client.recv(2048)
                    waiting.discard(client)
            assert fetch(entry.proxy, "quiet", timeout=60).body == BODY
            return not waiting

        for _ in range(20):
            eventually(trickle, 60)
        assert entry.metric("piko_buffer_bytes") > 16 << 20
        assert WARNING not in home.log + entry.log


@pytest.mark.alone
def test_an_aborted_tcp_connection_has_a_warning_and_a_counter(group, piko):
    metrics = f"127.0.0.1:{free_port()}"
    done = threading.Event()
    with Service(lambda conn: done.wait(), raw=True) as service, contextlib.ExitStack() as stack:
        stack.callback(done.set)
        node = piko.server()
        flags = ["--server.enabled", "--server.bind-addr", metrics]
        agent = piko.agent("tcp", node, "db", service.addr, *flags, prefix=group("agent").prefix)
        forward = piko.forward(node, "db", "--connect.resume", "0s")
        for _ in range(300):
            stack.enter_context(connect(forward.addr)).send(BODY)
        eventually(lambda: WARNING in agent.log, 60)
        with urllib.request.urlopen(f"http://{metrics}/metrics") as response:
            text = response.read().decode()
        assert sum(int(line.split()[1]) for line in text.splitlines() if line.startswith("piko_buffer_aborts")) > 0


@plain
@tokenless
@pytest.mark.alone
def test_http2_uploads_to_a_slow_service_finish(group, piko, tmp_path):
    def compare(conn, head):
        received = bytearray()
        while len(received) < len(BODY):
            received += conn.read_exact(32768)
            time.sleep(0.05)
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d" % (received == BODY))

    (tmp_path / "body").write_bytes(BODY)
    with Service(compare, record=False) as service:
        node = piko.server(prefix=group("server").prefix)
        piko.agent("http", node, "web", service.addr, prefix=group("agent").prefix)
        command = ["curl", "-sS", "-m90", "--http2-prior-knowledge", "-H", "x-piko-endpoint: web"]
        command += ["-T", tmp_path / "body", node.proxy_url]
        uploads = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(70)]
        assert [upload.communicate()[0] for upload in uploads] == [b"1"] * 70


@plain
@tokenless
@pytest.mark.alone
def test_memory_that_one_loop_has_freed_serves_the_next(group, piko):
    piko.loops = 32
    with Service(download(BODY), record=False) as service:
        node = piko.server(prefix=group("server").prefix)
        for name in "abcdefgh":
            piko.agent("http", node, name, service.addr)
            with contextlib.ExitStack() as stack:
                for _ in range(300):
                    stack.enter_context(connect(node.proxy, GET.replace(b"web", name.encode()), buffer=4096))
                eventually(lambda: node.metric("piko_buffer_bytes") > 12 << 20, 30)
                assert fetch(node.proxy, name, timeout=60).body == BODY
            node.counts("piko_proxy_requests_in_flight", 0)


@pytest.mark.alone
def test_a_warm_pool_fetches_large_results_at_once(group, piko):
    def session(conn):
        conn.send(bytes(8192))
        conn.read_exact(1)
        conn.send(BODY)

    with Service(session, raw=True) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db", prefix=group("forward").prefix)
        clients = []
        for _ in range(200):
            clients.append(connect(forward.addr))
            assert readable(clients[-1:], 30)
        for client in clients:
            client.send(b"?")
        assert count_complete(clients) == 200


@plain
@tokenless
@pytest.mark.alone
def test_only_the_owner_that_has_used_up_the_budget_waits(group, piko):
    require("cgroups-v1")  # under v2, sockets fill the budget first, and stalled streams make room after seconds

    with Service(download(BODY), record=False) as service, contextlib.ExitStack() as stack:
        node = piko.server("--upstream.auth.hmac-secret-key", SECRET, prefix=group("server").prefix)
        for name in ("web", "quiet"):
            piko.agent("http", node, name, service.addr, "--connect.token", token(sub=name))

        def new_requests_wait():
            clients = [stack.enter_context(connect(node.proxy, GET, buffer=4096)) for _ in range(50)]
            return not readable(clients, 3) and node.metric("piko_buffer_bytes") >= 28 << 20

        assert any(new_requests_wait() for _ in range(60))
        assert fetch(node.proxy, "quiet").body == BODY
        assert node.metric('piko_buffer_aborts_total{reason="stalled"}') == 0


@plain
@tokenless
def test_a_hung_service_does_not_use_up_the_memory_of_another_listener(group, piko):
    agent_group, node = group("agent"), piko.server("--grace-period", "1s")
    with hung_service() as addr, Service(lambda conn: conn.send(BODY), raw=True) as healthy, contextlib.ExitStack() as clients:
        listeners = [{"endpoint_id": "hung", "addr": addr, "timeout": "1m"}, {"endpoint_id": "db", "addr": healthy.addr, "protocol": "tcp"}]
        start_agent(piko, node, listeners, prefix=agent_group.prefix)
        forward = piko.forward(node, "db")
        for _ in range(400):
            clients.enter_context(send_job(node.proxy, "hung"))
            time.sleep(0.005)
        time.sleep(2)  # for the agent's buffers to fill
        with socket.create_connection(address(forward.addr), 10) as client:
            assert client.makefile("rb").read() == BODY
        assert agent_group.kills == 0


@plain
@tokenless
@pytest.mark.parametrize("hides_groups", [True, False])
def test_an_agent_finds_its_limit_also_if_a_new_sysfs_hides_the_control_groups(group, piko, hides_groups):
    """`ip netns exec` mounts one."""
    agent_group, node = group("agent"), piko.server("--grace-period", "1s")
    remount = ["unshare", "--mount", "sh", "-c", 'umount --lazy /sys && mount -t sysfs sysfs /sys && exec "$@"', "sh"]
    with Service(download(BODY), record=False) as service, contextlib.ExitStack() as stalled:
        piko.agent("http", node, "web", service.addr, prefix=agent_group.prefix + remount * hides_groups)
        for _ in range(300):
            assert readable([stalled.enter_context(connect(node.proxy, GET, buffer=4096))], 10)
        assert fetch(node.proxy, "web").body == BODY and agent_group.kills == 0
