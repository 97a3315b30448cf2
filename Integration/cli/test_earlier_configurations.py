# SPDX-License-Identifier: MIT
# Variables, secrets and keys with which earlier releases or other versions of Piko started.

import os

import jwt
import pytest
from harness.tokens import SECRET, bearer, token
from peer.client import fetch

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]

CHECK = "--config.check", "--config.expand-env"
VALID = "the configuration is valid\n"
OTHER = "another secret, which only this file of the test has"
AGENT = "agent", "http", "web", "3000"
# Not UTF-8. The last byte is a line break, and the others have a meaning in YAML or in lists.
RAW = b"\xff\"[0,1] #2: 3456789\x80\xc3\xa9\xf4\x90\xb8\x81\xfe" * 2 + b"\r"


def signed(run, file, text, env):
    """A token from the secret of `proxy.auth` in a configuration."""
    return run("token", "--config.path", file(text), "--port", "proxy", "--config.expand-env", env=env).text.strip()


@pytest.mark.parametrize(("value", "path", "secret"), [(SECRET, "other", SECRET), (SECRET, "none", SECRET),
                                                       ("", "other", OTHER)], ids=["both", "no file", "empty"])
def test_a_variable_that_is_set_wins_over_its_file(run, file, value, path, secret):
    file(OTHER, "other")
    text = "# or: $KEY_FILE\nproxy: {auth: {hmac_secret_key: $KEY}}\n"
    jwt.decode(signed(run, file, text, {"KEY": value, "KEY_FILE": path}), secret, ["HS256"])


@pytest.mark.parametrize("name", ["TOKEN", "TOKEN_FILE"])
def test_a_configuration_can_offer_a_token_and_a_token_file(piko, service, tmp_path, name):
    piko.tokens = None
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    (tmp_path / "token").write_text(token())
    (tmp_path / "agent.yaml").write_text('connect: {token: "${TOKEN:}", token_file: "${TOKEN_FILE:}"}\n')
    env = {name: token() if name == "TOKEN" else str(tmp_path / "token")}
    piko.agent("http", node, "web", service.addr, "--config.path", tmp_path / "agent.yaml", CHECK[1], env=env)
    assert fetch(node.proxy, "web").status == 200


def test_a_file_that_cannot_be_read_leaves_the_default_of_a_harmless_key(run, file):
    ended = run("server", "--config.path", file("log: {level: '${X:info}'}\n"), *CHECK, env={"X_FILE": "none"})
    assert ended.out == VALID and "log.level: the variable X has no value: the file in X_FILE" in ended.err


@pytest.mark.parametrize("text", [
    "proxy: {auth: {hmac_secret_key: '${X:-a default that everybody can read}'}}",
    "proxy: {auth: {hmac_secret_key: '${NONE:-${X:-a default that everybody can read}}'}}",
    "proxy: {auth: {hmac_secret_key: s, rsa_public_key: '${X:}'}}",
    "proxy: {auth: {hmac_secret_key: s, require_endpoints: $X}}",
    "proxy: {domains: ['${X:a.example}']}",
    "proxy: {limits: {connections: $X}}",
    "admin: {bind_addr: $X}",
    "notify: {url: $X}",
    "upstream: $X",
    "upstream: {auth: {hmac_secret_key: s}, tenants: $X}",
])
def test_a_file_that_cannot_be_read_is_an_error_for_secrets_and_restrictions(run, file, text):
    error = run("server", "--config.path", file(text), *CHECK, env={"X_FILE": "none"}).error
    assert 'the file in X_FILE, "none", cannot be read' in error


@pytest.mark.insecure
@pytest.mark.parametrize("empty", [
    "tenants: ", "tenants: $NONE", "tenants: '${NONE:}'", "auth: {rsa_public_key: '${NONE:}'}",
    "auth: {jwks: {endpoint: '${NONE:}'}}",
])
def test_an_empty_key_is_accepted_only_where_the_port_still_asks_for_tokens(run, file, empty):
    words = "server", "--config.path", file(f"upstream:\n  {empty}\n"), *CHECK
    assert run(*words, "--proxy.auth.hmac-secret-key", SECRET).error.startswith("piko.yaml:2: upstream.")
    assert run(*words, "--upstream.auth.hmac-secret-key", SECRET).out == VALID


@pytest.mark.insecure
@pytest.mark.parametrize(("secret", "out"), [(SECRET, VALID), ("''", ""), ("'${NONE:}'", "")])
def test_empty_tenants_need_a_key_with_a_value_in_the_file(run, file, secret, out):
    text = f"upstream:\n  tenants:\n  auth:\n    hmac_secret_key: {secret}\n"
    assert run("server", "--config.path", file(text), *CHECK).out == out


@pytest.mark.parametrize("form", ["flag", "flag=", "variable"])
def test_a_secret_of_raw_bytes_verifies_tokens(piko, tmp_path, form):
    piko.tokens = None
    (tmp_path / "server.yaml").write_text("admin: {auth: {hmac_secret_key: $KEY}}\n")
    flag, raw = "--admin.auth.hmac-secret-key", os.fsdecode(RAW)
    flags = {"flag": [flag, raw], "flag=": [f"{flag}={raw}"]}
    node = piko.server(*flags.get(form, ["--config.path", tmp_path / "server.yaml", CHECK[1]]), env={"KEY": raw})

    def status(key):
        return node.ask("/status/cluster/nodes", [bearer(token(key=key))]).status

    assert (status(RAW), status(RAW.replace(b"\xff", b"\xfe"))) == (200, 401)
    assert status(RAW.decode(errors="replace").rstrip()) == 200, "what `piko token` of earlier releases signed with"


def test_a_secret_of_raw_bytes_signs_tokens(run):
    raw = os.fsdecode(RAW)
    for ended in (run("token", "--hmac-secret-key", raw), run("token", env={"PIKO_HMAC_SECRET_KEY": raw})):
        jwt.decode(ended.text.strip(), RAW, ["HS256"])


def test_the_text_of_a_raw_secret_is_no_key_if_it_can_be_guessed(piko):
    piko.tokens = None
    raw = bytes(range(0x80, 0xA0))
    node = piko.server("--admin.auth.hmac-secret-key", os.fsdecode(raw))
    for key, status in ((raw, 200), ("\ufffd" * 32, 401)):
        assert node.ask("/status/cluster/nodes", [bearer(token(key=key))]).status == status


@pytest.mark.parametrize("command", [("server",), AGENT], ids=["server", "agent"])
def test_the_stream_window_of_later_versions_of_piko_is_accepted(run, file, command):
    assert run(*command, "--config.path", file("stream: {max_window_size: 4194304}\n"), *CHECK).out == VALID
    assert run(*command, "--stream.max-window-size", "4194304", *CHECK).out == VALID
