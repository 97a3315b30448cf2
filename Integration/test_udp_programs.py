# SPDX-License-Identifier: MIT
# Real programs that speak UDP, through a public port and an agent. `scripts/install-deps apps` installs them.

import fcntl
import json
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from harness.piko import Piko
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually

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
def reach(piko: Piko, tmp_path: Path) -> Callable[[int], int]:
    """Puts the UDP service at a port of this machine behind piko, and returns the port for its clients."""

    def make(service: int) -> int:
        port = free_port()
        config = tmp_path / f"server-{port}.yaml"
        config.write_text(json.dumps({
            "ports": [
                {"addr": f"127.0.0.1:{port}", "endpoint_id": "udp", "protocol": "udp"},
                {"addr": f"127.0.0.1:{port}", "endpoint_id": "tcp"},
            ]
        }))
        server = piko.server("--config.path", config)
        piko.agent("udp", server, "udp", f"127.0.0.1:{service}")
        piko.agent("tcp", server, "tcp", f"127.0.0.1:{service}")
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


UNPROVEN = pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="a public port sends only a few packets to a client that has sent one"
)


@pytest.mark.parametrize("direction", [pytest.param([], id="up"), pytest.param(["--reverse"], id="down", marks=UNPROVEN)])
def test_iperf(start: Callable[..., Process], reach: Callable[[int], int], direction: list[str]) -> None:
    """iperf3 counts sent packets, and only the losses before the last packet that arrived. So this compares bytes."""
    service = free_port()
    start("iperf3", "--server", "--port", service, "--bind", "127.0.0.1")
    command = ["iperf3", "--json", "--client", "127.0.0.1", "--port", reach(service), "--udp", "--bitrate", "8M",
               "--length", "1400", "--time", "2", "--window", "2M", *direction]
    end = json.loads(output(*command))["end"]
    sent, received = end["sum_sent"]["bytes"], end["sum_received"]["bytes"]
    assert sent > 1000 * 1400 and received > 0.95 * sent, f"{received // 1400} of {sent // 1400} packets arrived"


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
            while select.select([terminal], [], [], 0.05)[0]:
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
