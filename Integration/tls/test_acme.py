# SPDX-License-Identifier: MIT
# Certificates that the server gets itself: for each endpoint at its first TLS connection, or one for the whole domain
# with a program for DNS records. The authority is Pebble (harness/acme.py). Clusters: cluster/test_certificates.py.

import concurrent.futures
import contextlib
import pathlib
import signal
import socket
import ssl
import threading
import time

import pytest
from cryptography import x509
from harness import acme
from harness.ports import free_port
from harness.proxies import Squid
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer import http1
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.service import reply
from peer.tls import TLSSocket
from peer.wire import Wire, address, connect
from support.tls_services import SecureService

pytestmark = [
    pytest.mark.plain("the node gets its certificates from the authority"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.timeout(180),
]
DOMAIN = "piko.example.com"


def trusting_all():
    """A TLS context for clients that accept any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Site:
    """A server that gets its certificates from an authority of its own."""

    def __init__(self, piko, directory, certificates, **authority):
        self.piko = piko
        self.state = str(directory / "state")
        self.plain = f"127.0.0.1:{free_port()}"
        self.authority = acme.Authority(directory, certificates, port=int(self.plain.partition(":")[2]), **authority)
        self.front = self.authority.front
        self.node = None

    def start(self, *flags):
        self.node = self.piko.server(
            *["--domain", DOMAIN, "--proxy.redirect-addr", self.plain, "--state-dir", self.state],
            *["--acme.directory", self.authority.directory, "--upstream.auth.hmac-secret-key", SECRET, *flags],
            env=self.authority.env,
        )
        return self.node

    def second(self, *flags):
        """Another node of the cluster, which has no disk."""
        return self.piko.server(
            *["--domain", DOMAIN, "--proxy.redirect-addr", f"127.0.0.1:{free_port()}"],
            *["--cluster.join", self.node.gossip, "--upstream.auth.hmac-secret-key", SECRET, *flags],
            env={"STATE_DIRECTORY": ""},
        )

    def agent(self, name, service):
        return self.piko.agent("http", self.node, name, service.addr, "--connect.token", token())

    def serial(self, host):
        """The serial number of the certificate for a host, or None if there is no valid one."""
        context = self.authority.trusting()
        plain = socket.create_connection(address(self.node.proxy), 35)
        with plain, contextlib.suppress(ssl.SSLError, ConnectionResetError):
            return context.wrap_socket(plain, server_hostname=host).getpeercert()["serialNumber"]
        return None

    def proof(self, host, path="/.well-known/acme-challenge/token"):
        """What the authority gets when it asks for a proof, or a client for another path without TLS."""
        with Client(self.plain) as client:
            client.send(http1.head_bytes(f"GET {path} HTTP/1.1", [("Host", host)]))
            return client.response()

    def shown(self, host=None):
        """The certificate that a client gets which accepts any; None for the host: it sends no name."""
        plain = socket.create_connection(address(self.node.proxy), 35)
        with plain, trusting_all().wrap_socket(plain, server_hostname=host) as tls:
            return x509.load_der_x509_certificate(tls.getpeercert(True))

    def orders(self, result):
        return self.node.metric(f'piko_certificate_orders_total{{result="{result}"}}')


@pytest.fixture
def site(piko, tmp_path, authority):
    site = Site(piko, tmp_path, authority)
    yield site
    site.authority.close()


@pytest.mark.insecure
@pytest.mark.slow
def test_an_endpoint_gets_its_certificate_at_the_first_connection_and_keeps_it(site, service):
    site.start()
    site.agent("web", service)
    for name in ("brave-otter-427", "my_app"):
        agent = site.agent(name, service)
        agent.wait_line(lambda line: line["msg"] == "clients cannot use HTTPS for this endpoint")
    first = site.serial(f"web.{DOMAIN}")
    kept = [path.read_bytes() for path in pathlib.Path(site.state, "certificate").glob("[0-9a-f]*")]
    assert any(f"web.{DOMAIN}".encode() in file for file in kept), "it is on the disk before anybody gets it"
    assert first and site.serial(f"web.{DOMAIN}") == first
    eventually(lambda: site.serial(DOMAIN), 30, "the domain itself")
    for name in ("brave-otter-427", "nobody", "a.web"):
        assert site.serial(f"{name}.{DOMAIN}") is None, name
    assert site.front.count("order-plz") == 2
    assert site.node.metric('piko_tls_certificate_not_after_timestamp_seconds{port="proxy"}') > time.time() + 5 * 86400
    site.node.stop()
    site.start()
    assert site.serial(f"web.{DOMAIN}") == first, "the first client gets the certificate from the disk"
    assert format(site.shown().serial_number, "X") == site.serial(DOMAIN).lstrip("0"), "without a name: the domain's"
    assert site.front.count("order-plz") == 2


@pytest.mark.insecure
def test_an_expired_certificate_is_shown_until_there_is_a_new_one_but_no_agent_forward_or_node_accepts_it(
    piko, tmp_path, authority, service
):
    site, dns = Site(piko, tmp_path, authority, days=30 / 86400), Squid(tmp_path, open=True)
    roots = tmp_path / "issuers.pem"
    roots.write_text(site.authority.roots())
    cluster = ["--cluster.gossip.keys", "a5" * 32, "--proxy.tls.client.root-cas", roots]
    try:
        site.start(*cluster)
        site.agent("web", service)
        eventually(lambda: site.serial(DOMAIN), 30, "a certificate")
        site.authority.pebble.kill()
        end = site.shown(DOMAIN).not_valid_after_utc.timestamp()
        eventually(lambda: time.time() > end + 1, 60, "its end")
        assert site.shown(DOMAIN).not_valid_after_utc.timestamp() <= time.time()

        node = site.second(*cluster)
        eventually(lambda: sum(member["upstreams"] for member in node.nodes) == 1)
        with Wire(TLSSocket(connect(node.proxy), trusting_all())) as wire:
            wire.send(http1.head_bytes("GET / HTTP/1.1", [("Host", f"web.{DOMAIN}")]))
            assert http1.read_response(wire).status == 502
        flags = ["--connect.token", token(), "--connect.tls.root-cas", roots, "--connect.proxy-url", dns.url]
        url = f"https://{DOMAIN}:{site.node.proxy.rpartition(':')[2]}"
        agent = piko.agent("http", url, "late", service.addr, *flags)
        forward = piko.forward(url, "web", *flags)
        with contextlib.suppress(ConnectionResetError), Wire(connect(forward.addr)) as wire:
            wire.send(b"hello")
            wire.ends()
        for process in (node, agent, forward):
            process.wait_line(lambda line: "has expired" in line.get("error", ""))
        for each in (site.node, node):
            eventually(lambda each=each: f"certificate of {DOMAIN} expired" in each.ask("/status/problems").body.decode())
        assert service.requests.empty()
        assert site.node.wait_line(lambda line: line["msg"] == "certificate has expired", 70)["name"] == DOMAIN
    finally:
        site.authority.close()
        dns.kill()


@pytest.mark.insecure
def test_an_agent_learns_also_later_that_its_name_gets_no_certificate(site, service):
    site.start()
    eventually(lambda: site.serial(DOMAIN), 40, "the domain")
    agent = site.agent("web", service)
    assert agent.wait_line(lambda line: line["msg"] == "connected to server")["public_url"]
    site.front.faults.append(("order-plz", 403, {}))
    assert site.serial(f"web.{DOMAIN}") is None
    agent.wait_line(lambda line: line["msg"] == "clients cannot use HTTPS for this endpoint")
    line = site.node.wait_line(lambda line: line["msg"] == "no certificate from the authority")
    assert line["name"] == f"web.{DOMAIN}" and line["retry_in"] == "1m"
    late = site.agent("web", service)
    assert "public_url" not in late.wait_line(lambda line: line["msg"] == "connected to server")
    site.node.signal(signal.SIGHUP)
    eventually(lambda: site.serial(f"web.{DOMAIN}"), 20, "a certificate at once after a reload")


@pytest.mark.insecure
def test_an_authority_that_wants_an_external_account_and_a_contact_gets_them(piko, tmp_path, authority):
    key = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
    site = Site(piko, tmp_path, authority, external={"kid-1": key})
    try:
        site.start("--acme.eab.id", "kid-1", "--acme.eab.key", key, "--acme.email", "ops+piko@example.com")
        assert eventually(lambda: site.serial(DOMAIN), 40, "a certificate")
        assert site.front.accounts[-1]["contact"] == ["mailto:ops+piko@example.com"]
    finally:
        site.authority.close()


@pytest.mark.parametrize("email", ["ops", "mailto:ops@example.com", "a@example.com,b@example.com"])
def test_a_contact_is_one_address(piko, email):
    ended = piko.run("server", "--config.check", "--acme.email", email)
    assert ended.child.returncode != 0 and "acme.email: expected one address" in ended.log


@pytest.mark.insecure
def test_a_domain_that_no_authority_certifies_has_a_warning(piko, tmp_path):
    def log(*flags):
        ended = piko.run("server", "--config.check", "--state-dir", tmp_path, "--domain", *flags)
        assert ended.child.returncode == 0
        return ended.log

    assert "domain: my_piko.example.com gets no certificate" in log("my_piko.example.com")
    assert "gets no certificate" not in log(DOMAIN) + log("my_piko.example.com", "--acme.disable")


@pytest.mark.insecure
@pytest.mark.slow
def test_no_agent_can_prove_that_a_name_of_the_server_is_its_own(site, service):
    site.start()
    site.agent("web", service)
    path = "/.well-known/acme-challenge/token"
    eventually(lambda: fetch(site.plain, "web.piko", path).status == 200, 30, "the account")
    proof = fetch(site.plain, "web.piko", path).body
    assert proof.startswith(b"token.") and len(proof) == 49
    for odd in ("/x", "?x", "%3C"):
        assert fetch(site.plain, "web.piko", path + odd).status == 404
    assert service.requests.empty()


@pytest.mark.insecure
@pytest.mark.slow
def test_a_service_that_keeps_its_certificate_gets_none_and_proves_its_name_itself(site, authority, service, tmp_path):
    path, names = tmp_path / "server.yaml", ("vault.example.org", "shop.example.org")
    path.write_text(f"hosts: [{{host: {names[0]}, endpoint_id: vault}}, {{host: {names[1]}, endpoint_id: web}}]")
    site.start("--config.path", path)
    eventually(lambda: site.serial(DOMAIN), 40, "the domain")
    site.agent("web", service)
    assert site.serial("shop.example.org")
    with SecureService(authority.server_context(authority.identity(names=f"DNS:{names[0]}"))) as secure:
        vault = site.piko.agent("tls", site.node, "vault", secure.addr, "--connect.token", token())
        assert site.serial("vault.example.org") is None
        below = f"vault.{DOMAIN}"
        assert [site.proof(name).status for name in (*names, below, DOMAIN)] == [301, 200, 301, 200]
        vault.stop()
    eventually(lambda: site.node.listeners("vault") == 0)
    assert [site.proof(name, "/").status for name in ("vault.example.org", below, "other.example")] == [301, 301, 421]
    assert site.serial("vault.example.org") is None
    assert site.front.count("order-plz") == 2


@pytest.mark.insecure
@pytest.mark.slow
def test_a_certificate_is_renewed_when_the_authority_says_and_the_old_one_serves_until_then(site):
    site.front.window = (-20, -10)
    gate = site.front.gates["renewal-info"] = threading.Event()
    site.start()
    first = eventually(lambda: site.serial(DOMAIN), 40, "a certificate")
    site.front.faults += [("order-plz", 429, {"Retry-After": "5"}), ("order-plz", 503, {"Retry-After": "1"})]
    gate.set()
    eventually(lambda: site.front.advised, 30, "advice")
    site.front.window = (86400, 90000)
    assert site.serial(DOMAIN) == first
    eventually(lambda: site.serial(DOMAIN) not in (None, first), 60, "a new certificate")
    assert site.orders("issued") == 2 and site.orders("failed") == 0


@pytest.mark.insecure
def test_a_limit_of_the_authority_is_kept_and_logged_once(site):
    site.front.faults.append(("order-plz", 429, {"Retry-After": "3600"}))
    node = site.start()
    line = node.wait_line(lambda line: line["msg"] == "no certificate from the authority", 30)
    assert line["error"] == "too many certificates" and line["name"] == DOMAIN and line["level"] == "error"
    assert site.orders("failed") == 1
    for _ in range(3):
        assert site.serial(DOMAIN) is None
        time.sleep(0.5)
    assert site.front.count("order-plz") == 1


@pytest.mark.insecure
@pytest.mark.long
def test_forty_new_names_get_a_certificate_in_a_week_and_the_next_agent_learns_why_it_has_none(site, service):
    site.start()
    eventually(lambda: site.serial(DOMAIN), 40, "the domain")
    names = [f"web-{number}" for number in range(41)]
    with contextlib.ExitStack() as stack:
        for name in names:
            stack.enter_context(FakeAgent(site.node.upstream, name, reply(), headers=[bearer(token())]))
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            serials = list(pool.map(lambda name: site.serial(f"{name}.{DOMAIN}"), names))
    assert serials.count(None) == 1 and len(set(serials)) == 41
    agent = site.agent("late", service)
    line = agent.wait_line(lambda line: line["msg"] == "clients cannot use HTTPS for this endpoint")
    assert line["error"] == "the server has reached its weekly limit of certificates"


@pytest.mark.insecure
@pytest.mark.long
def test_a_program_for_dns_records_gets_one_certificate_for_the_whole_domain(site, tmp_path):
    hook = tmp_path / "dns"
    hook.write_text(site.authority.hook)
    hook.chmod(0o755)
    site.start("--acme.dns-hook", str(hook))
    first = eventually(lambda: site.serial(f"anything.{DOMAIN}"), 150, "a wildcard")
    assert site.serial(DOMAIN) == first and site.front.count("order-plz") == 1
