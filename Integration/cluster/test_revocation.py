# SPDX-License-Identifier: MIT
# Who is locked out on one node is out on all of them: those that have the tunnel, that join later, and that were away.
# Clusters that cannot keep the table secret refuse the order, and members that are too old are named.

import json

import pytest
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.service import reply
from peer.websocket import Refused
from support.gossip_keys import keys
from support.membership import start
from support.revoke import GUARDS, operator, revoke

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]
KEYS = keys("0b" * 32)


def together(*nodes):
    def active(node):
        rows = json.loads(node.ask("/status/cluster/nodes", [operator()]).body)
        return sum(row["status"] == "active" for row in rows)

    eventually(lambda: all(active(node) == len(nodes) for node in nodes), what="all active everywhere")


def refused(node, subject):
    try:
        FakeAgent(node.upstream, "web", reply(), headers=[bearer(token({"sub": subject}))]).close()
        return False
    except Refused as refusal:
        return "revoked token" in str(refusal.message.body)


def test_an_order_reaches_every_node_and_outlives_the_one_that_took_it(piko):
    piko.tokens = None
    first = start(piko, "one", *GUARDS, *KEYS)
    second = start(piko, "two", "--cluster.join", first.gossip, *GUARDS, *KEYS)
    together(first, second)
    ended = revoke(piko, first, "ann")
    assert ended.out.startswith("ann is revoked.") and ended.child.returncode == 0
    assert refused(second, "ann") and refused(first, "ann") and not refused(second, "bob")
    first.stop()
    third = start(piko, "three", "--cluster.join", second.gossip, *GUARDS, *KEYS)
    eventually(lambda: refused(third, "ann"))
    revoke(piko, third, "ann", "--undo")
    eventually(lambda: not refused(second, "ann"))


def test_a_cluster_without_keys_refuses_the_order(piko):
    piko.tokens = None
    first = start(piko, "one", *GUARDS)
    second = start(piko, "two", "--cluster.join", first.gossip, *GUARDS)
    together(first, second)
    ended = revoke(piko, first, "ann")
    assert ended.child.returncode == 1 and "set cluster.gossip.keys on all of them" in ended.log
    assert not refused(first, "ann")


def test_members_that_do_not_obey_are_named(piko):
    piko.tokens = None
    first = start(piko, "one", *GUARDS, *KEYS, "--cluster.gossip.accept-unsealed")
    second = start(piko, "two", "--cluster.join", first.gossip, *GUARDS)
    together(first, second)
    ended = revoke(piko, first, "ann")
    assert ended.child.returncode == 1 and "But two does not enforce it" in ended.log
    assert refused(first, "ann") and not refused(second, "ann")
    assert json.loads(first.ask("/revoked", [operator()]).body)[0]["name"] == "ann"
