# SPDX-License-Identifier: MIT
# The numbered steps of the use cases work as written. Integration/k8s follows those for Kubernetes, and
# packaging/test_production.py those for Compose.

import json
import pathlib
import re
import subprocess

import pytest
import yaml
from harness.guide import follow, shell_script, steps
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("the pages set up their server"), pytest.mark.tokenless("the pages have their tokens")]
on_a_machine = pytest.mark.namespaces
needs_systemd = pytest.mark.linux("needs systemd")

SERVER = "".join(steps("single-server")[:2])


@pytest.mark.parametrize("page", sorted(ROOT.glob("docs/use-cases/*.md")), ids=lambda page: page.stem)
def test_a_use_case_has_a_diagram_prerequisites_and_steps_with_a_file(page):
    assert re.search(r"\n```\n[^`]*->[^`]*```\n\n## Prerequisites\n.*\n#+ 1\. .*```yaml\n# ", page.read_text(), re.DOTALL)


@on_a_machine
@needs_systemd
def test_single_server(tmp_path, authority):
    configure, start, connect, _ = steps("single-server")
    init, save = configure.split("\n", 1)
    compare = f"{init}\ncp /etc/piko/server.yaml written\n{save}cp /etc/piko/server.yaml shown\n"
    assert follow(compare + start + connect, tmp_path, authority).endswith("the service\n")
    assert yaml.safe_load((tmp_path / "written").read_text()) == yaml.safe_load((tmp_path / "shown").read_text())


@on_a_machine
@needs_systemd
@pytest.mark.slow
def test_customer_networks(tmp_path, authority):
    out = follow(SERVER + "".join(steps("customer-networks")), tmp_path, authority, postgres=True)
    assert re.search(r"piko-agent@acme-api.*the service\n.*PostgreSQL", out, re.DOTALL)


@on_a_machine
@needs_systemd
@pytest.mark.slow
def test_databases(tmp_path, authority):
    commands = "".join(steps("databases-and-ssh")).replace(" &\n", " &\nawait piko forward status\n")
    assert follow(SERVER + commands, tmp_path, authority, postgres=True).count(" PostgreSQL ") == 2


@on_a_machine
@needs_systemd
def test_device_fleets(tmp_path, authority):
    key, enrol, reach, image = steps("device-fleets")
    reach = reach.replace("curl", 'echo 127.0.0.1 "$device.piko.example.com" >> /etc/hosts\ncurl')
    listing = "piko server status agents > first\n"
    boot = "systemctl restart piko-agent@device\nawait sh -c 'piko server status agents | grep ^device- | grep -v $0' $device"
    assert "the service\n" in follow(SERVER + key + enrol + reach + listing + image + boot, tmp_path, authority)
    assert re.search(r"^device-\w+-ssh ", (tmp_path / "first").read_text(), re.MULTILINE)


@on_a_machine
@needs_systemd
def test_local_development(tmp_path, authority):
    commands = "".join(steps("local-development")).replace(" &\n", " &\nawait piko agent status\n")
    private = "echo; curl -so /dev/null -w '%{http_code}' https://my-app.piko.example.com/"
    _, _, rest = follow(SERVER + commands + private, tmp_path, authority).partition("the service\n")
    request, _, status = rest.rpartition("\n")
    assert "/hooks" in json.dumps(json.loads(request)) and status == "401"


@pytest.mark.require("jq")
def test_a_security_team_verifies_a_release(tmp_path: pathlib.Path) -> None:
    page = (ROOT / "docs/security/customer-security-team.md").read_text()
    verify = ["sh", "-ec", shell_script(page.partition("## How do we verify")[2].partition("\n## ")[0])]
    package = {"name": "openssl", "versionInfo": "3.5.1", "licenseDeclared": "Apache-2.0"}
    (tmp_path / "piko_1.0.0_linux_amd64.spdx.json").write_text(json.dumps({"packages": [package]}))
    (tmp_path / "install.sh").write_text((ROOT / "install.sh").read_text())
    key = subprocess.check_output(["openssl", "ecparam", "-name", "prime256v1", "-genkey"], text=True)
    subprocess.run(["env", f"SIGNING_KEY={key}", ROOT / "scripts/sign", tmp_path, "https://example.com"], check=True)
    assert subprocess.check_output(verify, cwd=tmp_path, text=True).endswith("OK\nopenssl 3.5.1 Apache-2.0\n")
    (tmp_path / "SHA256SUMS").write_text((tmp_path / "SHA256SUMS").read_text() * 2)
    assert subprocess.run(verify, cwd=tmp_path, capture_output=True, check=False).returncode == 1
