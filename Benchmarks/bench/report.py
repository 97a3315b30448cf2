# SPDX-License-Identifier: MIT
# The table of figures, for the terminal and for docs/reference/benchmarks.md.
# Rewrites the whole page except for the text under "## Notes".
"""Writes the results."""

import datetime
import os
import subprocess

HEADINGS = ["work", "yardstick", "piko", "ratio", "limit", "", "Piko 0.9"]
PAGE_HEADINGS = ["workload", "baseline", "piko", "ratio", "Piko 0.9"]
NOTES = "## Notes"
PAGE = """# Benchmarks

Measured {date} on {machine}, {plan}.
Commit {commit}. {noise}

`make bench` generates this page; `make bench ROWS="small idle"` measures some rows and only prints them.

The baseline is two chained nginx proxies for HTTP, gRPC and UDP, and three HAProxy for TCP, each with one worker or
thread and keep-alive. piko is a server and an agent, plus a forward for TCP, with one event loop each. Access logs are
off. In rows with "beside" or "instead of", the baseline is piko itself.

CPU is the user and system time of the proxies alone, from `/proc/PID/task/*/schedstat`. The service (nginx, iperf3) and
the load generator (wrk, iperf3) share the machine. Both sides are measured in turn. Each figure is the median of the
rounds, with their range in parentheses where it was recorded. Piko 0.9 was measured on a similar machine.

{table}

"""


def table(figures):
    return markdown(HEADINGS, [figure.cells() for figure in figures])


def markdown(headings, rows):
    lines = [headings, ["---"] * len(headings), *rows]
    return "\n".join("| " + " | ".join(cells) + " |" for cells in lines)


def write(path, figures, plan):
    noise = max((figure.noise for figure in figures), default=0)
    page = PAGE.format(
        date=datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC"),
        machine=machine(),
        plan=f"{plan.rounds} rounds of {plan.seconds} s",
        commit=commit(),
        noise=(
            f"Other programs used up to {noise:.0%} of the machine meanwhile."
            if noise > 0.03
            else "The machine was quiet."
        ),
        table=markdown(PAGE_HEADINGS, [figure.page_cells() for figure in figures]),
    )
    page += notes(path)
    with open(path, "w", encoding="utf-8") as file:
        file.write(page)


def notes(path):
    """Returns the notes of the existing page."""
    if not os.path.exists(path):
        return NOTES + "\n"
    with open(path, encoding="utf-8") as file:
        return NOTES + (file.read().partition(NOTES)[2] or "\n")


def machine():
    with open("/proc/cpuinfo", encoding="ascii") as file:
        model = next((line.split(":")[1].strip() for line in file if line.startswith("model name")), "unknown CPU")
    return f"{os.cpu_count()} × {model}, Linux {os.uname().release.split('-')[0]}"


def commit():
    done = subprocess.run(["git", "rev-parse", "--short", "HEAD"], capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"
