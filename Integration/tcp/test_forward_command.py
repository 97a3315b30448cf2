# SPDX-License-Identifier: MIT
# `piko forward ENDPOINT -- COMMAND`: the address that the command gets, its exit status, and the signals of both.

import contextlib
import json
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys
import threading
import types
from collections.abc import Iterator

import pytest
from harness.piko import Piko, binary, listening
from harness.ports import free_port
from harness.terminal import CTRL_C, ForegroundJob
from harness.tunnel import Tunnel
from harness.usage import PATIENCE, eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service, reply

# Asks the service at the address in its variables, and prints the body with its own arguments and variables.
CLIENT = """
import json, os, socket, sys
def ask():
    with socket.create_connection((os.environ["PIKO_HOST"], int(os.environ["PIKO_PORT"]))) as client:
        client.sendall(b"GET / HTTP/1.1\\r\\nHost: any\\r\\nConnection: close\\r\\n\\r\\n")
        client.shutdown(socket.SHUT_WR)
        return client.makefile("rb").read().rpartition(b"\\n")[2].decode()
"""
REPORT = CLIENT + "print(json.dumps({'body': ask(), 'words': sys.argv[1:], **os.environ}))"


@pytest.fixture
def forward(tunnel: Tunnel) -> list:
    """The start of a command line. The endpoint "raw" answers "hello"."""
    tunnel.service.fresh(reply())
    return [binary("forward"), "forward", "--connect.url", tunnel.node.proxy_url, *tunnel.piko.dialling]


def run(*words: object, **options: object) -> subprocess.CompletedProcess:
    return subprocess.run(words, capture_output=True, timeout=PATIENCE, check=False, **options)


@contextlib.contextmanager
def started(*words: object) -> Iterator[subprocess.Popen]:
    """A forward whose command has printed its first line."""
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "started\n"
            yield process
        finally:
            process.kill()


def test_the_command_gets_a_free_port_in_variables_and_arguments(forward: list) -> None:
    words = ["{host}:{port}", "--help", "--", "status"]
    env = {**os.environ, "PGHOST": "elsewhere", "PGHOSTADDR": "192.0.2.1"}
    done = run(*forward, "raw", "--", sys.executable, "-c", REPORT, *words, env=env)
    assert (done.returncode, done.stderr) == (0, b"")
    seen = json.loads(done.stdout)
    port = seen["PIKO_PORT"]
    assert seen["body"] == "hello" and seen["words"] == [f"127.0.0.1:{port}", *words[1:]]
    assert {seen[name] for name in ("PGHOST", "PGHOSTADDR", "MYSQL_HOST", "PIKO_HOST")} == {"127.0.0.1"}
    assert seen["PIKO_ENDPOINT"] == "raw"
    assert seen["PGPORT"] == seen["MYSQL_TCP_PORT"] == port
    assert not listening(f"127.0.0.1:{port}")


def test_variables_of_a_shell_and_doubled_braces_are_no_placeholders(forward: list) -> None:
    script = 'host=a port=b; echo ${host}:${port} {{host}}:{{port}} {host} {other}; test {port} = "$PIKO_PORT"'
    done = run(*forward, "0", "raw", "--", "sh", "-c", script)
    assert (done.returncode, done.stdout) == (0, b"a:b {host}:{port} 127.0.0.1 {other}\n")


def test_a_forward_inside_a_forward_reaches_its_own_endpoint(piko: Piko, tmp_path: pathlib.Path) -> None:
    node = piko.server()
    (tmp_path / "ask.py").write_text(
        "import sys, urllib.request\n"
        "print(urllib.request.build_opener(urllib.request.ProxyHandler({})).open('http://' + sys.argv[-1]).read().decode())\n")
    words = [str(word) for word in (binary("forward"), "forward", "--connect.url", node.proxy_url, *piko.dialling)]
    ask = f"{sys.executable} {tmp_path}/ask.py {{host}}:{{port}}"
    inner = shlex.join([*words, "staging", "--"])

    with Service(reply(body=b"production")) as production, Service(reply(body=b"staging")) as staging:
        piko.agent("tcp", node, "production", production.addr)
        piko.agent("tcp", node, "staging", staging.addr)
        for command, expected in [
            (shlex.split(f"{inner} {ask}"), "staging"),
            (shlex.split(f"{inner} {ask.replace('{', '{{').replace('}', '}}')}"), "staging"),
            (["sh", "-c", f"{ask} && {inner} {ask}; {ask}"], "production staging production"),
            (["sh", "-c", f"{inner} {ask} | {{ cat; {ask}; }}"], "staging production"),
            (["sh", "-c", f"{inner} 2>&1 \\\n sh -c '{ask}; {ask}'\n{ask}"], "staging staging production"),
            (["sh", "-c", f'echo "$({inner} env A="$(echo a | cat)" {ask})" $({ask})'], "staging production"),
            (["sh", "-c", f": forward; : --; {ask}"], "production"),
        ]:
            done = run(*words, "0", "production", "--", *command, text=True)
            assert (done.returncode, done.stdout.split()) == (0, expected.split()), done


