# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_membership.py that other tests use, too.

import json

from harness.piko import Node
from harness.usage import eventually


def members(node):
    """The status of each node by id, as listed by `node`."""
    return {item["id"]: item["status"] for item in json.loads(node.ask("/status/cluster/nodes").body)}


def start(piko, name, *flags, **options):
    return piko.server("--cluster.node-id", name, *flags, **options)


def restart(piko, node, name, *flags):
    """Starts a node again under its name and at its old addresses."""
    words = [
        "server",
        "--cluster.node-id",
        name,
        "--proxy.bind-addr",
        node.proxy,
        "--upstream.bind-addr",
        node.upstream,
        "--admin.bind-addr",
        node.admin,
        "--cluster.gossip.bind-addr",
        node.gossip,
        *piko.guarded(node.proxy, node.upstream, node.admin),
        *flags,
    ]
    again = piko.start(Node, name, piko.looped(*words))
    again.proxy, again.upstream, again.admin, again.gossip = node.proxy, node.upstream, node.admin, node.gossip
    again.scheme = node.scheme
    piko.until(again, lambda: again.ready)
    return again


def all_active(nodes):
    return eventually(
        lambda: all(list(members(node).values()) == ["active"] * len(nodes) for node in nodes),
        what="all active everywhere",
    )
