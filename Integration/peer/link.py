# SPDX-License-Identifier: MIT
# A TCP relay that acts as a middlebox: it acknowledges every byte, as an ingress does, but can be slow or drop them.

import contextlib
import threading
import time

from .service import Service
from .wire import Wire, connect


class Link(Service):
    """Relays to the address `behind`, with at most `rate` bytes a second in each direction of a connection.

    `count` is the number of connections so far."""

    def __init__(self, behind, rate=None):
        self.behind, self.rate = behind, rate
        self.dropped = set()
        super().__init__(self.relay, raw=True, record=False)

    def forget(self, upstream=True, downstream=True):
        """Silently drops the bytes of the open connections, as a firewall that has lost its state. New ones pass."""
        directions = {name for name, drops in (("up", upstream), ("down", downstream)) if drops}
        with self.lock:
            self.dropped |= {(conn, direction) for conn in self.live for direction in directions}

    def relay(self, near):
        far = Wire(connect(self.behind, None), keep=False)
        threading.Thread(target=self.copy, args=(far, near, (near, "down")), daemon=True).start()
        self.copy(near, far, (near, "up"))
        far.close()

    def copy(self, source, sink, direction):
        with contextlib.suppress(OSError):
            while data := source.sock.recv(2048 if self.rate else 65536):
                if direction not in self.dropped:
                    sink.sock.sendall(data)
                if self.rate:
                    time.sleep(len(data) / self.rate)
            if direction not in self.dropped:
                sink.shut()
