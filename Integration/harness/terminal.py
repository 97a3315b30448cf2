# SPDX-License-Identifier: MIT
# A program in the foreground of a pseudo terminal, where Ctrl-C signals its whole process group, as a user's does.

import contextlib
import os
import pty
import signal
import subprocess
import threading

from .usage import PATIENCE, eventually

CTRL_C = "\x03"


class ForegroundJob:
    def __init__(self, command: list, env: dict[str, str] | None = None) -> None:
        self.screen, device = pty.openpty()
        self.output = b""
        self.seen = 0
        self.child = subprocess.Popen(
            ["setsid", "--ctty", *map(str, command)],
            stdin=device,
            stdout=device,
            stderr=device,
            env={**os.environ, "TERM": "dumb", **(env or {})},
        )
        os.close(device)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        with contextlib.suppress(OSError):  # the program has ended
            while data := os.read(self.screen, 4096):
                self.output += data

    def type(self, text: str) -> None:
        os.write(self.screen, text.encode())

    def shows(self, text: str) -> None:
        """Waits for the text, behind the one that was awaited before."""
        try:
            eventually(lambda: text.encode() in self.output[self.seen :])
        except AssertionError:
            raise AssertionError(f"no {text!r} in {self.output[self.seen :]!r}") from None
        self.seen = self.output.index(text.encode(), self.seen) + len(text.encode())

    def wait(self) -> int:
        status = self.child.wait(PATIENCE)
        self.reader.join(PATIENCE)
        return status

    def close(self) -> None:
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
        self.wait()
        os.close(self.screen)
