# SPDX-License-Identifier: MIT
# Tenants in a cluster: 500 of them, a partition, restarts, and the events of their agents.

import contextlib
import json
import sys
import time

import pytest
from harness.durations import timed
from harness.fleet import OLD, Server, signed_with
from harness.tenants import Backend, of_tenant
from harness.tokens import bearer
from harness.usage import eventually
from peer.agent import dial_tunnel
from peer.client import Client
from peer.websocket import Refused, WebSocket

from .reference.deployment import INGRESS
from .reference.network import DOMAIN

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
    pytest.mark.slow,
    pytest.mark.timeout(400),
]
NAMES = [f"customer{number}" for number in range(500)]


def dial(node, held, endpoint):
    try:
        dial_tunnel(node.upstream, endpoint, [bearer(held)]).close()
    except Refused as refused:
        return refused.message.status
    return 101


@pytest.fixture
def servers(piko):
    first = Server(piko, "one")
    servers = [first, Server(piko, "two", first), Server(piko, "three", first)]
    eventually(lambda: all(len(server.active) == 3 for server in servers))
    return servers


@timed(10)
def test_500_tenants_work_on_all_nodes_at_once_and_their_agents_are_one_event_each(servers, limit, request):
    backend, begin = Backend(servers[0].node), time.monotonic()
    tokens = {name: backend.add(name) for name in NAMES}
    creation = time.monotonic() - begin
    probe = f"{NAMES[-1]}-probe"
    assert [server.dial(tokens[NAMES[-1]], probe) for server in servers] == [101] * 3
    eventually(lambda: not any(row["since"] for row in servers[0].page("/status/agents")))
    with backend.events() as events, contextlib.ExitStack() as agents:

        def changes():
            """Gossip about the probe can arrive after the stream has begun."""
            pairs = zip(events.changes, events.received[1:], strict=False)
            return [change for change, event in pairs if change[1] or probe not in json.dumps(event)]

        # A thread that waits for the GIL wakes at this interval. At 5 ms, 1,500 of them starve each other and miss pings.
        usual = sys.getswitchinterval()
        request.addfinalizer(lambda: sys.setswitchinterval(usual))
        sys.setswitchinterval(0.5)
        for number, name in enumerate(NAMES):
            for server in servers:
                agents.enter_context(server.tunnel(tokens[name], name, agent=f"{number + 1:x}"))
        eventually(lambda: len(changes()) >= 500)
        assert backend.states() == dict.fromkeys(NAMES, "online")
        agents.close()
        begin = time.monotonic()
        eventually(lambda: len(changes()) >= 1000)
        delay = time.monotonic() - begin
        time.sleep(3)
        kinds = "agent_connected", "agent_disconnected"
        assert sorted(changes()) == sorted((kind, name) for kind in kinds for name in NAMES)
    print(f"created in {creation:.1f} s; the last event came after {delay:.1f} s")
    assert creation < limit and delay < limit / 2


@timed(1)
@pytest.mark.parametrize("request_line", ["DELETE /tenants/acme", "PUT /revoked/acme"])
def test_the_end_of_a_tenant_reaches_the_tunnels_and_clients_of_other_nodes_at_once(servers, request_line, limit):
    backend = Backend(servers[0].node)
    held = backend.add("acme")
    for server in servers:
        server.configure(proxy=signed_with(OLD))
    with servers[1].tunnel(held, "acme-db", protocol="tcp") as agent:
        agent.session.on_stream = lambda stream: None
        eventually(lambda: servers[2].page("/status/overview")["endpoints"])
        client = WebSocket.dial(servers[2].node.proxy, "/_piko/v1/tcp/acme-db", [bearer(of_tenant("acme"))])
        with contextlib.closing(client):
            begin = time.monotonic()
            assert backend.ask(*request_line.split())[0] == 200
            agent.session.wait_over(30)
            client.wire.read_to_end()
            assert time.monotonic() - begin < limit


@pytest.mark.namespaces
def test_a_partition_and_a_restart_of_all_nodes_lose_no_tenant_and_bring_none_back(deployment):
    deployment = deployment()
    nodes, held = deployment.nodes, deployment.issue("admin", "--scope", "tenants")

    def backend(number):
        return Backend(nodes[number].process, held)

    alive = {name: backend(0).add(name) for name in NAMES}
    dead = []
    for number in range(2):
        gone, again, left, right = NAMES[number], NAMES[10 + number], f"left{number}", f"right{number}"
        deployment.network.cut(2)
        for name in (gone, again):
            backend(0).remove(name)
            dead.append((name, alive.pop(name)))
        alive |= {again: backend(0).add(again), left: backend(1).add(left), right: backend(2).add(right)}
        # These writes and their tokens are the latest, and do not know the removals.
        time.sleep(1)
        dead += [(name, backend(2).add(name, limits={"tunnels": 3})) for name in (gone, again)]
        deployment.network.heal(2)
        deployment.settle()
        eventually(lambda alive=alive: all(backend(each).states().keys() == alive.keys() for each in range(3)))
        for node in nodes:
            node.kill()
        deployment.start_nodes()
        for each, node in enumerate(nodes):
            assert backend(each).states().keys() == alive.keys()
            assert {dial(node.process, one, name) for name, one in dead} == {401}
            assert {dial(node.process, alive[name], name) for name in (again, left, right, NAMES[-1])} == {101}
        deployment.settle()


@pytest.mark.namespaces
def test_rolling_restarts_and_a_crash_are_no_event_and_a_removal_ends_the_agent(deployment):
    deployment = deployment()
    nodes, office = deployment.nodes, deployment.office
    operator = deployment.log_in("olga", groups=["operators"]).bearer[1].removeprefix("Bearer ")
    held = deployment.issue("admin", "--scope", "read")
    config = {
        "connect": {"token": Backend(nodes[0].process, operator).add("acme")},
        "listeners": [{"endpoint_id": "acme-api", "addr": office.service.web}],
    }
    deployment.start_daemon(office, "acme", "agent", config, {"HTTPS_PROXY": deployment.proxy.url, "NO_PROXY": ""})
    deployment.endpoints.append("acme-api")
    deployment.settle()
    support = bearer(deployment.issue("client", "--tenant", "acme", "--name", "support-ann"))

    def status(endpoint):
        with deployment.laptop.entered(), Client(INGRESS) as client:
            client.request(endpoint, headers=[support, ("x-id", "1")], host=f"{endpoint}.{DOMAIN}")
            return client.response().status

    def agents(events):
        return sorted(agent["id"] for agent in events.state["agents"])

    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(Backend(node.process, held).events()) for node in nodes]
        known = agents(streams[0])
        assert len(known) == 3
        for node, is_crash in [(node, False) for node in nodes * 2] + [(deployment.busiest(), True)]:
            node.kill() if is_crash else node.stop()
            node.start()
            node.wait()
            streams.append(stack.enter_context(Backend(node.process, held).events()))
            deployment.settle()
            assert (status("acme-api"), status("web")) == (200, 401)
        time.sleep(16)
        assert [(agents(events), events.changes) for events in streams] == [(known, [])] * len(streams)
        Backend(nodes[1].process, operator).remove("acme")
        eventually(lambda: deployment.tunnels()["acme-api"] == 0)
        streams[-1].wait("agent_disconnected", "acme")
        streams[-1].wait("endpoint_removed", "")
        removal, *effects = streams[-1].changes
        assert removal == ("tenant_removed", "acme")
        assert sorted(effects) == [("agent_disconnected", "acme"), ("endpoint_removed", "")]
    time.sleep(20)
    assert "acme" not in json.dumps(nodes[0].status("/status/problems"))
