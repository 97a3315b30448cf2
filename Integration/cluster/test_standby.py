# SPDX-License-Identifier: MIT
# A standby agent gets new requests and sessions only while no primary can take them.

import collections
import concurrent.futures
import contextlib
import json
import math
import signal
import threading
import time
import types

import pytest
from harness.customer import Customer
from harness.piko import Piko, listening
from harness.ports import free_port
from harness.process import PikoProcess, Process
from harness.usage import eventually
from peer.client import Client, fetch
from peer.server import FakeServer
from support.dashboard import overview
from support.health import Patient
from support.routing import KEYS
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


def test_a_standby_cannot_be_exclusive(piko):
    ended = piko.run("agent", "http", "web", "3000", "--standby", "--exclusive")
    assert ended.child.returncode == 1 and "--standby: expected false" in ended.log and "exclusive" in ended.log


def test_a_standby_that_has_just_connected_gets_no_request_before_it_answers_a_ping(piko):
    node = piko.server("--proxy.queue-timeout", "30s")
    with Patient("primary") as first, Patient("standby") as second, concurrent.futures.ThreadPoolExecutor() as client:
        standby = piko.agent("http", node, "web", second.addr, "--standby")
        standby.signal(signal.SIGSTOP)
        response = client.submit(fetch, node.proxy, "web", "/", "POST", body=b"", timeout=60)
        time.sleep(0.3)

        standby.checked = True
        standby.kill()
        eventually(lambda: not node.listeners("web"))
        piko.agent("http", node, "web", first.addr)
        assert response.result().body == b"primary"


class Ingress:
    """HAProxy in front of the agents' port."""

    def __init__(self, piko, nodes):
        self.piko, self.addr = piko, f"127.0.0.1:{free_port()}"
        self.file = piko.directory / "haproxy.conf"
        servers = "".join(f"  server n{number} {node.upstream}\n" for number, node in enumerate(nodes))
        self.file.write_text(f"listen agents\n  mode http\n  bind {self.addr}\n  timeout connect 5s\n  option redispatch 1\n"
                             f"  timeout client 1h\n  timeout server 1h\n{servers}")
        self.start()

    def start(self):
        self.process = Process(["haproxy", "-db", "-f", self.file], self.piko.directory, "haproxy")
        eventually(lambda: listening(self.addr))

    def restart(self):
        self.process.kill()
        time.sleep(0.5)
        self.start()


class Pair:
    """A primary and a standby that serve `web` with HTTP and `db` with TCP, and a forward at each node."""

    def __init__(self, stack, piko, url, nodes, **settings):
        self.nodes = nodes
        self.agents = {}
        for name in ("primary", "standby"):
            shared = {"addr": stack.enter_context(Patient(name)).addr, "standby": name == "standby"}
            listeners = [{"endpoint_id": "web", **shared}, {"endpoint_id": "db", "protocol": "tcp", **shared}]
            self.agents[name] = Customer(piko, url, listeners, **{"grace_period": "1s", **settings}).start()
        stack.callback(piko.stop)
        self.forwards = [piko.forward(node, "db", "--grace-period", "1s") for node in nodes]
        self.settle()

    def settle(self):
        wanted = 2 * min(2, len(self.nodes))
        eventually(lambda: all(sum(node.listeners(name) for node in self.nodes) == wanted for name in ("web", "db")), 60)
        eventually(lambda: self.answers_during(lambda: time.sleep(0.2)).keys() == {"primary"})

    def answers_during(self, event, method="POST", hold_ends=math.inf):
        """Sends a request or opens a session every 50 ms, from the start of the event until its end.

        On a busy machine, the primary can return too late. So the standby's answers after `hold_ends` do not count."""

        def ask(number):
            node = number // 2 % len(self.nodes)
            addr = self.forwards[node].addr if number % 2 else self.nodes[node].proxy
            answer = fetch(addr, "web", "/", method, body=b"", timeout=30)
            if (answer.status, answer.body) == (200, b"standby") and time.monotonic() > hold_ends:
                return None
            return answer.body.decode() if answer.status == 200 else f"{answer.status} {answer.body}"

        def keep_asking():
            while not has_ended.is_set():
                answers.append(clients.submit(ask, len(answers)))
                time.sleep(0.05)

        answers, has_ended = [], threading.Event()
        with concurrent.futures.ThreadPoolExecutor(200) as clients:
            asking = clients.submit(keep_asking)
            # A process ends with the thread that has started it.
            try:
                event()
            finally:
                has_ended.set()
            asking.result()
            return collections.Counter(answer.result() for answer in answers if answer.result() is not None)


