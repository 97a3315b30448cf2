# SPDX-License-Identifier: MIT
# Stand-ins for tens of thousands of agents. Each has its own token, source address and endpoint, and keeps tunnels to
# two nodes. It pings, redials and hands over as docs/development/protocol.md requires, and answers each request without
# a body with its endpoint. `StandIns` controls worker processes, which run this file. Needs only the standard library.

import asyncio
import base64
import collections
import contextlib
import gc
import hmac
import ipaddress
import json
import os
import random
import resource
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from typing import cast

# During a handover an agent has three sockets. A process may be limited to 20,000.
AGENTS_PER_WORKER = 6000
FRAME = struct.Struct(">xBHII")
DATA, WINDOW, PING, GO_AWAY = range(4)
SYN, ACK, FIN = 1, 2, 4
KEEPALIVE_PING, LAST_PING = 1, 2
IP_BIND_ADDRESS_NO_PORT = 24


def subject(number: int) -> str:
    return f"plant-{number:06}"


def endpoint(number: int) -> str:
    return f"{subject(number)}-api"


def sign(secret: str, name: str, **piko: object) -> str:
    """Returns a JWT for the subject `name`. `piko` is the claim of that name."""

    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    today = int(time.time()) // 86400 * 86400
    claims = {"sub": name, "iat": today, "exp": today + 365 * 86400, "piko": piko}
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return f"{signed}.{encode(hmac.digest(secret.encode(), signed.encode(), 'sha256'))}"


