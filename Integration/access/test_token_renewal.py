# SPDX-License-Identifier: MIT
# An agent presents a renewed token in its open tunnels, so that their streams outlive the old one.

import contextlib
import os
import time

import pytest
from harness.customer import echoes, mirror, session
from harness.tokens import endpoints, soon
from peer.client import Client
from peer.link import Link
from peer.service import Service
from support.revoke import GUARDS, revoke

pytestmark = pytest.mark.tokenless("it has tokens of its own")
RENEWED = "upstream token renewed"
# One open stream fills a tunnel.
FULL = ["--upstream.limits.streams-per-session", "1"]


def echo_upgrade(conn, head):
    conn.send(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
    while data := conn.read_some():
        conn.send(data)


class Stage:
    """A node, an agent whose token expires soon, and an upgraded connection through both."""

    def __init__(self, piko, service, *flags, lifetime=5, env=None):
        self.node = piko.server(*GUARDS, "--upstream.auth.leeway", "0s", "--grace-period", "1s", *FULL, env=env)
        self.path, self.expiry = piko.directory / "agent.token", soon(lifetime)
        self.write(endpoints("web", sub="till", jti="first", exp=self.expiry))
        self.agent = piko.agent(
            "http", self.node.upstream_url, "web", service.addr, "--connect.token-file", self.path,
            "--grace-period", "1s", *flags,
        )
        self.node.wait_line(lambda line: line["msg"] == "upstream connected")
        self.client = Client(self.node.proxy)
        self.client.request("web", headers=[("Connection", "Upgrade"), ("Upgrade", "echo")])
        assert self.client.head().status == 101

    def write(self, token):
        self.path.with_suffix(".new").write_text(token)
        os.replace(self.path.with_suffix(".new"), self.path)

    def echoes_after(self, moment):
        time.sleep(max(0, moment + 0.3 - time.time()))
        self.client.send(b"ping")
        return self.client.wire.read_exact(4) == b"ping"


@pytest.fixture
def echoing():
    with Service(echo_upgrade) as service:
        yield service


@pytest.mark.slow
def test_a_stream_outlives_two_tokens_and_ends_with_the_third(piko, echoing):
    stage = Stage(piko, echoing)
    with stage.client:
        for expiry in (stage.expiry, stage.expiry + 3):
            stage.write(endpoints("web", sub="till", exp=expiry + 3))
            assert stage.echoes_after(expiry)
        stage.client.wire.read_to_end()
        assert stage.expiry + 6 <= time.time() < stage.expiry + 9
    assert stage.node.log.count(RENEWED) == 2


@pytest.mark.parametrize(
    "flags", [pytest.param([], marks=pytest.mark.slow), ["--connect.share"]], ids=["alone", "shared"]
)
def test_a_renewed_tunnel_ends_with_the_revocation_of_the_new_token_only(piko, echoing, clock, flags):
    with clock.without_expiry() as advance:
        stopped = time.time()
        stage = Stage(piko, echoing, *flags, env=clock.env)
        stage.write(endpoints("web", sub="till", jti="second"))
        # The node asks for a new token when half of the remaining time has passed.
        advance(stage.expiry - 1 - stopped)
        stage.node.wait_line(lambda line: line["msg"] == RENEWED)
    with stage.client:
        assert revoke(piko, stage.node, "first").child.returncode == 0
        assert stage.echoes_after(stage.expiry)
        assert revoke(piko, stage.node, "second").child.returncode == 0
        assert stage.client.wire.read_to_end() == b""


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["subject", "endpoint", "revoked"])
def test_a_tunnel_ends_with_its_old_token_if_the_new_one_is_refused(piko, echoing, fault):
    stage = Stage(piko, echoing)
    with stage.client:
        if fault == "revoked":
            assert revoke(piko, stage.node, "second").child.returncode == 0
        stage.write(endpoints("shop" if fault == "endpoint" else "web", sub="scale" if fault == "subject" else "till",
                              jti="second"))
        stage.client.wire.read_to_end()
        assert stage.expiry <= time.time() < stage.expiry + 3
    assert stage.agent.log.count("renewed token not accepted") == 1
    assert RENEWED not in stage.node.log


@pytest.mark.slow
@pytest.mark.parametrize("is_interrupted", [False, True], ids=["open", "interrupted"])
def test_the_revocation_of_a_replaced_token_resets_no_session(piko, is_interrupted):
    node, path = piko.server(*GUARDS, "--upstream.auth.leeway", "0s", "--grace-period", "1s"), piko.directory / "token"
    path.write_text(endpoints("db", sub="till", jti="first", exp=soon(6)))
    with Service(mirror, raw=True) as service, Link(node.upstream) as link, Link(node.proxy) as front:
        piko.agent("tcp", f"{piko.scheme}://{link.addr}", "db", service.addr, "--connect.token-file", path)
        node.wait_line(lambda line: line["msg"] == "upstream connected")
        with session(piko.forward(f"{piko.scheme}://{front.addr}", "db").addr) as client:
            with front.outage() if is_interrupted else contextlib.nullcontext():
                path.write_text(endpoints("db", sub="till", jti="second"))
                node.wait_line(lambda line: line["msg"] == RENEWED)
                assert revoke(piko, node, "first").child.returncode == 0
                if not is_interrupted:
                    link.drop()
                time.sleep(1)
            assert echoes(client)
        piko.stop()


@pytest.mark.slow
def test_an_agent_logs_that_a_token_is_accepted_after_a_refused_one(piko, echoing):
    stage = Stage(piko, echoing, lifetime=12)
    with stage.client:
        stage.write(endpoints("shop", sub="till", jti="second"))
        stage.agent.wait_line(lambda line: line["msg"] == "renewed token not accepted")
        stage.write(endpoints("web", sub="till", jti="third"))
        stage.agent.wait_line(lambda line: line["msg"] == "renewed token accepted")
