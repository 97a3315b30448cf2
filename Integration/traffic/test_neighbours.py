# SPDX-License-Identifier: MIT
# What load balancers in front of the server send, as bytes.

import signal
import socket
from pathlib import Path

import pytest
from harness.certificates import Authority
from harness.piko import Piko
from harness.ports import free_port
from harness.usage import eventually
from peer import http1
from peer.client import Client
from peer.service import Service
from peer.wire import Wire, connect

NAMED = b"PROXY TCP4 192.0.2.7 192.0.2.1 40000 443\r\n"
SIGNATURE = b"\r\n\r\n\x00\r\nQUIT\n"
RULES = "access: [{endpoints: ['*'], allow: [everyone], networks: [192.0.2.0/24]}]\n"


@pytest.mark.insecure
@pytest.mark.plain("the balancer sends its header before TLS")
def test_clients_behind_a_tcp_balancer_keep_their_address(piko: Piko, service: Service, tmp_path) -> None:
    config = tmp_path / "server.yaml"
    config.write_text(RULES + "proxy: {trusted_proxies: [127.0.0.2], proxy_protocol: true}\n")
    server = piko.server("--config.path", config)
    piko.agent("http", server, "web", service.addr)

    def status(first: bytes, source: str = "127.0.0.2") -> int:
        with Client(server.proxy, source=source) as client:
            client.send(first)
            return client.request("web").response().status

    assert status(NAMED) == 200
    assert service.request().head.get("X-Forwarded-For") == b"192.0.2.7"
    assert status(b"PROXY TCP4 198.51.100.7 192.0.2.1 40000 443\r\n") == 403
    unix, udp = b"\x21\x31\x00\xd8" + bytes(216), b"\x21\x12\x00\x0c" + bytes([192, 0, 2, 7]) * 3
    for unknown in (b"PROXY UNKNOWN\r\n", SIGNATURE + b"\x20\x00\x00\x00", SIGNATURE + unix, SIGNATURE + udp):
        assert status(unknown) == 403, "the client is unknown"
    assert status(b"", source="127.0.0.3") == 403, "others get in without a header, and have their own address"
    assert status(NAMED, source="127.0.0.3") == 400
    with Wire(connect(server.proxy, source="127.0.0.2")) as wire:
        wire.send(b"GET / HTTP/1.1\r\nHost: web.example.com\r\n\r\n")
        assert wire.ends() == "reset"


@pytest.mark.insecure
@pytest.mark.tokenless("the client has none")
def test_a_balancer_that_passes_tls_through(piko: Piko, service: Service, authority: Authority) -> None:
    identity = authority.identity()
    server = piko.server(
        "--proxy.tls.cert", identity.cert, "--proxy.tls.key", identity.key,
        "--proxy.trusted-proxies", "127.0.0.2", "--proxy.proxy-protocol")
    piko.agent("http", server, "web", service.addr)
    for source, first in (("127.0.0.2", NAMED), ("127.0.0.1", b"")):
        plain = socket.create_connection(server.proxy.split(":"), source_address=(source, 0))
        plain.sendall(first)
        with authority.context().wrap_socket(plain, server_hostname="localhost") as secure:
            secure.sendall(http1.head_bytes("GET / HTTP/1.1", [("Host", "web.example.com"), ("Connection", "close")]))
            assert secure.recv(12) == b"HTTP/1.1 200"
        assert service.request().head.get("X-Forwarded-For") == (b"192.0.2.7" if first else b"127.0.0.1")


@pytest.mark.insecure
def test_the_log_names_the_address_that_a_balancer_adds_behind_its_client(
    piko: Piko, service: Service, tmp_path: Path
) -> None:
    """As Google Cloud's load balancer does."""
    config = tmp_path / "server.yaml"
    config.write_text(RULES + "proxy: {trusted_proxies: [127.0.0.2]}\n")
    server = piko.server("--config.path", config)
    piko.agent("http", server, "web", service.addr)

    def status() -> int:
        with Client(server.proxy, source="127.0.0.2") as client:
            return client.request("web", headers=[("X-Forwarded-For", "192.0.2.7, 203.0.113.9")]).response().status

    assert status() == 403, "the last address is the client's, until somebody says that it is not"
    line = server.wait_line(lambda line: line["msg"] == "the client's network is not allowed")
    assert line["hint"] == "if 203.0.113.9 is a load balancer, add it to proxy.trusted_proxies"
    config.write_text(RULES + "proxy: {trusted_proxies: [127.0.0.2, 203.0.113.9]}\n")
    server.signal(signal.SIGHUP)
    eventually(lambda: status() == 200, 10, "the new configuration")


