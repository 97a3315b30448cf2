# SPDX-License-Identifier: MIT
# `piko token`: tokens from a secret in the environment, or from the configuration file of a server that accepts them.

import time

import jwt
import pytest

from harness.tokens import SECRET, bearer
from peer.client import fetch

pytestmark = pytest.mark.tokenless("the tests make their own tokens")


def test_a_token_from_the_servers_file_opens_its_port(piko, run, file, tmp_path, service):
    name = file(f"proxy:\n  auth: {{hmac_secret_key: '{SECRET}', audience: me, issuer: us}}\n")
    node = piko.server("--config.path", tmp_path / name)
    piko.agent("http", node, "web", service.addr)
    words = ["token", "--config.path", name, "--endpoint", "web,db"]
    token = run(*words, "--port", "proxy", "--expiry", "2d").text.strip()
    assert fetch(node.proxy, "web", headers=[bearer(token)]).status == 200
    assert fetch(node.proxy, "other", headers=[bearer(token)]).status == 401
    claims = jwt.decode(token, SECRET, ["HS256"], audience="me", issuer="us")
    assert claims["piko"] == {"endpoints": ["web", "db"]} and abs(claims["exp"] - time.time() - 2 * 86400) < 60

    assert run(*words).error == "--port: expected proxy, upstream or admin, since --config.path is set"
    error = "upstream.auth.hmac_secret_key: expected a secret in the file; or set secret_file"
    assert run(*words, "--port", "upstream").error == error


def test_a_token_from_the_environment_permits_all_endpoints(run):
    token = run("token", env={"PIKO_HMAC_SECRET_KEY": SECRET}).text.strip()
    assert list(jwt.decode(token, SECRET, ["HS256"])) == ["exp", "iat", "jti"]


@pytest.mark.parametrize("words", [("--endpoint", ""), ("--endpoint=",), ("--endpoint", " "), ("--endpoint", ",")])
def test_an_empty_endpoint_makes_no_token(run, words):
    """A variable without a value must not become a token for all endpoints."""
    answer = run("token", *words, env={"PIKO_HMAC_SECRET_KEY": SECRET})
    assert answer.error.startswith("--endpoint: expected the name of an endpoint")


def test_it_makes_no_token_that_a_server_would_refuse_for_its_length(run):
    def make(count):
        return run("token", *(f"--endpoint=customer-{number:04}" for number in range(count)), env={"PIKO_HMAC_SECRET_KEY": SECRET})

    assert len(jwt.decode(make(700).text.strip(), SECRET, ["HS256"])["piko"]["endpoints"]) == 700
    assert "a token of 16384 bytes" in make(800).error


def test_a_token_for_the_admin_port_names_no_endpoint(run, file):
    name = file(f"admin: {{auth: {{hmac_secret_key: '{SECRET}'}}}}\n")
    words = ["token", "--config.path", name, "--port", "admin"]
    assert "piko" not in jwt.decode(run(*words).text.strip(), SECRET, ["HS256"])
    assert run(*words, "--endpoint", "web").error.startswith("--endpoint: expected none with --port admin")
