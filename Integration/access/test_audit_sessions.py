# SPDX-License-Identifier: MIT
# The server's audit log has each session of an authenticated caller.

import contextlib

import pytest
from harness.customer import AS_ANN, AUTH, echoes, mirror
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = pytest.mark.tokenless("the caller has a token of its own")


def test_each_session_of_a_pool_has_its_line_beside_refused_strangers(piko):
    node = piko.server(*AUTH)
    with Service(mirror, raw=True) as service, contextlib.ExitStack() as stack:
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db", *AS_ANN)
        for _ in range(300):
            assert fetch(node.upstream, "db", "/piko/v1/upstream/db").status >= 400
        for _ in range(6):
            assert all(map(echoes, [stack.enter_context(Wire(connect(forward.addr))) for _ in range(50)]))

        def callers():
            return [line["name"] for line in node.lines() if line["msg"] == "connected" and "resumed" not in line]

        eventually(lambda: callers() == ["ann"] * 300)
