# SPDX-License-Identifier: MIT
# Real applications below a path route, in Chromium, behind single sign-on. The browser connects to one node and the
# agents to another. `scripts/install-deps apps` installs the applications.

import base64
import json
import os
import re
import sys
import textwrap
from types import SimpleNamespace

import pytest
from harness.gitea import installed_gitea
from harness.people import Office
from harness.piko import listening
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually
from peer.service import reply
from support.pages import Page

pytestmark = [
    pytest.mark.long, pytest.mark.timeout(300), pytest.mark.tokenless("users log in"),
    pytest.mark.plain("browsers accept secure cookies from localhost"),
]
RULES = 'access: [{endpoints: ["*"], allow: ["*@example.com"]}]'


@pytest.fixture
def shop(piko, browser, service, tmp_path):
    """Two nodes and the endpoint `shop`. `serve` starts an application with its agent, and `open` logs in."""
    office = Office(piko, RULES, "--cluster.gossip.keys", base64.b64encode(os.urandom(32)).decode())
    office.provider.has_form = True
    other = piko.server(*office.flags, "--cluster.join", office.node.gossip)
    shop = SimpleNamespace(url=f"http://shop.{office.domain}", page=Page(browser), port=free_port())
    started = []

    def connect(endpoint, addr, *flags):
        agent = piko.agent("http", other, endpoint, addr, "--connect.tunnels", "1", *flags)
        eventually(lambda: endpoint.encode() in office.node.ask(f"/status/cluster/nodes/{other_id}").body)
        return agent

    def serve(route, *command, health, **options):
        app = shop.app = Process([str(word) for word in command], tmp_path, "app", **{"cwd": tmp_path, **options})
        started.append(app)
        eventually(lambda: listening(f"127.0.0.1:{shop.port}") or not app.running, 120, "the application")
        assert app.running, app.out + app.log
        shop.agent = connect(f"shop/{route}", shop.port, "--strip-path", "--health", health)

    def open_path(path):
        browser.get(shop.url + path)
        shop.page.press("Log in here")

    other_id = json.loads(other.ask("/status/cluster/nodes/local").body)["id"]
    service.fresh(reply(404, b"this is the shop"))
    connect("shop", service.addr)
    shop.serve, shop.open = serve, open_path
    yield shop
    is_healthy = "the service is ill" not in shop.agent.log
    for app in started:
        app.kill()
    office.close()
    assert is_healthy, shop.agent.log


@pytest.fixture
def gitea(shop):
    with installed_gitea(shop.port, f"{shop.url}/git/") as (command, options):
        shop.serve("git", *command, health="/api/healthz", **options)
        yield


def test_a_user_logs_in_to_gitea_creates_a_repository_and_logs_out(shop, gitea, browser):
    page = shop.page
    shop.open("/git")
    page.find("a[href*='/user/login']").click()
    page.find("#user_name").send_keys("ann")
    page.find("#password").send_keys("correct horse\n")
    page.find(".dashboard")
    assert browser.current_url == f"{shop.url}/git/"
    browser.get(f"{shop.url}/git/repo/create")
    page.find("#repo_name").send_keys("notes\n")
    page.shows(f"{shop.url}/git/ann/notes.git")
    assert browser.current_url == f"{shop.url}/git/ann/notes"
    browser.execute_script("document.querySelector('[data-url$=logout]').click()")
    page.find("a[href*='/user/login']")


@pytest.mark.parametrize("knows_its_url", [True, False])
def test_prometheus_redirects_to_its_page_and_answers_a_query(shop, browser, tmp_path, knows_its_url):
    config = tmp_path / "prometheus.yaml"
    config.write_text("global: {}")
    url = [f"--web.external-url={shop.url}/metrics/", "--web.route-prefix=/"] if knows_its_url else []
    shop.serve(
        "metrics", "prometheus", f"--config.file={config}", f"--web.listen-address=127.0.0.1:{shop.port}",
        f"--storage.tsdb.path={tmp_path / 'data'}", *url, health="/-/healthy",
    )
    shop.open("/metrics")
    eventually(lambda: "Prometheus" in browser.title, what="the page")
    assert re.fullmatch(f"{shop.url}/metrics/(classic/)?(graph|query)", browser.current_url.partition("?")[0])
    browser.get(f"{shop.url}/metrics/api/v1/query?query=6*7000")
    shop.page.shows('"42000"')


def test_fastapi_with_a_root_path_keeps_a_login(shop, browser, tmp_path):
    (tmp_path / "app.py").write_text(textwrap.dedent("""
        from fastapi import FastAPI, Request
        from fastapi.responses import HTMLResponse, RedirectResponse
        app = FastAPI()

        @app.get("/")
        def home(request: Request):
            if user := request.cookies.get("user"):
                return f"hello {user} below {request.headers['x-forwarded-prefix']}"
            return RedirectResponse(request.url_for("form"))

        @app.get("/login/", response_class=HTMLResponse)
        def form():
            return "<form method=post><button>Enter</button></form>"

        @app.post("/login/")
        def log_in(request: Request):
            root = request.scope["root_path"]
            response = RedirectResponse(f"{root}/", 303)
            response.set_cookie("user", "ann", path=root)
            return response
    """))
    command = [sys.executable, "-m", "uvicorn", "app:app", "--port", shop.port, "--root-path", "/api"]
    shop.serve("api", *command, health="/openapi.json")
    shop.open("/api")
    shop.page.press("Enter")
    shop.page.shows("hello ann below /api")
    browser.get(f"{shop.url}/api/login")  # FastAPI adds the slash with a redirect
    assert browser.current_url == f"{shop.url}/api/login/"


CSRF_PAGE = b"""<button>Order</button><script>
const post = (path) => fetch(path, {method: 'POST', headers: {'X-CSRFToken': /csrftoken=(\\w+)/.exec(document.cookie)?.[1]}});
document.querySelector('button').onclick = async () => {
  await fetch('/api/csrf');
  await post('/api/login');
  const forged = await fetch('/api/order', {method: 'POST'});
  document.body.append(`${await (await post('/api/order')).text()}, forged: ${forged.status}`);
};
</script>"""


def test_a_page_reads_the_csrf_cookie_of_its_django_api(shop, service, tmp_path):
    (tmp_path / "api.py").write_text(textwrap.dedent("""
        from django.conf import settings
        settings.configure(
            SECRET_KEY="test", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["shop.localhost"],
            SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
            MIDDLEWARE=[
                "django.contrib.sessions.middleware.SessionMiddleware", "django.middleware.common.CommonMiddleware",
                "django.middleware.csrf.CsrfViewMiddleware",
            ])
        from django.core.management import execute_from_command_line
        from django.http import HttpResponse
        from django.urls import path
        from django.views.decorators.csrf import ensure_csrf_cookie

        def log_in(request):
            request.session["user"] = "ann"
            return HttpResponse()

        urlpatterns = [
            path("csrf", ensure_csrf_cookie(lambda request: HttpResponse())), path("login", log_in),
            path("order", lambda request: HttpResponse(f"ordered by {request.session['user']}")),
        ]
        execute_from_command_line()
    """))
    service.fresh(reply(200, CSRF_PAGE, [("Content-Type", "text/html")]))
    shop.serve("api", sys.executable, "api.py", "runserver", "--noreload", shop.port, health="/csrf")
    eventually(lambda: '"GET /csrf HTTP/1.1" 200' in shop.app.log, what="a check with the public host")
    shop.open("/")
    shop.page.press("Order")
    shop.page.shows("ordered by ann, forged: 403")
