# SPDX-License-Identifier: MIT
# What a node does before its peers and its agents are back.

import concurrent.futures
import time

import pytest
from harness.ports import free_port
from harness.tokens import token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from support.revoke import GUARDS, operator
from support.routing import KEYS

pytestmark = pytest.mark.tokenless("it has tokens of its own")


@pytest.mark.plain("the relay does not speak TLS")
def test_after_a_crash_requests_for_a_stored_endpoint_wait_for_its_agent(piko, service, tmp_path):
    folder = tmp_path / "state"
    flags = [*GUARDS, "--state-dir", folder, "--proxy.queue-timeout", "1m"]
    node = piko.server(*flags)
    with Link(node.upstream) as link, concurrent.futures.ThreadPoolExecutor() as pool:
        piko.agent("http", f"{piko.scheme}://{link.addr}", "shop", service.addr, "--connect.token", token(sub="till"))
        # Until it is on the disk, the row has a temporary name that begins with a dot.
        eventually(lambda: any(folder.glob("agents/[0-9a-f]*")))
        link.refuse()
        node.kill()
        node.check()

        node = piko.server(*flags)
        response = pool.submit(fetch, node.proxy, "shop", "/", "POST", body=b"order", timeout=40)
        assert fetch(node.proxy, "unknown").status == 502
        time.sleep(0.5)
        link.behind = node.upstream
        assert response.result().status == 200 and service.request().body == b"order"
        piko.stop()


@pytest.mark.slow
def test_a_node_accepts_no_change_until_it_has_joined(piko):
    seed = f"127.0.0.1:{free_port()}"
    node = piko.server(*GUARDS, *KEYS, "--cluster.join", seed, wait=False)

    def revoke():
        return fetch(node.admin, "admin", "/revoked/till", "PUT", [operator(sub="olga")]).status

    eventually(lambda: node.alive)
    # Agents are accepted after 10 s.
    time.sleep(11)
    assert revoke() == 503
    piko.server(*GUARDS, *KEYS, "--cluster.gossip.bind-addr", seed)
    eventually(lambda: node.ready, 30)
    assert revoke() == 200
