# SPDX-License-Identifier: MIT
# The owner of an agent ends sessions: `piko agent disable` and `enable`, `enabled: false`, and removing a listener.

import json
import pathlib
import pwd
import signal
import socket
import tempfile
import time

import pytest
from harness.customer import (
    AS_ANN,
    AUTH,
    BEARER,
    Customer,
    echoes,
    is_served,
    mirror,
    session,
    unique,
)
from harness.durations import timed
from harness.people import Clock
from harness.ports import free_port
from harness.systemd import Machine
from harness.usage import eventually
from peer.client import Client, fetch
from peer.server import FakeServer, ask
from peer.service import Service, reply
from peer.websocket import Refused, WebSocket
from peer.wire import Wire, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agent has only the settings of its file"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
DISABLED = "disabled by its owner"


@pytest.fixture
def node(piko):
    return piko.server(*AUTH)


@pytest.fixture
def database():
    with Service(mirror, raw=True, backlog=2048) as service:
        yield service


@pytest.fixture
def shared_folder():
    """A folder that all users can read, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder).chmod(0o755)
        yield pathlib.Path(folder)


def tcp(name, service, **keys):
    return {"endpoint_id": name, "addr": service.addr, "protocol": "tcp", **keys}


def refusal(node, name, *headers):
    """The status and the error with which the node refuses a TCP client."""
    with pytest.raises(Refused) as refused:
        WebSocket.dial(node.proxy, f"/_piko/v1/tcp/{name}", [BEARER, *headers])
    return refused.value.status, json.loads(refused.value.message.body)["error"]


def test_disable_ends_the_sessions_of_one_listener_and_clients_get_the_reason(piko, node, database):
    name, other = unique("db"), unique("ssh")
    customer = Customer(piko, node.upstream_url, [tcp(name, database), tcp(other, database)]).start(node)
    forward, beside = piko.forward(node, name, *AS_ANN), piko.forward(node, other, *AS_ANN)
    for turn in range(1, 3):
        with session(forward.addr) as ended, session(beside.addr) as kept:
            assert f"{name} is disabled in {customer.switch}" in customer.set("disable", name)
            assert ended.ends() == "reset" and echoes(kept)
        count = database.count
        assert refusal(node, name) == (403, DISABLED)
        assert not is_served(forward.addr) and database.count == count
        customer.set("enable", name)
        eventually(lambda: is_served(forward.addr))
        assert [line.get("error") for line in customer.lines("session ended")].count(DISABLED) == turn
    assert DISABLED in forward.log


def test_disable_all_is_a_switch_above_those_of_the_listeners(piko, node, database):
    listeners = [tcp("db", database), tcp("switched", database), tcp("configured", database, enabled=False)]
    customer = Customer(piko, node.upstream_url, listeners).start(node)
    forward, own = piko.forward(node, "db", *AS_ANN), ("--config.path", customer.file)
    customer.set("disable", "switched", *own)
    for later in ("second", "third"):
        with session(forward.addr) as wire:
            assert f"applied by process {customer.agent.pid}" in customer.set("disable", "--all", *own)
            assert wire.ends() == "reset"
        # 0.2.0 cannot parse a line of three words.
        assert "all listeners disabled" in customer.switch.read_text().splitlines()
        assert "stays disabled until" in customer.set("enable", "db", *own)
        customer.reload([*listeners, tcp(later, database)])
        eventually(lambda later=later: node.listeners(later))
        assert refusal(node, "db") == refusal(node, later) == (403, DISABLED)
        customer.set("enable", "--all", *own)
        eventually(lambda: is_served(forward.addr))
        assert refusal(node, "switched") == refusal(node, "configured") == (403, DISABLED)


def test_sigint_ends_the_sessions_of_an_agent_without_a_file_even_while_it_drains(piko, node, database):
    agent = piko.agent("tcp", node, "db", database.addr)
    with session(piko.forward(node, "db", *AS_ANN).addr) as wire:
        agent.signal(signal.SIGTERM)
        assert echoes(wire)
        agent.signal(signal.SIGINT)
        eventually(lambda: not database.live, what="the end at the service")
        agent.wait(10)


def test_a_disabled_http_listener_ends_requests_sends_no_health_check_and_is_no_problem(piko, node, held):
    name = unique("web")
    listeners = [{"endpoint_id": endpoint, "addr": held.addr, "health": "/ok"} for endpoint in (name, f"{name}/api")]
    customer = Customer(piko, node.upstream_url, listeners).start(node)
    with Client(node.proxy) as client:
        client.request(name, "/held", "POST", [BEARER], b"")
        held.request()
        customer.set("disable", name)
        assert client.response().status == 403
    held.gate.set()
    eventually(lambda: not held.live, what="no connection to the service")
    count = held.count
    for path in ["/", "/api/x"] * 10:
        response = fetch(node.proxy, name, path, headers=[BEARER])
        assert (response.status, json.loads(response.body)["error"]) == (403, DISABLED)
    time.sleep(2.5)  # nodes collect their problems each second
    assert name not in node.ask("/status/problems").body.decode() and held.count == count


def test_another_agent_of_the_endpoint_gets_all_clients(piko, node):
    name = unique("web")
    with Service(reply(body=b"off")) as off, Service(reply(body=b"on")) as on:
        Customer(piko, node.upstream_url, [{"endpoint_id": name, "addr": off.addr, "enabled": False}]).start(node)
        piko.agent("http", node, name, on.addr)
        assert {fetch(node.proxy, name, headers=[BEARER]).body for _ in range(10)} == {b"on"}


def test_disable_ends_udp_clients(piko):
    name, port = unique("game"), free_port()
    file = piko.directory / "server.yaml"
    file.write_text(json.dumps({"ports": [{"addr": f"127.0.0.1:{port}", "endpoint_id": name, "protocol": "udp"}]}))
    node = piko.server("--config.path", file)
    with socket.socket(type=socket.SOCK_DGRAM) as service, socket.socket(type=socket.SOCK_DGRAM) as client:
        service.bind(("127.0.0.1", free_port()))
        service.settimeout(0.3)
        listener = {"endpoint_id": name, "addr": f"127.0.0.1:{service.getsockname()[1]}", "protocol": "udp"}
        customer = Customer(piko, node.upstream_url, [listener]).start(node)

        def arrives(packet):
            client.sendto(packet, ("127.0.0.1", port))
            try:
                return packet in iter(lambda: service.recv(100), None)
            except TimeoutError:
                return False

        eventually(lambda: arrives(b"before"))
        customer.set("disable", name)
        (started,), (ended,) = customer.lines("session started"), customer.wait("session ended")
        assert (ended["request_id"], ended["error"]) == (started["request_id"], DISABLED) and ended["received"] >= 6
        assert not any(arrives(b"during") for _ in range(3))
        customer.set("enable", name)
        eventually(lambda: arrives(b"after"))


def test_disable_needs_no_server_and_survives_a_restart(piko, node, database):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    forward = piko.forward(node, name, *AS_ANN)
    with session(forward.addr) as wire:
        node.signal(signal.SIGSTOP)
        customer.set("disable", name)
        eventually(lambda: not database.live, what="the end at the service")
        node.signal(signal.SIGCONT)
        assert wire.ends() == "reset"
    customer.kill()
    eventually(lambda: node.listeners(name) == 0)
    customer.start(node)
    assert refusal(node, name) == (403, DISABLED) and database.count == 1


def test_a_session_that_waits_for_its_forward_cannot_resume(piko, node, database):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    path, ticket = f"/_piko/v1/tcp/{name}", "0123456789abcdef" * 2
    first = WebSocket.dial(node.proxy, path, [BEARER, ("x-piko-connection", f"{ticket}/0")])
    holder = ("x-piko-listener", first.head.get("x-piko-listener"))
    first.reset()
    WebSocket.dial(node.proxy, path, [BEARER, ("x-piko-connection", f"{ticket}/1"), holder]).reset()
    customer.set("disable", name)
    eventually(lambda: not database.live, what="the end at the service")
    assert refusal(node, name, ("x-piko-connection", f"{ticket}/2"), holder) == (403, DISABLED)


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_a_server_that_ignores_the_report_reaches_nothing(piko, service, protocol):
    with FakeServer() as server:
        listener = {"endpoint_id": "web", "addr": service.addr, "protocol": protocol, "enabled": False}
        customer = Customer(piko, server.url, [listener]).start()
        stream = server.tunnel().open()
        if protocol == "http":
            assert json.loads(ask(stream).body)["error"] == DISABLED
        else:
            assert Wire(stream).ends() == "reset"
            assert customer.wait("session refused")[0]["error"] == DISABLED
        assert service.count == 0


def test_a_support_window_closes_even_if_the_clock_is_set_back(piko, node, database, tmp_path):
    name, clock = unique("ssh"), Clock(tmp_path)
    customer = Customer(piko, node.upstream_url, [tcp(name, database, enabled=False)]).start(node, env=clock.env)
    forward = piko.forward(node, name, *AS_ANN)
    assert "enabled until 20" in customer.set("enable", name, "--for", "1h")
    eventually(lambda: is_served(forward.addr))
    with session(forward.addr) as wire:
        clock.set(-86400)
        customer.set("enable", name, "--for", "1s")
        assert wire.ends() == "reset"
    assert refusal(node, name) == (403, DISABLED)
    assert "until" in customer.lines("listener enabled")[0]


def test_a_reload_applies_enabled_also_to_a_listener_that_is_being_replaced(piko, node, database):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    with session(piko.forward(node, name, *AS_ANN).addr) as wire:
        customer.reload([tcp(name, database, enabled=False, proxy_protocol="v1")])
        assert wire.ends() == "reset"
    assert customer.wait("session ended")[0]["error"] == DISABLED


@pytest.mark.parametrize("key, value", [("enabled", False), ("allow_requests", ["GET /a"])])
def test_a_truncated_file_opens_no_listener(piko, node, service, key, value):
    listener = {"endpoint_id": "web", "addr": service.addr}
    customer = Customer(piko, node.upstream_url, [{**listener, key: value}]).start(node)
    customer.write([listener])
    customer.agent.signal(signal.SIGHUP)
    assert customer.wait("configuration not changed")[0]["error"].startswith(f"listeners[0].{key}: expected")
    assert fetch(node.proxy, "web", "/b", headers=[BEARER]).status == 403
    customer.reload([{**listener, "enabled": True, "allow_requests": ["GET /b"]}])
    eventually(lambda: fetch(node.proxy, "web", "/b", headers=[BEARER]).status == 200)


def test_the_agent_warns_if_the_switch_file_overrides_enabled_false(piko, node, database):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    customer.set("enable", name)
    customer.reload([tcp(name, database, enabled=False)])
    assert f"piko agent disable {name}" in customer.wait("the switch file overrides enabled: false")[0]["hint"]


def test_a_file_that_cannot_be_read_disables_everything_and_is_not_overwritten(piko, node, database):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    forward = piko.forward(node, name, *AS_ANN)
    with session(forward.addr) as wire:
        customer.switch.write_text("\0\0\0")
        assert wire.ends() == "reset"
    assert str(customer.switch) in customer.wait("all listeners are disabled")[0]["error"]
    done = customer.run("enable", name)
    assert done.child.returncode == 1 and "corrected or deleted" in done.log
    customer.switch.unlink()
    eventually(lambda: is_served(forward.addr))


def test_the_commands_fail_if_they_have_no_effect(piko, node, database):
    name, bare = unique("db"), unique("bare")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)])
    piko.agent("tcp", node, bare, database.addr)
    customer.switch.with_name(f".{customer.switch.name}.new").mkdir()
    failures = {
        ("disable", name): "no running or installed agent has the listener",
        ("disable", "other", "--config.path", customer.file): "has no listener",
        ("disable", name, "--config.path", customer.file): f"cannot write {customer.switch}",
        ("disable", bare): "has no configuration file, so it has no switch: 'kill -INT ",
        ("disable", "--all", "--config.path", f"{customer.file}.typo"): "cannot read",
        ("disable", "--all", name, "--config.path", customer.file): "unexpected argument",
        ("enable", "--all", "--for", "1h", "--config.path", customer.file): "--for: expected an ENDPOINT",
        ("enable", name, "--for", "soon"): "--for: expected a duration",
    }
    for words, error in failures.items():
        done = customer.run(*words)
        assert (done.child.returncode, done.out) == (1, "") and error in done.log, words


@pytest.mark.namespaces
def test_root_switches_an_agent_that_runs_as_another_user(piko, node, database, shared_folder):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [])
    customer.file = shared_folder / "agent.yaml"
    customer.write([tcp(name, database, enabled=False)])
    nobody = pwd.getpwnam("nobody")
    customer.start(node, user=nobody)
    done = customer.run("enable", name, user=nobody)
    assert done.child.returncode == 1 and "use sudo" in done.log
    assert customer.run("enable", name, prefix=["sh", "-c", 'umask 077; exec "$@"', "sh"]).child.returncode == 0
    forward = piko.forward(node, name, *AS_ANN)
    eventually(lambda: is_served(forward.addr))


@pytest.mark.namespaces
@pytest.mark.linux("needs systemd")
def test_an_installed_agent_stays_disabled_when_it_is_installed_again(piko, node, database, tmp_path):
    name, machine = unique("db"), Machine(tmp_path)
    install = "agent", "install", "network", name, f"*.corp:1,{database.addr}", "--connect.url", node.upstream_url
    try:
        assert machine.piko(*install).returncode == 0
        machine.stop()
        done = machine.piko("agent", "disable", name)
        assert f"disabled in /etc/piko/agent-{name}.yaml.switch" in done.stdout, done.stderr
        assert machine.piko(*install).returncode == 0
        with pytest.raises(Refused, match=DISABLED):
            WebSocket.dial(node.proxy, f"/_piko/v1/network/{name}/{database.addr}", [BEARER])
    finally:
        machine.stop()


def test_the_sessions_of_a_removed_listener_end_after_the_grace_period(piko, node, database, held):
    name, web, kept = unique("db"), unique("web"), tcp(unique("ssh"), database)
    listeners = [tcp(name, database), {"endpoint_id": web, "addr": held.addr}, kept]
    customer = Customer(piko, node.upstream_url, listeners, grace_period="1s").start(node)
    with session(piko.forward(node, name, *AS_ANN).addr) as wire, Client(node.proxy) as client:
        client.request(web, "/held", "POST", [BEARER], b"")
        held.request()
        customer.reload([kept])
        assert wire.ends() == "reset" and client.response().status == 502
    assert {line["error"] for line in customer.wait("session ended", 2)} == {"the listener was removed"}


@pytest.mark.slow
@timed(1.0)
def test_disable_ends_a_thousand_sessions(piko, node, database, limit):
    name = unique("db")
    customer = Customer(piko, node.upstream_url, [tcp(name, database)]).start(node)
    forward = piko.forward(node, name, *AS_ANN)
    wires = [Wire(connect(forward.addr)) for _ in range(1000)]
    assert all(map(echoes, wires))
    began = time.monotonic()
    customer.set("disable", name)
    assert {wire.ends() for wire in wires} == {"reset"}
    eventually(lambda: not database.live)
    print(f"{time.monotonic() - began:.2f} s")
    assert time.monotonic() - began < limit
    # The forward repeats a dial that is answered late, so the agent may have seen more sessions than clients.
    started = len(customer.wait("session started", 1000))
    assert len(customer.wait("session ended", started)) == started
    for wire in wires:
        wire.close()
