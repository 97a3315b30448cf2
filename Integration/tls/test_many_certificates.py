# SPDX-License-Identifier: MIT
# What 2,000 certificates cost a node, beside one: CPU time of the start and of a handshake, and memory. Measures whole
# processes, from /proc, in turn, so that both see the same load of the machine.

import datetime
import itertools
import random
import socket
import ssl
import statistics

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from harness.usage import allocated, cpu_time
from peer.wire import address

COUNT = 2000
DOMAIN = "piko.example.com"
PEM = serialization.Encoding.PEM


def name(number):
    return f"customer-{number}.example.com"


def sign(authority, directory, number):
    """Writes a certificate as authorities issue them, followed by that of the issuer. Returns the path of both files."""
    with open(authority.roots, "rb") as file:
        issuer = x509.load_pem_x509_certificate(file.read())
    with open(authority.key, "rb") as file:
        secret = serialization.load_pem_private_key(file.read(), None)
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    url = x509.UniformResourceIdentifier("http://authority.example.com/certificates/issuer-of-this-one.der")
    way = x509.AccessDescription(x509.oid.AuthorityInformationAccessOID.CA_ISSUERS, url)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name(number))]))
        .issuer_name(issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(days=30))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name(number))]), False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), False)
        .add_extension(x509.AuthorityInformationAccess([way]), False)
        # As large as the two timestamps that public authorities add.
        .add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.6.1.4.1.99999.1"), bytes(240)), False)
    )
    path = directory / f"{number}.pem"
    chain = [builder.sign(secret, hashes.SHA256()), issuer]
    path.write_bytes(b"".join(part.public_bytes(PEM) for part in chain))
    form = serialization.PrivateFormat.PKCS8
    path.with_suffix(".key").write_bytes(key.private_bytes(PEM, form, serialization.NoEncryption()))
    return path


def start(piko, authority, path, certificates):
    hosts = "".join(
        f"  - {{host: {name(number)}, endpoint_id: web, tls: {{cert: {cert}, key: {cert.with_suffix('.key')}}}}}\n"
        for number, cert in enumerate(certificates)
    )
    path.write_text(f"proxy: {{domains: [{DOMAIN}]}}\nhosts:\n{hosts}")
    node = piko.server("--config.path", path, *authority.identity().flags("proxy.tls"), wait=False)
    piko.until(node, lambda: node.ready, 120)
    return node


def microseconds(node, context, names):
    """The CPU time that the node needs for a complete handshake."""
    before = cpu_time(node.pid)
    for host in names:
        with socket.create_connection(address(node.proxy), 20) as sock, context.wrap_socket(sock, server_hostname=host):
            pass
    return (cpu_time(node.pid) - before) * 1e6 / len(names)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.plain("it brings its own certificates")
@pytest.mark.timeout(600)
def test_2000_certificates_make_handshakes_no_slower_and_need_at_most_20_mb(piko, authority, tmp_path):
    certificates = [sign(authority, tmp_path, number) for number in range(COUNT)]
    one = start(piko, authority, tmp_path / "one.yaml", certificates[:1])
    many = start(piko, authority, tmp_path / "many.yaml", certificates)
    begin = cpu_time(many.pid)
    context = ssl.create_default_context(cafile=authority.roots)
    names = [name(number) for number in range(COUNT)]
    microseconds(many, context, names)   # every certificate is used once
    microseconds(one, context, names[:1] * 100)
    more = allocated(many.pid) - allocated(one.pid)
    rounds = []
    for _ in range(40):
        random.shuffle(names)
        rounds.append((microseconds(many, context, names[:100]), microseconds(one, context, [name(0)] * 100)))
    costs = [statistics.median(times) for times in itertools.zip_longest(*rounds)]
    print(
        f"{begin:.1f} s of CPU time for the start, {costs[0]:.0f} µs for a handshake beside {costs[1]:.0f}, "
        f"{more / 1e6:.1f} MB more memory"
    )
    assert begin <= 4
    assert statistics.median(many / one for many, one in rounds) <= 1.05, rounds
    assert more <= 20e6
