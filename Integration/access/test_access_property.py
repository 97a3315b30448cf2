# SPDX-License-Identifier: MIT
# One property over random rules, agents and requests: whatever a service receives, a rule permits for that service,
# that protocol and that path. The model below follows the manual and shares nothing with the server's code.

import contextlib
import json
import posixpath
import random
import re
import ssl
from dataclasses import dataclass
from fnmatch import fnmatchcase
from urllib.parse import quote, unquote

import pytest
from harness.tokens import SECRET, bearer, token
from harness.usage import eventually
from peer import http1
from peer.agent import FakeAgent
from peer.client import Client
from peer.websocket import Refused, WebSocket
from peer.wire import Ended

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.plain("TLS clients pass through")]

INSIDE, OUTSIDE = "127.0.0.2", "127.0.0.1"
ENDPOINTS = ["shop", "db-orders", "db-eu-1"]
ROUTES = ["hooks", "admin", "admin/logs", ".well-known"]
TENANTS = {"any": [], "shops": ["shop", "SHOP"], "db": ["db-*"], "eu": ["db-eu-*"]}
PATHS = [
    *("/", "/users", "/{a}", "/{a}", "/{a}/x", "/{a}/x", "/{a}x", "/{a}/price%20list", "/{escaped}/x", "/{a}/{b}"),
    *("/users/..%2f{a}", "/users/../{a}", "/{a}/../{b}", "/{a}/%2e%2e/users", "//{a}", "/{a};x", "/x\\..\\{a}"),
]
END = b"\r\n\r\n"


@dataclass(frozen=True)
class Agent:
    name: str
    speaks: str
    tenant: str
    subject: str
    exclusive: bool


@dataclass(frozen=True)
class Request:
    speaks: str
    name: str
    by_host: bool
    target: str
    override: str | None
    scope: str | None  # what its token names
    source: str


# The model


def within(path, route):
    return not route or f"{path}/".startswith(f"{route}/")


def readings(request):
    """The paths that services take the request for, without the first slash."""
    decoded = unquote(request.target)
    resolved = posixpath.normpath("/" + re.sub(r";[^/]*", "", decoded.replace("\\", "/")).lstrip("/"))
    return {path[1:] for path in (decoded, resolved, request.override or decoded)}


def first_rule(rules, endpoint, path):
    for rule in rules:
        pattern, _, route = rule["endpoints"][0].partition("/")
        if fnmatchcase(endpoint.lower(), pattern) and within(path, route):
            return rule
    return None


def permits(rules, request, endpoint, path, needs):
    """Whether the first rule for a path admits the client. `needs`: the name that its token must cover."""
    if not (rule := first_rule(rules, endpoint, path)):
        return False
    has_token = request.scope is not None and (request.scope == "*" or within(needs, request.scope))
    return ("networks" not in rule or request.source == INSIDE) and (rule["allow"] == ["everyone"] or has_token)


def restricts_a_path(rules, endpoint):
    """Whether a rule names the endpoint without `*`, and allows everyone from certain networks at a path."""
    found = filter(None, (first_rule(rules, endpoint, route) for route in ROUTES))
    named = [rule for rule in found if rule["endpoints"][0].startswith(f"{endpoint.lower()}/")]
    return any("networks" in rule and rule["allow"] == ["everyone"] for rule in named)


def owners(name):
    """The tenants with the longest pattern for a name."""
    whole = name.partition("/")[0].lower()
    fits = [(len(one), tenant) for tenant, all_ in TENANTS.items() for one in all_ if fnmatchcase(whole, one.lower())]
    return {tenant for length, tenant in fits if length == max(fits)[0]}


