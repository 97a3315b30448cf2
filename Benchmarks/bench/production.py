# SPDX-License-Identifier: MIT
# The production path: three nodes, TLS on every hop, tokens, a tenant and the default logs. Clients enter at a node
# without the tunnel. Also starts what its rows need besides: PostgreSQL, and ssh through a jump host.
"""A deployment with everything switched on."""

import base64
import glob
import http.client
import json
import os
import shutil
import ssl
import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TypeVar

from .figure import Figure
from .process import BenchError, Stage, free_ports
from .shielded import identity
from .subjects import Chain, piko, signed

HOME = "127.0.0.1"
TENANT = "acme"
T = TypeVar("T")


def until(stage: Stage, what: str, attempt: Callable[[], T], seconds: float = 60) -> T:
    """Repeats the attempt until its result is true."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        stage.check()
        try:
            if result := attempt():
                return result
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(0.1)
    raise BenchError(f"{what}: not within {seconds} s")


def alternated(figures: dict[str, Figure], plan: Any, direct: Callable[[], dict[str, float]],
               ours: Callable[[], dict[str, float]]) -> list[Figure]:
    """Measures both sides in turn. Each returns a value for every key of `figures`."""
    rounds = [(direct(), ours()) for _ in range(plan.rounds)]
    for key, figure in figures.items():
        figure.yardstick = statistics.median(one[key] for one, _ in rounds)
        figure.set_rounds(one[key] for _, one in rounds)
    return list(figures.values())


def wait_listener(stage: Stage, port: int, prefix: Sequence[str] = ()) -> None:
    """Unlike Stage.wait_port, this opens no session."""
    command = [*prefix, "ss", "-Hltn", f"sport = :{port}"]
    until(stage, f"a listener on port {port}", lambda: subprocess.check_output(command))


@dataclass
class Node:
    process: Any
    proxy: int
    upstream: int
    admin: int
    gossip: int


class Production:
    """Use it on a thread in the network namespace of the nodes. `loops`: of each process; 0 is the default."""

    def __init__(self, stage: Stage, host: str = HOME, loops: int = 0) -> None:
        self.stage, self.host = stage, host
        self.flags = ["--engine.loops", str(loops)]
        self.cert, self.key = identity(stage, {HOME, host})
        self.context = ssl.create_default_context(cafile=self.cert)
        self.secrets = {port: os.urandom(24).hex() for port in ("proxy", "upstream", "admin")}
        self.gossip_key = base64.b64encode(os.urandom(32)).decode()

        self.nodes: list[Node] = []
        for number in range(3):
            self.nodes.append(self._start_node(f"node{number}"))
        self.holder, self.entry = self.nodes[:2]
        self.agent_token = self.add_tenant(TENANT)
        self.client_token = self._token("proxy", {"tenant": TENANT, "endpoints": []})

    def _start_node(self, name: str) -> Node:
        proxy, upstream, admin, gossip = free_ports(4)
        tls = {"cert": self.cert, "key": self.key}
        config: dict[str, Any] = {
            "state_dir": self.stage.path(name),
            "proxy": {"bind_addr": f"{self.host}:{proxy}", "tls": {**tls, "client": {"root_cas": self.cert}}},
            "upstream": {"bind_addr": f"{self.host}:{upstream}", "tls": tls},
            "admin": {"bind_addr": f"{HOME}:{admin}"},
            "cluster": {"node_id": name, "join": [f"{HOME}:{node.gossip}" for node in self.nodes],
                        "gossip": {"bind_addr": f"{HOME}:{gossip}", "keys": [self.gossip_key]}},
        }
        for port, secret in self.secrets.items():
            config[port]["auth"] = {"hmac_secret_key": secret}
        path = self.stage.write(f"{name}.yaml", json.dumps(config))
        process = piko(self.stage, name, "server", "--config.path", path, *self.flags, level="info")

        node = Node(process, proxy, upstream, admin, gossip)
        until(self.stage, f"{name} is ready", lambda: self.admin("GET", "/ready", node)[0] == 200)
        return node

    def _token(self, port: str, permits: dict[str, Any]) -> str:
        now = int(time.time())
        return str(signed({"sub": "ann", "iat": now, "exp": now + 86400, "piko": permits}, self.secrets[port]))

    def admin(self, method: str, path: str, node: Node | None = None) -> tuple[int, bytes]:
        headers = {"authorization": "Bearer " + self._token("admin", {"scope": "tenants"})}
        with closing(http.client.HTTPConnection(HOME, (node or self.holder).admin, timeout=30)) as connection:
            connection.request(method, path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read()

    def add_tenant(self, name: str) -> str:
        """Returns the token of its agents."""

        def attempt() -> str:
            status, body = self.admin("PUT", f"/tenants/{name}")
            return str(json.loads(body)["token"]) if status < 300 else ""

        return until(self.stage, f"the tenant {name}", attempt)

    def headers(self, endpoint: str) -> dict[str, str]:
        return {"x-piko-endpoint": endpoint, "x-piko-authorization": f"Bearer {self.client_token}"}

    def _connect(self, port: int, token: str) -> list[str]:
        return ["--connect.url", f"https://{self.host}:{port}", "--connect.tls.root-cas", self.cert,
                "--connect.token", token, *self.flags]

    def agent(self, kind: str, endpoint: str, service: int, prefix: Sequence[str] = (), flags: Sequence[str] = ()) -> Any:
        """Returns when the entry node knows the endpoint."""
        process = piko(self.stage, f"agent-{endpoint}", "agent", kind, endpoint, f"{HOME}:{service}", *flags,
                       "--connect.tunnels", "1", *self._connect(self.holder.upstream, self.agent_token),
                       prefix=prefix, level="info")
        path, expected = ("/", 200) if kind == "http" else (f"/_piko/v1/tcp/{endpoint}", 426)

        def is_served() -> bool:
            connection = http.client.HTTPSConnection(self.host, self.entry.proxy, timeout=30, context=self.context)
            with closing(connection):
                connection.request("GET", path, headers=self.headers(endpoint))
                return connection.getresponse().status == expected

        until(self.stage, f"an agent for {endpoint}", is_served)
        return process

    @property
    def forward_flags(self) -> list[str]:
        return self._connect(self.entry.proxy, self.client_token)

    def forward(self, endpoint: str, server_port: int, prefix: Sequence[str] = ()) -> tuple[Any, int]:
        """Returns the process and its port."""
        (port,) = free_ports(1)
        process = piko(self.stage, f"forward-{endpoint}", "forward", "tcp", f"{HOME}:{port}", endpoint,
                       *self._connect(server_port, self.client_token), prefix=prefix, level="info")
        wait_listener(self.stage, port, prefix)
        return process, port

    def tcp_chain(self, endpoint: str, service: int, site: Sequence[str] = (), laptop: Sequence[str] = (),
                  flags: Sequence[str] = ()) -> Chain:
        """forward → entry node → node with the tunnel ← agent. `site` and `laptop` enter their namespaces."""
        agent = self.agent("tcp", endpoint, service, site, flags)
        forward, port = self.forward(endpoint, self.entry.proxy, laptop)
        return Chain("piko", port, [forward, self.entry.process, self.holder.process, agent])


class Postgres:
    """A server whose user logs in with SCRAM. For TLS, it uses the certificate of the stage."""

    PORT = 5432

    def __init__(self, stage: Stage, prefix: Sequence[str] = (), host: str = "*", port: int = PORT,
                 has_tls: bool = True) -> None:
        programs = max(glob.glob("/usr/lib/postgresql/*/bin"), default="")
        if not programs:
            raise BenchError("PostgreSQL is missing: scripts/install-deps bench")
        data, password = stage.path("postgres"), os.urandom(12).hex()
        as_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        os.chmod(stage.dir, 0o755)
        os.mkdir(data)
        shutil.chown(data, "postgres")
        subprocess.run([*as_user, f"{programs}/initdb", "--no-sync", "--auth=scram-sha-256", "--pwfile",
                        stage.write("password", password), data], check=True, capture_output=True, cwd=data)
        for source, name in (("cert.pem", "server.crt"), ("key.pem", "server.key")):
            shutil.chown(shutil.copy(stage.path(source), f"{data}/{name}"), "postgres")
        Path(data, "pg_hba.conf").write_text(f"{'hostssl' if has_tls else 'host'} all all all scram-sha-256\n")

        stage.start("postgres", *prefix, *as_user, f"{programs}/postgres", "-D", data, "-p", str(port),
                    "-h", host, "-k", "", "-c", f"ssl={has_tls}", "-c", "autovacuum=off")
        until(stage, "PostgreSQL", lambda: "ready to accept" in Path(stage.path("postgres.log")).read_text())
        self.query = [f"{programs}/psql", "-X", "-U", "postgres", "-Atc", "select 1"]
        self.environment = {**os.environ, "PGPASSWORD": password, "PGGSSENCMODE": "disable"}
        self.programs = programs

    def pgbench(self, port: int, *flags: str) -> str:
        """Runs pgbench against a loopback port, and returns its report."""
        command = [f"{self.programs}/pgbench", "-U", "postgres", "-h", HOME, "-p", str(port), *flags, "postgres"]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(f"pgbench: {done.stderr.strip()}")
        return done.stdout


def descendants(pid: int) -> list[int]:
    files = Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(word) for file in files for word in file.read_text().split()]
    return children + [further for child in children for further in descendants(child)]


def ssh_chain(stage: Stage, service: int, host: str = HOME, site: Sequence[str] = (), laptop: Sequence[str] = (),
              flags: Sequence[str] = ()) -> Chain:
    """`ssh -L` → jump host ← `ssh -R` → service."""
    jump, middle, port = free_ports(3)
    key = stage.path("ssh-key")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    os.makedirs("/run/sshd", exist_ok=True)
    settings = [f"ListenAddress {host}:{jump}", f"HostKey {key}", f"AuthorizedKeysFile {key}.pub", "StrictModes no",
                "PasswordAuthentication no", "PidFile none"]
    server = stage.start("sshd", "/usr/sbin/sshd", "-D", "-e", "-f", stage.write("sshd.conf", "\n".join(settings)))
    wait_listener(stage, jump)

    known = stage.write("known-hosts", f"[{host}]:{jump} {Path(key + '.pub').read_text()}")
    options = ["IdentitiesOnly=yes", "IdentityAgent=none", "BatchMode=yes", f"UserKnownHostsFile={known}"]
    ssh = ["ssh", "-N", "-F", "none", "-i", key, "-c", "aes128-gcm@openssh.com", "-p", str(jump), *flags,
           *(f"-o{option}" for option in options)]
    clients = []
    for flag, prefix, near, far in (("-R", site, middle, service), ("-L", laptop, port, middle)):
        clients.append(stage.start(f"ssh{flag}", *prefix, *ssh, flag, f"{HOME}:{near}:{HOME}:{far}", host))
    wait_listener(stage, middle)
    wait_listener(stage, port, laptop)
    return Chain("ssh", port, [*clients, *(SimpleNamespace(pid=pid) for pid in descendants(server.pid))])
