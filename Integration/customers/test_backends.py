# SPDX-License-Identifier: MIT
# "Connect your backend" as shipped: the programs of Examples/Backend, behind the page's sidecar, with real databases.

import contextlib
import json
import os
import re
import shutil
import string
import subprocess
import sys

import psycopg
import pytest
import requests
import yaml
from harness.certificates import Authority
from harness.customer import Customer
from harness.dns import with_hosts
from harness.fleet import OLD, Server, signed_with
from harness.guide import blocks
from harness.needs import require
from harness.piko import ROOT, Forward, Piko
from harness.ports import free_port
from harness.real import Postgres, postgres_tools
from harness.tenants import Backend, scoped
from harness.tokens import token
from harness.usage import eventually
from peer.balancer import FakeBalancer
from peer.link import Link
from peer.service import Service, reply

pytestmark = [
    pytest.mark.slow,
    pytest.mark.namespaces,
    pytest.mark.timeout(240),
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the programs have only the settings of the page"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
EXAMPLES = ROOT / "Examples/Backend"
PAGE = "use-cases/connect-your-backend"
POD, COMPOSE = map(yaml.safe_load, blocks(PAGE, "2. Run the forward as a sidecar"))
AGENT = yaml.safe_load(blocks("use-cases/customer-networks", "3. Install the agent at the customer")[0])
PASSWORD = "the-password-of-the-forward"


def require_library(*paths):
    require(*(str(path) for path in paths if not os.path.exists(path)))


def build(language, folder, timeout=30):
    """Returns the program's command. The libraries are those of `scripts/install-deps apps`."""
    if language == "python":
        return [sys.executable, EXAMPLES / "python/backend.py"]
    if language == "node":
        require("node")
        require_library(ROOT / ".venv/node_modules/pg")
        (folder / "node_modules").symlink_to(ROOT / ".venv/node_modules")
        # The pool closes a connection that is idle for 10 s, and starting a customer's database can take longer.
        code = (EXAMPLES / "node/backend.mjs").read_text().replace("new pg.Pool({", "new pg.Pool({ idleTimeoutMillis: 0,")
        (folder / "backend.mjs").write_text(code)
        return ["node", folder / "backend.mjs"]
    if language == "go":
        require("go")
        require_library("/usr/share/gocode/src/github.com/jackc/pgx")
        env = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOCACHE": str(ROOT / ".build/go")}
        code = (EXAMPLES / "go/backend.go").read_text().replace("30*time.Second", f"{timeout}*time.Second")
        if not os.path.exists("/usr/share/gocode/src/github.com/jackc/pgx/v5"):  # Debian 12 has only pgx 4
            code = code.replace("pgx/v5", "pgx/v4").replace("NewWithConfig", "ConnectConfig")
        (folder / "backend.go").write_text(code)
        subprocess.run(["go", "build", "-o", "backend", "backend.go"], cwd=folder, env=os.environ | env, check=True)
        return [folder / "backend"]
    require("javac")
    jars = ":".join(f"/usr/share/java/{name}.jar" for name in ("postgresql", "HikariCP", "slf4j-api", "gson"))
    require_library(*jars.split(":"))
    subprocess.run(["javac", "-cp", jars, "-d", folder, EXAMPLES / "java/Backend.java"], check=True)
    return ["java", "-Djdk.net.hosts.file=/dev/null", "-cp", f"{jars}:{folder}", "Backend"]


class Vendor:
    """Two nodes, and one forward. Its first connections go to the node `doomed`, and so do the first tunnels."""

    def __init__(self, piko: Piko, stack: contextlib.ExitStack) -> None:
        self.piko, self.stack, self.folder = piko, stack, piko.directory
        self.databases = {}
        self.server = Server(piko, "one", proxy=signed_with(OLD))
        self.doomed = Server(piko, "two", self.server, proxy=signed_with(OLD))
        self.ingress = stack.enter_context(Link(self.doomed.node.proxy))
        self.agents = stack.enter_context(FakeBalancer(self.doomed.node.upstream, self.server.node.upstream))
        self.env = {
            "ADMIN_URL": self.server.node.admin_url, "ADMIN_TOKEN": scoped("tenants"), "no_proxy": "*",
            "PROXY_URL": self.server.node.proxy_url, "PROXY_TOKEN": token({}, OLD),
            "FORWARD_ADDR": f"127.0.0.1:{free_port()}", "FORWARD_PASSWORD": PASSWORD,
        }

    def start_forward(self, platform, first_port):
        """With the arguments and variables of the page. Only the addresses and folders differ."""
        for file, text in {**self.env, "password": PASSWORD}.items():
            (self.folder / file).write_text(text)
        url = f"http://{self.ingress.addr}"
        container = POD["spec"]["initContainers"][0] if platform == "pod" else COMPOSE["services"]["forward"]
        line = " ".join(container.get("args") or container["command"]).replace("1080", self.env["FORWARD_ADDR"])
        line = re.sub("/run/piko|/run/secrets|/var/lib/piko", str(self.folder), line)
        env = {name: string.Template(text).substitute(self.env, PROXY_URL=url)
               for name, text in container.get("environment", {}).items()}
        probes = f"127.0.0.1:{free_port()}"
        own = "--proxy.port-range", f"{first_port}-{first_port + 9}", "--server.bind-addr", probes
        words = line.replace("https://piko.example.com", url).split()
        forward = self.piko.start(Forward, "forward", self.piko.looped(*words, *own), env=env)
        forward.wait_line(lambda line: line["msg"] == "proxy started")
        if probe := container.get("startupProbe"):
            eventually(lambda: requests.get(f"http://{probes}{probe['httpGet']['path']}", timeout=10).ok)

    def start_customer(self, name, held, certified="db.corp", trusts=None):
        """The guide's agent, with a db.corp:5432 of its own. Its standby.corp is down. Returns the `Customer`."""
        files = self.folder / "customers" / name
        files.mkdir(parents=True)
        authority = Authority(files, name)
        shutil.copy(files.with_name(trusts) / "ca.pem" if trusts else authority.roots, files / "ca.pem")
        (files / "password").write_text("secret\n")
        database = Postgres(files, authority.identity(f"DNS:{certified}"))
        self.stack.callback(database.kill)
        self.databases[name] = database
        statements = "create user vendor superuser", "create database orders", r"\c orders", (
            f"create table orders as select 'rows of {name}'::text as item")
        command = [postgres_tools() / "psql", "-q", f"postgres://postgres@{database.addr}"]
        subprocess.run([*command, *(f"--command={text}" for text in statements)], check=True)

        host, down = ("127.{}.{}.{}".format(first, *divmod(database.port, 256)) for first in (54, 55))
        link = self.stack.enter_context(Link(database.addr))
        self.stack.enter_context(Service(link.relay, raw=True, host=host, port=5432, record=False))
        (files / "hosts").write_text(f"{host} db.corp\n{down} standby.corp\n")
        api, network = json.loads(json.dumps(AGENT["listeners"]).replace("acme", name))
        api["addr"] = self.stack.enter_context(Service(reply(body=f"order of {name}".encode()))).addr
        # An agent dials a loopback address only if its list has that address.
        network["addr"] += f",{host}:5432,standby.corp:5432,{down}:5432"
        customer = Customer(self.piko, f"http://{self.agents.addr}", [api, network], connect={"token": held})
        customer.start(prefix=with_hosts(files / "hosts"))
        for server in self.server, self.doomed:
            if server.node.running:
                eventually(lambda server=server: {name, f"{name}-api"} <= server.routable_endpoints(), 30)
        return customer

    def kill_a_node(self):
        self.doomed.node.kill()
        self.doomed.node.check()
        self.ingress.behind = self.server.node.proxy


@pytest.fixture
def vendor(piko):
    require("psql")
    with contextlib.ExitStack() as stack:
        yield Vendor(piko, stack)


@pytest.mark.parametrize(
    ("language", "platform", "first_port"),
    [("python", "pod", 63400), ("node", "compose", 63410), ("go", "pod", 63420), ("java", "compose", 63430)],
)
def test_the_example_reaches_each_customer_and_no_other(vendor, tmp_path, language, platform, first_port):
    command = build(language, tmp_path)
    vendor.start_forward(platform, first_port)
    log = vendor.stack.enter_context((tmp_path / "backend.err").open("w"))
    program = vendor.stack.enter_context(subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, cwd=tmp_path,
        env=os.environ | vendor.env))
    vendor.stack.callback(program.kill)

    def ask(line):
        print(line, file=program.stdin, flush=True)
        return program.stdout.readline().strip()

    def check(*names):
        for name in names * 3:
            assert (ask(f"call {name}"), ask(f"query {name}")) == (f"200 order of {name}", f"rows of {name}")

    customers = [vendor.start_customer(name, ask(f"add {name}")) for name in ("acme", "globex")]
    check("acme", "globex")
    assert "412" in ask("add acme")

    names = ["acme", "globex"] * 200
    print(*(f"query {name}" for name in names), sep="\n", file=program.stdin, flush=True)
    rows = [program.stdout.readline()]
    vendor.kill_a_node()
    rows += [program.stdout.readline() for _ in names[1:]]
    assert rows == [f"rows of {name}\n" for name in names]

    vendor.start_customer("initech", ask("add initech"))
    check("initech", "acme", "globex")
    for customer in customers:
        assert "network" not in {line["protocol"] for line in customer.lines("session ended")}, "the pool reconnected"

    wrong = {
        "misnamed": ({"certified": "localhost,IP:127.0.0.1"}, r"does not match|not db\.corp|could not be verified"),
        "untrusted": ({"trusts": "acme"}, "verify failed|unable to verify|unknown authority|PKIX"),
    }
    for name, (options, error) in wrong.items():
        vendor.start_customer(name, ask(f"add {name}"), **options)
        answer = ask(f"query {name}")
        assert answer.startswith("error: ") and re.search(error, answer + (tmp_path / "backend.err").read_text())
    program.stdin.close()
    assert program.wait(60) == 0


