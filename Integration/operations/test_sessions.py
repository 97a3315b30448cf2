# SPDX-License-Identifier: MIT
# The list of open TCP sessions, in the admin API, the terminal and the dashboard.

import concurrent.futures
import contextlib
import json
import resource
import socket
import ssl
import statistics
import time
import urllib.parse

import pytest
from harness import older
from harness.customer import AS_ANN, AUTH, BEARER, Customer, echoes, mirror, session
from harness.durations import timed
from harness.piko import binary
from harness.ports import free_port
from harness.process import PikoProcess
from harness.terminal import ForegroundJob
from harness.tokens import token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service
from peer.wire import Wire, address, connect
from support.pages import Page
from support.revoke import GUARDS, OPERATOR, operator

pytestmark = [pytest.mark.plain("the links have no TLS"), pytest.mark.tokenless("the tests have tokens of their own")]


@pytest.fixture
def database():
    with Service(mirror, raw=True, record=False) as service:
        yield service


@pytest.fixture
def held():
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


def cluster(piko, count, *flags):
    nodes = [piko.server("--cluster.node-id", "node-1", *flags)]
    for number in range(2, count + 1):
        nodes.append(piko.server("--cluster.node-id", f"node-{number}", "--cluster.join", nodes[0].gossip, *flags))
    eventually(lambda: count == 1 or all(node.active == count for node in nodes))
    return nodes


def page(node, query=""):
    """The rows, their total, and the query of the next page."""
    answer = node.ask(f"/status/sessions{query}", [operator()])
    assert answer.status == 200, answer.body
    link = answer.get("link")
    return json.loads(answer.body), int(answer.get("x-total-count")), link and link.decode()[1:].partition(">")[0]


def rows(node, query=""):
    return page(node, query)[0]


def counted_rows(node):
    """Early bytes count when their copy arrives, which can be after their echo."""
    eventually(lambda: all(row["received"] for row in rows(node)))
    return rows(node)


def test_each_session_has_one_row_on_every_node(piko, database, held, tmp_path):
    port, file = f"127.0.0.1:{free_port()}", tmp_path / "server.yaml"
    rules = [{"endpoints": ["ssh"], "allow": ["everyone"]}, {"endpoints": ["*"], "allow": ["token"]}]
    file.write_text(json.dumps({"access": rules}))
    [home] = cluster(piko, 1, *AUTH, "--config.path", file)
    file.write_text(json.dumps({"access": rules, "ports": [{"addr": port, "endpoint_id": "ssh"}]}))
    entry = piko.server("--cluster.node-id", "node-2", "--cluster.join", home.gossip, *AUTH, "--config.path", file)
    listeners = [("db", "tcp"), ("lan", "network"), ("ssh", "tcp")]
    listeners = [{"endpoint_id": name, "addr": database.addr, "protocol": kind} for name, kind in listeners]
    Customer(piko, home.upstream_url, listeners).start(home)
    assert page(entry) == ([], 0, None)

    direct = held(session(piko.forward(home, "db", *AS_ANN).addr))
    bob = piko.forward(entry, "lan", "--to", database.addr, "--connect.token", token(sub="bob"))
    held(session(bob.addr))
    held(session(port))
    assert echoes(direct)

    fields = ("endpoint_id", "subject", "target", "received", "sent")
    for node in (home, entry):
        listed = counted_rows(node)
        assert [tuple(row[name] for name in fields) for row in listed] == [
            ("db", "ann", None, 8, 8), ("lan", "bob", database.addr, 4, 4), ("ssh", None, None, 4, 4)]
        assert {(row["client"], row["agent"], row["node_id"], row["interrupted"]) for row in listed} == {
            ("127.0.0.1", "127.0.0.1", "node-1", False)}
        assert page(node, "?search=BOB") == page(node, "?endpoint_id=lan") == ([listed[1]], 1, None)
        first, total, following = page(node, "?limit=2")
        assert total == 3 and first + rows(node, following) == listed
    assert home.wait_line(lambda line: line["msg"] == "connected" and line["name"] == "bob")["request_id"] == listed[1]["request_id"]
    assert entry.ask("/status/sessions?limit=x").status == 400

    command = ["server", "status", "sessions", "--server.url", entry.admin_url]
    assert piko.run(*command).out.splitlines()[2].split()[:7] == [
        listed[1]["request_id"], "bob", "127.0.0.1", "lan", database.addr, "127.0.0.1", "node-1"]
    assert json.loads(piko.run(*command, "-o", "json").out) == listed
    assert piko.run(*command, "--forward", "node-2").out == "none\n"
    with contextlib.closing(ForegroundJob([binary(), *command])) as terminal:
        terminal.shows(f"node-1 ({home.proxy})")

    direct.close()
    eventually(lambda: [row["endpoint_id"] for row in rows(entry)] == ["lan", "ssh"])


