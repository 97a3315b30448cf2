# SPDX-License-Identifier: MIT
# Errors show no secret, a reload accepts no secret that is cut off, and the text of others stays text.

import base64
import json
import pathlib
import signal
import subprocess
import time

import pytest
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.websocket import Refused

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]

HEX = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"


@pytest.mark.insecure
def test_no_error_shows_a_secret_that_is_in_the_wrong_place(piko, authority, tmp_path):
    identity = authority.identity()
    pem = pathlib.Path(identity.key).read_text()
    encoded, signed = base64.b64encode(pem.encode()).decode(), token(sub="ann")
    server = ("server", "--config.check", "--proxy.tls.cert", identity.cert)
    file = tmp_path / "server.yaml"
    file.write_text(f"proxy: {{auth: {{hmac_secret_key:{HEX}}}}}\n")
    for secret, command in (
        (pem.splitlines()[1], (*server, f"--proxy.tls.key={pem}")),
        (pem.splitlines()[1], ("server", "--config.check", f"--proxy.timeout={' '.join(pem.split())}")),
        (encoded, (*server, "--proxy.tls.key", encoded)),
        ("/q7ZkP0x/Tb3Wm9RvL2eYh", (*server, "--proxy.tls.key", "/q7ZkP0x/Tb3Wm9RvL2eYh")),
        (signed, ("agent", "http", "web", "3000", "--connect.token-file", signed)),
        ("correct-horse-battery", ("forward", "5432", "db", "--connect.token-file", "correct-horse-battery")),
        (HEX, ("server", "--proxy.auth.leeway", HEX)),
        (HEX, ("server", "--config.check", HEX)),
        (HEX, ("server", "--config.path", HEX)),
        (HEX, ("server", "--config.path", file)),
    ):
        run = piko.run(*command)
        assert run.child.returncode == 1 and secret[:16] not in run.log + run.out, command
    for path in ("/etc/piko/missing.key", "/home/Anna/Projects/piko2024/certs/fullchain"):
        assert path in piko.run(*server, "--proxy.tls.key", path).log


@pytest.mark.insecure
@pytest.mark.parametrize(
    "form",
    [
        "proxy: {{auth: {{hmac_secret_key: {}}}}}",
        "proxy: {{auth: {{hmac_secret_keys: [another-secret, {}]}}}}",
        "upstream: {{tenants: [{{id: a, auth: {{hmac_secret_key: {}}}}}]}}",
    ],
    ids=["port", "list", "tenant"],
)
def test_a_reload_refuses_a_secret_that_is_cut_off(piko, tmp_path, form):
    piko.tokens = None
    file = tmp_path / "server.yaml"
    file.write_text(form.format(HEX))
    node = piko.server("--config.path", file)
    file.write_text(form.format(HEX[:40]))
    node.signal(signal.SIGHUP)
    line = node.wait_line(lambda line: line["msg"] in ("configuration not changed", "configuration read again"))
    assert ": expected the whole secret" in line.get("error", "") and HEX[:8] not in node.log
    forged = [bearer(token(key=HEX[:40]))]
    if form.startswith("proxy"):
        assert fetch(node.proxy, "web", headers=forged).status == 401
    else:
        with pytest.raises(Refused):
            FakeAgent(node.upstream, "web", headers=[*forged, ("x-piko-tenant-id", "a")])
    file.write_text(form.format(HEX[::-1]))
    node.signal(signal.SIGHUP)
    node.wait_line(lambda line: line["msg"] == "configuration read again")


@pytest.mark.insecure
def test_a_cut_secret_is_refused_although_another_key_has_the_whole_one(piko, tmp_path):
    piko.tokens = None
    file = tmp_path / "server.yaml"

    def write(agents):
        tenants = [{"id": "a", "auth": {"hmac_secret_key": agents}}, {"id": "b", "auth": {"hmac_secret_key": HEX[:40]}}]
        file.write_text(json.dumps({"proxy": {"auth": {"hmac_secret_key": HEX}}, "upstream": {"tenants": tenants}}))

    write(HEX)
    node = piko.server("--config.path", file)
    write(HEX[:2])
    node.signal(signal.SIGHUP)
    line = node.wait_line(lambda line: line["msg"] in ("configuration not changed", "configuration read again"))
    assert "tenants[0].auth.hmac_secret_key: expected the whole secret" in line.get("error", "")
    write(HEX[::-1])  # the other tenant's secret was always short
    node.signal(signal.SIGHUP)
    node.wait_line(lambda line: line["msg"] == "configuration read again")


def test_a_name_in_a_command_to_be_copied_stays_one_word(piko):
    piko.tokens = None
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    name = "box-7'; echo $(date) \\"
    own = bearer(token({"piko": {"key": "token-aaaaaaaaaa"}}, sub=name, iat=int(time.time())))

    def commands():
        problems = json.loads(node.ask("/status/problems").body)["problems"]
        return [one["command"] for one in problems if "box-7" in one["command"]]

    def machine(number):
        return FakeAgent(node.upstream, "web", headers=[own, ("x-piko-agent", number), ("x-piko-place", number)])

    with machine("1"):
        with pytest.raises(Refused):
            machine("2")
        script = 'piko() { printf "%s\\n" "$@"; }; ' + eventually(commands)[0]
    words = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout.splitlines()
    assert words == ["server", "revoke", name]
