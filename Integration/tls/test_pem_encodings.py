# SPDX-License-Identifier: MIT
# Certificates, keys and CA bundles as Windows saves them.

import pathlib

import pytest
from harness.certificates import Authority
from peer.client import fetch

pytestmark = pytest.mark.plain("the tests have their own certificates")


def saved(source: object, target: pathlib.Path, encoding: str) -> pathlib.Path:
    target.write_text(f"\ufeff# Z\u00fcrich \u4e2d\n{pathlib.Path(str(source)).read_text()}", encoding, newline="\r\n")
    return target


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_mutual_tls_works_with_files_in_each_encoding(piko, service, authority, tmp_path, encoding: str) -> None:
    identity = authority.identity()
    cert, key, roots = (
        saved(file, tmp_path / f"{n}.pem", encoding) for n, file in enumerate((identity.cert, identity.key, authority.roots)))
    node = piko.server("--upstream.tls.cert", cert, "--upstream.tls.key", key, "--upstream.tls.client-cas", roots)

    flags = "--connect.tls.cert", cert, "--connect.tls.key", key, "--connect.tls.root-cas"
    agent = piko.agent("http", f"https://{node.upstream}", "web", service.addr, *flags, roots)
    piko.until(agent, lambda: node.listeners("web"))
    assert fetch(node.proxy, "web").body == b"hello"

    other = saved(Authority(tmp_path, "other").roots, tmp_path / "other-ca.pem", encoding)
    agent = piko.agent("http", f"https://{node.upstream}", "other", service.addr, *flags, other)
    agent.wait_line(lambda line: "unable to get local issuer" in line.get("error", ""))
    done = piko.run("agent", "http", "other", service.addr, "--connect.url", f"https://{node.upstream}", *flags, key)
    assert done.child.returncode == 1 and "expected certificates in PEM form" in done.log