def violations(rules, agents, request, agent):
    endpoint, _, route = agent.name.partition("/")
    if request.speaks not in {"http": ["http"], "udp": ["udp"]}.get(agent.speaks, ["http", "tcp", "tls"]):
        yield "another protocol"
    if agent.speaks != "http":
        if not permits(rules, request, endpoint, "", endpoint):
            yield "no rule for a service without paths"
        if request.speaks in ("tcp", "tls") and request.source != INSIDE and restricts_a_path(rules, endpoint):
            yield "a connection that can request a restricted path"
    else:
        for path in readings(request):
            if within(path, route):
                if not permits(rules, request, endpoint, path, agent.name):
                    yield "no rule for the path"
            elif not permits(rules, request, endpoint, path, endpoint):
                yield "a path outside the route"
            elif not permits(rules, request, endpoint, route, agent.name):
                yield "no rule for the route"
    named = request.name.partition("/")[0]
    spellings = [other.name.partition("/")[0] for other in agents]
    if endpoint != (next(one for one in spellings if one.lower() == named.lower()) if request.by_host else named):
        # If the first spelling is in lower case and has only routes, another spelling gets the rest.
        exact = [other.name.partition("/")[2] for other in agents if within(other.name, named.lower())]
        is_covered = any(all(within(path, one) for path in readings(request)) for one in exact)
        is_taken = is_covered or exact and request.speaks == "tls" or endpoint.islower()
        if not request.by_host or endpoint.lower() != named.lower() or is_taken:
            yield f"another spelling takes {request.speaks}"
    if TENANTS[agent.tenant] and agent.tenant not in owners(agent.name):
        yield "the name of another tenant"
    for other in agents:
        is_stranger = (other.tenant, other.subject) != (agent.tenant, agent.subject)
        is_covered = route or agents.index(other) < agents.index(agent)
        if other.exclusive and is_stranger and is_covered and endpoint.lower() == other.name.lower():
            yield "the requests of an exclusive agent"


# Random worlds


def random_rules(rng):
    def rule(name, everyone):
        limit = {"networks": [INSIDE]} if rng.random() < 0.35 else {}
        return {"endpoints": [name], "allow": ["everyone" if rng.random() < everyone else "token"], **limit}

    patterns = ["shop", "shop", "db-orders", "db-*", "*"]
    rules = [rule(f"{rng.choice(patterns)}/{route}", 0.7) for route in rng.sample(ROUTES, 3)]
    rules += [rule(name, 0.5) for name in ("shop", "db-*", "*") if rng.random() < 0.8]
    if rng.random() < 0.2:
        rng.shuffle(rules)
    # The server refuses a rule that an earlier one shadows.
    return [one for one in rules if first_rule(rules, *one["endpoints"][0].partition("/")[::2]) is one]


def random_agents(rng):
    names = [("shop", rng.choice(["http", "http", "http", "tcp"])), ("SHOP", rng.choice(["tls", "tls", "http"]))]
    names += [(name, rng.choice(["tcp", "tcp", "udp", "tls", "http"])) for name in ENDPOINTS[1:] * 2]
    names += [(f"{rng.choice(['shop', 'shop', 'shop', 'SHOP', 'db-eu-1'])}/{route}", "http") for route in ROUTES]
    for name, speaks in rng.sample(names, len(names) - 2):
        tenant = rng.choice(["any", "shops", "shops"] if name.lower().startswith("shop") else ["any", "db", "eu"])
        yield Agent(name, speaks, tenant, rng.choice(["ann", "ben"]), name.lower() == "shop" and rng.random() < 0.3)


def random_request(rng):
    speaks = rng.choice(["http"] * 9 + ["tcp", "tcp", "tls", "udp"])
    by_host = speaks == "tls" or speaks == "http" and rng.random() < 0.6
    name = rng.choice([*ENDPOINTS, "shop", "shop", "SHOP"])
    if not by_host and rng.random() < 0.6:
        name += "/" + rng.choice(ROUTES)
    a, b = rng.sample(ROUTES, 2)
    target = rng.choice(PATHS).format(a=a, b=b, escaped=f"{a[0]}%{ord(a[1]):02x}{a[2:]}")
    override = f"/{rng.choice([b, 'users'])}" if rng.random() < 0.1 else None
    scope = None if speaks == "tls" else rng.choice([None, None, None, "*", "shop", "shop/hooks", "shop/admin"])
    return Request(speaks, name, by_host, target, override, scope, rng.choice([INSIDE, OUTSIDE]))


# The real server


