# SPDX-License-Identifier: MIT
# The summary at the top of docs/reference/benchmarks.md, its chart, and the README's figures. All are made from the
# tables of that page, so they stay complete after a run that measured only some rows.
"""The summary and the chart."""

import html
import pathlib
import re
from typing import NamedTuple

from .process import BenchError
from .report import BULK, CALLS, COMPRESSION, NETWORK, OTHERS, PRODUCTION, RIVALS

CHART = "../images/benchmarks.svg"
README = "../../README.md"
README_HEADINGS = "| cost | piko ÷ baseline |\n|---|---|\n"
HEADINGS = "| workload | baseline | piko | piko ÷ baseline |\n| --- | --- | --- | --- |\n"
# Pixels.
LABEL_WIDTH, BAR_WIDTH, ROW_HEIGHT, TOP = 500, 300, 28, 44


class Choice(NamedTuple):
    cost: str
    section: str
    workload: str
    # The README shows the choices that have a condition. Those with the same cost share a row there.
    condition: str = ""

    @property
    def title(self) -> str:
        return f"{self.cost} {self.condition}".strip()


# Each is a cost, so that lower is better in all rows. A workload that suits piko stands beside one that does not.
CHOICES = [
    Choice("CPU per small HTTP request", RIVALS, "12-byte responses, 32 connections: CPU per request",
           "with 32 clients and no access log"),
    Choice("CPU per small HTTP request", RIVALS, "12-byte responses, 1 connection, default logs: CPU per request",
           "with one client and default logs"),
    Choice("CPU per database query", RIVALS, "`pgbench -S -c 16` through a forward: CPU per query", "with 16 clients"),
    Choice("CPU per database query", RIVALS, "`pgbench -S -c 1` through a forward: CPU per query", "with one client"),
    Choice("CPU per GiB through a forward", RIVALS, "download through a forward: CPU per GiB", "for a download"),
    Choice("CPU per GiB through a forward", RIVALS, "upload through a forward: CPU per GiB", "for an upload"),
    Choice("memory", RIVALS, "500 open sessions: memory per session, all processes", "per open session"),
    Choice("memory", RIVALS, "idle agent, after a minute: resident memory", "of an idle agent, after a minute"),
    Choice("time of a download with 1 % loss", RIVALS, "1 % loss, an HTTP download, BBR on all hosts: time per MB",
           "with BBR on all hosts"),
    Choice("time of a download with 1 % loss", RIVALS, "1 % loss, an HTTP download, CUBIC: time per MB",
           "with CUBIC, the default of Linux"),
    Choice("time of an API call at 150 ms RTT, vs. a direct call", CALLS,
           "150 ms, HTTP/1.1, up, 1 at once, three nodes, HAProxy: 200 kB", "for a POST of 200 kB"),
    Choice("time of an API call at 150 ms RTT, vs. a direct call", CALLS,
           "150 ms, HTTP/1.1, up, 1 at once, three nodes, HAProxy: 1 MB", "for a POST of 1 MB"),
    Choice("CPU per small HTTP request, vs. two nginx", OTHERS, "12-byte responses, 32 connections: CPU per request"),
    Choice("CPU per request in a cluster with TLS, tokens and logs, vs. three nginx", PRODUCTION,
           "12-byte responses, 32 connections, vs. three nginx with TLS and logs: CPU per request"),
    Choice("CPU per 1 MiB response with TLS, vs. two nginx", BULK,
           "1 MiB responses, HTTP/1.1 with TLS, vs. two nginx: CPU per request"),
    Choice("CPU per GiB of a TCP download with TLS, vs. three HAProxy", BULK,
           "TCP download with TLS, vs. three HAProxy: CPU per GiB"),
    Choice("CPU per GiB of a TCP download without TLS, vs. three HAProxy", BULK,
           "TCP download, vs. three HAProxy: CPU per GiB"),
    Choice("CPU per new database connection, vs. an SSH jump host", PRODUCTION,
           "new connections, 4 clients, vs. ssh: CPU per connection"),
    Choice("latency beside 8 downloads with 1 % loss, vs. a direct connection", NETWORK,
           "8 downloads, 1 % loss: latency of small requests, p50"),
    Choice("time of psql through a running forward, vs. a direct connection", PRODUCTION,
           "psql through a running forward vs. direct: time until it exits"),
    Choice("time to open a pool of 20 connections, vs. direct connections", PRODUCTION,
           "a pool opens 20 connections, vs. direct: time until all have an answer"),
    Choice("time of a compressed `pg_dump` at 20 Mbit/s, vs. `ssh -C`", COMPRESSION,
           "`pg_dump` of 60,000 rows at 20 Mbit/s, `compress` vs. `ssh -C`: time"),
]


