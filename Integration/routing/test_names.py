# SPDX-License-Identifier: MIT
# Host names and certificates: names in `hosts`, a certificate for each, and services whose TLS passes through
# untouched. Real processes; curl and Python's ssl are the clients.

import signal
import socket
import ssl
import subprocess

import pytest
from harness.certificates import Authority
from harness.people import Clock
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from peer.wire import address
from support.names import DOMAIN, WILDCARD, configure
from support.tls import agent, secure
from support.tls_services import SecureService

pytestmark = pytest.mark.plain("it brings its own certificates")
passes_through = pytest.mark.tokenless("a client of a service with its own certificate cannot send a token to piko")


def page(node, host, *flags, roots):
    """What curl gets from https://HOST/ if that is this node: status and body, or curl's error."""
    port = node.proxy.rpartition(":")[2]
    command = ["curl", "-sS", "--max-time", "20", "--cacert", roots, "--resolve", f"{host}:{port}:127.0.0.1"]
    done = subprocess.run(
        [*command, "-w", " %{http_code}", *flags, f"https://{host}:{port}/"], check=False, capture_output=True, text=True
    )
    body, _, status = done.stdout.rpartition(" ")
    return (int(status), body) if done.returncode == 0 else (0, done.stderr)


def certificate(addr, host, roots):
    """The serial number of the certificate that a client gets for this host."""
    context = ssl.create_default_context(cafile=roots)
    with socket.create_connection(address(addr), 20) as sock, context.wrap_socket(sock, server_hostname=host) as tls:
        return tls.getpeercert()["serialNumber"].lstrip("0")


def test_names_that_no_certificate_covers_are_logged_at_startup_and_after_a_reload(piko, authority, tmp_path):
    shop, path = authority.identity(names="DNS:*.shop.example"), tmp_path / "server.yaml"
    covered = [("*.shop.example", "a", shop), ("eu.shop.example", "b", None), (f"www.{DOMAIN}", "c", None)]
    configure(path, *covered, ("blog.example", "d", None))
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=authority.identity(names=WILDCARD))

    def logged():
        return [line["hosts"] for line in node.lines() if line["msg"] == "no certificate covers the name"]

    assert eventually(logged) == ["blog.example"]
    configure(path, *covered, ("wiki.example", "e", shop))
    node.signal(signal.SIGHUP)
    eventually(lambda: logged() == ["blog.example", "wiki.example"])


def test_a_name_has_its_own_certificate_and_never_means_another_endpoint(piko, authority, tmp_path, service):
    own, path = authority.identity(names="DNS:shop.example.com"), tmp_path / "server.yaml"
    configure(path, ("shop.example.com", "my-shop", own))
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=authority.identity(names=WILDCARD))
    with Service(reply(body=b"a stranger")) as stranger:
        agent(piko, authority, node, stranger, ports=["proxy"], endpoint="shop")
        mine = agent(piko, authority, node, service, ports=["proxy"], endpoint="my-shop")
        token = piko.curl
        assert page(node, "shop.example.com", *token, roots=authority.roots) == (200, "hello")
        assert page(node, f"shop.{DOMAIN}", *token, roots=authority.roots) == (200, "a stranger")
        assert page(node, "shop.example.com", *token, "-H", "x-piko-endpoint: shop", roots=authority.roots)[0] == 502
        assert certificate(node.proxy, "shop.example.com", authority.roots) == own.serial.lstrip("0")
        mine.stop()
        eventually(lambda: node.listeners("my-shop") == 0)
        assert page(node, "shop.example.com", *token, roots=authority.roots)[0] == 502


@pytest.mark.slow
def test_names_and_their_certificates_change_without_a_restart(piko, authority, tmp_path, service):
    own, path = authority.identity(names="DNS:shop.example.com"), tmp_path / "server.yaml"
    configure(path, ("shop.example.com", "web", own))
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=authority.identity(names=WILDCARD))
    agent(piko, authority, node, service, ports=["proxy"])
    own.replace(authority.identity(names="DNS:shop.example.com"))
    eventually(lambda: certificate(node.proxy, "shop.example.com", authority.roots) == own.serial.lstrip("0"))
    other = authority.identity(names="DNS:*.example.com")
    configure(path, ("*.example.com", "web", other))
    node.signal(signal.SIGHUP)
    node.wait_line(lambda line: line["msg"] == "configuration read again")
    for host in ("shop.example.com", "new.example.com"):
        assert page(node, host, *piko.curl, roots=authority.roots) == (200, "hello")
        assert certificate(node.proxy, host, authority.roots) == other.serial.lstrip("0")


