# SPDX-License-Identifier: MIT
# The table of figures, for the terminal and for docs/reference/benchmarks.md.
# Rewrites the sections of the page whose rows were measured, and keeps the others.
"""Writes the results."""

import datetime
import os
import pathlib
import re
import subprocess

from . import call_chart

HEADINGS = ["work", "yardstick", "piko", "ratio", "limit", ""]
PAGE_HEADINGS = ["workload", "baseline", "piko", "piko ÷ baseline"]
RIVAL_HEADINGS = ["workload", "piko", "Piko 0.9", "frp", "chisel"]
MEASURED = "Measured {date} on {machine}, {plan}.\nCommit {commit}. {noise}"
NETWORK = "Over an emulated WAN link"
CALLS = "API calls to a distant agent"
COMPRESSION = "Compression"
PRODUCTION = "On the production path"
BULK = "Bulk transfers"
RIVALS = "Beside other tunnels"
DEFAULTS = "With the default settings"
OTHERS = "CPU, memory and UDP"
FOR_DEVELOPERS = {NETWORK, COMPRESSION, OTHERS}


def section_of(row):
    """None for a row that is printed, but not on the page."""
    if row.startswith("production-compress"):
        return COMPRESSION
    if row.startswith("production-"):
        return PRODUCTION
    if row.startswith("bulk-"):
        return BULK
    if row.startswith("rivals-"):
        return RIVALS
    if row.startswith("scale"):
        return None
    sections = {"wan-lanes": None, "calls": CALLS, "defaults": DEFAULTS}
    return sections.get(row, NETWORK if row.startswith("wan-") else OTHERS)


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
        noise=f"Other processes used up to {noise:.0%} of the CPU during a round." if noise > 0.03 else "",
    ).strip()
    if section == CALLS:
        (pathlib.Path(path).parent / call_chart.PICTURE).write_text(call_chart.chart(figures))
        figures = [figure for figure in figures if re.match(r"150 ms, HTTP/1.1, \w+, 1 at once, three", figure.work)]
    rows = [figure.page_cells() for figure in figures]
    rows = rival_table(rows) if section == RIVALS else markdown(PAGE_HEADINGS, rows)
    with open(path, encoding="utf-8") as file:
        before, heading, rest = file.read().partition(f"\n## {section}\n")
    rest = re.sub(r"^Measured (.+\n)+\n(\|.*\n)+", lambda _: f"{measured}\n\n{rows}\n", rest, count=1, flags=re.MULTILINE)
    with open(path, "w", encoding="utf-8") as file:
        file.write(before + heading + rest)


def machine():
    with open("/proc/cpuinfo", encoding="ascii") as file:
        model = next((line.split(":")[1].strip() for line in file if line.startswith("model name")), "unknown CPU")
    return f"{os.cpu_count()} vCPUs ({model}), Linux {os.uname().release.split('-')[0]}"


def commit():
    done = subprocess.run(["git", "rev-parse", "--short", "HEAD"], capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"
