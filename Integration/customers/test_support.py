# SPDX-License-Identifier: MIT
# A vendor cannot log in at its customers, so its own side has to name each fault, and whose it is.

import contextlib
import itertools
import json
import re
import socket
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster.faults import Chat
from harness import shipped_ingresses
from harness.blackhole import drop_packets
from harness.customer import Customer, is_served, mirror, session
from harness.dns import dns
from harness.fleet import OLD, OPERATOR, Server, signed_with
from harness.piko import Forward, has_listener
from harness.ports import free_port
from harness.tenants import Backend, scoped
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service, reply
from peer.websocket import Refused, WebSocket
from peer.wire import address
from support.pages import Page
from support.tls_services import SecureService

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agents have only the settings of their files"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
HELD = token({"sub": "backend"}, OLD)
PROXY = {**signed_with(OLD), "queue_timeout": "1s", "trusted_proxies": ["127.0.0.1"]}
LABEL = '<b>Süd</b> "rack" 2\u202e'


@pytest.fixture
def database():
    with Service(mirror, raw=True) as service:
        yield service


def cluster(piko, count, **sections):
    first = Server(piko, "n0", proxy=PROXY, **sections)
    servers = [first, *(Server(piko, f"n{number}", first, proxy=PROXY, **sections) for number in range(1, count))]
    eventually(lambda: all(len(server.active) == count for server in servers))
    return servers


def add(server, name, protocol, addr, connect=None, prefix=(), env=None, **settings):
    """Starts an agent of the tenant, whose endpoint has the same name."""
    connect = {"token": Backend(server.node).add(name), **(connect or {})}
    listener = {"endpoint_id": name, "protocol": protocol, "addr": addr, **settings}
    return Customer(server.piko, server.node.upstream_url, [listener], connect=connect).start(prefix=prefix, env=env)


def attempt(node, name, protocol, target):
    """What a client of this node gets: "ok", or the status with its error."""
    if protocol == "http":
        response = fetch(node.proxy, name, headers=[bearer(HELD)])
        return "ok" if response.status == 200 else f"{response.status} {response.body.decode()}"

    path = f"network/{name}/{urllib.parse.quote(target)}" if protocol == "network" else f"tcp/{name}"
    try:
        with WebSocket.dial(node.proxy, f"/_piko/v1/{path}", [bearer(HELD)]) as stream:
            stream.send(b"ping")
            return "ok" if stream.recv() == b"ping" else "no echo"
    except Refused as refused:
        return f"{refused.status} {refused.message.body.decode()}"


def problems(server, tenant):
    return server.page(f"/status/problems?tenant_id={tenant}")["problems"]


def pages(server):
    """The critical problems that belong to no tenant."""
    metrics = server.node.ask("/metrics", [bearer(token({}, OPERATOR))]).body.decode()
    return re.findall(r'piko_tenant_problems{tenant="",kind="(\w+)",level="now"} [1-9]', metrics)


def start_forward(piko, url, target, *names, flags=()):
    """A forward with one port for each name. Returns it, and its addresses."""
    addrs = [f"127.0.0.1:{free_port()}" for _ in names]
    ports = [word for pair in zip(addrs, names, strict=True) for word in pair]
    command = piko.looped("forward", *ports, "--to", target, "--connect.url", url, "--connect.token", HELD, *flags)
    forward = piko.start(Forward, "forward", command)
    piko.until(forward, lambda: all(has_listener(address(addr)[1]) for addr in addrs))
    return forward, addrs


def log_in(browser, node, view):
    page = Page(browser)
    browser.get(f"{node.admin_url}/#/{view}")
    page.find("#token").send_keys(scoped("read") + "\n")
    return page


@pytest.fixture
def vendor(piko, authority, tmp_path):
    """Three nodes behind the HAProxy that we ship, and the `connect` section that leads there."""
    servers, port = cluster(piko, 3), free_port()
    ingress = shipped_ingresses.haproxy(tmp_path, port, authority.identity(), *(server.node for server in servers))
    yield servers, {"url": f"https://localhost:{port}", "tls": {"root_cas": authority.roots}}
    piko.stop()
    ingress.kill()


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


