# SPDX-License-Identifier: MIT
# The inspector of an agent: which requests it shows, how it sends them again, and who gets in. The tests speak as its
# page does; test_pages.py drives the page itself.

import http.client
import json
import os
import re
import threading
import time
import urllib.parse

import pytest
from harness.piko import Piko, listening
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import allocated, eventually
from peer.client import Client, fetch
from peer.http1 import chunked
from peer.service import Service, echo, reply, script
from peer.websocket import UPGRADE
from support.inspector import Inspector

MEBI = 1 << 20


@pytest.fixture(scope="module")
def scene(tmp_path_factory, loops, armour):
    """A node, an agent with an inspector, and its service, which sends bodies back."""
    piko = Piko(tmp_path_factory.mktemp("inspector"), loops, armour)
    try:
        with Service(echo) as service:
            node = piko.server()
            address = f"127.0.0.1:{free_port()}"
            agent = piko.agent(
                "http", node, "web", service.addr, "--inspect.enabled", "--inspect.bind-addr", address)
            scene = Inspector(agent)
            scene.node, scene.agent, scene.service = node, agent, service
            yield scene
    finally:
        piko.stop()


def test_a_request_is_shown_with_both_heads_and_bodies(scene):
    scene.service.fresh(reply(500, b'{"error":"no"}', [("Content-Type", "application/json")]))
    fetch(scene.node.proxy, "web", "/webhook?a=1", "POST", [("X-Event", "paid")], b"hello")
    row = scene.row("/webhook?a=1")
    assert (row["method"], row["status"], row["size"], row["client"]) == ("POST", 500, 14, "127.0.0.1")
    assert row["endpoint"] == "web" and 0 < row["duration"] < 10_000 and not row["isAgain"]
    details = scene.get(f"/requests/{row['id']}")
    assert ["X-Event", "paid"] in details["request"]["fields"] and details["request"]["state"] == "whole"
    assert details["response"]["start"].startswith("HTTP/1.1 500")
    assert ["Content-Type", "application/json"] in details["response"]["fields"]
    assert scene.body(row, "request") == b"hello" and scene.body(row, "response") == b'{"error":"no"}'


def test_chunked_and_long_bodies_are_shown_without_their_framing(scene):
    scene.service.fresh(echo)
    parts = [b"a" * 70_000, b"b" * 200_000]
    fetch(scene.node.proxy, "web", "/long", "POST", body=parts)
    row = scene.row("/long")
    assert scene.body(row, "request") == scene.body(row, "response") == b"".join(parts)
    assert scene.ask(f"/requests/{row['id']}/request?from=69999")[2] == b"a" + parts[1]
    assert scene.get(f"/requests/{row['id']}")["request"]["size"] == 270_000


def test_the_search_finds_what_the_page_shows(scene):
    scene.service.fresh(reply(200, b"ok"))
    form = urllib.parse.urlencode({"mail": "ann@example.com", "from": "+4917012", "payload": json.dumps(["Zoë"])})
    requests = {
        "/form": (form.encode(), ["ann@example.com", "ann%40example", "+4917012", "zoë"]),
        "/json": (json.dumps(["Müller", "🎉", "Иван"]).encode() + rb'"a\/z"', ["Müller", "MÜLLER", "🎉", "иван", "a/z"]),
        "/files/K%C3%B6ln": (b"100% \\u12", ["köln", "100%"]),
        "/chunks": ([b"Donau", b"dampf caf%C3", b"%A9"], ["donaudampf", "café"]),
    }
    for target, (body, _) in requests.items():
        fetch(scene.node.proxy, "web", target, "POST", body=body)
        scene.row(target)
    scene.service.fresh(script(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked(b"Rhein", b"schiff")))
    fetch(scene.node.proxy, "web", "/response")
    scene.row("/response")
    for target, (_, words) in (requests | {"/response": (None, ["rheinschiff"])}).items():
        for word in words:
            assert [row["target"] for row in scene.rows(urllib.parse.quote(word))] == [target], word
    assert scene.rows(urllib.parse.quote("Möller")) == []


