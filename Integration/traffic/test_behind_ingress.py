# SPDX-License-Identifier: MIT
# A server behind a load balancer: it has no public address of its own, and its peers are not its clients.

import json
import signal

import pytest
from harness.piko import ROOT
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import reply
from peer.websocket import Refused

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]


@pytest.mark.plain("the example has no certificates")
@pytest.mark.tokenless("the example has its own secret")
def test_the_example_for_an_ingress_is_private_and_adds_a_tenant(piko, service, tmp_path):
    """As the systemd unit starts it: without variables."""
    assert piko.run("server", "init", tmp_path).child.returncode == 0
    text = (ROOT / "docker/ingress/piko.yaml").read_text()
    config = ["--config.path", tmp_path / "server.yaml"]
    config[1].write_text(text.replace("/etc/piko", str(tmp_path)).replace("/var/lib/piko", f"{tmp_path}/state"))
    check = piko.run("server", *config, "--config.check")
    assert (check.child.returncode, check.log) == (0, "")

    node = piko.server(*config)
    admin, client = (piko.run("token", *words, *config).out.strip() for words in (["admin"], ["client", "acme-*"]))
    added = fetch(node.admin, "admin", "/tenants/acme", "PUT", [bearer(admin)], b"{}")
    piko.agent("http", node.upstream_url, "acme-web", service.addr, "--connect.token", json.loads(added.body)["token"])
    eventually(lambda: fetch(node.proxy, "acme-web", headers=[bearer(client)]).body == b"hello")
    assert fetch(node.proxy, "acme-web").status == 401


@pytest.mark.insecure
def test_a_device_keeps_its_name_when_its_load_balancer_becomes_trusted(piko, tmp_path):
    """A device that gets a disk is recognized by its hardware and by the peer address of its last connection."""
    piko.tokens = None
    file = tmp_path / "server.yaml"
    file.write_text("proxy: {trusted_proxies: [192.0.2.1]}")
    flags = ["--upstream.auth.hmac-secret-key", SECRET, "--upstream.allow-devices-without-id"]
    node = piko.server("--config.path", file, *flags)
    far, hardware = ("X-Forwarded-For", "203.0.113.7"), "a1" * 16

    def enrol(secret):
        fields = [far, bearer(token({"piko": {"device": "box-*"}})), ("x-piko-device", secret)]
        answer = fetch(node.upstream, "x", "/piko/v1/token", "POST", [*fields, ("x-piko-machine", hardware)], b"")
        return json.loads(answer.body)

    first = enrol(hardware)
    FakeAgent(node.upstream, first["name"], headers=[far, bearer(first["token"])]).close()
    eventually(lambda: node.listeners(first["name"]) == 0)
    file.write_text("proxy: {trusted_proxies: [127.0.0.1]}")
    node.signal(signal.SIGHUP)
    node.wait_line(lambda line: line["msg"] == "configuration read again")
    assert enrol("9f86d081884c7d659a2feaa0c55ad015")["name"] == first["name"]


def test_agents_and_clients_have_their_own_address_in_one_spelling(piko):
    piko.tokens = None
    secrets = [f"--{port}.auth.hmac-secret-key={SECRET}" for port in ("proxy", "upstream")]
    node = piko.server("--proxy.trusted-proxies", "127.0.0.1", *secrets)
    far, login = ("X-Forwarded-For", "2001:DB8:0:0:0:0:0:7"), bearer(token(sub="ann"))
    with (
        FakeAgent(node.upstream, "shop", reply(), headers=[far, login]),
        FakeAgent(node.upstream, "quiet", headers=[bearer(token(sub="ben"))]),
    ):
        with pytest.raises(Refused):
            FakeAgent(node.upstream, "stranger", headers=[far])
        assert fetch(node.proxy, "shop", headers=[far, login]).status == 200
        assert fetch(node.proxy, "shop", headers=[far]).status == 401
        listed = {row["endpoint_id"]: row["addr"] for row in json.loads(node.ask("/status/upstream/agents").body)}
    assert listed["shop"] == "2001:db8::7"
    assert listed["quiet"].startswith("127.0.0.1:"), "its load balancer adds no header"
    for message, key, name in (
        ("serves", "endpoint_id", "shop"),
        ("uses", "endpoint_id", "shop"),
        ("refused", "tried", "stranger"),
        ("refused", "tried", "shop"),
    ):
        line = node.wait_line(lambda line, want=(message, name), key=key: (line["msg"], line.get(key)) == want)
        assert line["peer"] == "2001:db8::7", line


@pytest.mark.insecure
def test_operators_have_their_own_address_in_the_audit_log(piko):
    piko.tokens = None
    node = piko.server("--proxy.trusted-proxies", "127.0.0.1", "--admin.auth.hmac-secret-key", SECRET)
    far = ("X-Forwarded-For", "203.0.113.7")
    for message, login in (("refused", []), ("locked out", [bearer(token(sub="olga"))])):
        fetch(node.admin, "admin", "/revoked/ann", "PUT", [far, *login])
        assert node.wait_line(lambda line, message=message: line["msg"] == message)["peer"] == "203.0.113.7"
