# SPDX-License-Identifier: MIT
# What clients do. Each visit is short, and how it ends does not matter: only the programs are judged.

import base64
import contextlib
import http.client
import os
import random
import signal
import socket
import ssl
import struct
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable

from harness.piko import binary
from harness.tenants import scoped
from harness.tokens import SECRET

from .settings import address
from .stage import Stage

Visit = Callable[[Stage, random.Random], object]
VISITS: list[Visit] = []


def visit(times: int) -> Callable[[Visit], Visit]:
    """Registers a visit. `times`: how often it happens, compared with the others."""

    def register(body: Visit) -> Visit:
        VISITS.extend([body] * times)
        return body

    return register


class Crowd:
    """A few clients who come and go until `close`."""

    def __init__(self, stage: Stage, count: int, seed: int) -> None:
        self.stage, self.is_over = stage, threading.Event()
        self.threads = [
            threading.Thread(target=self.live, args=(random.Random(f"{seed}/{number}"),), daemon=True)
            for number in range(count)
        ]
        for thread in self.threads:
            thread.start()

    def live(self, dice: random.Random) -> None:
        while not self.is_over.wait(dice.uniform(0, 0.3)):
            body = dice.choice(VISITS)
            try:
                result = body(self.stage, dice)
            except (OSError, ValueError, http.client.HTTPException, subprocess.TimeoutExpired):
                result = "failed"
            self.stage.count(f"{body.__name__}: {result}")

    def close(self) -> None:
        self.is_over.set()
        for thread in self.threads:
            thread.join(90)


def part(dice: random.Random, connection: socket.socket) -> None:
    """Closes a connection, half of the time with a reset."""
    if dice.random() < 0.5:
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def talk(dice: random.Random, connection: socket.socket, wrap: Callable[[bytes], bytes] = lambda data: data) -> str:
    """Sends something now and then, and reads what comes back."""
    connection.settimeout(5)
    seen = 0
    try:
        for _ in range(dice.randrange(1, 20)):
            connection.sendall(wrap(b"x" * dice.choice([1, 100, 50_000])))
            seen += len(connection.recv(65536))
            time.sleep(dice.uniform(0, 0.3))
    finally:
        part(dice, connection)
    return "answered" if seen else "silent"


def secure(dice: random.Random, name: str, protocol: str = "http/1.1") -> ssl.SSLSocket:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    plain = socket.create_connection((address(dice.choice((1, 2))), 443), 5)
    return context.wrap_socket(plain, server_hostname=name)


def curl(dice: random.Random, *words: str) -> str:
    """Returns the status."""
    where = f"*:443:{address(dice.choice((1, 2)))}"
    command = ["curl", "--silent", "--insecure", "--output", "/dev/null", "--write-out", "%{http_code}",
               "--resolve", where, "--max-time", f"{dice.uniform(0.1, 6):.1f}", *words]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=30).stdout[-3:]


def ask(stage: Stage, url: str, method: str = "GET", secret: str = "", body: bytes | None = None) -> tuple[int, bytes]:
    request = urllib.request.Request(url, body, method=method)
    request.add_header("Authorization", f"Bearer {secret or stage.tokens['lasting'].read_text()}")
    try:
        with urllib.request.urlopen(request, timeout=5) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, b""


@visit(6)
def request(stage: Stage, dice: random.Random) -> str:
    name = dice.choice(["web", "web", "db", "own", "gone", "none", "dev-ann"])
    path = dice.choice(["", "big", "late", "cut", "odd", "events", "unread", "%ff%00?a=%", "_piko/login"])
    body = dice.choice([[], [], ["--data", "x" * 3000], ["--head"], ["--upload-file", "/usr/bin/env"]])
    token = stage.tokens[dice.choice(["lasting", "short"])].read_text()
    return curl(dice, dice.choice(["--http1.0", "--http1.1", "--http2"]), *body,
                "--header", f"x-piko-authorization: Bearer {token}", f"https://{name}.piko.example.com/{path}")


@visit(2)
def login(stage: Stage, dice: random.Random) -> str:
    who = dice.choice(["ann@example.com", "bob@example.com", "eve@example.org"])
    stage.provider.person = {"sub": who[:3], "email": who, "email_verified": True}
    jar = str(stage.folder / f"cookies-{dice.randrange(4)}")
    page = dice.choice(["", "", "events", "_piko/logout"])
    return curl(dice, "--location", "--cookie", jar, "--cookie-jar", jar, "--header", "Accept: text/html",
                "--header", "Sec-Fetch-Mode: navigate", f"https://dev-ann.piko.example.com/{page}")


@visit(2)
def fragment(stage: Stage, dice: random.Random) -> str:
    """A client that leaves in the middle of a request."""
    host = b"Host: web.piko.example.com\r\n"
    text = dice.choice([
        b"GET /big HTTP/1.1\r\n" + host + b"\r\n", b"POST / HTTP/1.1\r\n" + host + b"Content-Length: 9999\r\n\r\nabc",
        b"POST / HTTP/1.1\r\n" + host + b"Transfer-Encoding: chunked\r\n\r\n5\r\nabc", b"\0" * 300,
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0, 0, 0, 1, 1, 2, 3, 4]),
    ])
    connection = secure(dice, "web.piko.example.com", dice.choice(["http/1.1", "h2"]))
    connection.sendall(text[: dice.randint(1, len(text))])
    connection.settimeout(dice.uniform(0.01, 1))
    try:
        return "answered" if connection.recv(4096) else "closed"
    finally:
        part(dice, connection)


