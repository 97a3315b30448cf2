# SPDX-License-Identifier: MIT
# `piko forward ENDPOINT -- COMMAND` does not let a command work on another database than the endpoint's.

import os
import shlex
import subprocess

import pytest
from harness.customer import AS_ANN, AUTH, Customer, unique
from harness.piko import Node, binary
from harness.ports import free_port
from harness.real import Postgres, Redis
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


def advice(refused: subprocess.CompletedProcess) -> list[str]:
    assert (refused.returncode, refused.stdout, refused.stderr.count("\n")) == (1, "", 1), refused
    return refused.stderr.split("add the options ")[1].split()


@pytest.mark.slow
def test_the_tools_of_mariadb_are_refused_until_they_get_the_printed_options(piko, tmp_path, request):
    def database(name: str) -> MariaDB:
        (tmp_path / name).mkdir()
        fill = f"create database shop; create table shop.{name} (x int); create user ann; grant all on *.* to ann;"
        started = MariaDB(tmp_path / name, fill)
        request.addfinalizer(started.kill)
        return started

    node, _ = piko.server(), database("laptop")
    piko.agent("tcp", node, "db", database("remote").addr)
    (tmp_path / ".my.cnf").write_text(f"[client]\nuser=ann\nsocket={tmp_path}/laptop/mariadb/socket\n")
    for (tool, *words), expected in [
        (["mysqldump", "shop"], "remote"),
        (["mariadb-check", "shop"], "remote"),
        (["mysqlshow", "shop"], "remote"),
        (["mariadb-admin", "-f", "drop", "shop"], "dropped"),
    ]:
        options = advice(forward(node, "db", "--", tool, *words, HOME=str(tmp_path)))
        assert expected in forward(node, "db", "--", tool, *options, *words, HOME=str(tmp_path)).stdout
    assert advice(forward(node, "db", "--", "mariadb", "-h", "localhost", "-e", "drop database shop", HOME=str(tmp_path)))
    assert (tmp_path / "laptop/mariadb/shop").exists() and not (tmp_path / "remote/mariadb/shop").exists()


def test_redis_cli_is_refused_until_it_gets_the_printed_options(piko, tmp_path, request):
    node, redis = piko.server(), Redis(tmp_path)
    request.addfinalizer(redis.kill)
    piko.agent("tcp", node, "db", redis.addr)
    options = advice(forward(node, "db", "--", "redis-cli", "--version"))
    done = forward(node, "db", "--", "redis-cli", *options, "ping")
    assert (done.stdout, done.stderr) == ("PONG\n", "")


def test_redis_cli_with_another_port_than_the_forwards_leaves_the_local_database_alone(piko, tmp_path, request):
    def database(name: str) -> Redis:
        (tmp_path / name).mkdir()
        started = Redis(tmp_path / name)
        request.addfinalizer(started.kill)
        return started

    def keys(redis: Redis) -> list[str]:
        return subprocess.check_output(["redis-cli", "-u", f"redis://{redis.addr}", "keys", "*"], text=True).split()

    node, laptop, remote, fixed = piko.server(), database("laptop"), database("remote"), str(free_port())
    piko.agent("tcp", node, "db", remote.addr)
    command = "db", "--", "redis-cli", "-h", "127.0.0.1", "-p"
    wrong = [forward(node, address, *command, laptop.addr.partition(":")[2], "set", "wrong", "1") for address in ("0", fixed)]
    assert forward(node, fixed, *command, fixed, "set", "right", "1").returncode == 0
    assert (keys(laptop), keys(remote)) == ([], ["right"])
    assert all(map(advice, wrong))


