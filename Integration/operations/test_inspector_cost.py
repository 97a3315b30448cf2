# SPDX-License-Identifier: MIT
# What the inspector costs under load, with its page open: an agent with it is compared to one without, in turn. The
# strict limit is for one loop on a quiet machine and applies with --long.

import statistics
import threading

import pytest
from harness.cost import microseconds, rate
from harness.ports import free_port
from harness.usage import allocated
from support.inspector import Inspector

pytestmark = [pytest.mark.alone, pytest.mark.plain("the figure is that of the inspector, not of TLS")]
BOUND, BUSY_BOUND = 1.05, 1.3
THROUGHPUT = 0.95
ROUNDS, LONG_ROUNDS = 9, 31
# The rate changes by a quarter within seconds, so only many short rounds show a difference of 5 %.
LOAD_ROUNDS = 90
MEBI = 1 << 20
# 5,000 requests of this size take 9 MiB.
MEMORY = 12 * MEBI


@pytest.fixture
def chains(piko, files):
    """A server and its agent, without an inspector and with one whose page is open."""
    both = []
    for flags in ([], ["--inspect.enabled", "--inspect.bind-addr", f"127.0.0.1:{free_port()}"]):
        node = piko.server("--proxy.access-log.disable")
        agent = piko.agent("http", node, "web", files.addr, "--access-log.disable", *flags)
        both.append((node, agent))
        microseconds([node, agent], node.proxy)  # warm up
    inspector, ended = Inspector(both[1][1]), threading.Event()

    def look():
        since = 0
        while not ended.is_set():
            since = inspector.get(f"/requests?since={since}")["changes"]

    page = threading.Thread(target=look)
    page.start()
    yield both
    ended.set()
    microseconds(both[1], both[1][0].proxy)  # news for the page, which ends then
    page.join()


@pytest.mark.timeout(200)
def test_requests_cost_next_to_nothing_more_with_the_inspector_open(chains, capsys, pytestconfig):
    (plain, plain_agent), (node, agent) = chains
    before = allocated(agent.pid)
    rounds = LONG_ROUNDS if pytestconfig.getoption("long") else ROUNDS
    pairs = [
        (microseconds([plain, plain_agent], plain.proxy), microseconds([node, agent], node.proxy))
        for _ in range(rounds)
    ]
    ratio = statistics.median(with_ / without for without, with_ in pairs)
    with capsys.disabled():
        shown = ", ".join(f"{one:.1f} {two:.1f}" for one, two in pairs)
        print(f"\nwithout, with the inspector (us a request): {shown}; median ratio {ratio:.3f}")
    assert allocated(agent.pid) - before < MEMORY
    assert ratio <= (BOUND if pytestconfig.getoption("long") else BUSY_BOUND), pairs


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_full_load_loses_at_most_5_percent_of_its_requests_with_the_inspector_open(chains, capsys):
    (plain, _), (node, agent) = chains
    pairs, memory = [], []
    for _ in range(LOAD_ROUNDS):
        pairs.append((rate(plain.proxy, 1), rate(node.proxy, 1)))
        memory.append(allocated(agent.pid) / MEBI)
    without, with_ = (statistics.mean(column) for column in zip(*pairs, strict=True))
    ratio = with_ / without
    with capsys.disabled():
        print(f"\n{without:.0f} requests a second without, {with_:.0f} with the inspector; ratio {ratio:.3f}")
        print(f"memory of the agent: {', '.join(f'{one:.1f}' for one in memory[4::5])} MiB")
    assert memory[-1] - memory[LOAD_ROUNDS // 3] < 1, memory
    assert ratio >= THROUGHPUT, pairs
