# SPDX-License-Identifier: MIT
# The rows about UDP: a public port and an agent, beside two nginx that pass packets on.
"""The rows with packets."""

import os
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from .figure import Figure
from .process import BenchError, Stage, free_ports, status_kib
from .subjects import ENDPOINT, REPOSITORY, Chain, piko_agent, piko_server

NGINX = """daemon off; master_process off; pid {dir}/{name}.pid; error_log {dir}/{name}.err;
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
events {{ worker_connections 4096; multi_accept on; }}
stream {{
    server {{ listen 127.0.0.1:{port} udp rcvbuf=1m; proxy_pass 127.0.0.1:{to}; }}
}}
"""

# The work, the number of clients, the size of packets (negative: mixed), how many a second, whether they come back,
# and which figures that gives: quantity, unit, limit, whether that is the highest.
LOADS = [
    ("UDP, 1 client, 1,452-byte packets, 150,000 sent per second", 1, 1452, 150_000, False,
     [("packets", "/s", 1.8, False), ("cpu", "µs", 0.45, True)]),
    ("UDP, 100 clients, mixed sizes, 150,000 sent per second", 100, -1452, 150_000, False,
     [("packets", "/s", 1.3, False), ("cpu", "µs", 0.85, True)]),
    ("UDP echo, 100 clients, 10,000 packets per second", 100, 200, 10_000, True, [("cpu", "µs", 1.2, True)]),
    ("UDP echo, 10 clients, 1,000 packets per second", 10, 200, 1_000, True,
     [("p50", "µs", 1.2, True), ("p99", "µs", 1.5, True)]),
]

SESSIONS, BURST = 10_000, 1_000

QUANTITIES: dict[str, tuple[str, Callable[[dict[str, float]], float]]] = {
    "packets": ("packets delivered", lambda one: one["requests"] / one["seconds"]),
    "cpu": ("CPU per packet", lambda one: one["cpu"] / one["requests"] * 1e6),
    "p50": ("latency, p50", lambda one: one["p50"] * 1e6),
    "p99": ("latency, p99", lambda one: one["p99"] * 1e6),
}


def nginx_chain(stage: Stage, service: int) -> Chain:
    front, back = free_ports(2)
    hops = []
    for name, port, to in (("udp-back", back, service), ("udp-front", front, back)):
        config = stage.write(name + ".conf", NGINX.format(dir=stage.dir, name=name, port=port, to=to))
        hops.append(stage.start(name, "nginx", "-p", stage.dir, "-c", config, "-e", stage.path(name + ".err")))
    return Chain("nginx", front, hops)


def piko_chain(stage: Stage, service: int) -> Chain:
    (port,) = free_ports(1)
    ports = f"ports: [{{addr: '127.0.0.1:{port}', protocol: udp, endpoint_id: {ENDPOINT}}}]\n"
    server, _, upstream = piko_server(stage, flags=["--config.path", stage.write("udp.yaml", ports)])
    return Chain("piko", port, [server, piko_agent(stage, "udp", service, upstream)])


def measure(plan: Any, alternate: Callable, clients: int, size: int, rate: int, comes_back: bool) -> dict[str, list]:
    """Returns the samples of all rounds by chain name."""
    with Stage() as stage:
        program = stage.path("packets")
        source = os.path.join(REPOSITORY, "Benchmarks/packets.c")
        subprocess.run(["cc", "-O2", "-Wall", "-pthread", "-o", program, source], check=True)
        (service,) = free_ports(1)

        def run(chain: Chain) -> dict[str, float]:
            words = [chain.port, service, clients, size, rate, plan.seconds] + ["echo"] * comes_back
            done = subprocess.run([program, *map(str, words)], capture_output=True, text=True, check=False)
            if done.returncode:
                raise BenchError(f"no packets through {chain.name}")
            count, seconds, p50, p99 = map(float, done.stdout.split())
            return {"requests": count, "seconds": seconds, "p50": p50 / 1e6, "p99": p99 / 1e6}

        return alternate(plan, stage, plan.chains(stage, service, nginx_chain, piko_chain), run)


def udp(plan: Any, alternate: Callable, fill: Callable) -> list[Figure]:
    figures = []
    for work, *load, wanted in LOADS:
        samples = measure(plan, alternate, *load)
        for quantity, unit, limit, is_highest in wanted:
            name, read = QUANTITIES[quantity]
            figures.append(fill(Figure("udp", f"{work}: {name}", unit, limit, is_highest), samples, read, "nginx"))
    return figures


def udp_socket(stack: ExitStack, host: str = "127.0.0.1", port: int = 0) -> socket.socket:
    made = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    made.bind((host, port))
    made.settimeout(1)
    return made


def greet(client: socket.socket, port: int, service: socket.socket) -> tuple[str, int]:
    """Begins a session, whose client proves its address. Returns the address that the service sees."""
    for _ in range(20):
        with suppress(TimeoutError):
            client.sendto(b"hello", ("127.0.0.1", port))
            _, source = service.recvfrom(100)
            service.sendto(b"welcome", source)
            client.recv(100)
            client.sendto(b"thanks", ("127.0.0.1", port))
            service.recv(100)
            return source
    raise BenchError("no packets through piko")


def lost_of_burst(sender: socket.socket, to: tuple[str, int], receiver: socket.socket) -> int:
    for _ in range(BURST):
        sender.sendto(bytes(1200), to)
    lost = BURST
    with suppress(TimeoutError):
        while receiver.recv(2000):
            lost -= 1
    return lost


def sessions(plan: Any) -> list[Figure]:
    if plan.yardsticks_only:
        return []
    with Stage() as stage, ExitStack() as stack:
        service = udp_socket(stack)
        chain = piko_chain(stage, service.getsockname()[1])
        client = udp_socket(stack)
        source = greet(client, chain.port, service)
        time.sleep(0.5)
        lost = [
            lost_of_burst(client, ("127.0.0.1", chain.port), service) + lost_of_burst(service, source, client)
            for _ in range(plan.rounds)
        ]
        # Without the pages of the program, which the system reads in large pieces when they are first used.
        before = [status_kib(hop, "RssAnon") for hop in chain.hops]
        for number in range(SESSIONS):
            with ExitStack() as own:  # the session outlives the socket
                greet(udp_socket(own, f"127.1.{number // 250}.{number % 250 + 1}"), chain.port, service)
        after = [status_kib(hop, "RssAnon") for hop in chain.hops]
        sizes = [(end - start) * 1024 / SESSIONS for start, end in zip(before, after, strict=True)]
        print(f"    lost of bursts: {lost}; bytes of a session: server {sizes[0]:.0f}, agent {sizes[1]:.0f}")
    return [
        Figure("udp-sessions", f"UDP, bursts of {BURST:,} packets in each direction: lost", "packets", 0, True,
               sum(lost), compares=False),
        Figure("udp-sessions", f"{SESSIONS:,} UDP sessions: server and agent memory per session", "bytes", 1000, True,
               sum(sizes), compares=False),
    ]
