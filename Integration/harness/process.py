# SPDX-License-Identifier: MIT
# A child process with its output in files, its JSON log and its exit status. Every child dies with the test run, and is
# stopped by its process id. A Piko process must exit with 0 on SIGTERM and must never crash.

import json
import os
import pathlib
import shutil
import signal
import subprocess

from .needs import require, require_program
from .usage import PATIENCE, eventually, thread_files

# Both are part of util-linux. Some tests change PATH for their processes.
SETPRIV, PRLIMIT = (shutil.which(name) or name for name in ("setpriv", "prlimit"))
TRAPS = (
    "Fatal error",
    "Crash",
    "AddressSanitizer",
    "ThreadSanitizer",
    "UndefinedBehavior",
    "runtime error",
    "Precondition",
)


def launcher(descriptor_limit: int | tuple[int, int] | None, death: signal.Signals) -> list[str]:
    """Returns a command prefix that sets the descriptor limit (a number, or a pair of soft and hard limit), and makes
    the kernel send the signal `death` when the test process dies.

    Python's `preexec_fn` can do the same, but it copies the test process, which costs 10 ms each time."""
    words = [SETPRIV, "--pdeathsig", death.name]
    if descriptor_limit:
        soft, hard = descriptor_limit if isinstance(descriptor_limit, tuple) else (descriptor_limit, descriptor_limit)
        words += [PRLIMIT, f"--nofile={soft}:{hard}"]
    return words


class Process:
    """Runs `command`; `log` is its standard error, and `out` its standard output."""

    death = signal.SIGTERM

    def __init__(self, command, directory, name, descriptor_limit=None, user=None, env=None, cwd=None, pass_fds=()):
        self.command = [str(part) for part in command]
        require_program(self.command[0])
        if user:
            require("root")
        self.name = name
        self.log_path = pathlib.Path(directory) / f"{name}.err"
        self.out_path = pathlib.Path(directory) / f"{name}.out"
        self.checked = False
        with open(self.log_path, "wb") as err, open(self.out_path, "wb") as out:
            self.child = subprocess.Popen(
                [*launcher(descriptor_limit, self.death), *self.command], stdin=subprocess.DEVNULL, stdout=out,
                stderr=err, cwd=cwd, env={**os.environ, **(env or {})}, user=user and user.pw_uid,
                group=user and user.pw_gid, pass_fds=pass_fds)

    @property
    def pid(self):
        return self.child.pid

    @property
    def running(self):
        return self.child.poll() is None

    @property
    def log(self):
        return self.log_path.read_text(errors="replace")

    @property
    def out(self):
        return self.out_path.read_text(errors="replace")

    def lines(self):
        """The log lines as JSON objects; a line that is not JSON raises an AssertionError.

        While the process runs, an incomplete last line is left out."""
        running, log = self.running, self.log
        out = []
        for line in (log.rpartition("\n")[0] if running else log).splitlines():
            try:
                out.append(json.loads(line))
            except ValueError:
                raise AssertionError(f"{self.name}: a log line that is not JSON: {line!r}")
        return out

    def wait_line(self, condition, timeout=PATIENCE):
        """Waits for a log line (a dict) that satisfies the condition, and returns it."""
        return eventually(lambda: next(filter(condition, self.lines()), None), timeout, f"a log line of {self.name}")

    def signal(self, number):
        self.child.send_signal(number)
        if number == signal.SIGSTOP:
            eventually(self.is_stopped, what=f"{self.name} stops")

    def is_stopped(self):
        """Whether every thread has stopped; the kernel stops them one after another."""
        return all(stat.rpartition(")")[2].split()[0] == "T" for stat in thread_files(self.pid, "stat"))

    def wait(self, timeout=10.0):
        """Waits for the process and returns its exit status. Raises an AssertionError after the timeout."""
        try:
            return self.child.wait(timeout)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name} did not end within {timeout} s\n{self.log[-3000:]}")

    def end(self, number, timeout=20.0):
        """Stops a program with the signal on which it also stops its children."""
        if self.running:
            self.signal(number)
            self.wait(timeout)

    def kill(self):
        if self.running:
            self.child.kill()
            self.child.wait()


class PikoProcess(Process):
    """A Piko process; `stop` also checks how it exited."""

    death = signal.SIGKILL

    def check(self):
        """Checks that the process did not crash, and that every log line is JSON."""
        self.checked = True
        log = self.log
        assert not any(word in log for word in TRAPS), f"{self.name} trapped:\n{log[-6000:]}"
        bad = [line for line in self.lines() if line.get("level") in ("fatal", "panic", "critical")]
        assert not bad, f"{self.name}: {bad}"

    def stop(self, timeout=15.0, number=signal.SIGTERM):
        """Sends the signal, and checks that the process exits with 0."""
        if self.checked:
            return
        if self.running:
            self.signal(number)
        try:
            status = self.wait(timeout)
        finally:
            self.kill()
        self.check()
        assert status == 0, f"{self.name} ended with {status}\n{self.log[-3000:]}"
        self.check_nothing_left()

    def check_nothing_left(self):
        """Checks that the last log line reports no connections, buffers or other resources still in use."""
        last = self.lines()[-1]
        counters = {key: last.get(key) for key in ("connections", "streams", "sessions", "flows", "buffers", "timers")}
        assert last.get("msg") == "stopped" and not any(counters.values()), f"{self.name}: {last}"
