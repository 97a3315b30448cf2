# SPDX-License-Identifier: MIT
# Starts piko and the tunnels that it is compared with. Each has a shared secret, an encrypted connection to its server,
# and its default number of threads. Another tunnel takes part only if variables name its programs.
"""piko, Go Piko, frp and chisel on the same paths."""

import json
import os
import secrets
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from typing import Any

from .link import together, within
from .process import Stage, free_ports
from .production import HOME, until, wait_listener
from .subjects import ENDPOINT, INSECURE, PIKO, signed

HOST = f"{ENDPOINT}.localhost"
VARIABLES = {"Go Piko": ["PIKO_ORIGINAL"], "frp": ["FRPS", "FRPC"], "chisel": ["CHISEL"]}
SECRET = secrets.token_hex(24)
# The commands of the server, the agent and the forward.
Commands = tuple[list[str], list[str], list[str]]


class Path(Enum):
    HTTP = "the server's HTTP port"
    PORT = "a public TCP port"
    FORWARD = "a forward"


@dataclass
class Layout:
    """Where one tunnel runs. The stage has a certificate for `host`."""

    stage: Stage
    path: Path
    service: int
    # The namespaces of the server, the agent and the forward.
    spaces: tuple[str, str, str]
    host: str = HOME
    # The port for clients, the server's port for agents, and the port that the agent dials.
    port: int = 0
    upstream: int = 0
    dialed: int = 0
    # Otherwise a program logs only warnings, and has no access log.
    has_default_logs: bool = False
    endpoint: str = ENDPOINT

    def file(self, settings: dict[str, Any]) -> str:
        return str(self.stage.write(f"{secrets.token_hex(8)}.json", json.dumps(settings)))


def piko_commands(program: str, flags: list[str], at: Layout) -> Commands:
    proxy, admin, gossip = free_ports(3)
    cert = at.stage.path("cert.pem")
    guarded = {"tls": {"cert": cert, "key": at.stage.path("key.pem")}, "auth": {"hmac_secret_key": SECRET}}
    quiet = [] if at.has_default_logs else ["--log.level", "warn"]
    settings: dict[str, Any] = {
        "proxy": {"bind_addr": f"{at.host}:{at.port if at.path is Path.HTTP else proxy}"},
        "upstream": {"bind_addr": f"{at.host}:{at.upstream}", **guarded},
        "admin": {"bind_addr": f"{HOME}:{admin}"},
        "cluster": {"gossip": {"bind_addr": f"{HOME}:{gossip}"}},
    }
    service = ["tcp", at.endpoint, f"{HOME}:{at.service}"]
    if not at.has_default_logs:
        settings["proxy"]["access_log"] = {"disable": True}
        service.append("--access-log.disable")
    if at.path is Path.FORWARD:
        settings["proxy"] |= guarded
    elif at.path is Path.PORT:
        settings["ports"] = [{"addr": f"{at.host}:{at.port}", "endpoint_id": ENDPOINT}]
    else:
        # By default, Go Piko ends a download after 10 s.
        settings["proxy"] |= {"timeout": "10m", "http": {"write_timeout": "10m"}}
        service = ["http", *service[1:], "--timeout", "10m"]

    def connect(port: int) -> list[str]:
        token = signed({"exp": int(time.time()) + 86400}, SECRET)
        return ["--connect.url", f"https://{at.host}:{port}", "--connect.tls.root-cas", cert, "--connect.token", token,
                *quiet, *flags]

    return ([*(() if at.host == HOME else INSECURE), program, "server", "--config.path", at.file(settings), *quiet],
            [program, "agent", *service, *connect(at.dialed)],
            [program, "forward", "tcp", f"{HOME}:{at.port}", ENDPOINT, *connect(proxy)])


def frp_commands(protocol: str, multiplexes: bool, at: Layout) -> Commands:
    cert, key = at.stage.path("cert.pem"), at.stage.path("key.pem")
    common = {"auth": {"token": SECRET}, "log": {} if at.has_default_logs else {"level": "warn"}}
    server: dict[str, Any] = {**common, "bindAddr": at.host, "bindPort": at.upstream, "transport": {
        "tcpMux": multiplexes, "tls": {"force": True, "certFile": cert, "keyFile": key}}}
    if protocol == "kcp":
        server["kcpBindPort"] = at.upstream

    proxy: dict[str, Any] = {"name": at.endpoint, "localIP": HOME, "localPort": at.service}
    if at.path is Path.HTTP:
        server["vhostHTTPPort"] = at.port
        proxy |= {"type": "http", "customDomains": [f"{at.endpoint}.localhost"]}
    elif at.path is Path.PORT:
        proxy |= {"type": "tcp", "remotePort": at.port}
    else:
        proxy |= {"type": "stcp", "secretKey": SECRET}
    visitor = {"name": "visitor", "type": "stcp", "serverName": ENDPOINT, "secretKey": SECRET, "bindAddr": HOME,
               "bindPort": at.port}

    def client(port: int, **more: Any) -> list[str]:
        transport = {"protocol": protocol, "tcpMux": multiplexes, "poolCount": 5, "tls": {"trustedCaFile": cert}}
        # The default STUN server is on the internet.
        settings = {**common, "serverAddr": at.host, "serverPort": port, "loginFailExit": False,
                    "natHoleStunServer": f"{HOME}:3478", "transport": transport, **more}
        return [os.environ["FRPC"], "-c", at.file(settings)]

    return ([os.environ["FRPS"], "-c", at.file(server)], client(at.dialed, proxies=[proxy]),
            client(at.upstream, visitors=[visitor]))


