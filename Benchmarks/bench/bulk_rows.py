# SPDX-License-Identifier: MIT
# The rows about the CPU time of large transfers, with and without TLS, beside nginx and HAProxy.
"""The rows about bulk transfers."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from . import load
from .figure import Figure
from .process import BenchError, Stage, free_ports
from .production import HOME, until
from .shielded import identity, nginx_tls_chain, piko_tls_chain, piko_tls_server
from .subjects import (
    ENDPOINT,
    Chain,
    haproxy_chain,
    http_service,
    nginx_chain,
    nginx_http2_chain,
    piko,
    piko_http_chain,
    piko_tcp_chain,
    tcp_service,
)

HOST = f"{ENDPOINT}.localhost"
Sample = dict[str, float]
Start = Callable[[Stage, int], Chain]
# Runs a load through a chain for some seconds.
Load = Callable[[int, Chain], Sample]


def haproxy_tls_chain(stage: Stage, service: int) -> Chain:
    both = "".join(Path(stage.path(name)).read_text() for name in ("cert.pem", "key.pem"))
    chain: Chain = haproxy_chain(stage, service, stage.write("both.pem", both))
    return chain


def piko_tls_tcp_chain(stage: Stage, service: int) -> Chain:
    server, proxy, upstream = piko_tls_server(stage)
    (port,) = free_ports(1)

    def connect(to: int) -> list[str]:
        return ["--connect.url", f"https://{HOME}:{to}", "--connect.tls.root-cas", stage.path("cert.pem"),
                "--engine.loops", "1"]

    agent = piko(stage, "piko-agent", "agent", "tcp", ENDPOINT, f"{HOME}:{service}", "--access-log.disable",
                 *connect(upstream))
    forward = piko(stage, "piko-forward", "forward", "tcp", f"{HOME}:{port}", ENDPOINT, *connect(proxy))
    return Chain("piko", port, [forward, server, agent])


def has_run(run: Load, chain: Chain) -> bool:
    with suppress(BenchError):
        return bool(run(1, chain))
    return False


def measure(alternate: Any, plan: Any, service: Callable[[Stage], int], starts: tuple[Start, Start], run: Load) -> Any:
    with Stage() as stage:
        identity(stage)
        chains = plan.chains(stage, service(stage), *starts)
        for chain in chains:
            until(stage, f"a transfer through {chain.name}", partial(has_run, run, chain), 20)
        return alternate(plan, stage, chains, partial(run, plan.seconds))


def stream(reverse: bool, seconds: int, chain: Chain) -> Sample:
    return dict(load.iperf3(chain.port, seconds, reverse))


def responses(scheme: str, is_http2: bool, seconds: int, chain: Chain) -> Sample:
    url = f"{scheme}://{HOME}:{chain.port}/1m"
    return dict(load.h2load(url, 4, 4, seconds, HOST) if is_http2 else load.wrk(url, 4, seconds, HOST))


def tcp(alternate: Any, fill: Any, has_tls: bool, plan: Any) -> list[Figure]:
    starts: tuple[Start, Start] = (haproxy_tls_chain, piko_tls_tcp_chain) if has_tls else (haproxy_chain, piko_tcp_chain)
    figures = []
    for way in ("download", "upload"):
        work = f"TCP {way}{' with TLS' * has_tls}, vs. three HAProxy: CPU per GiB"
        samples = measure(alternate, plan, tcp_service, starts, partial(stream, way == "download"))
        figure = Figure("bulk-tcp", work, "s", 1.1 if has_tls else 1.6, True)
        figures.append(fill(figure, samples, lambda one: one["cpu"] / one["bytes"] * 2**30, "haproxy"))
    return figures


def http(alternate: Any, fill: Any, has_tls: bool, plan: Any) -> list[Figure]:
    figures = []
    for version, is_http2 in (("HTTP/1.1", False), ("HTTP/2", True)):
        starts: tuple[Start, Start] = (nginx_http2_chain if is_http2 else nginx_chain, piko_http_chain)
        if has_tls:
            starts = (partial(nginx_tls_chain, http2=is_http2), piko_tls_chain)
        work = f"1 MiB responses, {version}{' with TLS' * has_tls}, vs. two nginx: CPU per request"
        run = partial(responses, "https" if has_tls else "http", is_http2)
        figure = Figure("bulk-http", work, "µs", 1 if has_tls else 1.5, True)
        samples = measure(alternate, plan, http_service, starts, run)
        figures.append(fill(figure, samples, lambda one: one["cpu"] / one["requests"] * 1e6, "nginx"))
    return figures


def rows(alternate: Any, fill: Any) -> dict[str, Callable[[Any], list[Figure]]]:
    return {f"bulk-{row.__name__}{'-tls' * has_tls}": partial(row, alternate, fill, has_tls)
            for has_tls in (True, False) for row in (tcp, http)}
