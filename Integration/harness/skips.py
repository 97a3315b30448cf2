# SPDX-License-Identifier: MIT
# The summary of what a run has skipped or failed. `make test` and `make test-all` collect the skips of their steps in the
# file PIKO_SKIPS, one line each, and print the summary last.

import collections
import os
import pathlib
import re


def summary(skips: list[str], command: str = "make test") -> str:
    rows = [f"{count:6}  {skip}" for skip, count in collections.Counter(skips).most_common()]
    advice = f"To run the rest in a container, from a full git clone: .devcontainer/run {command}"
    return "\n".join([f"Not run on this machine: {len(skips)}", *rows, advice])


def report(skips: list[str]) -> None:
    if path := os.environ.get("PIKO_SKIPS"):
        with open(path, "a") as file:
            file.writelines(f"{skip}\n" for skip in skips)
    elif skips:
        print(summary(skips))


def collected(path: pathlib.Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


def failures(lines: list[str]) -> list[str]:
    """The lines in which pytest, the C tests, Swift Testing, a compiler or make name a failure; else the last ones."""
    named = [line for line in lines if re.match(r"FAILED|ERROR|FAIL |✘|\S+: error: |make(\[\d+\])?: \*\*\* \[", line)]
    return list(dict.fromkeys(named or lines[-20:]))[-40:]
