# SPDX-License-Identifier: MIT
# An operator's change that no node stores is never confirmed.

import json
import shutil

import pytest
from harness.fleet import OPERATOR, Server
from harness.process import PikoProcess
from harness.tenants import Backend, scoped
from harness.tokens import token
from harness.usage import eventually
from support.pages import Page

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]

IN_EFFECT = "the change is in effect, but no node stores it"
REFUSED = "no node would store this change"


def run(server: Server, *words: str) -> PikoProcess:
    return server.piko.run("server", *words, "--server.url", server.node.admin_url, "--server.token", scoped("all"))


def revoked(server: Server) -> list[str]:
    return [row["name"] for row in server.page("/revoked")]


def break_disk(server: Server) -> None:
    """Files stand where the directories of the entries belong."""
    for kind in ("revoked", "tenants"):
        shutil.rmtree(server.state / kind, ignore_errors=True)
        (server.state / kind).touch()


def test_without_state_dir_a_revocation_takes_effect_and_fails_and_can_be_undone(piko):
    server = Server(piko, "one", has_state=False)

    done = run(server, "revoke", "ann")
    assert done.child.returncode == 1 and done.out.startswith("ann is revoked.")
    assert done.log == f"piko: {IN_EFFECT}: set state_dir. To allow it: --insecure on the server\n"

    done = run(server, "revoke", "bob", "-o", "json")
    assert (done.child.returncode, json.loads(done.out)["kept"]) == (1, False)
    assert server.order("PUT", "/revoked/eve")[0] == 507
    assert revoked(server) == ["ann", "bob", "eve"]

    assert "lost" not in server.command("revoke", "ann", "--undo").out
    assert revoked(server) == ["bob", "eve"]


def test_without_state_dir_no_tenant_is_added_and_no_names_are_swapped(piko):
    server = Server(piko, "one", has_state=False)

    for words in (("tenant", "add", "acme"), ("revoke", "one", "--swap", "two")):
        done = run(server, *words)
        assert (done.child.returncode, done.out) == (1, "") and f"{REFUSED}: set state_dir" in done.log
    assert Backend(server.node).states() == {}


def test_insecure_permits_changes_that_no_node_stores(piko):
    server = Server(piko, "one", has_state=False, insecure=True)

    server.command("revoke", "ann")
    assert "a restart of all nodes forgets this: set state_dir" in run(server, "tenant", "add", "acme").log
    assert (revoked(server), list(Backend(server.node).states())) == (["ann"], ["acme"])
    Backend(server.node).remove("acme")


def test_one_node_that_stores_the_table_is_enough_while_it_runs(piko):
    storing = Server(piko, "storing")
    other = Server(piko, "other", storing, has_state=False)

    assert "lost" not in other.command("revoke", "ann").out
    for tenant in ("acme", "globex"):
        Backend(other.node).add(tenant)
    storing.node.stop()

    assert other.order("PUT", "/revoked/bob")[0] == 507
    assert other.order("DELETE", "/tenants/globex")[0] == 507
    assert list(Backend(other.node).states()) == ["acme"]
    eventually(lambda: len(other.active) == 1)
    assert other.order("PUT", "/tenants/initech")[0] == 409

    other.node.stop()
    storing.start()
    assert (revoked(storing), list(Backend(storing.node).states())) == (["ann"], ["acme", "globex"])


def test_a_disk_that_fails_stores_nothing_for_its_node_or_a_peer(piko):
    storing = Server(piko, "storing")
    other = Server(piko, "other", storing, has_state=False)
    storing.command("revoke", "ann")
    break_disk(storing)

    status, answer = storing.order("PUT", "/tenants/acme")
    assert (status, list(answer)) == (507, ["error"])
    assert storing.order("PUT", "/tenants/globex")[0] == 409
    assert IN_EFFECT in run(storing, "revoke", "ann", "--undo").log
    eventually(lambda: other.order("PUT", "/revoked/bob")[0] == 507)


def test_the_dashboard_shows_that_a_revocation_is_in_effect_but_not_stored(piko, browser):
    server = Server(piko, "one", has_state=False)
    dashboard = Page(browser)
    browser.get(f"{server.node.admin_url}/#/revocations")
    dashboard.find("#token").send_keys(token({}, OPERATOR) + "\n")

    dashboard.find("#name").send_keys("ann\n")
    dashboard.find("dialog button", "Revoke").click()

    dashboard.shows("ann is revoked, but no node stores that.")
    assert revoked(server) == ["ann"]
