# SPDX-License-Identifier: MIT
# A user of databases in the reference deployment, with psql at a terminal.

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
from harness.piko import binary
from harness.terminal import CTRL_C, ForegroundJob
from harness.usage import PATIENCE, eventually

from .reference.deployment import PORTS, Deployment
from .results import Result

pytestmark = [pytest.mark.namespaces, pytest.mark.timeout(300)]
PSQL = ["psql", "-X", "-A", "-t", "-P", "pager=off", "-U", "postgres"]


@contextlib.contextmanager
def typed(deployment: Deployment, env: dict[str, str], *words: object) -> Iterator[ForegroundJob]:
    """A command at the laptop that leads to the prompt of psql."""
    with contextlib.closing(ForegroundJob([*deployment.laptop.prefix, *words], env)) as job:
        job.shows("postgres=# ")
        yield job


def query(deployment: Deployment, text: str) -> str:
    """Asks the database in the office, without piko."""
    command = [*deployment.office.prefix, *PSQL, "-h", "127.0.0.1", "-p", str(deployment.database.port), "-c", text]
    return subprocess.check_output(command, text=True, timeout=PATIENCE).strip()


def cancels(deployment: Deployment, psql: ForegroundJob) -> None:
    psql.type("select pg_sleep(60);\n")
    eventually(lambda: query(deployment, "select count(*) from pg_stat_activity where wait_event = 'PgSleep'") == "1")
    psql.type(CTRL_C)
    psql.shows("canceling statement due to user request")
    psql.type("select 'still ' || word from mine;\n")
    psql.shows("still here")


def test_two_commands_lead_to_psql_and_a_second_database_needs_no_restart(
    deployment: Callable[..., Deployment],
) -> None:
    site = deployment()
    user = site.log_in("ben", groups=["dba"])
    with typed(site, user.env, binary(), "forward", "db-orders", "--", *PSQL) as psql:
        psql.type("create temporary table mine as select 'here' as word;\n")
        cancels(site, psql)
        node = site.busiest()
        node.kill()
        site.settle()
        cancels(site, psql)
        node.start()
        site.settle()
        cancels(site, psql)
        psql.type("\\q\n")
        assert psql.wait() == 0
    listing = json.loads(user.run("forward", "list", "-o", "json").communicate(timeout=PATIENCE)[0])
    assert {row["endpoint_id"] for row in listing["endpoints"]} == {"db-orders", "api", "echo", site.endpoints[-1]}

    host, port = PORTS["db-orders"].split(":")
    with typed(site, {}, *PSQL, "-h", host, "-p", port) as psql:
        psql.type("begin; create table orders as select 42 as id;\n")
        psql.shows("postgres=*# ")
        billing = site.add_database("db-billing")
        config = json.loads(site.forward.config.read_text())
        for port in ("5434", "5435"):
            config["ports"].append({"addr": port, "endpoint_id": "db-billing"})
            site.forward.config.write_text(json.dumps(config))
            assert site.forward.reload()["applied"] == "ports"
            command = [*site.laptop.prefix, *PSQL, "-h", host, "-p", port, "-c", "show port"]
            assert subprocess.check_output(command, timeout=PATIENCE).strip() == str(billing.port).encode()
        psql.type("commit;\n")
        psql.shows("COMMIT")
    assert query(site, "select id from orders") == "42"


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_sleeping_laptop_holds_its_locks_for_about_four_minutes(
    deployment: Callable[..., Deployment], result: Result
) -> None:
    site = deployment()
    with typed(site, site.user.env, binary(), "forward", "db-orders", "--", *PSQL) as psql:
        psql.type("select 'is' || ' locked', pg_advisory_lock(1);\n")
        psql.shows("is locked")
        time.sleep(2)  # keepalive probes begin only when everything is acknowledged
        with site.laptop.stalled():
            start = time.monotonic()
            while query(site, "select pg_try_advisory_lock(1)") == "f" and time.monotonic() < start + 400:
                time.sleep(2)
            result["seconds"] = seconds = round(time.monotonic() - start)
    assert 120 <= seconds <= 270