def test_the_search_finds_the_masked_messages_of_a_websocket(scene):
    def accept(conn, head):
        conn.send(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        conn.read_until(b"the end")

    def frame(first, text):
        return bytes([first, 0x80 | len(text), 1, 2, 3, 4, *(byte ^ (at % 4 + 1) for at, byte in enumerate(text))])

    scene.service.fresh(accept)
    with Client(scene.node.proxy) as client:
        assert client.request("web", "/socket", headers=UPGRADE).head().status == 101
        client.send(frame(0x01, b"Elbphil") + frame(0x80, b"harmonie"))
        eventually(lambda: [row["target"] for row in scene.rows("elbphilharmonie")] == ["/socket"])


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_webhook_outlives_5000_requests_and_the_files_of_pages(scene):
    scene.service.fresh(reply(200, b"x" * 3000))
    body = b'{"order":48110}' + b"y" * 3000
    fetch(scene.node.proxy, "web", "/webhook", "POST", body=body)
    with Client(scene.node.proxy) as client:
        for number in range(6500):
            path = f"/src/{number}.js?v=1" if number < 1600 else f"/{number}"
            assert client.request("web", path).response().status == 200
    scene.row("/6499")
    targets = [row["target"] for row in scene.rows()]
    assert targets == sorted(targets, key=targets.index) and "/webhook" in targets
    assert [row for row in targets if row[1:].isdigit()] == [f"/{number}" for number in range(1600, 6500)]
    (found,) = scene.rows("48110")
    assert found["target"] == "/webhook" and scene.body(found, "request") == body
    scene.get("/requests/clear", b"")
    assert scene.rows() == []


def test_tests_wait_for_the_next_request_that_fits(scene):
    scene.service.fresh(reply(200, b"stored"))
    fetch(scene.node.proxy, "web", "/webhook", "POST", body=b"order 4711")
    scene.row("/webhook")
    scene.get("/requests/clear", b"")
    found = []
    waiting = threading.Thread(target=lambda: found.append(scene.get("/requests/next?text=order+4711")))
    waiting.start()
    fetch(scene.node.proxy, "web", "/webhook", "POST", body=b"order 4710")
    fetch(scene.node.proxy, "web", "/webhook", "POST", body=b"order 4711")
    waiting.join(20)
    assert (found[0]["status"], found[0]["requestBody"], found[0]["responseBody"]) == (200, "order 4711", "stored")


def test_a_page_waits_for_the_first_request(piko, service):
    """An answer without news would make it ask again at once, all day."""
    node = piko.server()
    flags = ["--inspect.enabled", "--inspect.bind-addr", f"127.0.0.1:{free_port()}"]
    inspector = Inspector(piko.agent("http", node, "web", service.addr, *flags))
    assert inspector.rows() == []
    found = []
    waiting = threading.Thread(target=lambda: found.extend(inspector.rows(since=inspector.changes)))
    waiting.start()
    waiting.join(1)
    assert waiting.is_alive()
    fetch(node.proxy, "web", "/first")
    waiting.join(20)
    assert [row["target"] for row in found] == ["/first"]


def test_a_request_is_sent_again_as_it_was_and_edited(scene):
    scene.service.fresh(reply(200, b"done"))
    fetch(scene.node.proxy, "web", "/pay", "POST", [("X-Event", "paid")], b"one")
    first = scene.row("/pay")
    original = scene.service.request()
    again = scene.get(f"/requests/{first['id']}/again", b"")["id"]
    repeated = scene.service.request()
    assert (repeated.body, repeated.get("x-event")) == (b"one", b"paid") == (original.body, original.get("x-event"))
    eventually(lambda: scene.get(f"/requests/{again}")["state"] == "done")
    row = scene.row("/pay")
    assert row["id"] == again and row["isAgain"] and scene.body(row, "response") == b"done"
    edited = b"PUT /other HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\ntwo"
    scene.get(f"/requests/{first['id']}/again", edited)
    message = scene.service.request()
    assert (message.head.method, message.head.target, message.body) == (b"PUT", b"/other", b"two")


def test_a_request_is_sent_again_once_however_many_listeners_serve_its_endpoint(piko, service, tmp_path):
    node = piko.server()
    listener = {"endpoint_id": "web", "addr": service.addr}
    inspect = {"enabled": True, "bind_addr": f"127.0.0.1:{free_port()}"}
    path = tmp_path / "agent.yaml"
    path.write_text(json.dumps({"listeners": [listener, listener], "inspect": inspect, "engine": {"loops": 2}}))
    flags = ["--config.path", path, "--connect.url", node.upstream_url, *piko.dialling]
    inspector = Inspector(piko.start(PikoProcess, "agent", ["agent", "start", *flags]))
    eventually(lambda: node.listeners("web") == 2)
    fetch(node.proxy, "web", "/once")
    inspector.get(f"/requests/{inspector.row('/once')['id']}/again", b"")
    assert [row["isAgain"] for row in inspector.rows()] == [False, True]


def test_what_cannot_be_sent_again_says_why(scene):
    scene.service.fresh(reply())
    fetch(scene.node.proxy, "web", "/too-long", "POST", body=b"x" * (2 * MEBI))
    row = scene.row("/too-long")
    details = scene.get(f"/requests/{row['id']}")
    assert details["request"]["state"] == "cut" and details["request"]["size"] == 2 * MEBI
    assert details["request"]["kept"] >= MEBI and "too large" in details["refusal"]
    status, _, answer = scene.ask(f"/requests/{row['id']}/again", b"")
    assert status == 409 and json.loads(answer)["error"] == details["refusal"]
    for edited in (b"GET /\r\n\r\n", b"GET / HTTP/1.1\r\nHost: a b\r\n\r\n", b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n"):
        status, _, answer = scene.ask(f"/requests/{row['id']}/again", edited)
        assert status == 400 and json.loads(answer)["error"]
    scene.service.request()
    assert scene.service.requests.empty()


def test_events_are_shown_as_they_come(scene):
    more = threading.Event()

    def events(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
        more.wait(20)
        conn.send(b"data: 2\n\n")
        conn.close()

    scene.service.fresh(events)
    with Client(scene.node.proxy) as client:
        client.request("web", "/events").head()
        row = eventually(lambda: next((row for row in scene.rows() if row["target"] == "/events" and row["size"]), None))
        assert row["state"] == "open" and scene.body(row, "response") == b"data: 1\n\n"
        more.set()
        assert [news["target"] for news in scene.rows(since=scene.changes)] == ["/events"]
        assert scene.body(scene.row("/events"), "response") == b"data: 1\n\ndata: 2\n\n"


def test_odd_bytes_arrive_as_text(scene):
    scene.service.fresh(echo)
    value = '<script>alert("1")</script> \u202e'.encode() + b"\xff"
    fetch(scene.node.proxy, "web", "/<script>'", "POST", [("X-Odd", value.decode("latin-1"))], value)
    row = scene.row("/<script>'")
    fields = dict(scene.get(f"/requests/{row['id']}")["request"]["fields"])
    assert fields["X-Odd"].startswith('<script>alert("1")</script> ')
    assert scene.body(row, "request") == value


def test_only_the_page_with_the_secret_gets_data(scene):
    scene.service.fresh(reply())
    fetch(scene.node.proxy, "web", "/secret")
    row = scene.row("/secret")
    port = scene.host.rpartition(":")[2]
    paths = ["/requests?since=0", f"/requests/{row['id']}", f"/requests/{row['id']}/request"]
    for path in paths:
        assert scene.ask(path, secret="")[0] == scene.ask(path, secret="x" * len(scene.secret))[0] == 401
        for host in ("evil.example.com", f"evil.example.com:{port}", f"localhost.evil.example.com:{port}"):
            assert scene.ask(path, host=host)[0] == 421
        # Behind SSH and in a container, the browser uses another port.
        assert scene.ask(path, host="localhost:5050")[0] == scene.ask(path, host=f"[::1]:{port}")[0] == 200
    assert scene.ask(f"/requests/{row['id']}/again", b"", secret="x")[0] == 401
    assert scene.ask("/", host="evil.example.com")[0] == 421
    connection = http.client.HTTPConnection(scene.host, timeout=30)
    connection.putrequest("POST", f"/requests/{row['id']}/again")
    connection.putheader("Content-Length", str(MEBI))
    connection.endheaders()
    assert connection.getresponse().status == 401  # although the body has not come
    connection.close()
    scene.service.request()
    assert scene.service.requests.empty()


def test_the_secret_stays_for_12_hours_after_the_agent(piko, service, tmp_path):
    node = piko.server()
    flags = ["--inspect.enabled", "--inspect.bind-addr", f"127.0.0.1:{free_port()}"]

    def secret():
        agent = piko.agent("http", node, "web", service.addr, *flags, env={"XDG_STATE_HOME": str(tmp_path)})
        inspector = Inspector(agent)
        assert inspector.ask("/requests")[0] == 200
        agent.stop()
        return inspector.secret

    first = secret()
    (file,) = (tmp_path / "piko/inspect").iterdir()
    assert file.read_text().strip() == first and file.stat().st_mode & 0o777 == 0o600
    assert secret() == first
    os.utime(file, (time.time() - 11.9 * 3600,) * 2)
    assert secret() == first and time.time() - file.stat().st_mtime < 60
    os.utime(file, (time.time() - 12.1 * 3600,) * 2)
    assert secret() != first


def test_the_page_loads_nothing_from_elsewhere(scene):
    status, headers, page = scene.ask("/", secret="")
    assert status == 200 and headers["Content-Type"] == "text/html; charset=utf-8"
    policy = headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "script-src 'self'" in policy and "unsafe" not in policy
    assert "Set-Cookie" not in headers and headers["Cache-Control"] == "no-store"
    files = re.findall(rb'(?:src|href)="([^"]+)"', page)
    for name in files:
        status, _, content = scene.ask(f"/{name.decode()}", secret="")
        assert status == 200 and not re.search(rb"https?://", content.replace(b"http://www.w3.org/2000/svg", b"")), name
        files += [one for one in re.findall(rb"from '\./([^']+)'", content) if one not in files]
    assert len(files) > 10


@pytest.mark.slow
def test_the_agent_stays_below_64_mib(scene):
    """All bodies together would take 160 MiB. The optimized program itself needs less than 8 MiB."""
    scene.service.fresh(reply())
    body = b"x" * MEBI
    with Client(scene.node.proxy) as client:
        for _ in range(160):
            assert client.request("web", "/upload", "POST", body=body).response().status == 200
            scene.service.request()
    assert 40 * MEBI < allocated(scene.agent.pid) < 56 * MEBI


def test_a_service_has_no_inspector(piko, service):
    node = piko.server()
    address = f"127.0.0.1:{free_port()}"
    agent = piko.agent("http", node, "web", service.addr, "--inspect.bind-addr", address)
    assert fetch(node.proxy, "web").status == 200
    assert not listening(address) and "inspect" not in agent.log


def test_an_address_for_other_machines_is_refused(piko):
    ended = piko.run("agent", "http", "web", "1", "--inspect.enabled", "--inspect.bind-addr", "192.0.2.1:4040")
    expected = 'inspect.bind_addr: expected localhost or no host, got "192.0.2.1:4040"'
    assert ended.child.returncode == 1 and expected in ended.log + ended.out
