# SPDX-License-Identifier: MIT
# The compared chains of proxies in front of one service. Unless a chain says otherwise, every process has one worker,
# one thread, one loop and no access log. A chain has the port for clients and the processes whose CPU time is measured.
# All chains use the same service (nginx, iperf3), whose CPU time is not counted.
"""The service and the chains in front of it."""

import base64
import hashlib
import hmac
import json
import os
import time

from .process import BenchError, free_ports

REPOSITORY = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
PIKO = os.environ.get("PIKO_BIN", os.path.join(REPOSITORY, ".build/release/piko"))
GRPC_CALLS = [os.path.join(REPOSITORY, ".venv/bin/python"), os.path.join(REPOSITORY, "Benchmarks/bench/grpc_calls.py")]
ENDPOINT = "bench"
MEBIBYTE = 1 << 20


class Chain:
    """A name, the port for clients, and the processes whose CPU time is measured."""

    def __init__(self, name, port, hops):
        self.name, self.port, self.hops = name, port, hops


# Without a master process, so that one process does all the work.
NGINX = """
daemon off; master_process off; worker_processes 1; pid {dir}/{name}.pid; error_log {dir}/{name}.err warn;
events {{ worker_connections 4096; }}
http {{
    access_log off; keepalive_requests 1000000000; keepalive_timeout 600s; default_type text/plain;
    http2_chunk_size 16k;
    client_body_temp_path {dir}/{name}.body; proxy_temp_path {dir}/{name}.proxy; fastcgi_temp_path {dir}/{name}.fcgi;
    uwsgi_temp_path {dir}/{name}.uwsgi; scgi_temp_path {dir}/{name}.scgi;
    {http}
}}
"""

SERVICE = """
    sendfile on; tcp_nopush on;
    server {{
        listen 127.0.0.1:{port} backlog=1024; root {dir}/www;
        location = / {{ return 200 "Hello World!"; }}
    }}
"""

# Without temporary files, because nginx should not wait for a disk. Large responses are streamed through large buffers,
# as in piko: with the default of 4 KiB, they would cost nginx more than twice the CPU.
HOP = """
    upstream next {{ server 127.0.0.1:{to}; keepalive 512; keepalive_requests 1000000000; }}
    proxy_max_temp_file_size 0;
    server {{
        listen 127.0.0.1:{port} backlog=1024;
        proxy_http_version 1.1; proxy_set_header Connection "";
        proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        location / {{ proxy_pass http://next; }}
        location = /1m {{ proxy_pass http://next; proxy_buffering off; proxy_buffer_size 128k; proxy_buffers 8 128k; }}
    }}
"""

# Batched, as piko's access log is.
ACCESS_LOG = "access_log {path}.access combined buffer=64k flush=1s;"

# The buffer is as large as piko's largest read.
HAPROXY = """
global
    nbthread 1
    maxconn 4096
    tune.bufsize 262144
defaults
    mode tcp
    timeout connect 5s
    timeout client 10m
    timeout server 10m
listen hop
    bind 127.0.0.1:{port}
    server next 127.0.0.1:{to}
"""


GRPC_HOP = """
    upstream next {{ server 127.0.0.1:{to}; keepalive 512; keepalive_requests 1000000000; }}
    server {{ listen 127.0.0.1:{port} http2 backlog=1024; location / {{ grpc_pass grpc://next; }} }}
"""


def nginx(stage, name, http, port):
    config = stage.write(name + ".conf", NGINX.format(dir=stage.dir, name=name, http=http))
    process = stage.start(name, "nginx", "-p", stage.dir, "-c", config, "-e", stage.path(name + ".err"))
    stage.wait_port(port)
    return process


def http_service(stage):
    """The web service: 12 bytes at /, 1 MiB at /1m. Returns its port."""
    (port,) = free_ports(1)
    os.makedirs(stage.path("www"), exist_ok=True)
    with open(stage.path("www/1m"), "wb") as file:
        file.write(os.urandom(MEBIBYTE))
    nginx(stage, "service", SERVICE.format(port=port, dir=stage.dir), port)
    return port


def tcp_service(stage):
    """An iperf3 server. Returns its port."""
    (port,) = free_ports(1)
    stage.start("iperf3", "iperf3", "-s", "-B", "127.0.0.1", "-p", str(port))
    stage.wait_port(port)
    return port


