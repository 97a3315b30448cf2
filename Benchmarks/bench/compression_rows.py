# SPDX-License-Identifier: MIT
# What a listener's `compress` gains beside `ssh -C`, and what it costs where nothing shrinks. Needs root.
"""The rows of compression, on the production path."""

import csv
import os
import re
import statistics
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from . import load
from .figure import Figure
from .link import NODE, Link, network, together, within
from .process import BenchError, Stage, cpu_seconds, free_ports
from .production import HOME, TENANT, Postgres, Production, alternated, ssh_chain
from .subjects import MEBIBYTE, Chain, http_service

PACKAGES = 60_000
COLUMNS = ["Package", "Version", "Installed-Size", "Architecture", "Depends", "Description", "Homepage", "Section",
           "Priority", "Filename", "Size", "MD5sum"]
Sample = dict[str, float]


def write_packages(path: str, copies: int) -> None:
    """Real rows, about 21 MB for each copy: the machine's index of Debian packages."""
    stanzas = subprocess.check_output(["apt-cache", "dumpavail"], text=True).split("\n\n")[:PACKAGES]
    if len(stanzas) < PACKAGES:
        raise BenchError(f"apt knows fewer than {PACKAGES} packages: run apt-get update")
    packages = [dict(re.findall(r"^([\w-]+): (.*)", stanza, re.MULTILINE)) for stanza in stanzas]
    with open(path, "w") as file:
        csv.writer(file).writerows([[package.get(column) for column in COLUMNS] for package in packages] * copies)


def dump_and_restore(plan: Any, mbit: int, copies: int, limits: dict[str, float]) -> list[Figure]:
    link = Link(mbit, round_trip_ms=30, queue_ms=100)
    with network(link, link) as net:
        stage, site, laptop = net.stage, within(net.site), within(net.laptop)
        (production,) = together(net.node, partial(Production, stage, NODE))
        database = Postgres(stage, site, has_tls=False)

        def run(prefix: list[str], port: int, program: str, *words: str) -> None:
            command = [*prefix, f"{database.programs}/{program}", "-U", "postgres", "-h", HOME, "-p", str(port), *words]
            subprocess.run(command, env=database.environment, cwd=stage.dir, check=True, stdout=subprocess.DEVNULL)

        write_packages(stage.path("packages.csv"), copies)
        table = "create table packages (" + ", ".join(f'"{column}" text' for column in COLUMNS) + ")"
        run(site, database.PORT, "psql", "-X", "-c", table, "-c", "\\copy packages from packages.csv csv")
        starts = [partial(ssh_chain, stage, database.PORT, NODE, site, laptop, ["-C"]),
                  partial(production.tcp_chain, f"{TENANT}-db", database.PORT, site, laptop, ["--compress"])]
        chains = [together(net.node, start)[0] for start in starts]
        jobs = {"`pg_dump`": ["pg_dump", "--clean"], "restore": ["psql", "-X", "-v", "ON_ERROR_STOP=1"]}

        def measure(chain: Chain) -> Sample:
            sample: Sample = {}
            for job, words in jobs.items():
                start, cpu = time.monotonic(), cpu_seconds(chain.hops)
                run(laptop, chain.port, *words, "-f", "dump.sql")
                sample |= {f"{job} time": time.monotonic() - start, f"{job} CPU": cpu_seconds(chain.hops) - cpu}
            return sample

        work = f"of {PACKAGES * copies:,} rows at {mbit} Mbit/s, `compress` vs. `ssh -C`"
        figures = {
            f"{job} {quantity}": Figure("production-compress", f"{job} {work}: {quantity}", "s", limit, True)
            for job in jobs for quantity, limit in (("time", limits[job]), ("CPU", 1))
        }
        return alternated(figures, plan, *(partial(measure, chain) for chain in chains))


def dumps(plan: Any) -> list[Figure]:
    slow = dump_and_restore(plan, mbit=20, copies=1, limits={"`pg_dump`": 1.05, "restore": 1.1})
    return slow + dump_and_restore(plan, mbit=500, copies=10, limits={"`pg_dump`": 0.8, "restore": 0.8})


def overhead(plan: Any) -> list[Figure]:
    with Stage() as stage:
        production, (port,) = Production(stage, loops=1), free_ports(1)
        database = Postgres(stage, host=HOME, port=port, has_tls=False)
        database.pgbench(port, "--initialize")
        files = http_service(stage)
        Path(stage.path("www/random")).write_bytes(os.urandom(MEBIBYTE))

        def query(chain: Chain) -> float:
            report = database.pgbench(chain.port, "--no-vacuum", "--time", "1", "-S", "-c", "4")
            return float(re.findall(r"actually processed: (\d+)", report)[0])

        def download(chain: Chain) -> float:
            return float(load.wrk(f"http://{HOME}:{chain.port}/random", 1, 1, "any")["requests"])

        def measure(work: Callable[[Chain], float], chain: Chain) -> float:
            before = cpu_seconds(chain.hops)
            count = work(chain)
            return float(cpu_seconds(chain.hops) - before) / count * 1e6

        figures = []
        for title, unit, work, service in (("`pgbench -S`", "query", query, port), ("random bytes", "MiB", download, files)):
            chains = [production.tcp_chain(f"{TENANT}-{service}-{value}", service, flags=[f"--compress={value}"])
                      for value in ("false", "true")]
            figure = Figure("production-compress-cost", f"{title}, `compress` on vs. off: CPU per {unit}", "µs", 1.05, True)
            # A shared machine's speed drifts by more than the limit within seconds, so the two take many short turns.
            turns = [(measure(work, chains[0]), measure(work, chains[1])) for _ in range(plan.rounds * plan.seconds * 2)]
            figure.yardstick = statistics.mean(off for off, _ in turns)
            figure.ours = statistics.mean(on for _, on in turns)
            figures.append(figure)
        return figures
