# SPDX-License-Identifier: MIT
# Migrations in CI with PostgreSQL: the recipes of docs/security/workloads.md, and a long transaction in a cluster.

import contextlib
import os
import pathlib
import signal
import subprocess
import time

import pytest
import yaml
from harness.fleet import NEW, OLD, Server
from harness.needs import require
from harness.piko import binary
from harness.real import Postgres, postgres_tools
from harness.tokens import bearer, token
from harness.usage import eventually
from harness.workloads import AUDIENCE, FILES, Platform
from peer.balancer import FakeBalancer
from peer.client import fetch

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the recipes have no CA bundle"),
]
PROXY, UPSTREAM = ({"auth": {"hmac_secret_key": secret, "leeway": "0s"}} for secret in (NEW, OLD))
LIFETIME = 3


@pytest.fixture
def database(tmp_path):
    database = Postgres(tmp_path)
    yield database
    database.kill()


def psql(addr, *words):
    return [postgres_tools() / "psql", "-XAtq", "-U", "postgres", "-h", "127.0.0.1", "-p", addr.split(":")[1], *words]


def query(database, text):
    return subprocess.run(psql(database.addr, "-c", text), check=True, capture_output=True, text=True).stdout.strip()


class Runner:
    """A node with the page's `workloads`, and a checkout. The mock and the node replace the page's public addresses."""

    def __init__(self, piko, database, platform):
        self.folder = piko.directory
        self.server = Server(piko, "node", proxy=PROXY)
        self.workloads = self.read("server.yaml")["workloads"]
        self.server.configure(workloads=[{**entry, "issuer": platform.url} for entry in self.workloads])
        piko.agent("tcp", self.server.node.upstream_url, "db-orders", database.addr, "--connect.token", token({}, OLD))
        eventually(lambda: self.server.serves("db-orders"))

        (self.folder / "bin").mkdir()
        (self.folder / "bin/piko").symlink_to(os.path.abspath(binary()))
        # The recipe's minutes pass as fast as the mock's tokens expire.
        (self.folder / "bin/sleep").write_text(f'#!/bin/sh\nexec /bin/sleep "$(($1 * {LIFETIME}000 / 300))e-3"\n')
        (self.folder / "bin/sleep").chmod(0o755)

    def read(self, name):
        return yaml.safe_load(FILES[name].replace(AUDIENCE, self.server.node.proxy_url))

    def start(self, script, seconds, env, **options):
        (self.folder / "migrate.sql").write_text(f"create table done (); select pg_sleep({seconds});")
        path = f"{self.folder}/bin:{postgres_tools()}:{os.environ['PATH']}"
        env = {"PATH": path, "HOME": self.folder, "TMPDIR": self.folder, **env}
        return subprocess.Popen(["bash", "-eo", "pipefail", "-c", script], cwd=self.folder, env=env, **options)


