# SPDX-License-Identifier: MIT
# A raw HTTP/1 client: sends exactly the given bytes, reads responses by their framing, and reports how a connection
# ended. Use each client in one thread only.

import time

from . import http1
from .wire import Wire, connect


class Client:
    """One connection to the proxy port (or to any HTTP server)."""

    def __init__(self, addr, timeout=10.0, source=None):
        self.addr = addr
        self.wire = Wire(connect(addr, timeout, source), keep=False)

    def send(self, data):
        self.wire.send(data)

    def request(self, endpoint, target="/", method="GET", headers=(), body=None, version="1.1", host=None):
        """Sends one request. A list as body is sent chunked, one chunk per item; bytes are sent with Content-Length."""
        # The admin port refuses host names that are not its own.
        host = host or ("localhost" if endpoint == "admin" else f"{endpoint}.example.com")
        fields = [("Host", host), ("X-Piko-Endpoint", endpoint), *headers]
        if isinstance(body, list):
            fields.append(("Transfer-Encoding", "chunked"))
        elif body is not None:
            fields.append(("Content-Length", str(len(body))))
        self.send(http1.head_bytes(f"{method} {target} HTTP/{version}", fields))
        if isinstance(body, list):
            self.send(http1.chunked(*body))
        elif body:
            self.send(body)
        return self

    def response(self, method="GET"):
        return http1.read_response(self.wire, method)

    def head(self):
        return http1.read_head(self.wire)

    def ends(self):
        """Waits for the end of the connection and returns "end" or "reset". Raises an AssertionError on more data."""
        return self.wire.ends()

    def leave(self):
        """Closes the connection after a short delay.

        Right after a request, it would look like a half close by a client that still waits for the response."""
        time.sleep(0.15)
        self.close()

    def close(self):
        self.wire.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def fetch(addr, endpoint, target="/", method="GET", headers=(), body=None, timeout=10.0, source=None, host=None):
    """Sends one request on a new connection and returns the response. `source`: the client's address."""
    with Client(addr, timeout, source) as client:
        return client.request(endpoint, target, method, headers, body, host=host).response(method)
