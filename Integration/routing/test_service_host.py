# SPDX-License-Identifier: MIT
# A client chooses neither the Host that a service gets, nor the host and scheme from which it builds links.

import json
import pathlib
import signal
import subprocess
from collections.abc import Sequence

import pytest
from harness.certificates import Authority
from harness.piko import Node, Piko
from harness.process import PikoProcess
from harness.tokens import SECRET, token
from harness.usage import PATIENCE, eventually
from peer.client import fetch
from peer.service import Service

pytestmark = [pytest.mark.plain("the tests choose the scheme"), pytest.mark.tokenless("curl sends no token")]

OWN = "web.piko.example.com"
FORGED = ["X-Forwarded-Host: forged.test", "X-Forwarded-Proto: forged", "Forwarded: host=forged.test"]
NAMES = "host", "x-forwarded-host", "x-forwarded-proto", "forwarded"


def received(service: Service, url: str, headers: list[str], *flags: str, names: Sequence[str] = NAMES) -> list[str]:
    """All values of each of the names, as the service gets them."""
    command = ["curl", "-fsSk", "--noproxy", "*", *flags, *(f"-H{header}" for header in headers), url]
    assert subprocess.check_output(command, timeout=PATIENCE) == b"hello"
    head = service.request().head
    return [b"|".join(head.all(name)).decode() for name in names]


def cluster(piko: Piko, service: Service, folder: pathlib.Path, **keys: object) -> tuple[Node, Node]:
    """The node with the agent, and its peer."""
    keys |= {"access": [{"endpoints": ["*"], "allow": ["everyone"]}], "upstream": {"auth": {"hmac_secret_key": SECRET}}}
    (folder / "server.yaml").write_text(json.dumps(keys))
    nodes = piko.servers(2, ["--config.path", folder / "server.yaml"])
    piko.agent("http", nodes[0], "web", service.addr, "--connect.token", token())
    return nodes


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_a_host_that_does_not_select_the_endpoint_is_replaced(piko, service, tmp_path, version: str) -> None:
    nodes = cluster(
        piko, service, tmp_path, hosts=[{"host": "shop.example.org", "endpoint_id": "web"}],
        proxy={"public_url": "https://*.piko.example.com", "domains": ["piko.example.com"]})
    for node in nodes:
        for host in ("intranet", "localhost:81", "10.0.0.1", "piko.example.com", "other.piko.example.com"):
            sent = [f"Host: {host}", "x-piko-endpoint: web", f"X-Forwarded-Host: {host}", f"Forwarded: host={host}"]
            assert received(service, node.proxy_url, sent, version) == [OWN, OWN, "https", ""]
        for host in (f"{OWN}:8443", "shop.example.org"):
            for more in ([], ["x-piko-endpoint: web"]):
                assert received(service, node.proxy_url, [f"Host: {host}", *more], version)[:2] == [host, host]


def test_a_client_does_not_choose_the_domain_of_the_host(piko, service, tmp_path) -> None:
    for node in cluster(piko, service, tmp_path, proxy={"public_url": "https://*.piko.example.com"}):
        for host, expected in (("web.corp.internal", OWN), (f"{OWN}:8443", f"{OWN}:8443"), ("web.localhost", "web.localhost")):
            for more in ([], ["x-piko-endpoint: web"]):
                assert received(service, node.proxy_url, [f"Host: {host}", *more])[:2] == [expected] * 2


def test_without_a_public_url_the_host_is_kept(piko, service, tmp_path) -> None:
    for node in cluster(piko, service, tmp_path):
        sent = ["Host: localhost:81", "x-piko-endpoint: web"]
        assert received(service, node.proxy_url, sent) == ["localhost:81", "localhost:81", "http", ""]


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_only_a_trusted_proxy_sets_the_forwarded_host_and_scheme(piko, service, tmp_path, version: str) -> None:
    nodes = cluster(piko, service, tmp_path, proxy={"trusted_proxies": ["127.0.0.2"]})
    for node in nodes:
        sent = node.proxy_url, [f"Host: {OWN}", *FORGED], version, "--interface"
        assert received(service, *sent, "127.0.0.3") == [OWN, OWN, "http", ""]
        assert received(service, *sent, "127.0.0.2") == [OWN, "forged.test", "forged", "host=forged.test"]


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_only_a_trusted_proxy_sets_the_real_ip_port_and_prefix(piko, service, tmp_path, version: str) -> None:
    forwarded = ["x-real-ip", "x-forwarded-port", "x-forwarded-ssl", "x-forwarded-scheme", "x-forwarded-prefix"]
    aliases, others = ["x_real_ip", "x-forwarded_port"], ["x-real-id", "x-forwarded-user", "x_other"]
    names = forwarded + aliases + others
    for node in cluster(piko, service, tmp_path, proxy={"trusted_proxies": ["127.0.0.2"]}):
        for source, expected in (("127.0.0.3", others), ("127.0.0.2", forwarded + others)):
            sent = [f"Host: {OWN}", *(f"{name}: 1" for name in names)]
            values = received(service, node.proxy_url, sent, version, "--interface", source, names=names)
            assert [name for name, value in zip(names, values, strict=True) if value] == expected


def test_a_server_with_tls_replaces_the_forwarded_host_and_scheme(piko, service, authority: Authority) -> None:
    node = piko.server(*authority.identity().flags("proxy.tls"))
    piko.agent("http", node, "web", service.addr)
    for version in ("--http1.1", "--http2"):
        sent = ["Host: web.localhost", *FORGED]
        assert received(service, f"https://{node.proxy}", sent, version) == ["web.localhost"] * 2 + ["https", ""]


def test_allow_requests_sends_the_address_of_the_service_unless_host_header_is_set(piko, service, tmp_path) -> None:
    def host() -> bytes:
        assert fetch(node.proxy, "web").status == 200
        return service.request().head.get("host")

    def write(**keys: object) -> None:
        listener = {"endpoint_id": "web", "addr": service.addr, **keys}
        (tmp_path / "agent.yaml").write_text(json.dumps({"connect": {"url": node.upstream_url}, "listeners": [listener]}))

    node = piko.server()
    write()
    agent = piko.start(PikoProcess, "agent", piko.looped("agent", "start", "--config.path", tmp_path / "agent.yaml"))
    piko.until(agent, lambda: node.listeners("web"))
    assert host().startswith(b"web.")
    for keys, expected in (({}, service.addr), ({"host_header": "wiki.corp"}, "wiki.corp")):
        write(allow_requests=["GET /"], **keys)
        agent.signal(signal.SIGHUP)
        eventually(lambda expected=expected: host() == expected.encode(), what=expected)
