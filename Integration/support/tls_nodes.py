# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_tls_nodes.py that other tests use, too.


import pytest
from harness.usage import eventually
from peer import http1


def knows(node, tunnels=1):
    eventually(lambda: sum(item["upstreams"] for item in node.nodes) == tunnels)


def node_id(front, other):
    return next(item["id"] for item in front.nodes if item["proxy_addr"] == other.proxy)


ENDS = ("proxy", "admin")


def page(front, home):
    """Fetches an admin page of the other node through the front one."""
    return front.ask(f"/status/upstream/endpoints?forward={node_id(front, home)}")


def switch(conn, head):
    """Echoes after an upgrade; answers any other request."""
    if not head.get("upgrade"):
        return conn.reply(200, b"hello")
    conn.send(http1.head_bytes("HTTP/1.1 101 Switching Protocols", [("Connection", "Upgrade"), ("Upgrade", "echo")]))
    conn.send(conn.read_exact(len(b"through")))
    conn.close()


@pytest.fixture
def ours(authority):
    return authority.identity(usage="clientAuth", subject="client")