def test_a_session_keeps_its_row_while_it_resumes_at_other_nodes(piko, database, held):
    one, two, three = cluster(piko, 3)
    agents, link = held(Link(one.upstream)), held(Link(one.proxy))
    piko.agent("tcp", f"http://{agents.addr}", "db", database.addr, "--connect.tunnels", "3", wait=False)
    for node in (one, two, three):
        agents.behind = node.upstream
        eventually(lambda node=node: node.listeners("db"), 30)
    wire = held(session(piko.forward(f"http://{link.addr}", "db").addr))
    [first] = counted_rows(three)
    assert first["node_id"] == "node-1"
    time.sleep(2)  # so that a new start would show

    link.refuse()
    link.drop()
    eventually(lambda: [row["interrupted"] for row in rows(three)] != [False])
    assert rows(three) == [first | {"interrupted": True}]
    link.behind = two.proxy
    assert echoes(wire)

    def assert_resumed(node, count):
        [row], total, _ = page(three)
        assert total == 1 and row == first | {"node_id": node, "received": count, "sent": count, "since": row["since"]}
        assert abs(time.mktime(time.strptime(row["since"], "%Y-%m-%dT%H:%M:%SZ")) - began) <= 1

    began = time.mktime(time.strptime(first["since"], "%Y-%m-%dT%H:%M:%SZ"))
    assert_resumed("node-2", 8)
    assert rows(three, "?search=node-1") == []

    link.behind = three.proxy
    two.kill()
    two.checked = True
    assert echoes(wire)
    eventually(lambda: three.active == 2, 30)
    assert_resumed("node-3", 12)

    # A large transfer moves to a connection of its own. The first node never learns that the session has ended.
    for _ in range(16):
        wire.send(bytes(65536))
        wire.read_exact(65536)
    assert_resumed("node-3", 12 + 16 * 65536)
    wire.close()
    eventually(lambda: page(one) == page(three) == ([], 0, None))


def test_an_interrupted_session_is_listed_until_its_agent_closes_it(piko, database, held):
    [node] = cluster(piko, 1, *GUARDS, *AUTH)
    as_agent = ("--connect.token", token(sub="site"))
    for name, resume in (("brief", "10s"), ("patient", "1h")):
        piko.start(PikoProcess, name, piko.looped(
            "agent", "tcp", name, database.addr, "--connect.url", node.upstream_url, "--connect.resume", resume, *as_agent),
        ).wait_line(lambda line: line["msg"] == "connected to server")
        forward = piko.forward(node, name, *AS_ANN)
        held(session(forward.addr))
        forward.kill()
        forward.checked = True
        eventually(lambda name=name: [row["interrupted"] for row in rows(node, f"?endpoint_id={name}")] == [True])

    eventually(lambda: [(row["endpoint_id"], row["agent"]) for row in rows(node)] == [("patient", "site")])
    assert fetch(node.admin, "admin", "/revoked/ann", "PUT", [operator()]).status == 200
    eventually(lambda: rows(node) == [])
    assert node.ask("/status/sessions").status == 401


@pytest.mark.parametrize("end", ["client resets", "service resets", "forward stops", "agent stops", "agent is killed"])
def test_a_session_that_has_ended_is_not_listed_as_interrupted(piko, database, held, end):
    home, entry = cluster(piko, 2, "--grace-period", "1s")
    agent = piko.agent("tcp", home, "db", database.addr, "--grace-period", "1s")
    forward = piko.forward(entry, "db", "--grace-period", "1s")
    wire = held(session(forward.addr))
    assert len(rows(entry)) == 1

    agent.checked = end == "agent is killed"
    {
        "client resets": wire.reset,
        "service resets": lambda: [conn.reset() for conn in list(database.live)],
        "forward stops": forward.stop,
        "agent stops": agent.stop,
        "agent is killed": agent.kill,
    }[end]()
    eventually(lambda: rows(entry) == [], 30)


