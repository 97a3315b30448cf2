# SPDX-License-Identifier: MIT
# An agent that drains for a long time still obeys its configuration, and its sessions still resume.

import signal
import time

import pytest
from harness.customer import Customer, echoes, is_served, mirror, session
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service

pytestmark = [pytest.mark.plain("the agent's file has no TLS"), pytest.mark.tokenless("the agent's file has no token")]


@pytest.fixture
def database():
    with Service(mirror, raw=True) as service:
        yield service


def drain(agent):
    agent.signal(signal.SIGTERM)
    agent.wait_line(lambda line: line["msg"] == "stopping")


@pytest.mark.parametrize("change", [{"enabled": False}, {"endpoint_id": "new"}, {"allow": ["token"]}, {"timeout": "9s"}], ids=str)
def test_a_draining_agent_applies_restrictions(piko, database, change):
    node = piko.server("--proxy.queue-timeout", "0")
    db, other = ({"endpoint_id": name, "addr": database.addr, "protocol": "tcp"} for name in ("db", "other"))
    customer = Customer(piko, node.upstream_url, [db, other], grace_period="1h").start(node)
    forward = piko.forward(node, "db")
    with session(forward.addr) as earlier, session(piko.forward(node, "other").addr) as unrelated:
        drain(customer.agent)
        customer.reload([db | change, other])
        eventually(lambda: is_served(forward.addr) == ("timeout" in change))
        assert (echoes(earlier), echoes(unrelated), node.listeners("new")) == ("enabled" not in change, True, 0)
    assert customer.agent.wait() == 0


def test_a_draining_agent_keeps_serving_if_a_rule_is_only_added(piko, database, service):
    node = piko.server("--proxy.queue-timeout", "0")
    db, web = {"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}, {"endpoint_id": "web", "addr": service.addr}
    customer = Customer(piko, node.upstream_url, [db, web | {"allow_requests": ["GET /a"]}]).start(node)
    with session(piko.forward(node, "db").addr):
        drain(customer.agent)
        for rules, status in ((["GET /a", "GET /b"], 200), (["GET /b"], 502)):
            customer.reload([db, web | {"allow_requests": rules}])
            eventually(lambda status=status: fetch(node.proxy, "web", "/b").status == status)
    assert customer.agent.wait() == 0


@pytest.mark.parametrize(("grace", "resumes"), [("1h", True), ("1m", False), ("61s", False)])
def test_earlier_sessions_resume_until_the_last_minute(piko, database, grace, resumes):
    node = piko.server()
    agent = piko.agent("tcp", node, "db", database.addr, "--grace-period", grace)
    with Link(node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "db")
        with session(forward.addr) as earlier:
            drain(agent)
            time.sleep(2)
            with session(forward.addr) as later:
                for _ in range(2):
                    link.drop()
                    assert (echoes(earlier), echoes(later)) == (resumes, False)
        assert agent.wait(30) == 0


@pytest.mark.slow
@pytest.mark.parametrize("killed", ["agent", "forward"])
def test_a_session_of_a_draining_agent_waits_15_seconds(piko, database, killed):
    node = piko.server()
    with Link(node.upstream) as ingress:
        agent = piko.agent("tcp", f"http://{ingress.addr}", "db", database.addr, "--grace-period", "1h")
        eventually(lambda: node.listeners("db"))
        forward = piko.forward(node, "db")
        with session(forward.addr) as client:
            drain(agent)
            time.sleep(1)
            victim = agent if killed == "agent" else forward
            victim.kill()
            victim.check()
            client.settimeout(18)
            assert client.ends() == "reset"
            database.ended.get(timeout=18)