def write(page: pathlib.Path) -> None:
    """Replaces the first table of the page, the chart, and the README's table."""
    text = page.read_text()
    tables = text + (page.parent / "../development/measurements.md").read_text()
    rows = [(choice, recorded(tables, choice)) for choice in CHOICES]
    table = "".join(f"| {choice.title} | {' | '.join(cells)} |\n" for choice, cells in rows)
    page.write_text(re.sub(r"^(\|.*\n)+", lambda _: HEADINGS + table, text, count=1, flags=re.MULTILINE))
    (page.parent / CHART).write_text(chart([(choice, number(cells[2])) for choice, cells in rows]))

    readme = page.parent / README
    table = headline([(choice, cells[2]) for choice, cells in rows if choice.condition])
    readme.write_text(re.sub(rf"{re.escape(README_HEADINGS)}(\|.*\n)+", lambda _: table, readme.read_text(), count=1))


def headline(ratios: list[tuple[Choice, str]]) -> str:
    cells: dict[str, list[str]] = {}
    for choice, ratio in ratios:
        cells.setdefault(choice.cost, []).append(f"{ratio} {choice.condition}")
    return README_HEADINGS + "".join(f"| {cost} | {'; '.join(texts)} |\n" for cost, texts in cells.items())


def recorded(text: str, choice: Choice) -> list[str]:
    """The baseline, piko's median and their ratio."""
    section = text.partition(f"\n## {choice.section}\n")[2].partition("\n## ")[0]
    row = re.search(rf"^\| {re.escape(choice.workload)} \| (.+) \|$", section, re.MULTILINE)
    if not row:
        raise BenchError(f'the summary needs the row "{choice.workload}" below "{choice.section}"')

    cells = [cell.partition(" (")[0] for cell in row[1].split(" | ")]
    if choice.section != RIVALS:
        return cells
    ours, *others = cells
    best = min(filter(None, others), key=number)
    return [best, ours, f"{number(ours) / number(best):.2f} ×"]


def number(cell: str) -> float:
    return float(cell.split()[0].replace(",", ""))


def chart(ratios: list[tuple[Choice, float]]) -> str:
    """One bar for each row."""
    scores = [(choice.title.replace("`", ""), ratio) for choice, ratio in ratios]
    scale = BAR_WIDTH / max(1, *(score for _, score in scores))
    width = LABEL_WIDTH + BAR_WIDTH + 60
    height = TOP + ROW_HEIGHT * len(scores) + 8
    baseline = round(LABEL_WIDTH + scale)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13">',
        f'<rect width="{width}" height="{height}" fill="#fff"/>',
        '<text x="12" y="18" font-weight="bold">piko ÷ baseline. Shorter is better.</text>',
        '<text x="12" y="36">The baseline is the best other tunnel, unless a row names one.</text>',
        f'<text x="{baseline}" y="{TOP - 8}" text-anchor="middle">baseline</text>',
    ]
    for index, (title, score) in enumerate(scores):
        top = TOP + ROW_HEIGHT * index
        parts += [
            f'<text x="{LABEL_WIDTH - 10}" y="{top + 16}" text-anchor="end">{html.escape(title)}</text>',
            f'<rect x="{LABEL_WIDTH}" y="{top + 3}" width="{round(score * scale)}" height="18" fill="#3b76b8"/>',
            f'<text x="{width - 12}" y="{top + 16}" text-anchor="end">{score:.2f}</text>',
        ]
    parts.append(f'<path d="M{baseline} {TOP - 2}V{height - 8}" stroke="#222" stroke-dasharray="4 3"/>')
    return "\n".join([*parts, "</svg>\n"])
