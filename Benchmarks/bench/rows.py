# SPDX-License-Identifier: MIT
# The rows of the table: their chains, loads and limits. The chains of a row are measured alternately, so that a slow
# minute of the machine affects all of them.
"""The rows that `make bench` measures."""

import os
import statistics
import subprocess
import sys
import time
import urllib.error
import urllib.request

from . import (bulk_rows, call_rows, feature_rows, headline_rows, load, loss_rows, production_rows, rival_rows,
               scale_rows, sdk_rows, storm_rows, tls_rows, udp_rows, wan_rows)
from .figure import Figure
from .process import BenchError, Meter, Stage, free_ports, rss_kib
from .subjects import (Chain, ENDPOINT, REPOSITORY, grpc_service, http_service, nginx_chain,
                       nginx_grpc_chain, nginx_http2_chain, nginx_logging_chain, piko, piko_default_chain,
                       piko_grpc_chain, piko_guarded_chain, piko_http_chain, piko_server, piko_tcp_chain,
                       piko_two_node_chain, server_ports, tcp_service, token)

HOST = ENDPOINT + ".localhost"
GIBIBYTE = 1 << 30
IDLE_TUNNELS = 8000
ROUND_TRIP_MS = 50


class Plan:
    """How much to measure: the rounds, the seconds of one measurement, and whether to omit Piko."""

    def __init__(self, rounds, seconds, yardsticks_only):
        self.rounds, self.seconds, self.yardsticks_only = rounds, seconds, yardsticks_only

    def chains(self, stage, service, yardstick, ours):
        chains = [yardstick(stage, service)] if yardstick else []
        return chains if self.yardsticks_only else chains + [ours(stage, service)]


def alternate(plan, stage, chains, measure):
    """Returns the samples of all rounds by chain name, each with its CPU time and the share of unrelated processes."""
    samples = {chain.name: [] for chain in chains}
    for number in range(plan.rounds):
        for chain in chains:
            meter = Meter(stage, chain.hops)
            sample = measure(chain)
            sample["cpu"], sample["noise"] = meter.read()
            stage.check()
            samples[chain.name].append(sample)
            print(f"    round {number + 1}, {chain.name}: " + describe(sample), flush=True)
    return samples


def describe(sample):
    if "requests" in sample:
        micros = sample["cpu"] / sample["requests"] * 1e6
        text = f"{sample['requests'] / sample['seconds']:,.0f} requests/s, {micros:.1f} µs CPU each, " \
               f"p50 {sample['p50'] * 1e6:.0f} µs, p99 {sample['p99'] * 1e6:.0f} µs"
    else:
        text = f"{sample['bytes'] / sample['seconds'] / 1e6:,.0f} MB/s, {cpu_per_gib(sample):.2f} CPU s/GiB"
    return text + (f" (other processes used {sample['noise']:.0%} of the machine)" if sample["noise"] > 0.03 else "")


def cpu_per_request(sample):
    return sample["cpu"] / sample["requests"] * 1e6


def requests_per_second(sample):
    return sample["requests"] / sample["seconds"]


def cpu_per_gib(sample):
    return sample["cpu"] / (sample["bytes"] / GIBIBYTE)


def fill(figure, samples, quantity, yardstick):
    """Sets the medians of both sides."""
    for name, taken in samples.items():
        values = [quantity(one) for one in taken]
        if name == yardstick:
            figure.yardstick = statistics.median(values)
        else:
            figure.set_rounds(values)
        figure.noise = max([figure.noise] + [one["noise"] for one in taken])
    return figure


def http_row(plan, path, connections, yardstick=nginx_chain, ours=piko_http_chain):
    """Measures two chains with wrk. Returns the samples of all rounds."""
    with Stage() as stage:
        chains = plan.chains(stage, http_service(stage), yardstick, ours)
        for chain in chains:
            wait_answer(stage, chain.port)
            load.wrk(f"http://127.0.0.1:{chain.port}{path}", connections, 1, HOST)

        def measure(chain):
            return load.wrk(f"http://127.0.0.1:{chain.port}{path}", connections, plan.seconds, HOST)

        return alternate(plan, stage, chains, measure)


