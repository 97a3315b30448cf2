# SPDX-License-Identifier: MIT
# A TCP or UDP endpoint that needs no token is marked as public. ExposureTests has the cases of the decision.

import json

import pytest
from harness.private import PrivateServer, new_secret
from harness.tokens import bearer
from harness.usage import eventually

pytestmark = [pytest.mark.plain("the test writes the file"), pytest.mark.tokenless("the test writes the file")]

BEHIND_INGRESS = {"trusted_proxies": ["10.0.0.1"]}


def marked(rows):
    return {row["endpoint_id"] for row in rows if row.get("public")}


def test_a_private_cluster_marks_only_what_a_rule_opens(piko, service):
    rules = [{"endpoints": ["demo"], "allow": ["everyone", "token"]}, {"endpoints": ["*"], "allow": ["token"]}]
    secret = new_secret()
    first = PrivateServer(piko, "one", secret, proxy=BEHIND_INGRESS, access=rules)
    second = PrivateServer(piko, "two", secret, join=first, proxy=BEHIND_INGRESS, access=rules)
    connect = ["--connect.token", first.token("client", "*")]
    for name in ("demo", "db"):
        first.agent("tcp", name, service.addr, first.token("agent", name))

    def listed():
        done = piko.run("forward", "list", "--connect.url", second.node.proxy_url, *connect, "-o", "json")
        return json.loads(done.out)["endpoints"]

    eventually(lambda: len(listed()) == 2)
    overview = json.loads(first.node.ask("/status/overview", [bearer(first.token("admin"))]).body)
    assert marked(listed()) == marked(second.status("agents")) == marked(overview["endpoints"]) == {"demo"}