def test_the_command_uses_the_connection_of_the_probe(piko: Piko, service: Service) -> None:
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    script = CLIENT + "print('started', flush=True)\ninput()\nprint(ask())\n"
    with Link(node.proxy) as link:
        flags = ["--connect.url", f"http://{link.addr}", *piko.connect_token]  # the relay speaks TLS only to the node
        with started(binary("forward"), "forward", "db", *flags, "--", sys.executable, "-c", script) as process:
            link.refuse()
            assert process.communicate("\n", PATIENCE)[0] == "hello\n"


@pytest.mark.parametrize("size", [3, 200_000])
def test_the_forward_exits_when_the_agent_has_the_last_bytes(piko: Piko, size: int) -> None:
    """The service neither reads nor closes before that."""
    has_exited, received = threading.Event(), []

    def read_later(conn) -> None:
        has_exited.wait(2 * PATIENCE)
        received.append(conn.read_exact(size) + conn.sock.recv(1))

    script = CLIENT + (
        "with socket.create_connection((os.environ['PIKO_HOST'], int(os.environ['PIKO_PORT']))) as client:\n"
        f"    client.sendall(b'x' * {size})\n"
    )
    with Service(read_later, raw=True) as service:
        node = piko.server()
        agent = piko.agent("tcp", node, "db", service.addr)
        flags = ["--connect.url", node.proxy_url, *piko.dialling, "--grace-period", "10m"]
        done = run(binary("forward"), "forward", "db", *flags, "--", sys.executable, "-c", script)
        has_exited.set()
        assert (done.returncode, done.stderr) == (0, b"")
        assert eventually(lambda: received) == [b"x" * size]
    for process, message in ((agent, "session ended"), (node, "connection")):
        assert "error" not in process.wait_line(lambda line, message=message: line["msg"] == message)


def test_an_unread_reply_is_no_lost_upload(piko: Piko) -> None:
    """The session has closed, but the connection of the command's child is still open when the forward exits."""
    has_replied = threading.Event()

    def respond(conn) -> None:
        assert conn.read_exact(3) + conn.sock.recv(1) == b"ask"
        conn.sock.sendall(b"x" * 120_000)
        has_replied.set()

    script = (
        "import os, socket\n"
        "client = socket.socket()\n"
        "client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)\n"
        "client.connect((os.environ['PIKO_HOST'], int(os.environ['PIKO_PORT'])))\n"
        "client.sendall(b'ask')\n"
        "client.shutdown(socket.SHUT_WR)\n"
        "print('started', flush=True)\n"
        "input()\n"
        "if os.fork() == 0: os.read(0, 1)\n"
    )
    with Service(respond, raw=True) as service:
        node = piko.server()
        agent = piko.agent("tcp", node, "db", service.addr)
        flags = ["--connect.url", node.proxy_url, *piko.dialling, "--grace-period", "1s"]
        with started(binary("forward"), "forward", "db", *flags, "--", sys.executable, "-c", script) as process:
            agent.wait_line(lambda line: line["msg"] == "session ended")
            print(file=process.stdin, flush=True)
            assert process.wait(PATIENCE) == 0 and has_replied.is_set()


UPLOAD = 600_000


