# SPDX-License-Identifier: MIT
# The core needs no diagnostics, and it works with the nodes of the previous release.

import json
import os
import subprocess
import sys

import pytest
from harness import builds, older
from harness.piko import ROOT
from harness.usage import eventually
from peer.client import fetch

WHY = "the other programs get their own flags"
pytestmark = [
    pytest.mark.long,
    pytest.mark.builds,
    pytest.mark.timeout(2400),
    pytest.mark.plain(WHY),
    pytest.mark.tokenless(WHY),
]


@pytest.mark.alone  # the failover tests limit pauses to 1 s
def test_failover_and_key_rotation_pass_without_diagnostics(piko, monkeypatch):
    monkeypatch.setenv("PIKO_BIN", builds.without_diagnostics())
    assert piko.server().ask("/status/problems").status == 404

    files = ["cluster/test_losses.py", "cluster/test_node_restarts.py", "access/test_rotation.py"]
    command = [sys.executable, "-m", "pytest", "-q", "--loops", "2", "-n", "4", "-m", "not long and not alone", *files]
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    assert subprocess.run(command, cwd=ROOT / "Integration", env=env, check=False).returncode == 0


def test_a_mixed_cluster_routes_both_ways_and_agrees_on_an_offline_agent(piko, service):
    program = builds.previous_release()
    new = piko.server("--cluster.node-id", "new")
    old = older.start(piko, program, "--cluster.node-id", "old", "--cluster.join", new.gossip)
    eventually(lambda: new.active == old.active == 2)

    def page(node, path):
        return json.loads(node.ask(path).body)

    def states():
        return {row["endpoint_id"]: row["state"] for row in page(new, "/status/endpoints")}

    def offline(node):
        entries = [one for one in page(node, "/status/problems")["problems"] if one["kind"] == "agent_gone"]
        return sorted(name for one in entries for name in one["endpoints"])

    homes = {"at-new": new, "at-old": old}
    agents = [piko.agent("http", home, name, service.addr, "--connect.tunnels", "1") for name, home in homes.items()]
    eventually(lambda: {fetch(node.proxy, name).status for node in (new, old) for name in homes} == {200})
    eventually(lambda: states() == dict.fromkeys(homes, "online"))

    for agent in agents:
        agent.kill()
        agent.checked = True
    eventually(lambda: states() == dict.fromkeys(homes, "offline"))
    eventually(lambda: offline(new) == offline(old) == sorted(homes), 30)
