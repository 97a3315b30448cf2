# SPDX-License-Identifier: MIT
# A standby agent gets new requests and sessions only while no primary can take them.

import collections
import concurrent.futures
import contextlib
import json
import threading
import time

import pytest
from harness import builds, older
from harness.piko import Piko
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import Client, fetch
from peer.server import FakeServer
from support.dashboard import overview
from support.health import Patient
from support.sticky import Jar

from .balancer import Balancer
from .nodes import Cluster
from .place import Loopback

MODES = pytest.mark.parametrize("mode", ["local", "cluster"])


class Sites:
    """Three nodes behind HAProxy, a forward, and two sites that serve `web` with HTTP and `db` with TCP."""

    def __init__(self, stack, piko, mode):
        self.piko = piko
        self.services = {name: stack.enter_context(Patient(name)) for name in ("primary", "standby")}
        place = stack.enter_context(contextlib.closing(Loopback()))
        flags = ["--proxy.load-balancing", mode, "--grace-period", "10s", "--proxy.access-log.disable"]
        self.cluster = Cluster(piko, place, 3, flags)
        self.cluster.start()
        self.balancer = Balancer(piko.directory, self.cluster.members, armour=piko.armour)
        stack.callback(self.balancer.close)
        stack.callback(piko.stop)
        self.balancer.wait_up(self.cluster.members)

        self.primary = self.start("primary")
        self.start("standby")
        self.settle()
        self.forward = piko.forward(self.balancer.proxy_url, "db", "--grace-period", "1s")
        eventually(lambda: self.answers(12).keys() == {"primary"})

    def start(self, name):
        addr = self.services[name].addr
        shared = {"addr": addr, "standby": name == "standby", "health": f"http://{addr}/healthz"}
        listeners = [{"endpoint_id": "web", **shared}, {"endpoint_id": "db", "protocol": "tcp", **shared}]
        file = self.piko.directory / f"{name}.yaml"
        file.write_text(json.dumps({"connect": {"url": self.balancer.upstream_url}, "listeners": listeners}))
        return self.piko.start(PikoProcess, name, self.piko.looped("agent", "start", "--config.path", file, *self.piko.dialling))

    def settle(self):
        eventually(lambda: all(sum(node.listeners(name) for node in self.cluster.living) == 4 for name in ("web", "db")), 60)
        self.cluster.converge()

    def ask(self, number):
        """A GET, a POST or a session. Returns the site that has answered, or the error."""
        addr = self.forward.addr if number % 3 == 2 else self.balancer.proxy
        answer = fetch(addr, "web", "/", *(("POST", [], b"") if number % 3 == 1 else ()), timeout=30)
        return answer.body.decode() if answer.status == 200 else f"{answer.status} {answer.body}"

    def answers(self, count):
        with concurrent.futures.ThreadPoolExecutor(4) as clients:
            return collections.Counter(clients.map(self.ask, range(count)))

    def seconds_until(self, site):
        start = time.monotonic()
        eventually(lambda: self.answers(18).keys() == {site}, 30)
        return time.monotonic() - start


@pytest.fixture
def sites(piko, mode):
    with contextlib.ExitStack() as stack:
        yield Sites(stack, piko, mode)


def fail_over_and_back(sites, fault, count):
    """Returns the seconds from the primary's return until it has all new work."""
    if fault == "unhealthy":
        sites.services["primary"].status = 503
        sites.seconds_until("standby")
    elif fault == "killed":
        sites.primary.checked = True
        sites.primary.kill()
    else:
        sites.primary.stop()
    assert sites.answers(count) == {"standby": count}

    with Client(sites.forward.addr) as session:
        assert session.request("db").response().body == b"standby"
        if fault == "unhealthy":
            sites.services["primary"].status = 200
        else:
            sites.primary = sites.start("primary")
        seconds = sites.seconds_until("primary")
        sites.settle()
        assert sites.answers(count) == {"primary": count}
        assert session.request("db").response().body == b"standby"
    return seconds


@MODES
def test_the_standby_serves_only_while_the_primary_is_gone(sites):
    assert sites.answers(60) == {"primary": 60}
    fail_over_and_back(sites, "stopped", 60)


@MODES
@pytest.mark.alone
@pytest.mark.timeout(300)
def test_new_work_returns_within_five_seconds_after_each_fault(sites):
    assert sites.answers(1500) == {"primary": 1500}
    seconds = [(fault, fail_over_and_back(sites, fault, 150)) for fault in ("killed", "stopped", "unhealthy") for _ in range(2)]
    print(seconds)
    assert max(each for _, each in seconds) < 5


@MODES
@pytest.mark.slow
def test_a_rolling_restart_sends_nothing_to_the_standby(sites):
    answers, done = collections.Counter(), threading.Event()

    def load():
        while not done.is_set() or answers.total() < 1000:
            answers.update(sites.answers(30))

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        loading = thread.submit(load)
        try:
            for node in sites.cluster.members:
                node.stop()
                node.start()
                sites.balancer.wait_up([node])
                sites.settle()
        finally:
            done.set()
        loading.result()
    print(answers)
    assert answers.keys() == {"primary"}


