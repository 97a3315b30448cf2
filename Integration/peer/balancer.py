# SPDX-License-Identifier: MIT
# A TCP load balancer without health checks, for tests that need no real one.

import contextlib
import itertools
import socket
import threading

from harness.ports import free_port

from .wire import address, spell


class FakeBalancer:
    """A TCP balancer that connects each client to the next address that accepts."""

    def __init__(self, *addrs, port=0):
        self.replace(*addrs)
        self.listener = socket.create_server(("127.0.0.1", port or free_port()))
        self.addr = spell(*self.listener.getsockname())
        self.sockets = [self.listener]
        threading.Thread(target=self.accept, daemon=True).start()

    def replace(self, *addrs):
        self.addrs = itertools.cycle(addrs)
        self.count = len(addrs)

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                node = self.dial()
                node.settimeout(None)  # the timeout is for the dial, and must not cut an idle tunnel
                for source, sink in ((client, node), (node, client)):
                    threading.Thread(target=self.copy, args=(source, sink), daemon=True).start()

    def dial(self):
        for _ in range(self.count):
            with contextlib.suppress(OSError):
                return socket.create_connection(address(next(self.addrs)), 10)
        raise OSError("no node")

    def copy(self, source, sink):
        self.sockets.append(source)
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        for sock in (source, sink):
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for sock in self.sockets:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)  # wakes the threads that use it; close alone would not
            sock.close()
