# SPDX-License-Identifier: MIT
# Lanes: who may open one, and long transfers of a real agent that move to them. Tests/EngineC has the frames, and the
# benchmark the speed.

import concurrent.futures
import contextlib
import hashlib
import itertools
import os
import queue
import signal
import struct
import threading
import time

import pytest
from harness.durations import timed
from harness.process import PikoProcess
from harness.tokens import SECRET, bearer, endpoints, soon, token
from harness.usage import eventually
from peer import http1
from peer.agent import FakeAgent, dial_tunnel
from peer.client import fetch
from peer.service import Service, echo
from peer.websocket import Refused
from peer.wire import Wire, connect
from support.gossip_keys import OLD, keys
from support.revoke import GUARDS, revoke

pytestmark = [pytest.mark.plain("the proxy reads the requests"), pytest.mark.tokenless("it has tokens of its own")]
LANES, OPENED, BROKEN = (f"piko_upstreams_lanes{end}" for end in ("", "_opened_total", "_broken_total"))
QUICK = ["--grace-period", "1s"]
OFFER = ("x-piko-lanes", "2")
HELLO, HEARTBEAT, FIN = (struct.pack("!III", 0, value, kind) for value, kind in ((1, 1), (0, 2), (0, 3)))
PATIENCE = 60


def secret_of(agent):
    return agent.ws.head.get("x-piko-lanes").decode()


def dial_lane(node, secret, *headers):
    lane = dial_tunnel(node.upstream, "", [("x-piko-lane", secret), *headers], PATIENCE)

    def beat():
        with contextlib.suppress(OSError):
            while True:
                lane.send(HEARTBEAT)
                time.sleep(0.2)

    threading.Thread(target=beat, daemon=True).start()
    return lane


def next_frame(lane):
    return next(frame for frame in iter(lane.recv, "") if frame != HEARTBEAT)


def refusal(node, secret, *headers):
    with pytest.raises(Refused) as refused:
        dial_lane(node, secret, *headers)
    return refused.value.status


@pytest.mark.insecure
def test_a_lane_needs_the_secret_and_a_token_of_the_same_subject_and_tenant(piko, tmp_path):
    config = tmp_path / "server.yaml"
    tenants = ", ".join(f"{{id: {name}, auth: {{hmac_secret_key: '{SECRET}'}}}}" for name in ("red", "blue"))
    config.write_text(f"upstream:\n  tenants: [{tenants}]\n")
    node = piko.server("--config.path", config, "--log.level", "debug", *QUICK)

    def credentials(subject, tenant, **claims):
        return ("authorization", f"Bearer {token(sub=subject, **claims)}"), ("x-piko-tenant-id", tenant)

    own = credentials("till", "red")
    with FakeAgent(node.upstream, "web", echo, headers=[OFFER, *own]) as agent:
        secret = secret_of(agent)
        other = secret[:-1] + ("1" if secret[-1] == "0" else "0")
        assert [refusal(node, wrong, *own) for wrong in (other, "ffff.1.1.1", "text")] == [409] * 3
        assert refusal(node, secret, own[1]) == 401
        assert refusal(node, secret, *credentials("scale", "red")) == 403
        assert refusal(node, secret, *credentials("till", "blue")) == 403
        with dial_lane(node, secret, *own) as first, dial_lane(node, secret, *credentials("till", "red", jti="new")):
            assert first.head.get("x-piko-lane") == b"1"
            assert refusal(node, secret, *own) == 503
            assert (node.metric(LANES), node.listeners("web")) == (2, 1)
            agent.close()
            assert next_frame(first) is None
            node.counts(LANES, 0)
    assert secret.split(".")[-1] not in node.log


def test_a_lane_without_a_subject_needs_a_token_for_the_endpoint(piko):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET, *QUICK)
    own, other = (("authorization", f"Bearer {endpoints(name)}") for name in ("web", "shop"))
    with FakeAgent(node.upstream, "web", echo, headers=[OFFER, own]) as agent:
        assert refusal(node, secret_of(agent), other) == 403
        dial_lane(node, secret_of(agent), own).close()


