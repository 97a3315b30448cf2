# SPDX-License-Identifier: MIT
# What agents and forwards say at their start if something is set up wrongly: the other side's port, no agent, no
# server, no token.

import pytest
from harness.ports import free_port
from harness.tokens import SECRET
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service


def said(process, message, *words):
    line = process.wait_line(lambda line: line["msg"] == message)
    text = f"{line['error']}; {line.get('hint')}"
    assert all(word in text for word in words), text


@pytest.mark.tokenless("the processes have no tokens")
@pytest.mark.parametrize("flags", [(), ("--proxy.auth.hmac-secret-key", SECRET)], ids=["open", "tokens"])
def test_an_agent_is_told_that_it_dials_the_port_for_clients(piko, flags):
    """By a host name too, whose first label could be an endpoint."""
    node = piko.server(*flags)
    port = node.proxy.rpartition(":")[2]
    for host in ("127.0.0.1", "piko.localhost"):
        agent = piko.agent("http", f"{node.scheme}://{host}:{port}", "web", "3000")
        said(agent, "not connected to server", "this port is for clients, not for agents", "by default 8001")


@pytest.mark.tokenless("the processes have no tokens")
@pytest.mark.parametrize("flags", [(), ("--upstream.auth.hmac-secret-key", SECRET)], ids=["open", "tokens"])
def test_a_forward_is_told_that_it_dials_the_port_for_agents(piko, flags):
    forward = piko.forward(piko.server(*flags).upstream_url, "db")
    said(forward, "server not reached", "this port is for agents, not for clients", "by default 8000")


def test_a_forward_says_at_its_start_that_nobody_serves_its_endpoint(piko, service):
    node = piko.server()
    said(piko.forward(node, "db"), "endpoint not reached", "no available upstreams", "start an agent")
    piko.agent("http", node, "web", service.addr)
    said(piko.forward(node, "web"), "endpoint not reached", "endpoint serves HTTP, not TCP")


def test_a_forward_says_at_its_start_that_the_server_is_missing(piko):
    forward = piko.forward(f"http://127.0.0.1:{free_port()}", "db")
    said(forward, "server not reached", "connection refused", "start the server")


@pytest.mark.parametrize("nodes", [1, 2])
def test_the_question_of_a_forward_does_not_reach_the_service(piko, nodes):
    connections = []
    with Service(raw=True, handler=lambda conn: connections.append(conn)) as service:
        node = other = piko.server()
        if nodes == 2:
            other = piko.server("--cluster.join", node.gossip)
        piko.agent("tcp", node, "db", service.addr)
        question = 'piko_proxy_requests_total{status="426",method="GET"}'
        before = other.metric(question)
        forward = piko.forward(other, "db", wait=False)
        eventually(lambda: other.metric(question) > before, what=other.ask("/metrics").body.decode())
        assert not connections and "not reached" not in forward.log


def test_a_terminal_says_once_that_the_service_is_missing(piko):
    """The lines of the requests say it, too."""
    node = piko.server()
    agent = piko.agent("http", node, "web", free_port(), "--log.format", "text")
    for _ in range(3):
        assert fetch(node.proxy, "web").status == 502
    eventually(lambda: agent.log.count("the service refused the connection") == 3)
    assert agent.log.count("cannot reach the service at") == 1
    agent.kill()
    agent.checked = True  # its log is for people
