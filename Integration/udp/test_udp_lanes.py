# SPDX-License-Identifier: MIT
# UDP lanes that another node relays. A load balancer acknowledges their bytes, whatever happens to that node.

import itertools
import signal
import socket
import time
from types import SimpleNamespace

import pytest
from harness.ports import free_port
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.wire import address, readable
from support.gossip_keys import NEW, keys
from support.udp import udp, with_port

pytestmark = pytest.mark.tokenless("the clients of a public port cannot send any")


@pytest.fixture
def path(piko, tmp_path):
    """A client and its service. The node `relay` relays all four lanes. Later dials go straight to the tunnel's node."""
    port, upstream = free_port(), f"127.0.0.1:{free_port()}"
    with udp() as service, udp() as client, FakeBalancer(upstream) as balancer, socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind(address(upstream))  # so the node cannot exchange datagrams
        home = piko.server("--config.path", with_port(tmp_path, port, "game"), "--upstream.bind-addr", upstream, *keys(NEW))
        relay = piko.server("--cluster.join", home.gossip, *keys(NEW))
        piko.until(relay, lambda: home.active == relay.active == 2)
        piko.agent("udp", f"{piko.scheme}://{balancer.addr}", "game", f"127.0.0.1:{service.getsockname()[1]}", "--connect.tunnels", "1")
        eventually(lambda: home.listeners("game"))

        balancer.addrs = itertools.cycle([relay.upstream])
        client.connect(("127.0.0.1", port))
        client.send(b"hello")
        assert readable([service], 30)
        service.connect(service.recvfrom(100)[1])
        eventually(lambda: relay.metric("piko_upstreams_passed_connections") == 4)
        balancer.addrs = itertools.cycle([upstream])
        try:
            yield SimpleNamespace(client=client, service=service, relay=relay, balancer=balancer)
        finally:
            relay.signal(signal.SIGCONT)


def test_packets_leave_the_lanes_of_a_frozen_node(path):
    def is_echoed():
        path.client.send(b"echo")
        if readable([path.service], 0.2):
            path.service.send(path.service.recv(100))
        return readable([path.client], 0.2)

    connections = len(path.balancer.sockets)
    path.relay.signal(signal.SIGSTOP)
    assert not is_echoed(), "the packets use the relayed lanes"
    eventually(is_echoed)
    assert path.client.recv(100) == b"echo"
    eventually(lambda: len(path.balancer.sockets) >= connections + 2 * 4, what="four new lanes")


@pytest.mark.alone
def test_packets_in_one_direction_keep_their_lanes_through_a_short_pause(path):
    connections = len(path.balancer.sockets)
    for number in range(100):
        if number in (20, 50):
            path.relay.signal(signal.SIGSTOP if number == 20 else signal.SIGCONT)
        path.client.send(bytes([number]))
        time.sleep(0.1)

    assert sorted(path.service.recv(100)[0] for _ in range(100)) == list(range(100))
    assert len(path.balancer.sockets) == connections
