# SPDX-License-Identifier: MIT
# Large configurations: within the limits they are checked quickly, and beyond them they are refused at once.

import json
import subprocess
import time

import pytest
from harness.durations import timed
from harness.fleet import NEW, OLD, signed_with
from harness.piko import binary
from harness.process import PRLIMIT

SERVER = {"proxy": signed_with(NEW), "upstream": signed_with(OLD), "admin": signed_with(OLD)}


def check(tmp_path, text, *command, prefix=()):
    """Returns the output of `--config.check`."""
    file = tmp_path / "large.yaml"
    file.write_text(text if isinstance(text, str) else json.dumps(text))
    words = [*prefix, binary(), *command, "--config.path", file, "--config.check"]
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=100, check=False).stdout


def workloads(count, subjects=1):
    return [{"name": f"w{n}", "issuer": "https://ci.example.com", "audience": "piko", "reach": ["db"],
             "subjects": [f"{n}-{m}" for m in range(subjects)]} for n in range(count)]


@timed(5)
@pytest.mark.parametrize("flags", [[], ["--config.expand-env"]], ids=["plain", "variables"])
def test_a_file_of_eight_million_values_is_refused_with_little_memory(tmp_path, flags, limit):
    begin = time.monotonic()
    output = check(tmp_path, f"hosts: [{'1,' * 8_000_000}]", "server", *flags, prefix=[PRLIMIT, f"--data={128 << 20}"])
    assert "expected a file of fewer values; the limit is 500000" in output and time.monotonic() - begin < limit, output[:500]


@timed(10)
def test_thousands_of_workloads_beside_thousands_of_tenants_are_checked_quickly(tmp_path, limit):
    tenants = [{"id": f"t{n}", "endpoints": [f"t{n}-*"], **signed_with(NEW)} for n in range(5000)]
    begin = time.monotonic()
    output = check(tmp_path, {**SERVER, "upstream": {"tenants": tenants}, "workloads": workloads(5000)}, "server")
    assert "the configuration is valid" in output and time.monotonic() - begin < limit, output[:500]


@pytest.mark.slow
@pytest.mark.parametrize("count, subjects, result", [
    (10_000, 10, "the configuration is valid"), (10_001, 1, "workloads: expected at most 10000 workloads, got 10001"),
    (1, 100_001, "workloads: expected at most 100000 subjects, got 100001"),
])
def test_workloads_and_their_subjects_have_limits(tmp_path, count, subjects, result):
    assert result in check(tmp_path, {**SERVER, "workloads": workloads(count, subjects)}, "server")


@pytest.mark.parametrize("count, result", [
    (10_000, "the configuration is valid"), (10_001, "listeners: expected at most 10000 listeners, got 10001"),
])
def test_the_listeners_of_an_agent_have_a_limit(tmp_path, count, result):
    listeners = [{"endpoint_id": f"web-{n}", "addr": "3000"} for n in range(count)]
    assert result in check(tmp_path, {"listeners": listeners}, "agent", "start")
