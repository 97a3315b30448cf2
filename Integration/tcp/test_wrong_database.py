# SPDX-License-Identifier: MIT
# `piko forward ENDPOINT -- COMMAND` does not let a command work on another database than the endpoint's.

import os
import pathlib
import re
import shlex
import subprocess
from collections.abc import Callable

import pytest
from harness.customer import AS_ANN, AUTH, Customer, unique
from harness.piko import Node, Piko, binary
from harness.ports import free_port
from harness.real import Postgres, Redis, postgres_tools
from harness.real_servers import MariaDB
from harness.usage import PATIENCE, eventually

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the agent has only the settings of its file"),
]


def forward(node: Node, *words: object, **env: str) -> subprocess.CompletedProcess:
    line = [binary(), "forward", "--connect.url", node.proxy_url, *words]
    return subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE, check=False, env=os.environ | env)


class Databases:
    """The endpoint `db` and a database of the laptop, with the same login. Each knows its name."""

    def __init__(self, piko: Piko, folder: pathlib.Path, request: pytest.FixtureRequest, start: Callable) -> None:
        def database(name: str):
            (folder / name).mkdir()
            started = start(folder / name, name)
            request.addfinalizer(started.kill)
            return started

        self.laptop, self.remote = database("laptop"), database("remote")
        self.home, self.node = folder, piko.server()
        piko.agent("tcp", self.node, "db", self.remote.addr)

    def outcome(self, line: str, **env: str) -> str:
        """LOCAL is the port of the laptop's database."""
        words = shlex.split(line.replace("LOCAL", str(self.laptop.port)))
        done = forward(self.node, "db", "--", *words, HOME=str(self.home), **env)
        if done.returncode == 0:
            return "laptop" if "laptop" in done.stdout else "remote" if "remote" in done.stdout else "succeeds"
        if "never connected" in done.stderr:
            return "caught"
        return "refused" if done.returncode == 1 and re.search("would (use|dial)|could use", done.stderr) else str(done)

    def check(self, table: dict[str, str], **env: str) -> None:
        assert {line: self.outcome(line, **env) for line in table} == table


@pytest.mark.slow
def test_the_tools_of_mariadb_reach_the_endpoint_whatever_their_files_say(piko, tmp_path, request):
    fill = "create database shop; create table shop.{} (x int); create user ann; grant all on *.* to ann;"
    both = Databases(piko, tmp_path, request, lambda folder, name: MariaDB(folder, fill.format(name)))
    login = f"[client]\nuser=ann\nsocket={tmp_path}/laptop/mariadb/socket\n"
    address, other = f"host=127.0.0.1\nport={both.laptop.port}\n", tmp_path / "my.cnf"
    other.write_text(login + address)
    ask = "shop -e 'show tables'"

    for options, line, env in [
        ("", f"mariadb --defaults-file={other} {ask}", {}),
        ("", f"mariadb --defaults-extra-file={other} {ask}", {}),
        ("", f"mariadb {ask}", {"MYSQL_HOME": str(tmp_path)}),  # read like a file of the system
        (f"[client_dev]\n{address}", f"mariadb --defaults-group-suffix=_dev {ask}", {}),
        (f"[client_dev]\n{address}", f"mariadb {ask}", {"MYSQL_GROUP_SUFFIX": "_dev"}),
        (f"!include {other}\n", f"mariadb {ask}", {}),
        (f"[Client]\n{address}", f"mariadb {ask}", {}),
        (address.replace("port", "Port"), f"mariadb {ask}", {}),
        (address.replace("port", "loose-port"), f"mariadb {ask}", {}),
        (f"[mysqldump]\n{address}", "mysqldump -h 127.0.0.1 shop", {}),
        ("host=localhost\n", f"mariadb --protocol=tcp {ask}", {}),
        ("protocol=socket\n", f"mariadb {ask}", {"PGSERVICE": "dev"}),
    ]:
        (tmp_path / ".my.cnf").write_text(login + options)
        assert both.outcome(line, **env) == "remote", (options, line, env)

    (tmp_path / ".my.cnf").write_text(login)
    both.check({
        "mysqldump shop": "remote", "mysqldump -P {port} shop": "remote", "mysqldump --no-defaults -u ann -- shop": "remote",
        "mariadb-check shop": "remote", "mysqlshow shop": "remote", f"mariadb -Nh localhost {ask}": "remote",
        f"mariadb -h localhost -P {{port}} {ask}": "remote", f"mariadb -NP LOCAL {ask}": "remote",
        f"mariadb -P LOCAL {ask}": "refused", "mysqldump --version": "succeeds", "mysqlshow --no-defaults --help": "succeeds",
        "mariadb --no-defaults --print-defaults": "succeeds",
        "sh -c 'mysqldump shop | gzip >/dev/null'": "caught", "nice mysqldump shop": "caught", "timeout 60 mysqldump shop": "caught",
        "mysqladmin -P {port} -f drop shop": "succeeds",
    })
    assert "requires an argument" in both.outcome("mariadb shop -Ne")
    assert (tmp_path / "laptop/mariadb/shop").exists() and not (tmp_path / "remote/mariadb/shop").exists()


