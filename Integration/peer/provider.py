# SPDX-License-Identifier: MIT
# An identity provider (OpenID Connect) that lets everybody in at once, and a browser that logs in with it: it keeps
# cookies by host name and follows redirects, like a real one. The provider checks what a node sends it.

import base64
import hashlib
import http.server
import json
import secrets
import threading
import time
from urllib.parse import parse_qs, quote, unquote, urlencode, urlsplit

import jwt
from harness.ports import free_port

from . import http1
from .client import Client

CLIENT, SECRET = "piko", "a secret/of the client: with 32 bytes or more"


class Provider:
    """`person`: the claims of the next person who logs in. `userinfo`: claims that only the userinfo endpoint has.
    `logins`: how many people were sent here. `error`: answers with this error instead, and
    `reason` says why. `scopes`: those that the client has; others are errors, in Cognito's form if `reason` is
    invalid_scope. `has_form`: people press a button first.
    `asked`: the query with which the last one came. `signs_with_secret`: as a provider without a key.
    With a TLS `context`, it serves HTTPS."""

    def __init__(self, key, key_set, host="127.0.0.1", context=None):
        self.key, self.keys, self.kid = key, key_set, "one"
        self.person = {"sub": "1", "email": "ann@example.com", "email_verified": True}
        self.userinfo, self.error, self.reason, self.skew = {}, None, "", 0
        self.scopes, self.has_form, self.asked, self.signs_with_secret = None, False, {}, False
        self.logins, self.codes, self.problems = 0, {}, []
        provider = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                path, _, query = self.path.partition("?")
                provider.get(self, path, {name: values[0] for name, values in parse_qs(query).items()})

            def do_POST(self):
                form = parse_qs(self.rfile.read(int(self.headers["content-length"])).decode())
                if self.path.startswith("/auth"):
                    query = {name: values[0] for name, values in parse_qs(self.path.partition("?")[2]).items()}
                    return provider.send_back(self, query)
                provider.token(self, {name: values[0] for name, values in form.items()})

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((host, free_port()), Handler)
        if context:
            self.server.socket = context.wrap_socket(self.server.socket, True, do_handshake_on_connect=False)
        self.server.daemon_threads = True
        self.url = f"{'https' if context else 'http'}://{host}:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()

    def get(self, request, path, query):
        if path == "/.well-known/openid-configuration":
            endpoints = {"authorization_endpoint": "auth", "token_endpoint": "token", "jwks_uri": "keys"}
            endpoints["userinfo_endpoint"] = "userinfo"
            urls = {name: f"{self.url}/{end}" for name, end in endpoints.items()}
            scopes = ["openid", "profile", "groups"]
            return self.answer(request, {"issuer": self.url, "scopes_supported": scopes, **urls})
        if path == "/keys":
            return self.answer(request, json.loads(self.keys))
        if path == "/userinfo":
            return self.answer(request, {"sub": self.person["sub"], **self.userinfo})
        if path != "/auth":  # a browser wants an icon
            return self.answer(request, {}, 404)
        self.logins += 1
        self.asked = query
        if self.has_form:
            form = b"<form method=post><button>Log in here</button></form>"
            return self.answer(request, form, kind="text/html")
        self.send_back(request, query)

    def send_back(self, request, query):
        error, back = self.error, {"state": query["state"]}
        if self.scopes is not None and not set(query["scope"].split()) <= set(self.scopes):
            error = "invalid_request" if self.reason == "invalid_scope" else "invalid_scope"
        if error:
            back |= {"error": error, "error_description": self.reason}
        else:
            back["code"] = secrets.token_urlsafe(8)
            self.codes[back["code"]] = (query, dict(self.person))
        request.send_response(302)
        request.send_header("location", f"{query['redirect_uri']}?{urlencode(back)}")
        request.send_header("content-length", "0")
        request.end_headers()

    def token(self, request, form):
        expected = base64.b64encode(f"{quote(CLIENT, safe='')}:{quote(SECRET, safe='')}".encode()).decode()
        asked, person = self.codes.pop(form["code"], (None, None))
        if asked is None:
            return self.answer(request, {"error": "invalid_grant", "error_description": self.reason}, 400)
        digest = base64.urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest()).decode()
        checks = {
            "client secret": request.headers["authorization"] == f"Basic {expected}",
            "verifier": asked["code_challenge"] == digest.rstrip("=") and asked["code_challenge_method"] == "S256",
            "redirect_uri": asked["redirect_uri"] == form["redirect_uri"],
            "scope": "openid" in asked["scope"].split(),
        }
        self.problems += [name for name, is_fine in checks.items() if not is_fine]
        now = int(time.time()) + self.skew
        claims = {"iss": self.url, "aud": CLIENT, "nonce": asked["nonce"], "iat": now, "nbf": now, "exp": now + 300}
        claims = {**claims, **person}
        token = jwt.encode(claims, self.key, "ES256", headers={"kid": self.kid})
        if self.signs_with_secret:
            token = jwt.encode(claims, SECRET, "HS256")
        self.answer(request, {"id_token": token, "access_token": "a", "token_type": "Bearer"})

    def answer(self, request, content, status=200, kind="application/json"):
        body = content if isinstance(content, bytes) else json.dumps(content).encode()
        request.send_response(status)
        request.send_header("content-type", kind)
        request.send_header("content-length", str(len(body)))
        request.end_headers()
        request.wfile.write(body)

    def close(self):
        self.server.shutdown()
        self.server.server_close()


class Browser:
    """Opens pages below `domain` at the nodes that `address` returns, as if a load balancer with TLS stood there."""

    PAGE = (("Accept", "text/html,*/*;q=0.8"), ("Sec-Fetch-Mode", "navigate"))

    def __init__(self, domain, address):
        self.domain, self.address = domain, address
        self.cookies = {}
        self.visited = []

    def line(self, host):
        pairs = self.cookies.get(host, {})
        return [("Cookie", "; ".join(f"{name}={value}" for name, value in pairs.items()))] if pairs else []

    def send(self, url, method="GET", headers=(), body=None):
        """Sends one request and keeps the cookies of the response."""
        parts = urlsplit(url)
        host = parts.netloc
        is_inside = host == self.domain or host.endswith(f".{self.domain}")
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        fields = [("Host", host), *self.line(host), *headers]
        if body is not None:
            fields.append(("Content-Length", str(len(body))))
        with Client(self.address() if is_inside else host) as client:
            client.send(http1.head_bytes(f"{method} {target} HTTP/1.1", fields) + (body or b""))
            response = client.response(method)
        for line in response.head.all("set-cookie"):
            self.keep(host, line.decode())
        self.visited.append(url)
        return response

    def keep(self, host, line):
        (name, _, value), *attributes = [part.strip().partition("=") for part in line.split(";")]
        kinds = {attribute[0].lower(): attribute[2] for attribute in attributes}
        assert {"secure", "httponly", "path"} <= set(kinds) and kinds["path"] == "/" and "domain" not in kinds, line
        jar = self.cookies.setdefault(host, {})
        if kinds.get("max-age") == "0":
            jar.pop(name, None)
        else:
            jar[name] = value

    def step(self, url):
        """Opens a page without following a redirect. Returns the response and the next URL, if any."""
        response = self.send(url, headers=self.PAGE)
        location = response.get("location")
        return response, location.decode() if location else None

    def open(self, url):
        """Opens a page and follows redirects."""
        for _ in range(20):
            response, url = self.step(url)
            if url is None:
                return response
        raise AssertionError(f"too many redirects: {[unquote(url)[:90] for url in self.visited]}")
