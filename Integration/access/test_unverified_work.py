# SPDX-License-Identifier: MIT
# What a client without credentials can make a node compute, and the limits of a token's claims.

import json
import time

import pytest
from harness.fleet import NEW, OLD, Server, signed_with
from harness.tokens import bearer, forged, token
from harness.usage import cpu_time
from harness.workloads import AUDIENCE, JOB, Platform
from peer.client import Client, fetch

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the backend of the tests speaks plain HTTP"),
]
ACCENTED = "system:serviceaccount:vie\u0323\u0302t:" + "e\u0301" * 200


@pytest.fixture
def platform():
    with Platform() as platform:
        yield platform


@pytest.fixture
def server(piko, platform):
    tenants = [{"id": "acme", "endpoints": ["acme-*"], **signed_with(NEW)}]
    entry = platform.entry(subjects=[JOB, ACCENTED, "s" * 2048], reach=["web"], serve=["web"])
    return Server(piko, "node", proxy=signed_with(NEW), upstream={**signed_with(OLD), "tenants": tenants}, workloads=[entry])


def cost(server, port, target, fields):
    """The least CPU time of a refusal."""
    head = f"GET {target} HTTP/1.1\r\nHost: web.localhost\r\n" + "".join(f"{name}: {value}\r\n" for name, value in fields)
    times = []
    for _ in range(3):
        before = cpu_time(server.node.pid)
        with Client(getattr(server.node, port), 60) as client:
            client.send(f"{head}\r\n".encode())
            assert client.response().status == 401
        times.append(cpu_time(server.node.pid) - before)
    return min(times)


def claimed(platform, encoding="utf-8", escapes=False, **claims):
    claims = {"iss": platform.url, "aud": [AUDIENCE] * 200, "sub": JOB, "exp": time.time() + 300, **claims}
    text = json.dumps(claims, ensure_ascii=escapes, separators=(",", ":")).encode(encoding)
    return [bearer(forged({"alg": "ES256", "kid": platform.key[0]}, text))]


REQUESTS = {
    "subject": lambda platform, pair: ("proxy", "/", claimed(platform, sub=pair * 1500)),
    "short subject": lambda platform, pair: ("proxy", "/", claimed(platform, sub=("e" + pair * 60) * 8)),
    "escaped subject": lambda platform, pair: ("proxy", "/", claimed(platform, escapes=True, sub=pair * 500)),
    "name": lambda platform, pair: ("proxy", "/", claimed(platform, aud=AUDIENCE, **{pair * 2900: 1})),
    "tenant": lambda _, pair: ("upstream", "/piko/v1/upstream/web", [bearer(token()), ("x-piko-tenant-id", pair * 15000)]),
    "path": lambda _, pair: ("admin", "/" + pair * 3500, []),
}


@pytest.mark.parametrize("name", REQUESTS)
def test_combining_accents_cost_about_as_much_as_other_letters(server, platform, name):
    plain, accents = (cost(server, *REQUESTS[name](platform, pair)) for pair in ("\u00e9\u00e8", "\u0301\u0316"))
    assert accents < 2 * plain + 0.01, (accents, plain)


def status(server, held):
    """502 means that the token is accepted: the endpoint has no agent."""
    return fetch(server.node.proxy, "web", headers=[bearer(held)]).status


def test_a_subject_with_accents_is_accepted(server, platform):
    assert status(server, platform.sign(ACCENTED, name="\U0001f600" * 30)) == 502


def test_a_token_is_utf_8(server):
    assert [status(server, forged({"alg": "HS256"}, "{}".encode(name), NEW)) for name in ("utf-8", "utf-16-le")] == [502, 401]


def test_the_audiences_and_the_subject_of_a_token_have_limits(server, platform):
    audiences = [AUDIENCE, *map(str, range(255))]
    for sign in (platform.sign, lambda sub, aud: token({"sub": sub, "aud": aud}, NEW)):
        assert status(server, sign("s" * 2048, aud=audiences)) == 502
        assert status(server, sign("s" * 2049, aud=audiences)) == status(server, sign(JOB, aud=[*audiences, "x"])) == 401

    answer = fetch(server.node.proxy, "web", headers=[bearer(platform.sign("s" * 2049))])
    assert "a subject of 2048 bytes" in json.loads(answer.body)["hint"]
