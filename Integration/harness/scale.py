# SPDX-License-Identifier: MIT
# A cluster with stand-in agents in a network namespace of its own, where iptables counts the bytes between nodes.
# For tests and benchmarks. Needs root, and only the standard library.

import contextlib
import ctypes
import http.client
import json
import os
import random
import secrets
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from .process import PikoProcess
from .stand_ins import StandIns, endpoint, sign
from .usage import allocated

# A node's port is one of these plus its number.
PROXY, UPSTREAM, ADMIN, GOSSIP = 8000, 8100, 8200, 8300
# Only nodes send from NODES to NODES.
NODES, CLIENTS = "127.0.0.1", "127.0.0.2"
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
Response = tuple[int, bytes]


def run(command: str) -> str:
    return subprocess.check_output(command.split(), text=True, timeout=120)


def wait_for(what: str, condition: Callable[[], object], timeout: float = 120, interval: float = 0.25) -> None:
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, f"{what}: not within {timeout} s"
        time.sleep(interval)


def request(port: int, path: str, headers: dict[str, str], method: str = "GET") -> Response:
    """The status is 0 if no response arrives."""
    with contextlib.closing(http.client.HTTPConnection(NODES, port, 60, (CLIENTS, 0))) as connection:
        try:
            connection.request(method, path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, repr(error).encode()


@dataclass
class Cost:
    """The CPU seconds of all nodes, and the bytes between them: gossip over UDP and TCP, and admin requests."""

    seconds: float
    cpu: float
    udp: float
    tcp: float
    admin: float

    @property
    def bytes(self) -> float:
        return self.udp + self.tcp + self.admin

    @property
    def per_second(self) -> "Cost":
        return Cost(*(value / self.seconds for value in vars(self).values()))

    def above(self, idle: "Cost") -> "Cost":
        """Subtracts what the idle cluster costs in the same time."""
        pairs = list(zip(vars(self).values(), vars(idle.per_second).values()))[1:]
        return Cost(self.seconds, *(max(0, value - rate * self.seconds) for value, rate in pairs))


class ScaleNode:
    """`program`, `flags` and `settings`, which is its server.yaml, apply at the next start."""

    def __init__(self, cluster: "ScaleCluster", number: int) -> None:
        self.number = number
        self.id = f"piko-{number}"
        self.program = cluster.program
        self.flags = cluster.flags
        self.operator = {"authorization": f"Bearer {sign(cluster.admin_secret, 'operator', scope='all')}"}
        self.folder = cluster.directory / self.id
        self.folder.mkdir(parents=True)
        self.starts = 0

        def bind(port: int) -> dict[str, str]:
            return {"bind_addr": f"{NODES}:{port + number}"}

        # As in the chart, a node is among its own seeds.
        seeds = [f"{NODES}:{GOSSIP + seed}" for seed in sorted({*range(min(cluster.size, 3)), number})]
        self.settings: dict[str, Any] = {
            "proxy": {**bind(PROXY), "access_log": {"disable": True}},
            "upstream": {**bind(UPSTREAM), "auth": {"hmac_secret_key": cluster.agent_secret}},
            "admin": {**bind(ADMIN), "auth": {"hmac_secret_key": cluster.admin_secret}},
            "cluster": {"node_id": self.id, "join": seeds, "gossip": bind(GOSSIP) | cluster.gossip},
            "engine": {"loops": 2},
            "state_dir": str(self.folder / "state"),
        }

    def start(self) -> None:
        config = self.folder / "server.yaml"
        config.write_text(json.dumps(self.settings))
        self.starts += 1
        command = [self.program, "server", "--config.path", config, *self.flags]
        self.process = PikoProcess(command, self.folder, f"{self.id}-start-{self.starts}")

    def admin(self, path: str, method: str = "GET") -> Response:
        return request(ADMIN + self.number, path, self.operator, method)

    def json(self, path: str, method: str = "GET") -> Any:
        status, body = self.admin(path, method)
        assert 200 <= status < 300, (self.id, path, status, body)
        return json.loads(body)

    def is_ready(self) -> bool:
        assert self.process.running, self.process.log[-2000:]
        return self.admin("/ready")[0] == 200

    def get(self, name: str) -> Response:
        """Sends a client's request for an endpoint."""
        return request(PROXY + self.number, "/", {"x-piko-endpoint": name})

    def serves(self, agent: int) -> bool:
        return self.get(endpoint(agent)) == (200, endpoint(agent).encode())

    def dial(self, name: str, token: str) -> int:
        """Opens a tunnel and closes it. Returns the status."""
        headers = {"authorization": f"Bearer {token}", "connection": "Upgrade", "upgrade": "websocket"}
        headers |= {"sec-websocket-version": "13", "sec-websocket-key": "c2l4dGVlbiBieXRlcy4uLg=="}
        return request(UPSTREAM + self.number, f"/piko/v1/upstream/{name}", headers)[0]

    def view(self) -> tuple[int, int]:
        """The numbers of active nodes and of their tunnels, according to this node."""
        active = [row for row in self.json("/status/cluster/nodes") if row["status"] == "active"]
        return len(active), sum(row["upstreams"] for row in active)

    def dashboard(self) -> list[Any]:
        """Loads the data of the dashboard's first page, with a browser's six connections."""
        peers = [row["id"] for row in self.json("/status/cluster/nodes") if row["id"] != self.id]
        paths = [f"{name}?limit=0" for name in ("tenants", "problems", "overview", "tenants", "fleet")]
        paths += ["problems?limit=5", *(f"overview?limit=0&forward={peer}" for peer in peers)]
        with ThreadPoolExecutor(6) as pool:
            return list(pool.map(self.json, (f"/status/{path}" for path in paths)))

    @contextlib.contextmanager
    def events(self) -> Iterator[list[tuple[str, Any]]]:
        """Reads /events. Yields a growing list of names and data, once the first event has arrived."""
        received: list[tuple[str, Any]] = []
        connection = http.client.HTTPConnection(NODES, ADMIN + self.number, source_address=(CLIENTS, 0))
        connection.request("GET", "/events", headers=self.operator)

        def read() -> None:
            name = ""
            with contextlib.suppress(OSError, http.client.HTTPException):
                for line in connection.getresponse():
                    field, _, value = line.decode().partition(": ")
                    if field == "event":
                        name = value.strip()
                    elif field == "data" and value.endswith("\n"):
                        received.append((name, json.loads(value)))

        with contextlib.closing(connection), connection.sock.dup() as stream:
            thread = threading.Thread(target=read)
            thread.start()
            try:
                wait_for("the first event", lambda: received)
                yield received
            finally:
                with contextlib.suppress(OSError):
                    stream.shutdown(socket.SHUT_RDWR)
                thread.join()

    def cpu(self) -> float:
        """CPU seconds since the start, including those of threads that have exited."""
        clock = ctypes.c_int()
        error = LIBC.clock_getcpuclockid(self.process.pid, ctypes.byref(clock))
        assert not error, self.process.log[-2000:]
        return time.clock_gettime(clock.value)

    def memory_mib(self) -> float:
        return float(allocated(self.process.pid)) / 2**20

    def peak_memory_mib(self) -> float:
        return int(Path(f"/proc/{self.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024

    def disk_mib(self) -> float:
        # du fails if a file is replaced meanwhile, but still prints the sum.
        done = subprocess.run(["du", "-sk", self.folder / "state"], capture_output=True, check=False)
        return int(done.stdout.split()[0]) / 1024


class ScaleCluster:
    """Within `with`, the calling thread is in the namespace, and so are the threads and processes that it starts.

    `nodes` are the nodes behind the load balancer: `agents` dial them, and `traffic` uses them."""

    def __init__(
        self, program: str | Path, directory: Path, size: int, flags: Sequence[str] = (), lost_timeout: int = 60
    ) -> None:
        self.program = program
        self.directory = directory
        self.size = size
        self.flags = flags
        self.agent_secret, self.admin_secret = (secrets.token_hex(32) for _ in range(2))
        self.gossip = {"keys": [secrets.token_hex(32)]}
        self.agents = StandIns(self.agent_secret, lost_timeout)
        self.nodes: list[ScaleNode] = []
        self._started: list[ScaleNode] = []

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            home = stack.enter_context(open("/proc/thread-self/ns/net"))
            if LIBC.unshare(CLONE_NEWNET):
                raise OSError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
            stack.callback(LIBC.setns, home.fileno(), CLONE_NEWNET)
            stack.callback(self._stop)

            run("ip link set lo up")
            for protocol, port in (("udp", GOSSIP), ("tcp", GOSSIP), ("tcp", ADMIN)):
                run(f"iptables -w -A INPUT -s {NODES} -d {NODES} -p {protocol} -m multiport --ports {port}:{port + 99}")
            for node in [self.start_node() for _ in range(self.size)]:
                self.admit(node)
            self.settle(agents=0)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()
        for node in self._started:
            node.process.check()

    def _stop(self) -> None:
        for node in self._started:
            node.process.kill()
        self.agents.close()

    def start_node(self, program: str | Path | None = None) -> ScaleNode:
        """Starts a further node. It is not behind the load balancer yet."""
        node = ScaleNode(self, len(self._started))
        node.program = program or node.program
        node.start()
        self._started.append(node)
        return node

    def admit(self, node: ScaleNode) -> None:
        """Puts a node behind the load balancer as soon as it is ready."""
        wait_for(f"{node.id} is ready", node.is_ready, timeout=300, interval=0.05)
        self._balance([*self.nodes, node])

    def withdraw(self, node: ScaleNode) -> None:
        self._balance(other for other in self.nodes if other is not node)

    def _balance(self, nodes: Iterable[ScaleNode]) -> None:
        self.nodes = sorted(nodes, key=lambda node: node.number)
        self.agents.balance(UPSTREAM + node.number for node in self.nodes)

    def restart(self, node: ScaleNode, program: str | Path | None = None) -> None:
        """One step of a rolling restart, or with `program` of a rolling upgrade."""
        self.withdraw(node)
        node.process.stop(timeout=120)
        node.program = program or node.program
        node.start()
        self.admit(node)

    def connect(self, agents: int) -> None:
        """Starts the agents from 0, at 1,000 a second, and waits until all nodes know them."""
        self.agents.add(range(agents), within=agents / 1000)
        self.settle(agents)

    def settle(self, agents: int, timeout: float = 600) -> None:
        """Waits until each node knows all nodes, and the tunnels of so many agents."""
        tunnels = agents * min(2, len(self.nodes))
        wait_for(f"{tunnels} open tunnels", lambda: self.agents.tunnels() == tunnels, timeout)
        view = len(self.nodes), tunnels
        wait_for(f"all nodes know {tunnels} tunnels", lambda: all(node.view() == view for node in self.nodes), timeout)

    def quiesce(self, seconds: float = 2) -> None:
        """Waits until the nodes have replicated and saved their tables: no more for so many seconds."""

        def last_writes() -> list[int]:
            """A node renames each file into its folder."""
            return [folder.stat().st_mtime_ns for node in self.nodes for folder in node.folder.glob("state/agents")]

        def is_quiet() -> bool:
            before = last_writes()
            return self.watch(seconds).tcp < 2000 * len(self.nodes) and last_writes() == before

        wait_for("the tables are replicated", is_quiet, timeout=600, interval=0)

    def cost(self, work: Callable[[], object]) -> Cost:
        """Measures while `work` runs. No node may start or stop meanwhile."""

        def counters() -> list[float]:
            rules = run("iptables -w -L INPUT -nvx").splitlines()[2:]
            return [time.monotonic(), sum(node.cpu() for node in self.nodes), *(int(rule.split()[1]) for rule in rules)]

        before = counters()
        work()
        return Cost(*(end - start for start, end in zip(before, counters())))

    def watch(self, seconds: float) -> Cost:
        return self.cost(lambda: time.sleep(seconds))

    @contextlib.contextmanager
    def traffic(self, agents: Sequence[int], clients: int = 4) -> Iterator[None]:
        """Each client sends up to 25 requests a second to random nodes and agents. Asserts that all are served."""
        done = threading.Event()
        latencies: list[float] = []
        failures: list[object] = []

        def send() -> None:
            while not done.wait(0.04):
                node, name, start = random.choice(self.nodes), endpoint(random.choice(agents)), time.monotonic()
                if (response := node.get(name)) != (200, name.encode()):
                    failures.append((time.strftime("%T"), node.id, name, response))
                latencies.append(time.monotonic() - start)

        with ThreadPoolExecutor(clients) as pool:
            senders = [pool.submit(send) for _ in range(clients)]
            try:
                yield
                wait_for("a response", lambda: latencies)
            finally:
                done.set()
        for sender in senders:
            sender.result()
        print(f"{len(latencies)} requests, {len(failures)} failed, the slowest took {max(latencies):.1f} s", flush=True)
        assert not failures, failures[:10]
