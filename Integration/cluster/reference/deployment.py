# SPDX-License-Identifier: MIT
# Starts the whole reference deployment:
#
#   office   an agent behind an HTTP proxy: `web`, `db-orders` (PostgreSQL), `api` and `echo` (TCP)
#   plant    an enrolled device: `device-…` and `device-…-udp`
#   laptop   a user who has logged in, and `piko forward` for the TCP and UDP endpoints
#   hub      the ingress and the identity provider, in front of three nodes

import contextlib
import json
import pathlib
import re
import ssl
import subprocess
import types

from harness.certificates import Authority
from harness.people import KEY, Person
from harness.piko import Piko, binary, listening
from harness.proxies import Tinyproxy
from harness.real import Postgres
from harness.tokens import key_set
from harness.usage import eventually
from peer import tls
from peer.provider import Provider

from ..nodes import Cluster
from ..traffic import Service
from .daemons import Daemon, Docker, Systemd
from .network import DOMAIN, Network
from .production import INGRESSES, Production, Server

URL = f"https://{DOMAIN}"
INGRESS = f"{Network.HUB}:443"
# The local ports of the laptop's forward.
PORTS = {"db-orders": "127.0.0.1:5432", "api": "127.0.0.1:7000", "echo": "127.0.0.1:7001", "udp": "127.0.0.1:7002"}
SIZE = 3


