# SPDX-License-Identifier: MIT
# The status socket of agents and forwards: which users it accepts, and what `status` and `disable` report about a
# process that does not answer on it. The tests also pass with the portable fallback, whose socket has a path.

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import types

import pytest
from harness.customer import Customer, is_served, mirror, session, unique
from harness.process import PikoProcess, Process
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service
from peer.wire import connect

pytestmark = [
    pytest.mark.namespaces,
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the other users cannot read the certificates"),
    pytest.mark.tokenless("the agent has only the settings of its file"),
]
# The commands report all processes of their user, so each test process has users of its own.
OWNER = types.SimpleNamespace(pw_uid=10_000_000 + os.getpid(), pw_gid=65534)
OTHER = types.SimpleNamespace(pw_uid=20_000_000 + os.getpid(), pw_gid=65534)

# These programs change their user themselves, because Python may be in root's home folder.
REQUEST = """
import contextlib, os, socket, sys
os.setuid(int(sys.argv[3]))
with socket.socket(socket.AF_UNIX) as client, contextlib.suppress(ConnectionError, PermissionError):
    client.connect(sys.argv[1].replace("@", "\\0"))
    client.sendall(f"{sys.argv[2]} HTTP/1.1\\r\\nhost: localhost\\r\\nconnection: close\\r\\n\\r\\n".encode())
    print(client.makefile().read(), end="")
"""
IMPOSTOR = """
import contextlib, os, socket, sys
os.setuid(int(sys.argv[2]))
address = sys.argv[1].replace("@", "\\0")
if address.startswith("/"):
    os.mkdir(os.path.dirname(address), 0o755)
server = socket.socket(socket.AF_UNIX)
os.umask(0)
server.bind(address)
server.listen()
print("listening", flush=True)
while True:
    with server.accept()[0] as client, contextlib.suppress(ConnectionError):
        client.recv(1000)
        page = sys.argv[3] if sys.argv[3:] else '{"state": "ready", "details": []}'
        client.sendall(f"HTTP/1.1 200 OK\\r\\n\\r\\n{page}".encode())
"""


@pytest.fixture
def node(piko):
    return piko.server()


@pytest.fixture
def database():
    with Service(mirror, raw=True) as service:
        yield service


@pytest.fixture
def customer(piko, node, database):
    """An agent's file in a folder of OWNER. Its one listener is `name`."""
    with tempfile.TemporaryDirectory() as folder:
        os.chown(folder, OWNER.pw_uid, -1)
        customer = Customer(piko, node.upstream_url, [])
        customer.name = unique("db")
        customer.file = pathlib.Path(folder, "agent.yaml")
        customer.switch = pathlib.Path(folder, "agent.yaml.switch")
        customer.write([{"endpoint_id": customer.name, "addr": database.addr, "protocol": "tcp"}])
        yield customer


def run(piko, *words, user=OWNER, **options):
    done = piko.start(PikoProcess, "command", words, user=user, **options)
    done.checked = True
    return done.wait(30), (done.out + done.log).strip()


def address_of(process):
    """The address of the status socket, with `@` for an abstract name."""
    rows = pathlib.Path(f"/proc/{process.pid}/net/unix").read_text().splitlines()
    return next(row.split()[-1] for row in rows if f"piko-agent.{process.pid}." in row)


def request(address, line, user):
    command = [sys.executable, "-c", REQUEST, address, line, str(user.pw_uid)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=10, check=True).stdout


def as_user(user):
    return ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", "--pdeathsig=KILL"]


def await_ready(piko, agent, **options):
    ready = f"agent with process id {agent.pid}: ready"
    eventually(lambda: ready in run(piko, "agent", "status", **options)[1], what=ready)


@contextlib.contextmanager
def stopped(process):
    process.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.signal(signal.SIGCONT)


def test_the_socket_accepts_only_its_user_and_root_and_changes_nothing(piko, node, customer):
    agent = customer.start(node, user=OWNER).agent
    address = address_of(agent)
    await_ready(piko, agent)
    await_ready(piko, agent, user=None)
    for page in ("/status", "/switch"):
        assert customer.name in request(address, f"GET {page}", OWNER)
        assert request(address, f"GET {page}", OTHER) == ""
        for method in ("POST", "PUT", "DELETE"):
            assert request(address, f"{method} {page}", OWNER).startswith(("HTTP/1.1 404", "HTTP/1.1 405"))
    code, text = run(piko, "agent", "status", user=OTHER)
    assert code == 1 and "no agent of this user is running" in text

    if address.startswith("/"):
        folder = pathlib.Path(address).parent
        assert (folder.stat().st_mode & 0o777, folder.stat().st_uid) == (0o700, OWNER.pw_uid)
        agent.stop()
        assert not folder.exists()