def wait_answer(stage, port, host=HOST, seconds=20, headers=None):
    """Waits until a request through the chain is answered with 200."""
    deadline = time.monotonic() + seconds
    while True:
        stage.check()
        try:
            request = urllib.request.Request(f"http://127.0.0.1:{port}/", headers={"Host": host, **(headers or {})})
            with urllib.request.urlopen(request, timeout=5) as answer:
                answer.read()
                return
        except (urllib.error.URLError, OSError) as error:
            if time.monotonic() > deadline:
                raise BenchError(f"no answer through port {port}: {error}") from error
            time.sleep(0.02)


def small(plan):
    samples = http_row(plan, "/", 32)
    work = "12-byte responses, 32 connections: "
    return [
        fill(
            Figure("small", work + "CPU per request", "µs", 0.72, True),
            samples,
            cpu_per_request,
            "nginx",
        ),
        fill(
            Figure("small", work + "throughput", "/s", 0.8, False),
            samples,
            requests_per_second,
            "nginx",
        ),
        fill(
            Figure("small", work + "latency, p99", "µs", 1, True),
            samples,
            lambda one: one["p99"] * 1e6,
            "nginx",
        ),
    ]


def defaults(plan):
    samples = http_row(plan, "/", 32, nginx_logging_chain, piko_default_chain)
    figure = Figure("defaults", "12-byte responses, 32 connections: CPU per request", "µs", 0.95, True)
    return [fill(figure, samples, cpu_per_request, "nginx")]


def tokens(plan):
    figure = Figure(
        "tokens",
        "12-byte responses, 32 connections, with vs. without a JWT: CPU per request",
        "µs",
        1.3,
        True,
    )
    if plan.yardsticks_only:
        return [figure]
    bearer = token()
    with Stage() as stage:
        service = http_service(stage)
        chains = [piko_http_chain(stage, service), piko_guarded_chain(stage, service, bearer)]

        def measure(chain, seconds=plan.seconds):
            headers = [f"x-piko-authorization: Bearer {bearer}"] if chain.name == "tokens" else []
            return load.wrk(f"http://127.0.0.1:{chain.port}/", 32, seconds, HOST, headers=headers)

        for chain in chains:
            wait_answer(stage, chain.port, headers={"Authorization": f"Bearer {bearer}"})
            measure(chain, 1)
        return [fill(figure, alternate(plan, stage, chains, measure), cpu_per_request, "piko")]


def nodes(plan):
    work = "12-byte responses, 32 connections, through two nodes vs. one: CPU per request"
    figure = Figure("nodes", work, "µs", 1.5, True)
    if plan.yardsticks_only:
        return [figure]
    samples = http_row(plan, "/", 32, piko_http_chain, piko_two_node_chain)
    return [fill(figure, samples, cpu_per_request, "piko")]


def latency(plan):
    samples = http_row(plan, "/", 1)
    figure = Figure("latency", "12-byte responses, 1 connection: latency, p50", "µs", 1.15, True)
    cost = Figure("latency", "12-byte responses, 1 connection: CPU per request", "µs", 1.25, True)
    tail = Figure("latency", "12-byte responses, 1 connection: latency, p99", "µs", 1.5, True)
    return [fill(figure, samples, lambda one: one["p50"] * 1e6, "nginx"),
            fill(tail, samples, lambda one: one["p99"] * 1e6, "nginx"), fill(cost, samples, cpu_per_request, "nginx")]