def test_redis_cli_reaches_the_endpoint_or_does_not_succeed(piko, tmp_path, request):
    def ask(redis: Redis, *words: str) -> str:
        return subprocess.check_output(["redis-cli", "-p", str(redis.port), *words], text=True).strip()

    def start(folder: pathlib.Path, name: str) -> Redis:
        redis = Redis(folder)
        ask(redis, "set", "who", name)
        return redis

    both = Databases(piko, tmp_path, request, start)
    both.check({
        "redis-cli get who": "remote", "redis-cli -h {host} -p {port} get who": "remote",
        "redis-cli -u redis://localhost get who": "remote", "redis-cli --raw echo -c": "succeeds",
        "redis-cli set word --version": "succeeds", "redis-cli --version": "succeeds",
        "redis-cli -p LOCAL del who": "refused", "redis-cli --raw -n 0 -u redis://127.0.0.1:LOCAL del who": "refused",
        "redis-cli -c del who": "refused",
        "nice redis-cli -p LOCAL get who": "caught", "timeout 60 redis-cli -p LOCAL get who": "caught",
        "sh -c 'redis-cli -p {port} get who | redis-cli -p LOCAL -x set copy'": "succeeds",
        "redis-cli del who -p {port}": "succeeds",
    })
    assert ask(both.laptop, "mget", "who", "copy").split() == ["laptop", "remote"] and ask(both.remote, "keys", "*") == "word"


@pytest.mark.slow
def test_the_tools_of_postgresql_reach_the_endpoint_whatever_the_service_says(piko, tmp_path, request):
    def ask(postgres: Postgres, query: str) -> str:
        return subprocess.check_output(["psql", f"postgres://postgres@{postgres.addr}", "-XAtc", query], text=True)

    def start(folder: pathlib.Path, name: str) -> Postgres:
        postgres = Postgres(folder)
        ask(postgres, f"create table who as select '{name}' as name; create table {name} ()")
        return postgres

    both = Databases(piko, tmp_path, request, start)
    (tmp_path / ".pg_service.conf").write_text(
        f"[dev]\nhost={both.laptop.base}\nport={both.laptop.port}\nuser=postgres\n[login]\nuser=postgres\n"
        "[local]\nhost=localhost\nuser=postgres\n[tls]\nhost=db.corp.test\nhostaddr=127.0.0.1\nuser=postgres\n"
        "[other]\nhostaddr=127.0.0.2\nuser=postgres\n")
    psql, dump = "psql -XAtc 'table who'", tmp_path / "dump"
    both.check({
        psql: "remote", f"{psql} -qp LOCAL": "remote", f"{psql} -h localhost": "remote", f"{psql} service=dev": "remote",
        f"{psql} -Atv port=80": "remote", f"{psql} 'host=db.corp.test hostaddr={{host}}'": "remote", "pg_dump": "remote",
        "vacuumdb -d service=dev -t remote": "succeeds", f"pg_dump -Fc -f {dump}": "succeeds",
        f"pg_restore -f - {dump}": "remote", f"pg_restore -cd postgres {dump}": "succeeds", "createuser ann": "succeeds",
        f"{psql} \"port='LOCAL'\"": "refused", f"{psql} postgres://127.0.0.1:LOCAL": "refused", "createuser -p LOCAL bob": "refused",
        "pg_dump --version": "succeeds", "psql --help": "succeeds", f"{postgres_tools()}/pg_config --bindir": "succeeds",
        f"env -u PGSERVICE {psql} -U postgres": "remote", f"nice {psql}": "refused",
    }, PGSERVICE="dev")
    both.check({f"nice {psql}": "remote"}, PGSERVICE="login")
    both.check({f"{psql} -F --": "remote", f"{psql} postgres": "remote"}, PGSERVICE="dev", POSIXLY_CORRECT="1")
    both.check({psql: "refused", f"{psql} hostaddr={{host}}": "remote", f"{psql} service=local": "remote"}, PGSERVICE="other")

    # A service that leads to the forward keeps its host, which the certificate and ~/.pgpass name.
    for name, host in [("local", "localhost"), ("tls", "db.corp.test")]:
        done = forward(both.node, "db", "--", "psql", "-Xc", r"\echo :HOST", HOME=str(tmp_path), PGSERVICE=name)
        assert done.stdout == f"{host}\n", done

    both.check({
        f"env -i PATH={os.defpath} PGHOST={both.laptop.base} PGPORT=LOCAL {psql} -U postgres": "caught",  # as under sudo
        "sh -c 'DATABASE_URL=postgres://postgres@127.0.0.1:LOCAL; psql $DATABASE_URL -Xc select'": "caught",
    })
    users = "select rolname from pg_roles where rolname in ('ann', 'bob')"
    assert (ask(both.laptop, users), ask(both.remote, users)) == ("", "ann\n")