def test_a_session_of_tls_passthrough_is_listed_with_its_tenant(piko, database, held):
    node = piko.server(*GUARDS, "--proxy.domains", "piko.test")
    scope = operator(piko={"endpoints": [], "scope": "tenants"})
    acme = json.loads(fetch(node.admin, "admin", "/tenants/acme", "PUT", [scope], b"{}").body)["token"]
    command = ["agent", "tls", "acme-shop", database.addr, "--connect.url", node.upstream_url, "--connect.token", acme]
    piko.start(PikoProcess, "agent", command).wait_line(lambda line: line["msg"] == "connected to server")

    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="acme-shop.piko.test").do_handshake()
    wire, sent = held(Wire(connect(node.proxy))), hello.read()
    wire.send(sent)
    assert wire.read_exact(len(sent)) == sent

    [row] = rows(node, "?tenant_id=acme")
    assert (row["endpoint_id"], row["tenant_id"], row["agent"], row["received"]) == ("acme-shop", "acme", "acme", len(sent))
    assert rows(node, f"?agent_id={row['agent_id']}") == [row] and rows(node, "?tenant_id=globex") == []


def peer_with_admin_port(piko, node, name, handler, held, *flags):
    """Starts a node for which `handler` responds to the requests of peers."""
    port = held(Service(handler))
    peer = piko.server("--cluster.node-id", name, "--cluster.join", node.gossip, "--admin.advertise-addr", port.addr, *flags)
    node.wait_line(lambda line: line["msg"] == "node joined" and line["node_id"] == name)
    return peer


def test_a_node_without_a_list_is_named_on_each_page(piko, held):
    [node] = cluster(piko, 1)
    peer_with_admin_port(piko, node, "broken", lambda conn, _: conn.close(), held)
    peer_with_admin_port(piko, node, "old", lambda conn, _: conn.reply(404), held)
    eventually(lambda: node.active == 3)
    for query in ("", "?search=ann&limit=1"):
        assert [(row["endpoint_id"], row["node_id"]) for row in rows(node, query)] == [
            ("?", "broken (no answer)"), ("?", "old (too old)")]


@pytest.mark.long
def test_a_node_of_go_piko_is_named_as_too_old(piko, database, held):
    program = older.original() or pytest.skip("PIKO_ORIGINAL names no program of Go Piko")
    [node] = cluster(piko, 1)
    old = older.start(piko, program, "--cluster.node-id", "old", "--cluster.join", node.gossip)
    eventually(lambda: node.active == old.active == 2)
    piko.agent("tcp", node, "db", database.addr)
    held(session(piko.forward(node, "db").addr))
    assert [(row["endpoint_id"], row["node_id"]) for row in rows(node)] == [("?", "old (too old)"), ("db", "node-1")]
    assert "the server is older than this command" in piko.run("server", "status", "sessions", "--server.url", old.admin_url).log


