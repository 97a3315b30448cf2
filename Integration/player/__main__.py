# SPDX-License-Identifier: MIT
# Plays for some seconds and prints what happened. Exit status 1 if a process crashed, ended by itself or did not end.
# As root, in Integration: `PIKO_BIN=/path/to/piko ../.venv/bin/python -m player SEED SECONDS`. The same seed leads to
# the same disturbances at nearly the same moments.

import argparse
import os
import signal
import sys
import time

from . import room
from .clients import Crowd
from .disturbances import DISTURBANCES
from .stage import Stage


def main() -> int:
    parser = argparse.ArgumentParser(prog="player")
    parser.add_argument("seed", type=int)
    parser.add_argument("seconds", type=float)
    parser.add_argument("--clients", type=int, default=4, help="how many clients there are at a time")
    options = parser.parse_args()
    folder = room.enter()
    # A run in the background of a script ignores SIGINT, and so would the forwards that it starts.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    stage = Stage(folder, options.seed)
    crowd = Crowd(stage, options.clients, options.seed)
    end = time.monotonic() + options.seconds
    while time.monotonic() < end:
        body = stage.dice.choice(DISTURBANCES)
        stage.count(f"{body.__name__}!")
        body(stage)
        pause = time.monotonic() + stage.dice.uniform(0.1, 2)
        while time.monotonic() < pause:
            stage.settle()
            stage.revive()
            time.sleep(0.05)
    stage.close()
    crowd.close()
    runs = sum(program.runs for program in stage.programs.values())
    print(*(f"{count:6} {what}" for what, count in sorted(stage.counts.items())), sep="\n")
    print(f"seed {options.seed}: {runs} runs, {len(stage.faults)} faults", *stage.faults, sep="\n")
    if not stage.faults:
        room.leave(folder)
    sys.stdout.flush()
    os._exit(1 if stage.faults else 0)  # without waiting for the services' threads


if __name__ == "__main__":
    main()
