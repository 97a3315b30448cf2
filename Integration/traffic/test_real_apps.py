# SPDX-License-Identifier: MIT
# Real applications behind an agent, used by a real browser or by their own clients.
# `scripts/install-deps apps` installs them.

import contextlib
import json
import os
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from harness.piko import listening
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually
from peer.service import Service
from support.odd_answers import READ_BY_BROWSERS

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
PROGRAMS = Path(sys.executable).parent


@pytest.fixture
def start(tmp_path):
    """Starts an application and waits for its port."""
    started = []

    def run(*command, port, env=None):
        process = Process([str(part) for part in command], tmp_path, f"app-{len(started)}", env=env, cwd=tmp_path)
        started.append(process)
        eventually(lambda: listening(f"127.0.0.1:{port}"), 90, f"{command[0]}: {process.log[-2000:]}")

    yield run
    for process in started:
        process.kill()


def visible(browser, text, seconds=90):
    """Waits until the page shows the text."""
    eventually(lambda: text in browser.execute_script("return document.body.innerText"), seconds, text)


def url(node, endpoint, path="/"):
    return f"http://{endpoint}.example.com:{node.proxy.rpartition(':')[2]}{path}"


def test_jupyterlab_runs_a_cell(piko, start, browser, tmp_path):
    from selenium.common.exceptions import WebDriverException
    from selenium.webdriver import ActionChains, Keys
    from selenium.webdriver.common.by import By

    cell = {"cell_type": "code", "id": "a", "source": "print(6 * 7 * 1000)", "metadata": {}, "outputs": [],
            "execution_count": None}
    kernel = {"kernelspec": {"name": "python3", "display_name": "Python 3", "language": "python"}}
    notebook = {"cells": [cell], "metadata": kernel, "nbformat": 4, "nbformat_minor": 5}
    (tmp_path / "test.ipynb").write_text(json.dumps(notebook))
    port = free_port()
    start(PROGRAMS / "jupyter-lab", "--no-browser", "--allow-root", "--ip=127.0.0.1", f"--port={port}",
          "--IdentityProvider.token=", f"--ServerApp.root_dir={tmp_path}", port=port)
    node = piko.server()
    piko.agent("http", node, "jupyter", port, "--host-header", "rewrite")
    browser.get(url(node, "jupyter", "/lab/tree/test.ipynb"))
    editors = lambda: browser.find_elements(By.CSS_SELECTOR, ".jp-Notebook .cm-content")  # noqa: E731
    eventually(editors, 120, "the notebook")
    visible(browser, "| Idle")  # before, JupyterLab would ask for a kernel

    def ran():
        with contextlib.suppress(WebDriverException, AssertionError):  # the page is still being built
            editors()[0].click()
            ActionChains(browser).key_down(Keys.CONTROL).send_keys(Keys.ENTER).key_up(Keys.CONTROL).perform()
            visible(browser, "42000", 15)
            return True

    eventually(ran, 90, "the output of the cell")


def test_streamlit_updates_its_page(piko, start, browser, tmp_path):
    from selenium.webdriver.common.by import By

    (tmp_path / "app.py").write_text(
        "import streamlit\nif streamlit.button('Press'): streamlit.write('pressed ' + 'once')\n"
    )
    port = free_port()
    start(PROGRAMS / "streamlit", "run", "app.py", "--server.headless=true", f"--server.port={port}",
          "--server.address=127.0.0.1", "--browser.gatherUsageStats=false", port=port)
    node = piko.server()
    piko.agent("http", node, "streamlit", port, "--host-header", "rewrite")
    browser.get(url(node, "streamlit"))
    buttons = lambda: browser.find_elements(By.CSS_SELECTOR, "[data-testid=stButton] button")  # noqa: E731
    eventually(buttons, 90, "the button")
    buttons()[0].click()
    visible(browser, "pressed once")