@pytest.fixture
def upload(piko: Piko) -> Iterator[types.SimpleNamespace]:
    """A command has sent UPLOAD bytes and exited, and most of them have yet to cross a slow link."""
    scene = types.SimpleNamespace(received=0, limit=UPLOAD)

    def count(conn) -> None:
        while scene.received < scene.limit and (data := conn.read_some()):
            scene.received += len(data)

    script = CLIENT + (
        "with socket.create_connection((os.environ['PIKO_HOST'], int(os.environ['PIKO_PORT']))) as client:\n"
        f"    client.sendall(bytes({UPLOAD}))\n"
        "print(os.getpid())\n"
    )
    node = piko.server()
    with Service(count, raw=True) as service, Link(node.proxy, rate=20_000) as scene.link:
        scene.agent = piko.agent("tcp", node, "db", service.addr)
        flags = ["--connect.url", f"http://{scene.link.addr}", *piko.connect_token, "--grace-period", "1s"]
        words = [binary("forward"), "forward", "db", *flags, "--", sys.executable, "-c", script]
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as scene.forward:
            try:
                command = pathlib.Path("/proc", scene.forward.stdout.readline().strip())
                eventually(lambda: scene.received and not command.exists())
                yield scene
            finally:
                scene.forward.kill()


def test_an_upload_outlasts_the_grace_period_and_a_broken_link(upload) -> None:
    upload.link.rate = 200_000
    upload.link.drop()
    assert upload.forward.wait(3 * PATIENCE) == 0
    eventually(lambda: upload.received == UPLOAD)


@pytest.mark.parametrize("fault", ["ctrl-c", "crash", "stop", pytest.param("stall", marks=pytest.mark.slow)])
def test_a_lost_upload_fails_a_command_that_succeeded(upload, fault: str) -> None:
    if fault == "ctrl-c":
        upload.forward.send_signal(signal.SIGINT)
    elif fault == "stop":
        upload.agent.signal(signal.SIGINT)
    elif fault == "crash":
        upload.agent.kill()
        upload.agent.check()
    else:
        upload.link.refuse()
        upload.link.forget()
    assert "has not acknowledged" in upload.forward.communicate(timeout=60)[1]
    assert upload.forward.returncode == 1 and upload.received < UPLOAD


def test_a_service_that_closes_first_is_no_loss(upload) -> None:
    upload.limit = 0
    assert upload.forward.wait(PATIENCE) == 0


def test_a_client_that_is_refused_at_the_descriptor_limit_gets_a_reset_and_is_a_loss(piko: Piko) -> None:
    script = (
        "import os, socket\n"
        "held = []\n"
        "try:\n"
        "    while True:\n"
        "        held.append(socket.create_connection((os.environ['PIKO_HOST'], int(os.environ['PIKO_PORT']))))\n"
        "        assert held[-1].recv(1) == b'+'\n"
        "except ConnectionResetError:\n"
        "    print('reset')\n"
    )
    with Service(lambda conn: (conn.send(b"+"), conn.read_to_end()), raw=True) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        flags = ["--connect.url", node.proxy_url, *piko.dialling, "--engine.loops", "1"]
        done = run("prlimit", "--nofile=64:64", binary("forward"), "forward", "db", *flags, "--", sys.executable, "-c", script)
    assert (done.returncode, done.stdout) == (1, b"reset\n") and b"no file descriptors left" in done.stderr, done


def test_a_given_port_is_used_with_a_numeric_host(forward: list) -> None:
    port = str(free_port())
    seen = json.loads(run(*forward, "tcp", port, "raw", "--", sys.executable, "-c", REPORT).stdout)
    assert (seen["body"], seen["MYSQL_HOST"], seen["MYSQL_TCP_PORT"]) == ("hello", "127.0.0.1", port)


def test_arguments_and_variables_need_not_be_utf8(forward: list) -> None:
    env = {**os.environb, b"PGPASSWORD": b"gr\xfcn"}
    done = run(*forward, "raw", "--", "sh", "-c", 'printf "%s %s" "$0" "$PGPASSWORD"', b"caf\xe9.sql", env=env)
    assert done.stdout == b"caf\xe9.sql gr\xfcn"


@pytest.mark.parametrize(
    ("command", "status", "message"),
    [
        (["true"], 1, b"never connected"),
        (["sh", "-c", "exit 7"], 7, b"did not connect"),
        (["sh", "-c", "kill -KILL $$"], 137, b"did not connect"),
        (["no-such-client"], 127, b"no-such-client: command not found"),
        (["/etc/passwd"], 126, b"/etc/passwd: permission denied"),
    ],
)
def test_the_exit_status_is_that_of_the_command(forward: list, command: list[str], status: int, message: bytes) -> None:
    done = run(*forward, "raw", "--", *command)
    assert done.returncode == status and message in done.stderr and done.stderr.count(b"\n") == 1, done.stderr


