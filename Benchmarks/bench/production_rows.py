# SPDX-License-Identifier: MIT
# The rows on the production path (production.py): what it costs to open, keep and end a session. Needs root.
"""The rows on the production path."""

import base64
import json
import os
import re
import resource
import select
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from . import compression_rows, load
from .figure import Figure
from .link import NODE, SITE, Link, Network, network, together, within
from .process import BenchError, Stage, cpu_seconds, free_ports, status_kib
from .production import HOME, TENANT, Postgres, Production, alternated, ssh_chain, until
from .shielded import nginx_hop
from .subjects import HAPROXY, MEBIBYTE, PIKO, Chain, http_service
from .wan_load import Service, Target, busy

DATABASE, WEB = f"{TENANT}-db", f"{TENANT}-web"
FAR = Link(100)
POOL, SESSIONS, DOWNLOADS, DOWNLOAD_BYTES = 20, 2000, 40, 8 * MEBIBYTE
LARGE_POOL, OUTAGE_SECONDS = 1000, 4
ENDPOINTS_OF_TENANT = 5
# The first message of a PostgreSQL client, which asks for TLS.
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
PGBENCH_LIMITS = {
    "-S -c 1": {"direct": 0.22, "ssh": 1},
    "-S -c 16": {"direct": 0.4, "ssh": 1},
    "-S -C": {"direct": 0.7, "ssh": 2},
}


# Round trips


