# SPDX-License-Identifier: MIT
# How a client reaches its endpoint: plain TCP, or HTTPS through an ingress.

import http.client
import socket
import ssl


class Route:
    @staticmethod
    def add_arguments(parser):
        parser.add_argument("host")
        parser.add_argument("port", type=int)
        parser.add_argument("--name", default="", help="the endpoint's host name, for TLS and Host")
        parser.add_argument("--roots", help="use TLS, with this CA bundle")
        parser.add_argument("--token", default="", help="authenticates each request")

    def __init__(self, options):
        self.addr = (options.host, options.port)
        self.name = options.name
        self.context = options.roots and ssl.create_default_context(cafile=options.roots)
        self.fields = {"x-piko-authorization": f"Bearer {options.token}"} if options.token else {}

    def dial(self, timeout):
        sock = socket.create_connection(self.addr, timeout=timeout)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock

    def connect(self, timeout):
        sock = self.dial(timeout)
        return self.context.wrap_socket(sock, server_hostname=self.name) if self.context else sock

    def get(self, path, timeout):
        """The response to a request on a new connection."""
        client = http.client.HTTPConnection(self.name or "a")
        client.sock = self.connect(timeout)
        client.request("GET", path, headers={**self.fields, "x-id": path, "Connection": "close"})
        return client.getresponse()

    def websocket(self, path, timeout):
        from websockets.sync.client import connect  # slow to import

        url = f"{'wss' if self.context else 'ws'}://{self.name or 'a'}{path}"
        return connect(
            url, sock=self.dial(timeout), ssl=self.context, additional_headers={**self.fields, "x-id": path},
            open_timeout=timeout, close_timeout=1, ping_interval=None, compression=None, legacy=True,
        )
