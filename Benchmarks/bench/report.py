# SPDX-License-Identifier: MIT
# The table of figures, for the terminal and for docs/benchmarks.md.
# Rewrites the whole page except for the text under "## Notes".
"""Writes the results."""

import datetime
import os
import subprocess

HEADINGS = ["work", "yardstick", "piko", "ratio", "limit", "", "Piko 0.9"]
NOTES = "## Notes"
PAGE = """# Benchmarks

Measured {date} on {machine}, {plan}.
Commit {commit}. {noise}

`make bench` makes this page; `make bench ROWS="small idle"` measures some rows and only prints them.

Piko is compared with a yardstick: two nginx proxies in a row for HTTP, gRPC and UDP, and three HAProxy for TCP. Each
has one worker or thread and uses keep-alive. Piko's side is server and agent, plus a forward for TCP, with one loop
each. Access logs are off on both sides. In rows with "beside" or "instead of", the yardstick is Piko itself.

CPU is that of the proxies alone, user and system, from `/proc/PID/task/*/schedstat`. The service (nginx, iperf3) and
the load generator (wrk, iperf3) share the machine but do not count. Both sides are measured in turn, and each figure is
the median of the rounds. The limit is the project's goal, and the next column says whether this run reached it. The
last column is the figure of Piko 0.9 on a machine like this one.

{table}

"""


def table(figures):
    lines = [HEADINGS, ["---"] * len(HEADINGS)] + [figure.cells() for figure in figures]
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
        table=table(figures),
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
