# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_revoke.py that other tests use, too.

import json

from harness.tokens import SECRET, bearer, token

OPERATOR = "another secret, which only the operators of the integration tests have"
GUARDS = ["--upstream.auth.hmac-secret-key", SECRET, "--admin.auth.hmac-secret-key", OPERATOR]


def operator(**claims):
    return bearer(token(claims, OPERATOR))


def agents(node):
    """The rows of `status agents` by endpoint."""
    return {row["endpoint_id"]: row for row in json.loads(node.ask("/status/agents", [operator()]).body)}


def connected(node, endpoint):
    rows = json.loads(node.ask("/status/agents", [operator()]).body)
    return any(row["endpoint_id"] == endpoint and row.get("since") for row in rows)


def revoke(piko, node, *words):
    return piko.run(
        "server", "revoke", *words, "--server.url", node.admin_url, "--server.token", token({"sub": "olga"}, OPERATOR)
    )


def audit(node, message):
    return node.wait_line(lambda line: line["subsystem"] == "audit" and line["msg"] == message)