def http2(plan):
    """Clients with HTTP/2: 32 connections with 10 streams each."""
    with Stage() as stage:
        chains = plan.chains(stage, http_service(stage), nginx_http2_chain, piko_http_chain)

        def measure(chain, seconds=plan.seconds):
            return load.h2load(f"http://127.0.0.1:{chain.port}/", 32, 10, seconds, HOST)

        for chain in chains:
            if chain.name == "piko":  # This port of nginx speaks HTTP/2 only.
                wait_answer(stage, chain.port)
            measure(chain, 1)
        title = "HTTP/2, 12-byte responses, 32 connections × 10 streams: CPU per request"
        figure = Figure("http2", title, "µs", 1.1, True)
        return [fill(figure, alternate(plan, stage, chains, measure), cpu_per_request, "nginx")]


def grpc(plan):
    """Unary calls, one after the other."""
    with Stage() as stage:
        chains = plan.chains(stage, grpc_service(stage), nginx_grpc_chain, piko_grpc_chain)

        def measure(chain, seconds=plan.seconds):
            return load.grpc(chain.port, seconds, HOST)

        for chain in chains:
            measure(chain, 1)
        figure = Figure("grpc", "gRPC, unary calls, 1 connection: latency, p50", "µs", 1.1, True)
        return [fill(figure, alternate(plan, stage, chains, measure), lambda one: one["p50"] * 1e6, "nginx")]


def wait_stream(stage, port, reverse, seconds=20):
    """Waits until iperf3 reaches its server through the chain."""
    deadline = time.monotonic() + seconds
    while True:
        stage.check()
        try:
            return load.iperf3(port, 1, reverse)
        except BenchError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def delay(plan):
    figures = [
        Figure(
            "delay",
            f"one TCP {way}, {ROUND_TRIP_MS} ms RTT between agent and node: throughput",
            "MB/s",
            100,
            False,
            compares=False,
        )
        for way in ("upload", "download")
    ]
    if plan.yardsticks_only:
        return figures
    with Stage() as stage:
        chain = piko_tcp_chain(stage, tcp_service(stage), through=lambda upstream: delay_relay(stage, upstream))
        for figure, reverse in zip(figures, (False, True)):
            wait_stream(stage, chain.port, reverse)
            samples = alternate(plan, stage, [chain], lambda one, r=reverse: load.iperf3(one.port, 2 * plan.seconds, r))
            fill(figure, samples, lambda one: one["bytes"] / one["seconds"] / 1e6, None)
    return figures


def resume(plan):
    """Connections that survive the loss of a node, beside others."""
    figures = []
    if plan.yardsticks_only:
        return figures
    for relay, quantity, unit, limit, work in (
        (None, cpu_per_gib, "s", 1.05, "CPU per GiB"),
        (delay_relay, lambda one: one["bytes"] / one["seconds"] / 1e6, "MB/s", 0.97, "throughput"),
    ):
        with Stage() as stage:
            service = tcp_service(stage)
            distance = f" at {ROUND_TRIP_MS} ms RTT" if relay else ""
            through = relay and (lambda upstream: delay_relay(stage, upstream))
            chains = [piko_tcp_chain(stage, service, through, "plain", ["--connect.resume", "0"]),
                      piko_tcp_chain(stage, service, through, "resumable")]
            for reverse, direction in ((False, "upload"), (True, "download")):
                for chain in chains:
                    wait_stream(stage, chain.port, reverse)
                samples = alternate(
                    plan, stage, chains, lambda one, r=reverse: load.iperf3(one.port, 2 * plan.seconds, r))
                figure = Figure("resume" if relay else "resume-cpu",
                                f"TCP {direction}{distance}, with vs. without session resumption: {work}",
                                unit, limit, relay is None)
                figures.append(fill(figure, samples, quantity, "plain"))
    return figures


