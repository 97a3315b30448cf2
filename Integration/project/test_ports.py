# SPDX-License-Identifier: MIT
# A test's listeners receive no connections that were meant for another test.

import pathlib
import subprocess
import sys

import pytest

# With a single ephemeral port, two listeners on port 0 would get the same one. The dial then needs a source port.
SCRIPT = """
import os, pathlib, socket, subprocess
from peer.service import Service

subprocess.run("ip link set lo up".split(), check=True)
ephemeral = pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range")
ephemeral.write_text("40000 40000")
with Service() as closed:
    pass
with Service(), socket.socket() as agent:
    ephemeral.write_text("41000 42000")
    print(os.strerror(agent.connect_ex(("127.0.0.1", closed.port))))
"""


@pytest.mark.linux("it makes a network namespace")
def test_a_dial_to_a_closed_service_does_not_reach_the_next_service():
    words = ["unshare", "--map-root-user", "--net", sys.executable, "-c", SCRIPT]
    printed = subprocess.check_output(words, cwd=pathlib.Path(__file__).parents[1], text=True)
    assert printed == "Connection refused\n"
