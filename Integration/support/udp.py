# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_udp.py that other tests use, too.

import json
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness.piko import Node, Piko
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import PATIENCE
from peer.wire import readable


def udp() -> socket.socket:
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    made.bind(("127.0.0.1", free_port()))
    made.settimeout(10)
    return made


def with_port(directory: Path, port: int, endpoint: str) -> Path:
    """The configuration of a server whose UDP port leads to the endpoint."""
    config = directory / "server.yaml"
    config.write_text(f"ports: [{{addr: '127.0.0.1:{port}', endpoint_id: {endpoint}, protocol: udp}}]\n")
    return config


def start_forward(piko: Piko, port: int, url: str, *flags: str) -> PikoProcess:
    command = piko.looped("forward", "udp", f"127.0.0.1:{port}", "game", "--connect.url", url, *piko.dialling, *flags)
    forward = piko.start(PikoProcess, "forward", command)
    forward.wait_line(lambda line: line["msg"] == "forwarding")
    return forward


@contextmanager
def echo() -> Iterator[tuple[str, set[int]]]:
    """A service that sends each packet back. Yields its address and the ports from which packets came."""
    service = udp()
    service.settimeout(None)  # it may be idle for any time
    seen: set[int] = set()

    def serve() -> None:
        while True:
            packet, client = service.recvfrom(65536)
            if packet == b"end":
                return
            seen.add(client[1])
            service.sendto(packet, client)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield f"127.0.0.1:{service.getsockname()[1]}", seen
    finally:
        while thread.is_alive():  # a full receive buffer drops the packet
            service.sendto(b"end", service.getsockname())
            thread.join(1)
        service.close()


def dropped(server: Node, reason: str) -> int:
    return server.metric(f'piko_udp_packets_dropped_total{{reason="{reason}"}}')


def answer(client: socket.socket, port: int, packet: bytes) -> bytes:
    """The first packets of a client may be lost while its way is made."""
    client.settimeout(2)
    for _ in range(10):
        client.sendto(packet, ("127.0.0.1", port))
        with suppress(TimeoutError):
            while client.recv(65536) != packet:  # a late answer to an earlier packet that was sent twice
                pass
            return packet
    raise AssertionError("no answer")


class Network:
    """A router between agents and the node's port for datagrams. It can block them, all or the large ones, and give
    agents a new address."""

    def __init__(self, node: int, host: str = "127.0.0.1") -> None:
        self.node = (host, node)
        self.inside, self.outside = udp(), udp()
        self.agent = None
        self.is_blocked = False
        self.largest = 65536
        self.sizes: list[int] = []
        self.senders: set[tuple[str, int]] = set()
        self.is_open = True
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    @property
    def port(self) -> int:
        return self.inside.getsockname()[1]

    @property
    def passed(self) -> int:
        return len(self.sizes)

    def run(self) -> None:
        while self.is_open:
            for ready in readable([self.inside, self.outside], 0.05):
                packet, source = ready.recvfrom(65536)
                if self.is_blocked or len(packet) > self.largest:
                    continue
                self.sizes.append(len(packet))
                if ready is self.inside:
                    self.agent = source
                    self.outside.sendto(packet, self.node)
                else:
                    self.senders.add(source)
                    self.inside.sendto(packet, self.agent)

    def change_address(self) -> None:
        self.outside = udp()

    def close(self) -> None:
        self.is_open = False
        self.thread.join()


class Game:
    """A client that sends 50 packets a second, and notes the longest time without an answer."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.socket = udp()
        self.socket.settimeout(0.02)
        self.longest = 0.0
        self.last = time.monotonic()

    def play(self, seconds: float) -> float:
        """Plays for this long, and until the next answer. Returns the longest pause."""
        self.longest, self.last = 0.0, time.monotonic()
        end = self.last + seconds
        while self.last < end:
            assert time.monotonic() < end + PATIENCE, "no answer"
            self.socket.sendto(b"move", ("127.0.0.1", self.port))
            step = time.monotonic() + 0.02
            while time.monotonic() < step:
                with suppress(TimeoutError, ConnectionRefusedError):
                    self.socket.recv(100)
                    self.longest = max(self.longest, time.monotonic() - self.last)
                    self.last = time.monotonic()
        return self.longest


def way(server: Node) -> list[str]:
    """Which way packets take, as the status pages say."""
    return [row["packets"] for row in json.loads(server.ask("/status/upstream/agents").body)]
