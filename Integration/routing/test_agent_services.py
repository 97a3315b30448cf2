# SPDX-License-Identifier: MIT
# An agent changes the Host and other headers for its service, and rewrites redirects for the client. Its own port
# reports whether it is ready.

import contextlib
import os
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.ports import free_port
from harness.usage import eventually
from peer import http1
from peer.client import Client, fetch
from peer.service import Service, reply, script
from peer.websocket import WebSocket


def test_the_host_header_and_redirects_are_rewritten(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", f"http://{service.addr}/app", "--host-header", "rewrite")
    service.fresh(reply(302, b"", [("Location", f"http://{service.addr}/app/login")]))
    headers = [("Origin", "http://web.example.com"), ("Referer", "http://other.example.com/")]
    answer = fetch(node.proxy, "web", "/x", headers=headers)
    head = service.request().head
    assert (head.target, head.get("host").decode()) == (b"/app/x", service.addr)
    assert (head.get("origin").decode(), head.get("referer")) == (
        f"http://{service.addr}",
        b"http://other.example.com/",
    )
    assert head.get("x-forwarded-host") is None and head.get("x-forwarded-proto") is None
    assert answer.get("location").decode() == f"{node.scheme}://web.example.com/login"


def test_headers_are_added_and_removed(piko, service):
    node = piko.server()
    piko.agent(
        "http", node, "web", service.addr, "--set-request-headers", "X-Env: test", "--remove-request-headers", "Cookie",
        "--set-response-headers", "X-Frame-Options: DENY", "--remove-response-headers", "Server",
    )
    service.fresh(reply(200, b"body", [("Server", "old/1.0"), ("X-Frame-Options", "ALLOW")]))
    answer = fetch(node.proxy, "web", method="POST", headers=[("Cookie", "a=b"), ("X-Env", "mine")], body=b"x" * 5000)
    request = service.request()
    assert (request.head.all("x-env"), request.head.get("cookie"), len(request.body)) == ([b"test"], None, 5000)
    assert (answer.head.all("x-frame-options"), answer.get("server"), answer.body) == ([b"DENY"], None, b"body")


@pytest.mark.tokenless("a token makes the response private")
def test_the_value_of_a_header_in_a_flag_can_have_commas(piko, service):
    node = piko.server()
    lines = "Cache-Control: no-cache, no-store,X-From: https://a.example,https://b.example, X-At: Wed, 21 Oct 07:28"
    piko.agent("http", node, "web", service.addr, "--set-response-headers", lines)
    answer = fetch(node.proxy, "web")
    values = [answer.get(name) for name in ("cache-control", "x-from", "x-at")]
    assert values == [b"no-cache, no-store", b"https://a.example,https://b.example", b"Wed, 21 Oct 07:28"]


def test_a_removed_header_has_no_other_spelling_and_is_no_trailer(piko, service):
    node = piko.server()
    piko.agent(
        "http", node, "web", service.addr, "--remove-request-headers", "X-Admin", "--remove-response-headers", "X-Debug"
    )
    service.fresh(
        script(
            b"HTTP/1.1 200 OK\r\nX_Debug: 1\r\nTransfer-Encoding: chunked\r\n\r\n"
            + http1.chunked(b"ab", trailers=[("X-Debug", "1"), ("X-Sum", "9")])
        )
    )
    with Client(node.proxy) as client:
        fields = [("Host", "web.example.com"), ("X_Admin", "1"), ("X-Other", "1"), ("Transfer-Encoding", "chunked")]
        client.send(http1.head_bytes("POST / HTTP/1.1", fields))
        client.send(http1.chunked(b"body", trailers=[("X-Admin", "1"), ("x_ADMIN", "1"), ("X-More", "2")]))
        answer = client.response()
    request = service.request()
    assert (request.head.get("x_admin"), request.head.get("x-other")) == (None, b"1")
    assert (request.body, request.trailers) == (b"body", [(b"X-More", b"2")])
    assert (answer.get("x_debug"), answer.body, answer.trailers) == (None, b"ab", [(b"X-Sum", b"9")])


@pytest.mark.plain("a server with TLS replaces X-Forwarded-Proto")
def test_a_file_is_renamed_below_the_base_path_and_never_above_it(piko, service):
    node = piko.server()
    piko.agent("http", node, "plain", service.addr)
    piko.agent("http", node, "web", f"http://{service.addr}/files")
    piko.agent("http", node, "own", f"http://{service.addr}/files", "--host-header", "rewrite")

    def move(endpoint, destination, scheme="https"):
        # The client uses https, as behind a load balancer that adds TLS.
        fields = [("Destination", destination), ("X-Forwarded-Proto", scheme), ("If", f"<{destination}> (<urn:uuid:1>)")]
        status = fetch(node.proxy, endpoint, "/a", "MOVE", fields).status
        if status != 200:
            assert service.requests.empty()
            return status
        head = service.request().head
        assert head.get("if").decode() == f"<{head.get('destination').decode()}> (<urn:uuid:1>)"
        return head.get("destination").decode()

    assert move("plain", "https://plain.example.com/b") == "http://plain.example.com/b"
    assert move("web", "https://web.example.com/b") == "http://web.example.com/files/b"
    assert move("own", "https://own.example.com/b") == f"http://{service.addr}/files/b"
    assert move("own", "/b") == "/files/b"
    for endpoint in ("web", "own"):
        for place in ("/../secret", "/%2e%2e/secret", "//secret", f"http://{service.addr}/secret"):
            assert move(endpoint, place) == 400


def test_the_agents_port_reports_readiness(piko, service):
    server, port = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    agent = piko.agent(
        "http", f"{piko.scheme}://{server}", "web", service.addr, "--server.enabled", "--server.bind-addr", port,
        wait=False,
    )
    agent.wait_line(lambda line: line["msg"] == "not connected to server")
    assert fetch(port, "admin", "/health").status == 200
    answer = fetch(port, "admin", "/ready")
    assert answer.status == 503 and b"1 endpoints without a tunnel: web" in answer.body
    piko.server("--upstream.bind-addr", server)
    eventually(lambda: fetch(port, "admin", "/ready").status == 200, 20)


def test_an_agent_runs_when_its_own_port_is_in_use(piko, service):
    node = piko.server()
    with socket.create_server(("127.0.0.1", free_port())) as taken:
        place = f"127.0.0.1:{taken.getsockname()[1]}"
        agent = piko.agent("http", node, "web", service.addr, "--server.enabled", "--server.bind-addr", place)
        assert fetch(node.proxy, "web").status == 200
        line = agent.wait_line(lambda line: line["msg"] == "cannot serve metrics and health checks")
        assert place in line["error"]


def test_a_raw_utf8_path_and_an_empty_host_reach_the_service(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as client:
        client.send("GET /caf\u00e9 HTTP/1.1\r\nHost:\r\nx-piko-endpoint: web\r\n\r\n".encode())
        assert client.response().status == 200
    head = service.request().head
    assert (head.target, head.get("host")) == ("/caf\u00e9".encode(), b"web")


@contextlib.contextmanager
def unix_service(path):
    """Answers each connection's first request with the Host that it names."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve():
            with contextlib.suppress(OSError):
                while True:
                    connection, _ = listener.accept()
                    with connection:
                        host = connection.recv(65536).lower().partition(b"host: ")[2].partition(b"\r\n")[0]
                        head = http1.head_bytes("HTTP/1.1 200 OK", [("Content-Length", str(len(host)))])
                        connection.sendall(head + host)

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"unix:{path}"
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


def test_a_service_listens_on_a_unix_socket(piko, tmp_path):
    node = piko.server()
    with unix_service(tmp_path / "app.sock") as addr:
        piko.agent("http", node, "web", addr, "--host-header", "rewrite")
        assert fetch(node.proxy, "web").body == b"localhost"


def test_a_forward_listens_on_a_unix_socket_and_replaces_a_stale_one(piko, tmp_path):
    path = tmp_path / "db.sock"
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))
    with Service(raw=True, handler=lambda conn: conn.send(conn.read_exact(5))) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.start_forward(node, "db", f"unix:{path}")
        forward.wait_line(lambda line: line["msg"] == "forwarding")
        mask = os.umask(0)
        os.umask(mask)
        assert path.stat().st_mode & 0o777 == 0o777 & ~mask, "as for every file, the umask decides who can connect"
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(10)
            client.connect(str(path))
            client.sendall(b"hello")
            assert client.recv(100) == b"hello"
        forward.stop()
        assert not path.exists()


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_tcp_service_receives_the_clients_address(piko, nodes):
    """Also if the client connects to a different node than the agent."""
    heads = []

    def handler(conn):
        heads.append(conn.read_until(b"\r\n").decode().split())
        conn.send(conn.read_exact(5))

    with Service(raw=True, handler=handler) as service:
        first, last = piko.servers(nodes)
        piko.agent("tcp", last, "db", service.addr, "--proxy-protocol", "v1", "--connect.tunnels", "1")

        with socket.create_connection(piko.forward(first, "db").addr.split(":"), 10) as client:
            client.sendall(b"hello")
            assert client.recv(100) == b"hello"
        assert heads[-1][:4] == ["PROXY", "TCP4", "127.0.0.1", "127.0.0.1"]


def test_a_client_cannot_forge_the_address_for_a_tcp_service(piko):
    lines = []

    def handler(conn):
        lines.append(conn.read_until(b"\r\n"))
        conn.send(b"ok")

    with Service(raw=True, handler=handler) as service:
        node = piko.server()
        piko.agent("tcp", node, "db", service.addr, "--proxy-protocol", "v1")
        for trail in ["n" * 600, "other"]:
            forged = [("X-Forwarded-For", "127.0.0.9"), ("x-piko-node", trail), ("x-piko-forward", "true")]
            with WebSocket.dial(node.proxy, "/_piko/v1/tcp/db", forged) as socket:
                assert socket.recv() == b"ok"
        assert len(lines) == 2 and all(line.startswith(b"PROXY TCP4 127.0.0.1 ") for line in lines)


@pytest.mark.insecure
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_tcp_service_receives_the_address_of_a_client_behind_a_load_balancer(piko, nodes):
    """The load balancer appends the address to what the client sent. Only that address is believed."""
    lines = []

    def handler(conn):
        lines.append(conn.read_until(b"\r\n"))
        conn.send(b"ok")

    with Service(raw=True, handler=handler) as service:
        first, last = piko.servers(nodes, ["--proxy.trusted-proxies", "127.0.0.0/8,10.9.0.1"])
        piko.agent("tcp", last, "db", service.addr, "--proxy-protocol", "v1", "--connect.tunnels", "1")
        header = [("X-Forwarded-For", "6.6.6.6, 192.0.2.7, 10.9.0.1")]
        with WebSocket.dial(first.proxy, "/_piko/v1/tcp/db", header) as client:
            assert client.recv() == b"ok"
        assert lines[-1].startswith(b"PROXY TCP4 192.0.2.7 ")


@pytest.mark.insecure
def test_a_tcp_service_receives_the_clients_address_before_an_http_request(piko):
    """HTTP clients can reach it, too. Without the header, the service would take the agent for the client."""
    lines = []

    def handler(conn):
        lines.append(conn.read_until(b"\r\n"))
        conn.read_until(b"\r\n\r\n")
        conn.reply(200, b"ok")

    with Service(raw=True, handler=handler) as service:
        node = piko.server("--proxy.trusted-proxies", "127.0.0.1")
        piko.agent("tcp", node, "db", service.addr, "--proxy-protocol", "v1")
        for header, client in [([], b"127.0.0.1"), ([("X-Forwarded-For", "192.0.2.7")], b"192.0.2.7")]:
            assert fetch(node.proxy, "db", headers=header).body == b"ok"
            assert lines[-1].startswith(b"PROXY TCP4 " + client + b" ")


@pytest.mark.insecure
def test_limits_and_the_access_log_use_the_address_of_a_client_behind_a_load_balancer(piko, service):
    flags = ("--proxy.limits.requests-per-second-per-ip", "1", "--proxy.limits.connections-per-ip", "1")
    node = piko.server("--proxy.trusted-proxies", "127.0.0.1", *flags)
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy) as first, Client(node.proxy) as second:
        for client, address, status in [
            (first, "192.0.2.1", 200), (second, "192.0.2.2", 200),
            (second, "192.0.2.1", 429), (first, "192.0.2.3", 200),
        ]:
            head = client.request("web", headers=[("X-Forwarded-For", address)]).response().head
            assert head.status == status, address
    node.wait_line(lambda line: line.get("client") == "192.0.2.3")


def test_a_forward_never_deletes_a_file_that_is_not_a_socket(piko, tmp_path):
    path = tmp_path / "data.db"
    path.write_text("precious")
    forward = piko.start_forward("http://127.0.0.1:1", "db", f"unix:{path}")
    assert forward.wait() == 1
    assert path.read_text() == "precious" and "address already in use" in forward.log
    forward.checked = True


@pytest.mark.slow
@pytest.mark.parametrize("clients", [60, pytest.param(400, marks=pytest.mark.long)])
def test_a_post_is_never_sent_on_a_connection_the_service_is_closing(piko, clients):
    """The service closes idle connections after 2 s. A request that arrives later would be lost."""
    lost = []

    def handler(conn):
        last = time.monotonic()
        while True:
            head = http1.read_head(conn)
            http1.read_request_body(conn, head)
            if time.monotonic() - last > 1.9:
                lost.append(time.monotonic() - last)
                return conn.close()
            conn.send(b"HTTP/1.1 200 OK\r\nKeep-Alive: timeout=2, max=100\r\nContent-Length: 2\r\n\r\nok")
            last = time.monotonic()

    def post(number):
        statuses = []
        with Client(node.proxy, 20) as client:
            for _ in range(5):
                statuses.append(client.request("web", method="POST", body=b"x").response().status)
                time.sleep(1.8 + 0.3 * (number % 10) / 10)
        return statuses

    with Service(raw=True, handler=handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with ThreadPoolExecutor(clients) as pool:
            statuses = [status for each in pool.map(post, range(clients)) for status in each]
    assert not lost and set(statuses) == {200} and len(statuses) == 5 * clients


def test_a_client_that_half_closes_after_its_request_gets_its_response(piko):
    closed = threading.Event()

    def handler(conn, head):
        assert closed.wait(10)
        time.sleep(0.3)  # the node has seen the client's half close
        conn.reply(200, b"late")

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            node.signal(signal.SIGSTOP)  # an end that comes over 100 ms after the request counts as a disconnect
            client.request("web")
            client.wire.shut()
            node.signal(signal.SIGCONT)
            closed.set()
            assert client.response().body == b"late"
            client.ends()


def test_a_client_that_half_closes_after_the_response_head_gets_the_body(piko):
    closed = threading.Semaphore(0)

    def handler(conn, head):
        conn.send(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n")
        assert closed.acquire(timeout=10)
        time.sleep(0.3)  # the node has seen the end of the client's bytes
        conn.send(b"late")

    def gets_body():
        with Client(node.proxy) as client:
            client.request("web")
            client.head()
            client.wire.shut()
            closed.release()
            return client.wire.read_to_end() == b"late"

    with Service(handler) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        # An end that comes over 100 ms after the request counts as a disconnect, and a busy machine can take that long.
        eventually(gets_body, what="the body")
