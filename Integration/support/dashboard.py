# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_dashboard.py that other tests use, too.

import json


def overview(node, query=""):
    answer = node.ask(f"/status/overview?{query}")
    assert answer.status == 200, answer.body
    return json.loads(answer.body)
