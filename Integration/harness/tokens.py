# SPDX-License-Identifier: MIT
# Tokens and their issuers: valid tokens made with PyJWT, forged ones made by hand, and key sets served over HTTP.
# With --tokens, the whole test suite uses `Everywhere`: one secret for all ports, and one token for all clients.

import base64
import hmac
import http.server
import json
import threading
import time

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from .ports import free_port

SECRET = "a secret of the integration tests, which nobody else has"


def token(claims=None, key=SECRET, algorithm="HS256", kid=None, **more):
    """A valid token. `more`: further claims."""
    return jwt.encode({**(claims or {}), **more}, key, algorithm, headers={"kid": kid} if kid else None)


def derived(secret: str, port: str) -> str:
    """The key that a line of `secret_file` gives a port."""
    purpose = {"proxy": "clients", "upstream": "agents", "admin": "operators", "gossip": "gossip"}[port]
    return HKDF(SHA256(), 32, None, f"piko {purpose}".encode()).derive(secret.encode()).hex()


def part(data):
    data = data if isinstance(data, bytes) else (data if isinstance(data, str) else json.dumps(data)).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def forged(header, claims, key=SECRET, digest="sha256"):
    """A token with exactly the given header and claims, signed with HMAC, or unsigned if `key` is None."""
    text = f"{part(header)}.{part(claims)}"
    key = key.encode() if isinstance(key, str) else key
    return f"{text}.{part(hmac.new(key, text.encode(), digest).digest()) if key is not None else ''}"


def bearer(token, name="x-piko-authorization"):
    return (name, f"Bearer {token}")


def endpoints(*names, **claims):
    return token({"piko": {"endpoints": list(names)}, **claims})


def soon(seconds):
    """The Unix time at least `seconds` from now."""
    return int(time.time() + seconds) + 1


def pem(key):
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def rsa_key():
    return rsa.generate_private_key(65537, 2048)


def ec_key(curve=None):
    return ec.generate_private_key(curve or ec.SECP256R1())


def key_set(**keys):
    """A JSON Web Key Set with the public keys of the given private keys, which are passed by id."""
    listed = []
    kinds = {rsa.RSAPrivateKey: jwt.algorithms.RSAAlgorithm, ed25519.Ed25519PrivateKey: jwt.algorithms.OKPAlgorithm}
    for kid, key in keys.items():
        kind = next((kind for known, kind in kinds.items() if isinstance(key, known)), jwt.algorithms.ECAlgorithm)
        listed.append({**json.loads(kind.to_jwk(key.public_key())), "kid": kid, "use": "sig"})
    return json.dumps({"keys": listed}).encode()


class Everywhere:
    """The flags and headers that --tokens adds to processes and requests."""

    FLAGS = [flag for port in ("proxy", "upstream", "admin") for flag in (f"--{port}.auth.hmac-secret-key", SECRET)]

    def __init__(self):
        self.token = token({"iss": "everywhere"})

    @property
    def connect(self):
        return ["--connect.token", self.token]

    @property
    def asking(self):
        return ["--server.token", self.token]

    @property
    def headers(self):
        return {"x-piko-authorization": f"Bearer {self.token}"}

    @property
    def curl(self):
        return [word for name, value in self.headers.items() for word in ("-H", f"{name}: {value}")]

    @property
    def line(self):
        return "".join(f"{name}: {value}\r\n" for name, value in self.headers.items()).encode()


class Issuer:
    """Serves a key set over HTTP.

    `answer`: the response body; `reads`: the number of requests so far; `chunked`: whether to use chunked encoding;
    `tls`: the TLS context, if any; `media`: the media type, refused with 406 to clients that do not accept it."""

    def __init__(self, answer=b"{}", port=0, chunked=False, tls=None, media="application/json"):
        self.answer, self.reads, self.status, self.chunked, self.gate = answer, 0, 200, chunked, None
        self.redirects = {}  # the location, by the request's target
        issuer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                issuer.reads += 1
                if self.path in issuer.redirects:
                    self.send_response(302)
                    self.send_header("location", issuer.redirects[self.path])
                    self.send_header("content-length", "0")
                    return self.end_headers()
                if issuer.gate:
                    issuer.gate.wait(60)
                accepted = [part.split(";")[0].strip() for part in self.headers["accept"].split(",")]
                self.send_response(issuer.status if media in accepted else 406)
                self.send_header("content-type", media)
                self.send_header(
                    "transfer-encoding" if issuer.chunked else "content-length",
                    "chunked" if issuer.chunked else str(len(issuer.answer)),
                )
                self.end_headers()
                for at in range(0, len(issuer.answer), 100) if issuer.chunked else ():
                    piece = issuer.answer[at : at + 100]
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(piece), piece))
                self.wfile.write(b"0\r\n\r\n" if issuer.chunked else issuer.answer)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", port or free_port()), Handler)
        self.server.daemon_threads = True
        self.server.handle_error = lambda *_: None  # the client closed the connection early
        self.port = self.server.server_address[1]
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/keys/?tenant=1"
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
