# SPDX-License-Identifier: MIT
# The configuration of each process: everything on, and what a reload can change differs from time to time.

import json
import pathlib
import random
from typing import Any

from harness.certificates import Identity
from harness.tokens import SECRET
from peer import provider

Settings = dict[str, Any]

GOSSIP_KEY = "cGxheWVyLXBsYXllci1wbGF5ZXItcGxheWVyLXBsYXk="
WEB, ECHO, ECHO_TLS, NOBODY = 3000, 5432, 4433, 3999  # the ports of the services
EVERYONE, PEOPLE = ["everyone"], ["*@example.com", "token"]


def write(path: pathlib.Path, settings: Settings) -> pathlib.Path:
    """Replaces a configuration file at once. JSON is YAML."""
    new = path.with_suffix(".new")
    new.write_text(json.dumps(settings, indent=1))
    new.rename(path)
    return path


def address(number: int) -> str:
    return f"127.0.0.{number}"


def node(number: int, dice: random.Random, disk: pathlib.Path, directory: str, issuer: str, own: Identity) -> Settings:
    """`directory`: of the certificate authority. `issuer`: the identity provider. `own`: for a host of its own."""
    host = address(number)
    auth = {"hmac_secret_key": SECRET, "leeway": "0s"}
    proxy = dice.choice([
        {}, {"limits": {"connections_per_ip": 15}}, {"limits": {"requests_per_second_per_ip": 20}}, {"timeout": "1s"},
        {"load_balancing": "cluster", "http": {"http2_websockets": True, "max_header_bytes": 4096}},
        {"http": {"read_timeout": "500ms", "idle_timeout": "1s"}},
    ])
    upstream = dice.choice([{}, {"limits": {"sessions": 5}}, {"rebalance": {"threshold": 0.1, "min_conns": 1}}])
    access = dice.choice([
        [{"endpoints": ["web", "db", "own"], "allow": EVERYONE}, {"endpoints": ["*"], "allow": PEOPLE}],
        [{"endpoints": ["*"], "allow": ["ann@example.com", "token"], "networks": ["127.0.0.0/8"]}],
        [{"endpoints": ["*"], "allow": EVERYONE}],
    ])
    hosts = dice.choice([
        [], [{"host": "shop.example.org", "endpoint_id": "web"}],
        [{"host": "own.example.org", "endpoint_id": "web", "tls": {"cert": own.cert, "key": own.key}}],
    ])
    return {
        "domain": "piko.example.com",
        "acme": {"directory": directory},
        "proxy": {"bind_addr": f"{host}:443", "redirect_addr": f"{host}:80", "trusted_proxies": ["127.0.0.9"],
                  "auth": auth, **proxy},
        "upstream": {"bind_addr": f"{host}:8001", "auth": auth, **upstream},
        "admin": {"bind_addr": f"{host}:8002", "auth": auth, "allow": ["ann@example.com"]},
        "cluster": {"node_id": f"node-{number}", "join": [address(1), address(2)], "abort_if_join_fails": False,
                    "join_timeout": "3s", "gossip": {"bind_addr": f"{host}:8003", "keys": [GOSSIP_KEY]}},
        "login": {"issuer": issuer, "client_id": provider.CLIENT, "client_secret": provider.SECRET},
        "access": access,
        "serve": [{"endpoints": ["dev-*"], "allow": ["*@example.com"]}],
        "hosts": hosts,
        "ports": [{"addr": f"{host}:5433", "endpoint_id": "db"},
                  {"addr": f"{host}:5434", "endpoint_id": "db", "proxy_protocol": True}],
        "state_dir": str(disk / f"node-{number}"),
        "grace_period": dice.choice(["1s", "5s"]),
        "log": {"level": dice.choice(["info", "debug"]), "format": "json"},
        "engine": {"loops": number + 1},
    }


def connect(number: int, token: pathlib.Path, trust: pathlib.Path, dice: random.Random) -> Settings:
    urls = ["https://piko.example.com", f"http://{address(1)}:8001", f"http://{address(2)}:8001"]
    return {"url": urls[number % 3], "token_file": str(token), "resume": dice.choice(["0s", "10s", "2m"]),
            "tls": {"root_cas": str(trust)}}


def agent(number: int, dice: random.Random, token: pathlib.Path, trust: pathlib.Path) -> Settings:
    web = dice.choice([{}, {"timeout": "1s"}, {"host_header": "rewrite", "set_request_headers": ["X-Env: test"]},
                       {"allow_requests": ["GET /*", "POST /*"]},
                       {"http_client": {"max_idle_conns": 1, "idle_conn_timeout": "1s"}},
                       {"health": "/", "sticky": True}, {"health": "tcp", "sticky": True}])
    others: list[Settings] = [
        {"endpoint_id": "db", "addr": str(ECHO), "protocol": "tcp", "enabled": dice.random() < 0.8},
        {"endpoint_id": "own", "addr": str(ECHO_TLS), "protocol": "tls"},
        {"endpoint_id": "net", "addr": f"localhost:{dice.choice([ECHO, NOBODY])}", "protocol": "network"},
        {"endpoint_id": "gone", "addr": str(NOBODY)},
        {"endpoint_id": "dev-ann", "addr": f"http://127.0.0.1:{WEB}/late", "allow": ["ann@example.com"]},
    ]
    return {
        "connect": {**connect(number, token, trust, dice), "tunnels": 1 + number % 2, "share": number % 2 == 1,
                    "lost_timeout": "5s"},
        "listeners": [{"endpoint_id": "web", "addr": str(WEB), **web}, *dice.sample(others, dice.randint(1, 4))],
        "server": {"enabled": True, "bind_addr": f"127.0.0.1:{5000 + number}"},
        "inspect": {"enabled": True, "bind_addr": f"127.0.0.1:{4040 + number}"},
        "grace_period": "1s",
        "log": {"level": "debug", "format": "json"},
        "engine": {"loops": 2},
    }


def forward(number: int, dice: random.Random, token: pathlib.Path, trust: pathlib.Path) -> Settings:
    return {
        "connect": connect(number, token, trust, dice) | {"url": "https://piko.example.com"},
        "ports": [{"addr": f"127.0.0.1:{6000 + number}", "endpoint_id": "db"},
                  {"addr": f"127.0.0.1:{6100 + number}", "endpoint_id": "net", "to": f"localhost:{ECHO}"}],
        "grace_period": "1s",
        "log": {"level": "info", "format": "json"},
    }
