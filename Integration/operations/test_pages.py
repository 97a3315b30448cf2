# SPDX-License-Identifier: MIT
# The inspector and the dashboard in a real browser. test_inspector.py and test_dashboard.py check what they get.

import base64
import contextlib
import gzip
import hmac
import http.client
import json
import shlex
import socket
import subprocess
import threading
import time
import urllib.parse

import pytest
from harness.durations import timed
from harness.people import Office
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.agent import FakeAgent
from peer.client import Client, fetch
from peer.http2 import HTTP2Service
from peer.service import Service, echo, reply
from peer.wire import connect
from support.dashboard import overview
from support.inspector import Inspector
from support.pages import Page
from support.revoke import GUARDS, OPERATOR, connected

pytestmark = pytest.mark.timeout(180)
EVIL = "<script>document.title='evil'</script><img src=x onerror=\"document.title='evil'\">"


def inspect(piko, browser, addr, *flags, **options):
    """Starts an agent, and opens its inspector in the browser."""
    node = piko.server()
    address = f"127.0.0.1:{free_port()}"
    flags = ["--inspect.enabled", "--inspect.bind-addr", address, *flags]
    agent = piko.agent("http", node, "web", addr, *flags, **options)
    inspector = Inspector(agent)
    browser.get(f"http://{inspector.host}/#{inspector.secret}")
    page = Page(browser)
    # The first poll lists the endpoints. The page highlights only the requests that arrive later.
    eventually(lambda: browser.find_element(page.css, "#endpoints").get_attribute("title"), what="the first poll")
    page.node, page.agent, page.flags, page.inspector = node, agent, flags, inspector
    return page


@pytest.fixture
def inspected(piko, service, browser):
    page = inspect(piko, browser, service.addr)
    yield page
    # Chromium complains about the network of its own start page, too.
    own = ("favicon", "chrome://")
    problems = [line for line in browser.get_log("browser") if not any(word in line["message"] for word in own)]
    assert not problems and browser.title == "piko inspector"


def test_a_webhook_is_found_edited_and_sent_again(inspected, service):
    inspected.shows("Waiting for the first request.")
    service.fresh(reply(500, b'{"error":"no"}', [("Content-Type", "application/json")]))
    fetch(inspected.node.proxy, "web", "/")
    fetch(inspected.node.proxy, "web", "/webhook", "POST", [("Content-Type", "application/json")], b'{"event":"paid"}')
    eventually(lambda: len(inspected.rows()) == 2)
    inspected.find("#search").send_keys("hook")
    eventually(lambda: len(inspected.rows()) == 1 and "POST" in inspected.rows()[0])
    inspected.find("#list tbody tr", "/webhook").click()
    inspected.shows('"event": "paid"')
    inspected.shows("500")
    service.fresh(reply(200, b"thank you"))
    inspected.press("Edit and send")
    body = [box for box in inspected.browser.find_elements(inspected.css, "textarea")][-1]
    body.clear()
    body.send_keys('{"event":"refunded"}')
    inspected.press("Send")
    assert service.request().body == b'{"event":"refunded"}'
    inspected.shows("thank you")
    inspected.press("Replay")
    assert service.request().body == b'{"event":"refunded"}'
    eventually(lambda: len(inspected.rows()) == 3)


def test_one_search_looks_into_paths_headers_and_bodies(inspected, service):
    from selenium.webdriver import Keys

    service.fresh(echo)
    for number in (4710, 4711, 4712):
        body = json.dumps({"order": number, "signature": "a4711b"}).encode()
        fetch(inspected.node.proxy, "web", "/webhook", "POST", [("X-Event", f"paid-{number}")], body)
    service.fresh(reply(404, b"no"))
    fetch(inspected.node.proxy, "web", "/missing", "DELETE")
    eventually(lambda: len(inspected.rows()) == 4)
    box = inspected.find("#search")
    for text, count in [("PAID-4710", 1), ("webhook", 3), ("webhook 4712", 1), ("4xx", 1), (">1min", 0), ("a4711b", 3)]:
        box.clear()
        box.send_keys(text)
        eventually(lambda count=count: len(inspected.rows()) == count, what=text)
    box.clear()
    box.send_keys("4711", Keys.ENTER)
    inspected.find("#exchange pre", '"order": 4711')
    assert len(inspected.rows()) == 1