def test_sticky_users_stay_with_the_standby_and_new_ones_get_the_primary(piko):
    one, two = piko.servers(2)

    def start(node, service, *flags):
        for kind, endpoint in (("http", "shop"), ("tcp", "db")):
            piko.agent(kind, node, endpoint, service.addr, "--sticky", *flags)

    with Patient("primary") as primary, Patient("standby") as standby:
        start(two, standby, "--standby")
        eventually(lambda: fetch(one.proxy, "shop").body == b"standby" == fetch(one.proxy, "db").body)
        browser, forward = Jar(), piko.forward(one, "db")
        assert browser.get(one) == b"standby" == fetch(forward.addr, "db").body

        start(one, primary)
        eventually(lambda: Jar().get(two) == b"primary" == fetch(two.proxy, "db").body)
        assert browser.names(one, two) == {b"standby"}
        assert fetch(forward.addr, "db").body == b"standby"
        assert {fetch(piko.forward(node, "db").addr, "db").body for node in (one, two) * 3} == {b"primary"}


def test_a_primary_that_cannot_reach_its_service_is_passed_over(piko):
    one, two = piko.servers(2)
    with Patient("standby") as standby:
        with Patient("primary") as primary:
            piko.agent("http", one, "web", primary.addr)
            piko.agent("http", two, "web", standby.addr, "--standby")
            eventually(lambda: fetch(two.proxy, "web").body == b"primary")
            eventually(lambda: overview(one)["endpoints"][0]["tunnels"] == 2)
        assert [fetch(node.proxy, "web").body for node in (two, one) * 3] == [b"standby"] * 6

        with Patient("primary", port=primary.port):
            eventually(lambda: fetch(two.proxy, "web").body == b"primary")


def test_a_request_that_the_primary_forbids_does_not_reach_the_standby(piko, service):
    one, two = piko.servers(2)
    piko.agent("http", one, "web", service.addr, "--allow-requests", "GET /open")
    piko.agent("http", two, "web", service.addr, "--standby")
    eventually(lambda: fetch(two.proxy, "web", "/secret").status == 403)
    assert [fetch(node.proxy, "web", "/secret").status for node in (one, two) * 3] == [403] * 6


def test_status_shows_a_standby_and_documented_responses_stay_the_same(piko, service):
    one, two = piko.servers(2)
    piko.agent("http", one, "web", service.addr)
    standby = piko.agent("http", two, "web", service.addr, "--standby")
    eventually(lambda: len(json.loads(one.ask("/status/agents").body)) == 2)

    def status(node, *words):
        return piko.run("server", "status", *words, "--server.url", node.admin_url, *piko.asking).out

    assert [row.get("standby") for row in json.loads(status(one, "agents", "--output", "json"))] in ([None, True], [True, None])
    assert "STANDBY" in status(two) and "STANDBY" not in status(one)
    assert overview(two)["endpoints"][0]["standby_tunnels"] == 1
    for page in ("agents", "endpoints", "fleet", "problems"):
        assert b"standby" not in one.ask(f"/status/{page}").body + two.ask(f"/status/{page}").body
    assert [row["state"] for row in json.loads(one.ask("/status/endpoints").body)] == ["online"]
    assert "does not support standby" not in standby.log


def test_an_agent_warns_if_its_node_does_not_know_standby(tmp_path, service):
    with contextlib.ExitStack() as stack:
        server, piko = stack.enter_context(FakeServer()), Piko(tmp_path, 1)
        stack.callback(piko.stop)
        agent = piko.agent("http", f"http://{server.addr}", "web", service.addr, "--standby", "--grace-period", "1s")
        assert agent.wait_line(lambda line: "does not support standby" in line["msg"])["level"] == "warn"


@pytest.mark.long
@pytest.mark.builds
@pytest.mark.timeout(2400)
@pytest.mark.plain("the older program gets its own flags")
@pytest.mark.tokenless("the older program gets its own flags")
@pytest.mark.parametrize("mode", ["local", "cluster"])
def test_nodes_agents_and_forwards_of_0_5_0_prefer_the_primary(piko, mode):
    program, flags = builds.release_0_5_0(), ["--proxy.load-balancing", mode]
    new = piko.server(*flags)
    home, empty = (older.start(piko, program, "--cluster.join", new.gossip, *flags) for _ in range(2))
    eventually(lambda: new.active == home.active == empty.active == 3)

    def answers():
        return {fetch(addr, "web", "/", method, body=b"").body for addr in addrs for method in ("GET", "POST") * 10}

    with Patient("primary") as primary, Patient("standby") as standby:
        piko.agent("tcp", new, "web", standby.addr, "--standby")
        eventually(lambda: fetch(empty.proxy, "web").body == b"standby")
        forwards = [piko.forward(node, "web", prefix=older.prefix(program)) for node in (new, empty)]
        addrs = [node.proxy for node in (new, home, empty)] + [forward.addr for forward in forwards]
        eventually(lambda: answers() == {b"standby"})
        for _ in range(2):
            agent = piko.agent("tcp", home, "web", primary.addr, prefix=older.prefix(program))
            eventually(lambda: answers() == {b"primary"})
            assert all(answers() == {b"primary"} for _ in range(3))
            assert [row["state"] for row in json.loads(empty.ask("/status/endpoints").body)] == ["online"]
            agent.stop()
            assert answers() == {b"standby"}
        assert [row["state"] for row in json.loads(empty.ask("/status/endpoints").body)] == ["online"]


def test_a_standby_cannot_be_exclusive(piko):
    ended = piko.run("agent", "http", "web", "3000", "--standby", "--exclusive")
    assert ended.child.returncode == 1 and "--standby: expected false" in ended.log and "exclusive" in ended.log
