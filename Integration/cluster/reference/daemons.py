# SPDX-License-Identifier: MIT
# A piko process under its supervisor, which stops and restarts it as Docker or systemd does.

import contextlib
import fcntl
import os
import re
import select
import signal
import socket
import subprocess
import time
import uuid

from harness.piko import ROOT
from harness.process import PikoProcess

UNITS = {"server": "piko-server.service", "agent": "piko-agent@.service", "forward": "piko-forward@.service"}


class Docker:
    """SIGTERM, and SIGKILL after `timeout`. Docker's default is 10 s; docker/production sets more for nodes."""

    def __init__(self, timeout=10.0):
        self.timeout = timeout
        self.environment = {}

    def descriptors(self):
        return [], []

    def has_started(self, process):
        return True

    def close(self):
        pass


class Systemd:
    """Follows the unit of the package for a command: its environment, timeouts,
    Type=notify and file descriptor store."""

    def __init__(self, command):
        self.unit = (ROOT / "scripts/package" / UNITS[command]).read_text()
        self.stored = {}
        self.timeout = float(self.setting("TimeoutStopSec"))
        self.pause = float(self.setting("RestartSec"))
        address = f"/tmp/piko-notify-{uuid.uuid4().hex}"
        self.inbox = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.inbox.bind(address)
        self.inbox.settimeout(0.05)
        variables = re.findall(r"^Environment=(\w+)=(.*)$", self.unit, re.MULTILINE)
        self.environment = {"NOTIFY_SOCKET": address, **dict(variables)}

    def setting(self, key):
        found = re.search(rf"^{key}=(.*)$", self.unit, re.MULTILINE)
        return found[1] if found else ""

    def receive(self):
        """Returns the next notification, and stores its descriptors."""
        message, descriptors, _, _ = socket.recv_fds(self.inbox, 4096, 16)
        fields = dict(line.split("=", 1) for line in message.decode().splitlines())
        for descriptor in descriptors:
            if "FDSTORE" in fields and len(self.stored) < int(self.setting("FileDescriptorStoreMax") or 0):
                self.stored[fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, 500)] = fields["FDNAME"]
            os.close(descriptor)
        if "FDSTOREREMOVE" in fields:
            for descriptor in [stored for stored, name in self.stored.items() if name == fields["FDNAME"]]:
                del self.stored[descriptor]
                os.close(descriptor)
        return fields

    def descriptors(self):
        """Returns the stored descriptors, and a command prefix that passes them as sd_listen_fds(3) expects."""
        with contextlib.suppress(TimeoutError):
            while True:
                self.receive()
        hangups = select.poll()
        for descriptor in self.stored:
            hangups.register(descriptor, 0)
        for descriptor, _ in hangups.poll(0):
            del self.stored[descriptor]
            os.close(descriptor)
        if not self.stored:
            return [], []
        moves = " ".join(f"{3 + index}<&{descriptor}-" for index, descriptor in enumerate(self.stored))
        variables = f"LISTEN_PID=$$ LISTEN_FDS={len(self.stored)} LISTEN_FDNAMES={':'.join(self.stored.values())}"
        return list(self.stored), ["bash", "-c", f'{variables} exec "$@" {moves}', "systemd"]

    def has_started(self, process):
        """Waits for READY=1. Returns False if the process ends first, which fails `systemctl restart`."""
        deadline = time.monotonic() + 90
        while process.running and time.monotonic() < deadline:
            with contextlib.suppress(TimeoutError):
                if "READY" in self.receive():
                    return True
        return False

    def close(self):
        for descriptor in self.stored:
            os.close(descriptor)
        os.unlink(self.inbox.getsockname())
        self.inbox.close()


class Daemon:
    """A command that keeps its files when it restarts. Changes of `command` and `env` apply at the next start.

    `process` is its latest process. `stops` has (signal, grace period, exit) for each stop, as `Talks.early` needs."""

    kind = PikoProcess

    def __init__(self, piko, name, command, prefix, env, supervisor, grace):
        self.piko, self.name, self.prefix, self.supervisor, self.grace = piko, name, prefix, supervisor, grace
        self.command = piko.looped(*command, "--grace-period", f"{grace}s")
        self.env = dict(env)
        self.process = None
        self.stops = []
        self.failed_starts = 0

    def launch(self):
        env = {**self.env, **self.supervisor.environment}
        descriptors, passing = self.supervisor.descriptors()
        prefix = [*self.prefix, *passing]
        self.process = self.piko.start(self.kind, self.name, self.command, prefix=prefix, env=env, pass_fds=descriptors)

    def start(self):
        """Starts the process, and again after the supervisor's pause if it fails to start."""
        self.launch()
        while not self.supervisor.has_started(self.process):
            self.failed_starts += 1
            assert self.failed_starts < 50, f"{self.name} does not start: {self.process.log[-2000:]}"
            self.kill()
            time.sleep(self.supervisor.pause)
            self.launch()
        return self

    def stop(self):
        """Returns the seconds from SIGTERM until the supervisor sees the exit."""
        process, begin = self.process, time.monotonic()
        process.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            assert process.child.wait(self.supervisor.timeout) == 0, f"{self.name}: {process.log[-3000:]}"
        self.kill()
        end = time.monotonic()
        grace = min(self.grace, self.supervisor.timeout)
        self.stops.append((begin, grace, max(end, begin + grace)))
        return end - begin

    def restart(self):
        """Returns the seconds that the stop took."""
        took = self.stop()
        self.start()
        return took

    def kill(self):
        self.process.kill()
        self.process.check()

    def reload(self):
        """Sends SIGHUP, and returns the log line with the result."""

        def results():
            return [line for line in self.process.lines() if line["msg"].startswith("configuration ")]

        before = len(results())
        self.process.signal(signal.SIGHUP)
        self.piko.until(self.process, lambda: len(results()) > before)
        return results()[before]
