# SPDX-License-Identifier: MIT
# Real programs that speak UDP, through a public port or a forward, and an agent.
# `scripts/install-deps apps` installs them.

import fcntl
import json
import os
import pty
import re
import select
import signal
import socket
import struct
import subprocess
import termios
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from harness.piko import Piko
from harness.ports import free_port
from harness.process import PikoProcess, Process
from harness.usage import eventually
from peer.wire import readable

pytestmark = [pytest.mark.long, pytest.mark.timeout(120)]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Process]]:
    started: list[Process] = []

    def run(*command: object) -> Process:
        started.append(Process(command, tmp_path, f"program-{len(started)}", cwd=tmp_path))
        return started[-1]

    yield run
    for process in started:
        process.end(15)


@pytest.fixture
def entry() -> str:
    """Where clients send their packets. Tests with `unlimited` replace it."""
    return "public port"


unlimited = pytest.mark.parametrize("entry", ["forward", "private port"])


@pytest.fixture
def reach(piko: Piko, tmp_path: Path, entry: str) -> Callable[..., int]:
    """Puts the UDP service at a port of this machine behind piko, and returns the port for its clients."""

    def make(service: int, *agent_flags: str) -> int:
        port = free_port()
        limits = {"amplification_limits": False} if entry == "private port" else {}
        ports = [
            {"addr": f"127.0.0.1:{port}", "endpoint_id": "udp", "protocol": "udp", **limits},
            {"addr": f"127.0.0.1:{port}", "endpoint_id": "tcp"},
        ]
        config = tmp_path / f"server-{port}.yaml"
        config.write_text(json.dumps({"ports": ports[1:] if entry == "forward" else ports}))
        server = piko.server("--config.path", config)
        piko.agent("udp", server, "udp", f"127.0.0.1:{service}", *agent_flags)
        piko.agent("tcp", server, "tcp", f"127.0.0.1:{service}")
        if entry == "forward":
            command = piko.looped("forward", "udp", port, "udp", "--connect.url", server.proxy_url, *piko.dialling)
            piko.start(PikoProcess, "forward", command).wait_line(lambda line: line["msg"] == "forwarding")
        return port

    return make


def output(*command: object, seconds: float = 30) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=seconds, check=False)
    return done.stdout + done.stderr


def test_dns(start: Callable[..., Process], reach: Callable[[int], int]) -> None:
    service = free_port()
    start("dnsmasq", "--keep-in-foreground", "--no-resolv", "--no-hosts", "--listen-address=127.0.0.1",
          "--bind-interfaces", f"--port={service}", "--address=/game.test/192.0.2.7", "--pid-file=",
          "--conf-file=/dev/null")
    port = reach(service)
    assert output("dig", "+short", "@127.0.0.1", "-p", port, "game.test").strip() == "192.0.2.7"


@unlimited
@pytest.mark.parametrize("direction", [pytest.param([], id="up"), pytest.param(["--reverse"], id="down")])
def test_iperf(start: Callable[..., Process], reach: Callable[[int], int], direction: list[str]) -> None:
    """iperf3 counts sent packets, and only the losses before the last packet that arrived. So this compares bytes.
    The rate is above the 2 MB a second of a port with limits."""
    service = free_port()
    start("iperf3", "--server", "--port", service, "--bind", "127.0.0.1")
    command = ["iperf3", "--json", "--client", "127.0.0.1", "--port", reach(service), "--udp", "--bitrate", "30M",
               "--length", "1400", "--time", "2", "--window", "2M", *direction]
    end = json.loads(output(*command))["end"]
    sent, received = end["sum_sent"]["bytes"], end["sum_received"]["bytes"]
    assert sent > 1000 * 1400 and received > 0.95 * sent, f"{received // 1400} of {sent // 1400} packets arrived"


RECORD = "v=" + "x" * 240


def start_unbound(start: Callable[..., Process], directory: Path, port: int, *options: str) -> Process:
    lines = [
        f"interface: 127.0.0.1@{port}", 'username: ""', 'chroot: ""', 'pidfile: ""', f'directory: "{directory}"',
        "use-syslog: no", "do-daemonize: no", 'module-config: "iterator"', 'local-zone: "." static',
        *(f"local-data: 'game.test. TXT \"{text}\"'" for text in (RECORD, RECORD[:150])), *options,
    ]
    (directory / "unbound.conf").write_text("server:\n" + "".join(f"    {line}\n" for line in lines))
    unbound = start("unbound", "-d", "-c", directory / "unbound.conf")
    eventually(lambda: "start of service" in unbound.log, what="Unbound")
    return unbound


