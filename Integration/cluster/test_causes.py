# SPDX-License-Identifier: MIT
# The list of problems names the cause, once: dead, refused and crashing agents, hanging services, nodes that differ,
# crash or were replaced. test_events.py has these faults in the reference deployment.

import json
import time

import pytest
from harness.people import Clock
from harness.piko import Node
from harness.process import PikoProcess
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.client import Client, fetch
from peer.service import Service

from .faults import KEY, Chat

pytestmark = [pytest.mark.tokenless("the faults have tokens of their own"), pytest.mark.plain("independent of TLS")]

ADMIN = [bearer(token(), "authorization")]
OTHER_SECRET = "another secret that is long enough for HMAC"


def problems(node):
    return json.loads(node.ask("/status/problems", ADMIN).body)["problems"]


def kinds(node):
    return [entry["kind"] for entry in problems(node)]


def entry_of(node, kind, timeout=30):
    return eventually(lambda: next((one for one in problems(node) if one["kind"] == kind), None), timeout, kind)


def kill(process):
    process.kill()
    process.checked = True


def start_again(piko, node):
    again = piko.start(Node, "server", node.command[node.command.index("server") :])
    again.proxy, again.upstream, again.admin, again.gossip = node.proxy, node.upstream, node.admin, node.gossip
    piko.until(again, lambda: again.ready)
    return again


def start_agent(piko, node, listeners, **connect):
    path = piko.directory / f"agent-{len(piko.processes)}.yaml"
    path.write_text(json.dumps({"connect": {"url": node.upstream_url, **connect}, "listeners": listeners}))
    return piko.start(PikoProcess, "agent", ["agent", "start", "--config.path", path])


def test_a_dead_agent_is_one_entry_with_its_name_until_it_is_revoked(piko, service):
    flags = ["--upstream.auth.hmac-secret-key", SECRET, "--cluster.gossip.keys", KEY, "--proxy.queue-timeout", "0s"]
    flags += ["--admin.auth.hmac-secret-key", SECRET]
    first = piko.server(*flags)
    second = piko.server(*flags, "--cluster.join", first.gossip)
    endpoints = [f"app-{number}" for number in range(10, 30)]
    start_agent(piko, first, [{"endpoint_id": "other", "addr": service.addr}], token=token(sub="other"))
    listeners = [{"endpoint_id": name, "addr": service.addr} for name in endpoints]
    agent = start_agent(piko, first, listeners, token=token(sub="acme"), tunnels=1)
    eventually(lambda: all(fetch(second.proxy, name).status == 200 for name in ["other", *endpoints]))
    kill(agent)

    def summary():
        assert {fetch(second.proxy, name).status for name in endpoints} == {502}
        return [(one["level"], one["problem"], one["endpoints"]) for one in problems(second)]

    text = "The agent acme at 127.0.0.1 is offline: app-10, app-11, app-12 and 17 others have no agent left."
    eventually(lambda: summary() == [("now", text, endpoints)])
    assert fetch(first.admin, "admin", "/revoked/acme", "PUT", ADMIN).status == 200
    eventually(lambda: summary() == [])


def test_a_refused_agent_is_named_with_the_reason_and_a_scanner_is_not(piko, service):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    piko.agent("http", node, "shop", service.addr, "--connect.token", token(sub="till", exp=1), wait=False)

    def summary():
        fetch(node.upstream, "shop", "/piko/v1/upstream/shop")
        return [(one["level"], one["problem"]) for one in problems(node)]

    eventually(lambda: summary() == [("now", "The agent till at 127.0.0.1 is refused: expired token.")], 40)


def test_a_stranger_is_a_warning_without_their_text_beside_the_true_cause(piko, service):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    kill(piko.agent("http", node, "shop", service.addr, "--connect.token", token(sub="till")))
    start_agent(piko, node, [{"endpoint_id": name, "addr": service.addr} for name in ("shop", "call-me")])
    eventually(lambda: sorted(kinds(node)) == ["agent_gone", "agents_refused"], 30)
    assert {one["level"] for one in problems(node)} == {"soon"} and "call-me" not in str(problems(node))


@pytest.mark.slow
def test_an_agent_is_no_stranger_to_a_server_that_restarts_with_another_secret(piko, service, tmp_path):
    node = piko.server("--state-dir", tmp_path / "state", "--upstream.auth.hmac-secret-key", SECRET)
    piko.agent("http", node, "shop", service.addr, "--connect.token", token(sub="till"))
    node.stop()
    node.command[node.command.index(SECRET)] = OTHER_SECRET
    again = start_again(piko, node)
    eventually(lambda: [(one["level"], "till" in one["problem"]) for one in problems(again)] == [("now", True)], 40)


def test_unhealthy_services_do_not_hide_a_reached_limit(piko):
    node = piko.server("--proxy.limits.connections", "1")
    with Service(lambda conn, head: conn.reply(503)) as service:
        start_agent(piko, node, [{"endpoint_id": f"box-{n}", "addr": service.addr, "health": "/"} for n in range(60)])
        eventually(lambda: [len(one["endpoints"]) for one in problems(node)] == [60], 40)
        with Client(node.proxy), Client(node.proxy):
            eventually(lambda: kinds(node) == ["limit_reached", "service_ill"])


