# SPDX-License-Identifier: MIT
# Ports for every listener of the tests: outside the kernel's ephemeral range, and reserved by lock files for as long as
# this process lives, so that parallel workers and other runs on the machine never get the same one.
# An ephemeral port is unsafe: Piko keeps dialling a closed listener, and would reach the next test that gets its port.
# Piko also binds its ports with SO_REUSEPORT, so two processes could share a port unnoticed.

import fcntl
import os
import pathlib
import socket
import threading

from .needs import has

LOCKS = pathlib.Path("/tmp/piko-integration-ports")
BLOCK_SIZE = 50  # ports per lock file; each lock keeps a file descriptor open
# Skips 28000 to 28199: the recorded messages of Piko 0.9 advertise those ports, so a node may dial them.
BLOCKS = [*range(12000, 28000, BLOCK_SIZE), *range(28200, 32750, BLOCK_SIZE)]
unused: list[int] = []
unused_lock = threading.Lock()


def free_on(family, host, port):
    with socket.socket(family) as probe:
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True


def reserve_block() -> range:
    """Locks the first free block until this process exits, and returns its ports."""
    # All users share the locks. Without the sticky bit, O_CREAT may open another user's file.
    LOCKS.mkdir(exist_ok=True)
    if LOCKS.lstat().st_uid == os.getuid():
        LOCKS.chmod(0o777)
    for first in BLOCKS:
        handle = os.open(LOCKS / str(first), os.O_CREAT | os.O_RDONLY | os.O_NOFOLLOW, 0o666)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(handle)
            continue
        return range(first, first + BLOCK_SIZE)
    raise RuntimeError("no free port: is another test run in progress?")


def free_port():
    """A port that is free on IPv4 and IPv6, reserved until this process exits."""
    with unused_lock:
        while True:
            if not unused:
                unused.extend(reserve_block())
            port = unused.pop(0)
            if free_on(socket.AF_INET, "0.0.0.0", port) and (not has("ipv6") or free_on(socket.AF_INET6, "::", port)):
                return port
