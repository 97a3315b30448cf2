# SPDX-License-Identifier: MIT
# People log in with Chromium, and come back to what they wanted. test_access.py has the rules of `access`.

import pathlib
import time

import pytest
from harness.people import Office
from harness.usage import eventually
from support.pages import Page

pytestmark = [pytest.mark.timeout(180), pytest.mark.tokenless("people have none")]
RULES = """
access:
  - {endpoints: ["app/hooks"], allow: [everyone]}
  - {endpoints: ["app/data"], allow: ["*@example.com", token]}
  - {endpoints: ["*"], allow: ["*@example.com"]}
"""


def page(conn, head):
    """Shows what the browser has asked for. /file is saved, and /form has a form."""
    body = conn.read_body(head).body
    if head.target == b"/file":
        return conn.reply(200, b"content", [("Content-Disposition", "attachment; filename=report.txt")])
    script = b"<script>document.write(location.hash)</script><a id=file href=/file download>Save</a>"
    form = b"<form method=post><textarea name=text></textarea><button>Send</button></form>"
    text = b"%s %d bytes, %s " % (head.method, len(head.target), body)
    conn.reply(200, text + script + form, [("Content-Type", "text/html")])


@pytest.fixture
def office(piko, service, browser):
    """A server whose provider shows a form, an agent for `app`, and somebody with a browser."""
    office = Office(piko, RULES)
    try:
        office.provider.has_form = True
        service.fresh(page)
        piko.agent("http", office.node, "app", service.addr)
        office.page = Page(browser)
        office.app = f"http://app.{office.domain}"
        yield office
    finally:
        office.close()


def log_in(office):
    office.page.press("Log in here")


def test_people_come_back_to_a_long_link_with_its_fragment_also_after_a_logout(office):
    browser, link = office.page.browser, f"{office.app}/d?q={'x' * 8000}#panel"
    browser.get(link)
    log_in(office)
    office.page.shows("GET 8005 bytes")
    assert browser.current_url == link and "#panel" in office.page.text
    assert len(office.provider.asked["state"]) < 1000 and "prompt" not in office.provider.asked
    browser.get(office.url)
    office.page.press("Log out")
    office.page.shows("You have logged out.")
    office.provider.person["auth_time"] = time.time() + 60
    browser.get(link)
    log_in(office)
    office.page.shows("GET 8005 bytes")
    assert browser.current_url == link
    assert office.provider.asked["prompt"] == "login", "the provider asks who it is"


@pytest.mark.parametrize(
    "address", ["//evil.example/", "/\\evil.example/", "javascript:document.title='evil'", "https://evil.example/"])
def test_a_login_never_leads_to_another_host(office, address):
    """A page of the endpoint has changed the address that the tab remembers."""
    browser = office.page.browser
    browser.get(f"{office.app}/a")
    office.page.find("button", "Log in here")
    back = browser.current_url
    browser.get(f"{office.app}/hooks")
    browser.execute_script("sessionStorage.setItem('piko', arguments[0])", address)
    browser.get(back)
    log_in(office)
    office.page.shows("GET 2 bytes")
    assert browser.current_url == f"{office.app}/a" and browser.title != "evil"


def test_a_link_that_saves_a_file_leads_to_the_login_and_then_to_the_file(office, tmp_path):
    browser = office.page.browser
    browser.get(f"{office.app}/a")
    log_in(office)
    office.page.shows("GET 2 bytes")
    browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
    office.page.find("#file").click()
    log_in(office)
    saved = pathlib.Path(tmp_path / "downloads/report.txt")
    eventually(lambda: saved.exists() and saved.read_text() == "content", 20)
    office.page.shows("You have logged in.")


def test_a_button_copies_the_code_for_the_terminal(office):
    browser = office.page.browser
    browser.get(f"{office.url}/_piko/login/program?challenge={'c' * 43}")
    log_in(office)
    office.page.press("Yes, log in")
    copy = office.page.find("button", "Copy")  # waits for the next page
    browser.execute_script("navigator.clipboard.writeText = async (text) => { document.body.dataset.copied = text }")
    copy.click()
    office.page.find("button", "Copied")
    assert browser.execute_script("return document.body.dataset.copied") == office.page.find("code").text


def test_a_form_that_is_sent_after_the_login_has_ended_is_not_lost(office):
    browser = office.page.browser
    browser.get(f"{office.app}/form")
    log_in(office)
    office.page.find("textarea").send_keys("long work")
    browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
    office.page.press("Send")
    office.page.shows("Your login has expired, and nothing was sent")
    form = browser.current_window_handle
    office.page.find("a").click()
    eventually(lambda: len(browser.window_handles) == 2)
    browser.switch_to.window(next(one for one in browser.window_handles if one != form))
    log_in(office)
    office.page.shows("GET 1 bytes")
    browser.switch_to.window(form)
    browser.back()
    office.page.press("Send")
    office.page.shows("POST 5 bytes, text=long+work")


def test_a_page_whose_login_has_ended_opens_no_password_dialog(office):
    """Programs with a token are asked for a password there."""
    browser = office.page.browser
    browser.get(f"{office.app}/a")
    log_in(office)
    office.page.shows("GET 2 bytes")
    browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
    ask = "fetch('/data').then((answer) => arguments[0](answer.status + ' ' + answer.headers.get('www-authenticate')))"
    answer = browser.execute_async_script(ask)
    assert answer.startswith("401 ") and "Basic" not in answer


def test_a_form_of_another_site_reaches_an_open_part(office):
    """As a login of the service itself, or a payment, comes back."""
    form = f"<form method=post action={office.app}/hooks><input name=text value=paid><button>Back</button></form>"
    office.page.browser.get(f"data:text/html,{form}")
    office.page.press("Back")
    office.page.shows("POST 6 bytes, text=paid")
