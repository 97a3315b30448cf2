# SPDX-License-Identifier: MIT
# `domain`: one word for a public server. Clients without TLS are redirected, agents connect at the bare name with a
# token, which the server can make from its first start on, and the bare name itself belongs to piko.

import shlex

import pytest
from harness.piko import binary
from harness.ports import free_port
from harness.proxies import Squid
from peer import http1
from peer.client import Client
from peer.tls import TLSSocket
from peer.wire import Wire, connect

pytestmark = [
    pytest.mark.plain("the port for clients has TLS anyway"),
    pytest.mark.tokenless("the server makes its own secret"),
]
DOMAIN = "piko.test"


@pytest.fixture
def server(piko, tmp_path, authority):
    """A server with a certificate of its own for the domain."""
    identity = authority.identity(f"DNS:{DOMAIN},DNS:*.{DOMAIN}")
    plain = f"127.0.0.1:{free_port()}"
    flags = ["--domain", DOMAIN, "--proxy.redirect-addr", plain, "--state-dir", tmp_path / "state"]
    node = piko.server(*flags, *identity.flags("proxy.tls"))
    node.plain, node.state = plain, tmp_path / "state"
    node.port = node.proxy.rpartition(":")[2]
    return node


@pytest.fixture
def dns(tmp_path):
    """A proxy for agents, since only it resolves the domain."""
    proxy = Squid(tmp_path, open=True)
    yield ["--connect.proxy-url", proxy.url]
    proxy.kill()


def ask(server, authority, host, path="/", method="GET"):
    """The response to a request with TLS."""
    with Wire(TLSSocket(connect(server.proxy), authority.context(), host)) as wire:
        wire.send(http1.head_bytes(f"{method} {path} HTTP/1.1", [("Host", host)]))
        return http1.read_response(wire, method)


def first_token(server):
    """What the command prints that the log of the server names."""
    command = server.wait_line(lambda line: line["msg"] == "agents need a token")["command"]
    return shlex.split(command)


@pytest.mark.insecure
@pytest.mark.slow
def test_agents_connect_at_the_bare_name_with_a_token_that_the_log_says_how_to_make(
    piko, server, authority, service, dns
):
    program, *arguments = first_token(server)
    assert program == str(binary()) and arguments[0] == "token"
    made = piko.run(*arguments)
    assert made.child.returncode == 0, made.log
    url = f"https://{DOMAIN}:{server.port}"
    trust = ["--connect.tls.root-cas", authority.roots, "--connect.tunnels", "1", *dns]
    refused = piko.run("agent", "http", "my-app", service.addr, "--connect.url", url, *trust)
    assert "missing authorization" in refused.log or "401" in refused.log
    agent = piko.agent("http", url, "my-app", service.addr, "--connect.token", made.out.strip(), *trust)
    line = agent.wait_line(lambda line: line["msg"] == "connected to server")
    assert line["public_url"] == f"https://my-app.{DOMAIN}:{server.port}"
    assert ask(server, authority, f"my-app.{DOMAIN}").body == b"hello"
    proof = ask(server, authority, f"my-app.{DOMAIN}", "/.well-known/acme-challenge/token")
    assert proof.status == 404, "an agent could get a certificate for a name of this server"


@pytest.mark.insecure
def test_the_secret_stays_and_only_the_server_can_read_it(piko, server):
    [file] = server.state.glob("*.secret")
    secret = file.read_text()
    assert file.stat().st_mode & 0o777 == 0o600 and len(secret) == 65
    server.stop()
    again = piko.server("--domain", DOMAIN, "--acme.disable", "--state-dir", server.state)
    assert first_token(again) and file.read_text() == secret


@pytest.mark.insecure
def test_a_damaged_secret_and_a_second_server_keep_a_server_from_starting(piko, server):
    flags = ["server", "--domain", DOMAIN, "--acme.disable", "--state-dir", server.state]
    second = piko.run(*flags)
    assert second.child.returncode == 1 and "another server uses" in second.log
    server.stop()
    (server.state / "agents.secret").write_bytes(b"")
    failed = piko.run(*flags)
    assert failed.child.returncode == 1 and "agents.secret: expected the secret" in failed.log
    assert (server.state / "agents.secret").read_bytes() == b""


@pytest.mark.insecure
def test_without_a_place_for_the_secret_the_server_does_not_start(piko):
    failed = piko.run("server", "--domain", DOMAIN, env={"STATE_DIRECTORY": ""})
    assert failed.child.returncode == 1 and "state_dir: expected a folder for the secret" in failed.log


@pytest.mark.insecure
def test_the_bare_name_belongs_to_piko(server, authority, piko, service):
    page = ask(server, authority, DOMAIN)
    assert page.status == 200 and b"This is a piko server" in page.body
    _, *arguments = first_token(server)
    made = piko.run(*arguments[:-1], "piko")
    piko.agent("http", server, "piko", service.addr, "--connect.token", made.out.strip())
    assert ask(server, authority, DOMAIN).body == page.body, "no agent can serve it"
    assert ask(server, authority, DOMAIN, "/x").status == 404
    assert ask(server, authority, f"piko.{DOMAIN}").body == b"hello"


@pytest.mark.insecure
def test_no_service_with_a_certificate_of_its_own_takes_the_bare_name(server, authority, piko, service):
    page = ask(server, authority, DOMAIN)
    _, *arguments = first_token(server)
    made = piko.run(*arguments[:-1], "piko")
    piko.agent("tls", server, "piko", service.addr, "--connect.token", made.out.strip())
    assert ask(server, authority, DOMAIN).body == page.body


@pytest.mark.insecure
@pytest.mark.parametrize("method, status", [("GET", 301), ("POST", 308)])
def test_clients_without_tls_are_redirected(server, method, status):
    host = f"my-app.{DOMAIN}"
    with Client(server.plain) as client:
        for path in ("/a/b?c=%20", "/piko/v1/upstream/my-app"):
            client.send(http1.head_bytes(f"{method} {path} HTTP/1.1", [("Host", f"{host}:80"), ("Content-Length", "0")]))
            response = client.response(method)
            assert response.status == status
            assert response.get("location") == f"https://{host}:{server.port}{path}".encode()
        client.send(http1.head_bytes(f"{method} / HTTP/1.1", [("Host", "other.example"), ("Content-Length", "0")]))
        assert client.response(method).status == 421, "a name of somebody else"
