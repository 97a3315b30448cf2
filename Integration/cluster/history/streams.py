# SPDX-License-Identifier: MIT
# Clients and services whose bytes follow from the number of their stream, so that each receiver can verify them.

import collections
import contextlib
import dataclasses
import itertools
import random
import socket
import threading
import time
from collections.abc import Callable, Iterator

from peer import http1
from peer.service import Connection
from peer.websocket import UPGRADE, accept_key
from peer.wire import Ended, Wire, connect

# Longer than `connect.resume`, the longest wait of piko.
HANG = 150.0
# The largest size of each direction, and the longest duration in seconds.
KINDS = {
    "GET": (200_000, 0),
    "PUT": (100_000, 1),
    "POST": (300_000, 3),
    "WebSocket": (100_000, 30),
    "TCP": (300_000, 30),
}


@dataclasses.dataclass
class Stream:
    """One request or connection. `failure` is empty if its client has received everything."""

    number: int
    kind: str
    site: str
    seconds: float
    sizes: dict[str, int]
    begin: float = dataclasses.field(default_factory=time.monotonic)
    end: float = 0.0
    arrivals: int = 0
    # Whether it reached the service before its client had ended it.
    was_open: bool = False
    failure: str = ""

    def data(self, direction: str) -> bytes:
        """A third of the TCP streams each has random bytes, text, and text between long runs of zeros."""
        size = self.sizes[direction]
        data = random.Random(f"{self.number} {direction}").randbytes(size)
        if self.kind != "TCP" or self.number % 3 == 0:
            return data
        text = data.hex().encode()[:size]
        return text if self.number % 3 == 1 else b"".join(
            text[start:start + 16].ljust(50_000, b"\0") for start in range(0, size, 50_000))[:size]

    def send(self, direction: str, write: Callable[[bytes], object]) -> None:
        data, steps = self.data(direction), 1 + int(self.seconds * 4)
        size = len(data) // steps + 1
        for start in range(0, len(data), size):
            time.sleep(0.25 if start else 0)
            write(data[start:start + size])


def chunks(wire: Wire) -> Iterator[bytes]:
    while data := http1.read_chunk(wire):
        yield data
    http1.read_trailers(wire)


def raw(wire: Wire, count: int | None) -> Iterator[bytes]:
    """Yields `count` bytes, or all bytes up to a clean end. Raises Ended otherwise."""
    while count != 0 and (data := wire.read_some()):
        count = count and count - len(data)
        yield data
    if count or wire.how == "reset":
        raise Ended(b"", wire.how)


def send_chunks(stream: Stream, direction: str, wire: Wire) -> None:
    stream.send(direction, lambda data: wire.send(b"%x\r\n%s\r\n" % (len(data), data)))
    wire.send(b"0\r\n\r\n")