class Deployment:
    """`supervisor`: docker or systemd, for all piko processes. `grace`: their grace period in seconds. `node_env`: more
    variables for each node, by its number. `node_flags`: more flags for all nodes. `ingress`: haproxy or nginx. Only
    with nginx: `size`, the number of nodes, and `leastconn`, which balances agents by least connections.

    `nodes`, `agent`, `device` and `forward` are daemons. `office`, `plant` and `laptop` are sites."""

    def __init__(
        self, directory, loops, supervisor="docker", grace=3, node_env=None, ingress="haproxy", size=SIZE,
        leastconn=False, node_flags=(),
    ):
        self.directory, self.supervisor, self.grace = directory, supervisor, grace
        self.node_env, self.node_flags = node_env or {}, node_flags
        self.size, self.leastconn = size, leastconn
        self.start_ingress = INGRESSES[ingress]
        self.piko = Piko(directory, loops, tokens=False)
        self.daemons = []
        self.cleanup = contextlib.ExitStack()

    def start(self):
        self.network = Network(self.directory, self.size)
        self.cleanup.callback(self.network.close)
        self.office, self.plant, self.laptop = map(self.network.site, ("office", "plant", "laptop"))
        self.start_provider()
        self.start_cluster()
        self.start_office()
        self.start_plant()
        self.start_laptop()
        self.settle()
        return self

    def close(self):
        # An orderly stop would cost each process its grace period. The events test stops.
        with self.cleanup:
            for process in self.piko.processes:
                process.kill()
            for process in self.piko.processes:
                process.check()

    def supervise(self, command, docker_timeout=10.0):
        supervisor = Systemd(command) if self.supervisor == "systemd" else Docker(docker_timeout)
        self.cleanup.callback(supervisor.close)
        return supervisor

    def start_provider(self):
        authority = Authority(self.directory)
        context = authority.server_context(authority.identity())
        self.provider = Provider(KEY, key_set(one=KEY), Network.HUB, context)
        self.cleanup.callback(self.provider.close)
        self.production = Production(self.directory, self.provider.url)
        certificate = self.production.secret("certificate").read_text()
        self.roots = self.directory / "roots.pem"
        self.roots.write_text(
            pathlib.Path(authority.roots).read_text() + certificate[certificate.index("-----BEGIN CERTIFICATE") :]
        )
        self.env = {"SSL_CERT_FILE": str(self.roots)}
        # The test's own clients dial addresses. The programs at the sites verify the name.
        trust = ssl.create_default_context(cafile=self.roots)
        trust.check_hostname = False
        for address in (INGRESS, self.provider.url.removeprefix("https://")):
            tls.trusted[address] = trust
            self.cleanup.callback(tls.trusted.pop, address)

    def start_cluster(self):
        self.cluster = Cluster(self.piko, self.network, self.size)
        timeout = float(self.production.compose["x-node"]["stop_grace_period"].removesuffix("s"))
        self.nodes = self.cluster.members = [
            Server(
                self.cluster, number, self.production, self.supervise("server", timeout), self.grace,
                {**self.env, **self.node_env.get(number, {})},
            )
            for number in range(self.size)
        ]
        for node in self.nodes:
            node.command += self.node_flags
        self.daemons += self.nodes
        self.start_nodes()
        options = {"leastconn": True} if self.leastconn else {}
        self.ingress = self.start_ingress(self.production, self.network, **options)
        self.cleanup.callback(self.ingress.close)
        self.ingress.wait_up(self.nodes, 30)

    def start_nodes(self):
        """Starts all nodes at once, since none is ready before it has found a peer."""
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            assert node.supervisor.has_started(node.process), node.process.log[-2000:]
            node.wait()

    def start_daemon(self, site, name, command, config, env=None):
        """Starts `piko agent start` or `piko forward start` at a site. `config` of the result is its file."""
        file = site.directory / f"{name}.yaml"
        file.write_text(json.dumps({**config, "connect": {"url": URL, **config.get("connect", {})}}))
        words = [command, "start", "--config.path", file]
        env = {**self.env, **(env or {})}
        daemon = Daemon(self.piko, name, words, site.prefix, env, self.supervise(command), self.grace)
        daemon.config = file
        self.daemons.append(daemon)
        return daemon.start()

    def start_service(self, site):
        service = Service(site.directory)
        with site.entered():
            service.start()
        self.cleanup.callback(service.program.kill)
        return service

    def start_office(self):
        site = self.office
        site.service = self.start_service(site)
        with site.entered():
            self.proxy = Tinyproxy(site.directory, prefix=site.prefix)
            self.cleanup.callback(self.proxy.kill)
            database = self.database = Postgres(site.directory, max_connections=450)
            self.cleanup.callback(database.kill)
        tcp = {"db-orders": database.addr, "api": site.service.web, "echo": site.service.echo}
        listeners = [{"endpoint_id": name, "addr": addr, "protocol": "tcp"} for name, addr in tcp.items()]
        listeners.append({"endpoint_id": "web", "addr": site.service.web})
        file = site.directory / "token"
        file.write_text(self.issue("agent", ",".join([*tcp, "web"])))
        config = {"connect": {"token_file": str(file)}, "listeners": listeners}
        self.agent = self.start_daemon(site, "agent", "agent", config, {"HTTPS_PROXY": self.proxy.url, "NO_PROXY": ""})
        self.endpoints = [*tcp, "web"]

    def add_database(self, endpoint):
        """Starts another PostgreSQL in the office, with an agent of its own. Returns the database."""
        site = self.office
        (site.directory / endpoint).mkdir()
        with site.entered():
            database = Postgres(site.directory / endpoint)
        self.cleanup.callback(database.kill)
        listener = {"endpoint_id": endpoint, "addr": database.addr, "protocol": "tcp"}
        config = {"connect": {"token": self.issue("agent", endpoint)}, "listeners": [listener]}
        self.start_daemon(site, endpoint, "agent", config, {"HTTPS_PROXY": self.proxy.url, "NO_PROXY": ""})
        self.endpoints.append(endpoint)
        self.settle()
        return database

    def start_plant(self):
        site = self.plant
        site.service = self.start_service(site)
        key = site.directory / "device.key"
        key.write_text(self.issue("agent", "--device", "device-*"))
        listeners = [
            {"endpoint_id": "device-*", "addr": site.service.web},
            {"endpoint_id": "device-*-udp", "addr": site.service.echo, "protocol": "udp"},
        ]
        config = {"connect": {"token_file": str(key)}, "listeners": listeners}
        self.device = self.start_daemon(site, "device", "agent", config)

        def name():
            names = (name for node in self.nodes for name in node.endpoints())
            return next((name for name in names if re.fullmatch(r"device-\w+", name)), None)

        self.device_name = eventually(name, what="the device's name")
        self.endpoints += [self.device_name, f"{self.device_name}-udp"]

    def start_laptop(self):
        self.user = self.log_in("ann", groups=["dba"])
        ports = [{"addr": PORTS[name], "endpoint_id": name} for name in ("db-orders", "api", "echo")]
        ports.append({"addr": PORTS["udp"], "endpoint_id": f"{self.device_name}-udp", "protocol": "udp"})
        self.forward = self.start_daemon(self.laptop, "forward", "forward", {"ports": ports}, self.user.env)
        with self.laptop.entered():
            self.piko.until(self.forward.process, lambda: listening(PORTS["api"]))

    def log_in(self, name, **claims):
        """Runs `piko login` on the laptop, with a browser. Returns the user."""
        entrance = types.SimpleNamespace(proxy=INGRESS)
        office = types.SimpleNamespace(piko=self.piko, provider=self.provider, domain=DOMAIN, url=URL, node=entrance)
        user = Person(office, name, **claims)
        user.prefix = self.laptop.prefix
        user.env |= self.env
        with self.laptop.entered():
            user.log_in()
        return user

    def run(self, *words, node=None):
        """Runs a piko command with the variables of a node, as `docker compose exec` does."""
        node = node or self.nodes[0]
        command = [str(word) for word in (*node.prefix, binary(), *words)]
        env = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **node.env}
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)

    def issue(self, *words):
        """A token from `piko token`."""
        done = self.run("token", *words, "--secret-file", self.production.secret("secret"))
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def tunnels(self):
        """The number of tunnels of each endpoint in `endpoints`, on all running nodes."""
        known = [node.endpoints() for node in self.cluster.living]
        return {name: sum(tunnels.get(name, 0) for tunnels in known) for name in self.endpoints}

    def lanes(self):
        """The number of lanes on all running nodes."""
        return sum(node.process.metric("piko_upstreams_lanes") for node in self.cluster.living)

    def settle(self, timeout=60.0):
        """Waits until the ingress uses every running node, and each endpoint has its two tunnels, known to all."""
        self.ingress.wait_up(self.cluster.living, timeout)
        # Least connections may lead every dial to the same node.
        enough = {1, 2} if self.leastconn else {2}
        try:
            eventually(lambda: set(self.tunnels().values()) <= enough and not self.cluster.disagreements(), timeout)
        except AssertionError:
            raise AssertionError(f"not settled: {self.tunnels()}, {self.cluster.disagreements()}") from None

    def busiest(self):
        """The node with the most tunnels. A fault there affects the most clients."""
        return max(self.cluster.living, key=lambda node: sum(node.endpoints().values()))
