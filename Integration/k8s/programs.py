# SPDX-License-Identifier: MIT
# What runs on the outside machine. Usage:
#   programs.py service                              a web service on port 3000, where /slow takes a second; gRPC on 3001
#   programs.py clients DOMAIN TOKEN-FILE ENDPOINT...  a steady load without retries, until standard input ends
# The clients print a JSON line for each request. An endpoint that ends in -db gets one psql session through a forward.
# One that ends in -grpc gets streaming calls on one channel.

import concurrent.futures
import http.client
import http.server
import json
import os
import pathlib
import queue
import ssl
import subprocess
import sys
import threading
import time

# By default grpcio restarts its threads in every forked process, which can abort that process before exec.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"
import grpc


class Service(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/slow":
            time.sleep(1)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello\n")

    do_POST = do_GET


def serve():
    repeat = grpc.stream_stream_rpc_method_handler(lambda messages, _: messages)
    handler = grpc.method_handlers_generic_handler("test", {"repeat": repeat})
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(4), [handler])
    server.add_insecure_port("127.0.0.1:3001")
    server.start()
    http.server.ThreadingHTTPServer(("127.0.0.1", 3000), Service).serve_forever()


def report(endpoint, begin, error):
    line = json.dumps({"endpoint": endpoint, "begin": begin, "end": time.time(), "error": error})
    os.write(1, f"{line}\n".encode())


def requests(stop, domain, token, endpoint, method, path, keeps_alive):
    connection = http.client.HTTPSConnection(f"{endpoint}.{domain}", timeout=15, context=ssl.create_default_context())
    while not stop.wait(0.2):
        begin = time.time()
        try:
            headers = {"Authorization": f"Bearer {pathlib.Path(token).read_text().strip()}"}
            connection.request(method, path, b"order" if method == "POST" else None, headers)
            response = connection.getresponse()
            body = response.read()
            error = None if (response.status, body) == (200, b"hello\n") else f"{response.status} {body[:80]}"
        except (OSError, http.client.HTTPException) as failure:
            error = repr(failure)
        report(endpoint, begin, error)
        if error or not keeps_alive:
            connection.close()


def calls(stop, domain, token, endpoint):
    """Each message waits for the echo of the previous one, so a call needs full duplex on every hop."""
    trust = grpc.ssl_channel_credentials(pathlib.Path(os.environ["SSL_CERT_FILE"]).read_bytes())
    with grpc.secure_channel(f"{endpoint}.{domain}:443", trust, [("grpc.enable_retries", 0)]) as channel:
        while not stop.is_set():
            begin, outbox, echoes = time.time(), queue.Queue(), []
            metadata = [("authorization", f"Bearer {pathlib.Path(token).read_text().strip()}")]
            call = channel.stream_stream("/test/repeat")(iter(outbox.get, None), timeout=15, metadata=metadata)
            try:
                for message in (b"one", b"two", None):
                    time.sleep(0.1)
                    outbox.put(message)
                    echoes.append(next(call, None))
                error = None if echoes == [b"one", b"two", None] else f"received {echoes}"
            except grpc.RpcError:
                outbox.put(None)
                error = f"{call.code()} {call.details()}"
            report(endpoint, begin, error)


def queries(stop, domain, token, endpoint):
    """The sequence belongs to the session, so a new session or a repeated query would show."""
    forward = ["piko", "forward", endpoint, f"--connect.url=https://{domain}", f"--connect.token-file={token}"]
    psql = subprocess.Popen(
        [*forward, "--", "psql", "-U", "postgres", "-qAt"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    psql.stdin.write(b"create temporary sequence numbers;\n")
    number, error = 0, None
    while not error and not stop.wait(0.3):
        begin = time.time()
        number += 1
        try:
            psql.stdin.write(b"select nextval('numbers');\n")
            row = psql.stdout.readline()
        except OSError:
            row = b""
        error = None if row == b"%d\n" % number else f"the session ended with {row}"
        report(endpoint, begin, error)
    psql.communicate()


def clients(domain, token, first, *others):
    jobs = [(requests, first, "GET", "/", False), (requests, first, "POST", "/", True), (requests, first, "POST", "/slow", True)]
    for name in others:
        work = {"db": queries, "grpc": calls}.get(name.rpartition("-")[2])
        jobs.append((work, name) if work else (requests, name, "POST", "/", True))
    stop = threading.Event()
    for work, *arguments in jobs:
        threading.Thread(target=work, args=(stop, domain, token, *arguments)).start()
    sys.stdin.read()
    stop.set()


if __name__ == "__main__":
    if sys.argv[1] == "service":
        serve()
    else:
        clients(*sys.argv[2:])