class History:
    """All streams of a run. No fault excuses one of the `violations`. `open` counts the ends that still wait."""

    def __init__(self, token: str) -> None:
        self.token = token
        self.streams: dict[int, Stream] = {}
        self.violations: list[str] = []
        self.open: collections.Counter[str] = collections.Counter()
        self.numbers = itertools.count(1)

    def verify(self, stream: Stream, direction: str, parts: Iterator[bytes]) -> None:
        expected, count = stream.data(direction), 0
        for part in parts:
            if part != expected[count:count + len(part)]:
                self.violations.append(f"wrong bytes {direction} after {count}: {stream}")
                raise Ended(b"", "wrong")
            count += len(part)
        if count < len(expected):
            # The kernel closes the sockets of a killed agent in the ordinary way.
            if (stream.kind, direction) != ("TCP", "up"):
                self.violations.append(f"looks complete {direction} after {count}: {stream}")
            raise Ended(b"", "short")

    def talk(self, stream: Stream, wire: Wire, out: str, back: str) -> None:
        """Sends and receives at the same time. A TCP stream ends with a half-close, a WebSocket with its last byte."""
        was_reset = threading.Event()

        def send() -> None:
            try:
                stream.send(out, wire.send)
                if stream.kind == "TCP":
                    wire.shut()
            except ConnectionResetError:
                was_reset.set()
            except OSError:
                # EPIPE can follow a FIN, so it does not excuse a truncation.
                pass

        def receive() -> Iterator[bytes]:
            yield from raw(wire, None if stream.kind == "TCP" else stream.sizes[back])
            # Linux reports a reset once. If a write gets the error, the read returns a clean end.
            sender.join()
            if wire.how == "end" and was_reset.is_set():
                raise Ended(b"", "reset")

        sender = threading.Thread(target=send, daemon=True)
        sender.start()
        try:
            self.verify(stream, back, receive())
        except (Ended, OSError):
            wire.reset()
            raise

    @contextlib.contextmanager
    def arrival(self, number: bytes, site: str) -> Iterator[Stream]:
        stream = self.streams[int(number)]
        stream.arrivals += 1
        stream.was_open = stream.was_open or not stream.end
        if stream.site != site or (stream.arrivals > 1 and stream.kind in ("POST", "TCP")):
            self.violations.append(f"arrived twice, or at {site}: {stream}")
        name = f"service of stream {stream.number}, arrival {stream.arrivals}"
        self.open[name] += 1
        try:
            yield stream
        finally:
            self.open[name] -= 1

    def serve_tcp(self, site: str, conn: Connection) -> None:
        with self.arrival(conn.read_exact(8), site) as stream:
            self.talk(stream, conn, "down", "up")

    def serve_http(self, site: str, conn: Connection, head: http1.Head) -> None:
        with self.arrival(head.target[1:], site) as stream:
            if stream.kind == "WebSocket":
                accept = ("Sec-WebSocket-Accept", accept_key(head.get("sec-websocket-key")))
                conn.send(http1.head_bytes("HTTP/1.1 101 Switching Protocols", [*UPGRADE[:2], accept]))
                self.talk(stream, conn, "down", "up")
                conn.close()
                return
            if stream.kind != "GET":
                self.verify(stream, "up", chunks(conn))
            conn.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            send_chunks(stream, "down", conn)

    def ask(self, stream: Stream, wire: Wire) -> None:
        if stream.kind == "TCP":
            wire.send(b"%08d" % stream.number)
            self.talk(stream, wire, "up", "down")
            return

        method = "GET" if stream.kind == "WebSocket" else stream.kind
        more = {"GET": [], "WebSocket": UPGRADE}.get(stream.kind, [("Transfer-Encoding", "chunked")])
        fields = [("Host", "a"), ("x-piko-endpoint", f"{stream.site}-web"), ("x-piko-authorization", self.token), *more]
        wire.send(http1.head_bytes(f"{method} /{stream.number} HTTP/1.1", fields))
        if method != "GET":
            send_chunks(stream, "up", wire)
        head = http1.read_head(wire)
        if head.status == 101:
            self.talk(stream, wire, "up", "down")
        elif head.status == 200:
            self.verify(stream, "down", chunks(wire))
        else:
            stream.failure = f"{head.status} {wire.read_some()[:100]!r}"

    def run(self, kind: str, site: str, addr: str, dice: random.Random) -> None:
        """Runs one stream to its end."""
        size, seconds = KINDS[kind]
        sizes = {direction: 1 + int(size * dice.random() ** 3) for direction in ("up", "down")}
        stream = Stream(next(self.numbers), kind, site, seconds * dice.random(), sizes)
        self.streams[stream.number] = stream
        try:
            with Wire(connect(addr, 5), keep=False) as wire:
                wire.settimeout(HANG)
                # A node without power sends no reset.
                wire.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
                    wire.sock.setsockopt(socket.IPPROTO_TCP, option, 3)
                self.ask(stream, wire)
        except (Ended, OSError) as error:
            stream.failure = repr(error)
            if isinstance(error, TimeoutError) and time.monotonic() - stream.begin >= HANG:
                self.violations.append(f"hangs: {stream}")
        stream.end = time.monotonic()
