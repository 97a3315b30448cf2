# SPDX-License-Identifier: MIT
# scripts/static/sysroot, which gets the C libraries of a release, with a small signed mirror in a folder.

import hashlib
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

import pytest
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs")]

PACKAGES = ["base-files", "libc6-dev", "libstdc++-14-dev", "libuv1-dev", "libssl-dev", "libnghttp2-dev", "libyaml-dev",
            "zlib1g-dev", "libzstd-dev"]
SUITES = {"debian": "trixie", "debian-security": "trixie-security"}


def checksum(path: pathlib.Path) -> str:
    return f"{hashlib.sha256(path.read_bytes()).hexdigest()} {path.stat().st_size}"


class Mirror:
    """Each package has one file, usr/NAME, with its version."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        (directory / "keys").mkdir(mode=0o700)
        self.gpg("--passphrase", "", "--quick-generate-key", "mirror@example.com", "ed25519")
        self.gpg("--output", directory / "keyring.gpg", "--export")

    def gpg(self, *words: str | pathlib.Path) -> None:
        subprocess.run(["gpg", "--homedir", self.directory / "keys", "--batch", "--quiet", *words], check=True)

    def publish(self, archive: str, version: str, *names: str) -> None:
        root, suite = self.directory / archive, SUITES[archive]
        shutil.rmtree(root, ignore_errors=True)
        lists = {"main/binary-arm64/Packages": "", "main/source/Sources": ""}
        for name in names:
            source = "glibc" if name == "libc6-dev" else name
            control = f"Package: {name}\nSource: {source}\nVersion: {version}\nArchitecture: arm64\n"
            control += "Maintainer: test\nDescription: test\n"
            for path, text in {"DEBIAN/control": control, f"usr/{name}": version}.items():
                (root / name / path).parent.mkdir(parents=True)
                (root / name / path).write_text(text)
            deb, dsc = root / f"{name}.deb", root / f"{source}_{version}.dsc"
            subprocess.run(["dpkg-deb", "-Znone", "--build", root / name, deb], check=True, capture_output=True)
            dsc.write_text(version)
            digest, size = checksum(deb).split()
            lists["main/binary-arm64/Packages"] += f"{control}Filename: {deb.name}\nSize: {size}\nSHA256: {digest}\n\n"
            lists["main/source/Sources"] += (
                f"Package: {source}\nBinary: {name}\nVersion: {version}\nDirectory: .\n"
                f"Checksums-Sha256:\n {checksum(dsc)} {dsc.name}\n\n")
        top = root / "dists" / suite
        release = f"Suite: {suite}\nDate: Thu, 01 Jan 2026 00:00:0{version} UTC\nComponents: main\nSHA256:\n"
        for path, text in lists.items():
            (top / path).parent.mkdir(parents=True)
            (top / path).write_text(text)
            release += f" {checksum(top / path)} {path}\n"
        (top / "Release").write_text(release)
        self.gpg("--output", top / "InRelease", "--clearsign", top / "Release")

    def unpack(self, target: pathlib.Path) -> subprocess.CompletedProcess[str]:
        env = {"DEBIAN_MIRROR": f"copy:{self.directory}/debian", "DEBIAN_KEYRING": f"{self.directory}/keyring.gpg",
               "DEBIAN_SECURITY_MIRROR": f"copy:{self.directory}/debian-security"}
        return subprocess.run([ROOT / "scripts/static/sysroot", "arm64", target], env=os.environ | env, check=False,
                              capture_output=True, text=True)


@pytest.fixture
def mirror(tmp_path: pathlib.Path) -> Iterator[Mirror]:
    try:
        yield Mirror(tmp_path)
    finally:
        subprocess.run(["gpgconf", "--homedir", tmp_path / "keys", "--kill", "gpg-agent"], check=True)


def test_each_run_takes_the_security_updates_or_fails(mirror: Mirror, tmp_path: pathlib.Path) -> None:
    root = tmp_path / "sysroot"
    mirror.publish("debian", "1", *PACKAGES)
    for version in "23":
        mirror.publish("debian-security", version, "libssl-dev", "libc6-dev")
        done = mirror.unpack(root)
        assert done.returncode == 0, done.stderr
        assert [(root / "usr" / name).read_text() for name in ("libssl-dev", "libuv1-dev")] == [version, "1"]
        assert f"libc6-dev glibc {version}" in (root / "packages").read_text().splitlines()
        assert [path.name for path in (root / "source").iterdir()] == [f"glibc_{version}.dsc"]
    shutil.rmtree(tmp_path / "debian-security")
    done = mirror.unpack(root)
    assert done.returncode != 0 and "trixie-security" in done.stderr
