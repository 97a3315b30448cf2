# SPDX-License-Identifier: MIT
# The commands that `make build` runs on macOS. Scripts in place of uname, brew and swift record them.

import os
import pathlib
import subprocess

import pytest
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs")]

RECORD = 'echo "${0##*/} $*" >>"${0%/*}/commands"'


def build(folder: pathlib.Path, target: str = "build", **programs: str) -> subprocess.CompletedProcess:
    for name, text in {"uname": "echo Darwin", "swift": RECORD, **programs}.items():
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)
    # Without SWIFT and MAKEFLAGS, which could name the real compiler.
    env = {"PATH": f"{folder}:{os.defpath}"}
    return subprocess.run(["make", target], cwd=ROOT, env=env, capture_output=True, text=True, timeout=30, check=False)


def test_make_build_installs_the_missing_libraries_with_homebrew_and_links_them(tmp_path: pathlib.Path) -> None:
    result = build(tmp_path, brew=f'case "$*" in list*libuv | list*libyaml) exit 1 ;; install*) {RECORD} ;; esac')
    assert result.returncode == 0, result.stderr
    install, swift = (tmp_path / "commands").read_text().splitlines()
    assert install == "brew install libuv libyaml"
    assert swift.startswith("swift build --build-system native -c release") and "static" not in swift


def test_make_build_asks_for_homebrew(tmp_path: pathlib.Path) -> None:
    result = build(tmp_path)
    assert result.returncode != 0 and "install Homebrew" in result.stderr
    assert not (tmp_path / "commands").exists()


def test_make_test_builds_nothing_and_names_the_container(tmp_path: pathlib.Path) -> None:
    result = build(tmp_path, "test")
    assert result.returncode != 0 and ".devcontainer/run make test" in result.stderr
    assert not (tmp_path / "commands").exists()
