# SPDX-License-Identifier: MIT
# Host names that only a module of /etc/nsswitch.conf knows. The static program asks `getent` for them
# (scripts/static/resolver.c); here that is a script, which records each call.

import concurrent.futures
import os
import pathlib
import time

import pytest
from harness.dns import dns, with_hosts
from harness.piko import Piko
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply

pytestmark = [pytest.mark.slow, pytest.mark.namespaces]

GETENT = """#!/bin/sh
echo "$*" >>"$0.calls"
[ -e "$0.knows" ] && echo "127.0.0.1       STREAM $2"
"""
HOSTS = "127.0.0.1 localhost\n# 127.0.0.1 camera.local\n127.0.0.1\tdb DB.corp.local # the database\n"
CACHE_SECONDS = 5


@pytest.fixture
def web(piko: Piko, tmp_path: pathlib.Path):
    """Starts an agent for a host name, and returns a function that makes it open a new connection to the service."""
    (tmp_path / "getent").write_text(GETENT)
    (tmp_path / "getent").chmod(0o755)
    (tmp_path / "getent.calls").touch()
    (tmp_path / "hosts").write_text(HOSTS)
    node = piko.server()
    with dns(tmp_path) as command, Service(reply(headers=[("Connection", "close")])) as service:
        prefix = [*command, *with_hosts(tmp_path / "hosts")]

        def start(name: str):
            address = f"{name}:{service.addr.rpartition(':')[2]}"
            piko.agent("http", node, "web", address, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"}, prefix=prefix)
            return lambda *_: fetch(node.proxy, "web").status

        yield start


def calls(directory: pathlib.Path) -> list[str]:
    return (directory / "getent.calls").read_text().splitlines()


def test_a_name_in_the_hosts_file_starts_no_process(web, tmp_path: pathlib.Path) -> None:
    assert web("db.corp.local")() == 200
    assert calls(tmp_path) == []


@pytest.mark.parametrize("name", ["camera.local", "guest.unknown", "guest.servfail"])
def test_connections_share_the_result_of_a_module_even_if_dns_fails(web, tmp_path: pathlib.Path, name: str) -> None:
    (tmp_path / "getent.knows").touch()
    begin = time.monotonic()
    request = web(name)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(request, range(40))) == [200] * 40
    assert set(calls(tmp_path)) == {f"ahosts {name}"}
    assert len(calls(tmp_path)) <= 1 + (time.monotonic() - begin) / CACHE_SECONDS


def test_a_name_that_appears_later_is_found(web, tmp_path: pathlib.Path) -> None:
    request = web("camera.local")
    assert request() == 502
    (tmp_path / "getent.knows").touch()
    eventually(lambda: request() == 200, 30, "the end of the cached result")
