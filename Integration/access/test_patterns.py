# SPDX-License-Identifier: MIT
# An endpoint pattern that can never apply stops the start, a reload, `--config.check` and `piko token`.

import json
import re
import signal
import time

import pytest
from harness.durations import timed
from harness.fleet import NEW, OLD, Server, claims, signed_with
from harness.tokens import token
from harness.usage import eventually
from peer.client import fetch

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]
PUBLIC = {"endpoints": ["*"], "allow": ["everyone"]}
LOGIN = {"issuer": "https://sso.example.com", "client_id": "piko", "client_secret": NEW}
WORKLOAD = {"name": "job", "issuer": "https://ci.example.com", "audience": "piko", "subjects": ["job"]}


def run(piko, *words, proxy=None, **sections):
    proxy = {**signed_with(NEW), "domains": ["piko.example.com"], **(proxy or {})}
    file = piko.directory / "patterns.yaml"
    file.write_text(json.dumps({"proxy": proxy, "upstream": signed_with(OLD), "admin": signed_with(OLD), **sections}))
    return piko.run(*words, "--config.path", file, timeout=180)


@pytest.mark.parametrize("key, sections", [
    ("access[0].endpoints", lambda name: {"access": [{"endpoints": [name], "allow": ["token"]}, PUBLIC]}),
    ("serve[0].endpoints", lambda name: {
        "proxy": {"public_url": "https://*.piko.example.com"}, "login": LOGIN, "access": [PUBLIC],
        "serve": [{"endpoints": [name], "allow": ["ann@example.com"]}]}),
    ("proxy.shared_caching", lambda name: {"proxy": {"shared_caching": [name]}}),
    ("upstream.tenants[0].endpoints", lambda name: {"upstream": {"tenants": [{"id": "a", "endpoints": [name], **signed_with(OLD)}]}}),
    ("workloads[0].reach", lambda name: {"workloads": [{**WORKLOAD, "reach": [name]}]}),
    ("workloads[0].serve", lambda name: {"workloads": [{**WORKLOAD, "serve": [name]}]}),
], ids=lambda value: value if isinstance(value, str) else "")
def test_the_check_refuses_a_pattern_that_no_endpoint_matches(piko, key, sections):
    for name in ("docs, wiki", "docs.piko.example.com"):
        done = run(piko, "server", "--config.check", **sections(name))
        assert done.child.returncode == 1 and f"{key}: expected " in done.log and name in done.log, done.log
    done = run(piko, "server", "--config.check", **sections("docs.v2"))
    assert done.child.returncode == 0, done.log


@pytest.mark.parametrize("rules, error", [
    ([{"endpoints": ["docs - wiki"], "allow": ["token"]}, PUBLIC], 'got "docs - wiki"'),
    ([{**PUBLIC, "endpoints": ["wi*"]}, {"endpoints": ["docs", "wiki"], "allow": ["token"]}], '"wiki" is never reached'),
], ids=["two names", "shadowed"])
def test_such_a_rule_stops_a_start_and_leaves_a_running_server_closed(piko, rules, error):
    server = Server(piko, "node", proxy=signed_with(NEW), access=[{"endpoints": ["docs", "wiki"], "allow": ["token"]}, PUBLIC])
    with server.tunnel(token({}, OLD), "wiki"):
        eventually(lambda: server.serves("wiki"))
        server.file.write_text(json.dumps({**server.sections, "access": rules}))
        server.node.signal(signal.SIGHUP)
        assert error in server.node.wait_line(lambda line: line["msg"] == "configuration not changed")["error"]
        assert fetch(server.node.proxy, "wiki").status == 401

    done = piko.run("server", "--config.path", server.file, env={"PIKO_INSECURE": "1"})
    assert done.child.returncode == 1 and error in done.log, done.log


def test_piko_token_refuses_a_pattern_that_no_endpoint_matches(piko):
    for name in ("docs wiki", "https://docs", "docs/"):
        for words, key in ((["client", name], "ENDPOINT"), (["--port", "proxy", "--endpoint", name], "--endpoint")):
            done = run(piko, "token", *words)
            assert done.child.returncode == 1 and f"{key}: expected " in done.log, done.log

    names = ["docs.v2", "shop/api", "shop/v*", "acme/db.corp:5432", "*"]
    assert claims(run(piko, "token", "client", *names).out.strip())["piko"]["endpoints"] == names


def test_an_endpoint_below_the_servers_domain_gets_a_token_and_a_rule(piko):
    name = "box1.piko.example.com"
    for kind in ("agent", "client"):
        done = run(piko, "token", kind, name)
        assert claims(done.out.strip())["piko"]["endpoints"] == [name] and "looks like a host name" in done.log
    assert run(piko, "token", "client", "box1", "docs.v2").log == ""

    def check(pattern):
        return run(piko, "server", "--config.check", access=[{"endpoints": [pattern], "allow": ["token"]}])

    assert re.search(r'such as "box1", .* write "box1\.\*"', check(name).log) and check("box1.*").child.returncode == 0


@pytest.mark.parametrize("words, meant", [
    (["acme", "db.corp:5432"], "acme/db.corp:5432"), (["acme,db.corp:5432"], "acme/db.corp:5432"),
    (["acme/db.corp:5432,web.corp:80"], "acme/web.corp:80"), (["localhost:22", "acme"], "acme/localhost:22"),
    (["acme", "[fd00::1]:5432"], "acme/[fd00::1]:5432"), (["acme", "10.0.0.0/8:*"], "acme/10.0.0.0/8:*"),
    (["acme", "fd00::1:5432"], "acme/fd00::1:5432"), (["acme", "db.corp:5432/orders"], "acme/db.corp:5432/orders"),
], ids=lambda value: value if isinstance(value, str) else "")
def test_a_target_that_is_a_name_of_its_own_is_refused(piko, words, meant):
    workloads = [{**WORKLOAD, "reach": ",".join(words).split(",")}]
    for done in (run(piko, "token", "client", *words), run(piko, "server", "--config.check", workloads=workloads)):
        assert done.child.returncode == 1 and f'as in "{meant}"' in done.log, done.log


def test_names_that_only_resemble_a_target_get_a_token(piko):
    for names in (["acme", "sensor:17", "acme/db.corp", "shop.v2/db.corp:5432", "shop/a.b/orders"], ["db.corp:5432"]):
        assert claims(run(piko, "token", "client", *names).out.strip())["piko"]["endpoints"] == names


@timed(10)
def test_thousands_of_rules_are_checked_quickly(piko, limit):
    rules = [{"endpoints": [f"customer-{n}", f"customer-{n}-*", f"shop/api/{n}"], "allow": ["token"]} for n in range(5000)]
    begin = time.monotonic()
    done = run(piko, "server", "--config.check", access=[*rules, PUBLIC])
    assert done.child.returncode == 0 and time.monotonic() - begin < limit, done.log
