# SPDX-License-Identifier: MIT
# The first steps of `make build` on other distributions. Scripts in place of pkg-config and apt give their answers.

import os
import subprocess

import pytest
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs")]

JITTER = "Libs: -lcrypto\nLibs.private: -l:libjitterentropy.a\n"


def run(folder, words, env=None, **programs):
    for name, text in programs.items():
        (folder / name.replace("_", "-")).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name.replace("_", "-")).chmod(0o755)
    env = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"} | (env or {})
    return subprocess.run(words, cwd=ROOT, env=env, capture_output=True, text=True, timeout=120, check=False)


def install_deps(folder, versions, crypto="", candidate="(none)"):
    """On a machine that has all packages except the library for jitter entropy."""
    for name, version in {"libuv": "1.48.0", "libnghttp2": "1.59.0", "libcrypto": "3", **versions}.items():
        (folder / f"{name}.pc").write_text(f"Name: {name}\nDescription: a\nVersion: {version}\n{crypto}")
    return run(
        folder, ["scripts/install-deps", "build"], {"PKG_CONFIG_LIBDIR": str(folder), "PKG_CONFIG_PATH": ""},
        dpkg_query='case "$*" in *jitter*) ;; *) echo installed ;; esac', apt_cache=f"echo '  Candidate: {candidate}'",
        apt_get=f'echo "$*" >>{folder}/apt', id="echo 1000", sudo='case "$*" in *apt-get*) exec "$@" ;; esac')


@pytest.mark.parametrize(("name", "version"), [("libuv", "1.43.0"), ("libnghttp2", "1.43.0")])
def test_the_libraries_of_ubuntu_22_04_are_refused_in_one_line(tmp_path, name, version):
    done = install_deps(tmp_path, {name: version})
    [line] = done.stderr.splitlines()
    assert done.returncode == 1 and f"{name} is {version}" in line and "Debian 12, Ubuntu 24.04 or newer" in line


@pytest.mark.parametrize(("crypto", "candidate", "installs"), [(JITTER, "3.6", True), (JITTER, "(none)", False), ("", "3.6", False)])
def test_jitter_entropy_is_installed_where_openssl_needs_it(tmp_path, crypto, candidate, installs):
    done = install_deps(tmp_path, {}, crypto, candidate)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "apt").exists() == installs
    assert not installs or (tmp_path / "apt").read_text().endswith(" libjitterentropy3-dev\n")


def test_openssl_may_name_an_archive_by_its_file(tmp_path):
    (tmp_path / "libjitterentropy.a").write_text("!<arch>\n")
    done = run(tmp_path, ["scripts/static/libraries", tmp_path / "static"], {"CC": f"clang -B{tmp_path}"},
               pkg_config="echo -lcrypto -l:libjitterentropy.a -ldl")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "static/libjitterentropy.a").read_text() == "!<arch>\n"
    assert (tmp_path / "static/openssl.pc").read_text().endswith("-lssl -lcrypto -ljitterentropy\n")