def test_a_port_that_the_user_has_named_may_stay_unused(forward: list) -> None:
    for port in ("0", str(free_port())):
        done = run(*forward, port, "raw", "--", "true")
        assert (done.returncode, b"did not connect" in done.stderr) == (0, port != "0")


@pytest.mark.require("root")
@pytest.mark.linux
def test_a_database_client_s_port_refuses_a_sender_that_has_closed(piko: Piko, tmp_path: pathlib.Path) -> None:
    """The kernel no longer knows the user of a closed socket."""
    tool = tmp_path / "redis-cli"
    tool.write_text('#!/bin/bash\necho $PIKO_PORT; read -r line\n'
                    'exec 3<>/dev/tcp/127.0.0.1/$PIKO_PORT; echo own >&3; read -r line <&3\n')
    tool.chmod(0o755)
    received: list[bytes] = []
    with Service(lambda conn: (received.append(conn.read_exact(4)), conn.send(b"ok\n")), raw=True) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        words = [binary("forward"), "forward", "--connect.url", node.proxy_url, *piko.dialling, "db", "--", tool]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                port = process.stdout.readline().strip()
                process.send_signal(signal.SIGSTOP)
                run("bash", "-c", f"echo bad >/dev/tcp/127.0.0.1/{port}", user=60002)
                process.send_signal(signal.SIGCONT)
                process.communicate("\n", PATIENCE)
            finally:
                process.kill()
    assert (received, process.returncode) == ([b"own\n"], 0)


@pytest.mark.require("root")
@pytest.mark.linux("only Linux tells which user has connected")
@pytest.mark.parametrize("port", ["temporary", "0", "named"])
def test_only_a_named_port_admits_other_users(forward: list, port: str) -> None:
    """The user 60001 is a descendant of the command, and 60002 is not."""
    ask = "exec 3<>/dev/tcp/127.0.0.1/$0 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && head -c 8 <&3; echo"
    script = 'echo {port}; setpriv --reuid 60001 bash -c "$0" {port}; read -r line'
    address = {"temporary": [], "0": ["0"], "named": [str(free_port())]}[port]
    words = [*forward, *address, "raw", "--", "sh", "-c", script, ask]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            number, reply_to_descendant = (process.stdout.readline().strip() for _ in range(2))
            replies = [run("bash", "-c", ask, number, user=user, text=True).stdout.strip() for user in (60002, 60002, 0)]
            errors = process.communicate("\n", PATIENCE)[1]
        finally:
            process.kill()
    assert [reply_to_descendant, *replies] == ["HTTP/1.1", *["HTTP/1.1" if port == "named" else ""] * 2, "HTTP/1.1"]
    assert (process.returncode, errors.count("name a port")) == (0, port != "named")


@pytest.mark.parametrize("command", ["mongodump", "true"])
def test_a_failure_of_the_endpoint_network_names_the_likely_slip_first(forward: list, command: str) -> None:
    done = run(*forward[:2], "network", *forward[2:], "--", command, text=True)
    assert done.returncode == 1 and re.search("ENDPOINT is missing.*(Otherwise|\n.)", done.stderr), done


@pytest.mark.parametrize(("endpoint", "hint"), [("nothing", b"start an agent"), ("web", b"'piko agent tcp'")])
def test_the_command_does_not_start_without_its_endpoint(forward: list, endpoint: str, hint: bytes) -> None:
    done = run(*forward, endpoint, "--", "echo", "started")
    assert (done.returncode, done.stdout, done.stderr.count(b"\n")) == (1, b"", 1) and hint in done.stderr, done.stderr


def test_an_endpoint_with_the_name_of_a_subcommand_needs_tcp(piko: Piko, service: Service) -> None:
    node = piko.server()
    piko.agent("tcp", node, "list", service.addr)
    flags = ["--connect.url", node.proxy_url, *piko.dialling]
    done = run(binary("forward"), "forward", "tcp", "list", *flags, "--", sys.executable, "-c", REPORT)
    assert json.loads(done.stdout)["body"] == "hello"