def test_a_mysql_client_keeps_the_host_that_it_verifies_and_fails_if_it_goes_elsewhere(piko, service, tmp_path):
    node, port, tool = piko.server(), str(free_port()), tmp_path / "mysql"
    piko.agent("tcp", node, "db", service.addr)
    tool.write_text('#!/bin/sh\necho "$@"\n')
    tool.chmod(0o755)

    # An option file may ask to verify it.
    done = forward(node, port, "db", "--", tool, "-h", "db.corp.test")
    assert (done.returncode, done.stdout) == (1, f"-h db.corp.test --protocol=tcp --port={port}\n"), done
    assert "never connected" in done.stderr

    tool.unlink()
    done = forward(node, "db", "--", tool)
    assert done.returncode == 127 and "did not connect" not in done.stderr, done


@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_tool_that_would_connect_elsewhere_does_not_start(piko, service, tmp_path, is_fixed: bool):
    node, port = piko.server(), str(free_port())
    piko.agent("tcp", node, "db", service.addr)

    def starts(line: str) -> bool:
        words = shlex.split(f"/nowhere/{line}".replace("FIXED", port))
        done = forward(node, port if is_fixed else "0", "db", "--", *words, HOME=str(tmp_path))
        assert done.returncode in (1, 127) and "hunter2" not in done.stderr, done
        return done.returncode == 127

    never = [
        "redis-cli -u redis://:hunter2@localhost:6379/0", "redis-cli -s redis.sock", "valkey-cli --cluster check {host}:{port}",
        "redis-benchmark --cluster", "mongosh -p hunter2 shop", "mongosh mongodb://localhost", "mongodump --config backup.yaml",
        "mongodump --host localhost --port 27017", "mongosh localhost:27017/shop", "mongosh mongodb+srv://a.test/shop",
        "mysqladmin --port=1", "mariadb -h {host} -P3306", "pg_dump --port=5432", "dropdb -p5432 shop",
        "psql 'host=localhost port = 5432'", "psql -Udev port=5432", "pg_dump -v port=5432", "psql postgres:///shop?port=5432",
        "psql postgres://a:5432,{host}:{port}", "pg_restore --dbname=postgresql://ann:hunter2@localhost:5432/shop",
    ]
    if_fixed = [
        "redis-cli -p FIXED", "redis-cli -u redis://localhost:FIXED", "mongosh localhost:FIXED/shop", "mariadb -P FIXED",
        "psql -h localhost -p FIXED", "psql postgres://[::1]:FIXED/shop", "mongodump --host rs0/{host}:{port}",
        "mongosh mongodb://{host}:{port}/?replicaSet=rs0",
    ]
    always = [
        "psql postgres://ann:1234@localhost/shop", "psql -v port=5432", "psql -Atc 'select 1 where port=5432'",
        "mysqldump -p1234", "mongosh mongodb://{host}:{port}", "mongosh --version", "redis-benchmark -c 2", "redis-cli set a -p 1",
        "mongosh mongodb://{host}:{port}/?replicaSet=rs0&directConnection=true", "pgrep -p 1",
    ]
    assert [line for line in never + if_fixed + always if starts(line)] == if_fixed * is_fixed + always

    # The tools refuse a --host that their file spells differently.
    refusal = forward(node, port if is_fixed else "0", "db", "--", "/nowhere/mongodump", "--config", "backup.yaml").stderr
    assert "--port {port}" in refusal and ("--host {host}" not in refusal) == is_fixed, refusal


def test_the_command_does_not_run_if_the_endpoint_is_disabled_or_needs_a_target(piko, service):
    nodes, db = piko.servers(2, AUTH), unique("db")
    listeners = [
        {"endpoint_id": db, "protocol": "tcp", "addr": service.addr},
        {"endpoint_id": "acme", "protocol": "network", "addr": service.addr},
    ]
    customer = Customer(piko, nodes[0].upstream_url, listeners).start(nodes[0])

    def on_each_node(*words: str, error: str = "") -> None:
        def is_right(node: Node) -> bool:
            done = forward(node, "0", *words, *AS_ANN, "--", "echo", "ran")
            return (done.returncode, done.stdout) == ((1, "") if error else (0, "ran\n")) and error in done.stderr

        eventually(lambda: all(map(is_right, nodes)), what=f"{words}: {error}")

    on_each_node("acme", error="--to HOST:PORT")
    on_each_node("acme", "--to", service.addr)
    for _ in range(2):
        customer.set("disable", db)
        on_each_node(db, error="disabled by its owner")
        customer.set("enable", db)
        on_each_node(db)