def test_another_node_learns_what_a_name_stands_for(piko, authority, tmp_path, service):
    """The other node has no `hosts` yet, as during an upgrade."""
    path = tmp_path / "server.yaml"
    configure(path, ("shop.example.com", "my-shop", None))
    front = piko.server("--config.path", path)
    back = piko.server("--cluster.join", front.gossip)
    piko.until(back, lambda: front.active == back.active == 2)
    with Service(reply(body=b"a stranger")) as stranger:
        piko.agent("http", back, "shop", stranger.addr, "--connect.tunnels", "1")
        piko.agent("http", back, "my-shop", service.addr, "--connect.tunnels", "1")
        get = ["curl", "-s", *piko.curl, "-H", "Host: shop.example.com", f"http://{front.proxy}/"]
        eventually(lambda: subprocess.run(get, check=False, capture_output=True).stdout == b"hello")


@pytest.fixture
def vault(tmp_path):
    """A service whose certificate piko does not know. It wants certificates of its clients, too."""
    own = Authority(tmp_path, "vault")
    context = own.server_context(own.identity(names=f"DNS:vault.{DOMAIN},DNS:vault.example.org"))
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(own.roots)
    with SecureService(context) as service:
        service.authority = own
        service.client = own.identity(usage="clientAuth", subject="client")
        service.flags = ["--cert", service.client.cert, "--key", service.client.key]
        yield service
        assert not service.errors, service.errors


def reach(piko, node, vault, host=f"vault.{DOMAIN}"):
    """Waits until clients of the service get through."""
    wanted = (200, "hello")
    eventually(lambda: page(node, host, *vault.flags, roots=vault.authority.roots) == wanted, 20, f"{host} {node.log}")


@pytest.mark.slow
@passes_through
@pytest.mark.parametrize("nodes", [1, 2])
@pytest.mark.parametrize("has_tls", [True, False])
def test_a_service_keeps_its_certificate_and_sees_those_of_its_clients(
    piko, authority, vault, tmp_path, nodes, has_tls
):
    """Also if the port itself has no certificate, and through another node."""
    ports = ["proxy"] if has_tls else []
    identity = authority.identity(names=WILDCARD)
    towards = ["--proxy.tls.client.root-cas", authority.roots] if has_tls else []
    first = secure(piko, authority, ports, *towards, identity=identity)
    last = first
    if nodes == 2:
        last = secure(piko, authority, ports, "--cluster.join", first.gossip, *towards, identity=identity)
        piko.until(last, lambda: first.active == last.active == 2)
    agent(piko, authority, last, vault, "--connect.tunnels", "1", ports=ports, endpoint="vault", kind="tls")
    reach(piko, first, vault)
    assert vault.serials[-1] == vault.client.serial.lstrip("0")
    assert vault.names[-1] == f"vault.{DOMAIN}"
    body = tmp_path / "body"
    body.write_bytes(b"x" * 1_000_000)
    large = page(first, f"vault.{DOMAIN}", *vault.flags, "-d", f"@{body}", roots=vault.authority.roots)
    assert large == (200, "hello")


@passes_through
def test_a_request_for_such_a_service_on_a_decrypted_connection_gets_a_421(piko, authority, vault, service):
    node = secure(piko, authority, ["proxy"], identity=authority.identity(names=WILDCARD))
    agent(piko, authority, node, service, ports=["proxy"])
    agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")
    reach(piko, node, vault)
    assert page(node, f"web.{DOMAIN}", roots=authority.roots) == (200, "hello")
    status, body = page(node, f"web.{DOMAIN}", "-H", f"Host: vault.{DOMAIN}", roots=authority.roots)
    assert status == 421 and "TLS connection of its own" in body
    assert fetch(node.proxy, "vault").status == 421


@passes_through
def test_a_name_of_the_configuration_leads_to_such_a_service(piko, authority, tmp_path, vault):
    path = tmp_path / "server.yaml"
    configure(path, ("vault.example.org", "vault", None))
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=authority.identity(names=WILDCARD))
    agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")
    reach(piko, node, vault, "vault.example.org")


@passes_through
@pytest.mark.parametrize("covered", [False, True])
def test_no_node_reads_what_is_for_such_a_service_while_its_agent_is_away(piko, authority, tmp_path, vault, covered):
    """Also if the certificate of the port is for the name, and after a restart."""
    path = tmp_path / "server.yaml"
    configure(path, ("vault.example.org", "vault", None))
    identity = authority.identity(names=f"{WILDCARD},DNS:vault.example.org" if covered else WILDCARD)
    flags = ["--config.path", path, "--state-dir", tmp_path / "state"]
    node = secure(piko, authority, ["proxy"], *flags, identity=identity)
    vault_agent = agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")
    reach(piko, node, vault, "vault.example.org")
    vault_agent.stop()
    eventually(lambda: node.listeners("vault") == 0)
    for _ in range(2):
        status, said = page(node, "vault.example.org", "--insecure", roots=authority.roots)
        assert status == 0 and "alert internal error" in said
        on_other = page(node, f"web.{DOMAIN}", "-H", "Host: vault.example.org", roots=authority.roots)
        assert on_other[0] == 421
        node.stop()
        node = secure(piko, authority, ["proxy"], *flags, identity=identity)