def test_the_recipe_for_github_outlives_its_tokens_and_a_failed_renewal(piko, database):
    require("curl", "jq")
    with Platform(LIFETIME) as platform:
        runner = Runner(piko, database, platform)
        job = runner.read(".github/workflows/migrate.yml")["jobs"]["migrate"]
        step = job["steps"][-1]
        assert (job["permissions"]["id-token"], step["shell"]) == ("write", "bash")
        assert runner.workloads[0]["subjects"][0].endswith(f":environment:{job['environment']}")

        env = {"ACTIONS_ID_TOKEN_REQUEST_URL": f"{platform.url}/token?api-version=2.0",
               "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "of-the-runner"}
        with runner.start(step["run"], 2 * LIFETIME + 1, env) as shell:
            eventually(lambda: platform.issued > 1)
            platform.failing = ("/token",)
            time.sleep(1)
            [file] = pathlib.Path(runner.folder).glob("tmp.*/token")
            held = file.read_text()
            platform.failing = ()
            assert shell.wait(60) == 0 and held.count(".") == 2
    assert query(database, "select count(*) from done") == "0"
    assert any(line.get("resumed") for line in runner.server.node.lines()), "a token has expired"


def test_the_recipe_for_github_closes_its_output_when_it_ends(piko, database):
    """The runner waits for the end of a step's output."""
    require("curl", "jq")
    with Platform() as platform:
        runner = Runner(piko, database, platform)
        (runner.folder / "bin/sleep").write_text('#!/bin/sh\necho $$ > sleeping\nexec /bin/sleep "$1"\n')
        script = runner.read(".github/workflows/migrate.yml")["jobs"]["migrate"]["steps"][-1]["run"]
        env = {"ACTIONS_ID_TOKEN_REQUEST_URL": f"{platform.url}/token?api-version=2.0",
               "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "of-the-runner"}
        shell = runner.start(script, 0, env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        try:
            assert b"CREATE TABLE" in shell.communicate(timeout=30)[0] and shell.returncode == 0
        finally:
            os.kill(int((runner.folder / "sleeping").read_text()), signal.SIGTERM)


def test_the_recipe_for_gitlab(piko, database):
    with Platform() as platform:
        runner = Runner(piko, database, platform)
        job, [subject] = runner.read(".gitlab-ci.yml")["migrate"], runner.workloads[1]["subjects"]
        tokens = {name: platform.sign(subject, **claims) for name, claims in job["id_tokens"].items()}
        assert runner.start("\n".join(job["script"]), 0, {**job["variables"], **tokens}).wait(60) == 0
    assert query(database, "select count(*) from done") == "0"


class Transaction:
    """A psql session that holds a lock."""

    def __init__(self, stack, addr):
        command = psql(addr, "-v", "ON_ERROR_STOP=1")
        self.psql = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        stack.callback(self.psql.kill)
        self.id = self.ask("begin; lock orders; select txid_current();")
        assert self.id

    def ask(self, text):
        print(text, file=self.psql.stdin, flush=True)
        return self.psql.stdout.readline().strip()

    def works_for(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            assert self.ask("insert into orders default values returning txid_current();") == self.id
            time.sleep(0.1)


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_a_transaction_outlives_tokens_keys_an_outage_and_a_restart_but_not_its_permission(piko, database):
    query(database, "create table orders ()")
    with contextlib.ExitStack() as stack:
        platform = stack.enter_context(Platform(LIFETIME))
        cluster = stack.enter_context(Platform(4 * LIFETIME))
        job, pod = platform.entry(reach=["db"]), cluster.entry("pod", subjects=["pod"], serve=["db"])
        sections = {"proxy": PROXY, "upstream": UPSTREAM, "workloads": [job, pod]}
        first = Server(piko, "a", **sections)
        servers = [first, *(Server(piko, name, first, **sections) for name in "bc")]
        front = stack.enter_context(FakeBalancer(*(server.node.proxy for server in servers)))
        back = stack.enter_context(FakeBalancer(*(server.node.upstream for server in servers)))

        held = stack.enter_context(cluster.renewing(piko.directory / "agent.token", "pod"))
        piko.agent("tcp", f"http://{back.addr}", "db", database.addr, "--connect.token-file", held)
        eventually(lambda: all("db" in server.routable_endpoints() for server in servers))
        held = stack.enter_context(platform.renewing(piko.directory / "job.token"))
        forward = piko.forward(f"http://{front.addr}", "db", "--connect.token-file", held)

        transaction = Transaction(stack, forward.addr)
        transaction.works_for(10 * LIFETIME)
        assert sum(bool(line.get("resumed")) for server in servers for line in server.node.lines()) >= 9

        retired = platform.sign(exp=time.time() + 300)
        platform.rotate()
        transaction.works_for(2 * LIFETIME)
        # A node fetches the new key when it first sees it, which must precede the outage.
        for server in servers:
            for held, status in ((platform.sign(), 200), (retired, 401)):
                assert fetch(server.node.proxy, "db", "/_piko/v1/endpoints", headers=[bearer(held)]).status == status

        platform.failing = ("/",)
        for server in servers:
            server.configure()  # a reload fetches the keys
            server.node.wait_line(lambda line: line["msg"] == "key set not read")
        transaction.works_for(2 * LIFETIME)

        # The node with the session restarts during the outage, so it has no keys until the issuer is back.
        [row] = eventually(lambda: first.page("/status/sessions"))
        [home] = [server for server in servers if server.page("/status/cluster/nodes/local")["id"] == row["node_id"]]
        home.node.stop()
        peer = next(server for server in servers if server is not home)
        home.start(peer)
        front.replace(*(server.node.proxy for server in servers))
        back.replace(*(server.node.upstream for server in servers))
        transaction.works_for(3 * LIFETIME)
        platform.failing = ()
        transaction.works_for(2 * LIFETIME)
        assert int(transaction.ask("commit; select count(*) from orders;")) > 50

        def revoke():
            peer.command("revoke", "workload:migrate")

        def remove():
            for server in servers:
                server.configure(workloads=[pod])

        for end in (revoke, remove):
            peer.command("revoke", "workload:migrate", "--undo")
            transaction = Transaction(stack, forward.addr)
            transaction.works_for(LIFETIME)
            end()
            assert query(database, "set lock_timeout = '10s'; begin; lock orders; select 'free'") == "free"
            assert transaction.ask("select 1;") == "" and transaction.psql.wait(10) == 2
        piko.stop()
