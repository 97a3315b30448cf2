# SPDX-License-Identifier: MIT
# An endpoint has one state, and every list shows it, also on a node that does not have the tunnel.

import json
import signal

import pytest
from harness.fleet import OLD, OPERATOR, Server, reload, signed_with
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tenants import Backend
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("independent of TLS"),
]


class Vendor:
    """Two nodes. The agents of the tenant acme connect to `home`, and operators ask `front`."""

    def __init__(self, piko):
        self.piko = piko
        self.home = Server(piko, "home", proxy=signed_with(OLD))
        self.front = Server(piko, "front", self.home, proxy=signed_with(OLD))
        self.token = eventually(lambda: Backend(self.home.node).ask("PUT", "/tenants/acme")[1].get("token"))
        eventually(lambda: Backend(self.front.node).ask("GET", "/tenants/acme")[0] == 200)

    def write(self, listeners, name="agent"):
        path = self.piko.directory / f"{name}.yaml"
        connect = {"url": self.home.node.upstream_url, "token": self.token, "tunnels": 1}
        path.write_text(json.dumps({"connect": connect, "listeners": listeners}))
        return path

    def start(self, listeners, name="agent"):
        return self.piko.start(PikoProcess, name, ["agent", "start", "--config.path", self.write(listeners, name)])

    def wait(self, expected):
        for server in (self.home, self.front):
            eventually(lambda server=server: states(server.page("/status/endpoints")) == expected, 30, str(expected))

    def forward_list(self):
        flags = ["--connect.url", self.front.node.proxy_url, "--connect.token", token({}, OLD), "-o", "json"]
        return json.loads(self.piko.run("forward", "list", *flags).out)["endpoints"]


def states(rows):
    return {row["endpoint_id"]: row["state"] for row in rows}


def test_all_lists_show_that_a_listener_is_disabled(piko, service):
    vendor = Vendor(piko)
    front, listener = vendor.front, {"endpoint_id": "acme-ssh", "protocol": "tcp", "addr": service.addr}
    agent = vendor.start([listener])
    vendor.wait({"acme-ssh": "online"})
    with Backend(front.node).events() as events:
        assert states(events.state["endpoint_states"]) == {"acme-ssh": "online"}
        vendor.write([{**listener, "enabled": False}])
        reload(agent)
        events.wait("endpoint_changed", "")

    for rows in (
        events.received[-1]["endpoint_states"], vendor.forward_list(), front.page("/status/endpoints?state=disabled"),
        front.page("/status/agents"), front.page("/status/overview")["endpoints"], front.page("/status/fleet")["agents"],
        front.page("/tenants/acme")["endpoint_states"],
    ):
        assert [(row["state"], row["state_reason"]) for row in rows] == [("disabled", "disabled by its owner")]
        assert rows[0]["state_since"]
    assert "acme-ssh: disabled since 2" in front.command("status").out
    assert "acme-ssh (disabled)" in front.command("tenant", "list").out
    metrics = front.node.ask("/metrics", [bearer(token({}, OPERATOR))]).body.decode()
    assert 'piko_endpoints{state="disabled"} 1' in metrics and '{endpoint="acme-ssh",state="disabled"}' in metrics
    assert front.page("/status/problems")["problems"] == []


def test_an_endpoint_is_degraded_then_down_then_offline_and_a_new_node_knows_since_when(piko, service):
    vendor = Vendor(piko)
    with Service(reply(503)) as broken:
        healthy = vendor.start([{"endpoint_id": "acme", "addr": service.addr}], "healthy")
        failing = vendor.start([{"endpoint_id": "acme", "addr": broken.addr, "health": "/"}], "failing")
        vendor.wait({"acme": "degraded"})
        healthy.stop()
        vendor.wait({"acme": "service_down"})
        assert vendor.front.page("/status/endpoints")[0]["state_reason"].endswith("it responds with status 503")
        failing.stop()
    vendor.wait({"acme": "offline"})
    late = Server(piko, "late", vendor.front, proxy=signed_with(OLD))
    eventually(lambda: late.page("/status/endpoints") == vendor.home.page("/status/endpoints"))
    assert late.page("/status/endpoints")[0]["state_reason"] == "the agent was stopped"


def test_a_stopped_service_is_down_after_one_request_and_an_absent_one_after_five(piko):
    node = piko.server("--proxy.queue-timeout", "0")

    def states():
        return {row["endpoint_id"]: row["state"] for row in json.loads(node.ask("/status/endpoints").body)}

    piko.agent("http", node, "absent", f"127.0.0.1:{free_port()}")
    assert [fetch(node.proxy, "absent").status for _ in range(4)] == [502] * 4
    with Service(reply(headers=[("Connection", "close")])) as service:
        piko.agent("http", node, "stopped", service.addr)
        assert fetch(node.proxy, "stopped").status == 200
    assert fetch(node.proxy, "stopped").status == 502
    eventually(lambda: states() == {"absent": "online", "stopped": "service_down"})

    assert fetch(node.proxy, "absent").status == 502
    eventually(lambda: states()["absent"] == "service_down")


def test_an_offline_endpoint_shows_a_suspension_and_its_end(piko, service):
    vendor = Vendor(piko)
    agent = vendor.start([{"endpoint_id": "acme", "addr": service.addr}])
    vendor.wait({"acme": "online"})
    seen = set()

    def wait(reason):
        def agree():
            reasons = {server.page("/status/endpoints")[0].get("state_reason") for server in (vendor.home, vendor.front)}
            seen.update(reasons)
            return reasons == {reason}

        eventually(agree, what=reason)

    # A stopped process cannot reconnect.
    agent.signal(signal.SIGSTOP)
    for _ in range(2):
        vendor.home.command("revoke", "tenant:acme")
        wait("the agent is revoked")
        vendor.front.command("revoke", "tenant:acme", "--undo")
        wait("the agent was restored, and has not reconnected yet")
    agent.signal(signal.SIGCONT)
    assert "the agent's connection has closed unexpectedly" not in seen
    vendor.wait({"acme": "online"})


def test_endpoints_that_a_running_agent_gives_up_are_not_offline(piko, service):
    vendor = Vendor(piko)
    front = vendor.front
    listeners = [{"endpoint_id": name, "addr": service.addr} for name in ("acme", "acme/api")]
    # More than a node's report can name.
    listeners += [{"endpoint_id": f"acme-{n}", "protocol": "tcp", "addr": service.addr} for n in range(120)]
    agent = vendor.start(listeners)
    vendor.wait({listener["endpoint_id"]: "online" for listener in listeners})
    with Backend(front.node).events() as events:
        vendor.write(listeners[:1])
        reload(agent)
        eventually(lambda: events.changes.count(("endpoint_removed", "")) == 121)
        assert [event for event in events.received[1:] if event["type"] != "endpoint_removed"] == []

    vendor.wait({"acme": "online"})
    eventually(lambda: states(front.page("/status/agents")) == {"acme": "online"})
    eventually(lambda: vendor.forward_list() == [])
    assert front.page("/status/fleet")["counts"]["offline"] == 0
    assert front.page("/status/problems")["problems"] == []
    assert [row["route"] for row in front.page("/status/routes")] == ["acme/api"]

    vendor.write(listeners[:3:2])
    reload(agent)
    vendor.wait({"acme": "online", "acme-0": "online"})
    agent.stop()
    vendor.wait({"acme": "offline", "acme-0": "offline"})
    # The list comes from the shared table, which is replicated separately from the states.
    eventually(lambda: states(vendor.forward_list()) == {"acme-0": "offline"})
