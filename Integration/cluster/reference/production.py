# SPDX-License-Identifier: MIT
# The nodes and the ingress of docker/production, as processes in network namespaces. They get the shipped files, the
# secrets of `init`, and the commands and variables of compose.yaml. Only addresses, paths and the grace period differ.

import re
import shutil
import signal
import subprocess
import tempfile

import yaml
from harness.piko import ROOT, Node, listening
from harness.process import Process
from harness.tokens import bearer, derived, token
from harness.usage import eventually
from peer.provider import CLIENT, SECRET

from ..balancer import Balancer
from ..nodes import Member
from ..place import run
from .daemons import Daemon
from .network import DOMAIN, Network


class Production:
    """A copy of docker/production after `init`."""

    def __init__(self, directory, issuer):
        self.directory = directory / "production"
        shutil.copytree(ROOT / "docker/production", self.directory, ignore=shutil.ignore_patterns("secrets", ".env"))
        command = [self.directory / "init", DOMAIN, issuer, CLIENT]
        subprocess.run(command, input=f"{SECRET}\n", text=True, stdout=subprocess.DEVNULL, timeout=60, check=True)
        variables = dict(line.split("=", 1) for line in (self.directory / ".env").read_text().splitlines())
        text = (self.directory / "compose.yaml").read_text()
        self.compose = yaml.safe_load(re.sub(r"\$\{(\w+)[^}]*\}", lambda found: variables.get(found[1], ""), text))

    def secret(self, name):
        """The file of a secret of compose.yaml."""
        return self.directory / self.compose["secrets"][name]["file"]

    def environment(self, service):
        settings = self.compose["services"][service]
        mounts = {f"/run/secrets/{name}": self.secret(name) for name in settings["secrets"]}
        return {name: str(mounts.get(value, value)) for name, value in settings["environment"].items()}

    def token(self, port, **claims):
        """A token that is signed with the current key of a port: proxy, upstream or admin."""
        return token(claims, self.key(port))

    def key(self, port):
        return derived(self.secret("secret").read_text().split()[0], port)


class GuardedNode(Node):
    """A node whose admin port needs a token."""

    production = None

    def ask(self, path, headers=()):
        return super().ask(path, headers or [bearer(self.production.token("admin"), "authorization")])


class Server(Daemon, Member):
    """A node. `config` is its own copy of server.yaml, and `state` its `state_dir`."""

    kind = GuardedNode

    def __init__(self, cluster, number, production, supervisor, grace, env):
        Member.__init__(self, cluster, number)
        self.id = f"node-{number + 1}"
        self.production = production
        network, folder = cluster.place, cluster.piko.directory / self.id
        shutil.copytree(production.directory / "config", folder)
        self.config, self.state = folder / "server.yaml", folder / "state"
        # Further nodes are like the first one.
        service = self.id if self.id in production.compose["services"] else "node-1"
        command = production.compose["services"][service]["command"].replace("/etc/piko", str(folder))
        command = command.replace("/run/secrets/secret", str(production.secret("secret"))).split()
        env = {
            **production.environment(service),
            "NODE_ID": self.id,
            **{f"NODE_{peer + 1}": network.between(peer) for peer in range(cluster.size)},
            "NODE_ADDRESS": network.between(number),
            "INGRESS": network.HUB,
            "STATE_DIRECTORY": str(self.state),
            **env,
        }
        Daemon.__init__(self, cluster.piko, self.id, command, network.prefix(number), env, supervisor, grace)

    def launch(self):
        super().launch()
        process = self.process
        process.proxy, process.upstream, process.admin = map(self.address, ("proxy", "upstream", "admin"))
        process.production = self.production

    def power_off(self):
        """The node's packets vanish, so that its peers get no reset."""
        self.cluster.place.vanish(self.number)
        self.cluster.place.cut(self.number)
        self.kill()

    def power_on(self):
        self.cluster.place.appear(self.number)
        self.cluster.place.heal(self.number)
        self.start()


class Ingress(Balancer):
    def __init__(self, production, network):
        self.place = tempfile.mkdtemp(prefix="piko-balancer-", dir="/tmp")
        stats = production.directory / "stats.cfg"
        stats.write_text(f"global\n    nbthread 1\n    stats socket {self.socket} mode 600 level admin\n")
        nodes = {f"NODE_{number + 1}": network.front(number) for number in range(len(network.names))}
        command = ["haproxy", "-db", "-f", stats, "-f", production.directory / "config/haproxy.cfg"]
        env = {**production.environment("ingress"), **nodes}
        Process.__init__(self, command, network.directory, "haproxy", env=env)

    def close(self):
        super().close()
        shutil.rmtree(self.place)


class Nginx(Process):
    """docker/ingress/nginx.conf instead of HAProxy, with the changes that its first lines ask for."""

    def __init__(self, production: Production, network: Network, leastconn: bool = False) -> None:
        text, directory = (ROOT / "docker/ingress/nginx.conf").read_text(), network.directory
        for line in re.findall(r"^# +(sysctl .*)", text, re.MULTILINE):
            run("ip", "netns", "exec", network.hub, *line.split())

        nodes = [network.front(number) for number in range(len(network.names))]
        text = re.sub(r"server 127.0.0.1(.*)", lambda line: " ".join(f"server {node}{line[1]}" for node in nodes), text)
        if leastconn:
            text = text.replace("upstream agents {", "upstream agents { least_conn;")
        text = re.sub(r"/etc/nginx/piko.\w+", str(production.secret("certificate")), text)
        paths = f"access_log off; client_body_temp_path {directory}/body; proxy_temp_path {directory}/proxy;"
        config = directory / "nginx.conf"
        config.write_text(text.replace("http {", f"http {{ {paths}"))

        # As in an ingress controller, the workers of the old configuration close their connections after a reload.
        settings = f"daemon off; pid {directory}/nginx.pid; worker_shutdown_timeout 1s;"
        self.command, self.directory = ["nginx", "-e", "stderr", "-g", settings, "-c", config], directory
        self.start()

    def start(self) -> None:
        super().__init__(self.command, self.directory, "nginx")
        eventually(lambda: listening(f"{Network.HUB}:443"), what="nginx listens")

    def up(self, node: Server) -> bool:
        """nginx has no health checks, so this asks the node."""
        return node.process.ready

    def wait_up(self, nodes: list[Server], timeout: float) -> None:
        eventually(lambda: all(map(self.up, nodes)), timeout, "every node is ready")

    def close(self) -> None:
        self.end(signal.SIGTERM)


INGRESSES = {"haproxy": Ingress, "nginx": Nginx}