@unlimited
@pytest.mark.alone
def test_300_lookups_a_second(start: Callable[..., Process], reach: Callable[..., int], tmp_path: Path) -> None:
    """Each lookup has a source port of its own and no retry. Their replies exceed the 64 kB a second of a port with
    limits, and their number its 1,000 new clients."""
    service, count = free_port(), 3000
    start_unbound(start, tmp_path, service)
    port = reach(service)
    question = b"\x01\0\0\x01" + bytes(6) + b"\x04game\x04test\0\0\x10\0\x01"
    waiting: dict[int, tuple[socket.socket, bytes]] = {}
    answered = 0
    with ExitStack() as stack:
        poll = stack.enter_context(select.epoll())

        def receive(seconds: float) -> bool:
            nonlocal answered
            for descriptor, _ in poll.poll(seconds):
                client, query_id = waiting.pop(descriptor)
                with client:
                    reply = client.recv(2000)
                answered += reply.startswith(query_id) and RECORD.encode() in reply
            return not waiting

        begin = time.monotonic()
        for number in range(count):
            while (pause := begin + number / 300 - time.monotonic()) > 0:
                receive(pause)
            client = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            waiting[client.fileno()] = client, number.to_bytes(2, "big")
            poll.register(client, select.EPOLLIN)
            client.sendto(number.to_bytes(2, "big") + question, ("127.0.0.1", port))
        end = time.monotonic() + 10
        while not receive(0.1) and time.monotonic() < end:
            pass
    assert answered == count


@unlimited
def test_unbound_learns_the_client_from_the_proxy_protocol(
    start: Callable[..., Process], reach: Callable[..., int], tmp_path: Path, entry: str
) -> None:
    service = free_port()
    # The agent sends from 127.0.0.1. The client of a forward has the forward's address.
    client = "127.0.0.1" if entry == "forward" else "127.0.0.9"
    unbound = start_unbound(start, tmp_path, service, f"proxy-protocol-port: {service}", "log-queries: yes")
    port = reach(service, "--proxy-protocol", "v2")
    # Both lookups belong to one session.
    source = f"127.0.0.9#{free_port()}"
    for _ in range(2):
        assert RECORD in output("dig", "+short", "+tries=1", "-b", source, "@127.0.0.1", "-p", port, "game.test", "TXT")
    assert unbound.log.count(f"{client} game.test. TXT") == 2


@unlimited
def test_a_burst_of_syslog(start: Callable[..., Process], reach: Callable[..., int], tmp_path: Path) -> None:
    service, arrived, config = free_port(), tmp_path / "arrived", tmp_path / "rsyslog.conf"
    config.write_text(f"""
        module(load="imudp")
        input(type="imudp" address="127.0.0.1" port="{service}")
        template(name="text" type="string" string="%msg%\\n")
        if $app-name == "burst" then action(type="omfile" file="{arrived}" template="text")
    """)
    start("rsyslogd", "-n", "-i", "NONE", "-f", config)
    eventually(lambda: f" 0100007F:{service:04X} " in Path("/proc/net/udp").read_text(), what="rsyslog")
    lines = [f"line {number:03} " + "x" * 200 for number in range(100)]
    (tmp_path / "lines").write_text("\n".join(lines) + "\n")
    output("logger", "--udp", "--server", "127.0.0.1", "--port", reach(service), "--tag", "burst", "--file",
           tmp_path / "lines")
    eventually(lambda: arrived.exists() and sorted(arrived.read_text().splitlines()) == lines, what="all lines")