def wait_for_two_tunnels(servers, name):
    eventually(lambda: sum(server.page("/status/upstream/endpoints").get(name, 0) for server in servers) == 2, 30)
    eventually(lambda: all(name in server.routable_endpoints() for server in servers))


@pytest.mark.namespaces
@pytest.mark.timeout(600)
def test_every_node_names_the_faults_of_ten_customers(stack, vendor, database, authority, browser, tmp_path):
    servers, through_ingress = vendor
    resolver = stack.enter_context(dns(tmp_path))
    firewalled = stack.enter_context(socket.create_server(("127.0.0.1", free_port())))
    drop_packets(firewalled)
    broken = stack.enter_context(Service(reply(500)))
    secure = stack.enter_context(SecureService(authority.server_context(authority.identity())))
    dump = stack.enter_context(Service(reply(200, bytes(40_000))))
    # By tenant: its listener, a client's error, and the problem.
    cases = {
        "nodns": ("network", "db.invalid:5432", "does not resolve", "does not resolve"),
        "typo": ("tcp", "db.invalid:5432", "does not resolve", "does not resolve"),
        "firewall": ("network", f"127.0.0.1:{firewalled.getsockname()[1]}", "timed out", "does not respond"),
        "down": ("network", f"127.0.0.1:{free_port()}", "service refused", "service refused the connection"),
        "untrusted": ("http", f"https://localhost:{secure.port}", "not trusted", "certificate"),
        "broken": ("http", broken.addr, "500", "status 500"),
        "narrowed": ("network", database.addr, "allow list", "not in the agent's allow list"),
        "stopped": ("tcp", database.addr, "no agent is connected", "stopped"),
        "disabled": ("tcp", database.addr, "disabled by its owner", None),
        "slow": ("http", dump.addr, "ok", None),
    }
    settings = {"firewall": {"timeout": "1s"}, "slow": {"bandwidth_limit": "400kbit"}}
    customers = {
        name: add(servers[0], name, protocol, addr, through_ingress | {"name": f"{name}-host"},
                  resolver if "invalid" in addr else (), **settings.get(name, {}))
        for name, (protocol, addr, *_) in cases.items()
    }
    for name in cases:
        wait_for_two_tunnels(servers, name)

    def attempts(name):
        return [attempt(server.node, name, *cases[name][:2]) for server in servers]

    # The backend becomes the main caller, with a steady series of sessions.
    for _ in range(10):
        assert {*attempts("narrowed"), *attempts("disabled"), *attempts("stopped")} == {"ok"}
        time.sleep(0.5)
    customers["narrowed"].reload([customers["narrowed"].listeners[0] | {"addr": "127.0.0.1:1"}])
    customers["disabled"].reload([customers["disabled"].listeners[0] | {"enabled": False}])
    customers["stopped"].agent.stop()
    eventually(lambda: all("disabled" in error for error in attempts("disabled")))

    def use(name):
        """Sudden refusals are reported after 15 s."""
        end, errors = time.monotonic() + 20, []
        while time.monotonic() < end:
            errors += attempts(name)
            time.sleep(0.3)
        return errors

    with ThreadPoolExecutor(len(cases)) as pool:
        results = {}
        for name, (*_, text) in cases.items():
            results[name] = pool.submit(use, name)
            # Faults that begin at many tenants in the same second count as the cluster's.
            eventually(lambda name=name, text=text: not text or problems(servers[0], name), 30, name)
        while not all(result.done() for result in results.values()):
            assert [pages(server) for server in servers] == [[]] * 3
            assert "cause is unknown" not in json.dumps([server.page("/status/problems") for server in servers])
            time.sleep(0.5)

    for name, (*_, error, text) in cases.items():
        assert [one for one in results[name].result() if error not in one] == [], name
        for server in servers:
            found = problems(server, name)
            assert (text in json.dumps(found)) if text else found == [], (name, found)
    assert {problem["level"] for server in servers for problem in problems(server, "narrowed")} == {"soon"}
    for server in servers:
        agents = server.page("/status/fleet?details=true")["agents"]
        assert [agent["label"] for agent in agents if agent.get("throttled")] == ["slow-host"]
        assert [agent["label"] for agent in agents if agent["state"] == "disabled"] == ["disabled-host"]
        blamed = {line["endpoint_id"] for line in server.node.lines() if "no agent is" in line.get("cause", "")}
        assert blamed == {"stopped"}

    page = log_in(browser, servers[0].node, "agents")
    assert "slow-host" in page.find("tbody tr", "Throttled by its bandwidth limit").text
    page.picture("support-agents")
    page.find("nav a", "Problems").click()
    page.shows("to narrowed were refused")
    page.picture("support-problems")