def test_the_socket_of_another_user_is_ignored_even_with_the_name_of_an_agent(piko, node, customer):
    address = address_of(customer.start(node, user=OWNER).agent)
    customer.kill()
    assert run(piko, "agent", "status")[0] == 1
    assert not pathlib.Path(address).exists()

    impostor = Process([sys.executable, "-c", IMPOSTOR, address, OTHER.pw_uid], piko.directory, "impostor")
    try:
        eventually(lambda: impostor.out, what="the other user's socket")
        code, text = run(piko, "agent", "status")
        assert code == 1 and "no agent of this user is running" in text

        await_ready(piko, customer.start(node, user=OWNER).agent)
        assert run(piko, "agent", "status")[1].count("with process id") == 1
    finally:
        impostor.kill()
        if address.startswith("/"):
            shutil.rmtree(pathlib.Path(address).parent)


def test_a_listener_cannot_publish_a_status_socket(piko, node, customer):
    address = address_of(customer.start(node, user=OWNER).agent)
    if address.startswith("@"):
        code, text = run(piko, "agent", "http", "leak", f"unix:{address}", "--connect.url", node.upstream_url)
        assert code == 1 and "ADDR: expected" in text
        return

    link = customer.file.with_name("link")
    link.symlink_to(address)
    for path in (address, link):
        name = unique("leak")
        piko.agent("http", node, name, f"unix:{path}", user=OWNER)
        assert fetch(node.proxy, name, "/status").status == 502


@pytest.mark.linux("needs an abstract socket name")
def test_status_needs_no_writable_folder_and_no_shared_tmp(piko, node, database):
    if not address_of(piko.agent("tcp", node, "probe", database.addr)).startswith("@"):
        pytest.skip("the portable fallback needs /tmp")
    # The program may be below /tmp, so it is opened first.
    mounts = 'exec 3<"$0" && mount -t tmpfs -o ro none /tmp && mount -o remount,bind,ro /'
    sandbox = ["unshare", "--mount", "sh", "-c", f'{mounts} && exec {" ".join(as_user(OWNER))} /dev/fd/3 "$@"']
    await_ready(piko, piko.agent("tcp", node, "db", database.addr, prefix=sandbox))


def test_a_container_in_the_same_network_sees_only_its_own_agents(piko, node, customer):
    await_ready(piko, customer.start(node, user=OWNER).agent)
    container = ["unshare", "--pid", "--fork", "--mount-proc"]
    for user in ([], as_user(OWNER)):
        code, text = run(piko, "agent", "status", user=None, prefix=[*container, *user])
        assert code == 1 and "no agent of this user is running" in text


def test_root_switches_an_agent_in_another_network_namespace(piko, customer):
    agent = customer.start(prefix=["unshare", "--net", *as_user(OWNER)]).agent
    lost = f"agent with process id {agent.pid}: not connected: {customer.name}"
    eventually(lambda: lost in run(piko, "agent", "status", user=None)[1], what=lost)
    assert f"applied by process {agent.pid}" in customer.set("disable", customer.name)


def test_the_status_of_a_forward_recovers_without_another_client(piko, node, database):
    piko.agent("tcp", node, "db", database.addr)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db", user=OWNER)
        eventually(lambda: run(piko, "forward", "status")[0] == 0)
        with link.outage(), connect(forward.addr):
            eventually(lambda: run(piko, "forward", "status")[0] == 1)
        eventually(lambda: run(piko, "forward", "status")[0] == 0)


def test_a_forward_without_file_descriptors_for_clients_still_answers(piko, node, database):
    piko.agent("tcp", node, "db", database.addr)
    forward = piko.forward(node, "db", user=OWNER, descriptor_limit=150)
    with contextlib.ExitStack() as clients:
        for _ in range(200):
            with contextlib.suppress(ConnectionError):
                clients.enter_context(connect(forward.addr))
        eventually(lambda: database.count > 10)
        assert "open connections" in run(piko, "forward", "status")[1]