def delay_relay(stage, to):
    """Starts a relay in front of a port that adds half the round trip in each direction. Returns its port."""
    source = os.path.join(REPOSITORY, "Benchmarks/delay_relay.c")
    subprocess.run(["cc", "-O2", "-Wall", "-o", stage.path("delay_relay"), source], check=True)
    (port,) = free_ports(1)
    stage.start("delay_relay", stage.path("delay_relay"), str(port), str(to), str(ROUND_TRIP_MS // 2))
    stage.wait_port(port)
    return port


def listeners_file(stage, name, endpoints, service, upstream):
    lines = ["connect:", f"  url: http://127.0.0.1:{upstream}", "listeners:"]
    for endpoint in endpoints:
        lines += [
            f"  - endpoint_id: {endpoint}",
            f"    addr: 127.0.0.1:{service}",
            "    access_log:",
            "      disable: true",
        ]
    return stage.write(name, "\n".join(lines) + "\n")


def idle(plan):
    figures = [
        Figure(
            "idle",
            f"{IDLE_TUNNELS:,} idle tunnels: {side} memory per tunnel",
            "KiB",
            limit,
            True,
            compares=False,
        )
        for side, limit in (("server", 6.5), ("agent", 8))
    ]
    if plan.yardsticks_only:
        return figures
    with Stage() as stage:
        service = http_service(stage)
        server, proxy, upstream = piko_server(stage)
        one = listeners_file(stage, "one.yaml", ["first"], service, upstream)
        small_agent = piko(stage, "piko-agent-one", "agent", "start", "--config.path", one, "--engine.loops", "1")
        wait_answer(stage, proxy, "first.localhost")
        before = rss_kib(server), rss_kib(small_agent)
        many = listeners_file(
            stage, "many.yaml", [f"idle-{number}" for number in range(IDLE_TUNNELS)], service, upstream
        )
        agent = piko(stage, "piko-agent-many", "agent", "start", "--config.path", many, "--engine.loops", "1")
        wait_tunnels(stage, upstream, IDLE_TUNNELS + 1)
        wait_answer(stage, proxy, f"idle-{IDLE_TUNNELS - 1}.localhost")
        after = rss_kib(server), rss_kib(agent)
        print(f"    server {before[0]} to {after[0]} KiB, agent {before[1]} to {after[1]} KiB")
    for figure, start, end in zip(figures, before, after):
        figure.ours = (end - start) / IDLE_TUNNELS
    return figures


def wait_tunnels(stage, port, count, seconds=60):
    """Waits until the kernel reports this many established connections to a port."""
    deadline = time.monotonic() + seconds
    while established(port) < count:
        stage.check()
        if time.monotonic() > deadline:
            raise BenchError(f"{established(port)} of {count} tunnels after {seconds} s")
        time.sleep(0.2)
    time.sleep(2)  # The last handshakes; what is measured is memory at rest.


def established(port):
    wanted = f"0100007F:{port:04X}"
    with open("/proc/net/tcp", encoding="ascii") as file:
        return sum(1 for line in file if line.split()[1] == wanted and line.split()[3] == "01")


TWO_HOSTS = """
local number = 0
function setup(thread) thread:set("number", number); number = number + 1 end
function init(args) wrk.headers["Host"] = "two-" .. number .. ".localhost" end
"""


def loops(plan):
    figure = Figure("loops", "two tunnels, two event loops vs. one: CPU per request", "µs", 1.15, True)
    if plan.yardsticks_only:
        return [figure]
    with Stage() as stage:
        service, script, chains = http_service(stage), stage.write("hosts.lua", TWO_HOSTS), []
        for count in (1, 2):
            chains.append(two_tunnels(stage, service, count))
            wait_answer(stage, chains[-1].port, "two-0.localhost")
            wait_answer(stage, chains[-1].port, "two-1.localhost")

        def measure(chain):
            return load.wrk(f"http://127.0.0.1:{chain.port}/", 32, plan.seconds, HOST, threads=2, script=script)

        for chain in chains:
            measure(chain)
        return [fill(figure, alternate(plan, stage, chains, measure), cpu_per_request, "1 loop")]


def two_tunnels(stage, service, count):
    """server and agent with COUNT loops each, and two endpoints."""
    server, proxy, upstream = piko_server(stage, loops=count, name=f"piko-server-{count}")
    config = listeners_file(stage, f"two-{count}.yaml", ["two-0", "two-1"], service, upstream)
    agent = piko(stage, f"piko-agent-{count}", "agent", "start", "--config.path", config, "--engine.loops", str(count))
    return Chain(f"{count} loop" + "s" * (count > 1), proxy, [server, agent])


def start(plan):
    figure = Figure(
        "start", "server startup: time until the first response", "ms", 15, True, compares=False
    )
    if plan.yardsticks_only:
        return [figure]
    taken = []
    for _ in range(3 * plan.rounds):
        with Stage() as stage:
            taken.append(start_once(stage) * 1e3)
    print("    " + ", ".join(f"{one:.1f}" for one in taken) + " ms")
    figure.set_rounds(taken)
    return [figure]


def start_once(stage):
    """Returns the seconds until a new server answers. The request names no endpoint, because a node that has just
    started queues requests for an endpoint without a tunnel."""
    proxy, _, binds = server_ports()
    began = time.monotonic()
    piko(stage, "piko-server", "server", *binds)
    while time.monotonic() < began + 10:
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{proxy}/", timeout=5)
        except urllib.error.HTTPError:
            return time.monotonic() - began
        except OSError:
            stage.check()
            time.sleep(0.001)
    raise BenchError("the server did not answer within 10 s")


def tls_small(plan):
    return [fill(tls_rows.small_figure(), tls_rows.requests(plan, alternate, "/", 32), cpu_per_request, "nginx")]


def handshakes(plan):
    rate, cost = tls_rows.handshake_figures()
    samples = tls_rows.handshakes(plan, alternate)
    return [fill(rate, samples, requests_per_second, "nginx"),
            fill(cost, samples, cpu_per_request, "nginx")]


def pieces(plan):
    """A service that writes head and body separately. Without a proxy, its second piece waits for the client's system."""
    work = "a service that sends head and body in two writes, 1 connection: latency, p50"
    figure = Figure("pieces", work, "ms", 2, True, compares=False)
    if plan.yardsticks_only:
        return [figure]
    with Stage() as stage:
        (service,) = free_ports(1)
        stage.start("pieces", sys.executable, os.path.join(REPOSITORY, "Benchmarks/bench/pieces_service.py"),
                    str(service))
        stage.wait_port(service)
        chain = piko_http_chain(stage, service)
        wait_answer(stage, chain.port)
        figure.ours = load.wrk(f"http://127.0.0.1:{chain.port}/", 1, plan.seconds, HOST)["p50"] * 1e3
    return [figure]


def sdk(plan):
    speed, memory = sdk_rows.figures()
    if plan.yardsticks_only:
        return [speed, memory]
    sdk_rows.build()
    with Stage() as stage:
        samples = sdk_rows.throughput(plan, stage, alternate)
        fill(speed, samples, lambda one: one["bytes"] / one["seconds"] / 1e6, "agent and forward")
    with Stage() as stage:
        memory.ours = sdk_rows.memory(stage)
    return [speed, memory]


def udp(plan):
    return udp_rows.udp(plan, alternate, fill)


ROWS = {
    **wan_rows.ROWS,
    "calls": call_rows.figures,
    **production_rows.rows(alternate, fill),
    **bulk_rows.rows(alternate, fill),
    **headline_rows.ROWS,
    **rival_rows.ROWS,
    **feature_rows.ROWS,
    "defaults": defaults,
    "small": small,
    "tokens": tokens,
    "nodes": nodes,
    "latency": latency,
    "http2": http2,
    "grpc": grpc,
    "delay": delay,
    "resume": resume,
    "idle": idle,
    "loops": loops,
    "start": start,
    "udp": udp,
    "udp-sessions": udp_rows.sessions,
    "udp-loss": loss_rows.udp_loss,
    "tls-small": tls_small,
    "handshakes": handshakes,
    "storm": storm_rows.storm,
    "pieces": pieces,
    "sdk": sdk,
    **scale_rows.ROWS,
}
