# SPDX-License-Identifier: MIT
# A listener's `compress`: what crosses the agent's link, what the logs count, and peers that do not compress.

import concurrent.futures
import itertools
import random

import pytest
from harness import builds
from harness.piko import binary
from harness.tokens import SECRET, token
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the link is a plain relay"),
]
ROWS = b"".join(b"%d\tcustomer-%d\tpaid\t2026-11-30\n" % (number, number * 7919 % 900) for number in range(60_000))
MIXED = ROWS + bytes(3_000_000) + random.Random(1).randbytes(500_000) + ROWS


def mirror(conn):
    while data := conn.read_some():
        conn.send(data)


@pytest.fixture
def database():
    with Service(mirror, raw=True, record=False) as service:
        yield service


def start_node(piko):
    return piko.server("--proxy.auth.hmac-secret-key", SECRET, "--log.level", "debug")


def start_forward(piko, node, *flags):
    return piko.forward(node, "db", "--connect.token", token({"sub": "ann"}), *flags)


def exchange(forward, data, fault=lambda: None):
    """Sends the data after a login, and reads it back in four parts, with the fault before each."""
    with concurrent.futures.ThreadPoolExecutor() as pool, Wire(connect(forward.addr, 30), keep=False) as session:
        session.send(b"login")
        assert session.read_exact(5) == b"login"
        sending = pool.submit(session.send, data)
        size = len(data) // 4 + 1
        for part in (data[start : start + size] for start in range(0, len(data), size)):
            fault()
            is_intact = session.read_exact(len(part)) == part
            assert is_intact
        sending.result()
        session.shut()
        assert session.read_to_end() == b""
    return len(data) + 5


def ended(agent):
    return agent.wait_line(lambda line: line["msg"] == "session ended")


@pytest.mark.parametrize("kind", ["tcp", "network"])
def test_both_directions_shrink_and_the_audit_log_counts_plain_bytes(piko, database, kind):
    node = start_node(piko)
    agent = piko.agent(kind, node, "db", database.addr, "--compress")
    count = exchange(start_forward(piko, node, *["--to", database.addr] * (kind == "network")), ROWS)

    line = ended(agent)
    assert line["sent"] == line["received"] == count
    assert 0 < line["compressed_sent"] < count / 3 and 0 < line["compressed_received"] < count / 3
    node.wait_line(lambda relayed: line["compressed_sent"] / 2 < relayed.get("sent", 0) < count / 3)


@pytest.mark.parametrize("flags", [((), ()), (["--compress"], ["--connect.resume", "0"])], ids=["default", "no resumption"])
def test_nothing_is_compressed_by_default_or_without_resumption(piko, database, flags):
    node = start_node(piko)
    agent = piko.agent("tcp", node, "db", database.addr, *flags[0])
    count = exchange(start_forward(piko, node, *flags[1]), ROWS)
    assert ended(agent)["sent"] == count and "compressed_sent" not in ended(agent)


RELEASED = [roles for count in (1, 2) for roles in itertools.combinations(("agent", "server", "forward"), count)]
BUILDS = [pytest.mark.long, pytest.mark.builds, pytest.mark.timeout(1800)]


@pytest.mark.parametrize("released", [(), *(pytest.param(roles, marks=BUILDS) for roles in RELEASED)], ids="+".join)
def test_every_byte_arrives_although_the_path_breaks(piko, database, monkeypatch, released):
    for role in released:
        monkeypatch.setenv(f"PIKO_{role.upper()}_BIN", builds.previous_release())
    node = start_node(piko)
    agent = piko.agent("tcp", node, "db", database.addr, "--compress")
    with Link(node.proxy) as link:
        forward = start_forward(piko, f"http://{link.addr}")
        count = exchange(forward, MIXED, fault=link.drop)
        line = ended(agent)
        forward.stop()

    assert [process.command[0] for process in (agent, node, forward)].count(str(binary())) == 3 - len(released)
    assert line["sent"] == line["received"] == count
    assert line["compressed_sent"] < count


def test_other_protocols_refuse_the_key(piko, tmp_path):
    config = tmp_path / "agent.yaml"
    config.write_text("listeners: [{endpoint_id: web, addr: '3000', compress: true}]")
    done = piko.run("agent", "start", "--config.path", config, "--config.check")
    assert done.child.returncode == 1 and "listeners[0].compress: expected false: only tcp and network" in done.log
