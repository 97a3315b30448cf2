# SPDX-License-Identifier: MIT
# What agents and forwards cost while they have nothing to do: the memory after a burst, and their wake-ups.

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.customer import Customer
from harness.usage import allocated, eventually, wakeups
from peer.service import Service
from peer.wire import connect
from support.tls import piko, secure, url  # noqa: F401

# Alone, because a status command of another test wakes every agent and forward on the machine.
pytestmark = [pytest.mark.alone, pytest.mark.linux("it reads /proc")]
SIZE = 4 << 20


def test_the_memory_of_a_burst_is_returned(piko):  # noqa: F811
    def download(client):
        with client, client.makefile("rb") as reader:
            return len(reader.read())

    with Service(lambda conn: conn.send(bytes(SIZE)), raw=True) as service, contextlib.ExitStack() as stack:
        node = piko.server()
        ends = [piko.agent("tcp", node, "db", service.addr), piko.forward(node, "db")]
        assert download(connect(ends[1].addr)) == SIZE
        start = sum(allocated(end.pid) for end in ends)

        def growth():
            return sum(allocated(end.pid) for end in ends) - start

        clients = [stack.enter_context(connect(ends[1].addr, 60)) for _ in range(40)]
        eventually(lambda: growth() > 16 << 20, what="full buffers")
        with ThreadPoolExecutor(len(clients)) as threads:
            assert set(threads.map(download, clients)) == {SIZE}
        eventually(lambda: growth() < 4 << 20, what="the return of the memory")


def test_an_idle_forward_rarely_wakes_but_reads_a_changed_file(piko, authority, service, tmp_path):  # noqa: F811
    node, roots = secure(piko, authority, ["proxy"]), tmp_path / "roots.pem"
    piko.agent("tcp", node, "db", service.addr)
    with open(authority.roots) as file:
        roots.write_text(file.read())
    forward = piko.forward(url(node, "proxy"), "db", "--connect.tls.root-cas", roots)
    time.sleep(9)  # the probe counts as activity
    before = wakeups(forward.pid)
    time.sleep(12)
    assert wakeups(forward.pid) - before <= 4

    roots.touch()
    forward.wait_line(lambda line: line["msg"] == "certificates read again")


@pytest.mark.plain("the agent has only the settings of its file")
@pytest.mark.tokenless("the agent has only the settings of its file")
def test_an_idle_agent_rarely_wakes_but_follows_its_switch_file_at_once(piko, service, tmp_path_factory):  # noqa: F811
    node = piko.server()
    customer = Customer(piko, node.upstream_url, [])
    # A deployment links to the folder of its current release.
    current = tmp_path_factory.mktemp("releases") / "current"
    current.symlink_to(tmp_path_factory.mktemp("first"))
    customer.file = current / "agent.yaml"
    customer.write([{"endpoint_id": "web", "addr": service.addr}])
    customer.start(node)
    time.sleep(9)
    before = wakeups(customer.agent.pid)
    time.sleep(12)
    assert wakeups(customer.agent.pid) - before <= 4

    (current / "agent.yaml.switch").write_text("piko-switch 1\nweb disabled\n")
    eventually(lambda: customer.lines("listener disabled"), 3)

    current.unlink()
    current.symlink_to(tmp_path_factory.mktemp("second"))
    customer.write(customer.listeners)
    assert "applied by process" in customer.set("enable", "web", "--config.path", customer.file)
