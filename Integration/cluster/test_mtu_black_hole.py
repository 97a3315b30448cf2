# SPDX-License-Identifier: MIT
# Agents and forwards behind a path that drops large packets without an ICMP error.

import contextlib
import json
import os

import pytest
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import Service
from peer.wire import Wire, connect
from peer.yamux import PING, SYN

from .place import Namespaces, run

pytestmark = [pytest.mark.slow, pytest.mark.namespaces]
NEEDS_HANDSHAKE = pytest.mark.plain("the TLS handshake would stall too")


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def reasons(node, *kinds):
    problems = json.loads(node.ask("/status/problems").body)["problems"]
    return " ".join(one["why"] for one in problems if one["kind"] in kinds)


@pytest.mark.parametrize(
    "role, side, tunnels",
    [
        ("agent", "dport", 0), ("agent", "dport", 1), ("forward", "dport", 0),
        pytest.param("agent", "sport", 0, marks=NEEDS_HANDSHAKE),
        pytest.param("agent", "sport", 1, marks=NEEDS_HANDSHAKE),
        pytest.param("forward", "sport", 0, marks=NEEDS_HANDSHAKE),
    ],
)
def test_large_messages_arrive_after_a_stall(piko, role, side, tunnels):
    """With a limit of one tunnel, the agent cannot replace it, and has to resume it."""
    with contextlib.closing(Namespaces(0)), Service(echo, raw=True) as service:
        run("ip", "link", "set", "lo", "mtu", 1500, "gso_max_segs", 1)
        node = piko.server("--grace-period", "1s", "--upstream.limits.sessions", str(tunnels))
        port = (node.upstream if role == "agent" else node.proxy).rpartition(":")[2]
        agent = piko.agent("tcp", node, "db", service.addr, "--grace-period", "1s")
        forward = piko.forward(node, "db", "--grace-period", "1s")

        with Wire(connect(forward.addr, 45)) as client:
            client.send(b"small")
            assert client.read_exact(5) == b"small"
            run(*f"iptables -A INPUT -p tcp --{side} {port} -m length --length 1281:65535 -j DROP".split())
            for data in (os.urandom(50_000), os.urandom(50_000)):
                client.send(data)
                assert client.read_exact(len(data)) == data
        piko.stop()

    for name, process in (("agent", agent), ("forward", forward)):
        sizes = [line["segment_size"] for line in process.lines() if line["msg"] == "using smaller TCP segments"]
        assert sizes == ([1200] if name == role else [])


@pytest.mark.timeout(120)
def test_a_node_reports_that_its_large_packets_do_not_reach_an_agent(piko):
    """The agent keeps its segment size, as that of Piko 0.9 does. Its pings show that it is not offline."""
    with contextlib.closing(Namespaces(0)):
        run("ip", "link", "set", "lo", "mtu", 1500, "gso_max_segs", 1)
        node = piko.server("--grace-period", "1s")
        port = node.upstream.rpartition(":")[2]
        run(*f"iptables -A INPUT -p tcp --sport {port} -m length --length 1281:65535 -j DROP".split())

        def upload():
            agent.session.send_frame(PING, SYN, 0, 7)
            with contextlib.suppress(TimeoutError):
                fetch(node.proxy, "web", method="POST", body=bytes(5000), timeout=1.5)
            return reasons(node, "requests_fail", "requests_unanswered", "tunnels_cut")

        with FakeAgent(node.upstream, "web") as agent:
            why = eventually(upload, 60)
        assert "MTU black hole" in why and "service" not in why
        piko.stop()
