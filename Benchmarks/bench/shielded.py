# SPDX-License-Identifier: MIT
# Chains with TLS to the first hop and between the hops, with one ECDSA certificate. The service uses no TLS.
"""Chains with TLS."""

import subprocess

from .process import free_ports
from .subjects import INSECURE, ACCESS_LOG, Chain, ENDPOINT, nginx, piko, server_ports

SHIELD = """
    ssl_certificate {cert}; ssl_certificate_key {key}; ssl_protocols TLSv1.2 TLSv1.3; ssl_session_tickets on;
    proxy_ssl_trusted_certificate {cert}; proxy_ssl_verify on; proxy_ssl_name localhost; proxy_ssl_session_reuse on;
    upstream next {{ server 127.0.0.1:{to}; keepalive 512; keepalive_requests 1000000000; }}
    proxy_max_temp_file_size 0;
    server {{
        listen 127.0.0.1:{port} ssl backlog=1024;
        proxy_http_version 1.1; proxy_set_header Connection "";
        proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        location / {{ proxy_pass {scheme}://next; }}
        location = /1m {{ proxy_pass {scheme}://next; proxy_buffering off; proxy_buffer_size 128k; proxy_buffers 8 128k; }}
    }}
"""


def identity(stage, addresses=("127.0.0.1",)):
    """Creates a self-signed certificate for localhost and these addresses, and its key."""
    cert, key = stage.path("cert.pem"), stage.path("key.pem")
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=localhost",
            "-addext",
            "subjectAltName=DNS:localhost," + ",".join(f"IP:{one}" for one in addresses),
            "-keyout",
            key,
            "-out",
            cert,
        ],
        check=True,
        capture_output=True,
    )
    return cert, key


def nginx_hop(stage, name, to, scheme, logs=False, http2=False):
    cert, key = stage.path("cert.pem"), stage.path("key.pem")
    (port,) = free_ports(1)
    http = SHIELD.format(cert=cert, key=key, to=to, port=f"{port}{' http2' * http2}", scheme=scheme)
    if logs:
        http = http.replace("location / {", ACCESS_LOG.format(path=stage.path(name)) + " location / {")
    return nginx(stage, name, http, port), port


def nginx_tls_chain(stage, service, http2=False):
    """nginx -> nginx -> service, TLS on the first two legs."""
    second, back = nginx_hop(stage, "nginx-back", service, "http")
    first, front = nginx_hop(stage, "nginx-front", back, "https", http2=http2)
    return Chain("nginx", front, [first, second])


def piko_tls_server(stage, with_admin=False, upstream_address="127.0.0.1"):
    """Returns the process, its proxy and upstream ports, and the admin port if it is wanted."""
    cert, key = stage.path("cert.pem"), stage.path("key.pem")
    proxy, upstream, binds = server_ports()
    binds[binds.index("--upstream.bind-addr") + 1] = f"{upstream_address}:{upstream}"
    flags = [word for port in ("proxy", "upstream") for word in (f"--{port}.tls.cert", cert, f"--{port}.tls.key", key)]
    process = piko(stage, "piko-server", "server", *binds, *flags, "--proxy.access-log.disable", "--engine.loops", "1",
                   prefix=() if upstream_address == "127.0.0.1" else INSECURE)
    stage.wait_port(proxy)
    stage.wait_port(upstream)
    if with_admin:
        admin = int(binds[binds.index("--admin.bind-addr") + 1].rpartition(":")[2])
        return process, proxy, upstream, admin
    return process, proxy, upstream


def piko_tls_chain(stage, service):
    """server <- agent -> service, TLS to the server on both sides."""
    server, proxy, upstream = piko_tls_server(stage)
    agent = piko(
        stage,
        "piko-agent",
        "agent",
        "http",
        ENDPOINT,
        f"127.0.0.1:{service}",
        "--connect.url",
        f"https://localhost:{upstream}",
        "--connect.tls.root-cas",
        stage.path("cert.pem"),
        "--access-log.disable",
        "--engine.loops",
        "1",
    )
    return Chain("piko", proxy, [server, agent])
