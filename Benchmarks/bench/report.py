# SPDX-License-Identifier: MIT
# The table of figures, for the terminal and for the manual.
# Rewrites the sections whose rows were measured, and keeps the others.
"""Writes the results."""

import datetime
import os
import pathlib
import re
import subprocess

from . import call_chart
from .subjects import PIKO, REPOSITORY

HEADINGS = ["work", "yardstick", "piko", "ratio", "limit", ""]
PAGE_HEADINGS = ["workload", "baseline", "piko", "piko ÷ baseline"]
RIVAL_HEADINGS = ["workload", "piko", "Go Piko", "frp", "chisel", "nginx or HAProxy"]
CAPACITY_HEADINGS = ["traffic", "a node", "an agent", "a forward"]
MEASURED = "Measured {date} on {machine}, {plan}.\nCommit {commit}{library}. {noise}"
NETWORK = "Over an emulated WAN link"
CALLS = "API calls to a distant agent"
COMPRESSION = "Compression"
PRODUCTION = "On the production path"
BULK = "Bulk transfers"
HEADLINE = "Beside other tunnels"
RIVALS = "Uploads, BBR and crashes"
CAPACITY = "What one core serves"
README = "Performance"
FEATURES = "What features cost"
OTHERS = "CPU, memory and UDP"
# The sections that are not in docs/reference/benchmarks.md.
PAGES = {CAPACITY: "docs/operations/sizing.md", README: "README.md",
         **dict.fromkeys((NETWORK, COMPRESSION, BULK, OTHERS), "docs/development/measurements.md")}
# The headline rows that the README repeats. Workloads that suit piko stand beside those that do not.
README_ROWS = [
    "12-byte responses, 32 connections: CPU per request",
    "12-byte responses, 16 connections to 16 agents: CPU per request",
    "download through a forward: CPU per GiB",
    "`pgbench -S -c 1` through a forward: mean latency",
    "idle agent: resident memory",
    "500 open sessions: memory per session, all processes",
    "1 % loss, an HTTP download, CUBIC: time per MB",
]
# Figures that are printed, but not written, because the headline rows measure the same.
REPEATED = {
    "12-byte responses, 32 connections: CPU per request",
    "12-byte responses over TLS, 32 connections: CPU per request",
    "12-byte responses, 1 connection: CPU per request",
    "TCP download with TLS, vs. three HAProxy: CPU per GiB",
    "1 MiB responses, HTTP/1.1 with TLS, vs. two nginx: CPU per request",
}


def section_of(row):
    """None for a row that is printed, but not on the page."""
    if row.startswith("production-compress"):
        return COMPRESSION
    if row.startswith("production-"):
        return PRODUCTION
    if row.startswith("bulk-"):
        return BULK
    if row.startswith("feature-"):
        return FEATURES
    if row.startswith("headline"):
        return HEADLINE
    if row.startswith("rivals-"):
        return RIVALS
    if row.startswith("scale"):
        return None
    sections = {"wan-lanes": None, "wan-sessions": None, "resume-cpu": None, "calls": CALLS, "defaults": None, "capacity": CAPACITY}
    return sections.get(row, NETWORK if row.startswith("wan-") else OTHERS)


def page_of(section):
    return PAGES.get(section, "docs/reference/benchmarks.md")


def sections(figures):
    """The figures by the heading under which they stand."""
    found = {}
    for figure in figures:
        if section_of(figure.row) == HEADLINE or figure.work not in REPEATED:
            found.setdefault(section_of(figure.row), []).append(figure)
    if HEADLINE in found:
        found[README] = [figure for work in README_ROWS for figure in found[HEADLINE] if figure.work == work]
    found.pop(None, None)
    return found


def without_range(cell):
    return re.sub(r"\([\d.,]+ to [\d.,]+(; |\))", lambda found: "(" * (found[1] != ")"), cell).rstrip()


def table(figures):
    return markdown(HEADINGS, [figure.cells() for figure in figures])


def markdown(headings, rows):
    lines = [headings, ["---"] * len(headings), *rows]
    return "\n".join("| " + " | ".join(cells) + " |" for cells in lines)


def rival_table(rows):
    """Omits the columns of the tunnels that were not measured."""
    headings, *rows = zip(*(column for column in zip(RIVAL_HEADINGS, *rows) if any(column[1:])))
    return markdown(headings, rows)


def write(path, section, figures, plan):
    """Replaces a section's table and the lines on how it was measured."""
    noise = max((figure.noise for figure in figures), default=0)
    measured = MEASURED.format(
        date=datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC"),
        machine=machine(),
        plan={NETWORK: f"{plan.rounds} rounds", CALLS: "one round"}.get(section, f"{plan.rounds} rounds of {plan.seconds} s"),
        commit=commit(),
        library=library(),
        noise=f"Other processes used up to {noise:.0%} of the CPU during a round." if noise > 0.03 else "",
    ).strip()
    if section == CALLS:
        (pathlib.Path(path).parent / call_chart.PICTURE).write_text(call_chart.chart(figures))
        figures = [figure for figure in figures if re.match(r"150 ms, HTTP/1.1, \w+, 1 at once, three", figure.work)]
    rows = [figure.page_cells() for figure in figures]
    if section == README:
        rows = [[without_range(cell) for cell in row] for row in rows]
    headings = CAPACITY_HEADINGS if section == CAPACITY else PAGE_HEADINGS
    rows = rival_table(rows) if section in (HEADLINE, RIVALS, README) else markdown(headings, rows)
    with open(path, encoding="utf-8") as file:
        before, heading, rest = file.read().partition(f"\n## {section}\n")
    rest = re.sub(r"^Measured (.+\n)+\n(\|.*\n)+", lambda _: f"{measured}\n\n{rows}\n", rest, count=1, flags=re.MULTILINE)
    with open(path, "w", encoding="utf-8") as file:
        file.write(before + heading + rest)


def machine():
    with open("/proc/cpuinfo", encoding="ascii") as file:
        model = next((line.split(":")[1].strip() for line in file if line.startswith("model name")), "unknown CPU")
    return f"{os.cpu_count()} vCPUs ({model}), Linux {os.uname().release.split('-')[0]}"


def library():
    """`make build` and `make dist` link different versions of OpenSSL, which differ in speed."""
    program = pathlib.Path(PIKO)
    found = program.exists() and re.search(rb"OpenSSL (\d+\.\d+)\.\d+ ", program.read_bytes())
    return f", with OpenSSL {found[1].decode()}" if found else ""


def commit():
    done = subprocess.run(["git", "-C", REPOSITORY, "rev-parse", "--short", "HEAD"], capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"
