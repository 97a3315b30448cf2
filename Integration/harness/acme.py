# SPDX-License-Identifier: MIT
# A certificate authority for tests: Pebble with a DNS server of its own, and a front between it and piko. The front
# adds what this Pebble lacks, which is advice when to renew, and can be as busy or as strict as a real authority.

import base64
import contextlib
import http.client
import http.server
import json
import ssl
import threading
import time
import urllib.request

from .ports import free_port
from .process import Process
from .usage import eventually

KEPT = ("Content-Type", "Location", "Replay-Nonce", "Retry-After", "Link")


class Authority:
    """`directory` is the URL for piko, and `env` makes piko trust the authority.

    `names`: the address to which every host name leads, where the authority asks for proofs on `port`.
    `refused`: the percentage of requests that have to be sent again with a new nonce.
    `external`: keys by their id, if accounts have to be bound to one."""

    def __init__(self, directory, certificates, host="127.0.0.1", names="127.0.0.1", port=80, days=6, refused=5, external=None):
        self.host = host
        self.port = port
        identity = certificates.identity(f"DNS:localhost,IP:{host}")
        self.env = {"SSL_CERT_FILE": certificates.roots}
        api, self.management, dns, self.records = (free_port() for _ in range(4))
        config = directory / "pebble.json"
        settings = {
            "listenAddress": f"{host}:{api}",
            "managementListenAddress": f"{host}:{self.management}",
            "certificate": identity.cert,
            "privateKey": identity.key,
            "httpPort": port,
            "tlsPort": free_port(),
            "certificateValidityPeriod": int(days * 86400),
        }
        if external:
            settings.update(externalAccountBindingRequired=True, externalAccountMACKeys=external)
        config.write_text(json.dumps({"pebble": settings}))
        self.dns = Process(
            ["pebble-challtestsrv", "-dns01", f"{host}:{dns}", "-management", f"{host}:{self.records}", "-http01", "",
             "-https01", "", "-tlsalpn01", "", "-defaultIPv4", names, "-defaultIPv6", ""], directory, "dns")
        self.pebble = Process(
            ["pebble", "-config", config, "-dnsserver", f"{host}:{dns}"], directory, "pebble",
            env={"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": str(refused)})
        self.context = certificates.context()
        eventually(self.roots, what="pebble")
        self.front = Front((host, api), identity, self.context)
        self.directory = f"https://{host}:{self.front.port}/dir"

    def roots(self):
        """The root certificate of the certificates that Pebble issues, in PEM form."""
        try:
            url = f"https://{self.host}:{self.management}/roots/0"
            return urllib.request.urlopen(url, context=self.context, timeout=5).read().decode()
        except OSError:
            return None

    def trusting(self):
        """A TLS context for clients that trust these certificates."""
        context = ssl.create_default_context(cadata=self.roots())
        context.set_alpn_protocols(["http/1.1"])
        return context

    @property
    def hook(self):
        """A program for DNS records, as lego calls it."""
        return f"""#!/bin/sh
set -eu
[ "$1" = present ] && path=set-txt || path=clear-txt
exec curl -sSf -d '{{"host":"'"$2"'","value":"'"$3"'"}}' http://{self.host}:{self.records}/$path
"""

    def close(self):
        self.front.close()
        self.pebble.kill()
        self.dns.kill()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Front:
    """Passes requests on to Pebble. `seen` has the paths of all requests, without their numbers; `askers` has the
    addresses from which they came."""

    def __init__(self, pebble, identity, context):
        self.pebble = pebble
        self.context = context
        self.seen, self.askers = [], []
        self.accounts = []  # the payloads of requests for a new account
        self.faults = []  # (path, status, fields): each is the answer to one request
        self.gates = {}  # path: an event for which requests wait
        self.window = None  # the seconds from now between which certificates should be renewed
        self.retry_after = "21600"
        self.advised = 0  # answers with such seconds
        front = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                with contextlib.suppress(OSError):  # the node that asked is gone
                    front.answer(self)

            do_POST = do_HEAD = do_GET

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((pebble[0], free_port()), Handler)
        self.server.daemon_threads = True
        self.port = self.server.server_address[1]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.cert, identity.key)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def count(self, path):
        return self.seen.count(path)

    def answer(self, request):
        path = request.path.strip("/").split("/")[0]
        self.seen.append(path)
        self.askers.append(request.client_address[0])
        if gate := self.gates.get(path):
            gate.wait(60)
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        if path == "sign-me-up":
            self.accounts.append(json.loads(base64.urlsafe_b64decode(json.loads(body)["payload"] + "==")))
        fault = next((fault for fault in self.faults if fault[0] == path), None)
        if fault:
            self.faults.remove(fault)
            kind = "urn:ietf:params:acme:error:rateLimited"
            problem = {"type": kind, "detail": "too many certificates", "status": 429}
            text = json.dumps(problem).encode() if fault[1] == 429 else b"busy"
            return self.reply(request, fault[1], {"Content-Type": "application/problem+json", **fault[2]}, text)
        if path == "renewal-info":
            return self.advise(request)
        upstream = http.client.HTTPSConnection(*self.pebble, context=self.context, timeout=30)
        upstream.request(request.command, request.path, body, dict(request.headers))
        answer = upstream.getresponse()
        text = answer.read()
        if b"badNonce" in text:
            self.seen.remove(path)  # the same request follows with a new one
        if path == "dir" and self.window:
            directory = json.loads(text)
            directory["renewalInfo"] = f"https://{request.headers['Host']}/renewal-info"
            text = json.dumps(directory).encode()
        fields = {name: answer.headers[name] for name in KEPT if name in answer.headers}
        self.reply(request, answer.status, fields, text)

    def advise(self, request):
        start, end = (
            time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + seconds)) for seconds in self.window
        )
        text = json.dumps({"suggestedWindow": {"start": start, "end": end}}).encode()
        fields = {"Content-Type": "application/json", "Retry-After": self.retry_after}
        self.reply(request, 200, fields, text)
        self.advised += 1

    def reply(self, request, status, fields, text):
        request.send_response(status)
        for name, value in fields.items():
            request.send_header(name, value)
        request.send_header("Content-Length", str(len(text)))
        request.end_headers()
        request.wfile.write(text)

    def close(self):
        self.server.shutdown()
        self.server.server_close()
