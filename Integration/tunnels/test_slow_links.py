# SPDX-License-Identifier: MIT
# Slow is not dead: a link that stalls or has a long queue costs time, and fails no request.

import concurrent.futures
import os
import time

import pytest
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.link import Link
from peer.service import Service, echo
from peer.yamux import ACK, PING, SYN

pytestmark = pytest.mark.plain("the relay does not speak TLS")
FLAGS = ["--cluster.gossip.keys", "a5" * 32, "--grace-period", "1s", "--proxy.queue-timeout", "1m"]
# A node pings before it uses a tunnel that was quiet for 2.9 s.
QUIET = 3.2


def silences(node):
    return sum(line["msg"] == "upstream silent" for line in node.lines())


@pytest.mark.parametrize("rounds", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_requests_wait_for_an_idle_tunnel_whose_link_stalls(piko, rounds):
    node, other = piko.servers(2, FLAGS)
    with Service(echo) as service, Link(node.upstream) as link, concurrent.futures.ThreadPoolExecutor(8) as clients:
        for kind, endpoint in (("http", "web"), ("tcp", "db")):
            flags = "--grace-period", "1s", "--connect.lost-timeout", "1m"  # a ping every 7 s would end the idle time
            piko.agent(kind, f"http://{link.addr}", endpoint, service.addr, *flags)
        piko.until(other, lambda: any(peer["upstreams"] == 2 for peer in other.nodes))
        forward = piko.forward(node, "db", "--grace-period", "1s")
        requests = [
            (entry.proxy, method, body)
            for entry in (node, other)
            for method, body in (("GET", None), ("POST", b"buffered"), ("POST", [b"stre", b"amed"]))
        ] + [(forward.addr, "POST", b"over tcp")]
        for _ in range(rounds):
            time.sleep(QUIET)
            before = silences(node)
            with link.stalled():
                responses = [clients.submit(fetch, at, "web", "/", verb, (), body, 60) for at, verb, body in requests]
                eventually(lambda before=before: silences(node) >= before + 2)
            got = [(response.result().status, response.result().body) for response in responses]
            assert got == [(200, body) for body in (b"", b"buffered", b"streamed") * 2 + (b"over tcp",)]


def test_a_streamed_body_takes_another_tunnel_if_the_idle_one_is_dead(piko):
    node = piko.server(*FLAGS)
    with Service(echo) as service, Link(node.upstream) as link, concurrent.futures.ThreadPoolExecutor(4) as clients:
        for url in (f"http://{link.addr}", node.upstream_url):
            piko.agent("http", url, "web", service.addr, "--grace-period", "1s")
        piko.until(node, lambda: node.listeners("web") == 2)
        time.sleep(QUIET)
        with link.stalled():
            responses = [clients.submit(fetch, node.proxy, "web", "/", "POST", (), [b"body"], 60) for _ in range(4)]
            assert [response.result().body for response in responses] == [b"body"] * 4
        assert silences(node) == 1


@pytest.mark.slow
def test_an_agent_of_piko_0_9_that_answers_pings_late_keeps_its_tunnel(piko):
    node = piko.server(*FLAGS)
    with FakeAgent(node.upstream, "web", echo) as agent:
        session = agent.session
        session.deaf = True

        def pings():
            return [frame.length for frame in session.frames if frame.type == PING and frame.flags & SYN]

        for count in range(4):
            eventually(lambda count=count: len(pings()) > count)
            time.sleep(2.5)
            session.send_frame(PING, ACK, 0, pings()[count])
        session.deaf = False
        assert fetch(node.proxy, "web", "/", "POST", body=b"still there").body == b"still there"
        assert silences(node) == 2


@pytest.mark.alone
def test_an_upload_through_an_ingress_to_128_kbit_per_second_is_no_silence(piko):
    node, data = piko.server(*FLAGS), os.urandom(250_000)

    def count(conn, head):
        conn.reply(body=b"whole" if conn.read_body(head).body == data else b"damaged")

    with Service(count) as service, Link(node.upstream, 16_000, receive_buffer=1 << 20) as ingress:
        piko.agent("http", f"http://{ingress.addr}", "web", service.addr)
        piko.until(node, lambda: node.listeners("web"))
        assert fetch(node.proxy, "web", "/", "POST", body=data, timeout=60).body == b"whole"
        assert silences(node) == 0
