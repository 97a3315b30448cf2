# SPDX-License-Identifier: MIT
# A small API server of Kubernetes: the Services of one namespace with a label, as a list and as a stream of changes,
# and Events. It forgets old versions, ends streams and refuses requests when a test asks for it.

import json
import pathlib
import queue
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from harness.certificates import Authority

from .ports import free_port

NAMESPACE = "shop"
SERVICES = f"/api/v1/namespaces/{NAMESPACE}/services"
EVENTS = f"/api/v1/namespaces/{NAMESPACE}/events"
# /run is a place of its own for the program, and so is /etc/hosts.
MOUNT = """
mount -t tmpfs tmpfs /run && mkdir -p /run/secrets/kubernetes.io/serviceaccount &&
mount --bind "$0" /run/secrets/kubernetes.io/serviceaccount && mount --bind "$0/hosts" /etc/hosts && exec "$@"
"""
Service = dict[str, Any]


def service(
    name: str, *ports: int | dict[str, Any], expose: bool = True, spec: dict[str, Any] | None = None, **annotations: str
) -> Service:
    """A Service as its author writes it. `annotations` are those of piko."""
    return {
        "metadata": {
            "name": name, "labels": {"piko/expose": "true"} if expose else {},
            "annotations": {f"piko/{key}": value for key, value in annotations.items()},
        },
        "spec": {
            "type": "ClusterIP", "clusterIP": "10.96.0.7", **(spec or {}),
            "ports": [port if isinstance(port, dict) else {"port": port, "protocol": "TCP"} for port in ports],
        },
    }


class Requests(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "API"

    def log_message(self, *_: object) -> None: ...

    def answer(self, status: int, body: dict[str, Any]) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def refuse(self, code: int, message: str) -> None:
        self.answer(code, {"kind": "Status", "status": "Failure", "message": message, "code": code})

    def is_known(self) -> bool:
        token = (self.server.account / "token").read_text()
        if self.headers["Authorization"] != f"Bearer {token}":
            self.refuse(401, "Unauthorized")
            return False
        return True

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        query = {key: values[0] for key, values in parse_qs(url.query).items()}
        if not self.is_known():
            return
        if url.path != SERVICES or query.pop("labelSelector", "") != "piko/expose=true":
            self.refuse(403, f"cannot read {self.path}")
        elif "watch" in query:
            self.watch(int(query["resourceVersion"]))
        else:
            self.server.lists += 1
            with self.server.lock:
                items = [item for item in self.server.services.values() if item["metadata"]["labels"]]
                self.answer(200, {"kind": "ServiceList", "items": items,
                                  "metadata": {"resourceVersion": str(self.server.version)}})

    def watch(self, since: int) -> None:
        changes: queue.Queue[bytes | None] = queue.Queue()
        with self.server.lock:
            if since < self.server.oldest:
                self.refuse(410, "too old resource version")
                return
            for version, line in self.server.history:
                if version > since:
                    changes.put(line)
            self.server.watches.append(changes)
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        while (line := changes.get()) is not None:
            for part in (line[:20], line[20:]):  # a line may arrive in pieces
                self.wfile.write(b"%x\r\n%s\r\n" % (len(part), part))
                self.wfile.flush()
        self.close_connection = True  # without the last chunk, as when a server dies

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not self.is_known():
            return
        if self.path != EVENTS or not self.server.takes_events:
            self.refuse(403, "cannot create events")
        elif body["metadata"]["name"] in self.server.events:
            self.refuse(409, "already exists")
        else:
            self.server.events[body["metadata"]["name"]] = body
            self.answer(201, body)


class API(ThreadingHTTPServer):
    """The API server. `pod` is a command that runs others in a pod of the namespace, with `env`."""

    daemon_threads = True

    def __init__(self, directory: pathlib.Path, authority: Authority, hosts: dict[str, str]) -> None:
        super().__init__(("127.0.0.1", free_port()), Requests)
        self.account = directory / "account"
        self.account.mkdir()
        for name, text in {
            "token": "first", "namespace": NAMESPACE, "ca.crt": pathlib.Path(authority.roots).read_text(),
            "hosts": "127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in hosts.items()),
        }.items():
            (self.account / name).write_text(text)
        self.socket = authority.server_context(authority.identity()).wrap_socket(self.socket, server_side=True)
        self.lock = threading.Lock()
        self.services: dict[str, Service] = {}
        self.version = self.oldest = 1
        self.history: list[tuple[int, bytes]] = []
        self.watches: list[queue.Queue[bytes | None]] = []
        self.lists = 0
        self.takes_events = True
        self.events: dict[str, dict[str, Any]] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def pod(self) -> list[str]:
        return ["unshare", "--mount", "sh", "-c", MOUNT, str(self.account)]

    @property
    def env(self) -> dict[str, str]:
        return {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(self.server_port)}

    def apply(self, new: Service) -> None:
        """Creates or changes a Service."""
        with self.lock:
            self.version += 1
            name = new["metadata"]["name"]
            old = self.services.get(name)
            new["metadata"] |= {"namespace": NAMESPACE, "uid": f"uid-{name}", "resourceVersion": str(self.version),
                                "creationTimestamp": f"2026-01-01T00:00:{len(self.services):02}Z"}
            if old:
                new["metadata"]["creationTimestamp"] = old["metadata"]["creationTimestamp"]
            self.services[name] = new
            had, has = old and old["metadata"]["labels"], new["metadata"]["labels"]
            if had or has:  # who watches a label sees nothing else
                self.tell({"type": "DELETED" if not has else "MODIFIED" if had else "ADDED", "object": new})

    def delete(self, name: str) -> None:
        with self.lock:
            self.version += 1
            old = self.services.pop(name)
            old["metadata"]["resourceVersion"] = str(self.version)
            self.tell({"type": "DELETED", "object": old})

    def tell(self, change: dict[str, Any]) -> None:
        line = json.dumps(change).encode() + b"\n"
        self.history.append((self.version, line))
        for changes in self.watches:
            changes.put(line)

    def break_off(self) -> None:
        """Ends all answers with changes."""
        with self.lock:
            while self.watches:
                self.watches.pop().put(None)

    def forget(self) -> None:
        """Knows only today's version from now on."""
        self.version += 1
        self.oldest, self.history = self.version, []

    def expire(self) -> None:
        """Tells the watching clients that their version is too old."""
        with self.lock:
            self.forget()
            error = {"kind": "Status", "metadata": {}, "message": "too old resource version", "code": 410}
            for changes in self.watches:
                changes.put(json.dumps({"type": "ERROR", "object": error}).encode() + b"\n")
        self.break_off()

    def stop(self) -> None:
        self.break_off()
        self.shutdown()
        self.server_close()
