# SPDX-License-Identifier: MIT
# Costs grow like the fleet: ten times the endpoints take at most twelve times the CPU and the gossip traffic.

import concurrent.futures
import json
import time

import pytest
from harness.process import PikoProcess
from harness.usage import cpu, eventually

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(1200)]

COMMANDS = [
    "", "agents", "agents --all", "problems", "upstream endpoints", "cluster nodes", "cluster node local",
    "gossip nodes", "gossip node home",
]
PAGES = ["/status/fleet?limit=20&sort=-traffic", "/status/overview?limit=51"]
LISTENERS_PER_AGENT = 10_000  # the limit of a file


def endpoints(node):
    return sum(peer["endpoints"] for peer in node.nodes)


def traffic(nodes):
    return sum(node.metric(f"piko_gossip_{kind}_bytes_outbound_total") for node in nodes for kind in ("stream", "packet"))


def is_quiet(nodes):
    before = traffic(nodes)
    time.sleep(2)
    return traffic(nodes) - before < 50_000


def cost(piko, names):
    """The CPU seconds and gossip bytes of three nodes while the endpoints come, are listed, and leave, and the gossip
    bytes of the last phase."""
    flags = ["--cluster.gossip.keys", "a5" * 32]
    nodes = [piko.server(*flags, "--cluster.node-id", "home")]
    nodes += [piko.server(*flags, "--cluster.join", nodes[0].gossip) for _ in range(2)]
    connect = ["--connect.url", nodes[0].upstream_url, "--connect.share", "--connect.tunnels", "1", *piko.dialling]
    agents = []
    for first in range(0, len(names), LISTENERS_PER_AGENT):
        listeners = [{"endpoint_id": name, "addr": "127.0.0.1:1"} for name in names[first : first + LISTENERS_PER_AGENT]]
        path = piko.directory / f"{len(names)}-{first}.yaml"
        path.write_text(json.dumps({"listeners": listeners}))
        agents.append(piko.start(PikoProcess, "agent", piko.looped("agent", "start", "--config.path", path, *connect)))
    eventually(lambda: all(endpoints(node) == len(names) for node in nodes), 400)
    for words in COMMANDS:
        command = ["server", "status", *words.split(), "--server.url", nodes[0].admin_url, *piko.asking]
        done = piko.run(*command, timeout=200)
        assert done.child.returncode == 0, done.log
        assert not words.startswith("agents") or len(done.out.splitlines()) == len(names) + 1
    assert [nodes[1].ask(page).status for page in PAGES] == [200, 200]
    with concurrent.futures.ThreadPoolExecutor() as operator:
        listing, probes = operator.submit(nodes[0].ask, "/status/agents"), 0
        while not listing.done():
            probes += nodes[0].ready
        # A short list ends after a few probes on a busy machine.
        assert probes > 10 or len(names) < 5000, "health checks do not wait for a list"
    before = traffic(nodes)
    for agent in agents:
        agent.kill()
        agent.checked = True
    eventually(lambda: not any(endpoints(node) for node in nodes), 400)
    # Departures are paced. A count that ended before the last one would depend on the speed of the machine.
    eventually(lambda: is_quiet(nodes), 400)
    figures = sum(cpu(node.pid) for node in nodes), traffic(nodes), traffic(nodes) - before
    for node in nodes:
        node.stop()
    return figures


@pytest.mark.parametrize(("pattern", "count"), [("shop-{}", 5000), ("shop/route-{}", 500)], ids=["endpoints", "routes"])
def test_ten_times_the_endpoints_cost_at_most_twelve_times_as_much(piko, pattern, count):
    small, large = (cost(piko, [pattern.format(number) for number in range(size)]) for size in (count, 10 * count))
    print(f"CPU seconds and gossip bytes: {small} and {large}")
    assert all(more <= 12 * less for less, more in zip(small, large, strict=True))
