# SPDX-License-Identifier: MIT
# Clients stop waiting for a lost agent once a new process has taken its place, but not for one that ran before.

import concurrent.futures
import time

import pytest
from harness.needs import require
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
QUICK_STOP = ["--grace-period", "1s"]
SHARING = pytest.mark.parametrize("flags", [[], ["--connect.share"]], ids=["alone", "shared"])


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def talk(client):
    client.send(b"query")
    assert client.read_exact(5) == b"query"
    return client


def session(forward):
    return talk(Wire(connect(forward.addr, 40)))


def start_agent(piko, link, service, *flags, kind="tcp", **options):
    agent = piko.agent(kind, f"{piko.scheme}://{link.addr}", "db", service.addr, *QUICK_STOP, *flags, **options)
    agent.wait_line(lambda line: line["msg"] == "connected to server")
    return agent


def container(name):
    """With a host name of its own, an agent cannot test the lock of its predecessor."""
    require("namespaces")
    return ["unshare", "--uts", "sh", "-c", f'echo {name} > /proc/sys/kernel/hostname && exec "$@"', "sh"]


@SHARING
def test_sessions_end_after_a_kill_and_after_a_power_loss(piko, flags):
    first, second = piko.servers(2, QUICK_STOP)
    with Service(echo, raw=True) as service, Link(first.upstream) as one, Link(second.upstream) as other:
        agent, forward = start_agent(piko, one, service, *flags), piko.forward(first, "db")
        for name, old, new in (("killed", one, other), ("rebooted", other, one)):
            with session(forward) as client:
                if name == "rebooted":
                    old.forget()
                agent.kill()
                agent.check()
                began = time.monotonic()
                time.sleep(1)
                agent = start_agent(piko, new, service, *flags, prefix=container(name))
                assert client.ends() == "reset"
                assert time.monotonic() - began > 11
        session(forward).close()
        piko.stop()


@SHARING
@pytest.mark.parametrize(("method", "nodes"), [("POST", 1), ("PUT", 2)])
def test_a_request_ends_and_is_not_sent_to_the_replacement(piko, held, service, flags, method, nodes):
    members = piko.servers(nodes, [*QUICK_STOP, "--proxy.timeout", "5m"])
    node, entry = members[0], members[-1]
    with Link(node.upstream) as link, concurrent.futures.ThreadPoolExecutor() as pool:
        start_agent(piko, link, held, *flags, kind="http")
        eventually(lambda: any(member["upstreams"] for member in entry.nodes))
        response = pool.submit(fetch, entry.proxy, "db", "/held", method, body=b"order", timeout=40)
        held.request()
        link.refuse()
        link.forget()
        time.sleep(1)
        piko.agent("http", node, "db", service.addr)
        assert response.result().status == 502 and service.requests.empty()


def test_a_replacement_may_start_before_the_old_connection_is_reset(piko):
    node = piko.server(*QUICK_STOP)
    with Service(echo, raw=True) as service, Link(node.upstream) as link:
        start_agent(piko, link, service)
        with session(piko.forward(node, "db")) as client:
            link.refuse()
            link.forget()
            time.sleep(0.2)
            client.send(b"query")
            piko.agent("tcp", node, "db", service.addr)
            time.sleep(0.5)
            link.drop()
            assert client.ends() == "reset"
        piko.stop()


def test_an_agent_that_was_running_is_no_replacement_even_at_a_new_node(piko):
    node = piko.server(*QUICK_STOP)
    with Service(echo, raw=True) as service, Link(node.upstream) as late, Link(node.upstream) as early:
        start_agent(piko, late, service)
        with session(piko.forward(node, "db")) as client:
            start_agent(piko, early, service)
            time.sleep(1)
            with late.outage():
                early.refuse()
                early.drop()
                new = piko.server(*QUICK_STOP, "--cluster.join", node.gossip)
                early.behind = new.upstream
                eventually(lambda: new.listeners("db"), 30)
                time.sleep(16)
            talk(client)
        piko.stop()


def test_new_sessions_of_a_replaced_agent_resume_if_it_was_only_offline(piko):
    home, entry = piko.servers(2, QUICK_STOP)
    with Service(echo, raw=True) as service, Link(home.upstream) as link, Link(entry.proxy) as way:
        start_agent(piko, link, service)
        eventually(lambda: any(node["upstreams"] for node in entry.nodes))
        forward = piko.forward(f"{piko.scheme}://{way.addr}", "db")
        with session(forward) as client, link.outage():
            time.sleep(1)
            replacement = piko.agent("tcp", entry, "db", service.addr)
            assert client.ends() == "reset"
        eventually(lambda: home.listeners("db"), 30)
        replacement.stop()
        with session(forward) as client:
            time.sleep(1)
            way.drop()
            talk(client)
        piko.stop()
