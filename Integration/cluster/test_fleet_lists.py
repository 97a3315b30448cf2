# SPDX-License-Identifier: MIT
# Lists, events and departures in a cluster: they are right, and their bytes do not grow with the fleet.

import base64
import json
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from harness.builds import previous_release
from harness.piko import binary
from harness.scale import (
    ADMIN,
    GOSSIP,
    NODES,
    UPSTREAM,
    ScaleCluster,
    request,
    run,
    wait_for,
)
from harness.stand_ins import endpoint, subject
from harness.tokens import bearer, ec_key, pem, token
from harness.usage import eventually

pytestmark = [pytest.mark.namespaces, pytest.mark.timeout(600)]


def listed(node, limit=7):
    """The name of each agent and whether it is online, from all pages."""
    rows, after = [], ""
    while after is not None:
        page = node.json(f"/status/fleet?limit={limit}&after={quote(after)}")
        rows, after = rows + [(row["name"], row["online"]) for row in page["agents"]], page["next"]
    return rows, page["counts"]["online"], page["counts"]["offline"]


def fleet(online, total):
    return [(subject(number), number < online) for number in range(total)], online, total - online


def outages(node):
    return {row["endpoint_id"]: row["state_reason"] for row in node.json("/status/endpoints?state=offline")}


def broken(numbers):
    return {endpoint(number): "the agent's connection has closed unexpectedly" for number in numbers}


def test_pages_have_each_agent_once_and_those_of_silent_peers_are_not_offline(tmp_path):
    with ScaleCluster(binary(), tmp_path, 3) as cluster:
        node = cluster.nodes[0]
        cluster.connect(30)
        cluster.agents.drop(range(25, 30))
        wait_for("the departures", lambda: outages(node) == broken(range(25, 30)), 20)
        wait_for("the stored rows", lambda: len(node.json("/status/agents")) == 55, 20)
        assert listed(node) == fleet(25, 30)
        assert [row["addr"] for row in node.json("/status/agents?limit=52")] == [
            row["addr"] for row in node.json("/status/agents")[:52]
        ]

        run(f"iptables -w -A INPUT -p tcp --dport {ADMIN + 1} -j REJECT --reject-with tcp-reset")
        assert listed(cluster.nodes[2]) == fleet(25, 30), "each agent has a second node"
        run(f"iptables -w -A INPUT -p tcp --dport {ADMIN + 2} -j REJECT --reject-with tcp-reset")
        offline = [subject(number) for number in range(25, 30)]
        for limit in ("", "limit=99"):
            page = node.json(f"/status/fleet?state=offline&{limit}")
            assert ([row["name"] for row in page["agents"]], sorted(page["silent"])) == (offline, ["piko-1", "piko-2"])
            assert [row["name"] for row in node.json(f"/status/agents?{limit}") if row["last_seen"]] == offline


@pytest.mark.slow
def test_an_agent_that_has_returned_is_not_offline_while_gossip_is_late(tmp_path):
    with ScaleCluster(binary(), tmp_path, 3, flags=["--cluster.gossip.interval", "1s"]) as cluster:
        node = cluster.nodes[0]
        cluster.agents.balance([UPSTREAM + 1, UPSTREAM + 2])
        cluster.connect(1)
        cluster.agents.drop([0])
        cluster.settle(0)
        wait_for("the stored row", lambda: node.json("/status/agents"), 20)

        for protocol in ("udp", "tcp"):
            run(f"iptables -w -A INPUT -p {protocol} --dport {GOSSIP}:{GOSSIP + 2} -j DROP")
        cluster.agents.add([0])
        wait_for("the tunnels", lambda: cluster.agents.tunnels() == 2, 5)
        assert node.view() == (3, 0) and node.json("/status/fleet?state=offline&limit=9")["agents"] == []


def test_a_peer_gets_a_token_that_only_reads_for_a_minute(tmp_path):
    cluster = ScaleCluster(binary(), tmp_path, 1)
    cluster.gossip = {}  # with keys, nodes use TLS
    with cluster, socket.create_server((NODES, 9000)) as tap:
        node = cluster.nodes[0]
        cluster.flags = ["--admin.advertise-addr", f"{NODES}:9000"]
        cluster.admit(cluster.start_node())
        tap.settimeout(20)

        def overhear():
            with ThreadPoolExecutor() as pool:
                pool.submit(node.admin, "/status/fleet?limit=1")
                head = b""
                while b"/fleet" not in head:
                    with tap.accept()[0] as connection:
                        head = connection.recv(8192)
                return head.decode()

        cluster.settle(0)
        (signed,) = re.findall(r"Bearer (\S+)", overhear())
        claims = json.loads(base64.urlsafe_b64decode(signed.split(".")[1] + "=="))
        assert claims["sub"] == "operator" and claims["exp"] <= time.time() + 60
        headers = {"authorization": f"Bearer {signed}"}
        assert request(ADMIN + 1, "/status/fleet", headers)[0] == 200
        assert request(ADMIN + 1, "/revoked/ann", headers, "PUT")[0] == 403
        assert request(ADMIN + 1, "/status/fleet", {"x-piko-forward": "true"})[0] == 401


