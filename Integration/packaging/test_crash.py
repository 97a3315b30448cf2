# SPDX-License-Identifier: MIT
# The hardening of the shipped program, and its report of a crash.

import datetime
import fcntl
import json
import os
import pathlib
import platform
import re
import signal
import subprocess

import pytest
from harness.piko import ROOT, binary

pytestmark = [pytest.mark.plain("no connection is made"), pytest.mark.tokenless("no connection is made")]


def output(*words):
    return subprocess.check_output(words, text=True)


def functions(report, program, folder):
    """Resolves the offsets with the manual's command and the symbol file of `make dist`."""
    symbols = folder / "piko_VERSION_symbols_ARCH.debug"
    output(ROOT / "scripts/package/symbols", program, symbols)
    assert f"Build ID: {report['build_id']}\n" in output("readelf", "--notes", symbols)
    [command] = re.findall(r"^addr2line .*", (ROOT / "docs/operations/troubleshooting.md").read_text(), re.MULTILINE)
    lines = subprocess.check_output(command.replace("OFFSETS", report["offsets"]), shell=True, cwd=folder, text=True)
    return [line.split()[0] for line in lines.splitlines()]


@pytest.fixture(scope="module")
def crashing(tmp_path_factory):
    program = tmp_path_factory.mktemp("crash") / "crash"
    sources = [pathlib.Path(__file__).with_name("crash.c"), ROOT / "scripts/static/program.c"]
    output("gcc", "-static-pie", "-fPIE", "-Wl,--build-id=sha1", *sources, "-o", program)
    return program


def crash(program, how, **options):
    return subprocess.run([program, how], cwd=program.parent, timeout=30, check=False, **options)


@pytest.mark.parametrize(("how", "number", "expected"), [
    ("null", signal.SIGSEGV, ["fail_here", "descend"]),
    ("abort", signal.SIGABRT, ["descend"]),
    ("frame", signal.SIGSEGV, ["damage_frame"]),
])
def test_a_crash_writes_one_line_and_dies_by_its_signal(crashing, tmp_path, how, number, expected):
    done = crash(crashing, how, stderr=subprocess.PIPE)
    assert done.returncode == -number
    report = json.loads(done.stderr)
    assert (report["level"], report["msg"], report["signal"]) == ("error", "crashed", number.name)
    assert abs(datetime.datetime.fromisoformat(report["ts"]) - datetime.datetime.now(datetime.UTC)).total_seconds() < 60
    names = functions(report, crashing, tmp_path)
    assert len(names) <= 32
    assert [name for name in dict.fromkeys(names) if name in expected] == expected


def test_a_crash_does_not_hang_on_a_full_pipe(crashing):
    reading, writing = os.pipe()
    with open(reading, "rb"), open(writing, "wb") as pipe:
        os.write(writing, bytes(fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ)))
        assert crash(crashing, "null", stderr=pipe).returncode == -signal.SIGSEGV


@pytest.mark.namespaces
def test_the_first_process_of_a_container_dies_by_the_signal(crashing):
    done = subprocess.run(["unshare", "--pid", "--fork", crashing, "null"], capture_output=True, timeout=30, check=False)
    assert done.returncode == -signal.SIGSEGV and json.loads(done.stderr)["signal"] == "SIGSEGV"


@pytest.mark.slow
def test_the_report_of_the_shipped_program_resolves_to_its_functions(piko, tmp_path):
    node = piko.server()
    node.signal(signal.SIGABRT)
    assert node.wait(30) == -signal.SIGABRT
    piko.processes.remove(node)
    [report] = [json.loads(line) for line in node.log.splitlines() if '"msg":"crashed"' in line]
    assert report["version"] == output(binary(), "--version").split()[-1]
    assert any("Piko" in name for name in functions(report, binary(), tmp_path))


@pytest.mark.slow
def test_the_c_engine_of_the_shipped_program_is_hardened():
    names = re.findall(r" [Tt] ((?:cuv|yamux|http2)_\w+)$", output("nm", binary()), re.MULTILINE)
    code = output("llvm-objdump", "--no-show-raw-insn", f"--disassemble-symbols={','.join(names)}", binary())
    bodies = code.split(">:\n")[1:]
    assert len(bodies) > 300
    assert sum("<__stack_chk_fail" in body for body in bodies) > len(bodies) / 10
    assert re.search(r"<__mem(cpy|move)_chk>", code), "_FORTIFY_SOURCE"
    # A large frame is taken and touched page by page.
    probe = {"x86_64": r"subq\s+\$(4096|0x1000), %rsp.*\n.*movq\s+\$(0x)?0, \(%rsp\)", "aarch64": r"str\s+xzr, \[sp\]"}
    assert re.search(probe[platform.machine()], code), "-fstack-clash-protection"
