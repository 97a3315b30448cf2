# SPDX-License-Identifier: MIT
# A token that the server has signed never reaches a service, whichever port it is for.

import base64
import json
import os
import time

import jwt
import pytest
from harness.tokens import derived, token
from peer.client import fetch

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]


@pytest.mark.parametrize("is_public", [True, False])
def test_a_service_gets_its_own_tokens_and_none_of_the_server(piko, service, tmp_path, is_public: bool) -> None:
    def issue(*words: str, file: str = "secret") -> str:
        return piko.run("token", *words, "--secret-file", tmp_path / file).out.strip()

    def received(value: str) -> bytes | None:
        own = [] if is_public else [("x-piko-authorization", f"Bearer {client}")]
        assert fetch(node.proxy, "web", headers=[*own, ("Authorization", value)]).status == 200
        return service.request().head.get("authorization")

    piko.tokens = None
    secret = os.urandom(32).hex()
    (tmp_path / "secret").write_text(secret)
    (tmp_path / "other").write_text(os.urandom(32).hex())
    rules = {"access": [{"endpoints": ["web"], "allow": ["everyone"]}]} if is_public else {}
    (tmp_path / "server.yaml").write_text(json.dumps({"secret_file": str(tmp_path / "secret"), **rules}))
    node = piko.server("--config.path", tmp_path / "server.yaml")
    agent = piko.agent("http", node.upstream_url, "web", service.addr, "--connect.token", issue("agent", "web"))
    agent.wait_line(lambda line: line["msg"] == "connected to server")

    client = issue("client", "web")
    claims = jwt.decode(client, options={"verify_signature": False})
    expired = token(claims | {"exp": int(time.time()) - 3600}, derived(secret, "proxy"))
    for held in (issue("agent", "db"), issue("agent", "--device", "device-*"), issue("admin"), issue("client", "db"), expired):
        for value in [f"Bearer {held}", "Basic " + base64.b64encode(f"x:{held}".encode()).decode()] * 2:
            assert received(value) is None, jwt.decode(held, options={"verify_signature": False})

    # Those of a piko server behind the agent, and of a service that shares a key with this one.
    for held in (issue("agent", "db", file="other"), token({"sub": "ann"}, derived(secret, "upstream")), "opaque"):
        assert received(f"Bearer {held}") == f"Bearer {held}".encode()
