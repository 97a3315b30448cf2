# SPDX-License-Identifier: MIT
# PIKO_CONNECT_URL, PIKO_CONNECT_TOKEN and PIKO_CONNECT_TOKEN_FILE: which server gets which token.

import json

import pytest
from harness.needs import require
from harness.process import PikoProcess
from harness.systemd import Machine
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the processes have only the settings of the test"),
    pytest.mark.tokenless("the tests make their own tokens"),
]


@pytest.mark.parametrize("command", ["agent tcp db {addr}", "forward 0 db", "forward list"])
def test_the_variables_fill_in_what_flags_and_file_leave_open(piko, tmp_path, command):
    (tmp_path / "token").write_text("stored")
    for url, held, flags, expected in [
        ("{url}", "variable\n", "", b"Bearer variable"),
        ("{url}", "", "", None),
        ("", "variable", "--connect.url {url}", b"Bearer variable"),
        ("{url}/", "variable", "--config.path piko.yaml", b"Bearer variable"),
        ("{url}", "variable", "--connect.token flag", b"Bearer flag"),
        ("{url}", "variable", "--connect.token-file token", b"Bearer stored"),
        ("{other}", "variable", "--connect.url {url}", None),
        ("{other}", "variable", "--config.path piko.yaml", None),
        ("no url", "no token", "--connect.url {url}", None),
    ]:
        with Service(reply(503)) as server, Service() as other:
            names = {"url": f"http://{server.addr}", "other": f"http://{other.addr}", "addr": other.addr}
            (tmp_path / "piko.yaml").write_text(json.dumps({"connect": {"url": names["url"]}}))
            env = {"PIKO_CONNECT_URL": url.format(**names), "PIKO_CONNECT_TOKEN": held, "HOME": str(tmp_path)}
            process = piko.start(PikoProcess, "run", f"{command} {flags}".format(**names).split(), env=env, cwd=tmp_path)
            process.checked = True
            try:
                assert server.request().get("authorization") == expected, (url, held, flags)
            finally:
                process.kill()


@pytest.mark.parametrize("command", ["agent tcp db 1", "forward list"])
def test_the_token_file_ranks_last_and_a_refused_dial_names_an_ignored_variable(piko, tmp_path, command):
    (tmp_path / "token").write_text("stored\n")
    ignored = "PIKO_CONNECT_TOKEN_FILE is ignored, because "
    for variables, flags, expected, hint in [
        ({}, "", b"Bearer stored", ""),
        ({"PIKO_CONNECT_TOKEN": "variable"}, "", b"Bearer variable", ""),
        ({"PIKO_CONNECT_TOKEN": "same"}, "--connect.token same", b"Bearer same", ""),
        ({}, "--connect.token flag", b"Bearer flag", ignored + "--connect.token is set"),
        ({"PIKO_CONNECT_URL": "http://127.0.0.1:1"}, "", None, ignored + "PIKO_CONNECT_URL names another server"),
    ]:
        with Service(reply(401, b'{"error":"invalid token"}', [("Content-Type", "application/json")])) as server:
            env = {"PIKO_CONNECT_TOKEN_FILE": str(tmp_path / "token"), "HOME": str(tmp_path), **variables}
            process = piko.start(PikoProcess, "run", f"{command} --connect.url http://{server.addr} {flags}".split(), env=env)
            process.checked = True
            try:
                assert server.request().get("authorization") == expected
                eventually(lambda process=process: "invalid token" in process.log)
                assert hint in process.log and ("is ignored" in process.log) == bool(hint)
            finally:
                process.kill()