def test_a_login_with_a_session_cookie_and_a_redirect(piko, start, browser, tmp_path):
    from selenium.webdriver.common.by import By

    (tmp_path / "login.py").write_text(textwrap.dedent("""
        import sys
        from flask import Flask, redirect, request, session, url_for
        app = Flask(__name__)
        app.secret_key = "test"

        @app.route("/")
        def home():
            return f"hello {session['user']}" if "user" in session else redirect(url_for("login", _external=True))

        @app.route("/login", methods=["GET", "POST"])
        def login():
            if request.method == "GET":
                return "<form method=post><input name=user><button>Log in</button></form>"
            session["user"] = request.form["user"]
            return redirect(url_for("home", _external=True))

        app.run("127.0.0.1", int(sys.argv[1]))
    """))
    port = free_port()
    start(sys.executable, "login.py", port, port=port)
    node = piko.server()
    piko.agent("http", node, "app", port, "--host-header", "rewrite")
    browser.get(url(node, "app"))
    browser.find_element(By.NAME, "user").send_keys("ada")
    browser.find_element(By.TAG_NAME, "button").click()
    visible(browser, "hello ada")
    assert browser.current_url == url(node, "app")


def test_socket_io_with_polling(piko, start, tmp_path):
    import requests
    import socketio

    (tmp_path / "chat.py").write_text(textwrap.dedent("""
        import sys
        import socketio
        from werkzeug.serving import run_simple
        server = socketio.Server(async_mode="threading")
        server.on("say", lambda client, text: text.upper())
        run_simple("127.0.0.1", int(sys.argv[1]), socketio.WSGIApp(server), threaded=True)
    """))
    port = free_port()
    start(sys.executable, "chat.py", port, port=port)
    node = piko.server()
    piko.agent("http", node, "chat", port, "--host-header", "rewrite")
    session = requests.Session()
    session.headers["x-piko-endpoint"] = "chat"
    with socketio.SimpleClient(http_session=session) as client:
        client.connect(node.proxy_url, transports=["polling"])
        assert [client.call("say", f"hello {number}") for number in range(20)] == [f"HELLO {n}" for n in range(20)]


def test_git_push_and_clone(piko, start, tmp_path):
    def git(*arguments, cwd=tmp_path):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", *identity, *map(str, arguments)], cwd=cwd, check=True, timeout=120)

    git("init", "-q", "--bare", "project.git")
    git("config", "http.receivepack", "true", cwd=tmp_path / "project.git")
    (tmp_path / "host.py").write_text(textwrap.dedent("""
        import os, subprocess, sys
        from werkzeug.serving import run_simple

        def host(environ, start_response):
            names = ["PATH_INFO", "QUERY_STRING", "REQUEST_METHOD", "CONTENT_TYPE", "CONTENT_LENGTH"]
            variables = {name: environ.get(name, "") for name in names}
            body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
            done = subprocess.run(["git", "http-backend"], input=body, capture_output=True, check=True,
                                  env={**os.environ, **variables, "GIT_PROJECT_ROOT": ".", "GIT_HTTP_EXPORT_ALL": "1"})
            head, _, answer = done.stdout.partition(b"\\r\\n\\r\\n")
            fields = [tuple(line.split(": ", 1)) for line in head.decode().splitlines()]
            start_response(dict(fields).get("Status", "200 OK"), [field for field in fields if field[0] != "Status"])
            return [answer]

        run_simple("127.0.0.1", int(sys.argv[1]), host, threaded=True)
    """))
    port = free_port()
    start(sys.executable, "host.py", port, port=port)
    node = piko.server()
    piko.agent("http", node, "git", port)
    git("init", "-q", "work")
    work = tmp_path / "work"
    (work / "large").write_bytes(os.urandom(3_000_000))
    git("add", ".", cwd=work)
    git("commit", "-qm", "first", cwd=work)
    remote = ["-c", "http.extraHeader=x-piko-endpoint: git", "-c", "http.postBuffer=10000000"]
    place = f"{node.proxy_url}/project.git"
    git(*remote, "push", "-q", place, "HEAD:refs/heads/main", cwd=work)
    git(*remote, "clone", "-q", "-b", "main", place, "copy")
    assert (tmp_path / "copy" / "large").read_bytes() == (work / "large").read_bytes()


def test_a_browser_reads_the_odd_responses_that_piko_accepts(browser):
    def handler(conn):
        number = conn.read_until(b"\r\n\r\n").split(b" ")[1][1:]
        conn.send(odd[int(number)] if number.isdigit() else b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\npage")

    odd = list(READ_BY_BROWSERS.values())
    read = "fetch(arguments[0]).then(answer => answer.text()).then(arguments[1], String)"
    with Service(raw=True, handler=handler) as service:
        browser.get(f"http://{service.addr}/")
        got = [browser.execute_async_script(read, f"/{number}") for number in range(len(odd))]
    assert dict(zip(READ_BY_BROWSERS, got)) == dict.fromkeys(READ_BY_BROWSERS, "hello")
