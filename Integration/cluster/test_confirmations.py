# SPDX-License-Identifier: MIT
# What piko confirms is true on every node: a script can act on a 200 or a log line through any of them.
# With a gossip interval of a minute, only what the nodes send at once arrives within a test.

import json
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest
from harness.customer import Customer, is_served, mirror, unique
from harness.fleet import Device, Server, device_key
from harness.tenants import Backend
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from support.routing import KEY, KEYS, proof

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the files of these tests have no certificates"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
NO_ROUNDS = ["--cluster.gossip.interval", "1m", "--grace-period", "1s"]


def start_cluster(piko, count, *flags):
    first = piko.server(*flags)
    nodes = [first] + [piko.server("--cluster.join", first.gossip, *flags) for _ in range(count - 1)]
    eventually(lambda: all(node.active == count for node in nodes))
    return nodes


def gossip(interval):
    return {"gossip": {"keys": [KEY], "interval": interval}}


def connect(piko, kind, node, endpoint, addr):
    """Returns at the agent's log line, as a script would."""
    agent = piko.agent(kind, node.upstream_url, endpoint, addr, "--connect.tunnels", "1")
    deadline = time.monotonic() + 30
    while "connected to server" not in agent.log:
        assert time.monotonic() < deadline, agent.log
        time.sleep(0.001)
    return agent


@pytest.mark.parametrize("keys", [[], KEYS], ids=["plain", "encrypted"])
def test_a_new_endpoint_and_a_new_route_need_no_gossip_round(piko, service, keys):
    _, home, *others = nodes = start_cluster(piko, 4, *NO_ROUNDS, *keys)
    with Service(reply(body=b"the api")) as api:
        connect(piko, "http", home, "web", service.addr)
        eventually(lambda: all(fetch(node.proxy, "web").body == b"hello" for node in nodes))
        connect(piko, "http", others[0], "web/api", api.addr)
        eventually(lambda: all(fetch(node.proxy, "web", "/api").body == b"the api" for node in nodes))


def test_a_request_reaches_a_route_that_its_entry_node_does_not_know_yet(piko, service):
    home, other = start_cluster(piko, 2, *KEYS, "--grace-period", "1s")
    with Service(reply(body=b"the api")) as api:
        piko.agent("http", home, "web", service.addr)
        piko.agent("http", other, "web/api", api.addr)
        as_entry = [("x-piko-forward", "true"), ("x-piko-node", "entry"), proof(home)]
        assert fetch(home.proxy, "web", "/api", headers=as_entry).body == b"the api"


@pytest.mark.alone
@pytest.mark.timeout(300)
@pytest.mark.parametrize("keys", [[], KEYS], ids=["plain", "encrypted"])
def test_every_node_serves_an_agent_10_ms_after_it_has_connected(piko, service, keys):
    home, *others = start_cluster(piko, 5, *keys)
    time.sleep(2)  # a node needs about 15 ms to decode the first report of a peer, which arrives within this time
    failed = []
    with Service(mirror, raw=True) as database:
        for number in range(100):
            entry = others[number % 4]
            agent = connect(piko, "http", home, f"web{number}", service.addr)
            time.sleep(0.01)
            if fetch(entry.proxy, f"web{number}").body != b"hello":
                failed.append(f"web{number}")
            agent.stop()

            forward = piko.forward(entry, f"db{number}")
            agent = connect(piko, "tcp", home, f"db{number}", database.addr)
            time.sleep(0.01)
            if not is_served(forward.addr):
                failed.append(f"db{number}")
            forward.stop()
            agent.stop()
    assert not failed


def test_a_switch_and_a_reload_need_no_gossip_round(piko, service):
    home, entry = start_cluster(piko, 2, *NO_ROUNDS)
    first, added = ({"endpoint_id": unique("web"), "addr": service.addr} for _ in range(2))
    customer = Customer(piko, home.upstream_url, [first], connect={"tunnels": 1}).start(home)
    for _ in range(2):
        customer.set("disable", first["endpoint_id"], "--config.path", customer.file)
        assert "disabled" in json.loads(fetch(entry.proxy, first["endpoint_id"]).body)["error"]
        customer.set("enable", first["endpoint_id"], "--config.path", customer.file)
        assert fetch(entry.proxy, first["endpoint_id"]).body == b"hello"

    customer.reload([first, added])
    eventually(lambda: fetch(entry.proxy, added["endpoint_id"]).body == b"hello")


def test_a_new_device_is_served_and_revoked_without_a_gossip_round(piko, service):
    home = Server(piko, "home", cluster=gossip("1m"))
    entry = Server(piko, "entry", home, cluster=gossip("1m"))
    device = Device(piko, "device", device_key(), service.addr).start(home.node.upstream_url, "--connect.tunnels", "1")
    name = device.connected()
    eventually(lambda: fetch(entry.node.proxy, name).body == b"hello")
    assert entry.dial(device.token, f"{name}-ssh") == 101
    assert entry.order("PUT", f"/revoked/{name}")[0] == 200
    assert home.dial(device.token, f"{name}-ssh") == 401


def test_a_ready_node_has_a_change_that_was_confirmed_before_its_start(piko):
    first = Server(piko, "first", cluster=gossip("2s"))
    Backend(first.node).add("acme")
    late = Server(piko, "late", first, cluster=gossip("2s"))
    assert Backend(late.node).ask("DELETE", "/tenants/acme")[0] == 200


@pytest.mark.linux("needs systemd")
@pytest.mark.parametrize("seed_responds", [True, False])
def test_systemctl_start_waits_for_the_join_but_not_for_an_offline_peer(piko, seed_responds):
    seed, path = piko.server(), piko.directory / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(path))
        manager.settimeout(10)
        seed.signal(signal.SIGSTOP)
        try:
            late = piko.server("--cluster.join", seed.gossip, wait=False, env={"NOTIFY_SOCKET": str(path)})
            started = late.wait_line(lambda line: line["msg"] == "server started")
            if seed_responds:
                seed.signal(signal.SIGCONT)
            assert manager.recv(100).startswith(b"READY=1")
            # On a busy machine, the join itself can outlast the wait.
            assert late.ready or time.time() - datetime.fromisoformat(started["ts"]).timestamp() > 1.9
        finally:
            seed.signal(signal.SIGCONT)


def test_a_change_reaches_a_node_that_has_joined_through_a_peer_meanwhile(piko):
    writer = Server(piko, "writer", cluster=gossip("1m"))
    seed = Server(piko, "seed", writer, cluster=gossip("1m"))
    with ThreadPoolExecutor(1) as pool:
        # When it continues, the writer has the request, but has not heard of the new node.
        writer.node.signal(signal.SIGSTOP)
        try:
            added = pool.submit(Backend(writer.node).ask, "PUT", "/tenants/acme")
            late = Server(piko, "late", seed, cluster=gossip("1m"))
            late.node.signal(signal.SIGSTOP)
        finally:
            writer.node.signal(signal.SIGCONT)
        time.sleep(0.4)  # the new node is slow to introduce itself
        late.node.signal(signal.SIGCONT)
        status, answer = added.result()
    assert (status, answer["silent"]) == (200, [])
    assert Backend(late.node).ask("GET", "/tenants/acme")[0] == 200
