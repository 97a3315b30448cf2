# SPDX-License-Identifier: MIT
# Services that send more than their response, at once or a moment later. The next client never gets it as its own.

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.usage import eventually
from peer.client import Client
from peer.service import Service


def twice(delay):
    def handler(conn, head):
        # The agent waits 20 ms for a second response. On a busy machine, an ordinary thread may wake later.
        with contextlib.suppress(AttributeError, PermissionError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        conn.reply(200, head.target)
        time.sleep(delay)
        conn.reply(200, b"second " + head.target)

    return handler


@pytest.mark.parametrize("delay", [0, 0.002])
def test_a_second_response_never_reaches_the_next_client(piko, delay):
    with Service(twice(delay)) as service:
        node = piko.server()
        agent = piko.agent("http", node, "web", service.addr)

        def ask(number):
            with Client(node.proxy) as client:
                targets = [f"/{number}-{count}" for count in range(50)]
                return [client.request("web", target).response().body.decode() == target for target in targets]

        assert ask(0) == [True] * 50
        with ThreadPoolExecutor(4) as pool:
            assert all(all(answers) for answers in pool.map(ask, range(4)))
        assert sum(line["msg"] == "service sends more than its response" for line in agent.lines()) >= 1


def test_the_goodbye_of_an_idle_connection_is_no_answer(piko):
    """The 408 and the next request cross on their way."""

    def handler(conn, head):
        if hasattr(conn, "used"):
            conn.reply(408, b"too late", [("Connection", "close")])
            return conn.close()
        conn.used = True
        return conn.reply(200, head.target)

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            for number in range(10):
                assert client.request("web", f"/{number}").response().body == b"/%d" % number


def test_a_service_that_says_goodbye_keeps_its_connections(piko):
    """Some load balancers send a 408 before they close an idle connection."""

    with Service() as service:
        node = piko.server()
        agent = piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            for _ in range(3):
                assert client.request("web").response().status == 200
                time.sleep(0.05)
                for conn in list(service.live):
                    conn.send(b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                    conn.close()
                eventually(lambda: not service.live)
                time.sleep(0.05)
            before = service.count
            for _ in range(20):
                assert client.request("web").response().status == 200
            assert service.count - before <= 2
        assert "sends more" not in agent.log
