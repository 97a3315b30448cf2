# SPDX-License-Identifier: MIT
# What operators see of a cluster: the status pages of the admin port, also forwarded to another node, `piko server
# status`, and the metrics. The field names and the YAML are as recorded from Piko 0.9.

import json
import re
import signal

import pytest

from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply


def ask(node, path):
    """The status code and the decoded JSON body, or None without a body."""
    answer = node.ask(path)
    return answer.status, json.loads(answer.body) if answer.body else None


@pytest.fixture
def pair(piko, service):
    """Two nodes that know each other; the second has two tunnels for one endpoint."""
    one = piko.server("--cluster.node-id", "one")
    two = piko.server("--cluster.node-id", "two", "--cluster.join", one.gossip)
    for _ in range(2):
        piko.agent("http", two, "web", service.addr)
    for node in (one, two):
        eventually(
            lambda: [item["upstreams"] for item in ask(node, "/status/cluster/nodes")[1]] == [0, 2],
            what="both know both tunnels",
        )
    return one, two


def summaries(one, two):
    return [
        {
            "id": "one",
            "status": "active",
            "proxy_addr": one.proxy,
            "admin_addr": one.admin,
            "endpoints": 0,
            "upstreams": 0,
        },
        {
            "id": "two",
            "status": "active",
            "proxy_addr": two.proxy,
            "admin_addr": two.admin,
            "endpoints": 1,
            "upstreams": 2,
        },
    ]


def detail(node, name, endpoints):
    return {"id": name, "status": "active", "proxy_addr": node.proxy, "admin_addr": node.admin, "endpoints": endpoints}


def test_the_cluster_pages_list_nodes_and_endpoints(pair):
    one, two = pair
    for node in pair:
        assert ask(node, "/status/cluster/nodes") == (200, summaries(one, two))
        assert ask(node, "/status/cluster/nodes/two") == (200, detail(two, "two", {"web": 2}))
        assert ask(node, "/status/cluster/nodes/nobody") == (404, {"error": "no node nobody"})
    assert ask(one, "/status/cluster/nodes/local") == (200, detail(one, "one", {}))


def test_the_gossip_pages_list_nodes_and_entries(pair):
    one, two = pair
    status, nodes = ask(one, "/status/gossip/nodes")
    assert status == 200 and [item.pop("version") > 0 for item in nodes] == [True, True]
    assert nodes == [
        {"id": name, "addr": node.gossip, "left": False, "unreachable": False, "expiry": "0001-01-01T00:00:00Z"}
        for name, node in (("one", one), ("two", two))
    ]
    status, state = ask(one, "/status/gossip/nodes/two")
    entries = {item["key"]: item["value"] for item in state["Entries"]}
    assert (entries["proxy_addr"], entries["admin_addr"], entries["endpoint:web"]) == (two.proxy, two.admin, "2")
    # The page omits reports and the hashes of agents, which can be the newest keys.
    assert state["version"] >= state["Entries"][-1]["version"] and (state["id"], state["addr"]) == ("two", two.gossip)
    assert set(state["Entries"][0]) == {"key", "value", "version", "internal", "deleted"}
    assert ask(one, "/status/gossip/nodes/nobody")[0] == 404


def test_a_request_with_forward_is_answered_by_the_named_node(pair):
    one, two = pair
    for path in ("/status/upstream/endpoints", "/status/cluster/nodes", "/status/cluster/nodes/local"):
        assert ask(one, f"{path}?forward=two") == ask(two, path) == ask(two, f"{path}?forward=two")
    assert ask(one, "/status/upstream/endpoints") == (200, {}) != ask(one, "/status/upstream/endpoints?forward=two")
    assert one.ask("/ready?forward=two").status == 200
    assert b"piko_upstreams_connected_upstreams 2\n" in one.ask("/metrics?forward=two").body
    assert ask(one, "/nothing?forward=two") == (404, {"error": "not found"})
    for name in ("nobody", ""):
        assert ask(one, f"/status/cluster/nodes?forward={name}")[0] == 404


@pytest.mark.slow
def test_forwarding_to_a_node_that_does_not_answer_returns_502(pair):
    one, two = pair
    two.signal(signal.SIGSTOP)
    try:
        # The node times out after 10 s; this client waits longer, to receive the error.
        frozen = fetch(one.admin, "admin", "/health?forward=two", timeout=20)
    finally:
        two.signal(signal.SIGCONT)
    assert (frozen.status, json.loads(frozen.body)) == (502, {"error": "node unreachable: timed out"})
    two.kill()
    two.checked = True
    status, answer = ask(one, "/health?forward=two")
    assert status == 502 and answer["error"].startswith("node unreachable: ")


def test_a_forwarded_status_request_is_never_forwarded_again(piko):
    """One node advertises the admin address of the other. Its requests must not be forwarded in a loop."""
    one = piko.server("--cluster.node-id", "one")
    two = piko.server("--cluster.node-id", "two", "--cluster.join", one.gossip, "--admin.advertise-addr", one.admin)
    eventually(lambda: len(ask(one, "/status/cluster/nodes")[1]) == 2)
    assert ask(one, "/health?forward=two") == (404, {"error": "this node is one, not two"})
    assert ask(two, "/status/cluster/nodes/local?forward=one") == (200, detail(one, "one", {}))