@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_tool_needs_the_port_of_the_forward(piko, service, tmp_path, is_fixed: bool):
    node, port = piko.server(), str(free_port())
    piko.agent("tcp", node, "db", service.addr)
    (tmp_path / ".my.cnf").write_text("[client]\nport=3306\n")

    def starts(line: str) -> bool:
        words = shlex.split(f"/nowhere/{line}".replace("FIXED", port))
        done = forward(node, port if is_fixed else "0", "db", "--", *words, HOME=str(tmp_path))
        assert done.returncode in (1, 127) and "hunter2" not in done.stderr, done
        return done.returncode == 127

    never = [
        "redis-cli -h localhost flushall", "redis-cli -u redis://:hunter2@localhost:6379/0", "mongosh mongodb://localhost",
        "mongodump --host localhost --port 27017", "mongosh localhost:27017/shop", "mongosh mongodb+srv://a.test/shop",
        "mysqladmin --port=1", "mariadb -h {host} -P3306", "mysqldump -h {host} shop", "psql -h localhost -p 5432",
        "pg_dump --port=5432", "dropdb -p5432 shop", "psql 'host=localhost port=5432'", "psql postgres:///shop?port=5432",
        "pg_restore --dbname=postgresql://ann:hunter2@localhost:5432/shop",
    ]
    if_fixed = [
        "redis-cli -p FIXED", "redis-cli -u redis://localhost:FIXED", "mongosh localhost:FIXED/shop", "mariadb -P FIXED",
        "psql -h localhost -p FIXED", "psql postgres://[::1]:FIXED/shop", "mongodump --host rs0/{host}:{port}",
        "mongosh mongodb://{host}:{port}/?replicaSet=rs0",
    ]
    always = [
        "psql -h localhost shop", "psql postgres://ann:1234@localhost/shop", "psql -v port=5432", "pg_dump -p {port}",
        "psql -Atc 'select 1 where port=5432'", "mysqldump --no-defaults -h{host} -p1234", "mongosh mongodb://{host}:{port}",
        "mongosh mongodb://{host}:{port}/?replicaSet=rs0&directConnection=true", "redis-cli -p {port}", "pgrep -p 1",
    ]
    assert [line for line in never + if_fixed + always if starts(line)] == if_fixed * is_fixed + always


@pytest.mark.slow
def test_psql_with_a_service_runs_only_if_it_reaches_the_endpoint(piko, tmp_path, request):
    def psql(service: str, *words: str) -> subprocess.CompletedProcess:
        return forward(node, "db", "--", "psql", "-XAtc", "show port", *words, HOME=str(tmp_path), PGSERVICE=service)

    node, postgres = piko.server(), Postgres(tmp_path)
    request.addfinalizer(postgres.kill)
    piko.agent("tcp", node, "db", postgres.addr)
    (tmp_path / ".pg_service.conf").write_text(
        f"[other]\nhost=127.0.0.1\nport={free_port()}\nuser=postgres\n[login]\nuser=postgres\n")
    options = advice(psql("other"))
    assert advice(psql("of-the-system")) == advice(psql("login", "service=other")) == options
    assert psql("other", *options).stdout == psql("login").stdout == f"{postgres.port}\n"


@pytest.mark.parametrize("line, error", [
    ("mariadb -h localhost", "Unix socket"), ("mysql --host=localhost -P {port}", "Unix socket"),
    ("mysqldump -hlocalhost shop", "Unix socket"), ("mariadb -S mysql.sock", "Unix socket"),
    ("redis-cli -s redis.sock", "Unix socket"), ("redis-cli -h {host} -p {port} -c set a b", "advertises"),
    ("valkey-cli --cluster check {host}:{port}", "advertises"), ("migrate", "unset PGSERVICE"),
    ("mariadb -h localhost --protocol=TCP", ""), ("mariadb -h {host} -S mysql.sock localhost", ""),
    ("redis-cli -h {host} -p {port} set a -c", ""), ("ssh -p {port} {host}", ""),
    ("redis-benchmark -p {port} -c 2", ""), ("redis-benchmark -p {port} --cluster", "advertises"),
])
def test_an_option_that_leads_elsewhere_is_refused(piko, service, tmp_path, line: str, error: str):
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    done = forward(node, "db", "--", *f"/nowhere/{line}".split(), HOME=str(tmp_path), PGSERVICE="other")
    assert done.returncode == (1 if error else 127) and error in done.stderr, done


