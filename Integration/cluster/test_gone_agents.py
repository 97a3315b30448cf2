# SPDX-License-Identifier: MIT
# A TCP connection whose agent is gone for good ends. One whose agent only lost its connections to the nodes continues.

import threading
import time

import pytest
from harness.durations import timed
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.balancer import FakeBalancer
from peer.client import fetch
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


def kill(agent):
    agent.kill()
    agent.checked = True


def is_waiting(client, seconds):
    client.settimeout(seconds)
    try:
        client.fill()
    except TimeoutError:
        return True
    finally:
        client.settimeout(60)
    return False


SHARING = pytest.mark.parametrize(
    "flags", [[], pytest.param(["--connect.share"], marks=pytest.mark.slow)], ids=["alone", "shared"]
)


@SHARING
@timed(15)
def test_a_session_ends_when_the_direct_connection_of_its_agent_closes(piko, flags, limit):
    with Service(raw=True, handler=echo) as service:
        first, second = piko.servers(2)
        victim = piko.agent("tcp", second, "db", service.addr, *flags)
        with session(piko.forward(first, "db")) as client:
            kill(victim)
            start = time.monotonic()
            assert client.ends() == "reset"
            assert time.monotonic() - start < limit


@SHARING
@timed(10)
def test_behind_a_proxy_a_session_ends_when_a_successor_connects_to_any_node(piko, flags, limit):
    with Service(raw=True, handler=echo) as service:
        nodes = piko.servers(2)
        forward = piko.forward(nodes[0], "db")
        with FakeBalancer(nodes[0].upstream) as one, FakeBalancer(nodes[1].upstream) as other:
            urls = [f"{piko.scheme}://{balancer.addr}" for balancer in (one, other)]
            agent = piko.agent("tcp", urls[1], "db", service.addr, *flags)
            for old, new in ((1, 0), (0, 1)):
                eventually(lambda old=old: nodes[old].listeners("db") == 1)
                eventually(lambda: any(node["upstreams"] for node in nodes[0].nodes))
                with session(forward) as client:
                    kill(agent)
                    start = time.monotonic()
                    agent = piko.agent("tcp", urls[new], "db", service.addr, *flags)
                    assert client.ends() == "reset"
                    assert time.monotonic() - start < limit
            piko.stop()


@pytest.mark.slow
@pytest.mark.tokenless("it has tokens of its own")
def test_only_a_successor_with_the_same_subject_ends_a_session(piko):
    with Service(raw=True, handler=echo) as service:
        node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
        with FakeBalancer(node.upstream) as balancer:

            def start(subject):
                url, before = f"{piko.scheme}://{balancer.addr}", node.listeners("db")
                agent = piko.agent("tcp", url, "db", service.addr, "--connect.token", token(sub=subject))
                eventually(lambda: node.listeners("db") > before)
                return agent

            victim = start("till")
            with session(piko.forward(node, "db")) as client:
                start("scale")
                kill(victim)
                assert is_waiting(client, 8)
                start("till")
                assert client.ends() == "reset"
            piko.stop()


@pytest.mark.slow
@SHARING
def test_a_living_agent_keeps_its_sessions_beside_another_on_its_machine(piko, flags):
    with Service(raw=True, handler=echo) as service:
        node = piko.server()
        with FakeBalancer(node.upstream) as balancer:
            piko.agent("tcp", f"{piko.scheme}://{balancer.addr}", "db", service.addr, *flags)
            eventually(lambda: node.listeners("db") == 1)
            client = session(piko.forward(node, "db"))
            piko.agent("tcp", node, "db", service.addr)
        assert is_waiting(client, 8)
        with FakeBalancer(node.upstream, port=address(balancer.addr)[1]):
            with client:
                client.send(b"still here")
                assert client.read_exact(10) == b"still here"
            piko.stop()


@pytest.mark.tokenless("the agents are fakes")
def test_a_node_ignores_an_unasked_report_of_a_free_lock(piko):
    node, is_free = piko.server(), 2 << 24 | 1

    def hello(conn):
        conn.read_until(b"\r\n\r\n")
        conn.send(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

    def agent(lock):
        fields = {"User-Agent": "piko", "x-piko-listener": lock, "x-piko-resume": "1", "x-piko-lock": f"machine.{lock}"}
        return FakeAgent(node.upstream, "db", hello, raw=True, headers=list(fields.items()))

    with agent("1"):
        assert fetch(node.proxy, "db").status == 200
    eventually(lambda: not node.listeners("db"))
    with agent("1") as returned:
        returned.session.go_away(is_free)
        time.sleep(1)
        assert not returned.session.over
        with agent("2") as successor:
            successor.session.wait(lambda: successor.session.going_away == is_free)
            successor.session.go_away(is_free)
            returned.session.wait_over()


@pytest.mark.long
@pytest.mark.timeout(120)
def test_sessions_continue_after_the_load_balancer_was_away_for_15_seconds(piko):
    with Service(raw=True, handler=echo) as service:
        nodes = piko.servers(2)
        balancer = FakeBalancer(*(node.upstream for node in nodes))
        url = f"{piko.scheme}://{balancer.addr}"
        for _ in range(2):
            piko.agent("tcp", url, "db", service.addr)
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