def test_order_4711_is_found_and_sent_again(inspected, service):
    """Typing 4711 and Enter opens it, and one click shows the old and the new response."""
    from selenium.webdriver import Keys

    service.fresh(reply(500, b'{"state":"no"}'))
    with Client(inspected.node.proxy) as client:
        for number in range(4620, 4800):
            body = json.dumps({"id": f"evt_a4711{number}", "order": number}).encode()
            client.request("web", "/webhook", "POST", body=body).response()
    inspected.find("#search").send_keys("4711", Keys.ENTER)
    inspected.find("#exchange pre", '"order": 4711')
    marked = "return [...CSS.highlights.get('found') ?? []].map(String)"
    eventually(lambda: inspected.browser.execute_script(marked), what="the number is marked")
    service.fresh(reply(200, b'{"state":"yes"}'))
    inspected.press("Replay")
    assert inspected.find(".compare .old.changed mark").text == "no"
    assert inspected.find(".compare .changed:not(.old) mark").text == "yes"


def test_old_and_new_response_stand_side_by_side(inspected, service):
    service.fresh(reply(500, b'{"error":"no","order":1}', [("Content-Type", "application/json")]))
    fetch(inspected.node.proxy, "web", "/webhook", "POST", body=b"x")
    inspected.find("#list tbody tr", "/webhook")
    service.fresh(reply(200, b'{"stored":"yes","order":1}', [("Content-Type", "application/json")]))
    inspected.press("Replay")
    inspected.shows("replay of")
    old, new = inspected.find(".compare .old.changed").text, inspected.find(".compare .changed:not(.old)").text
    assert '"error": "no"' in old and '"stored": "yes"' in new
    inspected.shows("The same as before.")


def test_an_open_page_goes_on_when_its_agent_starts_again(piko, service, browser, tmp_path):
    state = {"XDG_STATE_HOME": str(tmp_path)}
    page = inspect(piko, browser, service.addr, env=state)
    service.fresh(reply(200, b"first answer"))
    fetch(page.node.proxy, "web", "/before")
    page.shows("first answer")
    page.agent.stop()
    page.shows("The agent does not respond.")
    piko.agent("http", page.node, "web", service.addr, *page.flags, env=state)
    service.fresh(reply(200, b"second answer"))
    fetch(page.node.proxy, "web", "/after")
    page.find("#list tbody tr", "/after").click()
    page.shows("second answer")
    page.find("#list tbody tr", "/before").click()
    page.shows("first answer")
    page.shows("The agent was restarted")


def copy(one, other):
    with contextlib.suppress(OSError):
        while data := one.recv(65536):
            other.sendall(data)
        other.shutdown(socket.SHUT_WR)


def test_a_page_works_through_another_port_and_tells_the_next_program_there_nothing(piko, service, browser):
    """SSH and Docker show the inspector under a port of their own."""

    def relay(conn):
        with connect(page.inspector.host) as far:
            threading.Thread(target=copy, args=(far, conn.sock), daemon=True).start()
            copy(conn.sock, far)

    page = inspect(piko, browser, service.addr)
    with Service(relay, raw=True) as other:
        browser.get(f"http://localhost:{other.port}/#{page.inspector.secret}")
        fetch(page.node.proxy, "web", "/through")
        page.find("#exchange h2", "/through")
        other.raw = False
        other.fresh(reply(200, b"<!doctype html>", [("Content-Type", "text/html"), ("Connection", "close")]))
        other.drop()
        page.shows("Another program or agent has this port now.")
        heard = b"".join(other.requests.get().head.raw for _ in range(other.requests.qsize()))
        assert b"/hello?nonce=" in heard and page.inspector.secret.encode() not in heard
        other.raw = True
        other.fresh(relay)
        fetch(page.node.proxy, "web", "/back")
        page.find("#list tbody tr", "/back")