def query_ms(database: Postgres, *command: str) -> float:
    """The time until the command exits."""
    time.sleep(0.5)  # the previous session closes
    start = time.monotonic()
    done = subprocess.run(command, env=database.environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if done.stdout != b"1\n":
        raise BenchError(f"psql: {done.stderr.decode().strip()}")
    return (time.monotonic() - start) * 1e3


def pool_ms(host: str, port: int) -> float:
    """Opens the connections of a pool at once. Returns the time until all have their first answer."""
    time.sleep(0.5)
    with ExitStack() as stack:
        start = time.monotonic()
        connecting = {stack.enter_context(socket.socket()) for _ in range(POOL)}
        for client in connecting:
            client.setblocking(False)
            client.connect_ex((host, port))
        waiting: set[socket.socket] = set()
        while connecting or waiting:
            answered, connected, _ = select.select(waiting, connecting, [], 30)
            if not answered + connected or any(client.recv(1) != b"S" for client in answered):
                raise BenchError("PostgreSQL did not answer a connection of the pool")
            for client in connected:
                client.send(SSL_REQUEST)
            connecting -= set(connected)
            waiting = (waiting | set(connected)) - set(answered)
        return (time.monotonic() - start) * 1e3


def deploy(net: Network) -> Production:
    return together(net.node, partial(Production, net.stage, NODE))[0]


def distant_chain(net: Network, production: Production, service: int) -> Chain:
    start = partial(production.tcp_chain, DATABASE, service, within(net.site), within(net.laptop))
    return together(net.node, start)[0]


def round_trips(plan: Any) -> list[Figure]:
    """The limits for a cold start and for a pool leave less room than one more round trip on a link."""
    figures = {
        key: Figure("production-trips", work, "ms", limit, True) for key, work, limit in (
            ("cold", "`piko forward db -- psql -c …` vs. direct: time until it exits", 1.25),
            ("running", "psql through a running forward vs. direct: time until it exits", 0.95),
            ("pool", f"a pool opens {POOL} connections, vs. direct: time until all have an answer", 0.8))
    }
    with network(FAR, FAR) as net:
        production = deploy(net)
        database = Postgres(net.stage, within(net.site))
        forward = distant_chain(net, production, database.PORT).port

        def measure(host: str, port: int) -> dict[str, float]:
            psql = query_ms(database, *database.query, "-h", host, "-p", str(port))
            return {"cold": psql, "running": psql, "pool": pool_ms(host, port)}

        def ours() -> dict[str, float]:
            command = [PIKO, "forward", DATABASE, *production.forward_flags, "--", *database.query]
            return {**measure(HOME, forward), "cold": query_ms(database, *command)}

        def rounds() -> list[Figure]:
            ours()  # warms the caches
            return alternated(figures, plan, partial(measure, SITE, database.PORT), ours)

        return together(net.laptop, rounds)[0]


def beside_dump(plan: Any) -> list[Figure]:
    work = "a dump and small queries through one forward with 1 % loss, vs. direct: "
    figures = {
        "p50": Figure("production-loss", work + "latency, p50", "ms", 1.1, True),
        "p90": Figure("production-loss", work + "latency, p90", "ms", 1.1, True),
        "mbit": Figure("production-loss", work + "throughput", "Mbit/s", 0.9, False),
    }
    with network(FAR, Link(100, loss=1)) as net:
        (listener,) = together(net.site, partial(socket.create_server, ("", 0)))
        port, service = listener.getsockname()[1], Service(listener)
        forward = distant_chain(net, deploy(net), port).port
        direct, ours = (
            partial(busy, Target(net.laptop, *address, service, 2 * FAR.round_trip_ms), count=1, pooled=True,
                    seconds=4 * plan.seconds)
            for address in ((SITE, port), (HOME, forward)))
        return alternated(figures, plan, direct, ours)


# CPU


def cpu_per_request(sample: dict[str, float]) -> float:
    return sample["cpu"] / sample["requests"] * 1e6


def new_connections(alternate: Any, fill: Any, plan: Any) -> list[Figure]:
    figure = Figure("production-connect", "new connections, 4 clients, vs. ssh: CPU per connection", "µs", 1.5, True)
    with Stage() as stage:
        service = http_service(stage)
        chains = [ssh_chain(stage, service), Production(stage, loops=1).tcp_chain(DATABASE, service)]

        def measure(chain: Chain, seconds: int = plan.seconds) -> Any:
            return load.wrk(f"http://{HOME}:{chain.port}/", 4, seconds, "any", headers=["Connection: close"])

        for chain in chains:
            measure(chain, 1)
        return [fill(figure, alternate(plan, stage, chains, measure), cpu_per_request, "ssh")]


def small_requests(alternate: Any, fill: Any, plan: Any) -> list[Figure]:
    figures = []
    with Stage() as stage:
        service, production = http_service(stage), Production(stage, loops=1)
        hops, port = [], service
        for number, scheme in enumerate(("http", "https", "https")):
            process, port = nginx_hop(stage, f"nginx{number}", port, scheme, logs=True)
            hops.append(process)
        ours = [production.entry.process, production.holder.process, production.agent("http", WEB, service)]
        chains = [Chain("nginx", port, hops), Chain("piko", production.entry.proxy, ours)]
        headers = [f"{name}: {value}" for name, value in production.headers(WEB).items()]
        headers += ["User-Agent: client/1.0", "Accept: */*"]

        def measure(connections: int, seconds: int, chain: Chain) -> Any:
            return load.wrk(f"https://{HOME}:{chain.port}/", connections, seconds, HOME, headers=headers)

        for chain in chains:
            measure(32, 1, chain)
        for connections, clients, limit in ((32, "32 connections", 0.85), (1, "1 connection", 1.6)):
            work = f"12-byte responses, {clients}, vs. three nginx with TLS and logs: CPU per request"
            samples = alternate(plan, stage, chains, partial(measure, connections, plan.seconds))
            figures.append(fill(Figure("production-http", work, "µs", limit, True), samples, cpu_per_request, "nginx"))
    return figures


def pgbench(plan: Any) -> list[Figure]:
    """All processes share the cores with PostgreSQL, and no link adds delay, so this is the worst case of a tunnel."""
    figures = []
    with Stage() as stage:
        production, (port,) = Production(stage, loops=1), free_ports(1)
        database = Postgres(stage, host=HOME, port=port)
        database.pgbench(port, "--initialize")
        ports = {"direct": port, "ssh": ssh_chain(stage, port).port, "piko": production.tcp_chain(DATABASE, port).port}

        def rate(port: int, flags: str) -> float:
            report = database.pgbench(port, "--no-vacuum", "--time", str(plan.seconds), *flags.split())
            return float(re.findall(r"tps = ([\d.]+)", report)[0])

        rate(port, "-S")  # warms the caches of PostgreSQL
        for flags, limits in PGBENCH_LIMITS.items():
            rounds = [{name: rate(port, flags) for name, port in ports.items()} for _ in range(plan.rounds)]
            for baseline, limit in limits.items():
                work = f"`pgbench {flags}` on loopback, vs. {baseline}: transactions"
                figure = Figure("production-pgbench", work, "/s", limit, False)
                figure.yardstick = statistics.median(one[baseline] for one in rounds)
                figure.set_rounds(one["piko"] for one in rounds)
                figures.append(figure)
    return figures


# Memory and wake-ups


def anonymous_kib(processes: list[Any]) -> int:
    return sum(status_kib(process, "RssAnon") for process in processes)


def wakeups(process: Any) -> int:
    texts = (file.read_text() for file in Path(f"/proc/{process.pid}/task").glob("*/status"))
    return sum(int(count) for text in texts for count in re.findall(r"\nvoluntary_ctxt_switches:\s+(\d+)", text))


def request(client: socket.socket) -> None:
    client.sendall(b"GET / HTTP/1.1\r\nHost: any\r\n\r\n")
    if not client.recv(1000).endswith(b"Hello World!"):
        raise BenchError("a session got no answer")


def open_sessions(stack: ExitStack, port: int, count: int) -> list[socket.socket]:
    """Each has made one request."""

    def session(_: int) -> socket.socket:
        client = stack.enter_context(socket.create_connection((HOME, port), 30))
        request(client)
        return client

    with ThreadPoolExecutor(8) as threads:
        return list(threads.map(session, range(count)))


def raise_descriptor_limit() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def session_memory(plan: Any) -> list[Figure]:
    work = f"{SESSIONS:,} open sessions: memory per session, all processes"
    raise_descriptor_limit()
    with Stage() as stage, ExitStack() as stack:
        chain = Production(stage).tcp_chain(DATABASE, http_service(stage))
        open_sessions(stack, chain.port, 20)
        before = anonymous_kib(chain.hops)
        open_sessions(stack, chain.port, SESSIONS)
        time.sleep(8)
        grown = anonymous_kib(chain.hops) - before
    return [Figure("production-sessions", work, "KiB", 25, True, grown / SESSIONS, compares=False)]


def recovery(plan: Any) -> list[Figure]:
    work = f"{LARGE_POOL:,} sessions resume after {OUTAGE_SECONDS} s without the ingress"
    cpu = Figure("production-recovery", work + ", vs. opening them: CPU of the forward", "ms", 2, True)
    pause = Figure("production-recovery", work + ": time until all have an answer", "s", 2, True, compares=False)
    raise_descriptor_limit()
    rounds = []
    with Stage() as stage:
        production = Production(stage)
        production.agent("tcp", DATABASE, http_service(stage))
        (front,) = free_ports(1)
        config = stage.write("ingress.cfg", HAPROXY.format(port=front, to=production.entry.proxy))
        start_ingress = partial(stage.start, "ingress", "haproxy", "-db", "-q", "-f", config)
        ingress = start_ingress()
        stage.wait_port(front)
        forward, port = production.forward(DATABASE, front)

        for _ in range(plan.rounds):
            time.sleep(2)  # the previous sessions close
            with ExitStack() as stack, ThreadPoolExecutor(8) as threads:
                before = cpu_seconds([forward])
                pool = open_sessions(stack, port, LARGE_POOL)
                opened = cpu_seconds([forward])
                stage.stop(ingress)
                time.sleep(OUTAGE_SECONDS)
                ingress, start = start_ingress(), time.monotonic()
                list(threads.map(request, pool))
                rounds.append((opened - before, cpu_seconds([forward]) - opened, time.monotonic() - start))

    cpu.yardstick = statistics.median(opening * 1e3 for opening, _, _ in rounds)
    cpu.set_rounds(resuming * 1e3 for _, resuming, _ in rounds)
    pause.set_rounds(seconds for _, _, seconds in rounds)
    return [cpu, pause]


def download(client: socket.socket) -> None:
    """Pauses in the middle, so that the buffers on the way fill."""
    client.sendall(b"GET /dump HTTP/1.1\r\nHost: any\r\n\r\n")
    with client.makefile("rb") as reader:
        while reader.readline().strip():
            pass
        first = len(reader.read(3 * MEBIBYTE))
        time.sleep(8)
        if first + len(reader.read(DOWNLOAD_BYTES - first)) != DOWNLOAD_BYTES:
            raise BenchError("a download has ended early")


def at_rest(plan: Any) -> list[Figure]:
    """One agent and forward rest after their downloads, while another pair has never had a client."""
    with Stage() as stage:
        service, production = http_service(stage), Production(stage)
        Path(stage.path("www/dump")).write_bytes(bytes(DOWNLOAD_BYTES))
        unused, used = (production.tcp_chain(f"{TENANT}-{name}", service) for name in ("unused", "used"))
        idle, ends = {"agent": unused.hops[-1], "forward": unused.hops[0]}, [used.hops[0], used.hops[-1]]
        time.sleep(2)
        at_start = anonymous_kib(ends)

        with ExitStack() as stack, ThreadPoolExecutor(DOWNLOADS) as threads:
            list(threads.map(download, open_sessions(stack, used.port, DOWNLOADS)))
        before = {name: wakeups(process) for name, process in idle.items()}
        time.sleep(60)

        work = f"agent and forward, a minute after {DOWNLOADS} downloads vs. at the start: memory"
        return [Figure("production-idle", work, "KiB", 2.5, True, anonymous_kib(ends), at_start)] + [
            Figure("production-idle", f"idle {name}: wake-ups", "/min", 15, True, wakeups(process) - before[name],
                   compares=False) for name, process in idle.items()]


# Tenants


def add_fleet(production: Production, stack: ExitStack, number: int) -> None:
    """Adds a tenant with tunnels that carry nothing. A thousand real agents would not fit on the machine."""
    token = production.add_tenant(f"t{number}")
    address = (HOME, production.nodes[number % len(production.nodes)].upstream)

    def open_tunnel(index: int) -> bool:
        fields = {"Host": HOME, "User-Agent": "piko", "Authorization": f"Bearer {token}", "Connection": "Upgrade",
                  "Upgrade": "websocket", "Sec-WebSocket-Version": 13,
                  "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)).decode(), "x-piko-protocol": "http",
                  "x-piko-agent": f"{number + 1:x}", "x-piko-lost-timeout": 600_000}
        lines = [f"GET /piko/v1/upstream/t{number}-{index} HTTP/1.1", *(f"{n}: {v}" for n, v in fields.items())]
        tunnel = production.context.wrap_socket(socket.create_connection(address, 30), server_hostname=HOME)
        stack.enter_context(tunnel).sendall("\r\n".join([*lines, "", ""]).encode())
        return tunnel.recv(4096).startswith(b"HTTP/1.1 101")

    for index in range(ENDPOINTS_OF_TENANT):
        until(production.stage, f"a tunnel of t{number}", partial(open_tunnel, index))


def tenant_ms(production: Production) -> float:
    times = []
    for number in range(100):
        start = time.monotonic()
        status, body = production.admin("GET", f"/tenants/t{number}")
        times.append((time.monotonic() - start) * 1e3)
        if status != 200 or len(json.loads(body)["endpoints"]) != ENDPOINTS_OF_TENANT:
            raise BenchError(f"GET /tenants/t{number}: {status} {body[:200]!r}")
    return statistics.median(times)


def tenants(plan: Any) -> list[Figure]:
    figure = Figure("production-tenants", "`GET /tenants/ID` with 1,000 vs. 100 tenants: latency, p50", "ms", 1.5, True)
    raise_descriptor_limit()
    with Stage() as stage, ExitStack() as stack:
        production = Production(stage)

        def measure(added: range) -> list[float]:
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(partial(add_fleet, production, stack), added))
            time.sleep(10)  # gossip spreads the changes
            return [tenant_ms(production) for _ in range(plan.rounds)]

        figure.yardstick = statistics.median(measure(range(100)))
        figure.set_rounds(measure(range(100, 1000)))
    return [figure]


def rows(alternate: Any, fill: Any) -> dict[str, Callable[[Any], list[Figure]]]:
    def unless_yardsticks(row: Callable[[Any], list[Figure]], plan: Any) -> list[Figure]:
        return [] if plan.yardsticks_only else row(plan)

    named: dict[str, Callable[[Any], list[Figure]]] = {
        "trips": round_trips,
        "loss": beside_dump,
        "connect": partial(new_connections, alternate, fill),
        "http": partial(small_requests, alternate, fill),
        "pgbench": pgbench,
        "sessions": session_memory,
        "recovery": recovery,
        "idle": at_rest,
        "tenants": tenants,
        "compress": compression_rows.dumps,
        "compress-cost": compression_rows.overhead,
    }
    return {f"production-{name}": partial(unless_yardsticks, row) for name, row in named.items()}