@pytest.mark.parametrize("command", ["agent tcp db 1", "forward list"])
def test_the_token_file_replaces_neither_a_login_nor_an_empty_optional_secret(piko, tmp_path, command):
    login = tmp_path / ".config/piko/login"
    login.parent.mkdir(parents=True)
    for has_login, held, flags, expected in [
        (True, "stored", "", b"Bearer login_saved"),
        (True, "stored", "--connect.url {url}", b"Bearer login_saved"),
        (False, "\n", "--config.path piko.yaml --config.expand-env", None),
    ]:
        with Service(reply(503)) as server:
            url = f"http://{server.addr}"
            login.write_text(f"{url}\n{url}\nlogin_saved\n" if has_login else "")
            (tmp_path / "token").write_text(held)
            (tmp_path / "piko.yaml").write_text(json.dumps({"connect": {"url": url, "token": "${PIKO_CONNECT_TOKEN:}"}}))
            env = {"PIKO_CONNECT_TOKEN_FILE": str(tmp_path / "token"), "HOME": str(tmp_path), "XDG_CONFIG_HOME": ""}
            process = piko.start(PikoProcess, "run", f"{command} {flags}".format(url=url).split(), env=env, cwd=tmp_path)
            process.checked = True
            try:
                assert server.request().get("authorization") == expected, flags
            finally:
                process.kill()


@pytest.mark.parametrize("name", ["PIKO_CONNECT_URL", "PIKO_CONNECT_TOKEN"])
def test_an_error_names_the_variable_and_hides_the_token(piko, name):
    ended = piko.run("forward", "0", "db", "--config.check", env={name: "two words"})
    assert ended.child.returncode == 1 and f"{name}: expected" in ended.log
    assert ("two words" in ended.log) == name.endswith("URL")


def test_a_token_in_place_of_the_url_is_refused_and_hidden(piko):
    swapped = {"PIKO_CONNECT_URL": token(), "PIKO_CONNECT_TOKEN": "https://piko.example.com"}
    ended = piko.run("forward", "0", "db", "--config.check", env=swapped)
    assert ended.child.returncode == 1 and "PIKO_CONNECT_URL: expected a URL" in ended.log
    assert "eyj" not in ended.log.lower()


@pytest.mark.namespaces
@pytest.mark.linux("needs systemd")
@pytest.mark.parametrize("words", ["http web {addr}", "--config.path agent.yaml"])
def test_install_stores_the_variables_and_the_headers(piko, service, tmp_path, words):
    require("namespaces")
    node, machine, held = piko.server("--upstream.auth.hmac-secret-key", SECRET), Machine(tmp_path), token()
    (tmp_path / "agent.yaml").write_text(f'listeners: [{{endpoint_id: web, addr: "{service.addr}"}}]\n')
    try:
        done = machine.piko(
            "agent", "install", *words.format(addr=service.addr).split(), "--connect.headers", "X-Key: sesame",
            PIKO_CONNECT_URL=node.upstream_url, PIKO_CONNECT_TOKEN=held)
        assert done.returncode == 0 and fetch(node.proxy, "web").status == 200, done.stderr
        assert "X-Key: sesame" in (machine.files / "agent-web.yaml").read_text()
        assert not any(secret in done.stdout + done.stderr for secret in (held, "sesame"))

        done = machine.piko("forward", "install", "0", "db", PIKO_CONNECT_URL=node.proxy_url, PIKO_CONNECT_TOKEN=held)
        stored = (machine.files / "forward-db.yaml").read_text()
        assert done.returncode == 0 and held in stored and node.proxy_url in stored

        # A service has no login, so the token file is stored despite one.
        (tmp_path / "token").write_text(held)
        (tmp_path / "piko").mkdir()
        (tmp_path / "piko/login").write_text(f"{node.proxy_url}\n{node.upstream_url}\nlogin_saved\n")
        done = machine.piko(
            "agent", "install", "http", "other", service.addr, PIKO_CONNECT_URL=node.upstream_url,
            PIKO_CONNECT_TOKEN_FILE=str(tmp_path / "token"), XDG_CONFIG_HOME=str(tmp_path))
        assert done.returncode == 0 and fetch(node.proxy, "other").status == 200, done.stderr
    finally:
        machine.stop()