def test_time(start: Callable[..., Process], reach: Callable[[int], int], tmp_path: Path) -> None:
    service = free_port()
    (tmp_path / "server.conf").write_text(
        f"port {service}\nbindaddress 127.0.0.1\nlocal stratum 3\nallow\ncmdport 0\npidfile {tmp_path}/chronyd.pid\n")
    start("chronyd", "-x", "-d", "-U", "-f", tmp_path / "server.conf")
    port = reach(service)
    text = output("chronyd", "-Q", "-t", "10", "-U", "-f", "/dev/null", f"server 127.0.0.1 port {port} iburst",
                  f"pidfile {tmp_path}/client.pid", "cmdport 0")
    offset = re.search(r"System clock wrong by (-?[0-9.]+) seconds", text)
    assert offset and abs(float(offset[1])) < 0.1, text


def test_calls(start: Callable[..., Process], reach: Callable[[int], int]) -> None:
    service = free_port()
    start("sipp", "-sn", "uas", "-i", "127.0.0.1", "-p", service, "-nostdin")
    port = reach(service)
    text = output("sipp", "-sn", "uac", f"127.0.0.1:{port}", "-i", "127.0.0.1", "-p", free_port(), "-m", "5", "-r", "5",
                  "-d", "200", "-nostdin", "-timeout", "20")
    assert re.search(r"Successful call\s*\|\s*\d+\s*\|\s*5\b", text), text[-3000:]


def test_mosh(reach: Callable[[int], int], tmp_path: Path) -> None:
    service = free_port()
    environment = os.environ | {"LC_ALL": "C.UTF-8", "TERM": "xterm", "HOME": str(tmp_path)}
    begun = subprocess.run(["mosh-server", "new", "-i", "127.0.0.1", "-p", str(service), "--", "/bin/sh"],
                           capture_output=True, text=True, env=environment, timeout=30, check=True)
    key = re.search(r"MOSH CONNECT \d+ (\S+)", begun.stdout)[1]
    server = int(re.search(r"pid = (\d+)", begun.stdout + begun.stderr)[1])
    port = reach(service)
    child, terminal = pty.fork()
    if child == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        os.execvpe("mosh-client", ["mosh-client", "127.0.0.1", str(port)], environment | {"MOSH_KEY": key})
    seen = b""

    def shows(text: bytes) -> bool:
        nonlocal seen
        with suppress(OSError):  # the terminal has ended
            while readable([terminal], 0.05):
                seen += os.read(terminal, 65536)
        return text in seen

    try:
        eventually(lambda: shows(b"$") or shows(b"#"), 20, "a prompt")
        os.write(terminal, b"echo $((6*7*1009))\n")
        eventually(lambda: shows(b"42378"), 20, "an answer in the terminal")
    finally:
        os.kill(server, signal.SIGTERM)
        os.close(terminal)
        os.waitpid(child, 0)


def test_wireguard(reach: Callable[[int], int], start: Callable[..., Process], tmp_path: Path) -> None:
    """Two tunnel interfaces in network namespaces of their own. Their sockets stay in that of the test."""
    service = free_port()
    port = reach(service)
    keys = [subprocess.check_output(["wg", "genkey"], text=True).strip() for _ in range(2)]
    public = [subprocess.check_output(["wg", "pubkey"], input=key, text=True).strip() for key in keys]
    spaces = [f"piko-{os.getpid()}-{index}" for index in range(2)]
    try:
        for index, space in enumerate(spaces):
            name = f"wg{os.getpid() % 10000}x{index}"
            (tmp_path / name).write_text(keys[index])
            start("wireguard-go", "--foreground", name)
            eventually(lambda name=name: Path(f"/var/run/wireguard/{name}.sock").exists(), 10, name)
            peer = ["peer", public[1 - index], "allowed-ips", "10.77.0.0/24"]
            own = ["listen-port", service] if index else []
            other = [] if index else ["endpoint", f"127.0.0.1:{port}"]
            key = ["private-key", tmp_path / name]
            subprocess.run(["wg", "set", name, *key, *map(str, own), *peer, *other], check=True)
            for command in (
                f"ip netns add {space}", f"ip link set {name} netns {space}",
                f"ip -n {space} addr add 10.77.0.{index + 1}/24 dev {name}", f"ip -n {space} link set {name} up",
            ):
                subprocess.run(command.split(), check=True)
        ping = "ping -c 5 -i 0.2 -s 1392 -M do 10.77.0.2"
        text = output("ip", "netns", "exec", spaces[0], *ping.split())
        assert " 0% packet loss" in text, text
    finally:
        for space in spaces:
            subprocess.run(["ip", "netns", "del", space], check=False)
