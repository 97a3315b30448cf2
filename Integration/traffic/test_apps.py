# SPDX-License-Identifier: MIT
# What real programs send and expect, as bytes. `--long` tests run the programs themselves.

from email.utils import parsedate_to_datetime

import pytest
from harness.piko import Piko
from peer import http1
from peer.client import fetch
from peer.service import Connection, Service


def test_small_devices_and_caddy(piko: Piko) -> None:
    """A response without Date gets one, and an offer of the service's own HTTP/3 port is taken out."""

    def answer(conn: Connection, head: http1.Head) -> None:
        conn.send(b"HTTP/1.1 200 OK\r\nAlt-Svc: h3=\":443\"; ma=2592000\r\nContent-Length: 2\r\n\r\nok")

    with Service(answer) as service:
        server = piko.server()
        piko.agent("http", server, "web", service.addr)
        head = fetch(server.proxy, "web").head
        assert parsedate_to_datetime(head.get("Date").decode()) and len(head.all("Date")) == 1
        assert not head.get("Alt-Svc")


@pytest.mark.insecure
def test_nginx_in_a_container_adds_its_own_port_to_redirects(piko: Piko) -> None:
    def answer(conn: Connection, head: http1.Head) -> None:
        port = conn.service.addr.rsplit(":", 1)[1]
        conn.reply(301, b"", [("Location", f"http://{head.get('Host').decode()}:{port}/docs/")])

    with Service(answer) as service:
        server = piko.server("--proxy.trusted-proxies", "127.0.0.1")
        piko.agent("http", server, "web", service.addr)
        for proto in ("http", "https"):
            answered = fetch(server.proxy, "web", "/docs", headers=[("X-Forwarded-Proto", proto)])
            assert answered.head.get("Location") == f"{proto}://web.example.com/docs/".encode()


def test_a_service_without_cors_whose_listener_permits_an_origin(piko: Piko) -> None:
    def answer(conn: Connection, head: http1.Head) -> None:
        conn.read_body(head)
        conn.reply(405 if head.method == b"OPTIONS" else 200, b"done")

    with Service(answer) as service:
        server = piko.server()
        permission = "Access-Control-Allow-Origin: https://a.com"
        piko.agent("http", server, "web", service.addr, "--set-response-headers", permission)
        asked = [
            ("Origin", "https://a.com"),
            ("Access-Control-Request-Method", "PUT"),
            ("Access-Control-Request-Headers", "content-type"),
        ]
        head = fetch(server.proxy, "web", "/", "OPTIONS", asked).head
        assert head.status == 200 and head.all("Access-Control-Allow-Origin") == [b"https://a.com"]
        assert head.get("Access-Control-Allow-Methods") == b"PUT"
        assert head.get("Access-Control-Allow-Headers") == b"content-type"
        assert fetch(server.proxy, "web", "/", "OPTIONS").status == 405, "no browser has asked"
