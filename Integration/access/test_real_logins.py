# SPDX-License-Identifier: MIT
# People log in with Chromium and real identity providers, through nginx as ingress and a cluster of two nodes.
# test_access.py has the rules. `scripts/install-deps apps` installs browser and providers.

import pytest
from harness.people import Clock
from harness.piko import Node, listening
from harness.ports import free_port
from harness.process import Process
from harness.providers import Canaille, Django
from harness.usage import eventually
from peer.service import Service
from support.pages import Page

pytestmark = [
    pytest.mark.long,
    pytest.mark.insecure,
    pytest.mark.timeout(300),
    pytest.mark.plain("the ingress speaks HTTP to the nodes"),
    pytest.mark.tokenless("people have none"),
]

DOMAIN = "piko.example.com"
RULES = """
access:
  - {endpoints: [vault], allow: ["group:dba"]}
  - {endpoints: [other], allow: ["*@other.example.com"]}
  - {endpoints: ["*"], allow: ["*@example.com"]}
"""
INGRESS = """
daemon off; pid {dir}/ingress.pid; error_log {dir}/ingress.log; {user}
events {{}}
http {{
  access_log off; client_body_temp_path {dir}/b; proxy_temp_path {dir}/p; fastcgi_temp_path {dir}/f;
  uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
  upstream nodes {{ {servers} }}
  server {{
    listen 127.0.0.1:{port} ssl; ssl_certificate {cert}; ssl_certificate_key {key};
    location / {{
      proxy_pass http://nodes; proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto https;
    }}
  }}
}}
"""


class Ingress(Process):
    """Ends TLS in front of the nodes, which take turns."""

    def __init__(self, directory, port, nodes, identity):
        servers = " ".join(f"server {node.proxy};" for node in nodes)
        config = directory / "ingress.conf"
        config.write_text(INGRESS.format(
            dir=directory, port=port, servers=servers, cert=identity.cert, key=identity.key, user="user root;"))
        super().__init__(["nginx", "-p", directory, "-c", config, "-e", directory / "ingress.log"], directory, "ingress")
        eventually(lambda: listening(f"127.0.0.1:{port}"), what=f"nginx: {self.log}")


class Visitor(Page):
    """Somebody with a browser, who opens endpoints through the ingress."""

    def __init__(self, browser, port):
        super().__init__(browser)
        self.port = port

    def url(self, endpoint, path="/"):
        return f"https://{endpoint}{endpoint and '.'}{DOMAIN}:{self.port}{path}"

    def open(self, endpoint, path="/"):
        self.browser.get(self.url(endpoint, path))

    def log_in(self, provider):
        """Fills in the pages of the provider."""
        for form in provider.forms:
            for name, text in form.items():
                field = self.find(f"[name={name}]")
                field.send_keys(text)
            field.submit()


def hello(conn, head):
    """Says who is asking, and tells the page that has opened this one, if any."""
    conn.read_body(head)
    names = [head.get(name) or b"-" for name in ("x-piko-user", "x-piko-email", "x-piko-groups")]
    script = b"<script>if (opener) opener.postMessage('here', '*')</script>"
    conn.reply(200, b"Hello " + b" ".join([*names, head.target]) + script, [("Content-Type", "text/html")])


@pytest.fixture
def site(piko, tmp_path, authority, browser):
    """Starts a cluster whose people log in with a provider."""
    service, ingresses, port = Service(hello), [], free_port()

    def start(provider):
        (tmp_path / "server.yaml").write_text(RULES)
        visitor = Visitor(browser, port)
        flags = ["--config.path", tmp_path / "server.yaml", "--proxy.public-url", visitor.url("*", ""),
                 "--cluster.gossip.keys", "0b" * 32]
        visitor.nodes = piko.servers(2, [*flags, *provider.login])
        for endpoint in ("web", "vault", "other"):
            piko.agent("http", visitor.nodes[1], endpoint, service.addr)
        identity = authority.identity(f"DNS:{DOMAIN},DNS:*.{DOMAIN}")
        ingresses.append(Ingress(tmp_path, port, visitor.nodes, identity))
        return visitor

    start.callback = f"https://{DOMAIN}:{port}/_piko/login/callback"
    yield start
    for ingress in ingresses:
        ingress.end(15)
    service.close()
    assert not service.errors


@pytest.fixture
def provider(tmp_path):
    """Starts a provider, which replaces the one before."""
    started = []

    def start(kind, callback, **options):
        for old in started:
            old.kill()
            options["port"] = old.port
        started.append(kind(tmp_path, callback, **options))
        return started[-1]

    yield start
    started[-1].kill()


def restart(piko, node):
    """Stops a node, and starts it again with the same addresses."""
    node.stop()
    again = piko.start(Node, "server", node.command[1:])
    again.proxy, again.admin = node.proxy, node.admin
    piko.until(again, lambda: again.ready)


def test_a_person_logs_in_with_canaille_while_a_node_restarts(piko, site, provider):
    canaille = provider(Canaille, site.callback)
    ann = site(canaille)
    ann.open("web", "/a?b=c")
    ann.find("[name=login]")
    restart(piko, ann.nodes[1])
    ann.log_in(canaille)
    ann.shows("Hello ann ann@example.com dba /a?b=c")
    ann.open("vault")
    ann.shows("Hello ann ann@example.com dba /")
    ann.open("other")
    ann.shows("ann@example.com cannot open other")


def test_a_pop_up_window_still_knows_its_page_after_a_login(site, provider):
    ann = site(provider(Canaille, site.callback))
    ann.open("web")
    ann.log_in(Canaille)
    ann.shows("Hello ann")
    heard = ann.browser.execute_async_script(
        "const done = arguments[1]; addEventListener('message', event => done(event.data)); open(arguments[0])",
        ann.url("vault"))
    assert heard == "here"


def test_a_person_logs_in_with_django_which_has_no_groups_another_clock_and_new_keys(site, provider, tmp_path):
    clock = Clock(tmp_path)
    clock.set(20)
    ann = site(provider(Django, site.callback, env=clock.env))
    ann.open("web")
    ann.log_in(Django)
    ann.shows("Hello 1 ann@example.com - /")
    ann.open("vault")
    ann.shows("ann@example.com cannot open vault")
    clock.set(-20)
    provider(Django, site.callback, env=clock.env)
    ann.find("a", DOMAIN).click()
    ann.press("Log out")
    ann.shows("You have logged out.")
    # The other node hears of the logout a moment later. The provider asks again.
    eventually(lambda: ann.open("web") or "Hello" not in ann.text)
    ann.log_in(Django)
    ann.shows("Hello 1 ann@example.com - /")