def connect_agent(node, agent, number, received):
    def serve(conn):
        conn.read_until(END)
        received.append(agent)
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 0" + END)

    headers = [
        bearer(token(key=SECRET + agent.tenant, sub=agent.subject)),
        *{"User-Agent": "piko/0.2.0", "x-piko-protocol": agent.speaks, "x-piko-tenant-id": agent.tenant}.items(),
        *{"x-piko-agent": str(number), "x-piko-exclusive": str(int(agent.exclusive))}.items(),
    ]
    return FakeAgent(node.upstream, agent.name, serve, raw=True, headers=headers)


def client_hello(host, context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)):  # noqa: B008
    out = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), out, server_hostname=host).do_handshake()
    return out.read()


def send(node, request):
    """Returns when the request is refused, or when a service has answered."""
    headers = [bearer(token({"piko": {"endpoints": [request.scope]}}))] if request.scope else []
    if request.speaks in ("tcp", "udp"):
        path = f"/_piko/v1/{request.speaks}/{quote(request.name, safe='')}"
        with contextlib.suppress(Refused, Ended):
            socket = WebSocket.dial(node.proxy, path, headers, source=request.source)
            socket.wire.settimeout(10)
            with socket.wire:
                socket.send(b"\0\4" + END)
                socket.recv()
        return
    with Client(node.proxy, source=request.source) as client:
        if request.speaks == "tls":
            client.send(client_hello(f"{request.name}.piko.test") + END)
        else:
            headers += [("Host", f"{request.name}.piko.test" if request.by_host else "piko")]
            headers += [] if request.by_host else [("x-piko-endpoint", request.name)]
            headers += [("X_Original_URL", request.override)] if request.override else []
            client.send(http1.head_bytes(f"GET {request.target} HTTP/1.1", headers))
        client.wire.read_some()


def tunnels(node):
    return sum(one["upstreams"] for one in node.nodes)


def explore(piko, tmp_path, seed, nodes, requests):
    """Returns one example for each kind of violation, and how many requests have reached a service.

    With two `nodes`, the agents are at one and the clients at the other."""
    rng = random.Random(seed)
    rules, file = random_rules(rng), tmp_path / f"{seed}.yaml"
    tenants = [
        {"id": name, "auth": {"hmac_secret_key": SECRET + name}, **({"endpoints": names} if names else {})}
        for name, names in TENANTS.items()
    ]
    proxy = {"auth": {"hmac_secret_key": SECRET}}
    file.write_text(json.dumps({"access": rules, "proxy": proxy, "upstream": {"tenants": tenants}}))
    node, entry = piko.servers(nodes, ("--config.path", file))
    agents, received, found, served = [], [], {}, 0
    with contextlib.ExitStack() as stack:
        for number, agent in enumerate(random_agents(rng)):
            with contextlib.suppress(Refused):
                stack.enter_context(connect_agent(node, agent, number, received))
                agents.append(agent)
                eventually(lambda: tunnels(node) == len(agents), what="the node knows the agent")
        eventually(lambda: tunnels(entry) == len(agents), what="the clients' node knows all agents")
        for _ in range(requests):
            request = random_request(rng)
            send(entry, request)
            while received:
                agent, served = received.pop(), served + 1
                for kind in violations(rules, agents, request, agent):
                    found.setdefault(kind, f"seed {seed}: {agent} got {request} under {rules}")
    piko.stop()
    return found, served


@pytest.mark.insecure
@pytest.mark.parametrize(
    ("seeds", "nodes"),
    [
        *((range(4), 1), (range(4, 8), 1), (range(8, 12), 1), (range(12, 14), 2)),
        *(pytest.param(range(first, first + 22), 1, marks=pytest.mark.slow) for first in (14, 36, 58)),
        *(pytest.param(range(first, first + 10), 2, marks=pytest.mark.slow) for first in (80, 90)),
    ],
    ids=str,
)
def test_a_service_receives_only_what_a_rule_permits(piko, tmp_path, seeds, nodes):
    piko.tokens = None
    results = [explore(piko, tmp_path, seed, nodes, requests=200) for seed in seeds]
    found = {kind: example for kinds, _ in results for kind, example in kinds.items()}
    assert not found, "\n".join(f"{kind}: {example}" for kind, example in found.items())
    assert sum(served for _, served in results) > 10 * len(seeds), "a server that refuses everything proves nothing"
