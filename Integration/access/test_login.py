# SPDX-License-Identifier: MIT
# `piko login`: people at the command line reach with `piko forward` what `access` opens for them, as in the browser.

import contextlib
import json
import os
import re
import signal
import stat
import subprocess

import pytest
from harness.people import Clock, Office, Person
from harness.piko import Piko, binary, listening
from harness.ports import free_port
from harness.process import PikoProcess
from harness.real import Postgres
from harness.tokens import token
from harness.usage import eventually
from peer import http1
from peer.client import Client, fetch
from peer.provider import Browser
from peer.server import FakeServer
from peer.service import echo
from peer.wire import Wire, connect

pytestmark = pytest.mark.usefixtures("own_tokens")
RULES = """
access:
  - {endpoints: ["db-*"], allow: ["group:dba"]}
  - {endpoints: [open], allow: [everyone]}
  - {endpoints: ["*"], allow: ["*@example.com"]}
serve:
  - {endpoints: ["dev-*"], allow: ["*@example.com"]}
"""
AGENTS = "a secret of the agents, which have tokens of their own"


@pytest.fixture
def office(tmp_path, loops):
    """A server where people log in, with an agent for a database."""
    piko = Piko(tmp_path, loops)
    office = None
    try:
        office = Office(piko, RULES, "--upstream.auth.hmac-secret-key", AGENTS)
        yield office
    finally:
        piko.stop()
        if office:
            office.close()


def forward(office, person, endpoint):
    """`piko forward`, without any flag that names the server."""
    addr = f"127.0.0.1:{free_port()}"
    process = office.piko.start(PikoProcess, f"forward-{endpoint}", ["forward", addr, endpoint], env=person.env)
    office.piko.until(process, lambda: listening(addr))
    process.addr = addr
    return process


def knock(addr):
    """A client whose connection ends at once."""
    with contextlib.suppress(OSError), Wire(connect(addr)) as wire:
        wire.read_to_end()


def test_a_person_logs_in_with_the_browser_and_connects_by_name(office, service):
    office.piko.agent("tcp", office.node, "db-orders", service.addr, "--connect.token", token(key=AGENTS))
    ann = Person(office, "ann", groups=["dba"])
    endpoint = f"http://db-orders.{office.domain}"
    assert "Logged in as ann@example.com for the next 12 hours." in ann.log_in(endpoint), "each URL of the server will do"
    assert stat.S_IMODE(ann.file.stat().st_mode) == 0o600
    port = forward(office, ann, "db-orders")
    assert fetch(port.addr, "any").body == b"hello"
    office.node.wait_line(lambda line: line.get("user") == "ann@example.com" and line.get("endpoint_id") == "db-orders")
    out = ann.run("logout").communicate(timeout=20)[0]
    assert "You have logged out." in out and not ann.file.exists()
    knock(port.addr)
    port.wait_line(lambda line: "run 'piko login'" in line.get("error", ""))


@pytest.mark.plain("the office has an http:// URL")
def test_a_logout_that_no_node_stores_is_not_confirmed(piko):
    flags = "--upstream.auth.hmac-secret-key", AGENTS
    with contextlib.closing(Office(piko, RULES, *flags, env={"STATE_DIRECTORY": ""})) as office:
        ann, bob = Person(office, "ann"), Person(office, "bob")
        ann.log_in()
        copy, command = ann.bearer, ann.run("logout")
        out = command.communicate(timeout=20)[0]
        assert (command.returncode, ann.file.exists()) == (1, False) and "the logout is not stored" in out
        assert fetch(office.node.proxy, "web", headers=[copy]).status == 401, "it applies until the restart"

        bob.log_in()
        page = bob.browser.send(f"{office.url}/_piko/logout", "POST", [*Browser.PAGE, ("Origin", office.url)], b"")
        assert page.status == 507 and b"could not store" in page.body
        assert any(b"piko-login=;" in line for line in page.head.all("set-cookie"))
        office.node.wait_line(lambda line: line["msg"] == "logout not stored" and line["error"] == "set state_dir")


