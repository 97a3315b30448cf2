# SPDX-License-Identifier: MIT
# A TCP relay in front of a node's proxy port, which the node advertises as its own address. It distinguishes the
# sessions of other nodes from plain connections, and can cut them, or refuse them like a node without session support.
# If the nodes use TLS, the gate terminates it and opens a new TLS connection.

import contextlib
import socket
import threading

from harness.ports import free_port
from peer.tls import TLSSocket
from peer.wire import Wire, address, connect

SESSION = b"GET /_piko/v1/node "
NOT_FOUND = b"HTTP/1.1 404 Not Found\r\nContent-Type: text/plain\r\nContent-Length: 18\r\n\r\n404 page not found"


class Gate:
    """`addr` is the address to advertise. Set `behind` (the node's real address) and `context` (the TLS context, if
    any) before the first connection."""

    def __init__(self):
        self.context = None
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.addr = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.behind = None
        self.speaks = True
        self.asked = 0
        self.sessions = []
        self.resumed = []  # for each handshake, whether it resumed a session
        self.serials = []  # the serial numbers of the client certificates
        self.plain = 0
        self.wires = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                near = Wire(self.listener.accept()[0], keep=False)
            except OSError:
                return
            self.wires.append(near)
            threading.Thread(target=self.serve, args=(near,), daemon=True).start()

    def serve(self, near):
        try:
            if self.context:
                near.sock = TLSSocket(near.sock, self.context, server=True)
                self.resumed.append(near.sock.tls.session_reused)
                if shown := near.sock.tls.getpeercert():
                    self.serials.append(shown["serialNumber"].lstrip("0"))
            first = near.read_some()
            if first.startswith(SESSION):
                self.asked += 1
                if not self.speaks:
                    near.send(NOT_FOUND)
                    return near.close()
            else:
                self.plain += 1
            far = Wire(connect(self.behind), keep=False)
            far.settimeout(None)
            self.wires.append(far)
            far.sock.sendall(first)
            if first.startswith(SESSION):
                self.sessions.append((near, far))
            threading.Thread(target=self.pass_on, args=(far, near), daemon=True).start()
            self.pass_on(near, far)
        except OSError:
            near.close()

    def pass_on(self, source, sink):
        try:
            while data := source.read_some():
                sink.sock.sendall(data)
            sink.shut() if source.how == "end" else sink.reset()
        except OSError:
            pass

    def say(self, payload):
        """Sends a WebSocket message of at most 125 bytes on each session, to the node that dialled it.

        No other message may be in transit in that direction."""
        for near, _ in self.sessions:
            near.send(b"\x82" + bytes([len(payload)]) + payload)

    def cut(self):
        """Resets all sessions at both ends."""
        sessions, self.sessions = self.sessions, []
        for wire in (wire for session in sessions for wire in session):
            with contextlib.suppress(
                OSError
            ):  # the relay thread has already closed this side
                wire.reset()

    def drop(self):
        """Closes all open connections, and keeps listening."""
        wires, self.wires = self.wires, []
        for wire in wires:
            wire.close()

    def close(self):
        self.listener.close()
        for wire in self.wires:
            wire.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def gated(piko, gate, *flags):
    """Starts a front node, and a second node behind the gate."""
    gate.context = piko.armour.server_context if piko.armour else None
    front = piko.server()
    home = piko.server("--cluster.join", front.gossip, "--proxy.advertise-addr", gate.addr, *flags)
    gate.behind = home.proxy
    piko.until(front, lambda: front.active == 2)
    piko.until(home, lambda: home.active == 2)
    assert address(gate.addr) != address(home.proxy)
    return front, home
