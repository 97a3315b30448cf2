# SPDX-License-Identifier: MIT
# A dial that names its node: when another node passes it on, and what the peer believes.

import base64
import json
import os

import pytest
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent, dial_tunnel
from peer.balancer import FakeBalancer
from peer.client import Client
from peer.service import echo
from peer.websocket import Refused
from support.gossip_keys import NEW, OLD, derived, keys
from support.tls import piko, secure  # noqa: F401

pytestmark = [pytest.mark.plain("it chooses TLS itself"), pytest.mark.tokenless("it has tokens of its own")]
FLAGS = ["--upstream.auth.hmac-secret-key", SECRET, "--grace-period", "1s"]
OWN = bearer(token(sub="till"))
CARRIED = "piko_upstreams_passed_connections"


def tunnel(node):
    """An agent, and the headers of its lanes."""
    agent = FakeAgent(node.upstream, "web", echo, headers=[("x-piko-lanes", "4"), OWN])
    secret, name = (agent.ws.head.get(field).decode() for field in ("x-piko-lanes", "x-piko-node"))
    return agent, [("x-piko-lane", secret), ("x-piko-for-node", name)]


def status(node, *headers):
    try:
        dial_tunnel(node.upstream, "", headers).close()
    except Refused as refused:
        return refused.status
    return 101


def test_a_node_checks_the_token_and_passes_the_dial_on_within_its_limit(piko):  # noqa: F811
    home = piko.server(*FLAGS, *keys(OLD))
    front = piko.server(
        *FLAGS, *keys(OLD), "--cluster.join", home.gossip, "--cluster.node-id", "front",
        "--upstream.limits.sessions", "1",
    )
    agent, lane = tunnel(home)
    with agent:
        eventually(lambda: status(front, *lane, OWN) == 101)
        front.counts(CARRIED, 0)
        assert status(front, *lane) == 401
        assert "upstream refused" not in home.log
        assert status(front, *lane, bearer(token(sub="scale"))) == 403
        assert status(front, lane[0], ("x-piko-for-node", "unknown"), OWN) == 409
        front.counts(CARRIED, 0)
        with dial_tunnel(front.upstream, "", [*lane, OWN]) as passed:
            assert (passed.head.get("x-piko-lane"), passed.head.get("x-piko-via")) == (b"1", b"front")
            assert status(front, *lane, OWN) == 409
            with FakeAgent(front.upstream, "shop", echo, headers=[OWN]):
                front.counts(CARRIED, 0)


def test_without_gossip_keys_the_answer_is_409(piko):  # noqa: F811
    home, front = piko.servers(2, FLAGS)
    agent, lane = tunnel(home)
    with agent:
        assert (status(front, *lane, OWN), status(home, *lane, OWN)) == (409, 101)


@pytest.mark.parametrize("ports, expected", [(["upstream"], 409), (["upstream", "proxy"], 101)])
def test_with_client_certificates_dials_are_passed_only_over_tls(piko, authority, ports, expected):  # noqa: F811
    identity = authority.identity()
    flags = [*FLAGS, *keys(OLD), "--upstream.tls.client-cas", authority.roots]
    flags += ["--proxy.tls.client.root-cas", authority.roots] if "proxy" in ports else []
    home = secure(piko, authority, ports, *flags, context=authority.context(identity))
    front = secure(piko, authority, ports, *flags, "--cluster.join", home.gossip, context=authority.context(identity))
    agent, lane = tunnel(home)
    with agent:
        eventually(lambda: any(node["upstreams"] for node in front.nodes))
        assert status(front, *lane, OWN) == expected


def test_the_peer_believes_a_statement_only_with_its_proof_and_checks_the_token_again(piko):  # noqa: F811
    home = piko.server(*FLAGS, *keys(NEW, OLD), "--cluster.node-id", "home")
    statement = "192.0.2.7 4711 1 0 front"

    def answer(headers, proven=statement, secret=OLD, receiver="home", captured=None, nonce=None):
        key, covered = base64.b64encode(nonce or os.urandom(16)).decode(), dict(captured or headers)
        jwt = covered.get(OWN[0], "").removeprefix("Bearer ")
        names = [covered.get(f"x-piko-{name}", "") for name in ("lane", "session", "attempt")]
        text = "\n".join([receiver, proven, "/piko/v1/upstream/", key, *names, jwt])
        proof = derived(bytes.fromhex(secret), text.encode(), b"piko dial", 16).hex()
        fields = [
            ("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", key), ("x-piko-passed", statement), ("x-piko-proof", proof), *headers,
        ]
        with Client(home.proxy) as client:
            return client.request("web", "/_piko/v1/dial/piko/v1/upstream/", headers=fields).head().status

    agent, lane = tunnel(home)
    with agent:
        assert [answer([*lane, OWN], nonce=bytes(16)) for _ in range(2)] == [101, 404], "a replay"
        assert answer([*lane, OWN], proven="192.0.2.8 4711 1 0 front") == 404
        assert answer([*lane, OWN], secret="0c" * 32) == 404
        assert answer([*lane, OWN], receiver="other") == 404
        assert answer([*lane, bearer(token(sub="till", jti="other"))], captured=[*lane, OWN]) == 404
        assert answer([*lane, OWN], captured=[("x-piko-lane", "other"), OWN]) == 404
        assert answer([*lane, OWN, ("x-piko-attempt", "9")], captured=[*lane, OWN]) == 404
        assert answer([OWN]) == 404, "a new tunnel must not depend on two nodes"
        assert answer(lane) == 401
        home.wait_line(lambda line: line["msg"] == "refused" and "192.0.2.7:4711" in json.dumps(line))


@pytest.mark.long
@pytest.mark.timeout(150)
def test_agents_that_reach_one_node_only_are_one_warning_until_they_reach_a_second(piko, service):  # noqa: F811
    home, other = piko.servers(2)

    def warnings():
        problems = json.loads(other.ask("/status/problems").body)["problems"]
        return [problem for problem in problems if problem["kind"] == "no_second_node"]

    with FakeBalancer(home.upstream) as balancer:
        for endpoint in ("web", "shop"):
            piko.agent("http", f"http://{balancer.addr}", endpoint, service.addr)
        piko.agent("http", home, "direct", service.addr)
        [warning] = eventually(warnings, 70)
        assert warning["level"] == "soon" and "leastconn" in json.dumps(warning)
        balancer.addrs = iter([other.upstream] * 100)
        eventually(lambda: not warnings(), 60, "no warning, although one agent dials its node directly")
        piko.stop()
