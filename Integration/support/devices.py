# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_devices.py that other tests use, too.

import json

import pytest
from harness.tokens import SECRET, bearer
from peer.client import fetch


@pytest.fixture
def key(piko):
    ended = piko.run("token", "--device", "device-*", "--expiry", "90d", env={"PIKO_HMAC_SECRET_KEY": SECRET})
    assert ended.child.returncode == 0, ended.log
    return ended.out.strip()


def ask(node, held, secret="x" * 40, machine=None):
    """Asks for a device's token as an agent does. Returns the status and the answer."""
    headers = [bearer(held, "authorization"), ("x-piko-device", secret)]
    headers += [("x-piko-machine", machine)] if machine else []
    answer = fetch(node.upstream, "none", "/piko/v1/token", "POST", headers, body=b"")
    return answer.status, json.loads(answer.body)