@pytest.mark.tokenless("with a shared secret, the node could sign")
def test_a_node_that_cannot_sign_passes_on_the_callers_token(piko):
    key = ec_key()
    flags = "--admin.auth.ecdsa-public-key", pem(key)
    peer = piko.server(*flags)
    node = piko.server(*flags, "--cluster.join", peer.gossip)
    operator = [bearer(token({}, key, "ES256"))]

    def page(path):
        return json.loads(node.ask(path, operator).body)

    eventually(lambda: len(page("/status/cluster/nodes")) == 2)
    assert [page("/status/fleet")["silent"] for _ in range(2)] == [[], []]


@pytest.mark.slow
def test_concurrent_queries_wait_for_their_peers_or_get_a_503(tmp_path):
    with ScaleCluster(binary(), tmp_path, 10) as cluster, ThreadPoolExecutor(200) as pool:
        node = cluster.nodes[0]
        cluster.connect(16)
        for page in pool.map(node.json, ["/status/fleet"] * 16):
            assert (page["counts"]["online"], page["silent"]) == (16, [])

        rule = f"INPUT -p tcp --dport {ADMIN + 1}:{ADMIN + 9} -j DROP"
        run(f"iptables -w -A {rule}")
        queries = [pool.submit(node.admin, "/status/fleet") for _ in range(200)]
        wait_for("a refusal", lambda: any(query.done() for query in queries), 5, 0.05)
        assert node.is_ready()
        run(f"iptables -w -D {rule}")
        responses = [(status, json.loads(body)) for status, body in (query.result() for query in queries)]
        outcomes = {(status, body.get("error") or body["counts"]["online"]) for status, body in responses}
        assert outcomes == {(200, 16), (503, "too many questions under way")}


@pytest.mark.slow
def test_pages_and_events_move_the_same_bytes_in_a_larger_fleet(tmp_path):
    def costs(agents):
        with ScaleCluster(binary(), tmp_path / str(agents), 3) as cluster:
            node = cluster.nodes[0]
            cluster.connect(agents)
            cluster.quiesce()

            def connect():
                cluster.agents.add([agents])
                wait_for("the event", lambda: any(name == "agent_connected" for name, _ in events))

            pages = [lambda: node.json("/status/fleet?limit=50"), lambda: node.json("/status/agents?limit=50")]
            sizes = [cluster.cost(load).admin for load in (*pages, node.dashboard)]
            with node.events() as events:
                polling = cluster.watch(2)
                return [*sizes, cluster.cost(connect).above(polling).admin]

    # The margin covers probes between the nodes. The larger fleet has 200 kB of rows on each.
    small, large = costs(100), costs(1000)
    assert all(more < less + 10_000 for less, more in zip(small, large, strict=True)), (small, large)


@pytest.mark.slow
def test_offline_agents_are_not_gossiped_again_and_outlive_all_nodes(tmp_path):
    with ScaleCluster(binary(), tmp_path, 3) as cluster:
        cluster.connect(200)
        cluster.quiesce()
        idle = cluster.watch(10).per_second
        cluster.agents.drop(range(50, 200))
        for node in [*cluster.nodes, None]:
            wait_for("the causes", lambda: all(outages(one) == broken(range(50, 200)) for one in cluster.nodes), 30)
            if node:
                cluster.restart(node)
        cluster.settle(50)

        with cluster.agents.churn(range(50), range(50, 200), per_minute=50):
            assert cluster.watch(10).per_second.bytes < 2 * idle.bytes


@pytest.mark.long
@pytest.mark.builds
@pytest.mark.timeout(3600)
def test_an_upgrade_and_its_rollback_lose_no_request_and_keep_lists_and_events_right(tmp_path):
    def replay(events):
        agents, states = set(), {}
        for name, data in list(events):
            agents |= {agent["name"] for agent in data.get("agents", [])}
            if name.startswith("agent_"):
                (agents.add if name == "agent_connected" else agents.remove)(data["agent"]["name"])
            states |= {row["endpoint_id"]: row["state"] for row in data.get("endpoint_states", [])}
        return agents, states

    def replace(node, program, online):
        """Meanwhile, one more agent leaves."""
        one, two = (other for other in cluster.nodes if other is not node)
        with one.events() as first, two.events() as second:
            cluster.restart(node, program)
            cluster.settle(online + 1)
            cluster.agents.drop([online])
            cluster.settle(online)
            states = {endpoint(number): "online" if number < online else "offline" for number in range(30)}
            expected = set(map(subject, range(online))), states
            wait_for("the events", lambda: replay(first) == replay(second) == expected, 30)
        wait_for("the causes", lambda: all(outages(each) == broken(range(online, 30)) for each in cluster.nodes), 30)
        assert [listed(each) for each in cluster.nodes] == [fleet(online, 30)] * 3

    old = previous_release()
    with ScaleCluster(old, tmp_path, 3) as cluster:
        cluster.connect(30)
        with cluster.traffic(range(20)):
            for step, program in enumerate([binary()] * 3 + [old] * 3):
                replace(cluster.nodes[step % 3], program, 29 - step)