def test_only_a_connection_string_names_a_service(piko, service, tmp_path):
    def status(*words: str, tool: str = "psql") -> int:
        return forward(node, "db", "--", f"/nowhere/{tool}", *words, HOME=str(tmp_path)).returncode

    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    assert status("-c", "select 1 from jobs where service='web'") == status("-v", "service=web") == 127
    assert status("user=ann service=web") == status("--dbname=postgres:///?service=web") == 1
    assert status(" dbname = x service = web") == status("-v", "service=web", tool="pg_dump") == 1


def test_the_mariadb_client_is_refused_if_its_option_file_has_another_address(piko, service, tmp_path):
    def status(options: str, *words: str) -> int:
        (tmp_path / ".my.cnf").write_text(options)
        return forward(node, "db", "--", "/nowhere/mariadb", *words, HOME=str(tmp_path)).returncode

    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    for options in ("[client]\nhost = localhost\n", "[mysql]\nport=3306\n"):
        assert [status(options), status(options, "-h", "{host}", "-P", "{port}")] == [1, 127]
    assert status("[client]\nuser=ann\nsocket=mysql.sock\n[mysqld]\nport=3306\n[client_b]\nhost=b\n") == 127


def test_only_an_address_in_the_arguments_lets_a_tool_start(piko, service):
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    for line in ("mysqldump -phunter2 --hex-blob", "redis-cli set hunter2 redis://a:1", "mongosh -p hunter2 shop"):
        refused = forward(node, "db", "--", *f"/nowhere/{line}".split())
        assert advice(refused) and "hunter2" not in refused.stderr
    assert advice(forward(node, "db", "--", "/nowhere/redis-cli", "-h", "{host}", "flushall"))
    for line in ("mysql shop", "mysqldump -h{host}"):
        assert forward(node, "db", "--", *f"/nowhere/{line}".split()).returncode == 127


def test_with_a_fixed_port_a_tool_may_have_its_host_from_a_file(piko, service, tmp_path):
    node, port = piko.server(), str(free_port())
    piko.agent("tcp", node, "db", service.addr)

    def starts(line: str, address: str = port) -> bool:
        done = forward(node, address, "db", "--", *f"/nowhere/{line}".split(), HOME=str(tmp_path))
        assert "add the options" in done.stderr
        return done.returncode == 127

    assert starts("mysqldump --defaults-extra-file=backup.cnf shop") and starts("mongodump --config backup.yaml")
    assert not starts("mysqldump --defaults-extra-file=backup.cnf shop", address="0")
    (tmp_path / ".my.cnf").write_text("[client]\n# host=127.0.0.1\nuser=ann\n")
    assert not starts("mysqldump shop")
    (tmp_path / ".my.cnf").write_bytes(b"[client]\r\n host = 127.0.0.1\r\n")
    assert starts("mysqldump shop")
    assert not starts("mysqldump --no-defaults shop") and not starts("redis-cli FLUSHALL")


def test_the_command_does_not_run_if_the_endpoint_is_disabled_or_needs_a_target(piko, service):
    nodes, db = piko.servers(2, AUTH), unique("db")
    listeners = [
        {"endpoint_id": db, "protocol": "tcp", "addr": service.addr},
        {"endpoint_id": "acme", "protocol": "network", "addr": service.addr},
    ]
    customer = Customer(piko, nodes[0].upstream_url, listeners).start(nodes[0])

    def on_each_node(*words: str, error: str = "") -> None:
        def is_right(node: Node) -> bool:
            done = forward(node, *words, *AS_ANN, "--", "echo", "ran")
            return (done.returncode, done.stdout) == ((1, "") if error else (0, "ran\n")) and error in done.stderr

        eventually(lambda: all(map(is_right, nodes)), what=f"{words}: {error}")

    on_each_node("acme", error="--to HOST:PORT")
    on_each_node("acme", "--to", service.addr)
    for _ in range(2):
        customer.set("disable", db)
        on_each_node(db, error="disabled by its owner")
        customer.set("enable", db)
        on_each_node(db)
