# SPDX-License-Identifier: MIT
# The dashboard in Chromium, on three nodes. PIKO_SCREENSHOTS names a folder that gets a picture of each view.

import contextlib
import importlib.metadata
import shlex

import pytest
from harness.fleet import OLD, OPERATOR, WRONG, signed_with
from harness.tenants import of_tenant
from harness.tokens import token
from harness.usage import eventually
from peer.websocket import Refused
from support.vendor import Vendor

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
    pytest.mark.timeout(180),
]
EVIL = "<img src=x onerror=alert(1)>'$(id)\""


@pytest.fixture
def agents():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.mark.slow
def test_an_endpoint_shows_its_standby(piko, browser, agents):
    page = Vendor(piko, browser, agents)
    page.connect(token({"sub": "main-site"}, OLD), "shop")
    page.connect(token({"sub": "second-site"}, OLD), "shop", fields=[("x-piko-standby", "1")])
    page.log_in("all")
    page.visit("endpoints")
    page.row("shop", "1 standby tunnel", "Online")
    page.visit("endpoints/shop")
    page.find(".facts", "Standby\nsecond-site 127.0.0.1")


@pytest.mark.slow
def test_the_views_show_what_is_wrong_and_for_whom(piko, browser, agents):
    page = Vendor(piko, browser, agents)
    page.log_in("all")
    page.shows("piko agent http my-app 3000")
    page.find("summary", "No agent is connected.")
    assert "Tenants" not in page.text
    page.picture("empty")
    initech = page.populate()
    page.find(".totals", "Endpoints\n5")
    page.picture("healthy")

    initech.close()
    page.fail_requests()
    page.find("summary", "to globex-api failed")
    page.find(".totals", "Degraded")
    page.find(".legend", "11 errors")
    # The node that is killed has seen initech leave, and must have gossiped the cause.
    eventually(lambda: "closed unexpectedly" in str(page.servers[0].page("/status/endpoints")))
    page.servers[2].node.kill()
    page.servers[2].node.checked = True
    page.row("Unreachable")
    page.picture("overview")
    assert browser.execute_script("return document.documentElement.scrollHeight <= innerHeight")
    fit = "return [...document.querySelectorAll('nav, .panels > section')].every((one) => one.scrollWidth <= one.clientWidth)"
    assert browser.execute_script(fit)

    page.visit("tenants")
    for texts in (("globex", "Degraded", "0.2.0 outdated"), ("hooli", "Never connected"), ("initech", "Offline")):
        page.row(*texts)
    page.row("acme", "of 20", "of 500")
    page.picture("tenants")
    page.visit("agents?state=degraded")
    page.row("globex", "Degraded", "HTTP")
    page.visit("agents?state=offline")
    page.row("initech", "Offline", "closed unexpectedly")
    page.visit("endpoints?access=public")
    page.row("globex-api", "Public", "Degraded")
    assert "acme-db" not in page.text
    page.visit("tenants/globex")
    page.find("summary", "to globex-api failed")
    page.find(".command", "curl -H 'x-piko-endpoint: globex-api'")
    page.find(".legend", "11 requests")
    page.picture("tenant")


@pytest.mark.slow
def test_a_dead_node_stays_listed_until_it_returns(piko, browser, agents):
    def restart(dead):
        node = piko.start(type(dead), "server", dead.command[1:])
        node.proxy, node.upstream, node.admin, node.gossip, node.scheme = dead.proxy, dead.upstream, dead.admin, dead.gossip, dead.scheme
        page.find("small", "3 nodes, version")
        eventually(lambda: "Unreachable" not in page.text and "of 3" not in page.text, 20, "the node is back")
        return node

    def kill(node):
        node.kill()
        node.checked = True
        page.row("Unreachable")
        page.shows("2 of 3 nodes")
        return node

    page = Vendor(piko, browser, agents)
    page.log_in("read")
    dead = kill(restart(kill(page.servers[2].node)))
    eventually(lambda: len(page.servers[0].page("/status/cluster/nodes")) == 2, 100, "gossip has forgotten the node")
    browser.refresh()
    page.row("Unreachable")
    restart(dead)


def test_only_operators_who_may_revoke_see_rules_and_suspend(piko, browser, agents):
    page = Vendor(piko, browser, agents, tenants=[{"id": "filed", "endpoints": ["filed-*"], **signed_with(WRONG)}])
    page.populate()
    agent = page.connect(token({"sub": "box"}, WRONG), "filed-app", fields=[("x-piko-tenant-id", "filed")])
    page.log_in("read")
    page.visit("endpoints/acme-db")
    page.shows("Only operators who may revoke")
    assert "10.8.0.0" not in page.text
    page.visit("tenants/filed")
    page.row("filed-app", "Token")
    assert "Suspend" not in page.text

    page.log_in("all")
    page.find("#search").send_keys("acme-db\n")
    page.row("10.8.0.0/16")
    page.find(".command", "piko forward tcp 5000 acme-db")
    page.picture("endpoint")
    page.visit("tenants/filed")
    page.press("Suspend")
    page.find("dialog button", "Suspend").click()
    page.shows("filed is suspended.")
    agent.session.wait_over(30)
    page.press("Close")
    eventually(lambda: page.servers[0].page("/status/overview")["revoked_endpoints"] == 1)
    with pytest.raises(Refused):
        page.connect(token({"sub": "box"}, WRONG), "filed-app", fields=[("x-piko-tenant-id", "filed")])
    page.row("Access to filed-app from 127.0.0.1", "was refused")
    page.press("Restore")
    page.find("dialog button", "Restore").click()
    page.shows("filed is restored.")
    page.find(".head button", "Suspend")
    assert "create a token" not in page.text, "its agent still has one"
    page.connect(token({"sub": "box"}, WRONG), "filed-app", fields=[("x-piko-tenant-id", "filed")])


