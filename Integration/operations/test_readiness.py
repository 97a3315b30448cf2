# SPDX-License-Identifier: MIT
# `/_piko/ready`: the health check of load balancers that probe the ports of clients and agents.

import contextlib
import signal
import subprocess

import pytest
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service
from peer.wire import Ended, Wire, connect

pytestmark = [pytest.mark.plain("the probes speak plain HTTP"), pytest.mark.tokenless("probes have no token")]

PATH = "/_piko/ready"


def probe(addr, method="GET"):
    response = fetch(addr, "any", PATH, method)
    assert response.body == b""
    return response.status


def test_a_probe_needs_no_token_or_host_name_and_is_not_limited_or_logged(piko, tmp_path):
    (tmp_path / "secret").write_text("5a" * 32)
    node = piko.server(
        "--secret-file", tmp_path / "secret", "--domain", "piko.example.com", "--acme.disable", "--state-dir", tmp_path,
        "--proxy.limits.requests-per-second-per-ip", "1")
    for addr in (node.proxy, node.upstream):
        assert [probe(addr, method) for method in ("GET", "HEAD") * 10] == [200] * 20
        with Wire(connect(addr)) as wire:
            wire.send(f"GET {PATH}?from=a HTTP/1.0\r\n\r\n".encode())
            assert wire.read_to_end().startswith(b"HTTP/1.1 200 ")
        assert fetch(addr, "any", f"{PATH}/more").status == 401

    curl = ["curl", "-s", "--http2-prior-knowledge", "-H", "Host: piko.example.com", "-w", "%{http_code}"]
    assert subprocess.check_output([*curl, f"http://{node.proxy}{PATH}"], timeout=20) == b"200"
    node.wait_line(lambda line: f"{PATH}/more" in str(line))
    assert PATH not in node.log.replace(f"{PATH}/more", "")


def test_probes_fail_during_a_drain_and_do_not_prolong_it(piko):
    def is_closed():
        with contextlib.suppress(Ended, ConnectionError):
            assert probe(node.proxy) == 503
            return False
        return True

    node, peer = piko.servers(2)
    with Service(lambda conn: conn.read_to_end(), raw=True) as silent:
        piko.agent("http", peer, "web", silent.addr)
        eventually(lambda: b"web" in node.ask("/status/overview").body)
        with Client(node.proxy).request("web", "/"):  # keeps the node running
            eventually(lambda: silent.count)
            node.signal(signal.SIGTERM)
            node.wait_line(lambda line: line["msg"] == "stopping")
            assert (probe(node.proxy), probe(node.upstream), node.ask("/ready").status) == (503, 503, 503)
            # Clients that kept arriving would hold the ports open for 30 s.
            eventually(is_closed, 15, "the ports close")