def nginx_chain(stage, service):
    """nginx → nginx → service, keep-alive on each leg."""
    front, back = free_ports(2)
    second = nginx(stage, "nginx-back", HOP.format(port=back, to=service), back)
    first = nginx(stage, "nginx-front", HOP.format(port=front, to=back), front)
    return Chain("nginx", front, [first, second])


def nginx_logging_chain(stage, service):
    """The same, and each nginx writes its access log to a file."""
    hops, to = [], service
    for name in ("nginx-back", "nginx-front"):
        (port,) = free_ports(1)
        log = ACCESS_LOG.format(path=stage.path(name))
        hop = HOP.format(port=port, to=to).replace("location / {", log + " location / {")
        hops.append(nginx(stage, name, hop, port))
        to = port
    return Chain("nginx", to, hops)


def nginx_http2_chain(stage, service):
    """The same, with HTTP/2 in front."""
    front, back = free_ports(2)
    second = nginx(stage, "nginx-back", HOP.format(port=back, to=service), back)
    first = nginx(stage, "nginx-front", HOP.format(port=f"{front} http2", to=back), front)
    return Chain("nginx", front, [first, second])


def grpc_service(stage):
    """A gRPC service that repeats messages. Returns its port."""
    (port,) = free_ports(1)
    stage.start("grpc", *GRPC_CALLS, "serve", str(port))
    stage.wait_port(port)
    return port


def nginx_grpc_chain(stage, service):
    """nginx → nginx → service, HTTP/2 on each leg."""
    front, back = free_ports(2)
    second = nginx(stage, "nginx-back", GRPC_HOP.format(port=back, to=service), back)
    first = nginx(stage, "nginx-front", GRPC_HOP.format(port=front, to=back), front)
    return Chain("nginx", front, [first, second])


def haproxy_chain(stage, service, cert=None):
    """HAProxy → HAProxy → HAProxy → service. With a certificate, the connections between the three have TLS."""
    hops, to = [], service
    for number in (3, 2, 1):
        (port,) = free_ports(1)
        accepts = f" ssl crt {cert}" if cert and number > 1 else ""
        dials = f" ssl verify required ca-file {cert}" if cert and number < 3 else ""
        config = stage.write(f"haproxy{number}.cfg", HAPROXY.format(port=f"{port}{accepts}", to=f"{to}{dials}"))
        hops.append(stage.start(f"haproxy{number}", "haproxy", "-db", "-q", "-f", config))
        stage.wait_port(port)
        to = port
    return Chain("haproxy", to, hops)


def piko(stage, name, *args, prefix=(), level="warn"):
    """Starts the program. `prefix`: a command that runs it, such as nice."""
    if not os.access(PIKO, os.X_OK):
        raise BenchError(f"{PIKO} is missing: make build")
    if args[0] == "server" and "--config.path" not in args:
        # Not the file of this machine's real server.
        args = (*args, "--config.path", stage.write("defaults.yaml", "grace_period: 1m"))
    return stage.start(name, *prefix, PIKO, *args, "--log.level", level)


# The prefix for a server with open ports. The previous release ignores the variable, but would refuse the flag.
INSECURE = ("env", "PIKO_INSECURE=1")


def server_ports():
    """The proxy port, the upstream port, and the flags that bind a server to them."""
    proxy, upstream, admin, gossip = free_ports(4)
    ports = {"proxy": proxy, "upstream": upstream, "admin": admin, "cluster.gossip": gossip}
    return (
        proxy,
        upstream,
        [word for key, port in ports.items() for word in (f"--{key}.bind-addr", f"127.0.0.1:{port}")],
    )


def piko_server(stage, loops=1, name="piko-server", flags=()):
    """Returns the process and its proxy and upstream ports."""
    proxy, upstream, binds = server_ports()
    process = piko(stage, name, "server", *binds, "--proxy.access-log.disable", "--engine.loops", str(loops), *flags)
    stage.wait_port(proxy)
    stage.wait_port(upstream)
    return process, proxy, upstream


