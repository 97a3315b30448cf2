# SPDX-License-Identifier: MIT
# A standby with a bandwidth limit in the reference deployment: PostgreSQL behind a forward, over two failovers.

import concurrent.futures
import subprocess
import time

import pytest
from harness.piko import listening
from harness.real import Postgres, postgres_tools
from harness.usage import eventually

pytestmark = [pytest.mark.long, pytest.mark.namespaces, pytest.mark.timeout(400)]

ADDR = "127.0.0.1:5434"
DUMP = "copy (select repeat(md5(n::text), 30) from generate_series(1, 1000) n) to stdout"


def test_a_limited_standby_serves_postgres_only_while_the_primary_is_gone(deployment):
    site = deployment()
    office, token = site.office, site.issue("agent", "db-sites")
    (office.directory / "second").mkdir()
    with office.entered():
        second = Postgres(office.directory / "second")
    site.cleanup.callback(second.kill)

    def start(name, database, **keys):
        listener = {"endpoint_id": "db-sites", "addr": database.addr, "protocol": "tcp", "compress": True, **keys}
        config = {"connect": {"token": token}, "listeners": [listener]}
        return site.start_daemon(office, name, "agent", config, {"HTTPS_PROXY": site.proxy.url, "NO_PROXY": ""})

    def psql(query):
        command = [*site.laptop.prefix, postgres_tools() / "psql", f"postgres://postgres@{ADDR}", "-Atc", query]
        return subprocess.check_output(command, timeout=90, text=True)

    def ports():
        with concurrent.futures.ThreadPoolExecutor(12) as clients:
            return {int(port) for port in clients.map(psql, ["show port"] * 24)}

    primary = start("primary-0", site.database)
    start("standby", second, standby=True, bandwidth_limit="5Mbit")
    eventually(lambda: sum(node.listeners("db-sites") for node in site.nodes) == 4, 90)
    site.settle()
    site.start_daemon(site.laptop, "sites", "forward", {"ports": [{"addr": ADDR, "endpoint_id": "db-sites"}]}, site.user.env)
    with site.laptop.entered():
        eventually(lambda: listening(ADDR))
    expected = psql(DUMP)

    for number in (1, 2):
        assert ports() == {site.database.port}
        primary.stop()
        assert ports() == {second.port}

        begin = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(8) as clients:
            dumps = clients.map(psql, [DUMP] * 8)
            time.sleep(5)
            node = max(site.nodes, key=lambda node: sum(row["open"] for row in node.status("/status/upstream/agents")))
            node.kill()
            assert all(dump == expected for dump in dumps)
        assert 8 * len(expected) / (time.monotonic() - begin) < 625_000

        node.start()
        primary = start(f"primary-{number}", site.database)
        eventually(lambda: sum(node.listeners("db-sites") for node in site.nodes) == 4, 90)
        site.settle()
    assert ports() == {site.database.port}
