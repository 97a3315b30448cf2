# SPDX-License-Identifier: MIT
# A test that lacks a program is skipped and counted once, or fails if PIKO_REQUIRE_ALL is set.

import os
import subprocess
import sys

import pytest
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs")]


@pytest.mark.parametrize("requires_all", ["0", "1"])
def test_a_missing_program_is_a_skip_except_in_ci(tmp_path, requires_all):
    (tmp_path / "test_one.py").write_text("import subprocess\ndef test_one(): subprocess.run(['no-such-program'])\n")
    skips = tmp_path / "skips"
    env = os.environ | {"PIKO_REQUIRE_ALL": requires_all, "PIKO_SKIPS": str(skips), "PYTHONPATH": str(ROOT / "Integration")}

    def run(*command):
        return subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)

    plugins = "--disable-plugin-autoload", "-p", "xdist", "-p", "conftest"
    results = [run(sys.executable, "-m", "pytest", *plugins, "-n", "1", "--basetemp", tmp_path / "temporary"),
               run(ROOT / "scripts/require", "no-such-program", "true")]
    assert [done.returncode for done in results] == [int(requires_all)] * 2, results
    if requires_all == "1":
        assert all("needs no-such-program" in done.stdout + done.stderr for done in results)
    else:
        assert skips.read_text() == "process tests: needs no-such-program\ntrue: needs no-such-program\n"


def test_the_last_lines_of_a_run_name_what_failed(tmp_path):
    script = "echo 'FAILED test_a.py::test_b'; echo 'make[2]: *** [processes] Error 1' >&2; seq 100; exit 2"
    done = subprocess.run([ROOT / "scripts/require", "--summary", "sh", "-c", script], capture_output=True, text=True,
                          env=os.environ | {"PIKO_SKIPS": str(tmp_path / "skips")}, check=False)
    assert done.returncode == 2
    assert done.stdout.endswith("what failed\nFAILED test_a.py::test_b\nmake[2]: *** [processes] Error 1\n")