def test_a_session_waits_for_one_dial_timeout_of_an_agent(piko, vendor, authority, database, clock):
    servers, through_ingress = vendor
    customer = add(servers[0], "acme", "network", database.addr, through_ingress, env=clock.env, timeout="1s")
    wait_for_two_tunnels(servers, "acme")
    trust = ["--connect.tls.root-cas", authority.roots]
    forward, (addr,) = start_forward(piko, through_ingress["url"], database.addr, "acme", flags=trust)
    with clock.without_timeouts():
        assert is_served(addr)

    drop_packets(database.listener)
    assert not any(is_served(addr) for _ in range(4))
    assert len(customer.wait("service not reached", 4)) == 4
    eventually(lambda: forward.log.count("connecting to the service timed out") == 4)


@pytest.mark.namespaces
def test_problems_name_the_cause_of_a_failed_dial_although_a_peer_skips_the_agent(piko, stack, tmp_path):
    servers = cluster(piko, 2)
    link = stack.enter_context(Link(None))
    link.pick = itertools.cycle(server.node.upstream for server in servers).__next__
    target, resolver = "db.invalid:5432", stack.enter_context(dns(tmp_path))
    add(servers[0], "acme", "network", target, {"url": f"http://{link.addr}"}, resolver)
    eventually(lambda: all(server.page("/status/upstream/endpoints").get("acme") for server in servers))
    for server in servers:
        piko.spread(server.node, "acme", headers=[bearer(token({}, OPERATOR))])
    for server in servers * 5:
        assert attempt(server.node, "acme", "network", target).startswith("502")

    for server in servers:
        found = json.dumps(eventually(lambda server=server: problems(server, "acme")))
        assert "does not resolve" in found and "cause is unknown" not in found
    piko.stop()


def test_a_few_failures_at_each_of_two_tenants_are_no_problem_of_the_cluster(piko, service):
    """Neither endpoint reaches the threshold of five failures, but their sum does."""
    (server,) = cluster(piko, 1)
    service.fresh(reply(500))
    for name in ("acme", "globex"):
        add(server, name, "http", service.addr)
        eventually(lambda name=name: server.serves(name))
    for name in ("acme", "globex") * 3:
        assert attempt(server.node, name, "http", "").startswith("500")

    def blamed():
        metrics = server.node.ask("/metrics", [bearer(token({}, OPERATOR))]).body.decode()
        return set(re.findall(r'piko_tenant_problems{tenant="(\w*)",kind="requests_fail",level="now"} [1-9]', metrics))

    assert eventually(blamed) == {"acme", "globex"} and pages(server) == []


@pytest.mark.slow
def test_a_disabled_listener_behind_a_peer_is_not_a_service_that_responds_with_403(piko, database, service):
    """globex's service does respond with 403, and begins later. So a problem of acme would come first."""
    home, entry = cluster(piko, 2)
    customer = add(home, "acme", "tcp", database.addr)
    add(home, "globex", "http", service.addr)
    eventually(lambda: {"acme", "globex"} <= entry.routable_endpoints())

    def attempts():
        time.sleep(0.3)  # only a steady series of requests can end suddenly
        return attempt(entry.node, "acme", "tcp", ""), attempt(entry.node, "globex", "http", "")

    assert {attempts() for _ in range(20)} == {("ok", "ok")}
    customer.reload([customer.listeners[0] | {"enabled": False}])
    eventually(lambda: "disabled" in attempts()[0])
    assert {attempts()[1] for _ in range(10)} == {"ok"}
    service.handler = reply(403)
    eventually(lambda: attempts() and "status 403" in json.dumps(problems(entry, "globex")), 60)
    assert problems(entry, "acme") == []


