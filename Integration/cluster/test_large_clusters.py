# SPDX-License-Identifier: MIT
# The largest fleet and the largest cluster that are tested. PIKO_SCALE_AGENTS and PIKO_SCALE_NODES change their sizes.
# With `pytest -s`, they print the figures of the sizing page.

import contextlib
import math
import os
import random
import statistics
import time

import pytest
from harness.piko import binary
from harness.scale import ScaleCluster, wait_for
from harness.stand_ins import endpoint, sign, subject

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.namespaces, pytest.mark.timeout(3600)]

# With 20,000 open files, a node accepts about 13,900 tunnels. The fleet must fit while one node is down.
TUNNELS_PER_NODE = 13000


@contextlib.contextmanager
def step(name):
    start = time.monotonic()
    yield
    print(f"{name}: {time.monotonic() - start:.1f} s", flush=True)


def print_usage(state, cluster, seconds=10):
    rate, nodes = cluster.watch(seconds).per_second, cluster.nodes
    print(
        f"{state}, each of {len(nodes)} nodes: {rate.cpu / len(nodes) * 1000:.1f} millicores,",
        f"{rate.bytes / len(nodes) / 1000:.1f} kB/s to peers,",
        f"{statistics.median(node.memory_mib() for node in nodes):.0f} MiB of memory",
        f"(peak {max(node.peak_memory_mib() for node in nodes):.0f}), {nodes[0].disk_mib():.0f} MiB of disk",
        flush=True,
    )


def test_a_large_fleet_loses_no_request_while_nodes_join_die_and_restart(tmp_path):
    agents = int(os.environ.get("PIKO_SCALE_AGENTS", "50000"))
    with ScaleCluster(binary(), tmp_path, max(3, math.ceil(2 * agents / TUNNELS_PER_NODE) + 1)) as cluster:
        with step(f"{agents} agents connect"):
            cluster.connect(agents)
        with step("their rows are replicated and saved"):
            cluster.quiesce()
        print_usage("idle", cluster)
        cluster.nodes[0].json("/revoked/thief", "PUT")

        with step("a node joins"), cluster.traffic(range(agents)):
            joined = cluster.start_node()
            cluster.admit(joined)
            assert joined.dial("loot", sign(cluster.agent_secret, "thief")) in (401, 403)
            assert all(map(joined.serves, random.sample(range(agents), 100)))

        # A node's own clients die with it, so they use the other nodes.
        victim = cluster.nodes[1]
        cluster.withdraw(victim)
        with step("a node is killed"), cluster.traffic(range(agents)):
            victim.process.kill()
            cluster.settle(agents)

        with step("rolling restart"), cluster.traffic(range(agents)):
            for node in cluster.nodes:
                with step(f"{node.id} restarts"):
                    cluster.restart(node)
            cluster.settle(agents)
        print_usage("afterwards", cluster)


def test_many_nodes_serve_and_list_a_fleet_with_churn(tmp_path):
    with ScaleCluster(binary(), tmp_path, int(os.environ.get("PIKO_SCALE_NODES", "30"))) as cluster:
        cluster.connect(300)
        cluster.quiesce()
        print_usage("idle", cluster)

        cluster.agents.drop(range(200, 300))
        cluster.settle(200)
        with cluster.agents.churn(range(100, 200), range(200, 300), per_minute=50) as offline:
            with cluster.traffic(range(100)):
                with step("all nodes serve a new endpoint"):
                    cluster.agents.add([300])
                    wait_for(endpoint(300), lambda: all(node.serves(300) for node in cluster.nodes), timeout=30)
                time.sleep(20)
                assert not any(page.get("silent") for page in cluster.nodes[0].dashboard())
            print_usage("churn", cluster, seconds=20)

        cluster.settle(201, timeout=30)
        expected = {subject(number): number not in offline for number in range(301)}
        for node in cluster.nodes:
            rows = node.json("/status/fleet?limit=500")["agents"]
            assert {row["name"]: row["online"] for row in rows} == expected, node.id
