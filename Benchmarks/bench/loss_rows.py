# SPDX-License-Identifier: MIT
# The rows about UDP on a bad network. Node and agent have a network namespace each, and a link between them that
# delays and loses packets. Needs root.
"""The rows with lost packets."""

import json
import os
import select
import socket
import statistics
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from . import link
from .figure import Figure
from .link import NODE, SITE, Link, Network, run, together, within
from .subjects import ENDPOINT, INSECURE, piko

PORT, SERVICE = 7000, 7001
DELAY = 0.025
PLAYERS, MOVES = 20, 50
STAMP = struct.Struct("d")


def udp_socket(space: str, port: int = 0) -> socket.socket:
    (made,) = together(space, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    made.bind(("127.0.0.1", port))
    made.setblocking(False)
    return made


@contextmanager
def network(loss: float, mbit: int = 1000, blocks_udp: bool = False) -> Iterator[Network]:
    """A node with a public port, and an agent behind the link."""
    with link.network(Link(mbit, DELAY * 2e3, loss, blocks_udp=blocks_udp)) as net:
        stage, node, agent = net.stage, net.node, net.site
        # For the connections inside WireGuard. Like cubic, reno reacts to loss; bbr would hide most of it.
        for space in (node, agent):
            run(space, "sysctl -w net.ipv4.tcp_congestion_control=reno")
        ports = f"ports: [{{addr: '127.0.0.1:{PORT}', protocol: udp, endpoint_id: {ENDPOINT}}}]\n"
        piko(stage, "server", "server", "--config.path", stage.write("udp.yaml", ports),
             "--upstream.bind-addr", f"{NODE}:8001", "--cluster.gossip.bind-addr", "127.0.0.1:8003",
             prefix=(*within(node), *INSECURE))
        piko(stage, "agent", "agent", "udp", ENDPOINT, f"127.0.0.1:{SERVICE}", "--connect.url", f"http://{NODE}:8001",
             prefix=within(agent))
        yield net


def play(net: Network, seconds: float, greedy_rate: int = 0) -> list[float]:
    """Returns how late each packet of a game reaches its service; infinite if it is lost.

    greedy_rate: the packets of 1,200 bytes that one more client sends in a second."""
    with ExitStack() as stack:
        service = stack.enter_context(udp_socket(net.site, SERVICE))
        greedy, *players = (stack.enter_context(udp_socket(net.node)) for _ in range(PLAYERS + 1))
        # The first seconds find the way, and make the clients known.
        begin = time.monotonic()
        start, end = begin + 6, begin + 6 + seconds
        moves = floods = counted = 0
        late: list[float] = []
        while (now := time.monotonic()) < end + 2:
            while moves < (min(now, end) - begin) * PLAYERS * MOVES:
                counted += now >= start
                players[moves % PLAYERS].sendto(STAMP.pack(now).ljust(120), ("127.0.0.1", PORT))
                moves += 1
            while floods < (min(now, end) - begin) * greedy_rate:
                greedy.sendto(bytes(1200), ("127.0.0.1", PORT))
                floods += 1
            select.select([service], [], [], 0.001)
            with suppress(BlockingIOError):
                while True:
                    packet, source = service.recvfrom(2000)
                    (sent,) = STAMP.unpack_from(packet)
                    if sent >= start:
                        late.append(time.monotonic() - sent - DELAY)
                    elif now < start:
                        service.sendto(b"welcome", source)
    net.stage.check()
    return late + [float("inf")] * (counted - len(late))


def late_share(plan: Any, limit: float, greedy_rate: int = 0, **settings: Any) -> float:
    """The percentage of packets that are lost or later than the limit, in seconds."""
    shares = []
    for number in range(plan.rounds):
        with network(**settings) as net:
            late = sorted(play(net, 2 * plan.seconds, greedy_rate))
        shares.append(100 * sum(one >= limit for one in late) / len(late))
        print(f"    round {number + 1}: {shares[-1]:.2f} % of {len(late):,}; late by {late[len(late) // 2] * 1e3:.0f} ms"
              f" (p50), {late[len(late) * 99 // 100] * 1e3:.0f} ms (p99)", flush=True)
    return statistics.median(shares)


def wireguard(net: Network, peer: str, seconds: int) -> float:
    """The Mbit/s of eight TCP connections inside WireGuard, whose first side sends its packets to `peer`."""
    keys = [subprocess.check_output(["wg", "genkey"], text=True) for _ in range(2)]
    public = [subprocess.check_output(["wg", "pubkey"], input=key, text=True).strip() for key in keys]
    for side, space in enumerate((net.node, net.site)):
        name = f"wg{os.getpid() % 10000}x{side}"
        net.stage.start(name, *within(space), "wireguard-go", "--foreground", name)
        time.sleep(1)
        own, other = (f"listen-port {SERVICE}", "") if side else ("", f"endpoint {peer}")
        run(space, f"wg set {name} private-key {net.stage.write(name, keys[side])} {own} peer {public[1 - side]} "
            f"allowed-ips 10.80.0.0/24 {other}", f"ip addr add 10.80.0.{side + 1}/24 dev {name}",
            f"ip link set {name} up")
    net.stage.start("iperf3", *within(net.site), "iperf3", "-s", "-B", "10.80.0.2")
    time.sleep(1)
    client = f"iperf3 -J -c 10.80.0.2 -P 8 -O 2 -t {seconds}".split()
    report = json.loads(subprocess.check_output([*within(net.node), *client], timeout=seconds + 60))
    return report["end"]["sum_received"]["bits_per_second"] / 1e6


def wireguard_figure(plan: Any) -> Figure:
    speeds: dict[str, list[float]] = {f"{SITE}:{SERVICE}": [], f"127.0.0.1:{PORT}": []}
    for _ in range(plan.rounds):
        for peer, taken in speeds.items():
            with network(loss=1) as net:
                taken.append(wireguard(net, peer, 2 * plan.seconds))
            print(f"    WireGuard to {peer}: {taken[-1]:.1f} Mbit/s", flush=True)
    direct, ours = map(statistics.median, speeds.values())
    return Figure("udp-loss", "WireGuard through piko vs. direct, 1 % loss: throughput", "Mbit/s", 0.9, False, ours,
                  direct)


def udp_loss(plan: Any) -> list[Figure]:
    if plan.yardsticks_only:
        return []
    rows = [
        ("game traffic, 5 % loss: packets lost or over 20 ms late", 5.5, late_share(plan, 0.02, loss=5)),
        ("game traffic with UDP blocked, 1 % loss: packets lost or over 50 ms late", 0.5,
         late_share(plan, 0.05, loss=1, blocks_udp=True)),
        ("game traffic with UDP blocked, another client sends 29 Mbit/s into a 20 Mbit/s link: packets lost", 0,
         late_share(plan, float("inf"), 3000, loss=0, mbit=20, blocks_udp=True)),
    ]
    shares = [Figure("udp-loss", work, "%", limit, True, ours, compares=False) for work, limit, ours in rows]
    return [*shares, wireguard_figure(plan)]
