# SPDX-License-Identifier: MIT
# Makes a socket of a test look like that of a machine without power.
"""Sockets that drop all packets."""

import contextlib
import ctypes
import socket
import struct
import threading
from collections.abc import Iterator

from .needs import skip

ATTACH_FILTER, DETACH_FILTER = 26, 27


def drop_packets(sock: socket.socket) -> None:
    """From now on, the system ignores all packets for this socket."""
    return_zero = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
    try:
        sock.setsockopt(socket.SOL_SOCKET, ATTACH_FILTER, struct.pack("HL", 1, ctypes.addressof(return_zero)))
    except PermissionError:
        skip("needs CAP_NET_ADMIN, for a socket filter")


def pass_packets(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)


@contextlib.contextmanager
def unresponsive(sock: socket.socket, seconds: float) -> Iterator[None]:
    """Drops the socket's packets during the first seconds of the block."""
    drop_packets(sock)
    timer = threading.Timer(seconds, pass_packets, (sock,))
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