@pytest.mark.slow
def test_a_stopped_agent_is_unhealthy_and_applies_disable_when_it_continues(piko, node, customer):
    agent = customer.start(node, user=OWNER).agent
    forward = piko.forward(node, customer.name)
    with session(forward.addr) as wire:
        with stopped(agent), contextlib.ExitStack() as waiting:
            silent = (1, f"agent with process id {agent.pid}: not responding")
            assert run(piko, "agent", "status") == silent

            # Earlier health checks fill the backlog.
            for _ in range(200):
                client = waiting.enter_context(socket.socket(socket.AF_UNIX))
                client.setblocking(False)
                client.connect_ex(address_of(agent).replace("@", "\0"))
            assert run(piko, "agent", "status") == silent

            code, text = run(piko, "agent", "disable", customer.name)
            assert code == 1 and f"{agent.pid} has not applied it" in text and "applied by" not in text
        assert wire.ends() == "reset"
    assert not is_served(forward.addr)
    await_ready(piko, agent)


@pytest.mark.parametrize(
    "listener, by_file, written",
    [
        ("old-7", False, ["old-7"]),
        ("old-*", False, []),
        ("old-*", True, ["old-*"]),
        # It could serve any endpoint, so it would fail the `disable` of other tests.
        pytest.param("${NAME}", True, ["old-7"], marks=pytest.mark.alone),
    ],
)
def test_disable_reports_no_success_for_an_agent_without_a_socket(piko, customer, listener, by_file, written):
    """A shell with the name and the command line of an agent simulates one that does not respond."""
    folder = customer.file.parent
    customer.write([{**customer.listeners[0], "endpoint_id": listener}])
    (folder / "piko-old").symlink_to(shutil.which("sh"))
    (folder / "agent").write_text("echo started; read -r _ <pipe\n")
    os.mkfifo(folder / "pipe")
    command = [folder / "piko-old", "agent", "start", "--config.path", "agent.yaml"]
    older = Process(command, piko.directory, "older", user=OWNER, cwd=folder)
    try:
        eventually(lambda: older.out)
        code, text = run(piko, "agent", "disable", "old-7", *(["--config.path", customer.file] if by_file else []))
    finally:
        older.kill()
    assert code == 1 and f"the agent with process id {older.pid} " in text
    lines = customer.switch.read_text().splitlines() if customer.switch.exists() else []
    assert [line for line in lines if line.endswith(" disabled")] == [f"{name} disabled" for name in written]


@pytest.mark.linux("the socket has an abstract name")
@pytest.mark.parametrize(
    ("command", "configured", "mode", "is_written"),
    [
        ("enable", "db-*", 0o644, True),
        ("enable", "ssh", 0o644, False),
        ("enable", "db-*", 0o600, False),
        ("disable", "NAME", 0o600, False),
        ("disable", "NAME/../../tmp/x", 0o644, False),
        ("disable", "NAME/$(id)", 0o644, False),
    ],
)
def test_another_user_cannot_steer_what_root_writes(piko, customer, command, configured, mode, is_written):
    customer.file.write_text("text")
    customer.file.chmod(mode)
    customer.file.parent.chmod(0o755)
    folder = customer.file.parent.stat()
    location = {"path": str(customer.file), "file_id": "", "folder_id": f"{folder.st_dev}:{folder.st_ino}"}
    listener = {"configured": configured.replace("NAME", customer.name), "endpoint": customer.name}
    listener["enabled"] = command == "enable"
    page = json.dumps({"configuration": location, "all_disabled": False, "listeners": [listener]})
    words = [sys.executable, "-c", IMPOSTOR, f"@piko-agent.1.{os.urandom(8).hex()}", str(OTHER.pw_uid), page]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as impostor:
        try:
            assert impostor.stdout.readline()
            run(piko, "agent", command, customer.name, user=None)
        finally:
            impostor.kill()
    assert customer.switch.exists() == is_written


def test_root_disables_an_agent_that_can_no_longer_read_its_file(piko, node, customer):
    customer.start(node, user=OWNER)
    forward = piko.forward(node, customer.name)
    assert is_served(forward.addr)
    customer.file.chmod(0o600)
    assert run(piko, "agent", "disable", customer.name, user=None)[0] == 0
    assert not is_served(forward.addr)
