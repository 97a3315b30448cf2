# SPDX-License-Identifier: MIT
# A real HAProxy in front of the nodes: one frontend for clients, one for agents, and a check of /ready every 100 ms;
# with TLS every 500 ms, and with a longer timeout, because a busy machine delays handshakes.
# Its stats socket tells which nodes it considers up.
# If the nodes use TLS, agent connections pass through unchanged. Client connections, plain on one port and TLS on
# another, are terminated here and continue to the nodes over TLS.

import signal
import socket
import tempfile
import time

from harness.ports import free_port
from harness.process import Process
from harness.usage import PATIENCE, eventually

CONFIG = """
global
  nbthread 1
  maxconn 9000
  stats socket {socket} mode 600 level admin
defaults
  timeout connect 1s
  timeout check {check_timeout}
  timeout client 5m
  timeout server 5m
  timeout tunnel 1h
  timeout http-keep-alive 1m
  retries 3
  option redispatch 1
  option httpchk GET /ready
  balance roundrobin
  default-server check inter {check_interval} fall 2 rise 2 {cut}
frontend clients
  mode {mode}
  bind 127.0.0.1:{proxy}
{secure}
  default_backend proxies
frontend agents
  mode tcp
  bind 127.0.0.1:{upstream}
  default_backend upstreams
backend proxies
  mode {mode}
{proxies}
backend upstreams
  mode tcp
{upstreams}
"""


class Balancer(Process):
    """`mode`: http balances requests, http2 does so over HTTP/2 connections to the nodes, and tcp balances connections.
    `cut`: close a node's connections if its check fails."""

    def __init__(self, directory, members, mode="http", cut=False, armour=None):
        self.proxy, self.upstream, self.secure = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.scheme = "https" if armour else "http"
        self.place = tempfile.mkdtemp(prefix="piko-balancer-", dir="/tmp")
        config = directory / "haproxy.cfg"
        check = f"check-ssl verify required ca-file {armour.authority.roots}" if armour else ""
        options = {"proxy": f"ssl {check}" if armour else "", "upstream": check}
        if mode == "http2":
            mode = "http"
            options["proxy"] += " check-proto h1 " + ("alpn h2 check-alpn http/1.1" if armour else "proto h2")
        lines = {
            port: "\n".join(
                f"  server {m.id} {m.address(port)} port {m.address('admin').rpartition(':')[2]} {options[port]}"
                for m in members
            )
            for port in ("proxy", "upstream")
        }
        config.write_text(CONFIG.format(
            socket=self.socket, mode=mode,
            check_interval="500ms" if armour else "100ms", check_timeout="3s" if armour else "400ms",
            cut="on-marked-down shutdown-sessions" if cut else "",
            proxy=self.proxy.rpartition(":")[2], upstream=self.upstream.rpartition(":")[2],
            secure=f"  bind {self.secure} ssl crt {armour.bundle} alpn http/1.1" if armour else "",
            proxies=lines["proxy"], upstreams=lines["upstream"]))
        super().__init__(["haproxy", "-db", "-f", config], directory, "haproxy")

    @property
    def socket(self):
        return f"{self.place}/socket"

    @property
    def upstream_url(self):
        return f"{self.scheme}://{self.upstream}"

    @property
    def proxy_url(self):
        return f"https://{self.secure}" if self.scheme == "https" else f"http://{self.proxy}"

    def up(self, member):
        """Whether both backends consider the node up."""
        try:
            lines = self.ask("show stat").splitlines()
        except OSError:
            return False
        states = [line.split(",")[17] for line in lines if line.split(",")[1:2] == [member.id]]
        return len(states) == 2 and all(state.startswith("UP") and "/" not in state for state in states)

    def looked(self):
        """Returns a time at which HAProxy has noticed every connection that was closed before this call.

        Its only thread answers the command after reading from those connections."""
        self.ask("show info")
        return time.monotonic()

    def ask(self, command):
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(PATIENCE)
            sock.connect(self.socket)
            sock.sendall(command.encode() + b"\n")
            data = b""
            while part := sock.recv(65536):
                data += part
        return data.decode()

    def wait_up(self, members, timeout=15.0):
        eventually(lambda: all(self.up(member) for member in members), timeout, "the balancer sees every node")

    def close(self):
        self.end(signal.SIGTERM)
