# SPDX-License-Identifier: MIT
# The commands of the page "Databases and SSH" run as written, after a login, with real clients and services.

import contextlib
import getpass
import os
import pathlib
import re
import subprocess
from collections.abc import Iterator

import psycopg
import pytest
from harness.certificates import Authority
from harness.people import Office, Person
from harness.piko import ROOT, Piko, binary
from harness.real import Postgres, Redis
from harness.real_servers import MariaDB, SSHServer
from harness.usage import PATIENCE, eventually
from peer.link import Link

pytestmark = pytest.mark.usefixtures("own_tokens")
PAGE = (ROOT / "docs/use-cases/databases-and-ssh.md").read_text()


def block(heading: str, language: str = "sh") -> str:
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return "".join(re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL))


class Laptop:
    """A user who has logged in, with `piko` in the PATH."""

    def __init__(self, office: Office) -> None:
        self.office = office
        self.user = Person(office, "ann")
        self.home = self.user.home
        self.user.log_in()
        (self.home / "piko").symlink_to(binary())

    def serve(self, endpoint: str, addr: str) -> None:
        self.office.piko.agent("tcp", self.office.node, endpoint, addr)

    def run(self, heading: str, typed: str) -> list[str]:
        """Runs each command of a section with this input. Returns their outputs; none may print an error."""
        outputs = []
        for line in block(heading).replace("\\\n", "").splitlines():
            done = subprocess.run(
                ["sh", "-c", line],
                input=typed,
                cwd=self.home,
                env={**os.environ, **self.user.env},
                capture_output=True,
                text=True,
                timeout=PATIENCE,
                check=False,
            )
            assert (done.returncode, done.stderr) == (0, ""), line
            outputs.append(done.stdout)
        return outputs


@pytest.fixture
def laptop(tmp_path: pathlib.Path, loops: int) -> Iterator[Laptop]:
    piko = Piko(tmp_path, loops)
    with contextlib.closing(Office(piko, 'access: [{endpoints: ["*"], allow: ["*@example.com"]}]')) as office:
        try:
            yield Laptop(office)
        finally:
            piko.stop()


def test_postgresql(laptop: Laptop, authority: Authority, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    database = Postgres(tmp_path, authority.identity("DNS:db.corp.example.com"))
    request.addfinalizer(database.kill)
    psql = ["psql", "-X", "-h", "127.0.0.1", "-p", str(database.port), "-U", "postgres", "-c"]
    rules = database.base / "data/pg_hba.conf"
    rules.write_text(f"host all ann all scram-sha-256\n{rules.read_text()}")
    subprocess.run([*psql, "create user ann superuser password 'PASSWORD'", "-c", "select pg_reload_conf()",
                    "-c", "create database orders"], check=True)
    (laptop.home / ".pgpass").write_text(block("PostgreSQL", "text"))
    (laptop.home / ".pgpass").chmod(0o600)
    laptop.user.env["PGPASSFILE"] = str(laptop.home / ".pgpass")
    laptop.serve("db-orders", database.addr)
    (laptop.home / "db-ca.pem").symlink_to(authority.roots)
    plain, _, verified = laptop.run("PostgreSQL", "select 'in ' || current_database();\n\\conninfo\n")
    assert "in orders" in plain and "in orders" in verified and 'host "db.corp.example.com"' in verified
    assert "PostgreSQL database dump complete" in (laptop.home / "orders.sql").read_text()

    laptop.serve("db-other", database.addr)
    other = laptop.user.run("forward", "db-other", "--", "psql", "-wU", "ann", "orders", "-c", "select 1")
    assert "no password supplied" in other.communicate(timeout=PATIENCE)[0], "another endpoint with the same names"


@pytest.mark.slow
def test_mariadb(laptop: Laptop, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    database = MariaDB(tmp_path, "create database shop; create user ann; grant all on shop.* to ann;")
    request.addfinalizer(database.kill)
    laptop.serve("db-shop", database.addr)
    (out,) = laptop.run("MariaDB and MySQL", "select concat(database(), ' at ', @@port);\n")
    assert f"shop at {database.port}" in out


@pytest.mark.slow
@pytest.mark.plain("the link has no TLS")
def test_the_recipe_for_pools_frees_the_locks_of_a_lost_session(piko, tmp_path, request):
    resume = "--connect.resume", re.search(r"`connect.resume: (\w+)` on the forward \*\*and on the agent", PAGE)[1]
    node, database = piko.server(), Postgres(tmp_path)
    request.addfinalizer(database.kill)
    with Link(node.upstream) as link:
        piko.agent("tcp", f"http://{link.addr}", "db", database.addr, *resume)
        eventually(lambda: node.listeners("db"))
        url = f"postgres://postgres@{piko.forward(node, 'db', *resume).addr}"
        lost = psycopg.connect(url)
        lost.execute("select pg_advisory_lock(1)")
        with link.outage(), psycopg.connect(f"postgres://postgres@{database.addr}") as retry:
            with pytest.raises(psycopg.OperationalError):
                lost.execute("select")
            retry.execute("set lock_timeout = '20s'; select pg_advisory_lock(1)")


def test_redis(laptop: Laptop, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    database = Redis(tmp_path)
    request.addfinalizer(database.kill)
    laptop.serve("cache", database.addr)
    assert laptop.run("Redis", "set word hello\nget word\n") == ["OK\nhello\n"]


def test_ssh(laptop: Laptop, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    remote = tmp_path / "remote"
    server = SSHServer(remote)
    request.addfinalizer(server.kill)
    laptop.serve("box-1", server.addr)
    # ssh finds its configuration by the user's id, not by HOME.
    config = laptop.home / "ssh_config"
    config.write_text(f"{block('SSH', 'text')}Host *\nUser {getpass.getuser()}\n{server.client_options}")
    for program in ("ssh", "scp"):
        (laptop.home / program).write_text(f'#!/bin/sh\nexec /usr/bin/{program} -F {config} "$@"\n')
        (laptop.home / program).chmod(0o755)
    (laptop.home / "report.txt").write_text("report")
    (laptop.home / "site").mkdir()
    (laptop.home / "site/index.html").write_text("index")
    assert laptop.run("SSH", "pwd\n")[0] == f"{remote}\n"
    assert ((remote / "report.txt").read_text(), (remote / "site/index.html").read_text()) == ("report", "index")