def chisel_commands(at: Layout) -> Commands:
    """chisel passes HTTP on as bytes. It encrypts with SSH, so TLS would only add to its cost."""
    program, user = os.environ["CHISEL"], ["--auth", f"bench:{SECRET}"]
    middle = f"{HOME}:{free_ports(1)[0]}" if at.path is Path.FORWARD else f"{at.host}:{at.port}"
    return ([program, "server", "--host", at.host, "--port", str(at.upstream), "--reverse", *user],
            [program, "client", *user, f"http://{at.host}:{at.dialed}", f"R:{middle}:{HOME}:{at.service}"],
            [program, "client", *user, f"http://{at.host}:{at.upstream}", f"{HOME}:{at.port}:{middle}"])


@dataclass
class Setup:
    product: str
    commands: Callable[[Layout], Commands]
    # What differs from the product's default.
    variant: str = ""


def rivals() -> list[str]:
    """The products whose programs are named."""
    return [product for product, names in VARIABLES.items() if all(os.environ.get(name) for name in names)]


def setups(path: Path, piko_flags: tuple[str, ...] = (), with_kcp: bool = False) -> list[Setup]:
    found = [Setup("piko", partial(piko_commands, PIKO, list(piko_flags)))]
    if "Go Piko" in rivals() and path is not Path.PORT:
        found.append(Setup("Go Piko", partial(piko_commands, os.environ["PIKO_ORIGINAL"], [])))
    if "frp" in rivals():
        found.append(Setup("frp", partial(frp_commands, "tcp", True)))
        found.append(Setup("frp", partial(frp_commands, "tcp", False), "`tcpMux = false`"))
        found += [Setup("frp", partial(frp_commands, "kcp", True), "KCP")] * with_kcp
    if "chisel" in rivals():
        found.append(Setup("chisel", chisel_commands))
    return found


@dataclass
class Tunnel:
    """The running processes of one setup: the server, the agent, and on its path the forward."""

    setup: Setup
    at: Layout
    hops: list[Any] = field(default_factory=list)

    def __post_init__(self) -> None:
        at = self.at
        self.commands = self.setup.commands(at)
        self.client_space = at.spaces[2 if at.path is Path.FORWARD else 0]
        self.address = (HOME if at.path is Path.FORWARD else at.host, at.port)

        self.hops.append(self.start(0))
        wait_listener(at.stage, at.upstream, within(at.spaces[0]))
        self.hops += [self.start(role) for role in range(1, 3 if at.path is Path.FORWARD else 2)]
        wait_listener(at.stage, at.port, within(self.client_space))

    def start(self, role: int) -> Any:
        name = f"{self.setup.product.replace(' ', '-')}-{self.at.port}-{('server', 'agent', 'forward')[role]}"
        return self.at.stage.start(name, *within(self.at.spaces[role]), *self.commands[role])

    def connect(self, timeout: float = 30) -> socket.socket:
        return together(self.client_space, partial(socket.create_connection, self.address, timeout))[0]

    def wait_until_served(self) -> None:
        """For a tunnel to an HTTP service."""

        def attempt() -> bool:
            with self.connect(3) as client:
                return is_answered(client)

        until(self.at.stage, f"an answer through {self.setup.product}", attempt)

    def stop(self) -> None:
        for process in reversed(self.hops):
            process.kill()  # some would wait for their sessions
            self.at.stage.stop(process)


def request(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\nx-piko-endpoint: {ENDPOINT}\r\n\r\n".encode()


def is_answered(client: socket.socket) -> bool:
    client.sendall(request("/"))
    response = b""
    while not response.endswith(b"Hello World!"):
        more = client.recv(4096)
        response += more
        if not more or not b"HTTP/1.1 200".startswith(response[:12]):
            return False
    return True