@pytest.mark.slow
def test_the_keyboard_reaches_an_agent_after_a_tenants_token_was_refused(piko, browser, agents):
    from selenium.webdriver import ActionChains, Keys

    def press(*keys):
        ActionChains(browser).send_keys(*keys).perform()

    def tab_to(text):
        eventually(lambda: press(Keys.TAB) or browser.switch_to.active_element.text.startswith(text), what=text)

    page = Vendor(piko, browser, agents)
    page.populate()
    browser.get(f"{page.node.admin_url}/")
    page.find("#token").send_keys(of_tenant("acme", OPERATOR) + "\n")
    page.shows("The token is not accepted")
    assert "globex" not in page.text
    page.log_in("read")

    press("/", "acme", Keys.ENTER)
    page.find(".head h2", "Acme, Inc.")
    page.row("74fe32", "acme-api")
    tab_to("acme 74fe32")
    press(Keys.ENTER)
    page.find(".head h2", "acme 74fe32")
    page.row("acme-api", "Token")
    assert "acme-shop" not in page.text and "Revoke" not in page.text


@pytest.mark.slow
def test_hostile_names_stay_text(piko, browser, agents):
    page = Vendor(piko, browser, agents)
    page.backend.add("acme", display_name=EVIL)
    page.connect(token({"sub": EVIL}, OLD), EVIL, "tcp")
    page.log_in("all")
    for view in ("tenants", "agents", "endpoints"):
        page.visit(view)
        page.find("h2", view.capitalize())
        page.row(EVIL)
        page.find("td a").click()
        page.find(".head h2", EVIL)
        assert not browser.find_elements(page.css, "main img")
    assert shlex.split(page.find(".command code").text)[:5] == ["piko", "forward", "tcp", "5000", EVIL]


@pytest.mark.slow
def test_all_views_are_accessible_in_light_and_dark_and_on_a_phone(piko, browser, agents):
    axe = importlib.metadata.distribution("axe-playwright-python").locate_file("axe_playwright_python/axe.min.js").read_text()
    page = Vendor(piko, browser, agents)
    page.populate().close()
    page.fail_requests()
    page.log_in("all")
    page.find("summary", "globex-api").click()
    browser.execute_script(axe)
    agent = page.servers[0].page("/status/fleet")["agents"][0]["id"]
    views = ["", "tenants", "agents", "endpoints", "sessions", "problems", "certificates", "revocations", "search?search=acme",
             "tenants/acme", "tenants/hooli", f"agents/{agent}", "endpoints/acme-db"]
    run = """axe.run({resultTypes: ['violations']}).then(({violations}) => arguments[0](violations.filter(
        ({impact}) => ['serious', 'critical'].includes(impact)).map(({id, nodes}) => `${id} ${nodes[0].html}`)))"""
    faults = []
    for scheme, width in (("light", 1200), ("dark", 360)):
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
        browser.execute_cdp_cmd(
            "Emulation.setDeviceMetricsOverride", {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False})
        for number, view in enumerate(views):
            if number or scheme == "dark":
                browser.execute_script("document.getElementById('view').ariaBusy = true")
            page.visit(view)
            page.find("#view[aria-busy=false]")
            page.picture(f"{scheme}-{number}")
            faults += [(scheme, view, fault) for fault in browser.execute_async_script(run)]
            if browser.execute_script("return document.documentElement.scrollWidth > innerWidth"):
                faults.append((scheme, view, "too wide"))
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})
    assert not faults


@pytest.mark.slow
def test_a_tenants_page_lists_its_tokens_and_revokes_one(piko, browser, agents):
    page = Vendor(piko, browser, agents)
    page.populate()
    [row] = eventually(lambda: page.backend.ask("GET", "/tenants/globex")[1]["tokens"])
    page.log_in("all")
    page.visit(f"agents/{row['agents'][0]['id']}")
    page.find("button", "Suspend tenant")

    page.log_in("tenants")
    page.visit("tenants/globex")
    page.row(row["token_id"], "Valid", "127.0.0.1", row["agents"][0]["id"][:6])
    page.picture("tokens")
    page.find("td button", "Revoke").click()
    page.find("dialog button", "Revoke").click()
    page.row(row["token_id"], "Revoked")
