# SPDX-License-Identifier: MIT
# A node without stored state joins over a slow link, which stands for a large fleet or a busy machine.

from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.builds import previous_release
from harness.piko import binary
from harness.scale import ADMIN, GOSSIP, PROXY, ScaleCluster, request, run, wait_for
from harness.stand_ins import endpoint, sign

pytestmark = pytest.mark.namespaces

AGENTS = 600
CLIENT_SECRET = "the secret that signs the tokens of clients"


def get(node, caller, agent=0):
    headers = {"x-piko-endpoint": endpoint(agent), "x-piko-authorization": f"Bearer {sign(CLIENT_SECRET, caller)}"}
    return request(PROXY + node.number, "/", headers)[0]


BUILDS = [pytest.mark.long, pytest.mark.builds, pytest.mark.timeout(1800)]
PEERS = [
    pytest.param(binary, marks=pytest.mark.slow),
    pytest.param(previous_release, marks=BUILDS),
]


@pytest.mark.parametrize("peer", PEERS)
def test_a_node_knows_revocations_tenants_and_routes_before_it_serves(tmp_path, peer):
    with ScaleCluster(peer(), tmp_path, 1, ["--proxy.auth.hmac-secret-key", CLIENT_SECRET]) as cluster:
        cluster.connect(AGENTS)
        tenant = cluster.nodes[0].json("/tenants/acme", "PUT")["token"]
        cluster.nodes[0].json("/revoked/thief", "PUT")
        stolen = sign(cluster.agent_secret, "thief")
        operator = {"authorization": f"Bearer {sign(cluster.admin_secret, 'thief', scope='all')}"}
        run("ip link set lo mtu 1500")
        run("tc qdisc add dev lo root handle 1: htb")
        run("tc class add dev lo parent 1: classid 1:1 htb rate 300kbit")
        run(f"tc filter add dev lo parent 1: u32 match ip protocol 6 0xff match ip sport {GOSSIP} 0xffff flowid 1:1")

        node = cluster.start_node(binary())
        callers = [
            lambda: node.dial("loot", stolen),
            lambda: get(node, "thief"),
            lambda: request(ADMIN + node.number, "/tenants/loot", operator, "PUT")[0],
            lambda: node.dial("acme", tenant),
            lambda: get(node, "ann"),
        ]
        expected = [401, 401, 401, 101, 200]
        wait_for("the ports are open", lambda: node.admin("/health")[0] == 200, interval=0.02)
        with ThreadPoolExecutor(len(callers)) as pool:
            early = [pool.submit(call) for call in callers]
            cluster.admit(node)
            assert node.view()[1] >= AGENTS
            assert [call() for call in callers] == expected
        for response, status in zip(early, expected):
            assert response.result() in (status, 503)

        assert {get(node, "ann", agent) for agent in range(0, AGENTS, 30)} == {200}
        assert "no other node found" not in node.process.log
