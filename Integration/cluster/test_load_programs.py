# SPDX-License-Identifier: MIT
# The load generators end on SIGTERM, at whichever moment it arrives.

import pathlib
import subprocess
import sys

import pytest

# Raises SIGTERM when the main thread first waits. In Event.wait(), it holds the event's lock at that moment.
INTERRUPT = """
import runpy, signal, sys, threading, time
threading.Condition.wait = time.sleep = lambda *_: signal.raise_signal(signal.SIGTERM)
sys.argv.pop(0)
runpy.run_path(sys.argv[0])
"""


@pytest.mark.parametrize("line", ["load.py 127.0.0.1 0 web {} --workers 0", "streams.py 127.0.0.1 0 {} --streams 0"])
def test_sigterm_during_a_wait_ends_the_program(tmp_path, line):
    command = [sys.executable, "-c", INTERRUPT, *(word.format(tmp_path / "out") for word in line.split())]
    ended = subprocess.run(command, cwd=pathlib.Path(__file__).with_name("programs"), timeout=30, check=False)
    assert ended.returncode == 0