def test_a_node_with_another_secret_is_a_warning_for_ten_minutes_and_no_page_shows_a_fingerprint(piko, tmp_path):
    clock = Clock(tmp_path)
    flags = ["--cluster.gossip.keys", KEY]
    first = piko.server(*flags, "--cluster.node-id", "a", "--proxy.auth.hmac-secret-key", SECRET, env=clock.env)
    for name, secret in (("b", OTHER_SECRET), ("c", SECRET)):
        own = ["--cluster.node-id", name, "--proxy.auth.hmac-secret-key", secret]
        piko.server(*flags, *own, "--cluster.join", first.gossip, env=clock.env)
    eventually(lambda: entry_of(first, "settings_differ")["problem"] == "b differs from a and c in proxy.auth.")
    assert entry_of(first, "settings_differ")["level"] == "soon"
    assert b"proxy.auth" not in first.ask("/status/gossip/nodes/b").body
    clock.set(600)
    eventually(lambda: entry_of(first, "settings_differ")["level"] == "now")


def test_clusters_without_gossip_keys_that_merge_are_compared_without_their_secrets(piko):
    first = piko.server("--proxy.domains", "one.example", "--proxy.auth.hmac-secret-key", SECRET)
    join = ["--cluster.join", first.gossip]
    piko.server("--proxy.domains", "two.example", "--proxy.auth.hmac-secret-key", OTHER_SECRET, *join)
    entry = entry_of(first, "settings_differ")
    assert entry["problem"].endswith(" in proxy.domains.") and "two clusters have merged" in entry["advice"]


def test_a_single_server_counts_its_crashes_but_not_its_restarts(piko, tmp_path):
    node = piko.server("--state-dir", tmp_path / "state", "--cluster.node-id", "solo")
    for _ in range(3):
        node.wait_line(lambda line: "proxy_addr" in line)
        kill(node)
        node = start_again(piko, node)
    assert entry_of(node, "node_restarts")["problem"] == "The node solo is in a crash loop."
    node.stop()
    node = start_again(piko, node)
    eventually(lambda: kinds(node) == ["no_agents"])


@pytest.mark.slow
def test_a_crashed_node_is_no_problem_when_it_is_back_with_another_id_or_dismissed(piko):
    flags = ["--admin.auth.hmac-secret-key", SECRET]
    first = piko.server(*flags)
    second, third = (piko.server(*flags, "--cluster.join", first.gossip) for _ in range(2))
    kill(third)
    entry_of(first, "node_silent")
    third = start_again(piko, third)
    time.sleep(15)  # The new process finds its predecessor unreachable.
    assert [kinds(node) for node in (first, second, third)] == [["no_agents"]] * 3

    kill(third)
    command = entry_of(first, "node_silent")["command"].split()[1:]
    asking = ["--server.url", first.admin_url, "--server.token", token()]
    assert piko.run(*command, *asking).out.endswith(" is dismissed.\n")
    eventually(lambda: kinds(first) == kinds(second) == ["no_agents"])
    assert "no unreachable node" in piko.run(*command, *asking).log


@pytest.mark.slow
def test_a_node_that_joined_after_a_crash_can_dismiss_it(piko):
    flags = ["--admin.auth.hmac-secret-key", SECRET]
    first = piko.server(*flags)
    kill(piko.server(*flags, "--cluster.join", first.gossip, "--cluster.node-id", "gone"))
    entry_of(first, "node_silent")
    late = piko.server(*flags, "--cluster.join", first.gossip)
    assert "secret_file or admin.auth" in entry_of(late, "node_silent")["advice"]
    assert fetch(late.admin, "admin", "/dismissed/gone", "PUT", ADMIN).status == 200
    eventually(lambda: kinds(first) == kinds(late) == ["no_agents"])


@pytest.mark.long
@pytest.mark.timeout(180)
def test_a_hanging_service_is_a_warning_and_event_streams_are_not(piko):
    def serve(conn, head):
        if b"/events" in head.start:
            conn.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
        time.sleep(2)

    first, last = piko.servers(2)
    with Service(serve) as service:
        for name in ("hangs", "streams"):
            piko.agent("http", first, name, service.addr, "--connect.tunnels", "1")

        def is_listed():
            with Client(last.proxy) as one, Client(last.proxy) as other, Client(first.proxy) as stream:
                one.request("hangs"), other.request("streams"), stream.request("streams", "/events").head()
                time.sleep(0.5)
            return "requests_unanswered" in kinds(first)

        eventually(is_listed, 60)
        assert [(one["level"], one["endpoints"]) for one in problems(first)] == [("soon", ["hangs"])]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_failed_requests_are_not_resolved_when_the_clients_give_up(piko, tmp_path):
    path, status = tmp_path / "server.yaml", [500]
    with Chat() as chat, Service(lambda conn, head: conn.reply(status[0])) as service:
        path.write_text(f"notify: {{url: 'http://127.0.0.1:{chat.port}/'}}\n")
        first, last = piko.servers(2, ["--config.path", path])
        piko.agent("http", first, "shop", service.addr)
        eventually(lambda: fetch(last.proxy, "shop") and chat.told, 90)
        eventually(lambda: problems(first) == [], 90)
        time.sleep(35)
        assert len(chat.told) == 1
        status[0] = 200
        fetch(last.proxy, "shop")
        eventually(lambda: chat.told[-1][1]["state"] == "solved", 30)