def piko_agent(stage, kind, service, upstream, loops=1, endpoint=ENDPOINT, name="piko-agent", flags=()):
    """An agent for one endpoint; kind is http or tcp."""
    return piko(
        stage,
        name,
        "agent",
        kind,
        endpoint,
        f"127.0.0.1:{service}",
        "--connect.url",
        f"http://127.0.0.1:{upstream}",
        "--access-log.disable",
        "--engine.loops",
        str(loops),
        *flags,
    )


def piko_http_chain(stage, service, loops=1, flags=()):
    """server ← agent → service, for HTTP."""
    server, proxy, upstream = piko_server(stage, loops)
    agent = piko_agent(stage, "http", service, upstream, loops, flags=flags)
    return Chain("piko", proxy, [server, agent])


def piko_default_chain(stage, service):
    """The same with the default settings: one loop per core, and access logs, which go to files."""
    proxy, upstream, binds = server_ports()
    server = piko(stage, "piko-server", "server", *binds, level="info")
    stage.wait_port(upstream)
    agent = piko(stage, "piko-agent", "agent", "http", ENDPOINT, f"127.0.0.1:{service}",
                 "--connect.url", f"http://127.0.0.1:{upstream}", level="info")
    return Chain("piko", proxy, [server, agent])


def piko_two_node_chain(stage, service):
    """server → server ← agent → service: the client's node passes each request on."""
    _, upstream, binds = server_ports()
    keys = ["--cluster.gossip.keys", os.urandom(32).hex()]  # for TLS between the nodes
    holder = piko(stage, "piko-holder", "server", *binds, *keys, "--proxy.access-log.disable", "--engine.loops", "1")
    stage.wait_port(upstream)
    front, proxy, _ = piko_server(stage, name="piko-front", flags=[*keys, "--cluster.join", binds[-1]])
    agent = piko_agent(stage, "http", service, upstream, name="piko-agent-far")
    return Chain("two nodes", proxy, [front, holder, agent])


def piko_grpc_chain(stage, service):
    """The same, with HTTP/2 to the service."""
    return piko_http_chain(stage, service, flags=["--upstream-protocol", "h2c"])


SECRET = "a secret of the benchmarks, which nobody else has"


def signed(claims, secret):
    """A token that is signed with HS256."""
    def part(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    text = part(b'{"alg":"HS256","typ":"JWT"}') + b"." + part(json.dumps(claims).encode())
    return (text + b"." + part(hmac.new(secret.encode(), text, hashlib.sha256).digest())).decode()


def token():
    """A token with the claims of a usual one."""
    now = int(time.time())
    claims = {
        "iss": "https://issuer.example.com/",
        "sub": "a-client-of-the-service",
        "aud": ["piko", "other"],
        "iat": now,
        "nbf": now - 60,
        "exp": now + 86400,
        "jti": "0b8a4f5e-9d3c-4c51-8b0e-6a52c7b1f0de",
        "piko": {"endpoints": [ENDPOINT, "another-endpoint"]},
    }
    return signed(claims, SECRET)


def piko_guarded_chain(stage, service, bearer):
    """The same chain, with tokens required on both ports."""
    keys = [
        word
        for port in ("proxy", "upstream")
        for word in (f"--{port}.auth.hmac-secret-key", SECRET, f"--{port}.auth.audience", "piko")
    ]
    server, proxy, upstream = piko_server(stage, name="piko-server-guarded", flags=keys)
    agent = piko_agent(stage, "http", service, upstream, name="piko-agent-guarded", flags=["--connect.token", bearer])
    return Chain("tokens", proxy, [server, agent])


def piko_tcp_chain(stage, service, through=None, name="piko", flags=()):
    """forward → server ← agent → service, for TCP. `through` may start a relay in front of the upstream port. `flags`
    are for the forward and the agent."""
    server, proxy, upstream = piko_server(stage, name=f"{name}-server")
    agent = piko_agent(
        stage, "tcp", service, through(upstream) if through else upstream, name=f"{name}-agent", flags=flags)
    (port,) = free_ports(1)
    forward = piko(stage, f"{name}-forward", "forward", "tcp", f"127.0.0.1:{port}", ENDPOINT,
                   "--connect.url", f"http://127.0.0.1:{proxy}", "--engine.loops", "1", *flags)
    stage.wait_port(port)
    return Chain(name, port, [forward, server, agent])
