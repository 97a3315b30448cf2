# SPDX-License-Identifier: MIT
# A scripted service behind an agent: records exactly what it receives, and sends exactly what the test specifies. One
# thread accepts connections, and each connection has its own thread. The handler is looked up for each request, because
# an agent keeps connections open across tests.

import queue
import socket
import threading

from harness.ports import free_port

from . import http1
from .wire import Ended, Wire, spell


class Connection(Wire):
    """The service's side of a connection. It can also wrap a yamux stream, which has the same interface."""

    def __init__(self, sock, service=None, keep=True):
        super().__init__(sock, keep)
        self.dresses = False
        self.service = service
        self.open = True
        self.method = "GET"

    def read_body(self, head):
        return http1.read_request_body(self, head)

    def reply(self, status=200, body=b"", headers=(), reason="Whatever"):
        fields = list(headers)
        if status not in (204, 304) and not any(name.lower() == "content-length" for name, _ in fields):
            fields.append(("Content-Length", str(len(body))))
        data = http1.head_bytes(f"HTTP/1.1 {status} {reason}", fields)
        self.send(data + (b"" if self.method == "HEAD" or status in (204, 304) else body))

    def close(self):
        self.open = False
        super().close()

    def reset(self):
        self.open = False
        super().reset()


def reply(status=200, body=b"hello", headers=()):
    """Returns a handler that reads the whole request and sends this response."""

    def handler(conn, head):
        conn.service.requests.put(conn.read_body(head))
        conn.reply(status, body, headers)

    return handler


def script(data, close=True, half=False):
    """Returns a handler that reads the whole request, sends exactly these bytes, and by default closes."""

    def handler(conn, head):
        conn.service.requests.put(conn.read_body(head))
        conn.send(data)
        if half:
            conn.shut()
        elif close:
            conn.close()

    return handler


def echo(conn, head):
    """A handler that responds with the request body."""
    message = conn.read_body(head)
    conn.service.requests.put(message)
    conn.reply(200, message.body)


class Script:
    """Runs `handler(conn, head)` for each request, or with raw=True `handler(conn)` for each connection."""

    record = True

    def __init__(self, handler=None, raw=False):
        self.raw = raw
        self.errors = []
        self.fresh(handler or reply())

    def fresh(self, handler):
        """Sets a new handler and clears everything recorded."""
        self.handler = handler
        self.errors.clear()
        self.requests, self.accepted, self.ended = queue.Queue(), queue.Queue(), queue.Queue()
        return self

    def run(self, conn):
        """Serves one connection until it ends."""
        if self.record:
            self.accepted.put(conn)
        try:
            self.serve(conn)
        except (Ended, OSError):
            pass
        except Exception as error:  # a bug in the test's handler; reported at the end of the test
            self.errors.append(error)
        finally:
            conn.close()
            if self.record:
                self.ended.put(conn)

    def serve(self, conn):
        if self.raw:
            return self.handler(conn)
        while conn.open:
            head = http1.read_head(conn)
            conn.method = head.method.decode("latin-1")
            self.handler(conn, head)

    def request(self, timeout=10.0):
        """Waits for the next recorded request and returns it."""
        return self.requests.get(timeout=timeout)


class Service(Script):
    """A service that listens on a TCP port. With record=False it keeps no record of requests and connections, which
    saves memory in long tests."""

    def __init__(self, handler=None, raw=False, host="127.0.0.1", port=0, backlog=512, record=True):
        super().__init__(handler, raw)
        self.record = record
        self.count = 0
        self.live = set()
        self.lock = threading.Lock()
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.listener = socket.socket(family)
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.listener.bind((host, port or free_port()))
        self.listener.listen(backlog)
        self.addr = spell(*self.listener.getsockname()[:2])
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                sock, _ = self.listener.accept()
            except OSError:
                return
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.run, args=(Connection(sock, self, self.record),), daemon=True).start()

    def run(self, conn):
        with self.lock:
            self.count += 1
            self.live.add(conn)
        super().run(conn)
        with self.lock:
            self.live.discard(conn)

    def drop(self):
        """Closes all open connections, and keeps listening."""
        with self.lock:
            live = list(self.live)
        for conn in live:
            conn.close()

    def close(self):
        try:
            self.listener.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
        self.listener.close()
        self.drop()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        errors = [error for error in self.errors if isinstance(error, AssertionError)]
        self.close()
        assert failure or not errors, f"the service's handler failed: {errors}"
