# SPDX-License-Identifier: MIT
# Chromium opens an endpoint, a name of its own, and a service that keeps its certificate. The wildcard of the server
# covers that service's name, so Chromium sends the first request for it on the connection that it already has.

import base64
import hashlib

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from harness.certificates import Authority
from harness.usage import eventually
from peer.service import reply
from support.names import DOMAIN, WILDCARD, configure
from support.tls import agent, secure
from support.tls_services import SecureService

pytestmark = pytest.mark.plain("it brings its own certificates")


@pytest.fixture
def identities(authority, tmp_path):
    vault = Authority(tmp_path, "vault")
    return {
        "server": authority.identity(names=WILDCARD),
        "shop": authority.identity(names="DNS:shop.example.com"),
        "vault": vault.identity(names=f"DNS:vault.{DOMAIN}"),
    }


@pytest.fixture
def browser_flags(identities):
    """Chromium trusts exactly these keys."""
    keys = []
    for identity in identities.values():
        with open(identity.cert, "rb") as file:
            key = x509.load_pem_x509_certificate(file.read()).public_key()
        info = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        keys.append(base64.b64encode(hashlib.sha256(info).digest()).decode())
    return [f"--ignore-certificate-errors-spki-list={','.join(keys)}"]


@pytest.mark.insecure
@pytest.mark.long
@pytest.mark.tokenless("Chromium sends no tokens")
@pytest.mark.timeout(300)
def test_chromium_opens_sites_of_all_kinds(piko, authority, tmp_path, identities, browsers, browser, service):
    path = tmp_path / "server.yaml"
    configure(path, ("shop.example.com", "web", identities["shop"]))
    node = secure(piko, authority, ["proxy"], "--config.path", path, identity=identities["server"])
    port = node.proxy.rpartition(":")[2]
    service.fresh(reply(body=b"<p>open</p>", headers=[("Content-Type", "text/html")]))
    context = authority.server_context(identities["vault"])
    with SecureService(context, handler=reply(body=b"<p>secret</p>", headers=[("Content-Type", "text/html")])) as vault:
        agent(piko, authority, node, service, ports=["proxy"])
        agent(piko, authority, node, vault, ports=["proxy"], endpoint="vault", kind="tls")
        eventually(lambda: node.listeners("vault") > 0)
        for host, text in ((f"web.{DOMAIN}", "open"), (f"vault.{DOMAIN}", "secret"), ("shop.example.com", "open")):
            browser.get(f"https://{host}:{port}/")
            assert browser.find_element("css selector", "p").text == text
        refused = [line for line in node.lines() if line.get("request", {}).get("status") == 421]
        assert refused, "Chromium no longer uses one connection for several names: is the 421 still needed?"
        assert vault.request().head.get("host") == f"vault.{DOMAIN}:{port}".encode()
    browsers.close()  # the agent would wait for the idle connection, which Chromium keeps half-closed
