# SPDX-License-Identifier: MIT
# After a warning about a lasting state, the log also has the end of that state.

import pytest
from harness.ports import free_port
from harness.usage import eventually
from peer.client import Client, fetch
from peer.link import Link
from peer.service import Service

UPGRADE = [("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Version", "13"),
           ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA==")]


def messages(process, *wanted):
    return [line["msg"] for line in process.lines() if line["msg"] in wanted]


@pytest.mark.slow
@pytest.mark.plain("the relay has no certificate")
def test_an_agent_logs_that_its_silent_tunnel_serves_again(piko, service):
    lost, resumed = "not connected to server", "connected to server again"
    node = piko.server()
    with Link(node.upstream) as link:
        agent = piko.agent("http", f"http://{link.addr}", "web", service.addr, "--connect.tunnels", "1")
        eventually(lambda: node.listeners("web"))
        assert messages(agent, lost, resumed) == []

        # A new tunnel can be faster than the resumption.
        for _ in range(4):
            link.forget()
            eventually(lambda: fetch(node.proxy, "web", timeout=60).status == 200)
            eventually(lambda: messages(agent, lost, resumed, "connected to server")[-1] != lost)


@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_an_agent_logs_once_that_its_service_is_back(piko, kind):
    down, up = "service not reached", "service reached again"
    node, port = piko.server("--proxy.queue-timeout", "0s"), free_port()
    agent = piko.agent(kind, node, "web", f"127.0.0.1:{port}")
    assert fetch(node.proxy, "web").status >= 500
    agent.wait_line(lambda line: line["msg"] == down)
    with Service(port=port):
        agent.wait_line(lambda line: line["msg"] == up)
        for _ in range(2):
            eventually(lambda: fetch(node.proxy, "web").status == 200)
        assert messages(agent, up) == messages(agent, down, up)[-1:] == [up]


@pytest.mark.plain("the client speaks plain HTTP")
@pytest.mark.tokenless("the client has no token")
def test_a_client_that_leaves_at_once_is_no_fault_of_the_service(piko, service):
    node = piko.server()
    agent = piko.agent("tcp", node, "db", f"localhost:{service.port}")
    for _ in range(50):
        with Client(node.proxy) as client:
            client.request("db", "/_piko/v1/tcp/db", headers=UPGRADE)
    agent.wait_line(lambda line: line["msg"] == "session ended")
    agent.stop()
    assert messages(agent, "service not reached") == []


def test_a_forward_logs_once_that_its_endpoint_is_back(piko, service):
    down, up = "endpoint not reached", "endpoint reached again"
    node = piko.server()
    forward = piko.forward(node, "db")
    forward.wait_line(lambda line: line["msg"] == down)
    piko.agent("tcp", node, "db", service.addr)
    with Client(forward.addr) as first, Client(forward.addr) as second:
        assert [client.request("db").response().status for client in (first, second)] == [200, 200]
        forward.wait_line(lambda line: line["msg"] == up)
    assert messages(forward, up) == messages(forward, down, up)[-1:] == [up]
