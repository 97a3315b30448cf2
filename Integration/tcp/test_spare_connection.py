# SPDX-License-Identifier: MIT
# A forward keeps a connection to its server ready for the next client. It grants nothing, and may be dead when used.

import concurrent.futures
import contextlib
import signal
import time

import pytest
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def query(forward):
    try:
        with Wire(connect(forward.addr, 60)) as client:
            client.send(b"?")
            return client.read_some()
    except ConnectionResetError:
        return b""


class Laptop:
    """A forward behind a relay. `spare()` waits until the node has answered the request of another spare."""

    def __init__(self, piko, node, link, *flags):
        self.node, self.spares = node, 1
        self.forward = piko.forward(f"http://{link.addr}", "db", "--grace-period", "1s", *flags)
        self.answered()

    def answered(self):
        def probes():
            return sum(line.get("request", {}).get("status") == 426 for line in self.node.lines())

        eventually(lambda: probes() >= self.spares)

    def spare(self):
        self.spares += 1
        self.answered()
        # No log line or metric shows that the answer has crossed the relay.
        time.sleep(1)


@pytest.fixture
def database(piko):
    with Service(echo, raw=True) as service:

        def start(*flags):
            node = piko.server("--grace-period", "1s", *flags)
            piko.agent("tcp", node, "db", service.addr, "--grace-period", "1s")
            return node

        yield start


def test_the_next_client_needs_no_new_connection(piko, database):
    node = database()
    with Link(node.proxy) as link:
        laptop = Laptop(piko, node, link)
        assert query(laptop.forward) == b"?"
        laptop.spare()
        link.refuse()
        assert query(laptop.forward) == b"?"


@pytest.mark.parametrize("fate", ["drop", "forget"], ids=["closed", "vanished"])
def test_a_dead_spare_is_replaced(piko, database, fate):
    node = database()
    with Link(node.proxy) as link:
        laptop = Laptop(piko, node, link)
        assert query(laptop.forward) == b"?"
        laptop.spare()
        getattr(link, fate)()
        assert query(laptop.forward) == b"?"


@pytest.mark.plain("the relay does not speak TLS")
def test_a_408_on_the_idle_spare_is_not_taken_for_the_response(piko, database):
    node = database()
    with Link(node.proxy) as link:
        laptop = Laptop(piko, node, link)
        assert query(laptop.forward) == b"?"
        laptop.spare()
        for conn in list(link.live):
            with contextlib.suppress(OSError):
                conn.send(b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n")
        assert query(laptop.forward) == b"?"


@pytest.mark.alone
def test_a_slow_agent_gets_one_connection_for_each_client(piko):
    node, accepted = piko.server("--grace-period", "1s"), []

    def count(conn):
        accepted.append(conn)
        echo(conn)

    with Service(count, raw=True) as service, Link(node.proxy) as link, concurrent.futures.ThreadPoolExecutor() as pool:
        agent = piko.agent("tcp", node, "db", service.addr, "--grace-period", "1s")
        laptop = Laptop(piko, node, link)
        assert query(laptop.forward) == b"?"
        time.sleep(1)
        agent.signal(signal.SIGSTOP)
        second = pool.submit(query, laptop.forward)
        time.sleep(1.5)
        agent.signal(signal.SIGCONT)
        assert second.result() == b"?" and len(accepted) == 2


@pytest.mark.usefixtures("own_tokens")
def test_the_token_is_checked_when_the_spare_is_used(piko, database, tmp_path):
    node, file = database("--proxy.auth.hmac-secret-key", SECRET), tmp_path / "token"
    file.write_text(token({"sub": "ann"}))
    with Link(node.proxy) as link:
        laptop = Laptop(piko, node, link, "--connect.token-file", str(file))
        assert query(laptop.forward) == b"?"
        laptop.spare()
        link.refuse()
        file.write_text(token({"sub": "ann", "exp": 1}))
        assert query(laptop.forward) == b""
        laptop.forward.wait_line(lambda line: "expired token" in line.get("error", ""))