@pytest.mark.parametrize(("settings", "protocol", "error"), [
    ({"allow": ["bob@example.com"]}, "tcp", "not allowed"), ({}, "network", "endpoint takes no target"),
])
def test_other_settings_of_an_agent_are_a_warning_for_its_tenant(piko, database, settings, protocol, error):
    servers = cluster(piko, 2)
    add(servers[0], "globex", "tcp", database.addr)
    add(servers[0], "acme", "tcp", database.addr, **settings)
    eventually(lambda: all({"acme", "globex"} <= server.routable_endpoints() for server in servers))
    for server in servers * 5:
        assert attempt(server.node, "globex", "tcp", "") == "ok"
        assert error in attempt(server.node, "acme", protocol, database.addr)

    for server in servers:
        (problem,) = eventually(lambda server=server: problems(server, "acme"))
        assert (problem["kind"], problem["level"]) == ("requests_refused", "soon") and error in problem["why"]
        assert pages(server) == []


def test_a_target_that_all_tenants_refuse_pages_the_vendor(piko, database):
    (server,), names = cluster(piko, 1), ["acme", "globex", "initech"]
    for name in names:
        add(server, name, "network", database.addr)
    eventually(lambda: all(map(server.serves, names)))
    # No single tenant reaches the threshold of five.
    for name in names * 2:
        assert attempt(server.node, name, "network", "127.0.0.1:1").startswith("403")
    assert eventually(lambda: pages(server)) == ["requests_refused"]


def test_refusals_by_an_agent_without_a_tenant_count_against_the_caller(piko, database):
    (server,) = cluster(piko, 1)
    listener = {"endpoint_id": "own", "protocol": "network", "addr": f"127.0.0.1:{free_port()}"}
    Customer(piko, server.node.upstream_url, [listener], connect={"token": token({"sub": "own"}, OLD)}).start()
    eventually(lambda: server.serves("own"))
    for _ in range(20):
        assert attempt(server.node, "own", "network", database.addr).startswith("403")
    (problem,) = eventually(lambda: server.page("/status/problems")["problems"])
    assert (problem["kind"], problem["subject"]) == ("caller_fails", "backend")


@pytest.mark.alone  # the forward must fail over 100 sessions a second to reach its log limit
def test_one_customers_failures_do_not_hide_those_of_another(piko):
    (server,) = cluster(piko, 1)
    closed = f"127.0.0.1:{free_port()}"
    for name in ("noisy", "quiet"):
        add(server, name, "network", closed)
        eventually(lambda name=name: server.serves(name))
    forward, (noisy, quiet) = start_forward(piko, server.node.proxy_url, closed, "noisy", "quiet")

    def lines(process, message):
        return [line for line in process.lines() if line["msg"] == message and line["endpoint_id"] == "quiet"]

    with ThreadPoolExecutor(16) as pool:
        while "log lines dropped" not in forward.log:
            list(pool.map(is_served, [noisy] * 400))
        list(pool.map(is_served, ([noisy] * 300 + [quiet]) * 3))
    eventually(lambda: len(lines(forward, "endpoint not reached")) == len(lines(server.node, "request failed")) == 3)


