# SPDX-License-Identifier: MIT
# The manual's `allow_requests` in front of a real Gitea. The agent adds a credential that may read everything.

import base64
import json
import re

import pytest
from harness.gitea import installed_gitea
from harness.piko import ROOT, listening
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually
from peer.client import fetch

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

CREDENTIAL = "Basic " + base64.b64encode(b"ann:correct horse").decode()


@pytest.fixture
def gitea(tmp_path):
    port = free_port()
    addr = f"127.0.0.1:{port}"
    with installed_gitea(port, f"http://{addr}/") as (command, options):
        app = Process(command, tmp_path, "gitea", **options)
        try:
            eventually(lambda: listening(addr), 120, "Gitea listens")
            yield addr
        finally:
            app.kill()


def test_a_vendor_reads_descriptions_and_branches_but_no_variables_or_files(piko, gitea):
    def as_owner(path, **fields):
        headers = [("Authorization", CREDENTIAL), ("Content-Type", "application/json")]
        method, body = ("POST", json.dumps(fields).encode()) if fields else ("GET", None)
        response = fetch(gitea, "gitea", f"/api/v1/{path}", method, headers, body, timeout=60)
        assert response.status < 300, response.body
        return response.body

    def as_vendor(path):
        response = fetch(node.proxy, "git", f"/api/v1/repos/{path}", timeout=60)
        return response.status, json.loads(response.body)

    as_owner("orgs", username="acme")
    as_owner("orgs/acme/repos", name="shop", description="about acme/shop", private=True)
    as_owner("user/repos", name="notes", description="about ann/notes", private=True, auto_init=True)
    as_owner("repos/ann/notes/contents/key.txt", content=base64.b64encode(b"hunter2").decode())
    as_owner("repos/ann/notes/actions/variables/KEY", value="hunter2")
    as_owner("repos/ann/notes/branches", new_branch_name="fix/one")

    page = (ROOT / "docs/security/customer-security-team.md").read_text()
    rules = re.findall(r'^ +- "(GET /api/v1/.*)"', page, re.MULTILINE)
    node = piko.server()
    piko.agent(
        "http", node, "git", gitea, "--allow-requests", ",".join(rules),
        "--set-request-headers", f"Authorization: {CREDENTIAL}")

    for repository in ("ann/notes", "acme/shop"):
        assert as_vendor(repository)[1]["description"] == f"about {repository}"
    for branch in ("fix%2Fone", "fix/one"):
        assert as_vendor(f"ann/notes/branches/{branch}")[1]["name"] == "fix/one"

    for secret in ("actions/variables", "actions/variables/KEY", "raw/key.txt"):
        assert b"hunter2" in as_owner(f"repos/ann/notes/{secret}")
        for path in (f"notes/{secret}", f"notes/branches/../{secret}"):
            for slash in ("/", "%2F", "%252F"):
                status, body = as_vendor("ann/" + path.replace("/", slash))
                assert (status, body["error"]) == (403, "not in the agent's allow list"), (path, slash)
        assert as_vendor(f"ann/notes/branches/..%2F{secret}")[0] == 403
