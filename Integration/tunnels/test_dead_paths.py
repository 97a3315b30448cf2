# SPDX-License-Identifier: MIT
# An agent that is in use finds a dead path between requests. Other agents save their data.

import json
import time

import pytest
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.server import FakeServer
from peer.yamux import PING
from support.agent_tunnels import request

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]


def test_all_listeners_return_while_requests_are_queued(piko, service, tmp_path):
    node, endpoints = piko.server("--grace-period", "1s", "--proxy.queue-timeout", "15s"), ["a", "b", "c", "d"]
    file = tmp_path / "agent.yaml"
    file.write_text(json.dumps({"listeners": [{"endpoint_id": name, "addr": service.addr} for name in endpoints]}))
    with Link(node.upstream) as nat:
        flags = ["--config.path", file, "--connect.url", f"http://{nat.addr}", "--grace-period", "1s"]
        piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags, *piko.dialling))
        eventually(lambda: all(map(node.listeners, endpoints)))
        assert fetch(node.proxy, "a").status == 200
        for _ in range(2):
            time.sleep(8)
            nat.forget()
            began = time.monotonic()
            for name in endpoints:
                assert fetch(node.proxy, name, "/", "POST", body=b"order", timeout=30).status == 200
            assert time.monotonic() - began < 20
        assert service.requests.qsize() == 9
        piko.stop()


@pytest.mark.parametrize(
    ("is_used", "flags", "expected"), [(True, [], 2), (False, [], 0), (True, ["--connect.lost-timeout", "1m"], 0)]
)
def test_only_an_agent_in_use_with_the_default_timeout_pings_every_7_s(piko, service, is_used, flags, expected):
    with FakeServer() as node:
        piko.agent("http", node.url, "web", service.addr, *flags)
        tunnel = node.tunnel()
        if is_used:
            assert request(tunnel).status == 200
        time.sleep(5)
        before = len(tunnel.frames)
        time.sleep(14)
        assert sum(frame.type == PING for frame in tunnel.frames[before:]) == expected
        piko.stop()
