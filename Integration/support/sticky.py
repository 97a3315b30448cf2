# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_sticky.py that other tests use, too.


from harness.piko import Node
from peer import http1
from peer.client import fetch


class Jar:
    """The cookies of a browser."""

    def __init__(self) -> None:
        self.cookies: dict[bytes, bytes] = {}

    @property
    def fields(self) -> list[tuple[str, bytes]]:
        return [("Cookie", b"; ".join(b"=".join(pair) for pair in self.cookies.items()))] if self.cookies else []

    def keep(self, response: http1.Message) -> bytes:
        self.cookies.update(line.split(b";")[0].split(b"=", 1) for line in response.head.all("Set-Cookie"))
        return response.body

    def get(self, node: Node, path: str = "/") -> bytes:
        return self.keep(fetch(node.proxy, "shop", path, headers=self.fields))

    def names(self, *nodes: Node, path: str = "/") -> set[bytes]:
        return {self.get(node, path) for _ in range(5) for node in nodes}
