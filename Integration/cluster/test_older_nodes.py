# SPDX-License-Identifier: MIT
# A real node of Go Piko in a cluster with `access`. It knows no rules, so
# the others name it until it is upgraded.

import json

import pytest
from harness import older
from harness.usage import eventually
from peer.client import fetch

WHY = "older nodes have neither"
pytestmark = [pytest.mark.long, pytest.mark.timeout(180), pytest.mark.plain(WHY), pytest.mark.tokenless(WHY)]


@pytest.fixture
def program():
    return older.original() or pytest.skip("PIKO_ORIGINAL names no program of Go Piko")


def test_older_nodes_are_named_until_they_leave_and_the_others_check_their_requests(piko, service, tmp_path, program):
    rules = tmp_path / "access.yaml"
    rules.write_text("access: [{endpoints: [open], allow: [everyone]}, {endpoints: [closed], allow: [token]}]\n")
    strict = piko.server("--cluster.node-id", "strict", "--config.path", rules, "--proxy.auth.hmac-secret-key", "s" * 32)
    old = older.start(piko, program, "--cluster.node-id", "old", "--cluster.join", strict.gossip)
    eventually(lambda: strict.active == old.active == 2)

    def named():
        summary = piko.run("server", "status", "--server.url", strict.admin_url).out
        listed = {node["id"]: node.get("checks_access") for node in json.loads(strict.ask("/status/cluster/nodes").body)}
        assert listed["strict"] is None
        return "old allows all clients." in summary, listed["old"]

    strict.wait_line(lambda line: line.get("problem") == "old allows all clients.")
    assert named() == (True, False)

    def answers(endpoint):
        return [fetch(node.proxy, endpoint).status for node in (strict, old)]

    for home, closed in ((strict, [401, 401]), (old, [401, 200])):
        agents = [piko.agent("http", home, endpoint, service.addr) for endpoint in ("open", "closed")]
        eventually(lambda: answers("open") == [200, 200])
        eventually(lambda closed=closed: answers("closed") == closed, what="only the old node lets everybody in")
        for agent in agents:
            agent.stop()
    old.stop()
    eventually(lambda: not named()[0], what="nobody is named who has left")