@pytest.mark.plain("the ingress has no certificate")
@pytest.mark.tokenless("the agents' files have no token")
def test_a_restart_of_the_ingress_sends_nothing_to_the_standby(piko):
    piko.servers(3, [*KEYS, "--grace-period", "1s"])
    nodes = list(piko.processes)
    with contextlib.ExitStack() as stack:
        ingress = Ingress(piko, nodes)
        stack.callback(lambda: ingress.process.kill())
        pair = Pair(stack, piko, f"http://{ingress.addr}", nodes)
        primary = pair.agents["primary"].agent

        def restart():
            # The standby is sure to return first.
            primary.signal(signal.SIGSTOP)
            ingress.restart()
            time.sleep(0.7)
            primary.signal(signal.SIGCONT)
            time.sleep(0.5)

        assert pair.answers_during(restart, "GET", time.monotonic() + 3.5).keys() <= {"primary"}
        pair.settle()

        # A POST that a node has sent into a dead tunnel cannot be retried.
        pair.agents["primary"].kill()
        eventually(lambda: all(sum(node.listeners(name) for node in nodes) == 2 for name in ("web", "db")))
        assert pair.answers_during(lambda: time.sleep(0.5)).keys() == {"standby"}


@pytest.mark.plain("the agents' files have no certificate")
@pytest.mark.tokenless("the agents' files have no token")
@pytest.mark.alone
def test_a_request_goes_to_a_returning_standby_rather_than_time_out(piko):
    entry, home = piko.servers(2, ["--proxy.timeout=2s", "--grace-period", "1s"])
    with contextlib.ExitStack() as stack:
        ingress = Ingress(piko, [home])
        stack.callback(lambda: ingress.process.kill())
        pair = Pair(stack, piko, f"http://{ingress.addr}", [home], connect={"tunnels": 1})
        pair.agents["primary"].kill()
        ingress.restart()
        eventually(lambda: home.listeners("web") == 1)
        piko.spread(home, "web")
        assert [fetch(node.proxy, "web", "/", "POST", body=b"").body for node in (entry, home)] == [b"standby"] * 2


@pytest.mark.plain("the ingress has no certificate")
@pytest.mark.tokenless("the test reads gossip without a token")
def test_a_rolling_upgrade_does_not_hold_a_standby_that_has_taken_over(piko):
    old = piko.server("--grace-period", "30s")
    successors = [types.SimpleNamespace(upstream=f"127.0.0.1:{free_port()}") for _ in range(2)]
    with Patient("standby") as service, contextlib.ExitStack() as stack:
        ingress = Ingress(piko, [old, *successors])
        stack.callback(lambda: ingress.process.kill())
        piko.agent("http", f"http://{ingress.addr}", "web", service.addr, "--standby", "--connect.tunnels", "1")
        stack.callback(piko.stop)
        eventually(lambda: old.listeners("web"))

        # At its second move, the agent has lost a tunnel.
        for successor in successors:
            node = piko.server("--cluster.join", old.gossip, "--upstream.bind-addr", successor.upstream, "--grace-period", "30s")
            old.signal(signal.SIGTERM)
            assert old.wait(40) == 0
            assert fetch(node.proxy, "web").body == b"standby"

            # A hold would have left its key, or the key's tombstone.
            name = json.loads(node.ask("/status/cluster/nodes/local").body)["id"]
            keys = node.ask(f"/status/gossip/nodes/{name}").body
            assert b"standby:web" in keys and b"returning:web" not in keys
            old = node


@pytest.mark.parametrize("size", [1, 2])
def test_a_pool_loses_nothing_while_its_primary_drains(piko, size):
    entry, home = piko.servers(size)
    with Patient("primary") as primary, Patient("standby") as standby:
        agent = piko.agent("tcp", home, "db", primary.addr, "--grace-period", "1h")
        piko.agent("tcp", entry, "db", standby.addr, "--standby", "--grace-period", "1s")
        forward = piko.forward(home, "db", "--grace-period", "1s")
        pool = [Client(forward.addr) for _ in range(8)]
        assert {session.request("db").response().body for session in pool} == {b"primary"}

        agent.signal(signal.SIGTERM)
        eventually(lambda: fetch(forward.addr, "db").body == b"standby")
        for index, old in enumerate(pool):
            pool[index] = Client(forward.addr)
            assert pool[index].request("db").response().body == b"standby"
            old.close()
        assert agent.wait(30) == 0
        for session in pool:
            with session:
                assert session.request("db").response().body == b"standby"
