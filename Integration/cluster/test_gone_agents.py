# SPDX-License-Identifier: MIT
# A TCP connection whose agent is gone for good ends. One whose agent only lost its connections to the nodes continues.

import signal
import threading
import time

import pytest
from harness.durations import timed
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.service import Service
from peer.wire import Ended, Wire, address, connect


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def session(forward):
    """An open session with a service that echoes."""
    wire = Wire(connect(forward.addr, 60))
    wire.send(b"begin")
    assert wire.read_exact(5) == b"begin"
    return wire


@pytest.mark.parametrize("power_cut", [False, True])
@timed(15)
def test_a_session_ends_when_its_agent_was_killed(piko, power_cut, limit):
    """Another agent of the endpoint does not help: it does not know the session. After a power cut, the nodes see that
    from the agent's next process."""
    with Service(raw=True, handler=echo) as service:
        first, second = piko.servers(2)
        victim = piko.agent("tcp", second, "db", service.addr)
        with session(piko.forward(first, "db")) as client:
            piko.agent("tcp", first, "db", service.addr)
            if power_cut:
                victim.signal(signal.SIGSTOP)
                piko.until(second, lambda: second.listeners("db") == 0)
                piko.agent("tcp", second, "db", service.addr)
            else:
                victim.kill()
            victim.checked = True
            start = time.monotonic()
            assert client.ends() == "reset"
            took = time.monotonic() - start
            if power_cut:
                victim.kill()
            print(f"ended after {took:.1f} s")
            assert took < limit


@pytest.mark.long
@pytest.mark.timeout(120)
def test_sessions_continue_after_the_load_balancer_was_away_for_15_seconds(piko):
    with Service(raw=True, handler=echo) as service:
        nodes = piko.servers(2)
        balancer = FakeBalancer(*(node.upstream for node in nodes))
        url = f"{piko.scheme}://{balancer.addr}"
        for _ in range(2):
            piko.agent("tcp", url, "db", service.addr)
        # A node that loses its only agent assumes that the agent was killed.
        eventually(lambda: all(node.listeners("db") == 2 for node in nodes), 60)
        # The forwards reach the nodes, and ask them for the agents all the time.
        forwards = [piko.forward(node, "db") for node in nodes]
        clients = [session(forwards[number % 2]) for number in range(20)]
        with balancer:
            pass
        eventually(lambda: all(node.listeners("db") == 0 for node in nodes))
        time.sleep(15)
        ended = []

        def talk(client):
            try:
                client.send(b"still here")
                assert client.read_exact(10) == b"still here"
            except (Ended, OSError) as error:
                ended.append(repr(error))

        with FakeBalancer(*(node.upstream for node in nodes), port=address(balancer.addr)[1]):
            threads = [threading.Thread(target=talk, args=(client,)) for client in clients]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join(60)
            assert not ended, f"{len(ended)} of 20 ended: {ended[0]}"
            for client in clients:
                client.close()
            piko.stop()
