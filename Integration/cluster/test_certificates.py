# SPDX-License-Identifier: MIT
# Automatic certificates in a cluster: one node orders, all have the result, and no key is readable between them. Each
# node has a network of its own, so that the cluster can be split and what nodes send to each other can be read. The
# third node has no disk. The authority (harness/acme.py) asks it for all proofs.

import contextlib
import pathlib
import re
import socket
import ssl
import threading
import time

import pytest
from harness import acme
from harness.piko import Node
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.service import reply

from cluster.place import Namespaces

pytestmark = [
    pytest.mark.namespaces,
    pytest.mark.plain("the nodes get their certificates from the authority"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.timeout(240),
]
DOMAIN = "piko.example.com"
WEB = f"web.{DOMAIN}"
KEY = "a5" * 32
SIZE, DISKLESS = 3, 2


class Cluster:
    def __init__(self, piko, directory, certificates):
        self.piko, self.directory = piko, directory
        self.place = Namespaces(SIZE)
        host = self.place.address(DISKLESS, "proxy").split(":")[0]
        self.authority = acme.Authority(directory, certificates, self.place.HUB, host, refused=0)
        self.front = self.authority.front
        self.roots = directory / "issuers.pem"
        self.roots.write_text(self.authority.roots())
        self.nodes = []

    def start(self):
        self.nodes = [self.node(number) for number in range(SIZE)]
        for node in self.nodes:
            self.piko.until(node, lambda node=node: node.ready and node.active == SIZE, 30)

    def node(self, number):
        others = [self.place.gossip(other) for other in range(SIZE) if other != number]
        flags = [
            *["--domain", DOMAIN, "--proxy.redirect-addr", "0.0.0.0:80", "--acme.directory", self.authority.directory],
            *["--upstream.auth.hmac-secret-key", SECRET, "--proxy.tls.client.root-cas", str(self.roots)],
            *["--cluster.node-id", f"n{number}", "--cluster.gossip.bind-addr", self.place.gossip(number)],
            *["--cluster.gossip.keys", KEY, "--cluster.join", ",".join(others), "--grace-period", "1s"],
            # The tests count ACME orders. With slower gossip, two nodes can order the same certificate.
            *["--cluster.gossip.interval", "100ms"],
            *([] if number == DISKLESS else ["--state-dir", str(self.directory / f"state-{number}")]),
        ]
        command = self.piko.looped("server", *self.place.flags(number), *flags)
        env = {**self.authority.env, "STATE_DIRECTORY": ""}
        node = self.piko.start(Node, f"n{number}", command, prefix=self.place.prefix(number), env=env)
        node.proxy, node.upstream, node.admin = (
            self.place.address(number, port) for port in ("proxy", "upstream", "admin")
        )
        return node

    def connect(self, number, host):
        """Returns the serial number of the certificate that a node shows for a host. Raises an error if it has none."""
        context = self.authority.trusting()
        with socket.create_connection((f"10.77.0.{10 + number}", 8000), 35) as plain:
            return context.wrap_socket(plain, server_hostname=host).getpeercert()["serialNumber"]

    def serial(self, number, host=WEB):
        """The same, or None if the node has no valid one."""
        with contextlib.suppress(ssl.SSLError, ConnectionResetError):
            return self.connect(number, host)
        return None

    def first_serial(self, number):
        """The same for the domain and the first client that gets into the port."""
        def connect():
            with contextlib.suppress(ConnectionError):
                return self.connect(number, DOMAIN)
        return eventually(connect, 20, "an open port")

    def status(self, number, host=WEB):
        """The status of the response that a node gives to a request for this host."""
        plain = socket.create_connection((f"10.77.0.{10 + number}", 8000), 35)
        with plain, self.authority.trusting().wrap_socket(plain, server_hostname=host) as tls:
            tls.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
            return int(tls.recv(4096).split()[1])

    def agree(self, host=WEB, numbers=(0, 1, 2)):
        """Whether these nodes show the same certificate."""
        serials = {self.serial(number, host) for number in numbers}
        return len(serials) == 1 and None not in serials

    @contextlib.contextmanager
    def agents(self, *numbers):
        """Agents of the endpoint web, each at one of these nodes. All nodes know them."""
        with contextlib.ExitStack() as stack:
            for number in numbers:
                agent = FakeAgent(self.nodes[number].upstream, "web", reply(), headers=[bearer(token())])
                stack.enter_context(agent)
            for node in self.nodes:
                eventually(lambda node=node: sum(each["upstreams"] for each in node.nodes) == len(numbers))
            yield

    def close(self):
        try:
            self.piko.stop()
        finally:
            self.authority.close()
            self.place.close()


@pytest.fixture
def cluster(piko, tmp_path, authority):
    cluster = Cluster(piko, tmp_path, authority)
    yield cluster
    cluster.close()


class Listener:
    """Reads all frames between the nodes."""

    def __init__(self, count):
        self.frames = []
        for number in range(count):
            wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
            wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
            wire.bind((f"b{number}", 0))
            threading.Thread(target=self.read, args=(wire,), daemon=True).start()

    def read(self, wire):
        with wire, contextlib.suppress(OSError):  # the network is gone when the test has ended
            while True:
                self.frames.append(wire.recv(1 << 17))

    def has(self, text):
        return any(text in frame for frame in self.frames)


@pytest.mark.slow
def test_one_node_orders_and_no_key_is_readable_between_the_nodes(cluster):
    listener = Listener(SIZE)
    cluster.start()
    with cluster.agents(0):
        eventually(lambda: cluster.agree(DOMAIN), 40, "the domain")
        assert cluster.serial(1)
        eventually(cluster.agree, 10, "the same certificate everywhere")
        assert cluster.status(1) == 200, "nodes accept each other's certificate"
        assert cluster.front.count("order-plz") == 2
    keys = 0
    for path in pathlib.Path(cluster.directory).glob("state-*/*/*"):
        for key in re.findall(rb"-----BEGIN PRIVATE KEY-----\n(.*?)-----END", path.read_bytes(), re.DOTALL):
            keys += 1
            assert not any(listener.has(line) for line in key.split()), "a key in plain text"
    assert keys == 6, "the account and two certificates on two disks"
    assert sum(map(len, listener.frames)) > 50_000 and not listener.has(b"PRIVATE KEY")
    marker = b"visible in plain text"
    cluster.place.within(0, lambda: socket.socket(type=socket.SOCK_DGRAM).sendto(marker, ("10.78.0.11", 9)))
    eventually(lambda: listener.has(marker), what="the listener hears plain text")


def kill_in_the_middle_of_an_order(cluster):
    gate = cluster.front.gates["finalize-order"] = threading.Event()
    threading.Thread(target=cluster.serial, args=(0,), daemon=True).start()
    eventually(lambda: cluster.front.count("finalize-order") == 2, 30, "an order")
    assert cluster.front.askers[-1] == "10.77.0.10"
    cluster.nodes[0].checked = True
    cluster.nodes[0].kill()
    gate.set()


@pytest.mark.slow
def test_another_node_takes_over_if_one_dies_in_the_middle_of_an_order(cluster):
    cluster.start()
    eventually(lambda: cluster.agree(DOMAIN), 40, "the domain")
    with cluster.agents(DISKLESS):
        kill_in_the_middle_of_an_order(cluster)
        start = time.monotonic()
        eventually(lambda: cluster.agree(numbers=(1, 2)), 60, "a certificate from another node")
        print(f"taken over after {time.monotonic() - start:.1f} s")
    assert cluster.front.count("order-plz") == 3


def test_an_order_goes_on_at_once_when_the_node_that_died_in_the_middle_of_it_is_back(cluster):
    cluster.start()
    eventually(lambda: cluster.agree(DOMAIN), 40, "the domain")
    with cluster.agents(DISKLESS):
        kill_in_the_middle_of_an_order(cluster)
        cluster.nodes[0] = cluster.node(0)
        # Without it, the others would wait for 20 s.
        eventually(lambda: cluster.front.count("order-plz") == 3, 15, "a new order")
        eventually(cluster.agree, 30, "the same certificate everywhere")


@pytest.mark.slow
def test_halves_of_a_split_order_twice_and_agree_afterwards(cluster):
    cluster.start()
    eventually(lambda: cluster.agree(DOMAIN), 40, "the domain")
    with cluster.agents(0, 1):
        cluster.place.cut(0)
        first, second = cluster.serial(0), cluster.serial(1)
        assert None not in (first, second) and first != second
        cluster.place.heal(0)
        eventually(cluster.agree, 60, "one certificate")
        assert cluster.front.count("order-plz") == 3


@pytest.mark.slow
def test_a_node_without_a_disk_gets_its_certificates_from_the_others(cluster):
    cluster.start()
    with cluster.agents(0):
        assert cluster.serial(DISKLESS)
        assert cluster.agree()
    assert f"10.77.0.{10 + DISKLESS}" not in cluster.front.askers


def test_the_first_client_after_a_restart_gets_a_certificate(cluster):
    cluster.start()
    eventually(lambda: cluster.agree(DOMAIN), 40, "the domain")
    first = cluster.serial(0, DOMAIN)
    for number in (0, DISKLESS):
        cluster.nodes[number].stop()
        cluster.nodes[number] = cluster.node(number)
        assert cluster.first_serial(number) == first
