# SPDX-License-Identifier: MIT
# Compares the CPU time of a request through two nodes with that of a request sent directly to the node with the tunnel.
# It counts all Piko processes, under the same load, in turn. The limit applies to one event loop; with more loops the
# result is only printed.

import statistics

import pytest

from harness.cost import microseconds
from harness.real import Nginx

from support.routing import knows

WHY = "the figure is one of plain text and open ports"
pytestmark = [pytest.mark.alone, pytest.mark.plain(WHY), pytest.mark.tokenless(WHY)]

BOUND = 1.6
ROUNDS = 5
SECONDS = 2
QUIET = "--proxy.access-log.disable"


def test_a_request_through_two_nodes_needs_little_more_cpu_than_through_one(piko, tmp_path, loops, capsys):
    (tmp_path / "service").mkdir()
    service = Nginx(tmp_path / "service")
    try:
        (service.www / "hello").write_text("Hello World!")
        front, home = piko.servers(2, [QUIET])
        agent = piko.agent("http", home, "web", service.addr, "--access-log.disable")
        processes = [front, home, agent]
        for node in (front, home):
            microseconds(processes, node.proxy, seconds=SECONDS)  # warm
        pairs = [
            tuple(microseconds(processes, node.proxy, seconds=SECONDS) for node in (home, front)) for _ in range(ROUNDS)
        ]
    finally:
        service.kill()
    ratio = statistics.median(two / one for one, two in pairs)
    with capsys.disabled():
        print(
            f"\none node, two nodes (us a request): {', '.join(f'{one:.1f} {two:.1f}' for one, two in pairs)}; "
            f"median ratio {ratio:.2f}"
        )
    if loops == 1:
        assert ratio <= BOUND, pairs
