# SPDX-License-Identifier: MIT
# No token that is in use ends without a warning.

import contextlib
import os
import time
import types

import jwt
import pytest
from harness.piko import binary
from harness.private import PrivateServer, new_secret
from harness.process import PikoProcess
from harness.tenants import Backend
from harness.terminal import ForegroundJob
from harness.tokens import derived, token
from harness.usage import eventually

pytestmark = [pytest.mark.plain("the test writes the file"), pytest.mark.tokenless("the test writes the file")]

OLD, NEW = new_secret(), new_secret()
DAY = 86400


def aged(port, name, age=27, left=3, **more):
    now = int(time.time())
    claims = {"sub": name, "iat": age and now - age * DAY, "exp": int(now + left * DAY), **more}
    return token({key: value for key, value in claims.items() if value is not None}, derived(OLD, port))


def expiry(held):
    return jwt.decode(held, options={"verify_signature": False})["exp"]


def problems(server):
    rows = Backend(server.node, server.token("admin", "--expiry", "1h")).ask("GET", "/status/problems")[1]["problems"]
    return {row["subject"]: row for row in rows if row["kind"] == "token_ends"}


@pytest.mark.slow
def test_tokens_of_clients_and_operators_are_listed_until_any_node_sees_their_successors(piko):
    first = PrivateServer(piko, "one", OLD)
    second = PrivateServer(piko, "two", OLD, join=first)
    quiet = [aged("proxy", "job", age=1), aged("proxy", "undated", age=None, left=0.1), aged("proxy", "fresh", left=8)]
    for held in (*quiet, aged("proxy", "backend"), aged("admin", None, left=0.5, piko={"scope": "read"})):
        assert first.accepts(held)
    for other in (first.token("admin", "--name", "backend"), first.token("client", "*", "--name", "backend", "--expiry", "4d")):
        assert first.accepts(other)

    eventually(lambda: set(problems(second)) == {"client", "admin"}, 30)
    found = problems(second)
    assert found["client"]["problem"].startswith("The client token of backend expires in ")
    assert (found["client"]["level"], found["admin"]["level"]) == ("soon", "now")

    assert second.accepts(first.token("client", "*", "--name", "backend"))
    assert second.accepts(first.token("admin", "--scope", "read"))
    eventually(lambda: not problems(first) and not problems(second), 30)


@pytest.mark.slow
def test_a_tunnel_whose_token_would_be_refused_is_critical_until_the_token_is_valid_again(piko, service):
    server = PrivateServer(piko, "one", OLD)
    server.agent("http", "acme", service.addr, server.run("server", "tenant", "add", "acme"))
    server.agent("http", "web", service.addr, server.token("agent", "web", "--name", "shop"))
    assert server.reload(NEW) is None
    found = eventually(lambda: problems(server), 30)["refused"]
    assert (found["level"], found["problem"]) == ("now", "The tokens of acme and shop would be refused now.")

    assert server.reload(NEW, OLD) is None
    eventually(lambda: not problems(server), 30)
    server.run("server", "tenant", "keep-tokens")
    assert server.reload(NEW) is None
    assert eventually(lambda: problems(server), 30)["refused"]["problem"] == "The token of shop would be refused now."


@pytest.mark.slow
def test_a_token_that_is_renewed_in_its_file_or_short_lived_is_not_critical(piko, service):
    server = PrivateServer(piko, "one", OLD, upstream={"auth": {"disable_disconnect_on_expiry": True, "leeway": "0s"}})
    server.agent("http", "job", service.addr, server.token("agent", "job", "--name", "job", "--expiry", "5s"))
    renewed, late = (
        server.agent("http", name, service.addr, server.token("agent", name, "--name", name)) for name in ("web", "db")
    )
    server.write(NEW)
    renewed.file.write_text(server.token("agent", "web", "--name", "web"))
    assert server.reload(NEW) is None
    assert eventually(lambda: problems(server), 30)["refused"]["problem"] == "The token of db would be refused now."

    late.file.write_text(server.token("agent", "db", "--name", "db"))
    eventually(lambda: not problems(server), 30)


@pytest.mark.slow
def test_when_a_port_begins_to_require_tokens_only_agents_without_one_are_critical(piko, service):
    server = PrivateServer(piko, "one", gossip={"keys": [derived(OLD, "gossip")]})
    server.agent("http", "web", service.addr, aged("upstream", "web", left=100))
    piko.agent("http", server.node, "db", service.addr)
    assert server.reload(OLD) is None
    assert eventually(lambda: problems(server), 30)["refused"]["problem"] == "The token of db would be refused now."


def test_a_terminal_shows_when_a_new_token_expires(piko, tmp_path):
    (tmp_path / "secret").write_text(OLD)
    words = ["token", "admin", "--expiry", "1y", "--secret-file", tmp_path / "secret"]
    assert piko.run(*words).log == ""
    with contextlib.closing(ForegroundJob(["sh", "-c", '"$@" >"$0"', tmp_path / "token", binary(), *words])) as job:
        assert job.wait() == 0
        end = expiry((tmp_path / "token").read_text().strip())
        job.shows(time.strftime("expires at %FT%TZ", time.gmtime(end)))
    assert abs(end - time.time() - 365 * DAY) < 60


def test_agent_and_forward_show_the_expiry_and_a_forward_warns_in_its_last_week(piko, service):
    def date(held):
        return time.strftime("%FT%TZ", time.gmtime(expiry(held)))

    def status(kind):
        done = piko.start(PikoProcess, "status", [kind, "status"], user=user)
        done.checked = True
        done.wait(30)
        return done.out

    # The commands report all processes of their user.
    user = types.SimpleNamespace(pw_uid=30_000_000 + os.getpid(), pw_gid=65534)
    server = PrivateServer(piko, "one", OLD)
    held = aged("upstream", "db", left=100)
    piko.agent("tcp", server.node.upstream_url, "db", service.addr, "--connect.token", held, user=user)
    eventually(lambda: f"token expires at {date(held)}" in status("agent"))

    for age, left, warns in ((27, 3, True), (27, 8, False), (1, 2, False)):
        held = aged("proxy", "ann", age, left)
        forward = piko.forward(server.node, "db", "--connect.token", held, user=user)
        eventually(lambda held=held: f"token expires at {date(held)}" in status("forward"))
        forward.stop()
        assert [line["expires"] for line in forward.lines() if line["msg"] == "token expires soon"] == [date(held)] * warns