@visit(2)
def websocket(stage: Stage, dice: random.Random) -> str:
    connection = secure(dice, "web.piko.example.com")
    key = base64.b64encode(os.urandom(16)).decode()
    connection.sendall(
        f"GET /socket HTTP/1.1\r\nHost: web.piko.example.com\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n"
        f"x-piko-authorization: Bearer {stage.tokens['short'].read_text()}\r\n\r\n".encode())
    if b" 101 " not in connection.recv(4096)[:20]:
        part(dice, connection)
        return "refused"
    return talk(dice, connection, lambda data: b"\x82\x85\0\0\0\0hello")


@visit(3)
def tcp(stage: Stage, dice: random.Random) -> str:
    """Through the forward, or a public port."""
    number = dice.choice((1, 2))
    host, port = dice.choice([
        ("127.0.0.1", 6000), ("127.0.0.1", 6100), (address(number), 5433), (address(number), 5434),
    ])
    source = ("127.0.0.9", 0) if port == 5434 else None
    connection = socket.create_connection((host, port), 5, source)
    if port == 5434:
        known = b"PROXY TCP4 198.51.100.7 203.0.113.1 5555 443\r\n"
        connection.sendall(dice.choice([known, b"PROXY UNKNOWN\r\n", b"PRO", b"no\r\n"]))
    return talk(dice, connection)


@visit(1)
def passed_tls(stage: Stage, dice: random.Random) -> str:
    return talk(dice, secure(dice, "own.piko.example.com"))


@visit(2)
def dashboard(stage: Stage, dice: random.Random) -> int:
    page = dice.choice(["", "status/overview", "metrics", "status/agents", "status/upstream/endpoints", "revoked",
                        "tenants", "status/cluster/nodes", "status/gossip/nodes/node-1", "metrics?forward=node-2", "ready"])
    return ask(stage, f"http://{address(dice.choice((1, 2)))}:8002/{page}")[0]


@visit(1)
def lock_out(stage: Stage, dice: random.Random) -> int:
    name = dice.choice(["bob@example.com", "somebody", "web"])
    method = dice.choice(["PUT", "DELETE"])
    return ask(stage, f"http://{address(dice.choice((1, 2)))}:8002/revoked/{name}", method)[0]


@visit(1)
def tenant(stage: Stage, dice: random.Random) -> int:
    """Adds or removes a tenant, or leaves in the middle of the event stream."""
    admin = f"{address(dice.choice((1, 2)))}:8002"
    secret = scoped("tenants", SECRET)
    if dice.random() < 0.7:
        return ask(stage, f"http://{admin}/tenants/acme", dice.choice(["PUT", "DELETE"]), secret)[0]
    request = urllib.request.Request(f"http://{admin}/events", headers={"Authorization": f"Bearer {secret}"})
    with urllib.request.urlopen(request, timeout=5) as answer:
        answer.readline()
        return answer.status


@visit(2)
def inspector(stage: Stage, dice: random.Random) -> int:
    """Looks at the requests of an agent, and sends one again."""
    program = stage.programs[f"agent-{dice.randrange(3)}"]
    place, found, secret = program.log.partition("/#")
    if not found:
        return 0
    page = "http://" + place.rpartition("http://")[2]
    secret = secret.partition('"')[0]
    status, listing = ask(stage, f"{page}/requests", secret=secret)
    ids = [piece.partition(b",")[0].decode() for piece in listing.split(b'{"id":')[1:]]
    numbers = [number for number in ids if number.isdigit()]
    if not numbers:
        return status
    again = dice.choice([b"", b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n", b"no request"])
    return ask(stage, f"{page}/requests/{dice.choice(numbers)}/again", "POST", secret, again)[0]


@visit(1)
def command(stage: Stage, dice: random.Random) -> int:
    """A command that asks, checks or connects once. Its end is judged, too."""
    words = dice.choice([
        ["server", "status", "--server.url", f"http://{address(dice.choice((1, 2)))}:8002"],
        ["server", "--config.path", str(stage.folder / "node-1.yaml"), "--config.check"],
        ["agent", "http", "late", "3000", "--connect.url", f"http://{address(2)}:8001", "--connect.once"],
    ])
    run = subprocess.Popen([binary(), *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        out = run.communicate(timeout=dice.uniform(0.5, 4))[0]
    except subprocess.TimeoutExpired:
        run.send_signal(signal.SIGTERM)
        out = run.communicate(timeout=80)[0]
    if run.returncode not in (0, 1, -signal.SIGTERM):
        stage.faults.append(f"piko {' '.join(words)}: status {run.returncode}: {out[-3000:]}")
    return run.returncode
