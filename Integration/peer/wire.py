# SPDX-License-Identifier: MIT
# A buffered reader over anything with recv and sendall (a socket, a yamux stream).
# Keeps every byte that it received, and reports how a stream ended: cleanly, by reset, or before all expected data.

import errno
import re
import select
import socket
import struct

from . import tls


# Header lines to add to each outgoing request head, after X-Piko-Endpoint or else after Host; None to add nothing.
line_behind_endpoint = None
# Bodies are searched too, while all other threads wait. A literal first byte makes that 50 times faster.
LINES = [re.compile(rb"\n(?i:%s):[^\r\n]*(?=\r\n)" % name) for name in (b"x-piko-endpoint", b"host")]


def readable(files, timeout):
    """Returns those that can be read within `timeout` seconds. select() fails for descriptors above 1,023."""
    poll = select.poll()
    for file in files:
        poll.register(file, select.POLLIN)
    ready = {number for number, _ in poll.poll(timeout * 1000)}
    return [file for file in files if (file if isinstance(file, int) else file.fileno()) in ready]


def dressed(data):
    """Adds `line_behind_endpoint`, if set, to the request heads in `data`."""
    line = next((line for line in LINES if line.search(data)), None) if line_behind_endpoint else None
    return line.sub(lambda found: found.group() + b"\r\n" + line_behind_endpoint[:-2], data) if line else data


class Ended(Exception):
    """The stream ended before all expected data arrived. `got` is the data received until then."""

    def __init__(self, got, how):
        super().__init__(f"stream ended ({how}) after {len(got)} bytes: {got[-80:]!r}")
        self.got = got
        self.how = how


def address(text):
    """Converts "127.0.0.1:80" or "[::1]:80" to the (host, port) pair that sockets use."""
    host, port = text.rsplit(":", 1)
    return host.strip("[]"), int(port)


def spell(host, port):
    """Formats host and port as text, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class ResetSocket(socket.socket):
    """Replaces a connection that was reset before connect() returned. Reads and writes report the reset."""

    def recv(self, *_):
        raise ConnectionResetError(errno.ECONNRESET, "reset before connect() returned")

    send = sendall = recv


def connect(addr, timeout=10.0, source=None):
    """Connects to "host:port", from the address `source` if given. Uses TLS if the address is in `tls.trusted`.
    A reset is raised by the first read or write (with TLS, the handshake), however early it arrives."""
    try:
        sock = socket.create_connection(address(addr), timeout, source and (source, 0))
    except ConnectionResetError:
        sock = ResetSocket()
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    context = tls.trusted.get(addr)
    return tls.TLSSocket(sock, context, address(addr)[0]) if context else sock


class Wire:
    """Reads and writes a stream; `received` is every byte so far, in order."""

    def __init__(self, sock, keep=True):
        self.sock = sock
        self.buffer = bytearray()
        self.received = bytearray()
        self.keep = keep
        self.how = None
        self.is_reset = False
        # Whether to add header lines to requests. Off for frames, whose lengths would be wrong, and for servers.
        self.dresses = True

    def settimeout(self, seconds):
        self.sock.settimeout(seconds)

    def send(self, data):
        self.sock.sendall(dressed(data) if self.dresses else data)

    def fill(self):
        """Reads once. Returns False at the end of the stream; `how` is then "end" or "reset"."""
        if self.how:
            return False
        try:
            data = self.sock.recv(65536)
        except (ConnectionResetError, BrokenPipeError):
            self.how = "reset"
            return False
        if not data:
            self.how = "end"
            return False
        self.buffer += data
        if self.keep:
            self.received += data
        return True

    def take(self, count):
        data = bytes(self.buffer[:count])
        del self.buffer[:count]
        return data

    def read_exact(self, count):
        while len(self.buffer) < count:
            if not self.fill():
                raise Ended(bytes(self.buffer), self.how)
        return self.take(count)

    def read_until(self, mark):
        start = 0
        while (at := self.buffer.find(mark, start)) < 0:
            start = max(0, len(self.buffer) - len(mark) + 1)
            if not self.fill():
                raise Ended(bytes(self.buffer), self.how)
        return self.take(at + len(mark))

    def read_some(self):
        """Returns at least one byte, or b"" at the end of the stream, clean or not (see `how`)."""
        if not self.buffer:
            self.fill()
        return self.take(len(self.buffer))

    def read_to_end(self):
        while self.fill():
            pass
        return self.take(len(self.buffer))

    def ends(self):
        """Waits for the end of the stream and returns `how`. Raises an AssertionError on more data."""
        rest = self.read_to_end()
        assert rest == b"", f"bytes before the end of the stream: {rest[:200]!r}"
        return self.how

    def shut(self):
        """Half-closes the connection: this side sends nothing more."""
        self.sock.shutdown(socket.SHUT_WR)

    def reset(self):
        """Closes with a TCP reset."""
        self.is_reset = True
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        # A thread that is still reading would keep the socket open, so that no reset is sent. This wakes the thread
        # without sending anything.
        try:
            self.sock.shutdown(socket.SHUT_RD)
        except OSError:
            pass
        self.sock.close()

    def wake(self):
        """Ends both directions. Wakes a thread that is reading or writing, which close alone would not."""
        try:
            self.sock.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass

    def close(self):
        # The thread that `reset` has woken must not send a FIN ahead of the reset.
        if not self.is_reset:
            self.wake()
        self.sock.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