def test_the_dashboard_shows_hostile_sessions_as_text_and_revokes_a_subject(piko, browser, database, held, tmp_path):
    subject = "<img src=x onerror=alert(1)>\u202eann"
    # Nodes refuse such a target or such control characters from a client, so only a peer can list them.
    forged = {
        "request_id": "<i>id</i>", "subject": "eve\x1b[31m\r\n<b>", "client": "2001:db8::7", "endpoint_id": "acme-lan",
        "target": "<script>alert(2)</script>\x07\x00:22", "tenant_id": "acme", "agent": "acme", "agent_id": "74fe32",
        "node_id": "node-2", "since": int(time.time() - 7200) * 1000, "received": 1234567, "sent": 89012345678,
        "state": "interrupted",
    }

    def respond(conn, head):
        conn.reply(*((200, json.dumps([forged]).encode()) if b"/sessions/share" in head.target else (404,)))

    (tmp_path / "server.yaml").write_text(json.dumps({"cluster": {"gossip": {"keys": ["0b" * 32]}}}))
    flags = [*GUARDS, *AUTH]
    # The peers have no gossip keys, so that their scripted admin ports get plain text.
    [node] = cluster(piko, 1, *flags, "--config.path", tmp_path / "server.yaml", "--cluster.gossip.accept-unsealed")
    peer_with_admin_port(piko, node, "node-2", respond, held, *flags)
    peer_with_admin_port(piko, node, "node-3", lambda conn, _: conn.reply(404), held, *flags)
    command = ["agent", "tcp", "db", database.addr, "--connect.url", node.upstream_url, "--connect.token", token(sub="site")]
    piko.start(PikoProcess, "agent", command).wait_line(lambda line: line["msg"] == "connected to server")
    hostile = held(session(piko.forward(node, "db", "--connect.token", token(sub=subject)).addr))
    other = held(session(piko.forward(node, "db", *AS_ANN).addr))

    dashboard = Page(browser)
    browser.get(f"{node.admin_url}/#/sessions")
    dashboard.find("#token").send_keys(token({}, OPERATOR) + "\n")
    for text in ("<script>alert(2)</script>\ufffd\ufffd:22", "eve\ufffd[31m\ufffd\ufffd<b>", "Interrupted", "89 GB", node.proxy):
        dashboard.find("tr", text)
    dashboard.find("p", "its version does not list them")
    row = dashboard.find("tbody tr", subject.replace("\u202e", "\ufffd"))
    assert not browser.find_elements(dashboard.css, "main :is(img, script, i, b)")
    dashboard.picture("sessions")
    table = piko.run("server", "status", "sessions", "--server.url", node.admin_url, "--server.token", token({}, OPERATOR)).out
    assert len(table.splitlines()) == 5 and table.replace("\n", "").isprintable()

    row.find_element(dashboard.css, "button").click()
    dashboard.find("dialog button", "Revoke").click()
    dashboard.shows("is revoked.")
    assert not echoes(hostile) and echoes(other)
    dashboard.press("Close")
    dashboard.find("small", "2 TCP sessions")
    browser.get(f"{node.admin_url}/#/search?{urllib.parse.urlencode({'search': 'ann'})}")
    dashboard.find("section[aria-label=Sessions] tr", "ann")


@pytest.mark.long
@pytest.mark.timeout(600)
@timed(0.1)
def test_a_page_of_10_000_sessions_is_quick_and_stalls_no_loop(piko, held, service, limit):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    nodes = cluster(piko, 3, *AUTH, "--proxy.access-log.disable")
    piko.agent("http", nodes[0], "web", service.addr)
    for number, node in enumerate(nodes):
        # The kernel completes the handshakes of a listener that never accepts, so these sessions need no thread.
        sink = held(socket.create_server(("127.0.0.1", free_port()), backlog=4096))
        piko.agent("tcp", node, f"db-{number}", f"127.0.0.1:{sink.getsockname()[1]}")
        forward = piko.forward(nodes[number - 1], f"db-{number}", *AS_ANN)
        for count in range(1, 3335):
            held(socket.create_connection(address(forward.addr)))
            if count % 200 == 0:
                eventually(lambda number=number, count=count: page(nodes[0], f"?endpoint_id=db-{number}&limit=0")[1] == count, 60)
    eventually(lambda: page(nodes[0], "?limit=0")[1] == 10_002, 60)

    seen, query = set(), "?limit=1000"
    while query:
        listed, _, query = page(nodes[0], query)
        seen |= {row["request_id"] for row in listed}
    assert len(seen) == 10_002

    def seconds(call):
        began = time.monotonic()
        call()
        return time.monotonic() - began

    def request():
        assert fetch(nodes[0].proxy, "web", headers=[BEARER]).status == 200

    for query in ("?limit=50", "?limit=50&search=ann", "?limit=50&endpoint_id=db-1"):
        times = [seconds(lambda query=query: page(nodes[0], query)) for _ in range(20)]
        print(f"{query}: median {statistics.median(times) * 1000:.0f} ms, longest {max(times) * 1000:.0f} ms")
        assert max(times) < limit

    idle = max(seconds(request) for _ in range(300))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pages = pool.submit(lambda: [page(nodes[0], "?limit=50") for _ in range(50)])
        busy = [seconds(request) for _ in iter(pages.done, True)]
    print(f"longest request: {idle * 1000:.1f} ms alone, {max(busy) * 1000:.1f} ms of {len(busy)} beside pages")
    assert pages.result() and max(busy) < limit / 2
