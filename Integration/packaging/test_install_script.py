# SPDX-License-Identifier: MIT
# install.sh with the real apt and rpm, and packages without files. Their databases are those of the test.

import fcntl
import os
import platform
import shutil
import subprocess

import pytest
from harness.needs import require
from harness.piko import ROOT
from harness.process import Process
from harness.usage import eventually

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs"), pytest.mark.require("root")]
ARCH = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
TOOLS = "sh id uname mktemp chmod cp rm grep sed cut sort tail seq sleep dirname sha256sum lslocks"


class Machine:
    def __init__(self, folder, kind):
        self.folder, self.kind = folder, kind
        self.env = {"HOME": str(folder)}

    def sh(self, script):
        return subprocess.check_output(["sh", "-ec", script], cwd=self.folder, env=os.environ | self.env, text=True)

    def start(self, version, script=ROOT / "install.sh"):
        self.sh(f"mkdir -p {version}")
        self.build(version, f"{version}/piko_{version}_linux_{ARCH}.{self.kind}")
        self.sh(f"cd {version} && sha256sum piko_* >SHA256SUMS")
        env = self.env | {"PATH": self.path}
        return Process(["sh", script, "--from", self.folder / version], self.folder, "install", env=env)

    def install(self, version):
        done = self.start(version)
        assert done.wait(60) == 0, done.log
        assert self.installed() == version
        return done.out


class Debian(Machine):
    def __init__(self, folder):
        require("apt-get", "dpkg-deb")
        super().__init__(folder, "deb")
        self.path, self.lock = os.environ["PATH"], folder / "dpkg/lock-frontend"
        self.env |= {"APT_CONFIG": str(folder / "apt.conf"), "DPKG_ADMINDIR": str(folder / "dpkg")}
        self.sh("mkdir -p dpkg/info dpkg/updates apt/apt.conf.d apt/preferences.d root && touch dpkg/status")
        (folder / "apt.conf").write_text(
            "".join(f'Dir::{name} "{folder}/apt";' for name in ("Etc", "State", "Cache", "Log"))
            + f'Dir::State::status "{folder}/dpkg/status"; APT::Sandbox::User "root";'
            + f'DPkg::Options {{ "--root={folder}/root"; "--admindir={folder}/dpkg"; "--log=/dev/null"; }};\n')

    def build(self, version, path):
        control = f"Package: piko\nVersion: {version}\nArchitecture: all\nMaintainer: test\nDescription: empty"
        self.sh(f"mkdir -p tree/DEBIAN && echo '{control}' >tree/DEBIAN/control && dpkg-deb -b tree {path}")

    def installed(self):
        return self.sh("dpkg-query -W -f '${Version}' piko")


class Fedora(Machine):
    """As since rpm 6, only signed packages pass."""

    def __init__(self, folder):
        require("rpm", "rpmbuild", "lslocks")
        super().__init__(folder, "rpm")
        self.path, self.lock = str(folder / "bin"), folder / "rpm/.rpm.lock"
        self.sh(f"mkdir bin rpm && ln -s {' '.join(map(shutil.which, ['rpm', *TOOLS.split()]))} bin")
        (folder / ".rpmmacros").write_text(f"%_dbpath {folder}/rpm\n%_topdir {folder}/top\n%_pkgverify_level all\n")

    def build(self, version, path):
        (self.folder / "spec").write_text(
            f"Name: piko\nVersion: {version}\nRelease: 1\nSummary: empty\nLicense: MIT\nBuildArch: noarch\n%description\n%files\n")
        self.sh(f"rpmbuild --quiet -bb spec && mv top/RPMS/noarch/*.rpm {path}")

    def installed(self):
        return self.sh("rpm -q --qf '%{VERSION}' piko || true")


@pytest.mark.parametrize("system", [Debian, Fedora])
def test_a_rollback_works_and_only_it_is_called_a_downgrade(tmp_path, system):
    machine = system(tmp_path)
    for version in ("0.9.0", "0.10.0", "0.10.0"):
        assert "a downgrade" not in machine.install(version)
    assert "this is a downgrade from 0.10.0 to 0.9.0" in machine.install("0.9.0")


@pytest.mark.parametrize("system", [Debian, Fedora])
def test_install_waits_for_another_package_manager(tmp_path, system):
    machine = system(tmp_path)
    with open(machine.lock, "w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        install = machine.start("1.0.0")
        eventually(lambda: "waiting for" in (install.out + install.log).lower() or not install.running)
        assert install.running, install.log
    assert install.wait(60) == 0, install.log
    assert machine.installed() == "1.0.0"


def test_rpm_keeps_its_policy_if_the_script_could_not_check_the_signature(tmp_path):
    machine, script = Fedora(tmp_path), tmp_path / "install.sh"
    script.write_text((ROOT / "install.sh").read_text().replace("\nKEY=\n", "\nKEY=key\n"))
    install = machine.start("1.0.0", script)
    assert install.wait(60) != 0 and "without openssl" in install.out and "signature" in install.log
    assert "not installed" in machine.installed()