def test_agents_show_their_label_as_text_and_only_to_clients_that_ask(piko, database, browser):
    home, other = cluster(piko, 2)
    named = add(home, "acme", "tcp", database.addr, {"name": LABEL}, bandwidth_limit="1Mbit")
    add(home, "acme", "tcp", database.addr)
    eventually(lambda: len(other.page("/status/agents")) == 2 and "acme" in other.routable_endpoints())
    # A few small queries do not wait for the limit.
    for _ in range(6):
        assert attempt(other.node, "acme", "tcp", "") == "ok"
        time.sleep(0.5)

    for path, key in ("/status/agents", None), ("/status/fleet", "agents"), ("/tenants/acme", "connected_agents"):
        assert not re.search("label|connected_agents", json.dumps(other.page(path)))
        answer = other.page(f"{path}?details=true")
        rows = answer[key] if key else answer
        assert {(row.get("label"), row.get("throttled")) for row in rows} == {(LABEL, None), (None, None)}
    assert other.page("/status/fleet?search=rack")["found"] == 1
    for command in ("status", "agents"), ("tenant", "show", "acme"):
        assert LABEL.replace("\u202e", "?") in other.command(*command).out
    log_in(browser, other.node, "agents").shows(LABEL.replace("\u202e", "\ufffd"))

    named.agent.stop()
    for wrong in ("a\x1b[2J", "x" * 65):
        assert "connect.name" in piko.run("agent", "tcp", "db", "1", "--connect.name", wrong).log
    with home.tunnel(Backend(home.node).add("acme"), "acme-web", label="a%1b%5b2J"):
        (row,) = eventually(lambda: home.page("/status/agents?details=true&endpoint_id=acme-web"))
        assert "label" not in row


def test_each_node_shows_when_the_tokens_of_agents_expire(piko, database, browser):
    def by_expiry():
        agents = other.page("/status/fleet?details=true&sort=token_expires")["agents"]
        return [(agent["name"], agent.get("token_expires")) for agent in agents]

    home, other = cluster(piko, 2)
    expiries = [("sooner", 4102488000), ("later", 4134024000), ("ever", None)]
    for name, expiry in expiries:
        held = token({"sub": name} | ({"exp": expiry} if expiry else {}), OLD)
        piko.agent("tcp", home.node.upstream_url, name, database.addr, "--connect.token", held)
    eventually(lambda: by_expiry() == expiries)

    heading, *rows = other.command("status", "agents").out.splitlines()
    cells = {row.split()[0]: row[heading.index("TOKEN EXPIRES"):] for row in rows}
    assert cells == {"sooner": "2100-01-01T12:00:00Z", "later": "2101-01-01T12:00:00Z", "ever": "-"}
    assert "token_expires" not in json.dumps([other.page("/status/agents"), other.page("/status/fleet")])
    log_in(browser, other.node, "agents").find("tr", "Jan 2101")


def test_the_commands_show_a_throttled_agent(piko, service):
    (server,) = cluster(piko, 1)
    service.fresh(reply(200, bytes(100_000)))
    add(server, "acme", "http", service.addr, bandwidth_limit="400kbit")
    eventually(lambda: attempt(server.node, "acme", "http", "") == "ok")
    eventually(lambda: "by its bandwidth_limit" in server.command("tenant", "show", "acme").out)
    assert "THROTTLED" in server.command("status", "agents").out
    assert server.page("/status/problems")["problems"] == []


def test_tenant_show_ends_with_the_tokens_unless_an_agent_has_a_label_or_is_throttled(piko, database):
    """Scripts read its last row."""
    (server,) = cluster(piko, 1)
    add(server, "acme", "tcp", database.addr)
    eventually(lambda: server.serves("acme"))
    (recorded,) = server.page("/tenants/acme")["tokens"]
    assert server.command("tenant", "show", "acme").out.splitlines()[-1].split()[0] == recorded["token_id"]


def test_a_tenant_is_updated_without_a_token(piko):
    (server,) = cluster(piko, 1)
    backend = Backend(server.node)
    assert backend.add("acme") and backend.add("acme", token=True)
    status, answer = backend.ask("PUT", "/tenants/acme", {"token": False, "limits": {"tunnels": 7}})
    assert (status, answer["token"], answer["token_id"], answer["limits"]["tunnels"]) == (200, None, None, 7)
    for wrong in {"token": "false"}, {"token": False, "expiry": "1d"}:
        assert backend.ask("PUT", "/tenants/acme", wrong)[0] == 400

    flags = "--server.url", server.node.admin_url, "--server.token", scoped("tenants")
    done = piko.run("server", "tenant", "add", "acme", "--no-token", "--limits.connections", "9", *flags)
    assert done.out == "acme is updated.\n"
    assert backend.ask("GET", "/tenants/acme")[1]["limits"] == {"tunnels": 7, "connections": 9}


