# SPDX-License-Identifier: MIT
# The player for twenty seconds. `make test-all` plays for twenty minutes, with the address sanitizer.

import os
import pathlib
import subprocess
import sys

import pytest
from harness.piko import binary


@pytest.mark.namespaces
@pytest.mark.plain("the player has TLS on its ports anyway")
@pytest.mark.tokenless("the player has tokens of its own")
@pytest.mark.timeout(200)
def test_twenty_seconds_of_ordinary_disturbances_end_no_process(request: pytest.FixtureRequest) -> None:
    command = [sys.executable, "-m", "player", str(request.config.getoption("seed")), "20", "--clients", "3"]
    env = {**os.environ, "PIKO_BIN": str(binary())}
    folder = pathlib.Path(__file__).parents[1]
    run = subprocess.run(command, check=False, cwd=folder, env=env, capture_output=True, text=True)
    assert run.returncode == 0, f"{run.stdout[-6000:]}{run.stderr[-6000:]}"