@pytest.mark.parametrize("cause", ["revocation", "expiry"])
def test_lanes_close_with_a_tunnel_whose_token_is_no_longer_valid(piko, clock, cause):
    node = piko.server(*GUARDS, "--upstream.auth.leeway", "0s", *QUICK, env=clock.env)
    with clock.without_expiry():
        own, lasting = bearer(token(sub="till", exp=soon(2 if cause == "expiry" else 600))), bearer(token(sub="till"))
        agent = FakeAgent(node.upstream, "web", echo, headers=[OFFER, own])
        secret = secret_of(agent)
        first, second = dial_lane(node, secret, own), dial_lane(node, secret, lasting)
        first.send(HELLO)
    with agent:
        with first, second:
            if cause == "revocation":
                revoke(piko, node, "till")
            assert (next_frame(first), next_frame(second)) == (None, None)
        assert refusal(node, secret, own) == 401
        assert refusal(node, secret, lasting) in ((409, 503) if cause == "expiry" else (401,))


def test_an_agent_that_offers_no_lanes_gets_no_secret(piko):
    with FakeAgent(piko.server(*QUICK).upstream, "web", echo) as agent:
        assert agent.ws.head.get("x-piko-lanes") is None


def test_lanes_give_way_to_a_tunnel(piko):
    node = piko.server("--upstream.limits.sessions", "2", *QUICK)
    with FakeAgent(node.upstream, "web", echo, headers=[OFFER]) as agent, dial_lane(node, secret_of(agent)) as lane:
        lane.send(HELLO)
        assert refusal(node, secret_of(agent)) == 503
        with FakeAgent(node.upstream, "shop", echo):
            assert next_frame(lane) == FIN
            assert fetch(node.proxy, "shop", "/", "POST", body=b"served").body == b"served"


def test_the_owner_with_the_most_lanes_gives_way_to_another(piko):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET, "--upstream.limits.sessions", "4", *QUICK)
    red, blue = (bearer(token(sub=name)) for name in ("red", "blue"))
    with (
        FakeAgent(node.upstream, "red", echo, headers=[OFFER, red]) as large,
        FakeAgent(node.upstream, "blue", echo, headers=[OFFER, blue]) as small,
        dial_lane(node, secret_of(large), red) as lane,
    ):
        lane.send(HELLO)
        with dial_lane(node, secret_of(large), red), dial_lane(node, secret_of(small), blue):
            assert next_frame(lane) == FIN