def test_a_forward_that_reads_its_configuration_after_a_logout_continues_with_the_next_login(office, service):
    office.piko.agent("tcp", office.node, "db-orders", service.addr, "--connect.token", token(key=AGENTS))
    ann = Person(office, "ann", groups=["dba"])
    ann.log_in()
    port = forward(office, ann, "db-orders")
    ann.run("logout").communicate(timeout=20)
    port.signal(signal.SIGHUP)
    port.wait_line(lambda line: line["msg"] == "configuration read again")
    ann.log_in()
    assert fetch(port.addr, "any").body == b"hello"


def test_a_login_at_another_server_leaves_the_forwards_of_the_first_alone(office, tmp_path, loops, service):
    office.piko.agent("tcp", office.node, "db-orders", service.addr, "--connect.token", token(key=AGENTS))
    ann = Person(office, "ann", groups=["dba"])
    ann.log_in()
    port = forward(office, ann, "db-orders")
    (tmp_path / "other").mkdir()
    piko = Piko(tmp_path / "other", loops)
    other = Office(piko, RULES, "--upstream.auth.hmac-secret-key", AGENTS)
    try:
        ann.office = other
        ann.browser = Browser(other.domain, lambda: other.node.proxy)
        ann.log_in(other.url)
        assert fetch(port.addr, "any").body == b"hello"
        port.signal(signal.SIGHUP)
        port.wait_line(lambda line: line["msg"] == "configuration read again")
        assert fetch(port.addr, "any").body == b"hello"
        assert ann.file.read_text().startswith(other.url), "the last one is the default"
    finally:
        piko.stop()
        other.close()


def test_standard_input_and_output_lead_to_an_endpoint(office, service):
    """As ssh uses it: ProxyCommand piko forward - %h."""
    office.piko.agent("tcp", office.node, "db-orders", service.addr, "--connect.token", token(key=AGENTS))
    ann = Person(office, "ann", groups=["dba"])
    ann.log_in()

    def run(endpoint, content):
        command = [binary(), "forward", "-", endpoint]
        env = {**os.environ, **ann.env}
        return subprocess.run(command, input=content, capture_output=True, timeout=30, env=env, check=False)

    service.fresh(echo)
    body = os.urandom(3_000_000)
    done = run("db-orders", http1.head_bytes("POST / HTTP/1.0", [("Content-Length", str(len(body)))]) + body)
    assert done.stdout.endswith(body) and done.returncode == 0, done.stderr[-2000:]
    done = run("db-nothing", b"")
    assert done.returncode == 1 and done.stdout == b"" and b"db-nothing" in done.stderr


def test_a_person_without_a_browser_here_pastes_the_code(office):
    ann = Person(office, "ann")
    command = ann.run("login", office.url)
    try:
        url = re.search(r"http://\S+", "".join(iter(command.stdout.readline, "\n")) + command.stdout.readline())[0]
        page = ann.agree(url)
        code = re.search(r"<code>([^<]+)</code>", page.body.decode())[1]
        another = Person(office, "ben").run("login", office.url)
        assert "not valid" in another.communicate(f"{code}\n", timeout=20)[0], "a code is for one program only"
        # The terminal stays open.
        command.stdin.write(f"wrong\n{code}\n")
        command.stdin.flush()
        assert command.wait(20) == 0 and "Logged in as ann@example.com" in command.stdout.read()
    finally:
        command.kill()
    assert ann.file.exists() and command.returncode == 0


def test_a_refusal_names_the_account_the_endpoint_and_whom_to_ask(office, service):
    office.piko.agent("tcp", office.node, "db-orders", service.addr, "--connect.token", token(key=AGENTS))
    ben = Person(office, "ben")
    ben.log_in()
    line = forward(office, ben, "db-orders").wait_line(lambda line: line["msg"] == "endpoint not reached")
    assert line["error"].endswith(
        "ben@example.com cannot open db-orders: ask the operator of localhost for access"), line


def test_a_server_without_logins_says_so(office):
    node = office.piko.server()
    done = subprocess.run([binary(), "login", node.proxy_url], check=False, capture_output=True, text=True,
                          timeout=20, env={**os.environ, "HOME": str(office.piko.directory), "XDG_CONFIG_HOME": ""})
    assert done.returncode == 1 and "this server has no SSO" in done.stderr


@pytest.mark.slow
def test_every_node_checks_the_login_of_a_forward(office, service):
    """The agent is at a node whose rules are stricter."""
    rules = office.piko.directory / "strict.yaml"
    rules.write_text('access: [{endpoints: ["*"], allow: ["group:dba"]}]\n')
    strict = office.piko.server(*office.flags, "--config.path", rules, "--cluster.join", office.node.gossip)
    office.piko.agent("tcp", strict, "web", service.addr, "--connect.token", token(key=AGENTS))
    eventually(lambda: office.node.active == 2)
    ann, ben = Person(office, "ann", groups=["dba"]), Person(office, "ben")
    for person in (ann, ben):
        person.log_in()
    assert fetch(forward(office, ann, "web").addr, "any").body == b"hello"
    port = forward(office, ben, "web")
    knock(port.addr)
    port.wait_line(lambda line: "ben@example.com cannot open web" in line.get("error", ""))


def share(office, person, kind, endpoint, addr, *flags):
    """`piko agent`, without any flag that names the server."""
    command = ["agent", kind, endpoint, addr, *flags]
    return office.piko.start(PikoProcess, f"agent-{endpoint}", command, env=person.env)


@pytest.mark.slow
def test_a_developer_shares_a_link_that_only_ann_can_open(office, service):
    dev, ann, ben = (Person(office, name) for name in ("dev", "ann", "ben"))
    dev.log_in()
    share(office, dev, "http", "dev-app", service.addr, "--allow", "ann@example.com")
    agents = eventually(lambda: json.loads(office.node.ask("/status/agents").body))
    assert (agents[0]["endpoint_id"], agents[0]["name"], agents[0]["key"]) == ("dev-app", "dev@example.com", None)
    pages = {}
    for person in (ann, ben):
        office.provider.person = person.claims
        pages[person] = person.browser.open(f"http://dev-app.{office.domain}/")
    assert pages[ann].body == b"hello"
    assert pages[ben].status == 403 and b"ben@example.com cannot open dev-app" in pages[ben].body
    share(office, dev, "tcp", "dev-db", service.addr, "--allow", "ann@example.com")
    eventually(lambda: office.node.listeners("dev-db"))
    for person in (ann, ben):
        person.log_in()
    assert fetch(forward(office, ann, "dev-db").addr, "any").body == b"hello"
    port = forward(office, ben, "dev-db")
    knock(port.addr)
    port.wait_line(lambda line: line.get("hint") == "ask the owner of this endpoint's agent")


def test_an_agent_that_narrows_gets_questions_of_browsers_only_where_a_rule_says_preflight(office, service):
    dev, rules = Person(office, "dev"), office.piko.directory / "office.yaml"
    dev.log_in()
    share(office, dev, "http", "dev-app", service.addr, "--allow", "ann@example.com")
    eventually(lambda: office.node.listeners("dev-app"))
    question = [("Host", f"dev-app.{office.domain}"), ("Origin", "https://example.com")]
    question.append(("Access-Control-Request-Method", "PUT"))

    def ask(fields):
        with Client(office.node.proxy) as client:
            client.send(http1.head_bytes("OPTIONS / HTTP/1.1", fields))
            return client.response("OPTIONS").status

    def reload(rule):
        rules.write_text(f"access: [{{endpoints: ['*'], allow: {rule}}}]\nserve:{RULES.partition('serve:')[2]}")
        office.node.signal(signal.SIGHUP)

    assert ask(question) == 401
    reload("['*@example.com'], preflight: true")
    eventually(lambda: ask(question) == 200)
    assert ask(question[:2]) == 401, "only real questions"
    reload("[everyone]")
    eventually(lambda: ask(question) == 403, what="a refusal although the rule itself is open")


def test_serve_says_which_names_developers_may_use(office, service):
    dev = Person(office, "dev")
    dev.log_in()
    agent = share(office, dev, "http", "shop", service.addr)
    reason = "dev@example.com cannot serve shop, only dev-*: ask the operator of localhost"
    agent.wait_line(lambda line: line.get("error", "").endswith(reason))
    share(office, dev, "http", "dev-app", service.addr)
    eventually(lambda: office.node.listeners("dev-app"))
    rules = office.piko.directory / "office.yaml"
    rules.write_text(rules.read_text().replace("dev-*", "test-*"))
    office.node.signal(signal.SIGHUP)
    eventually(lambda: not office.node.listeners("dev-app"))


def test_an_agent_picks_a_name_that_the_person_may_serve(office, service):
    dev = Person(office, "dev")
    dev.log_in()
    command = ["agent", "http", service.addr, "--allow", "group:unknown"]
    agent = office.piko.start(PikoProcess, "agent", command, env=dev.env | {"XDG_STATE_HOME": ""})
    line = agent.wait_line(lambda line: line["msg"] == "connected to server")
    assert re.fullmatch(r"dev-[a-z]+-[a-z]+-[0-9]+", line["endpoint_id"])
    line = agent.wait_line(lambda line: line.get("groups") == "unknown")
    assert line["level"] == "warn" and "no rule of the server mentions them" in line["hint"]


def test_an_agent_that_narrows_does_not_serve_where_nobody_checks(office, service):
    """An older server would let everybody in."""
    flags = ["--allow", "ann@example.com", "--connect.token", token(key=AGENTS)]
    with FakeServer() as old:
        agent = office.piko.agent("http", old.url, "web", service.addr, *flags)
        agent.checked = True  # it does not end with 0
        line = agent.wait_line(lambda line: line["msg"] == "server not reached")
        assert "does not check" in line["error"] and "--allow" in line["hint"] and agent.wait() == 1
    agent = office.piko.agent("http", office.node, "open", service.addr, *flags, wait=False)
    agent.wait_line(lambda line: "no access rule asks who opens this endpoint" in line.get("error", ""))


class Session:
    """An open session of psql, to which queries are sent one by one."""

    def __init__(self, addr):
        port = addr.rpartition(":")[2]
        command = ["psql", "-X", "-A", "-t", "-h", "127.0.0.1", "-p", port, "-U", "postgres", "postgres"]
        self.psql = subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.ask("create temp table kept (n int); insert into kept values (42)")

    def ask(self, query):
        """The last line of the answer."""
        self.psql.stdin.write(f"{query};\n\\echo end\n")
        self.psql.stdin.flush()
        lines = []
        for line in self.psql.stdout:
            if line == "end\n":
                return lines[-1].strip() if lines else ""
            lines.append(line)
        raise AssertionError(f"the session ended: {lines}")


@pytest.fixture
def postgres(tmp_path):
    postgres = Postgres(tmp_path)
    yield postgres
    postgres.kill()


@pytest.mark.slow
def test_psql_sessions_survive_the_renewal_of_the_login(office, postgres):
    office.piko.agent("tcp", office.node, "db-orders", postgres.addr, "--connect.token", token(key=AGENTS))
    ann = Person(office, "ann", groups=["dba"])
    ann.log_in()
    port = forward(office, ann, "db-orders")
    session = Session(port.addr)
    ann.browser.send(f"{office.url}/_piko/logout", "POST", [("Origin", office.url)], b"")
    line = port.wait_line(lambda line: line["msg"] == "connection interrupted")
    assert "login required" in line["error"] and "piko login" in line["hint"]
    ann.browser.cookies.clear()
    ann.log_in()
    assert session.ask("select n from kept") == "42"
    session.psql.kill()


@pytest.mark.long
@pytest.mark.timeout(180)
def test_psql_sessions_survive_the_end_of_a_login_that_was_renewed_before(tmp_path, loops, postgres):
    """The first login ends 40 s later. The second one has begun by then."""
    clock, piko = Clock(tmp_path), Piko(tmp_path, loops)
    early = 40 - 12 * 3600
    clock.set(early)
    office = None
    try:
        office = Office(piko, RULES, "--upstream.auth.hmac-secret-key", AGENTS, env=clock.env)
        office.piko.agent("tcp", office.node, "db-orders", postgres.addr, "--connect.token", token(key=AGENTS))
        ann = Person(office, "ann", groups=["dba"])
        office.provider.skew = early
        ann.log_in()
        clock.set(0)
        office.provider.skew = 0
        port = forward(office, ann, "db-orders")
        session = Session(port.addr)
        assert "for the next 12 hours" in ann.log_in()
        office.node.wait_line(lambda line: line["msg"] == "client token expired", 60)
        assert session.ask("select n from kept") == "42"
        session.psql.kill()
        assert "connection interrupted" not in port.log, "nobody noticed"
    finally:
        piko.stop()
        if office:
            office.close()
