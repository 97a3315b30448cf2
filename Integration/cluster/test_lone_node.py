# SPDX-License-Identifier: MIT
# A node that reaches no peer: what its writes report, and how it starts.

import ctypes
import pathlib
import signal
import socket
import struct
import time

import pytest
from harness.durations import timed
from harness.fleet import OLD, Server
from harness.ports import free_port
from harness.tenants import Backend, of_tenant
from harness.tokens import token
from harness.usage import eventually
from peer.link import Link

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
]


def cluster(*seeds, **keys):
    return {"gossip": {"keys": ["0b" * 32]}, "join": list(seeds), **keys}


def isolation(server):
    return [each for each in server.page("/status/problems")["problems"] if each["kind"] == "node_isolated"]


@pytest.fixture
def silent():
    """An address that never responds."""
    with socket.create_server(("127.0.0.1", free_port())) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def drop_packets(listener, first_port, last_port):
    """Attaches a BPF filter that drops the packets from a range of source ports."""
    load, at_least, above, keep_bytes, attach_filter = 0x28, 0x35, 0x25, 0x06, 26
    steps = [(load, 0, 0, 0), (at_least, 0, 2, first_port), (above, 1, 0, last_port)]
    steps += [(keep_bytes, 0, 0, 0), (keep_bytes, 0, 0, 1 << 20)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    listener.setsockopt(socket.SOL_SOCKET, attach_filter, struct.pack("HP", len(steps), ctypes.addressof(code)))


def dialing_ports(port):
    """The source ports of the connections to `port` in the state SYN_SENT."""
    rows = map(str.split, pathlib.Path("/proc/net/tcp").read_text().splitlines())
    return [int(row[1][-4:], 16) for row in rows if row[2:4] == [f"0100007F:{port:04X}", "02"]]


@pytest.mark.slow
@timed(5)
def test_a_node_joins_soon_although_a_load_balancer_first_picks_a_dead_node(piko, limit):
    """The chart's join Service can still lead to a deleted pod. Retransmissions go to the same pod."""
    first = piko.server()
    with Link(first.gossip) as balancer:
        drop_packets(balancer.listener, 0, 65535)
        second = piko.server("--cluster.join", balancer.addr, wait=False)
        port = eventually(lambda: dialing_ports(balancer.port))[0]
        drop_packets(balancer.listener, port, port)
        begin = time.monotonic()
        piko.until(second, lambda: first.active == 2)
        assert time.monotonic() - begin < limit


def test_a_write_names_a_seed_that_times_out_and_not_one_that_refuses(piko, silent):
    first = Server(piko, "first")
    second = Server(piko, "second", cluster=cluster(first.node.gossip, silent, f"127.0.0.1:{free_port()}"))
    with second.tunnel(token({}, OLD), "shop/old"):
        eventually(lambda: first.page("/status/overview")["endpoints"])
    eventually(lambda: second.page("/status/routes"))
    for line in ("DELETE /routes/shop%2Fold", "PUT /revoked/ann", *["PUT /tenants/acme"] * 2, "DELETE /tenants/acme"):
        status, answer = second.order(*line.split())
        assert (status, answer["silent"], answer["timed_out"]) == (200, [], [silent])
    assert silent in answer["warnings"][0] and silent in second.command("revoke", "bob").out
    assert not isolation(second)


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_forgotten_member_is_named_until_it_returns_or_is_dismissed(piko):
    first = Server(piko, "first")
    peers = [Server(piko, name, cluster=cluster(first.node.gossip, node_id=name)) for name in ("b", "c")]
    eventually(lambda: first.order("PUT", "/tenants/acme")[0] == 200)
    for peer in peers:
        peer.node.kill()
        peer.node.check()
    eventually(lambda: len(first.page("/status/cluster/nodes")) == 1, 100)
    assert first.order("PUT", "/revoked/ann")[1]["silent"] == ["b", "c"]
    assert len(first.order("DELETE", "/tenants/acme")[1]["warnings"]) == 2
    first.command("status", "problems", "--dismiss", "c")
    assert first.order("PUT", "/revoked/ann")[1]["silent"] == ["b"]
    peers[0].start()
    assert first.order("PUT", "/revoked/ann")[1]["silent"] == []


@pytest.mark.slow
@timed(10.5)
def test_a_node_that_starts_cut_off_reports_it_until_it_reads_a_table(piko, limit):
    first = Server(piko, "first")
    known = Backend(first.node).add("acme")
    second = Server(piko, "second", cluster=cluster(first.node.gossip, abort_if_join_fails=False))
    second.node.stop()
    later = Backend(first.node).add("globex")
    first.node.signal(signal.SIGSTOP)
    try:
        begin = time.monotonic()
        second.start()
        assert 9 < time.monotonic() - begin < limit
        problem, = eventually(lambda: isolation(second))
        assert problem["level"] == "now" and "revocations may be missing" in str(problem)
        assert (second.dial(known, "acme"), second.dial(later, "globex")) == (101, 503)
        assert [second.order("DELETE", f"/tenants/{name}")[0] for name in ("acme", "globex")] == [200, 503]
    finally:
        first.node.signal(signal.SIGCONT)
    eventually(lambda: not isolation(second))
    assert (second.dial(later, "globex"), second.dial(of_tenant("other"), "other")) == (101, 401)


@pytest.mark.slow
def test_the_first_node_of_a_list_serves_tenants_after_a_dismissal(piko, silent):
    own = f"127.0.0.1:{free_port()}"
    settings = cluster(own, silent)
    settings["gossip"]["advertise_addr"] = own
    server = Server(piko, "first", cluster=settings)
    problem, = eventually(lambda: isolation(server))
    assert (server.dial(of_tenant("acme"), "acme"), server.order("PUT", "/tenants/acme")[0]) == (503, 503)
    server.command(*problem["command"].split()[2:])
    assert server.dial(Backend(server.node).add("acme"), "acme") == 101
    eventually(lambda: not isolation(server))


def test_a_node_that_must_join_still_exits(piko, silent):
    flags = ["--cluster.gossip.keys", "0b" * 32, "--cluster.join", silent, "--cluster.join-timeout", "1s"]
    node = piko.server(*flags, wait=False)
    node.checked = True
    assert node.wait(30) == 1 and "running alone" not in node.log
