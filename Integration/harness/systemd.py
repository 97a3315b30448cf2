# SPDX-License-Identifier: MIT
# A machine for `piko agent install`: a mount namespace with its own /etc and /run, where two scripts mock
# systemctl and journalctl and run the real program. packaging/test_packages.py has the slow tests with real systemd.

import contextlib
import os
import pathlib
import signal
import subprocess

from .needs import require
from .piko import binary

# Like systemd, it passes no variable on, and `restart` stops the running process first. `enable` takes $RELOAD_SECONDS.
SYSTEMCTL = """#!/bin/sh
for unit; do :; done
pid=$(cat "$MACHINE/$unit.pid" 2>/dev/null)
runs() { grep -qs '^State:.[RSDT]' "/proc/${pid:-none}/status"; }
stop() { runs && kill "$pid"; while runs; do sleep 0.05; done; rm -f "$MACHINE/$unit.pid"; }
case "$1 $2" in
show*) if runs; then echo "$pid"; else echo 0; fi ;;
disable* | stop*) stop ;;
"enable $unit") sleep "${RELOAD_SECONDS:-0}" ;;
restart* | "enable --now")
    stop
    name=$(echo "${unit#piko-}" | tr @ -)
    [ "$name" != server ] || exit 0
    env -i "$PIKO" "${name%%-*}" start --engine.loops=1 --config.path "/etc/piko/$name.yaml" \\
        </dev/null >"$MACHINE/journal" 2>&1 &
    echo $! >"$MACHINE/$unit.pid" ;;
esac
"""
ENTER = """
mount --bind "$MACHINE/etc" /etc && mount -t tmpfs none /run && mkdir -p /run/systemd/system || exit
[ -z "$NO_SYSTEMD" ] || rmdir /run/systemd/system
exec "$PIKO" "$@"
"""


class Machine:
    """`files` is its /etc/piko. Commands run in `directory`."""

    def __init__(self, directory: pathlib.Path) -> None:
        require("namespaces")
        self.directory = directory
        self.root = directory / "machine"
        self.files = self.root / "etc/piko"
        contents = {
            "etc/passwd": "piko:x:0:0::/:\n", "etc/group": "piko:x:0:\n", "etc/hosts": "127.0.0.1 localhost\n",
            "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
            "bin/systemctl": SYSTEMCTL, "bin/journalctl": '#!/bin/sh\ncat "$MACHINE/journal"\n',
        }
        for name, text in contents.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
            (self.root / name).chmod(0o755)

    def piko(self, *words: object, **variables: str) -> subprocess.CompletedProcess[str]:
        env = {"MACHINE": str(self.root), "PIKO": str(binary()), "PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        command = ["unshare", "--map-root-user", "--mount", "sh", "-c", ENTER, "sh", *map(str, words)]
        return subprocess.run(
            command, check=False, env=env | variables, cwd=self.directory, capture_output=True, text=True, timeout=60)

    def stop(self) -> None:
        for file in self.root.glob("*.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(file.read_text()), signal.SIGKILL)
