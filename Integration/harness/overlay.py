# SPDX-License-Identifier: MIT
# A throw-away view of this machine, for tests that install something: overlays on /usr, /etc and /var, an empty /run, and a
# network with only loopback.

import pathlib
import subprocess

from .needs import require
from .process import Process
from .usage import eventually

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
START = """
ip link set lo up
mount -t tmpfs none /run
for name in usr etc var; do
    mkdir -p /run/layers/$name/upper /run/layers/$name/work
    mount -t overlay none -o lowerdir=/$name,upperdir=/run/layers/$name/upper,workdir=/run/layers/$name/work /$name
done
rm -f /usr/bin/piko /usr/local/bin/piko
echo ready
exec sleep infinity
"""


class Overlay(Process):
    def __init__(self, directory: pathlib.Path) -> None:
        require("namespaces")
        super().__init__(["unshare", "--net", "--mount", "sh", "-ec", START], directory, "overlay")
        eventually(lambda: self.out or not self.running)
        assert self.running, self.log
        self.enter = ["nsenter", "--target", str(self.pid), "--net", "--mount"]

    def path(self, name: str) -> pathlib.Path:
        """A file of the overlay, for the test's own process."""
        return pathlib.Path(f"/proc/{self.pid}/root{name}")

    def sh(self, script: str, *arguments: object) -> str:
        """Runs a script as root, and returns its output and its errors."""
        command = [*self.enter, "env", "-i", f"PATH={PATH}", "sh", "-ec", script, "sh", *map(str, arguments)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, timeout=100, check=False)
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout
