# SPDX-License-Identifier: MIT
# `admin.allow`: people operate the server with the login that they have for everything else, on the command line and on
# the dashboard. test_pages.py drives the dashboard itself.

import json
import re
import signal

import pytest
from harness.people import Office, Person
from harness.piko import Piko
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer.client import Client, fetch

pytestmark = pytest.mark.tokenless("people log in")
RULES = """
access: [{endpoints: ["*"], allow: ["*@example.com"]}]
admin: {allow: [ann@example.com, "group:operators"]}
"""


@pytest.fixture
def office(tmp_path, loops):
    piko = Piko(tmp_path, loops)
    office = Office(piko, RULES)
    yield office
    piko.stop()
    office.close()


def order(node, *fields, method="PUT", name="laptop"):
    answer = fetch(node.admin, "admin", f"/revoked/{name}", method, fields)
    return answer.status, json.loads(answer.body).get("error")


def test_an_operator_locks_a_device_out_with_a_login(office):
    def run(person, *words):
        return person.run("server", *words, "--server.url", office.node.admin_url).communicate(timeout=20)[0]

    ann, ben, eve = Person(office, "ann"), Person(office, "ben"), Person(office, "eve", groups=["operators"])
    refusal = run(ann, "revoke", "laptop")
    assert "missing authorization" in refusal and "run 'piko login" in refusal and "token" not in refusal
    for person in (ann, ben, eve):
        person.log_in()
    assert run(ann, "revoke", "laptop").startswith("laptop is revoked.")
    assert "ann@example.com" in run(eve, "revoke").splitlines()[1]
    assert run(eve, "revoke", "laptop", "--undo").startswith("laptop is restored.")
    assert "is ready" in run(ann, "status")
    assert "admin.allow does not name ben@example.com" in run(ben, "revoke", "laptop")
    line = office.node.wait_line(lambda line: line["msg"] == "refused" and "ben@" in line["error"])
    assert line["subsystem"] == "audit"
    login = eve.bearer
    assert run(ann, "revoke", "eve@example.com").startswith("eve@example.com is revoked.")
    assert order(office.node, login) == (401, "locked out")
    login = ann.bearer
    ann.run("logout").communicate(timeout=20)
    assert order(office.node, login) == (401, "the login has ended: log in again")


def test_the_port_is_closed_to_everybody_else(office):
    node = office.node
    assert order(node) == (401, "missing authorization") and node.ask("/status/overview").status == 401
    assert order(node, bearer(token(), "Authorization")) == (401, "invalid token"), "there is no key for tokens"
    assert order(node, bearer("login_x", "Authorization")) == (401, "the login has ended: log in again")
    assert node.ask("/").status == node.ask("/health").status == 200


def test_the_dashboard_gets_a_login_with_a_code(office):
    ann, node = Person(office, "ann"), office.node
    offer = json.loads(node.ask("/login").body)
    assert offer["url"].startswith(f"{office.url}/_piko/login/program?")
    back = ann.agree(f"{offer['url']}&port=8002&host=localhost", to=b"open the dashboard").get("location").decode()
    assert back.startswith("http://localhost:8002/?code=")
    page = ann.agree(f"{offer['url']}&host=example.com", to=b"open the dashboard")
    shown = re.search(r"<code>([^<]+)</code>", page.body.decode())[1]
    for code in (back.partition("code=")[2], shown):
        assert node.ask("/login", [bearer(f"wrong.{code}", "Authorization")]).status == 401
        proof = [bearer(f"{offer['verifier']}.{code}", "Authorization")]
        login = bearer(json.loads(node.ask("/login", proof).body)["login"], "Authorization")
        assert node.ask("/login", proof).status == 401, "a code counts once"
        assert json.loads(node.ask("/status/overview", [login]).body)["orders"] is not None
        assert order(node, login) == order(node, login, method="DELETE") == (200, None)


def test_a_reload_ends_the_rights_of_an_operator_also_on_an_open_connection(office):
    ann = Person(office, "ann")
    ann.log_in()
    with Client(office.node.admin) as client:
        def status():
            return client.request("admin", "/revoked", headers=[ann.bearer]).response().status

        assert status() == 200
        rules = office.piko.directory / "office.yaml"
        rules.write_text(rules.read_text().replace("ann@", "eve@"))
        office.node.signal(signal.SIGHUP)
        eventually(lambda: status() == 401)


def test_a_reload_that_names_the_first_operator_closes_the_port(office):
    rules = office.piko.directory / "office.yaml"
    rules.write_text(RULES.partition("admin:")[0])
    node = office.piko.server(*office.flags)
    assert node.ask("/status/overview").status == 200
    rules.write_text(RULES)
    node.signal(signal.SIGHUP)
    eventually(lambda: node.ask("/status/overview").status == 401)


@pytest.mark.insecure
def test_a_reload_adds_no_rules_for_people_where_nobody_can_log_in(office):
    rules = office.piko.directory / "open.yaml"
    rules.write_text("{}")
    node = office.piko.server("--config.path", rules)
    login = "login: {issuer: 'https://id.example.com', client_id: a, client_secret: b}\n"
    rules.write_text(RULES.partition("admin:")[0] + login + "proxy: {public_url: 'https://*.piko.test'}\n")
    node.signal(signal.SIGHUP)
    line = node.wait_line(lambda line: line["msg"] == "configuration not changed")
    assert "login.issuer" in line["error"] and fetch(node.proxy, "web").status == 502


def test_without_the_key_a_login_opens_nothing(office):
    ann = Person(office, "ann")
    ann.log_in()
    rules = office.piko.directory / "office.yaml"
    rules.write_text(RULES.partition("admin:")[0])
    node = office.piko.server(*office.flags, "--admin.auth.hmac-secret-key", SECRET)
    assert order(node, ann.bearer) == (401, "token required: admin.allow is not set")
    assert order(node, bearer(token(), "Authorization"))[0] == 200 and node.ask("/login").status == 404