class StandIns:
    """Agents by number. `secret` signs their tokens. A longer `lost_timeout`, in seconds, means fewer pings."""

    def __init__(self, secret: str, lost_timeout: int = 60) -> None:
        self._settings = {"secret": secret, "lost_timeout": lost_timeout}
        self._workers: dict[int, subprocess.Popen[str]] = {}
        self._ports: list[int] = []
        self._lock = threading.Lock()

    def balance(self, ports: Iterable[int]) -> None:
        """Sets the upstream ports on 127.0.0.1 for later dials, as the backends of a load balancer."""
        self._ports = list(ports)
        self._broadcast()

    def add(self, numbers: Iterable[int], within: float = 0) -> None:
        """Starts agents at random times within so many seconds. Does not wait for their tunnels."""
        self._broadcast("add", numbers, within)

    def drop(self, numbers: Iterable[int]) -> None:
        """Closes the tunnels of agents without notice, as a killed process does."""
        self._broadcast("drop", numbers)

    def tunnels(self) -> int:
        """The number of open tunnels."""
        return self._broadcast()

    @contextlib.contextmanager
    def churn(self, online: Iterable[int], offline: Iterable[int], per_minute: float) -> Iterator[list[int]]:
        """So many agents leave each minute, and as many return, each in turn. Yields the offline agents."""
        connected, disconnected, done = list(online), list(offline), threading.Event()

        def run() -> None:
            while not done.wait(30 / per_minute):
                disconnected.append(connected.pop(0))
                self.drop(disconnected[-1:])
                done.wait(30 / per_minute)
                connected.append(disconnected.pop(0))
                self.add(connected[-1:])

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield disconnected
        finally:
            done.set()
            thread.join()

    def close(self) -> None:
        for worker in self._workers.values():
            worker.kill()
            worker.communicate()
        self._workers.clear()

    def _broadcast(self, action: str = "", numbers: Iterable[int] = (), within: float = 0) -> int:
        shares = collections.defaultdict(list)
        for number in numbers:
            shares[number // AGENTS_PER_WORKER].append(number)

        with self._lock:
            for index in shares.keys() - self._workers.keys():
                self._workers[index] = subprocess.Popen(
                    [sys.executable, "-I", __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
                )
            for index, worker in self._workers.items():
                command = {**self._settings, "ports": self._ports, action: shares[index], "within": within}
                print(json.dumps(command), file=worker.stdin, flush=True)
            return sum(int(worker.stdout.readline()) for worker in self._workers.values() if worker.stdout)


class Balancer:
    """What the agents of a worker share."""

    def __init__(self) -> None:
        self.ports: list[int] = []
        self.connections: collections.Counter[int] = collections.Counter()
        self.open_tunnels = 0


class Tunnel(asyncio.Protocol):
    transport: asyncio.Transport | None = None

    def __init__(self, agent: "Agent", port: int) -> None:
        self.agent = agent
        self.port = port
        self.loop = asyncio.get_running_loop()
        self.is_open = False
        self.answered = asyncio.Event()
        self.needs_successor = asyncio.Event()
        self.websocket_bytes = b""
        self.yamux_bytes = b""
        agent.tunnels[port] = self
        agent.balancer.connections[port] += 1

    async def dial(self) -> bool:
        connection = socket.socket(proto=socket.IPPROTO_TCP)
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
            connection.bind((self.agent.address, 0))
            await self.loop.sock_connect(connection, ("127.0.0.1", self.port))
            await self.loop.create_connection(lambda: self, sock=connection)
        except OSError:
            self.close()
        await self.answered.wait()
        return self.is_open

    def retire(self) -> None:
        self.send(FRAME.pack(GO_AWAY, 0, 0, 0) + FRAME.pack(PING, SYN, 0, LAST_PING))

    def close(self) -> None:
        if self.agent.tunnels.get(self.port) is self:
            del self.agent.tunnels[self.port]
            self.agent.balancer.connections[self.port] -= 1
            self.agent.balancer.open_tunnels -= self.is_open
        self.is_open = False
        self.answered.set()
        self.needs_successor.set()
        if self.transport:
            self.transport.close()

    def send(self, frames: bytes) -> None:
        assert len(frames) < 126
        if self.transport and self.is_open:
            self.transport.write(struct.pack("BB4x", 0x82, 0x80 + len(frames)) + frames)

    def ping(self) -> None:
        if self.is_open:
            self.send(FRAME.pack(PING, SYN, 0, KEEPALIVE_PING))
            self.loop.call_later(self.agent.lost_timeout * random.uniform(0.42, 0.83), self.ping)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.write(self.agent.head)

    def connection_lost(self, exc: Exception | None) -> None:
        self.close()

    def data_received(self, data: bytes) -> None:
        data = self.websocket_bytes + data
        if not self.is_open and b"\r\n\r\n" in data:
            if not data.startswith(b"HTTP/1.1 101"):
                return self.close()
            data = data.partition(b"\r\n\r\n")[2]
            self.is_open = True
            self.agent.balancer.open_tunnels += 1
            self.answered.set()
            # A random phase makes the rate of pings steady from the start.
            self.loop.call_later(self.agent.lost_timeout * random.uniform(0, 0.62), self.ping)

        while self.is_open and len(data) >= 2:
            start = {126: 4, 127: 10}.get(data[1], 2)
            end = start + (int.from_bytes(data[2:start], "big") or data[1])
            if len(data) < end:
                break
            if data[0] == 0x88:
                return self.close()
            self.yamux_bytes += data[start:end]
            data = data[end:]
        self.websocket_bytes = data

        while len(self.yamux_bytes) >= FRAME.size:
            kind, flags, stream, value = FRAME.unpack_from(self.yamux_bytes)
            end = FRAME.size + (value if kind == DATA else 0)
            if len(self.yamux_bytes) < end:
                break
            self.yamux_bytes = self.yamux_bytes[end:]
            self.frame_received(kind, flags, stream, value)

    def frame_received(self, kind: int, flags: int, stream: int, value: int) -> None:
        if kind == DATA and value:
            body = self.agent.endpoint.encode()
            response = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
            self.send(FRAME.pack(WINDOW, ACK, stream, 0) + FRAME.pack(DATA, FIN, stream, len(response)) + response)
        elif kind == PING and flags & SYN:
            self.send(FRAME.pack(PING, ACK, 0, value))
        elif kind == PING and value == LAST_PING:
            # The node may still be reading the last responses.
            self.loop.call_later(1, self.close)
        elif kind == GO_AWAY and value in (0, 16):
            self.loop.call_later(random.random(), self.needs_successor.set)


class Agent:
    def __init__(self, number: int, balancer: Balancer, secret: str, lost_timeout: int, delay: float) -> None:
        self.balancer = balancer
        self.lost_timeout = lost_timeout
        self.endpoint = endpoint(number)
        self.address = str(ipaddress.IPv4Address("127.1.0.1") + number)
        fields = {
            "host": "localhost",
            "connection": "Upgrade",
            "upgrade": "websocket",
            "sec-websocket-version": 13,
            "sec-websocket-key": base64.b64encode(os.urandom(16)).decode(),
            "user-agent": "piko/0.3.0",
            "authorization": f"Bearer {sign(secret, subject(number), endpoints=[self.endpoint])}",
            "x-piko-agent": os.urandom(8).hex(),
            "x-piko-listener": os.urandom(8).hex(),
            "x-piko-protocol": "http",
            "x-piko-lost-timeout": lost_timeout * 1000,
        }
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        self.head = f"GET /piko/v1/upstream/{self.endpoint} HTTP/1.1\r\n{lines}\r\n".encode()
        self.tunnels: dict[int, Tunnel] = {}
        self.tasks = [asyncio.create_task(self.keep_tunnel(delay)) for _ in range(2)]

    async def keep_tunnel(self, delay: float) -> None:
        await asyncio.sleep(delay)
        previous: Tunnel | None = None
        failures = 0
        while True:
            tunnel = await self.dial(is_retry=failures > 0)
            if previous and any(one.is_open and one is not previous for one in self.tunnels.values()):
                previous.loop.call_later(2, previous.retire)
                previous = None

            if tunnel:
                await tunnel.needs_successor.wait()
                previous = tunnel
                failures = 0
            else:
                failures = min(failures + 1, 7)
                await asyncio.sleep(random.uniform(0, 0.1 * 2**failures))

    async def dial(self, is_retry: bool) -> Tunnel | None:
        """Picks the node with the fewest connections. That may be a dead one, so a retry picks at random."""
        ports = [port for port in self.balancer.ports if port not in self.tunnels]
        if not ports:
            return None
        random.shuffle(ports)
        tunnel = Tunnel(self, ports[0] if is_retry else min(ports, key=self.balancer.connections.__getitem__))
        return tunnel if await tunnel.dial() else None

    def stop(self) -> None:
        for task in self.tasks:
            task.cancel()
        for tunnel in list(self.tunnels.values()):
            tunnel.close()


async def run_worker() -> None:
    """Answers each command on the standard input with the number of open tunnels. Exits with its parent."""
    balancer = Balancer()
    agents: dict[int, Agent] = {}
    while line := await asyncio.to_thread(sys.stdin.readline):
        command = json.loads(line)
        balancer.ports = command["ports"]
        for number in agents.keys() & command.get("drop", ()):
            agents.pop(number).stop()
        for number in command.get("add", ()) - agents.keys():
            delay = random.uniform(0, command["within"])
            agents[number] = Agent(number, balancer, command["secret"], command["lost_timeout"], delay)
        print(balancer.open_tunnels, flush=True)


if __name__ == "__main__":
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    gc.set_threshold(100_000)
    asyncio.run(run_worker())