class FarProxy(Service):
    """An HTTP proxy with 20 ms of round trip, which leads tunnels to `node`, and lanes to all nodes in turn."""

    def __init__(self, node, *others):
        self.node, self.turns = node, itertools.cycle([*others, node])
        self.heads, self.lanes, self.refuses_lanes = [], [], False
        # Without its header, a lane's request means to a node what it means to an older version.
        self.hides_lanes, self.finished = False, []
        self.slots = threading.Semaphore(1000)
        self.tunnels, self.refuses_first_resumption = [], False
        # The size of each read from the node on a lane. While `drops` is set, these bytes are lost.
        self.carried, self.dropped, self.drops = [], [], False
        # The connections whose dial has ended. Only these lanes lose bytes or are cut, because an agent takes a dial
        # that closes without a response for a connection limit, and then may open no lane for minutes.
        self.established = set()
        # The agent's connections that get nothing more from the node.
        self.black_holes = []
        # Maps each connection from the agent to its connection to the node.
        self.far_sides = {}
        # The agent's connections that stay open although their far side has closed.
        self.half_open = []
        super().__init__(self.relay, raw=True, record=False)

    def relay(self, near):
        http1.read_head(near)
        if not self.slots.acquire(blocking=False):
            return near.send(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n")
        try:
            return self.carry(near)
        finally:
            self.slots.release()

    def carry(self, near):
        near.send(b"HTTP/1.1 200 OK\r\n\r\n")
        head = near.read_until(b"\r\n\r\n")
        self.heads.append(head)
        is_lane = b"x-piko-lane:" in head
        if is_lane:
            if self.refuses_lanes:
                return
            self.lanes.append(near)
        elif b"x-piko-attempt: 1\r\n" in head and self.refuses_first_resumption:
            near.send(b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n")
            return
        else:
            self.tunnels.append(near)
        with Wire(connect((next(self.turns) if is_lane else self.node).upstream, None), keep=False) as far:
            self.far_sides[near] = far
            far.send(head.replace(b"x-piko-lane:", b"x-unknown:") if self.hides_lanes else head)
            threading.Thread(target=self.copy, args=(far, near, is_lane), daemon=True).start()
            self.copy(near, far, False)
        self.finished.append(near)

    def copy(self, source, sink, is_counted):
        is_lost = False
        with contextlib.suppress(OSError):
            while data := source.sock.recv(1 << 20):
                self.established.add(source)
                time.sleep(0.01)
                # A lane that has lost bytes passes on nothing more.
                is_lost = is_lost or (is_counted and self.drops and sink in self.established)
                if is_counted:
                    (self.dropped if is_lost else self.carried).append(len(data))
                if not is_lost and sink not in self.black_holes and source not in self.half_open:
                    sink.sock.sendall(data)
        if sink not in self.half_open:
            sink.wake()

    def close_at_node(self, near):
        """Only the node detects that this connection has closed."""
        self.half_open.append(near)
        self.far_sides[near].wake()

    def cut_lanes(self):
        for lane in list(self.lanes):
            if lane in self.established:
                lane.wake()


def echo_bytes(conn):
    while data := conn.read_some():
        conn.send(data)


def far_agent(piko, proxy, node, kind, service, *flags):
    flags = ["--connect.proxy-url", f"http://{proxy.addr}", "--connect.tunnels", "1", *QUICK, *flags]
    return piko.agent(kind, node, "far", service.addr, *flags)


@contextlib.contextmanager
def transfers(addr, count=3):
    """Connections that send random bytes and check the echo. Yields a function that waits for more of that."""
    done, rounds = threading.Event(), [queue.Queue() for _ in range(count)]

    def run(progress):
        with Wire(connect(addr, PATIENCE), keep=False) as wire:
            while not done.is_set():
                wire.send(data := os.urandom(60_000))
                assert wire.read_exact(len(data)) == data
                progress.put(None)

    def proceed():
        targets = [each.qsize() + 3 for each in rounds]
        for job, each, target in zip(jobs, rounds, targets, strict=True):
            eventually(lambda job=job, each=each, target=target: job.done() or each.qsize() >= target, PATIENCE)

    with concurrent.futures.ThreadPoolExecutor(count) as threads:
        jobs = [threads.submit(run, each) for each in rounds]
        try:
            yield proceed
        finally:
            done.set()
        for job in jobs:
            job.result()


def digest(conn, head):
    conn.reply(body=hashlib.sha256(conn.read_body(head).body).digest())


def post_until(node, block, release):
    """Uploads `block` again and again, until `release` is set. Returns whether `digest` has received it all."""
    count = 0
    with Wire(connect(node.proxy, PATIENCE), keep=False) as wire:
        wire.send(b"POST / HTTP/1.1\r\nhost: x\r\nx-piko-endpoint: far\r\ntransfer-encoding: chunked\r\n\r\n")
        while not release.wait(0.02):
            wire.send(b"%x\r\n%s\r\n" % (len(block), block))
            count += 1
        wire.send(b"0\r\n\r\n")
        return http1.read_response(wire).body == hashlib.sha256(block * count).digest()


@pytest.mark.parametrize("flags", [[], ["--connect.share"]], ids=["alone", "shared"])
def test_long_streams_move_to_lanes_through_a_proxy_and_a_balancer(piko, flags):
    node, other = piko.servers(2, QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node, other) as proxy:
        far_agent(piko, proxy, node, "tcp", service, "--connect.lanes", "2", *flags)
        forward = piko.forward(node, "far", *QUICK)
        assert proxy.lanes == []
        with transfers(forward.addr) as proceed:
            eventually(lambda: node.metric(LANES) == 2 and sum(proxy.carried) > 200_000, PATIENCE)
            proceed()
        assert len(proxy.lanes) > 2, "some dials have reached the other node"
        assert (node.metric(BROKEN), other.metric(OPENED), other.listeners("far")) == (0, 0, 0)


def test_each_lane_takes_one_dial_although_the_balancer_never_picks_its_node(piko):
    node, other = piko.servers(2, [*QUICK, *keys(OLD)])
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        proxy.turns = itertools.repeat(other)
        far_agent(piko, proxy, node, "tcp", service, "--connect.lanes", "2")
        with transfers(piko.forward(node, "far", *QUICK).addr) as proceed:
            eventually(lambda: node.metric(LANES) == 2 and sum(proxy.carried) > 200_000, PATIENCE)
            assert (len(proxy.lanes), other.metric("piko_upstreams_passed_connections")) == (2, 2)
            other.stop()
            proceed()
        assert service.count == 3


@pytest.mark.slow
def test_lanes_leave_room_for_another_agent_at_a_proxy_with_a_limit(piko):
    node = piko.server(*QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        proxy.slots = threading.Semaphore(5)
        agent = far_agent(piko, proxy, node, "tcp", service)
        with transfers(piko.forward(node, "far", *QUICK).addr, count=6) as proceed:
            agent.wait_line(lambda line: line["msg"] == "lane failed" and "403" in line["error"], PATIENCE)
            eventually(lambda: node.metric(OPENED) == 4 and node.metric(LANES) == 0, PATIENCE)
            eventually(lambda: node.metric(LANES) == 2, PATIENCE)
            proceed()
            far_agent(piko, proxy, node, "tcp", service)
            assert (node.metric(OPENED), node.metric(BROKEN)) == (6, 0)


@timed(4)
def test_lanes_yield_to_a_resumption_that_an_ingress_refuses(piko, limit):
    node, release = piko.server(*QUICK), threading.Event()
    with Service(digest, record=False) as service, FarProxy(node) as proxy, concurrent.futures.ThreadPoolExecutor() as threads:
        far_agent(piko, proxy, node, "http", service)
        uploads = [threads.submit(post_until, node, os.urandom(60_000), release) for _ in range(2)]
        try:
            eventually(lambda: node.metric(LANES), PATIENCE)
            proxy.refuses_first_resumption = True
            proxy.tunnels[0].wake()
            node.wait_line(lambda line: line["msg"] == "upstream resumed")
            eventually(lambda: node.metric(LANES) == 0, min(limit, PATIENCE))
        finally:
            release.set()
        assert all(upload.result() for upload in uploads)


def test_resumable_connections_continue_when_their_lanes_break(piko):
    node = piko.server(*QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        agent = far_agent(piko, proxy, node, "tcp", service)
        with transfers(piko.forward(node, "far", *QUICK).addr) as proceed:
            for _ in range(2):
                proxy.carried, proxy.dropped = [], []
                eventually(lambda: sum(proxy.carried) > 100_000, PATIENCE)
                proxy.drops = True
                eventually(lambda: sum(proxy.dropped) > 10_000, PATIENCE)
                proxy.drops = False
                proxy.cut_lanes()
                proceed()
            eventually(lambda: node.metric(BROKEN) > 0, PATIENCE)
        assert service.count == 3
        assert "lane failed" in node.log + agent.log


@pytest.mark.slow
def test_a_longer_queue_timeout_covers_a_lost_tunnel_whose_lanes_still_work(piko):
    node = piko.server(*QUICK, "--proxy.queue-timeout", "20s")
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        far_agent(piko, proxy, node, "tcp", service)
        forward = piko.forward(node, "far", *QUICK)
        with transfers(forward.addr) as proceed:
            eventually(lambda: sum(proxy.carried) > 100_000, PATIENCE)
            proxy.black_holes = list(proxy.tunnels)
            with Wire(connect(forward.addr, PATIENCE)) as client:
                client.send(b"new")
                assert client.read_exact(3) == b"new"
            proceed()


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--connect.share"]], ids=["alone", "shared"])
def test_uploads_survive_a_cut_that_lanes_hide_from_the_agent(piko, flags):
    """As when an ingress closes a tunnel whose packets a firewall drops."""
    node, release, block = piko.server(*QUICK), threading.Event(), os.urandom(50_000)
    with Service(digest) as service, FarProxy(node) as proxy, concurrent.futures.ThreadPoolExecutor(2) as threads:
        far_agent(piko, proxy, node, "http", service, "--timeout", "2m", *flags)
        posts = [threads.submit(post_until, node, block, release) for _ in range(2)]
        try:
            eventually(lambda: sum(proxy.carried) > 100_000, PATIENCE)
            proxy.close_at_node(proxy.tunnels[0])
            eventually(lambda: len(proxy.tunnels) > 1, PATIENCE)
        finally:
            release.set()
        assert [each.result() for each in posts] == [True] * 2


@pytest.mark.parametrize("is_silent", [False, True], ids=["closed", "silent"])
def test_http_transfers_continue_when_their_lanes_break(piko, is_silent):
    """As when an ingress replica that carries only lanes stops, or loses its power."""
    node, release, block = piko.server(*QUICK), threading.Event(), os.urandom(50_000)
    with Service(digest) as service, FarProxy(node) as proxy, concurrent.futures.ThreadPoolExecutor(2) as threads:
        far_agent(piko, proxy, node, "http", service, "--timeout", "2m")
        posts = [threads.submit(post_until, node, block, release) for _ in range(2)]
        try:
            eventually(lambda: sum(proxy.carried) > 100_000, PATIENCE)
            proxy.drops = True
            eventually(lambda: sum(proxy.dropped) > 10_000, PATIENCE)
            proxy.drops = False
            if not is_silent:
                proxy.cut_lanes()
        finally:
            release.set()
        assert [each.result() for each in posts] == [True] * 2


def test_a_dial_that_reaches_a_node_without_lanes_is_closed(piko):
    node = piko.server(*QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        proxy.hides_lanes = True
        far_agent(piko, proxy, node, "tcp", service)
        with transfers(piko.forward(node, "far", *QUICK).addr) as proceed:
            eventually(lambda: proxy.lanes and proxy.lanes[0] in proxy.finished, PATIENCE)
            proceed()
        assert (node.metric(OPENED), node.listeners("far"), service.count) == (0, 1, 3)


def test_streams_stay_in_the_tunnel_if_no_lane_can_be_dialled(piko):
    node = piko.server(*QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        proxy.refuses_lanes = True
        far_agent(piko, proxy, node, "tcp", service)
        with transfers(piko.forward(node, "far", *QUICK).addr) as proceed:
            eventually(lambda: len(proxy.heads) > 1, PATIENCE)
            proceed()


def test_a_node_that_stops_moves_its_streams_back_and_finishes_them(piko):
    (node, other), release = piko.servers(2, ["--grace-period", "1m"]), threading.Event()
    block = os.urandom(50_000)

    with Service(digest) as service, FarProxy(node) as proxy, concurrent.futures.ThreadPoolExecutor(2) as threads:
        far_agent(piko, proxy, node, "http", service, "--timeout", "2m")
        posts = [threads.submit(post_until, node, block, release) for _ in range(2)]
        try:
            eventually(lambda: node.metric(LANES) >= 2, PATIENCE)
            proxy.node = other
            node.signal(signal.SIGTERM)
            eventually(lambda: node.metric(LANES) == 0, PATIENCE)
            assert node.metric(BROKEN) == 0
        finally:
            release.set()
        assert [each.result() for each in posts] == [True] * 2


def test_a_reload_turns_lanes_off(piko, tmp_path):
    node, config = piko.server(*QUICK), tmp_path / "agent.yaml"
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        text = f"listeners: [{{endpoint_id: far, addr: '{service.addr}', protocol: tcp}}]\ngrace_period: 1s\n"
        text += f"connect:\n  url: {node.upstream_url}\n  proxy_url: http://{proxy.addr}\n"
        config.write_text(text)
        agent = piko.start(PikoProcess, "agent", ["agent", "start", "--config.path", config])
        piko.until(agent, lambda: node.listeners("far"))
        with transfers(piko.forward(node, "far", *QUICK).addr) as proceed:
            eventually(lambda: sum(proxy.carried) > 100_000, PATIENCE)
            config.write_text(text + "  lanes: 0\n")
            agent.signal(signal.SIGHUP)
            eventually(lambda: node.metric(LANES) == 0, PATIENCE)
            proceed()


def test_an_agent_offers_no_lanes_on_loopback_or_when_they_are_off(piko):
    with Service(lambda conn, head: conn.service.requests.put(head)) as server, FarProxy(piko.server(*QUICK)) as proxy:
        piko.agent("http", f"http://{server.addr}", "near", "127.0.0.1:1", *QUICK)
        assert server.request(PATIENCE).get("x-piko-lanes") is None
        far_agent(piko, proxy, proxy.node, "http", server, "--connect.lanes", "0")
        assert b"x-piko-lanes" not in proxy.heads[0]


@pytest.mark.slow
def test_idle_lanes_close(piko):
    node = piko.server(*QUICK)
    with Service(echo_bytes, raw=True, record=False) as service, FarProxy(node) as proxy:
        far_agent(piko, proxy, node, "tcp", service)
        forward = piko.forward(node, "far", *QUICK)
        for _ in range(2):
            with transfers(forward.addr) as proceed:
                eventually(lambda: node.metric(LANES) >= 2, PATIENCE)
                proceed()
            eventually(lambda: node.metric(LANES) == 0, 45)
        assert node.metric(BROKEN) == 0
