# SPDX-License-Identifier: MIT
# One customer's fault stays that customer's: in the forward's readiness, the metrics and the logs.

import contextlib
import re
import time

import pytest
from harness.customer import echoes, is_served, mirror, session
from harness.fleet import OLD, OPERATOR, Server, signed_with
from harness.piko import Forward
from harness.ports import free_port
from harness.tenants import Backend
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service, reply

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agents have only the flags of the test"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
HELD = token({"sub": "backend"}, OLD)
PROXY = {**signed_with(OLD), "queue_timeout": "100ms"}


@pytest.fixture
def server(piko):
    return Server(piko, "one", proxy=PROXY)


@pytest.fixture
def database():
    with Service(mirror, raw=True) as service:
        yield service


def add_customer(server, name, addr, *flags, kind="network", url=None, **body):
    held = Backend(server.node).add(name, **body)
    agent = server.piko.agent(kind, url or server.node.upstream_url, name, addr, "--connect.token", held, *flags)
    eventually(lambda: server.serves(name))
    return agent


def by_tenant(server, metric, labels=""):
    page = server.node.ask("/metrics", [bearer(token({}, OPERATOR))]).body.decode()
    return {name: float(value) for name, value in re.findall(rf'piko_tenant_{metric}{{tenant="(\w*)"{labels}}} (.+)', page)}


def line_of(process, message):
    return process.wait_line(lambda line: line["msg"] == message and "request_id" in line)


@pytest.mark.parametrize("through_peer", [False, True])
def test_only_a_refusal_of_the_whole_forward_makes_it_unready(piko, server, database, tmp_path, through_peer):
    add_customer(server, "capped", database.addr, limits={"connections": 1})
    entry = Server(piko, "two", server, proxy=PROXY) if through_peer else server
    (tmp_path / "token").write_text(token({"piko": {"endpoints": ["capped"]}}, OLD))
    capped, denied, probes = (f"127.0.0.1:{free_port()}" for _ in range(3))
    forward = piko.start(Forward, "forward", piko.looped(
        "forward", capped, "capped", denied, "denied", "--to", database.addr, "--connect.url", entry.node.proxy_url,
        "--connect.token-file", tmp_path / "token", "--server.enabled", "--server.bind-addr", probes))
    forward.wait_line(lambda line: "not permitted" in line.get("error", ""))

    def readiness_after(addr, error):
        assert not is_served(addr)
        forward.wait_line(lambda line: error in line.get("error", "") and "target" in line)
        return fetch(probes, "admin", "/ready").status

    with session(capped):
        assert readiness_after(capped, "too many connections") == 200
        assert readiness_after(denied, "not permitted") == 200
        (tmp_path / "token").write_text(token({"exp": 1}, OLD))
        assert readiness_after(capped, "expired") == 503
    assert sum(by_tenant(one, "errors_total").get("capped", 0) for one in {server, entry}) == 1


def test_a_session_has_one_id_in_all_logs(piko, server, database):
    agent = add_customer(server, "acme", database.addr)
    with Link(server.node.proxy) as link:
        forward = piko.forward(f"http://{link.addr}", "acme", "--to", database.addr, "--connect.token", HELD)
        with session(forward.addr) as wire:
            with link.outage():
                lines = [line_of(forward, "connection interrupted"), line_of(agent, "session started")]
            assert echoes(wire)
        eventually(lambda: server.node.log.count('"msg":"connection"') >= 2)
        lines += [line for line in server.node.lines() if line["msg"] == "connection"]
        assert {(line["request_id"], line["target"]) for line in lines} == {(lines[0]["request_id"], database.addr)}

        database.close()
        assert not is_served(forward.addr)
        failed = line_of(forward, "endpoint not reached")["request_id"]
        assert failed != lines[0]["request_id"] and failed in agent.log


def test_problems_belong_to_their_tenants_until_most_tenants_share_one(server, service):
    service.fresh(reply(500))
    names = [f"t{number}" for number in range(6)]
    for name in names:
        add_customer(server, name, service.addr, kind="http")

    def blamed(failing):
        assert {fetch(server.node.proxy, name, headers=[bearer(HELD)]).status for name in failing} == {500}
        return set(by_tenant(server, "problems", ',kind="requests_fail",level="now"'))

    # The list merges the entries of three agents.
    for failing, expected in (names[:1], names[:1]), (names[:3], names[:3]), (names, [""]):
        eventually(lambda failing=failing, expected=expected: blamed(failing) == set(expected), 30)


@pytest.mark.slow
def test_a_stopped_agent_names_its_tenant_on_each_node_and_does_not_hide_the_next(piko, server, service):
    peer = Server(piko, "two", server, proxy=PROXY)
    agents = {name: add_customer(server, name, service.addr, kind="http") for name in ("acme", "globex", "initech")}
    # Until the peer has learned an endpoint by gossip, a request for it would count as an error.
    eventually(lambda: agents.keys() <= peer.routable_endpoints())
    eventually(lambda: all(fetch(peer.node.proxy, name, headers=[bearer(HELD)]).status == 200 for name in agents))
    stopped = set()

    def are_named():
        for name in agents:
            fetch(peer.node.proxy, name, headers=[bearer(HELD)])
        return all(set(by_tenant(one, "problems", r',kind="\w+",level="now"')) == stopped for one in (server, peer))

    for name in "acme", "globex":
        agents[name].stop()
        stopped.add(name)
        eventually(are_named, 55)
    assert {name for name, count in by_tenant(peer, "errors_total").items() if count} == stopped


class DelayingLink(Link):
    delay = 0

    def copy(self, source, sink, direction):
        with contextlib.suppress(OSError):
            while data := source.sock.recv(65536):
                time.sleep(self.delay)
                sink.sock.sendall(data)
            sink.shut()


@pytest.mark.slow
@pytest.mark.parametrize("share", ["false", "true"])
def test_the_round_trip_of_a_busy_tunnel_follows_the_link(piko, server, database, share):
    with DelayingLink(server.node.upstream) as link:
        add_customer(server, "acme", database.addr, f"--connect.share={share}", url=f"http://{link.addr}")
        assert by_tenant(server, "round_trip_seconds") == {}
        with session(piko.forward(server.node, "acme", "--to", database.addr, "--connect.token", HELD).addr) as wire:

            def shown():
                assert echoes(wire)
                [row] = server.page("/status/agents")
                return (row["round_trip_ms"] or 0) / 1000, by_tenant(server, "round_trip_seconds").get("acme", 0)

            link.delay = 0.15
            eventually(lambda: min(shown()) >= 0.3, 40)
            link.delay = 0
            eventually(lambda: 0 < max(shown()) < 0.3, 40)
