# SPDX-License-Identifier: MIT
# A piko in /usr/local/bin overrides the package's. The packages here have the real postinstall script, and a script in
# place of the program.

import platform

import pytest
from harness.overlay import Overlay
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs"), pytest.mark.namespaces]
ARCH = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
WARNING = "warning: /usr/local/bin/piko (1.0.0) overrides /usr/bin/piko (2.0.0)"
RELEASE = f"""
mkdir -p /run/release/tree/DEBIAN /run/release/tree/usr/bin; cd /run/release
printf '#!/bin/sh\\necho piko version 2.0.0\\n' >tree/usr/bin/piko; chmod 755 tree/usr/bin/piko
printf 'Package: piko\\nVersion: 2.0.0\\nArchitecture: all\\nMaintainer: test\\nDescription: test\\n' >tree/DEBIAN/control
install "$1" tree/DEBIAN/postinst
dpkg-deb -b tree piko_2.0.0_linux_{ARCH}.deb
tar -czf piko_2.0.0_linux_{ARCH}.tar.gz -C tree usr
sha256sum piko_* >SHA256SUMS
"""
BUILD = "printf '#!/bin/sh\\necho piko version 1.0.0\\n' >/usr/local/bin/piko; chmod 755 /usr/local/bin/piko"
DPKG = "dpkg -i /run/release/*.deb"
INSTALL = f"sh '{ROOT}/install.sh' --from /run/release"
POSTINSTALL = ROOT / "scripts/package/postinstall"


@pytest.fixture
def machine(tmp_path):
    machine = Overlay(tmp_path)
    try:
        # An empty database and no package lists make apt quick.
        machine.sh(": >/var/lib/dpkg/status; mount -t tmpfs none /var/lib/apt; rm -f /var/lib/dpkg/triggers/File")
        yield machine
    finally:
        machine.kill()


def test_the_package_warns_with_both_versions_and_keeps_the_other_program(machine):
    machine.sh(RELEASE + BUILD, POSTINSTALL)
    assert WARNING in machine.sh(DPKG)
    assert WARNING in machine.sh(DPKG), "an upgrade"
    assert WARNING in machine.sh('sh "$1" 1', POSTINSTALL), "as rpm calls it"
    assert machine.sh("piko --version") == "piko version 1.0.0\n"


def test_install_warns_even_if_the_package_does_not_and_the_path_has_another_order(machine):
    machine.sh(RELEASE + BUILD, "/bin/true")
    assert WARNING in machine.sh(f"PATH=/usr/sbin:/usr/bin:/sbin:/bin {INSTALL}")


def test_install_warns_if_the_path_leads_past_the_prefix(machine):
    machine.sh(RELEASE + BUILD, POSTINSTALL)
    assert "(1.0.0) overrides /run/own/bin/piko (2.0.0)" in machine.sh(f"{INSTALL} --prefix /run/own")
    assert "warning" not in machine.sh(f"PATH=/run/own/bin:$PATH {INSTALL} --prefix /run/own")


def test_a_broken_program_does_not_fail_the_installation(machine):
    machine.sh(RELEASE + BUILD.replace("echo piko version 1.0.0", "exit 1"), POSTINSTALL)
    assert machine.sh(INSTALL).count("/usr/local/bin/piko (unknown version) overrides /usr/bin/piko (2.0.0)") == 2


@pytest.mark.parametrize("before, flags", [("", ""), ("ln -s /usr/bin/piko /usr/local/bin", ""), (BUILD, "--prefix /usr/local")],
                         ids=["nothing", "a link to the package's program", "the archive replaces the build"])
def test_no_warning_if_the_new_program_runs(machine, before, flags):
    machine.sh(RELEASE + before, POSTINSTALL)
    assert "overrides" not in machine.sh(f"{INSTALL} {flags}")
    assert machine.sh("piko --version") == "piko version 2.0.0\n"