def test_psycopg_fails_over_between_local_ports_and_libpq_does_not(vendor, tmp_path, monkeypatch):
    vendor.start_forward("pod", 63440)
    vendor.start_customer("acme", Backend(vendor.server.node).add("acme"))
    monkeypatch.chdir(tmp_path)
    for name, value in vendor.env.items():
        monkeypatch.setenv(name, value)
    names = {}
    exec((EXAMPLES / "python/backend.py").read_text() + blocks(PAGE, "Fail over between database hosts")[0], names)  # noqa: S102
    with names["connection"] as connection:
        assert connection.execute("select item from orders").fetchall() == [("rows of acme",)]

    settings = f"host=127.0.0.1,127.0.0.1 port={','.join(names['ports'])} user=postgres target_session_attrs=read-write"
    assert psycopg.pq.PGconn.connect(settings.encode()).status == psycopg.pq.ConnStatus.BAD


def test_the_sidecar_mounts_only_the_secrets_that_it_reads():
    [secret] = [volume["secret"] for volume in POD["spec"]["volumes"] if "secret" in volume]
    files = re.findall(r"/run/piko/(\w+)", " ".join(POD["spec"]["initContainers"][0]["args"]))
    assert secret.get("items") == [{"key": name, "path": name} for name in files]


def test_kubernetes_accepts_the_pod():
    require("kubernetes-validate")
    pytest.importorskip("kubernetes_validate").validate(POD, "1.36", strict=True)


def test_the_go_example_cancels_a_query_that_times_out(vendor, tmp_path):
    command = build("go", tmp_path, timeout=4)
    vendor.start_forward("pod", 63440)

    def run(line):
        done = subprocess.run(command, input=line, capture_output=True, text=True, cwd=tmp_path, env=os.environ | vendor.env, check=True)
        return done.stdout.splitlines()

    vendor.start_customer("acme", run("add acme\n")[0])
    with psycopg.connect(f"postgres://postgres@{vendor.databases['acme'].addr}/orders", autocommit=True) as admin:
        admin.execute("drop table orders; create view orders as select pg_sleep(600)::text as item")
        # The program exits without waiting for the cancel request of its last query.
        assert ["timeout" in line for line in run("query acme\n" * 3)] == [True] * 3
        sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
        eventually(lambda: admin.execute(sleeping).fetchone()[0] <= 1)
