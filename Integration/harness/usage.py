# SPDX-License-Identifier: MIT
# Reads the resource usage of a process from /proc: resident memory, CPU time and descriptors.
# Also has `eventually`, which waits for a condition.

import contextlib
import os
import pathlib
import socket
import sys
import time


def rss(pid):
    """The resident memory in bytes. For growth, use `allocated`: the kernel evicts and reloads pages of code."""
    with open(f"/proc/{pid}/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def allocated(pid):
    """The resident memory in bytes without pages of files, whose number changes from start to start."""
    with open(f"/proc/{pid}/statm") as file:
        resident, shared = map(int, file.read().split()[1:3])
    return (resident - shared) * os.sysconf("SC_PAGE_SIZE")


def cpu(pid):
    """The CPU time in seconds, user and system."""
    with open(f"/proc/{pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cpu_time(pid):
    """The CPU time of all current threads in seconds; more precise than `cpu`."""
    total = 0
    for task in os.listdir(f"/proc/{pid}/task"):
        try:
            with open(f"/proc/{pid}/task/{task}/schedstat") as file:
                total += int(file.read().split()[0])
        except OSError:
            pass
    return total / 1e9


def thread_files(pid: int, name: str) -> list[str]:
    """The text of one /proc file of each thread. Idle threads of Dispatch exit at any time."""
    texts = []
    for task in pathlib.Path(f"/proc/{pid}/task").glob("*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            texts.append((task / name).read_text())
    return texts


def wakeups(pid):
    """How often the threads have gone to sleep."""
    lines = (line for status in thread_files(pid, "status") for line in status.splitlines())
    return sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))


def descriptors(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))


def sockets(pid):
    """The number of open sockets. Other descriptors do not count, because an event loop that moves connections keeps
    one open on /dev/null."""
    kinds = []
    for path in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed meanwhile
            kinds.append(os.readlink(path))
    return sum(kind.startswith("socket:") for kind in kinds)


def dialled(addr):
    """The connections from this machine to an IPv4 address: the number that is open or closing, and the number that
    has closed first, so that its local port stays in use for a minute (TIME_WAIT)."""
    host, _, port = addr.rpartition(":")
    remote = f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{int(port):04X}"
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    states = [row[3] for row in rows if row[2] == remote]
    return len(states) - states.count("06"), states.count("06")


def threads(pid):
    return len(os.listdir(f"/proc/{pid}/task"))


# Seconds to wait for something that takes a moment. Only a failing test or a very busy machine needs them.
PATIENCE = 30.0


def eventually(condition, timeout=PATIENCE, what="the condition"):
    """Polls until the condition returns a true value, and returns it. Raises an AssertionError after the timeout."""
    begin = time.monotonic()
    end = begin + timeout
    while True:
        if result := condition():
            return result
        if time.monotonic() > end:
            raise AssertionError(f"{what}: not within {timeout} s")
        # Each look costs processor time, which the awaited processes need.
        time.sleep(min(0.01 + (time.monotonic() - begin) / 8, 0.1))