@pytest.mark.insecure
@pytest.mark.parametrize("url, proto", [("https://*.example.com", b"https"), ("http://*.example.com", b"http")])
@pytest.mark.plain("the server must not see TLS")
def test_a_balancer_that_says_nothing_of_tls(piko: Piko, service: Service, url: str, proto: bytes) -> None:
    server = piko.server("--proxy.public-url", url)
    piko.agent("http", server, "web", service.addr)
    with Client(server.proxy) as client:
        assert client.request("web").response().status == 200
    assert service.request().head.get("X-Forwarded-Proto") == proto


@pytest.mark.insecure
@pytest.mark.plain("the balancer sends its header before TLS")
def test_health_checks_leave_no_line_in_the_log(piko: Piko, tmp_path) -> None:
    port = free_port()
    config = tmp_path / "server.yaml"
    config.write_text(
        f"ports: [{{addr: '127.0.0.1:{port}', endpoint_id: db, proxy_protocol: true}}]\n"
        "proxy: {trusted_proxies: [127.0.0.2], proxy_protocol: true}\n")
    server = piko.server("--config.path", config)
    server.signal(signal.SIGSTOP)  # the checks end before the server sees them
    for addr in (f"127.0.0.1:{port}", server.proxy):
        for first in [b"", SIGNATURE + b"\x20\0\0\0", b"PROXY UNKNOWN\r\n"] * 10:
            with Wire(connect(addr, source="127.0.0.2")) as wire:
                wire.send(first)
                wire.reset()
    server.signal(signal.SIGCONT)
    server.stop()
    assert not [line for line in server.lines() if "refused" in line["msg"] or line["msg"] == "request"]


@pytest.mark.insecure
@pytest.mark.tokenless("the clients of a public port have none")
def test_a_check_that_waits_for_the_service_reaches_it(piko: Piko, tmp_path) -> None:
    """As HAProxy's checks of mail servers and databases do."""
    port, config = free_port(), tmp_path / "server.yaml"
    config.write_text(
        f"ports: [{{addr: '127.0.0.1:{port}', endpoint_id: mail, proxy_protocol: true}}]\n"
        "proxy: {trusted_proxies: [127.0.0.2]}\n")
    server = piko.server("--config.path", config)
    with Service(raw=True, handler=lambda conn: conn.send(b"220 ready\r\n")) as mail:
        piko.agent("tcp", server, "mail", mail.addr)
        with Wire(connect(f"127.0.0.1:{port}", source="127.0.0.2")) as wire:
            wire.send(SIGNATURE + b"\x20\0\0\0")
            assert wire.read_until(b"\r\n") == b"220 ready\r\n"


@pytest.mark.insecure
@pytest.mark.plain("the balancer sends its header before TLS")
@pytest.mark.tokenless("the clients of a public port have none")
def test_limits_count_the_client_that_a_balancer_names(piko: Piko, tmp_path: Path) -> None:
    port, config = free_port(), tmp_path / "server.yaml"
    config.write_text(
        f"ports: [{{addr: '127.0.0.1:{port}', endpoint_id: db, proxy_protocol: true}}]\n"
        "proxy: {trusted_proxies: [127.0.0.2], proxy_protocol: true, limits: {connections_per_ip: 1}}\n")
    server = piko.server("--config.path", config)

    def connected(addr: str, client: str) -> Wire:
        wire = Wire(connect(addr, source="127.0.0.2"))
        wire.send(f"PROXY TCP4 {client} 192.0.2.1 40000 443\r\n".encode())
        return wire

    def greet(conn: Wire) -> None:
        conn.send(b"ready")
        conn.read_to_end()

    with Service(raw=True, handler=greet) as database:
        piko.agent("tcp", server, "db", database.addr)
        with connected(f"127.0.0.1:{port}", "192.0.2.7") as first:
            assert first.read_until(b"ready")
            for addr in (f"127.0.0.1:{port}", server.proxy):
                with connected(addr, "192.0.2.7") as second:
                    assert second.ends() == "reset"
            with connected(f"127.0.0.1:{port}", "192.0.2.8") as other:
                assert other.read_until(b"ready")