@passes_through
@pytest.mark.parametrize("endpoint", ["vault", "Vault"])
def test_a_wildcard_certificate_does_not_stand_in_for_an_offline_service_for_a_week(piko, authority, tmp_path, vault, endpoint):
    def start(days):
        clock.set(days * 86400)
        return secure(piko, authority, ["proxy"], "--state-dir", tmp_path / "state", identity=identity, env=clock.env)

    def status(label):
        return page(node, f"{label}.{DOMAIN}", roots=authority.roots)[0]

    clock, identity = Clock(tmp_path), authority.identity(names=WILDCARD)
    node = start(0)
    # The first agent stays connected for longer than a week.
    for name, kind in ((endpoint, "tls"), ("web", "tls"), ("web", "http")):
        process = agent(piko, authority, node, vault, ports=["proxy"], endpoint=name, kind=kind)
        clock.set(8 * 86400)
        process.stop()
        eventually(lambda name=name: node.listeners(name) == 0)
    assert (status("vault"), status("web")) == (0, 502)
    for days, expected in ((14, 0), (16, 502)):
        node.stop()
        node = start(days)
        assert (status("vault"), status("web")) == (expected, 502)
    eventually(lambda: not any((tmp_path / "state/passed").iterdir()), what="no entry or tombstone stays")


def test_a_name_with_a_certificate_gets_an_error_page_while_its_agent_is_away(piko, authority, tmp_path, service):
    """A service that no longer keeps its certificate is like any other."""
    path = tmp_path / "server.yaml"
    configure(path, ("shop.example.com", "web", None))
    identity = authority.identity(names=f"{WILDCARD},DNS:shop.example.com")
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=identity)
    for kind, status in (("http", 502), ("tls", 0), ("http", 502)):
        process = agent(piko, authority, node, service, ports=["proxy"], kind=kind)
        process.stop()
        eventually(lambda: node.listeners("web") == 0)
        assert page(node, "shop.example.com", *piko.curl, roots=authority.roots)[0] == status


def hello(host, size=0):
    """The first message of a TLS client."""
    context = ssl.create_default_context()
    context.set_alpn_protocols(["x" * 250] * (size // 251) or ["http/1.1"])
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing, server_hostname=host).do_handshake()
    return outgoing.read()


@passes_through
@pytest.mark.parametrize("size", [0, 17_000])
@pytest.mark.parametrize("piece", [100, 1400])
def test_the_first_message_can_be_long_and_arrive_in_pieces(piko, authority, size, piece):
    with Service(lambda conn: conn.service.requests.put(bytes(conn.read_exact(len(said)))), raw=True) as service:
        said = hello(f"vault.{DOMAIN}", size)
        assert len(said) > size
        node = secure(piko, authority, ["proxy"], identity=authority.identity(names=WILDCARD))
        agent(piko, authority, node, service, ports=["proxy"], endpoint="vault", kind="tls")
        with socket.create_connection(address(node.proxy), 20) as client:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for at in range(0, len(said), piece):
                client.sendall(said[at : at + piece])
            assert service.request() == said


@passes_through
def test_other_clients_are_served_as_before_while_a_service_has_its_own_certificate(piko, authority, vault, service):
    """The server name of each connection is read first: without one, in another protocol, or with HTTP/2."""
    node = secure(piko, authority, ["proxy"], identity=authority.identity(names=WILDCARD))
    agent(piko, authority, node, service, ports=["proxy"])
    agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")
    reach(piko, node, vault)
    assert fetch(node.proxy, "web").body == b"hello"   # by address, so without a server name
    assert page(node, f"web.{DOMAIN}", "--http2", roots=authority.roots) == (200, "hello")
    plain = subprocess.run(["curl", "-s", f"http://{node.proxy}/"], check=False, capture_output=True, text=True)
    assert "speaks TLS" in plain.stdout


@passes_through
def test_without_access_such_a_client_gets_no_connection(piko, authority, vault):
    node = secure(piko, authority, ["proxy"], "--proxy.auth.hmac-secret-key", "x" * 32)
    agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")

    def refused():
        status, said = page(node, f"vault.{DOMAIN}", *vault.flags, roots=vault.authority.roots)
        return status == 0 and "access denied" in said

    eventually(refused)