@pytest.mark.slow
def test_metrics_cover_cluster_nodes_and_gossip_traffic(pair):
    one, two = pair
    one.counts('piko_cluster_nodes{status="active"}', 2)
    one.counts('piko_gossip_entries{node_id="two",deleted="false",internal="false"}', 3)
    for name in (
        "connections_inbound",
        "stream_bytes_inbound",
        "stream_bytes_outbound",
        "packet_bytes_inbound",
        "packet_bytes_outbound",
        "digest_entries_inbound",
        "digest_entries_outbound",
        "delta_entries_inbound",
        "delta_entries_outbound",
    ):
        eventually(lambda: one.metric(f"piko_gossip_{name}_total") > 0, what=name)
    eventually(lambda: two.metric("piko_gossip_connections_outbound_total") > 0)
    two.stop()
    one.counts('piko_cluster_nodes{status="left"}')


def status(piko, node, *words):
    ended = piko.run("server", "status", *words, "--server.url", node.admin_url, *piko.asking, timeout=20.0)
    assert (ended.child.returncode, ended.log) == (0, "")
    return ended.out


def test_the_summary_of_a_node_without_tunnels_points_to_the_agents_of_its_peers(piko, pair):
    assert "no agent is connected to this node; list those of the cluster" in status(piko, pair[0])


def test_status_commands_print_the_same_yaml_as_piko_0_9(piko, pair):
    one, two = pair
    # Recorded from Piko 0.9, with the addresses replaced.
    assert status(piko, one, "cluster", "nodes") == f"""nodes:
- id: one
  status: active
  proxy_addr: {one.proxy}
  admin_addr: {one.admin}
  endpoints: 0
  upstreams: 0
- id: two
  status: active
  proxy_addr: {two.proxy}
  admin_addr: {two.admin}
  endpoints: 1
  upstreams: 2
"""
    assert status(piko, one, "cluster", "node", "two") == f"""id: two
status: active
proxy_addr: {two.proxy}
admin_addr: {two.admin}
endpoints:
  web: 2
"""
    nodes = status(piko, one, "gossip", "nodes")
    assert re.sub(r"version: \d+", "version: N", nodes).splitlines()[:8] == [
        "nodes:", "- id: one", f"  addr: {one.gossip}", "  version: N", "  left: false", "  unreachable: false",
        "  expiry: 0001-01-01T00:00:00Z", "- id: two"]
    state = status(piko, one, "gossip", "node", "two")
    assert re.sub(r"version: \d+", "version: N", state).startswith(f"""nodemetadata:
  id: two
  addr: {two.gossip}
  version: N
  left: false
  unreachable: false
  expiry: 0001-01-01T00:00:00Z
entries:
- key: proxy_addr
  value: {two.proxy}
  version: N
  internal: false
  deleted: false
""")
    assert '- key: endpoint:web\n  value: "2"\n' in state


@pytest.mark.slow
def test_status_commands_can_query_another_node_and_filter_by_status(piko, pair):
    one, two = pair
    assert status(piko, one, "upstream", "endpoints", "--forward", "two") == "web: 2\n"
    assert status(piko, one, "cluster", "node", "local", "--forward", "two").startswith("id: two\n")
    assert status(piko, one, "cluster", "node", "local").endswith("endpoints: {}\n")
    assert status(piko, one, "cluster", "nodes", "--status", "left") == "nodes: []\n"
    two.stop()
    eventually(lambda: "id: two\n" in status(piko, one, "cluster", "nodes", "--status", "left"))
    state = status(piko, one, "gossip", "node", "two")
    assert "  left: true\n" in state and re.search(r"\n  expiry: 20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+Z\n", state)


@pytest.mark.parametrize("words, error", [
    (["cluster", "node", "nobody"], "status 404: no node nobody"),
    (["upstream", "endpoints", "--forward", "nobody"], "status 404: no node nobody"),
])
def test_an_unknown_node_is_a_one_line_error_and_exit_1(piko, words, error):
    node = piko.server()
    ended = piko.run("server", "status", *words, "--server.url", node.admin_url, *piko.asking)
    assert (ended.child.returncode, ended.log) == (1, f"piko: {node.admin_url}: {error}\n")


def test_status_commands_accept_null_from_a_piko_0_9_node(piko):
    """Piko 0.9 returns null when there are no endpoints or no nodes."""
    with Service(reply(body=b'{"id":"x","endpoints":null}')) as service:
        assert (
            piko.run("server", "status", "cluster", "node", "x", "--server.url", f"http://{service.addr}").out
            == "id: x\nendpoints: {}\n"
        )
    with Service(reply(body=b"null")) as service:
        assert (
            piko.run("server", "status", "gossip", "nodes", "--server.url", f"http://{service.addr}").out
            == "nodes: []\n"
        )