def test_ctrl_c_reaches_a_command_with_a_process_group_of_its_own_once(forward: list) -> None:
    script = (
        "import os, signal\n"
        "os.setpgid(0, 0)\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])\n"
        "os.write(1, b'started')\n"
        f"assert signal.sigtimedwait([signal.SIGINT], {PATIENCE})\n"
        "assert not signal.sigtimedwait([signal.SIGINT], 0.5), 'a second signal'\n"
    )
    with contextlib.closing(ForegroundJob([*forward, "0", "raw", "--", sys.executable, "-c", script])) as job:
        job.shows("started")
        job.type(CTRL_C)
        assert job.wait() == 0


def test_ctrl_c_belongs_to_the_command(forward: list) -> None:
    script = CLIENT + (
        "import signal\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])\n"
        "print('started')\n"
        "signal.sigwait([signal.SIGINT])\n"
        "assert not signal.sigtimedwait([signal.SIGINT], 0.5), 'a second signal'\n"
        "word = input('interrupted: ')\n"
        "print(word, ask())\n"
    )
    with contextlib.closing(ForegroundJob([*forward, "raw", "--", sys.executable, "-c", script])) as job:
        job.shows("started")
        job.type(CTRL_C)
        job.shows("interrupted: ")
        job.type("again\n")
        job.shows("again hello")
        assert job.wait() == 0 and job.output.endswith(b"again hello\r\n")


@pytest.mark.parametrize("number", [
    signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGWINCH])
def test_a_signal_of_a_supervisor_reaches_the_command_which_can_still_connect(forward: list, number: signal.Signals) -> None:
    script = CLIENT + (
        "import signal\n"
        f"signal.pthread_sigmask(signal.SIG_BLOCK, [{int(number)}])\n"
        "print('started', flush=True)\n"
        f"assert signal.sigtimedwait([{int(number)}], {PATIENCE})\n"
        "print(ask())\n"
        "sys.exit(3)\n"
    )
    with started(*forward, "raw", "--", sys.executable, "-c", script) as process:
        process.send_signal(number)
        assert process.stdout.read() == "hello\n" and process.wait(PATIENCE) == 3


@pytest.mark.namespaces
def test_as_process_1_the_forward_reaps_orphans(forward: list) -> None:
    script = (
        "import os, subprocess, sys, time\n"
        "orphans = [subprocess.check_output('sleep 0.1 & echo $!', shell=True, text=True).strip() for _ in range(5)]\n"
        f"end = time.monotonic() + {PATIENCE / 2}\n"
        "while any(os.path.exists(f'/proc/{pid}') for pid in orphans):\n"
        "    assert time.monotonic() < end, 'zombies'\n"
        "    time.sleep(0.02)\n"
        "sys.exit(3 if os.getppid() == 1 else 4)\n"
    )
    container = ["unshare", "--map-root-user", "--pid", "--fork", "--mount-proc"]
    done = run(*container, *forward, "raw", "--", sys.executable, "-c", script)
    assert done.returncode == 3, done.stderr


def ignored(status: str) -> set[int]:
    """The signals that a process ignores, from its file in /proc."""
    mask = int(status.partition("SigIgn:")[2].split()[0], 16)
    return {number for number in range(1, 32) if mask >> (number - 1) & 1}


def test_the_command_ignores_the_signals_that_it_would_ignore_without_piko(forward: list) -> None:
    shell, command = ["sh", "-c", 'trap "" HUP INT; exec "$@"', "sh"], ["cat", "/proc/self/status"]
    alone, behind = run(*shell, *command, text=True), run(*shell, *forward, "raw", "--", *command, text=True)
    assert ignored(behind.stdout) == ignored(alone.stdout) >= {signal.SIGHUP, signal.SIGINT}


def test_a_forward_in_the_background_of_a_script_ignores_ctrl_c(piko: Piko, service: Service) -> None:
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    forward = piko.forward(node, "db", prefix=["sh", "-c", 'trap "" INT; exec "$@"', "sh"])
    assert signal.SIGINT in ignored(pathlib.Path(f"/proc/{forward.pid}/status").read_text())
    forward.signal(signal.SIGINT)
    assert fetch(forward.addr, "any").body == b"hello"
