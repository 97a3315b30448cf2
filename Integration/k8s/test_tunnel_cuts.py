# SPDX-License-Identifier: MIT
# Requests survive a cut tunnel behind Traefik. Each event happens twice, under a load that repeats nothing. The agent
# has a machine of its own, the office. The clients run on the router, and reach a server directly or through Traefik.

import contextlib
import itertools
import os
import signal
import sys
import time

import pytest
from cluster.place import enter
from cluster.traffic import PROGRAMS, Load, Streams
from harness.usage import eventually

from .cluster import INGRESS, is_ready
from .machines import Machine
from .page import Reader

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

NAMESPACE, DOMAIN, NET = "cuts", "old.example.com", "192.168.78"
LEEWAY = 30


@pytest.fixture(scope="module")
def release(kubernetes):
    """The servers of the manual's page, in a namespace of their own."""
    Reader(kubernetes).shell(f"""
        kubectl create namespace {NAMESPACE}
        kubectl -n {NAMESPACE} create secret tls piko-web --cert cert.pem --key key.pem
        helm -n {NAMESPACE} install piko ./charts/piko -f piko.yaml --set domain={DOMAIN}
        kubectl -n {NAMESPACE} rollout status statefulset/piko""")
    yield
    kubernetes.kubectl("delete", "namespace", NAMESPACE, "--wait=false")


class Office:
    """A service and its agent, whose token lasts `lifetime` seconds."""

    def __init__(self, kubernetes):
        self.kubernetes, self.hosts = kubernetes, itertools.count(2)
        self.machine = Machine(f"office-{os.urandom(3).hex()}", kubernetes.directory, kubernetes.outside.env)
        self.posts, self.token_file = self.machine.folder / "posts", self.machine.folder / "token"

    def start(self, lifetime):
        link = self.machine.name
        self.machine.boot(self.kubernetes.directory / "resolv.conf", is_kept=False)
        self.kubernetes.control.configure_network(
            f"link add {link} type veth peer name eth0 netns {self.machine.pid}",
            f"address add {NET}.1/24 dev {link}", f"link set {link} up")
        self.take_address()

        self.write_token(lifetime)
        self.machine.start(
            "service", sys.executable, PROGRAMS / "service.py", "--web=3000", "--echo=3001", f"--posts={self.posts}")
        self.machine.start(
            "agent", "piko", "agent", "http", link, "3000", f"--connect.url=https://{DOMAIN}",
            f"--connect.token-file={self.token_file}")

    def read_log(self, program):
        return (self.machine.folder / f"{program}.log").read_text()

    def print_logs(self):
        """pytest shows them if the test has failed."""
        for program in ("service", "agent"):
            lines = [line for line in self.read_log(program).splitlines() if '"request_id"' not in line]
            print(*lines[-40:], sep="\n", file=sys.stderr)

    def stop(self):
        self.kubernetes.control.configure_network(f"link delete {self.machine.name}")
        self.machine.halt()

    def sign(self, *words):
        return self.kubernetes.kubectl("-n", NAMESPACE, "exec", "piko-0", "--", "/piko", "token", *words).strip()

    def write_token(self, lifetime):
        new = self.token_file.with_suffix(".new")
        new.write_text(self.sign("agent", self.machine.name, "--name=office", f"--expiry={lifetime}s"))
        new.replace(self.token_file)
        self.token_end = time.monotonic() + lifetime + LEEWAY

    def take_address(self):
        self.machine.configure_network("address flush dev eth0")
        self.machine.configure_network(
            f"address add {NET}.{next(self.hosts)}/24 dev eth0", "link set eth0 up", f"route add default via {NET}.1")


def traefik_restarts(office):
    office.kubernetes.kubectl("-n", "traefik", "rollout", "restart", "deployment/traefik")
    office.kubernetes.kubectl("-n", "traefik", "rollout", "status", "deployment/traefik")
    eventually(lambda: len(office.kubernetes.pods("traefik")) == 2, 90, "the old pods of Traefik exit")


def connections_expire(office):
    for _ in range(2):
        assert INGRESS in office.machine.run("ss", "-tnK", "dst", f"{INGRESS}:443")
        time.sleep(5)


def address_changes(office):
    office.take_address()
    time.sleep(12)


def token_expires(office):
    end = office.token_end
    office.write_token(30)
    time.sleep(max(0, end + 2 - time.monotonic()))


@contextlib.contextmanager
def on_router(kubernetes):
    with open("/proc/thread-self/ns/net", "rb") as home:
        enter(f"/proc/{kubernetes.control.pid}/ns/net")
        try:
            yield
        finally:
            enter(f"/proc/self/fd/{home.fileno()}")


@pytest.mark.parametrize(
    "event, max_pause", [(traefik_restarts, 3), (connections_expire, 3), (address_changes, 10), (token_expires, 3)])
def test_requests_survive(kubernetes, release, tmp_path, event, max_pause):
    office, loads, streams = Office(kubernetes), {}, {}
    with contextlib.ExitStack() as stack:
        token, host = office.sign("client", "*"), f"{office.machine.name}.{DOMAIN}"
        stack.callback(office.stop)
        office.start(lifetime=5 if event is token_expires else 3600)
        stack.callback(office.print_logs)
        eventually(lambda: kubernetes.fetch(f"{INGRESS}:443", "/", None, host)[0] == 401, 60, "Traefik has the routes")

        server = next(filter(is_ready, kubernetes.pods(NAMESPACE)))["status"]["podIP"]
        routes = {"direct": (f"{server}:8000", [])}
        if event is not traefik_restarts:
            routes["traefik"] = (f"{INGRESS}:443", ["--roots", kubernetes.roots])
        eventually(lambda: '"msg":"connected to server"' in office.read_log("agent"), 60, "the agent connects")
        time.sleep(3)  # for its second tunnel, and for gossip

        with on_router(kubernetes):
            for name, (address, flags) in routes.items():
                flags += ["--name", host, "--token", token]
                loads[name] = Load(tmp_path, address, "web", 8, 4, name=name, flags=flags)
                stack.callback(loads[name].kill)
                for kind in ("websocket", "events"):
                    words = ["--kind", kind, *flags]
                    streams[name, kind] = Streams(tmp_path, address, name + kind, 2, 0.1, flags=words)
                    stack.callback(streams[name, kind].kill)

        for _ in range(2):
            time.sleep(3)
            event(office)
        for program in [*loads.values(), *streams.values()]:
            program.signal(signal.SIGTERM)
        for program in [*loads.values(), *streams.values()]:
            assert program.wait(30) == 0, program.log

    requests = [load.result() for load in loads.values()]
    talks = [talk for each in streams.values() for talk in each.result().all]
    pause = max(*(each.gap()[0] for each in requests), *(talk.longest for talk in talks))
    print(f"{sum(map(len, requests))} requests and {len(talks)} streams, longest pause {pause:.1f} s")
    assert not [each.reasons() for each in requests if each.failed]
    assert {talk.how for talk in talks} == {"alive"}
    posts = office.posts.read_bytes().split()
    assert posts and len(posts) == len(set(posts)), "no POST arrives twice"
    assert pause < max_pause