def test_failures_look_like_failures(inspected, service):
    service.fresh(lambda conn, head: (conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"), conn.close()))
    with Client(inspected.node.proxy) as client:
        client.request("web", "/half").head()
        inspected.find("#list tbody tr .bad", "broken")
    inspected.shows("then the response was truncated")
    service.fresh(reply(200, b'{"a": 1,\n "b": [2,]}', [("Content-Type", "application/json")]))
    fetch(inspected.node.proxy, "web", "/invalid")
    inspected.find("#list tbody tr", "/invalid").click()
    inspected.shows("Invalid JSON at line 2, column 10")
    service.fresh(lambda conn, head: conn.read_to_end())
    with Client(inspected.node.proxy) as client:
        client.request("web", "/waits")
        inspected.find("#list tbody tr", "/waits").click()
        inspected.shows("No response yet")
    inspected.find("#list tbody tr .odd", "left")
    inspected.shows("The client disconnected before the response")


def test_a_time_has_its_date_where_it_is_not_today(inspected):
    inspected.browser.set_script_timeout(20)
    script = "const done = arguments[0]; import('./text.js').then(({clock}) => done([clock(Date.now()), clock(0)]))"
    today, first = inspected.browser.execute_async_script(script)
    assert " " not in today and first.endswith("Jan 00:00:00")


@pytest.mark.plain("curl has no certificate")
@pytest.mark.tokenless("the copied command has none")
def test_a_copied_command_sends_the_same_request(inspected, service):
    service.fresh(reply())
    body = b"it's 100 % \"text\" $HOME `id` !\n\\n\xc3\xa9"
    for path, content in (("/a?b={c}&d='e'", body), ("/../bytes", b"\0\xff\r\n")):
        fetch(inspected.node.proxy, "web", path, "PUT", [("X-Odd", "a 'b' $c")], content)
        original = service.request()
        inspected.find("#list tbody tr", path[:3]).click()
        script = "navigator.clipboard.writeText = async (text) => { document.body.dataset.copied = text }"
        inspected.browser.execute_script(script)
        inspected.press("Copy as curl")
        command = eventually(lambda: inspected.browser.execute_script("return document.body.dataset.copied"))
        inspected.browser.execute_script("delete document.body.dataset.copied")
        there = ["--silent", "--show-error", "--output", "/dev/null", "--connect-to", f"::{inspected.node.proxy}"]
        subprocess.run(["bash", "-c", command.replace("curl ", f"curl {shlex.join(there)} ", 1)], check=True, timeout=20)
        again = service.request()
        for message in (original, again):
            assert (message.head.method, message.head.target, message.body) == (b"PUT", path.encode(), content)
        assert again.get("x-odd") == original.get("x-odd")


def test_what_a_request_contains_is_text(inspected, service):
    service.fresh(echo)
    odd = EVIL.encode() + "\u202egnp.exe".encode() + b"\xff\xfe"
    field = EVIL.encode().decode("latin-1")
    fetch(inspected.node.proxy, "web", f"/<script>?{EVIL.replace(' ', '+')}", "POST", [("X-Odd", field)], odd)
    fetch(inspected.node.proxy, "web", "/line", "POST", body=b"<b>" + b"x" * 1_000_000)
    inspected.find("#list tbody tr", "/<script>").click()
    inspected.shows(EVIL)
    inspected.shows("\\u202egnp.exe")
    inspected.find("#list tbody tr", "/line").click()
    inspected.shows("<b>xxx")
    inspected.press("Show the rest")
    count = "return document.querySelectorAll('article script, article b:not([class]), article img').length"
    assert inspected.browser.execute_script(count) == 0


def test_credentials_are_covered_and_stay_out_of_har_files(inspected, service, tmp_path):
    service.fresh(reply(200, b"ok", [("Set-Cookie", "session=s3cret"), ("Location", "/next#access_token=s3cret")]))
    fields = [("Authorization", "Bearer s3cret"), ("Content-Type", "application/json"), ("X-Plain", "shown")]
    body = {"password": "s3cret", "user": "me", "texts": [{"number": 1}, "a long text " * 9], "tokens": ["s3cret"]}
    fetch(inspected.node.proxy, "web", "/login=1?api_key=s3cret", "POST", fields, json.dumps(body).encode())
    inspected.find("#list tbody tr", "/login").click()
    inspected.shows("shown")
    assert "s3cret" not in inspected.text
    form = [("Content-Type", "application/x-www-form-urlencoded")]
    fetch(inspected.node.proxy, "web", "/curl", "POST", form, b'{"password":"s3cret","of":"curl -d"}\n{"line":2}')
    inspected.find("#list tbody tr", "/curl").click()
    inspected.shows('"of": "curl -d"')
    assert "s3cret" not in inspected.text
    for kind, body in [
        ("xml", b"<login><password>s3cret</password></login>"), ("yaml", b"user: me\npassword: s3cret"),
        ("json", b'{"url":"https://me:s3cret@a.example/?api_key=s3cret"}'), ("json", b'[{"name":"password","value":"s3cret"}]'),
    ]:  # fmt: skip
        fetch(inspected.node.proxy, "web", f"/{kind}", "POST", [("Content-Type", f"application/{kind}")], body)
    part = b'--x\r\nContent-Disposition: form-data; name="data"\r\n\r\n{"password":"s3cret"}\r\n--x--\r\n'
    fetch(inspected.node.proxy, "web", "/form", "POST", [("Content-Type", "multipart/form-data; boundary=x")], part)
    inspected.find("#list tbody tr", "/form")
    inspected.press("Save all as HAR")
    path = tmp_path / "downloads/piko.har"
    eventually(path.exists, 20)
    # Each of the seven has the Set-Cookie and the Location of the response, too.
    inspected.shows("Saved 7 requests. 25 passwords, tokens and similar values were left out.")
    har = path.read_text()
    entry = json.loads(har)["log"]["entries"][-1]
    for one in json.loads(har)["log"]["entries"]:
        assert one["request"]["bodySize"] == len(one["request"]["postData"]["text"])
    assert "s3cret" not in har and entry["request"]["method"] == "POST" and entry["response"]["content"]["text"] == "ok"
    assert {"name": "X-Plain", "value": "shown"} in entry["request"]["headers"]
    inspected.find("#list tbody tr", "/login").click()
    inspected.find("dd .covered").click()
    inspected.shows("Bearer s3cret")


def stripe(secret, made, body):
    return {"Stripe-Signature": f"t={made},v1={hmac.new(secret.encode(), b'%d.' % made + body, 'sha256').hexdigest()}"}


def slack(secret, made, body):
    code = hmac.new(secret.encode(), b"v0:%d:" % made + body, "sha256").hexdigest()
    return {"X-Slack-Request-Timestamp": str(made), "X-Slack-Signature": f"v0={code}"}


def standard(secret, made, body):
    key = base64.b64decode(secret.removeprefix("whsec_"))
    code = base64.b64encode(hmac.digest(key, b"msg_1.%d." % made + body, "sha256")).decode()
    return {"Webhook-Id": "msg_1", "Webhook-Timestamp": str(made), "Webhook-Signature": f"v1,{code}"}


@pytest.mark.parametrize("name, sign", [("Stripe", stripe), ("Slack", slack), ("Standard Webhooks", standard)])
def test_a_webhook_is_signed_anew(inspected, service, name, sign):
    secret, body = "whsec_c2VjcmV0IG9mIHRoZSBzaG9w", b'{"order":4711}'
    old = sign(secret, int(time.time()) - 12 * 60 - 5, body)
    service.fresh(reply(400, b"too old"))
    fetch(inspected.node.proxy, "web", "/webhook", "POST", old.items(), body)
    service.request()
    inspected.shows(f"This {name} signature is 12 minutes old.")
    inspected.find("#exchange input").send_keys(secret)
    inspected.press("Re-sign and send")
    message = service.request()
    new = {field: message.get(field).decode() for field in old}
    assert message.body == body and any(new == sign(secret, int(time.time()) - age, body) for age in range(60))
    inspected.shows("replay of")
    inspected.press("Edit and send")
    path, _, text = inspected.browser.find_elements(inspected.css, "[aria-label=Path], textarea")
    for box, value in ((path, "/menü/a%20b c?q=ö"), (text, '{"order":4712}')):
        box.clear()
        box.send_keys(value)
    inspected.find("button[title='Ctrl+Enter']").click()
    message = service.request()
    assert (message.head.target, message.body) == (b"/men%C3%BC/a%20b%20c?q=%C3%B6", b'{"order":4712}')
    new = {field: message.get(field).decode() for field in old}
    assert any(new == sign(secret, int(time.time()) - age, message.body) for age in range(60))
    kept = "return JSON.stringify([localStorage, sessionStorage, document.cookie])"
    assert secret not in inspected.browser.execute_script(kept)


def test_compressed_bodies_are_readable(inspected, service):
    text = b'{"paid":"yes-4711"}'
    zstd = b"\x28\xb5\x2f\xfd\x20" + bytes([len(text)]) + (len(text) << 3 | 1).to_bytes(3, "little") + text
    for encoding, body in [("br", base64.b64decode("CwmAeyJwYWlkIjoieWVzLTQ3MTEifQM=")), ("zstd", zstd), ("gzip", gzip.compress(text))]:
        service.fresh(reply(200, body, [("Content-Encoding", encoding), ("Content-Type", "application/json")]))
        fetch(inspected.node.proxy, "web", f"/{encoding}")
        inspected.find("#list tbody tr", f"/{encoding}").click()
        inspected.find("#exchange h2", f"/{encoding}")
        inspected.shows('"paid": "yes-4711"')
    service.fresh(reply(200, gzip.compress(b"x" * 40_000_000), [("Content-Encoding", "gzip")]))
    fetch(inspected.node.proxy, "web", "/bomb")
    inspected.find("#list tbody tr", "/bomb").click()
    inspected.shows("only the first 16 MB are shown")


@pytest.mark.plain("the other program speaks plain HTTP")
@pytest.mark.tokenless("a HAR file has none")
def test_other_programs_can_repeat_the_requests_of_a_har_file(inspected, service, tmp_path):
    form = [("Content-Type", "application/x-www-form-urlencoded")]
    fetch(inspected.node.proxy, "web", "/form?a=1", "POST", form, b"password=s3cret&order=4711")
    fetch(inspected.node.proxy, "web", "/packed", "POST", [("Content-Encoding", "gzip")], gzip.compress(b"order 4711"))
    fetch(inspected.node.proxy, "web", "/parts", "PUT", body=["päid ".encode(), b"4711"])
    eventually(lambda: len(inspected.rows()) == 3)
    inspected.press("Save all as HAR")
    path = tmp_path / "downloads/piko.har"
    eventually(path.exists, 20)
    service.fresh(reply())
    for entry in reversed(json.loads(path.read_text())["log"]["entries"]):
        sent = entry["request"]
        url = urllib.parse.urlsplit(sent["url"])
        connection = http.client.HTTPConnection(inspected.node.proxy, timeout=20)
        connection.putrequest(sent["method"], f"{url.path}?{url.query}", skip_host=True, skip_accept_encoding=True)
        for field in sent["headers"]:
            connection.putheader(field["name"], field["value"].encode())
        connection.putheader("x-piko-endpoint", "web")
        connection.endheaders(sent["postData"]["text"].encode())
        assert connection.getresponse().status == 200
        connection.close()
    bodies = [service.request().body.decode() for _ in range(3)]
    assert bodies == ["password=(left out)&order=4711", "order 4711", "päid 4711"]


# Holds the page's requests for older entries from the fourth on, until the test calls `window.release()`.
HOLD_OLDER = """
const [plain, released] = [window.fetch, new Promise((release) => { window.release = release; })];
let count = 0;
window.fetch = async (path, options) => {
  if (path.includes('before=') && ++count > 3) { window.isHeld = true; await released; }
  return plain(path, options);
};
"""


@pytest.mark.long
@pytest.mark.timeout(400)
def test_a_har_file_has_all_requests_although_more_arrive(inspected, service, tmp_path):
    service.fresh(reply(204))
    with Client(inspected.node.proxy) as client:
        for number in range(2600):
            client.request("web", f"/{number}").response()
    inspected.find("#list tbody tr", "/2599")
    inspected.browser.refresh()
    inspected.find("#list tbody tr", "/2599")
    inspected.browser.execute_script(HOLD_OLDER)
    inspected.press("Save all as HAR")
    eventually(lambda: inspected.browser.execute_script("return window.isHeld"), 60)
    fetch(inspected.node.proxy, "web", "/late")
    inspected.find("#list tbody tr", "/late")
    inspected.browser.execute_script("window.release()")
    path = tmp_path / "downloads/piko.har"
    eventually(path.exists, 300)
    saved = [entry["request"]["url"].rpartition("/")[2] for entry in json.loads(path.read_text())["log"]["entries"]]
    assert saved == [str(number) for number in reversed(range(2600))]


def test_a_har_file_says_what_it_lacks(piko, service, browser, tmp_path):
    page = inspect(piko, browser, service.addr)
    fetch(page.node.proxy, "web", "/gone")
    fetch(page.node.proxy, "web", "/binary", "POST", body=b"\x00\xff")
    page.find("#exchange h2", "/binary")
    browser.execute_script(
        """const [plain, gone] = [window.fetch, `requests/${arguments[0]}`];
        window.fetch = (path, options) => plain(path === gone ? 'requests/0' : path, options);""",
        page.inspector.row("/gone")["id"],
    )
    page.press("Save all as HAR")
    page.shows("Saved 1 request. 1 more could not be saved")
    path = tmp_path / "downloads/piko.har"
    eventually(path.exists, 20)
    (entry,) = json.loads(path.read_text())["log"]["entries"]
    assert entry["request"]["postData"] == {"params": [], "mimeType": "", "text": "AP8=", "_encoding": "base64"}


# Delays the page's requests for bodies until the test calls `window.release()`.
HOLD_BYTES = """
const [plain, released] = [window.fetch, new Promise((release) => { window.release = release; })];
window.fetch = async (path, options) => {
  if (path.includes('?from=')) { window.isHeld = true; await released; }
  return plain(path, options);
};
"""


@pytest.mark.plain("the client speaks plain HTTP")
@pytest.mark.tokenless("the client has none")
def test_messages_of_a_websocket_are_a_list_that_grows(piko, browser, tmp_path):
    from websockets.sync.client import connect
    from websockets.sync.server import serve

    def answer(socket):
        for text in socket:
            socket.send(json.dumps({"echo": text, "token": "s3cret"}))

    with serve(answer, "127.0.0.1", free_port()) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page = inspect(piko, browser, f"127.0.0.1:{server.socket.getsockname()[1]}")
        with connect(f"ws://{page.node.proxy}/chat", additional_headers={"x-piko-endpoint": "web"}) as socket:
            for text in ("hello hello", "hello again"):
                socket.send(text)
                socket.recv()
                page.find(".messages .request", text)
                page.find(".messages .response", f'"echo": "{text}"')
            # Most messages come after the page has fetched the head, and before it fetches their bytes.
            browser.execute_script(HOLD_BYTES)
            for number in range(20):
                socket.send("quick")
                socket.recv()
                if number == 0:
                    eventually(lambda: browser.execute_script("return window.isHeld"))
            browser.execute_script("window.release()")
            sides = "return [...document.querySelectorAll('.messages li')].map((row) => row.className)"
            eventually(lambda: browser.execute_script(sides) == ["request", "response"] * 22, what="all in order")
        page.find(".messages li", "closed with 1000")
        assert "s3cret" not in page.text
        page.press("Save as HAR")
        path = tmp_path / "downloads/piko.har"
        eventually(path.exists, 20)
        (entry,) = json.loads(path.read_text())["log"]["entries"]
        said = [(one["type"], one["data"]) for one in entry["_webSocketMessages"]]
        assert said[0] == ("send", "hello hello") and said[1][0] == "receive" and '"token": "(left out)"' in said[1][1]
        assert "postData" not in entry["request"] and not entry["response"]["content"]["text"]
        server.shutdown()


@pytest.mark.tokenless("curl has no token")
def test_a_failed_grpc_call_looks_like_one(piko, browser):
    head, trailer = [(":status", "200"), ("content-type", "application/grpc")], [("grpc-status", "5"), ("grpc-message", "no%20order")]
    with HTTP2Service(lambda request: [head, b"\0\0\0\0\5hello", trailer]) as service:
        page = inspect(piko, browser, f"127.0.0.1:{service.port}", "--upstream-protocol", "h2c")
        flags = ["-H", "x-piko-endpoint: web", "-H", "content-type: application/grpc", "-H", "te: trailers", "-d", "hi"]
        url = f"http://{page.node.proxy}/shop.Orders/Find"
        subprocess.run(["curl", "-sS", "--http2-prior-knowledge", *flags, url], check=True, timeout=20, capture_output=True)
        page.find("#list .bad", "gRPC 5")
        page.shows("gRPC 5 NOT_FOUND: no order")
        page.find(".messages li", "5 B")


def test_events_appear_while_they_come(inspected, service):
    more = threading.Event()

    def events(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: first\n\n")
        more.wait(20)
        conn.send(b"data: second\n\n")
        conn.close()

    service.fresh(events)
    with Client(inspected.node.proxy) as client:
        client.request("web", "/events").head()
        inspected.find("#list tbody tr", "/events").click()
        inspected.shows("first")
        more.set()
        inspected.shows("second")


def test_a_phone_shows_the_list_or_a_request(inspected):
    screen = {"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": True}
    inspected.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    fetch(inspected.node.proxy, "web", "/one", headers=[("X-Long", "value " * 40)])
    row = inspected.find("#list tbody tr.new", "/one")
    assert not inspected.browser.find_element(inspected.css, "#exchange").is_displayed()
    row.click()
    name, value = inspected.find("#exchange dt", "X-Long"), inspected.find("#exchange dd", "value value")
    assert name.location["y"] == value.location["y"] and name.location["x"] < value.location["x"]
    assert name.value_of_css_property("font-size") == "13px" and not row.is_displayed()
    assert inspected.browser.execute_script("return document.documentElement.scrollWidth") == 390
    inspected.browser.back()
    inspected.find("#list tbody tr", "/one")
    assert not inspected.browser.find_element(inspected.css, "#exchange").is_displayed()


def test_the_keyboard_is_enough(inspected, service):
    from selenium.webdriver import ActionChains, Keys

    for path in ("/one", "/two"):
        fetch(inspected.node.proxy, "web", path)
    eventually(lambda: len(inspected.rows()) == 2)
    for key in (Keys.ARROW_DOWN, Keys.ARROW_DOWN, Keys.ENTER):
        ActionChains(inspected.browser).send_keys(key).perform()
    assert inspected.find("#exchange h2").text == "GET /one"
    ActionChains(inspected.browser).send_keys("r").perform()
    eventually(lambda: len(inspected.rows()) == 3)
    ActionChains(inspected.browser).send_keys(Keys.ESCAPE).perform()
    eventually(lambda: not inspected.browser.find_element(inspected.css, "#exchange").is_displayed())


@pytest.mark.tokenless("the page would ask for one")
@timed(10)
def test_the_dashboard_says_within_ten_seconds_which_node_died(piko, service, browser, limit):
    nodes = [piko.server("--cluster.node-id", "one")]
    nodes += [piko.server("--cluster.node-id", name, "--cluster.join", nodes[0].gossip) for name in ("two", "three")]
    piko.until(nodes[0], lambda: all(node.active == 3 for node in nodes))
    piko.agent("http", nodes[0], "web", service.addr)
    browser.get(f"{nodes[0].admin_url}/")
    page = Page(browser)
    page.shows("No known problems.")
    page.shows("3 nodes")
    page.browser.execute_script("getSelection().selectAllChildren(document.querySelector('td.name'))")
    nodes[1].kill()
    nodes[1].checked = True
    start = time.monotonic()
    page.shows(f"The node two ({nodes[1].proxy}) is unreachable.")
    assert time.monotonic() - start < limit
    eventually(lambda: time.monotonic() - start > 5)
    page.find("tr", "Unreachable")
    assert page.browser.execute_script("return String(getSelection())"), "a selected text can be copied"


@pytest.mark.tokenless("the page would ask for one")
def test_what_is_wrong_is_first_readable_and_can_be_copied(piko, service, browser):
    node = piko.server()
    service.fresh(reply(500))
    for name in ("a-shop", "b-shop", "z-shop"):
        agent = piko.agent("http", node, name, service.addr)
    for _ in range(5):
        fetch(node.proxy, "b-shop")
    agent.kill()
    agent.checked = True
    browser.get(f"{node.admin_url}/")
    page, run = Page(browser), browser.execute_script
    red = page.find(".what", "b-shop failed")
    page.find("summary", "z-shop has no agent left.")
    assert page.find("summary").text.startswith("Critical")
    run("getSelection().selectAllChildren(arguments[0])", red)
    chosen, begin = run("return String(getSelection())"), time.monotonic()
    assert "5 of 5 requests to b-shop failed" in chosen
    fetch(node.proxy, "b-shop")
    eventually(lambda: time.monotonic() > begin + 5)
    assert run("return String(getSelection())") == chosen, "it can be copied although the page has changed"
    run("getSelection().empty()")
    page.find("summary", "6 of 6 requests").click()
    page.find("details a", "b-shop").click()
    page.find("td.name", "127.0.0.1")
    page.find("nav a", "Endpoints").click()
    names = "return [...document.querySelectorAll('td.name')].map((cell) => cell.innerText)"
    eventually(lambda: run(names) == ["b-shop", "z-shop", "a-shop"], what="endpoints with a fault are first")


@pytest.mark.tokenless("the test makes its own tokens")
def test_the_dashboard_locks_a_device_out_and_lets_it_in_again(piko, service, browser):
    node = piko.server(*GUARDS)
    secret = ["--connect.token", token({"sub": "device-1"}, SECRET)]
    piko.agent("http", node, "web", service.addr, *secret, wait=False)
    eventually(lambda: connected(node, "web"))
    browser.get(f"{node.admin_url}/")
    page = Page(browser)
    page.find("#token").send_keys(token({"sub": "olga"}, OPERATOR))
    page.press("Open")
    page.find("nav a", "Agents").click()
    page.find("td a", "device-1").click()
    page.find(".head button", "Revoke").click()
    page.find("dialog button", "Revoke").click()
    page.shows("device-1 is revoked.")
    eventually(lambda: not connected(node, "web"))
    page.find("dialog button", "Close").click()
    page.find("nav a", "Revocations").click()
    page.find("tr", "olga")
    page.press("Restore")
    page.shows("device-1 is restored.")
    eventually(lambda: connected(node, "web"), 60)
    page.shows("Nothing is revoked.")


@pytest.mark.tokenless("people log in")
@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "piko.example.com"])
def test_an_operator_opens_the_dashboard_with_an_account(piko, browser, host):
    """Under other names than those of this machine, the operator pastes a code."""
    rules = 'access: [{endpoints: ["*"], allow: [everyone]}]\nadmin: {allow: [ann@example.com]}\n'
    office = Office(piko, rules)
    url, pastes = f"http://{host}:{office.node.admin.rpartition(':')[2]}/", host == "piko.example.com"
    try:
        browser.get(f"{url}#/revocations")
        page, dashboard = Page(browser), browser.current_window_handle
        page.press("Log in with your account")
        if pastes:
            eventually(lambda: len(browser.window_handles) == 2)
            browser.switch_to.window(next(one for one in browser.window_handles if one != dashboard))
        page.press("Yes, log in")
        if pastes:
            code = page.find("code").text
            browser.switch_to.window(dashboard)
            page.find("#token").send_keys(code)
            page.press("Open")
        page.find("#name").send_keys("laptop")
        page.find("#revoke button").click()
        page.find("dialog button", "Revoke").click()
        page.shows("laptop is revoked.")
        page.press("Undo")
        page.shows("laptop is restored.")
        assert browser.current_url == f"{url}#/revocations?search=laptop", "the code has left the address"
    finally:
        office.close()


@pytest.mark.tokenless("the page would ask for one")
def test_a_dashboard_without_tokens_says_which_line_would_let_it_lock_somebody_out(piko, browser):
    browser.get(f"{piko.server().admin_url}/#/revocations")
    page = Page(browser)
    page.shows("admin: {auth: {hmac_secret_key: SECRET}}")
    assert not browser.find_elements(page.css, "#revoke")


@pytest.mark.tokenless("the page would ask for one")
def test_the_dashboard_groups_agents_by_tenant(piko, browser, tmp_path):
    file = tmp_path / "server.yaml"
    tenants = [{"id": name, "endpoints": [f"{name}-*"], "auth": {"hmac_secret_key": SECRET}} for name in ("acme", "bcme")]
    file.write_text(json.dumps({"upstream": {"tenants": tenants}}))
    node = piko.server("--config.path", file)

    def rows():
        script = "return [...document.querySelectorAll('tbody tr')].map((row) => row.innerText.split(/\\s/)[0] + ' ' + row.cells[1].innerText)"
        return browser.execute_script(script)

    with contextlib.ExitStack() as agents:
        for name, tenant in (("a", "bcme"), ("b", "acme"), ("c", "bcme"), ("d", "acme")):
            field = ("authorization", f"Bearer {token({'sub': name, 'piko': {'tenant': tenant}})}")
            agents.enter_context(FakeAgent(node.upstream, f"{tenant}-{name}", reply(), headers=[field]))
        browser.get(f"{node.admin_url}/#/agents")
        eventually(lambda: rows() == ["b acme", "d acme", "a bcme", "c bcme"])


@pytest.mark.insecure
@pytest.mark.tokenless("the page would ask for one")
def test_one_click_shows_which_agents_are_offline_old_slow_or_busiest(piko, browser):
    node, _ = piko.servers(2)

    def start(number, name, version="9.0.0"):
        fields = [("User-Agent", f"piko/{version}"), ("x-piko-agent", str(number)), ("x-piko-lost-timeout", "600000")]
        return FakeAgent(node.upstream, name, reply(body=b"x" * 200_000), headers=fields)

    def names():
        return browser.execute_script("return [...document.querySelectorAll('td.name a')].map((a) => a.firstChild.data)")

    agents = {name: start(number, name) for number, name in enumerate([*"abcdefghijklmnopqrst", "slow", "vip", "zombie"])}
    agents["veteran"] = start(99, "veteran", "0.1.0")
    agents.pop("zombie").close()
    send = agents["slow"].session.send_frame
    agents["slow"].session.send_frame = lambda *frame: threading.Timer(1, send, frame).start()
    assert fetch(node.proxy, "vip").status == 200
    browser.get(f"{node.admin_url}/#/agents")
    page = Page(browser)
    page.shows("24 agents")
    views = (("Offline", "zombie"), ("Outdated", "veteran"), ("All", "a"), ("Slowest", "slow"), ("Busiest", "vip"))
    for view, first in views:
        page.find(".choices a", view).click()
        eventually(lambda first=first: names()[:1] == [first], what=view)
    browser.get(f"{node.admin_url}/#/agents?search=v")
    eventually(lambda: names() == ["veteran", "vip"])
    page.find("th a", "Agent").click()
    eventually(lambda: names() == ["vip", "veteran"])

    page.find("nav a", "Problems").click()
    page.find("td", "is set, so piko does not refuse unsafe settings.")
    page.find("td", "--config.check --insecure=false")
    for agent in agents.values():
        agent.close()


@pytest.mark.slow
@pytest.mark.tokenless("the page would ask for one")
def test_the_dashboard_is_quick_with_10000_endpoints(piko, service, browser, tmp_path):
    node = piko.server()
    for thousand in range(10):
        path = tmp_path / f"agent-{thousand}.yaml"
        names = [f"shop-{number:05}" for number in range(thousand * 1000, thousand * 1000 + 1000)]
        listeners = [{"endpoint_id": name, "addr": service.addr} for name in names]
        path.write_text(json.dumps({"connect": {"tunnels": 1}, "listeners": listeners}))
        flags = ["--config.path", path, "--connect.url", node.upstream_url, *piko.dialling]
        piko.start(PikoProcess, "agent", piko.looped("agent", "start", *flags))
        eventually(lambda count=1000 * (thousand + 1): overview(node, "limit=1")["found"] == count, 30)
    browser.get(f"{node.admin_url}/#/endpoints")
    page = Page(browser)
    page.shows("10,000 endpoints")
    start = time.monotonic()
    page.find("#search").send_keys("shop-09999")
    page.find("section td.name", "shop-09999")
    seconds = time.monotonic() - start
    print(f"search among 10,000 endpoints: {seconds:.2f} s")
    assert seconds < 5
