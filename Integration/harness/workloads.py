# SPDX-License-Identifier: MIT
# A mock of a CI platform on loopback: OIDC discovery, a key set, and GitHub's API for a job's token.

import contextlib
import http.server
import json
import os
import pathlib
import re
import threading
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any, Self

from .piko import ROOT
from .ports import free_port
from .tokens import ec_key, key_set, token

AUDIENCE = "https://piko.example.com"
JOB = "repo:acme@123/app@456:environment:production"
PAGE = (ROOT / "docs/security/workloads.md").read_text()
# The YAML blocks of the page, by the file that their first line names.
FILES = {name: text for text, name in re.findall(r"^```yaml\n(# (\S+)\n.*?)^```", PAGE, re.DOTALL | re.MULTILINE)}


class Platform:
    """`fetches`: the requests for metadata and keys. Paths that begin with `failing` get a 503; `gate` delays all."""

    def __init__(self, lifetime: float = 300) -> None:
        self.lifetime, self.fetches, self.issued = lifetime, 0, 0
        self.failing: tuple[str, ...] = ()
        self.gate = threading.Event()
        self.gate.set()
        self.rotate()
        platform = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, body = platform.answer(self.path, self.headers["authorization"])
                self.send_response(status)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Handler)
        self.server.handle_error = lambda *_: None  # type: ignore[method-assign]  # a node has stopped waiting
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.metadata = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()

    def rotate(self) -> None:
        """Replaces the key without an overlap."""
        self.key = (os.urandom(4).hex(), ec_key())

    @property
    def keys(self) -> bytes:
        return bytes(key_set(**dict([self.key])))

    def answer(self, path: str, authorization: str | None) -> tuple[int, bytes]:
        url = urllib.parse.urlsplit(path)
        self.fetches += url.path != "/token"
        self.gate.wait(60)
        if path.startswith(self.failing):
            return 503, b""
        if url.path == "/token" and authorization == "Bearer of-the-runner":
            return 200, json.dumps({"value": self.sign(aud=urllib.parse.parse_qs(url.query)["audience"][0])}).encode()
        pages = {"/.well-known/openid-configuration": json.dumps(self.metadata).encode(), "/keys": self.keys}
        return (200, pages[path]) if path in pages else (404, b"")

    def sign(self, sub: str = JOB, **claims: Any) -> str:
        """A claim that is None is left out."""
        self.issued += 1
        now, (kid, key) = time.time(), self.key
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": sub, "iat": int(now), "exp": now + self.lifetime, **claims}
        return str(token({name: value for name, value in claims.items() if value is not None}, key, "ES256", kid))

    def entry(self, name: str = "migrate", **keys: Any) -> dict[str, Any]:
        """An element of `workloads`."""
        return {"name": name, "issuer": self.url, "audience": AUDIENCE, "subjects": [JOB], **keys}

    @contextlib.contextmanager
    def renewing(self, file: pathlib.Path, subject: str = JOB) -> Iterator[pathlib.Path]:
        """Keeps a valid token in the file, as a kubelet does."""
        stopped = threading.Event()

        def write() -> None:
            file.with_suffix(".new").write_text(self.sign(subject))
            file.with_suffix(".new").replace(file)

        def repeat() -> None:
            while not stopped.wait(self.lifetime / 4):
                write()

        write()
        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield file
        finally:
            stopped.set()
            thread.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.gate.set()
        self.server.shutdown()
        self.server.server_close()