def test_sessions_are_filtered_and_counted(piko, database, browser):
    home, other = cluster(piko, 2)
    for name in ("acme", "globex"):
        add(home, name, "network", database.addr)
    eventually(lambda: {"acme", "globex"} <= other.routable_endpoints())
    _, (acme, globex) = start_forward(piko, other.node.proxy_url, database.addr, "acme", "globex")

    def endpoints(*flags):
        return [row["endpoint_id"] for row in json.loads(other.command("status", "sessions", "-o", "json", *flags).out)]

    with session(acme), session(acme), session(globex):
        agent = home.page("/status/fleet?tenant_id=globex")["agents"][0]["id"]
        assert endpoints() == ["acme", "acme", "globex"]
        assert endpoints("--endpoint-id", "acme") == endpoints("--tenant-id", "acme") == ["acme", "acme"]
        assert endpoints("--agent-id", agent) == endpoints("--search", "GLOB") == ["globex"]

        page = log_in(browser, other.node, "")
        page.find("a", "3 open TCP sessions")
        page.picture("support-overview")
        page.find("a", "3 open TCP sessions").click()
        target = page.find("td .whole", database.addr)
        assert browser.execute_script("return arguments[0].getClientRects().length", target) == 1
        page.picture("support-sessions")


def test_a_port_stays_on_one_line_in_the_table_of_sessions(piko, database, browser):
    (server,) = cluster(piko, 1)
    add(server, "acme", "network", database.addr)
    eventually(lambda: server.serves("acme"))
    _, (addr,) = start_forward(piko, server.node.proxy_url, database.addr, "acme")
    count_lines = """
        const texts = document.createTreeWalker(document.querySelector('tbody'), NodeFilter.SHOW_TEXT), range = new Range();
        while (texts.nextNode()) if (texts.currentNode.data.endsWith(arguments[0])) range.selectNode(texts.currentNode);
        return range.getClientRects().length"""

    with session(addr):
        page = Page(browser)
        browser.get(f"{server.node.admin_url}/#/sessions")
        page.find("#token").send_keys(token({}, OPERATOR) + "\n")  # an operator's button leaves less room
        page.find("td", database.addr)
        for width in (1200, 360):
            browser.set_window_size(width, 800)
            assert browser.execute_script(count_lines, database.addr) == 1, width


def test_a_restarted_node_does_not_announce_old_outages(piko):
    home, other = cluster(piko, 2)
    held = Backend(home.node).add("acme")
    for number in range(700):
        home.tunnel(held, f"acme-{number}").close()
    eventually(lambda: other.page("/status/overview?limit=0")["states"]["offline"] == 700, 30)
    home.node.stop()
    home.start(other)

    with Backend(home.node).events() as events:
        eventually(lambda: home.page("/status/overview?limit=0")["states"]["offline"] == 700, 30)
        # A new outage is announced. The old ones would have come before it.
        with home.tunnel(held, "acme-new", agent="b2"):
            events.wait("agent_connected", "acme")
        events.wait("agent_disconnected", "acme")
        time.sleep(1)
    announced = {row["endpoint_id"] for event in events.received[1:] for row in event.get("endpoint_states", [])}
    assert announced == {"acme-new"}


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_an_alert_and_its_resolution_name_the_tenant_and_the_kind(piko, database):
    with Chat() as chat:
        (server,) = cluster(piko, 1, notify={"url": f"http://127.0.0.1:{chat.port}/"})
        add(server, "globex", "tcp", database.addr)
        customer = add(server, "acme", "tcp", database.addr)
        eventually(lambda: server.serves("acme"))
        customer.agent.stop()
        eventually(lambda: chat.told, 90, "the alert")
        customer.start()
        eventually(lambda: len(chat.told) == 2, 60, "the resolution")

    messages = [message for _, message in chat.told]
    assert [(one["state"], one["kind"], one["tenants"]) for one in messages] == [
        ("found", "agent_gone", ["acme"]), ("solved", "agent_gone", ["acme"]),
    ]
    assert all("Tenant: acme." in one["text"] for one in messages)
