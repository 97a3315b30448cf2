# SPDX-License-Identifier: MIT
# A vendor's backend with requests and psycopg 3. See docs/use-cases/connect-your-backend.md.

import functools
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import psycopg
import requests
from psycopg_pool import ConnectionPool

ADMIN, PROXY = os.environ["ADMIN_URL"], os.environ["PROXY_URL"]
FORWARD = os.environ.get("FORWARD_ADDR", "127.0.0.1:1080")

admin = requests.Session()
admin.headers["Authorization"] = f"Bearer {os.environ['ADMIN_TOKEN']}"
admin.hooks["response"].append(lambda response, **_: response.raise_for_status())


def onboard(customer: str) -> str:
    """Creates the tenant, and returns the token for its agents. Fails if the id is taken."""
    url = f"{ADMIN}/tenants/{quote(customer, '')}"
    return str(admin.put(url, headers={"If-None-Match": "*"}, timeout=30).json()["token"])


def offboard(customer: str) -> None:
    admin.delete(f"{ADMIN}/tenants/{quote(customer, '')}", timeout=30)


def events() -> Iterator[dict[str, object]]:
    """Yields a snapshot of tenants and agents, then each change. Call it again if the stream ends."""
    with admin.get(f"{ADMIN}/events", stream=True, timeout=60) as stream:
        yield from (json.loads(line[6:]) for line in stream.iter_lines() if line.startswith(b"data: "))


def call(customer: str, path: str) -> requests.Response:
    # The token is valid for all customers, so follow no redirect. Use no Session: customers would share its cookies.
    headers = {"X-Piko-Authorization": f"Bearer {os.environ['PROXY_TOKEN']}", "X-Piko-Endpoint": f"{customer}-api"}
    return requests.get(f"{PROXY}/{path.lstrip('/')}", headers=headers, allow_redirects=False, timeout=30)


def local_port(customer: str, target: str) -> int:
    url = f"http://{FORWARD}/ports/{quote(customer, '')}/{quote(target, ':')}"
    response = requests.put(url, auth=("", os.environ["FORWARD_PASSWORD"]), timeout=30)
    response.raise_for_status()
    return int(response.json()["port"])


@functools.cache
def pool(customer: str) -> ConnectionPool:
    """One pool for each customer. It connects to `hostaddr`, and verifies the certificate against `host`."""
    files = Path("customers", customer)
    settings = {
        "host": "db.corp", "hostaddr": "127.0.0.1", "port": local_port(customer, "db.corp:5432"),
        "sslmode": "verify-full", "sslrootcert": str(files / "ca.pem"),
        "dbname": "orders", "user": "vendor", "password": (files / "password").read_text().strip(),
    }
    # The check replaces connections that a restart of the agent has closed.
    return ConnectionPool(
        kwargs=settings, check=ConnectionPool.check_connection, min_size=1, max_size=4, timeout=15, open=True)


def run(line: str) -> str:
    match line.split():
        case ["add", customer]:
            return onboard(customer)
        case ["call", customer]:
            response = call(customer, "/orders/1")
            return f"{response.status_code} {response.text.strip()}"
        case ["query", customer]:
            with pool(customer).connection() as connection:
                return ",".join(item for item, in connection.execute("select item from orders"))
    raise ValueError("expected add, call or query, and a customer")


if __name__ == "__main__":
    for command in sys.stdin:
        try:
            print(run(command), flush=True)
        except (OSError, ValueError, psycopg.Error) as error:
            print(f"error: {error}", flush=True)
