# SPDX-License-Identifier: MIT
# HTTP/2 clients in front of the server, and HTTP/2 services behind the agent, in every combination with HTTP/1.1. Real
# clients and servers: curl, h2load, grpcio.

import contextlib
import json
import os
import pathlib
import queue
import signal
import subprocess
import threading
import time
from concurrent import futures

import h2.connection
import h2.events
import h2.settings
import pytest

# By default grpcio restarts its threads in every forked process, which can abort that process before exec.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"
import grpc  # noqa: E402

from cluster.scene import Scene
from harness.ports import free_port
from harness.usage import PATIENCE, eventually
from peer.client import fetch
from peer.http2 import HTTP2Service
from peer.service import Service, echo, reply, script
from peer.websocket import WebSocket
from peer.wire import Wire, connect
from support.http2 import curl, node  # noqa: F401

METHODS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
PINGS = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]


def test_an_http2_client_reaches_an_http1_service(piko, node, service):
    piko.agent("http", node, "web", service.addr)
    service.fresh(echo)
    assert curl(node, "/a?b=c", "-d", "hello", "-b", "x=1") == (b"hello", "200 2")
    head = service.request().head
    assert (head.method, head.target, head.get("cookie")) == (b"POST", b"/a?b=c", b"x=1")
    assert head.get("x-forwarded-for") == b"127.0.0.1" and head.get("host").decode() == node.proxy
    assert curl(node, "/", "-T", "-", "-H", "content-length:")[1] == "200 2"


@pytest.mark.parametrize("framing", ["length", "chunked", "until close"])
def test_a_large_response_arrives_complete(piko, node, framing):
    data = bytes(range(256)) * 20_000
    head = {
        "length": b"Content-Length: %d\r\n\r\n" % len(data) + data,
        "chunked": b"Transfer-Encoding: chunked\r\n\r\n%x\r\n" % len(data) + data + b"\r\n0\r\n\r\n",
        "until close": b"Connection: close\r\n\r\n" + data,
    }[framing]
    with Service(script(b"HTTP/1.1 200 OK\r\n" + head)) as service:
        piko.agent("http", node, "web", service.addr)
        assert curl(node, "/") == (data, "200 2")


def test_a_long_response_head_arrives_or_ends_its_stream(piko, node):
    """Clients with nghttp2, such as curl, would end the whole connection for the longer one."""
    def fields(count):
        return [(f"X-{number}", "x" * 15_000) for number in range(count)]

    with Service(reply(headers=fields(7))) as service:
        piko.agent("http", node, "web", service.addr)
        assert curl(node, "/") == (b"hello", "200 2")
        service.fresh(reply(headers=fields(15)))
        with pytest.raises(subprocess.CalledProcessError) as error:
            curl(node, "/")
        assert error.value.returncode == 92  # the stream was reset


def test_errors_have_a_status(piko, node):
    body, status = curl(node, "/", endpoint="nobody")
    assert json.loads(body)["error"] == "no available upstreams" and status == "502 2"


def h2load(node, requests, connections, streams):
    """Sends requests with so many streams at once on each connection, and checks that all succeed."""
    out = subprocess.run(
        ["h2load", "-n", str(requests), "-c", str(connections), "-m", str(streams), "-H", "x-piko-endpoint: web",
         *[f"-H{flag}" for flag in node.curl if ":" in flag], f"{node.scheme}://{node.proxy}/"],
        capture_output=True, text=True, timeout=50,
    ).stdout
    assert f"{requests} succeeded, 0 failed" in out, out


@pytest.mark.slow
def test_many_streams_on_few_connections(piko, node):
    with Service(reply(), record=False) as service:
        piko.agent("http", node, "web", service.addr)
        h2load(node, 3000, 4, 100)


@pytest.mark.slow
def test_a_connection_has_a_thousand_streams_at_once(piko, node):
    """The service answers after it has received all requests."""
    arrived = threading.Barrier(1000, timeout=40)

    def handler(conn, head):
        arrived.wait()
        conn.reply(200, b"hello")

    with Service(handler, record=False) as service:
        piko.agent("http", node, "web", service.addr)
        h2load(node, 1000, 1, 1000)


class Browser:
    """One HTTP/2 connection that opens WebSockets as browsers do (RFC 8441)."""

    def __init__(self, piko, node):
        self.wire = Wire(connect(node.proxy), keep=False)
        self.wire.dresses = False
        self.tokens = piko.tokens.headers if piko.tokens else {}
        self.state = h2.connection.H2Connection()
        self.state.initiate_connection()
        self.wait(lambda event: isinstance(event, h2.events.RemoteSettingsChanged))

    def send(self, stream, data):
        self.state.send_data(stream, data)
        self.wire.send(self.state.data_to_send())

    def wait(self, wanted):
        """Returns the first event that `wanted` accepts."""
        while True:
            self.wire.send(self.state.data_to_send())
            for event in self.state.receive_data(self.frame()):
                if wanted(event):
                    return event

    def frame(self):
        """Reads a single frame, because the library fails if another one follows a GOAWAY."""
        header = self.wire.read_exact(9)
        return header + self.wire.read_exact(int.from_bytes(header[:3], "big"))

    @property
    def may_open(self):
        return self.state.remote_settings.enable_connect_protocol == 1

    def request(self, method, path, fields=(), end=True):
        stream = self.state.get_next_available_stream_id()
        fields = {":method": method, ":scheme": "http", ":path": path, ":authority": "web.example.com", **dict(fields),
                  **self.tokens}
        self.state.send_headers(stream, list(fields.items()), end_stream=end)
        return stream

    def open(self, path):
        assert self.may_open
        fields = {":protocol": "websocket", "sec-websocket-version": "13"}
        stream = self.request("CONNECT", path, fields, end=False)
        answer = self.wait(lambda event: isinstance(event, h2.events.ResponseReceived))
        return stream, dict(answer.headers)


def test_a_client_is_told_to_leave_after_its_first_request(piko, node, service):
    """HAProxy turns the first request of a connection into a 502 if a GOAWAY arrives before it."""
    piko.agent("http", node, "web", service.addr)
    browser = Browser(piko, node)
    node.signal(signal.SIGTERM)
    eventually(lambda: not node.ready)
    browser.state.ping(b"12345678")
    first = browser.wait(lambda event: isinstance(event, (h2.events.PingAckReceived, h2.events.ConnectionTerminated)))
    assert isinstance(first, h2.events.PingAckReceived)
    browser.request("GET", "/")
    browser.wait(lambda event: isinstance(event, h2.events.ConnectionTerminated))
    assert service.request().head.target == b"/"


@pytest.fixture
def open_node(piko):
    """A node that offers WebSockets over HTTP/2."""
    return piko.server("--proxy.http.http2-websockets")


def test_browsers_open_websockets_over_http1_unless_a_key_offers_http2(piko, node, open_node):
    assert not Browser(piko, node).may_open and Browser(piko, open_node).may_open


@pytest.mark.parametrize("status, seen", [(200, b"502"), (204, b"502"), (302, b"302"), (403, b"403")])
def test_a_refused_websocket_over_http2_has_no_status_of_success(piko, open_node, service, status, seen):
    """A 200 means that the WebSocket is open (RFC 8441 5)."""
    piko.agent("http", open_node, "web", service.addr)
    service.fresh(reply(status, b"" if status == 204 else b"no"))
    assert Browser(piko, open_node).open("/chat")[1][b":status"] == seen


def test_a_websocket_over_http2_reaches_an_http1_service(piko, open_node):
    def echo_messages(conn, head):
        socket = WebSocket.accept(conn, head=head)
        while (message := socket.recv()) is not None:
            socket.send(message)

    with Service(echo_messages) as service:
        piko.agent("http", open_node, "web", service.addr)
        browser = Browser(piko, open_node)
        stream, fields = browser.open("/chat")
        assert fields[b":status"] == b"200" and b"connection" not in fields
        for text in (b"one", b"two"):
            browser.send(stream, b"\x82\x83\0\0\0\0" + text)  # a masked binary message
            answer = browser.wait(lambda event: isinstance(event, h2.events.DataReceived))
            assert answer.data == b"\x82\x03" + text


# gRPC


class Calls(grpc.GenericRpcHandler):
    """A service whose methods are named after their kind. They repeat what they get."""

    def __init__(self):
        self.cancelled = threading.Event()
        self.deadlines = queue.Queue()

    def service(self, details):
        name = details.method.rsplit("/", 1)[1]
        body = getattr(self, name, None)
        if body is None:
            return None
        kind = "unary_unary" if name in ("fail", "wait") else name
        return getattr(grpc, f"{kind}_rpc_method_handler")(body)

    def unary_unary(self, request, context):
        context.set_trailing_metadata([("size", str(len(request)))])
        return request

    def unary_stream(self, request, context):
        for _ in range(100):
            yield request

    def stream_unary(self, requests, context):
        return b"%d" % sum(len(request) for request in requests)

    def stream_stream(self, requests, context):
        yield from requests

    def fail(self, request, context):
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not now")

    def wait(self, request, context):
        context.add_callback(self.cancelled.set)
        self.deadlines.put(context.time_remaining())
        self.cancelled.wait(2 * PATIENCE)
        return b""


@pytest.fixture
def calls(authority):
    server = grpc.server(futures.ThreadPoolExecutor(20), options=PINGS)
    handler = Calls()
    server.add_generic_rpc_handlers([handler])
    handler.port = server.add_insecure_port(f"127.0.0.1:{free_port()}")
    identity = authority.identity()
    pair = tuple(pathlib.Path(path).read_bytes() for path in (identity.key, identity.cert))
    handler.secure_port = server.add_secure_port(f"localhost:{free_port()}", grpc.ssl_server_credentials([pair]))
    server.start()
    yield handler
    handler.cancelled.set()
    server.stop(None)


def test_an_agent_asks_an_https_service_for_http2_when_a_grpc_call_arrives(piko, node, authority, calls):
    if node.scheme == "https" or piko.tokens:
        pytest.skip("grpcio would need the test's certificate")
    service = f"https://localhost:{calls.secure_port}"
    piko.agent("http", node, "web", service, "--tls.root-cas", authority.roots)
    with grpc.insecure_channel(node.proxy, [("grpc.default_authority", "web.example.com")]) as channel:
        assert channel.unary_unary("/test/unary_unary")(b"hello") == b"hello"


@pytest.mark.slow
@pytest.mark.plain("the clients would need the test's certificate")
@pytest.mark.tokenless("the clients have no token")
def test_no_grpc_call_fails_in_a_rolling_restart(tmp_path, loops, calls):
    """Four clients reach three nodes through HAProxy. For other HTTP/2 requests see cluster/test_node_restarts.py."""
    failures, done = [], threading.Event()

    def repeat_calls(addr, answered):
        options = [("grpc.default_authority", "grpc.example.com"), ("grpc.use_local_subchannel_pool", 1)]
        with grpc.insecure_channel(addr, options) as channel:
            method = channel.unary_unary("/test/unary_unary")
            while not done.is_set():
                try:
                    assert method(b"hello", timeout=10, wait_for_ready=True) == b"hello"
                    answered.set()
                except grpc.RpcError as error:
                    failures.append(error)

    with contextlib.closing(Scene(tmp_path, loops, {"seed": 1}, mode="tcp")) as scene:
        scene.start()
        service = f"127.0.0.1:{calls.port}"
        scene.piko.agent("http", scene.balancer.upstream_url, "grpc", service, "--upstream-protocol", "h2c")
        eventually(lambda: scene.tunnels("grpc") == 2)
        scene.cluster.converge()
        answers = [threading.Event() for _ in range(4)]
        callers = [threading.Thread(target=repeat_calls, args=(scene.balancer.proxy, answered)) for answered in answers]
        for caller in callers:
            caller.start()
        try:
            for member in scene.cluster.members:
                assert all(answered.wait(10) for answered in answers), failures[:3]
                scene.restart(member)
                for answered in answers:
                    answered.clear()
            assert all(answered.wait(10) for answered in answers), failures[:3]
        finally:
            done.set()
            for caller in callers:
                caller.join(15)
    assert not failures, (len(failures), failures[:3])


@pytest.fixture
def channel(piko, node, calls):
    if node.scheme == "https" or piko.tokens:
        pytest.skip("grpcio would need the test's certificate")
    piko.agent("http", node, "web", f"127.0.0.1:{calls.port}", "--upstream-protocol", "h2c")
    options = [("grpc.default_authority", "web.example.com"), ("grpc.max_receive_message_length", -1)]
    with grpc.insecure_channel(node.proxy, options) as channel:
        yield channel


def test_grpc_calls_of_every_kind(channel):
    call = {name: getattr(channel, name)(f"/test/{name}") for name in METHODS}
    large = b"x" * (4 << 20)
    answer, details = call["unary_unary"].with_call(large)
    assert answer == large and ("size", str(4 << 20)) in details.trailing_metadata()
    assert list(call["unary_stream"](b"a" * 1000)) == [b"a" * 1000] * 100
    assert call["stream_unary"](b"ab" for _ in range(50)) == b"100"


def test_a_bidirectional_grpc_stream_answers_each_message_at_once(channel):
    """The next message is sent only after the answer to the last one."""
    answered = threading.Semaphore(1)

    def messages():
        for number in range(20):
            assert answered.acquire(timeout=10)
            yield b"%d" % number

    for number, answer in enumerate(channel.stream_stream("/test/stream_stream")(messages())):
        assert answer == b"%d" % number
        answered.release()
    assert number == 19


def idle_stream(piko, calls, clock, timeout, seconds):
    """Timeouts of servers and agents do not end an idle stream. Both sides ping every ten seconds, the most that
    grpcio allows."""
    node = piko.server("--proxy.timeout", timeout, "--proxy.http.idle-timeout", timeout, env=clock.env)
    if node.scheme == "https" or piko.tokens:
        pytest.skip("grpcio would need the test's certificate")
    flags = "--upstream-protocol", "h2c", "--timeout", timeout
    piko.agent("http", node, "web", f"127.0.0.1:{calls.port}", *flags, env=clock.env)
    resume = threading.Event()

    def messages():
        yield b"before"
        assert resume.wait(seconds + 10)
        yield b"after"

    with grpc.insecure_channel(node.proxy, [("grpc.default_authority", "web.example.com"), *PINGS]) as channel:
        with clock.without_timeouts():
            answers = channel.stream_stream("/test/stream_stream")(messages())
            assert next(answers) == b"before"
        time.sleep(seconds)  # idle time is what is tested
        resume.set()
        assert list(answers) == [b"after"]


def test_an_idle_grpc_stream_outlives_the_timeouts_for_http(piko, calls, clock):
    idle_stream(piko, calls, clock, "2s", 3)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_grpc_stream_with_pings_may_be_idle_for_minutes(piko, calls, clock):
    idle_stream(piko, calls, clock, "3s", 130)


def test_a_grpc_client_may_pause_between_its_messages_but_not_within_one(piko, clock):
    node = piko.server("--proxy.http.idle-timeout", "2s", env=clock.env)
    with HTTP2Service(lambda request: [[(":status", "200")], request.body]) as service:
        piko.agent("http", node, "web", f"127.0.0.1:{service.port}", "--upstream-protocol", "h2c")
        fields = {"content-type": "application/grpc", "te": "trailers"}
        with clock.without_timeouts():
            browser = Browser(piko, node)
            whole, half = (browser.request("POST", "/", fields, end=False) for _ in range(2))
            browser.send(whole, b"\0\0\0\0\2hi")
            browser.send(half, b"\0\0\0\0\2h")
        assert browser.wait(lambda event: isinstance(event, h2.events.StreamReset)).stream_id == half
        browser.state.end_stream(whole)
        assert browser.wait(lambda event: isinstance(event, h2.events.ResponseReceived)).stream_id == whole


@pytest.mark.parametrize("limits", [(["--proxy.timeout", "300ms"], []), ([], ["--timeout", "300ms"])])
def test_a_content_type_switches_off_no_time_limit_of_http1(piko, service, limits):
    service.fresh(lambda conn, head: conn.read_to_end())
    node = piko.server(*limits[0])
    piko.agent("http", node, "web", service.addr, *limits[1])
    assert fetch(node.proxy, "web", "/", "POST", [("Content-Type", "application/grpc")], b"hello").status == 504


def test_grpc_errors_deadlines_and_cancellation_arrive(channel, calls):
    with pytest.raises(grpc.RpcError) as error:
        channel.unary_unary("/test/fail")(b"")
    assert (error.value.code(), error.value.details()) == (grpc.StatusCode.FAILED_PRECONDITION, "not now")
    with pytest.raises(grpc.RpcError) as error:
        channel.unary_unary("/test/missing")(b"")
    assert error.value.code() == grpc.StatusCode.UNIMPLEMENTED

    # A short deadline can pass before the call reaches the service, so this one is far away.
    call = channel.unary_unary("/test/wait").future(b"", timeout=600)
    assert 400 < calls.deadlines.get(timeout=PATIENCE) < 700
    call.cancel()
    assert calls.cancelled.wait(PATIENCE)

    calls.cancelled.clear()
    with pytest.raises(grpc.RpcError) as error:
        channel.unary_unary("/test/wait")(b"", timeout=0.3)
    assert error.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
    assert calls.deadlines.empty() or calls.cancelled.wait(PATIENCE)


def test_an_http1_client_reaches_an_http2_service(piko, node, calls):
    piko.agent("http", node, "web", f"127.0.0.1:{calls.port}", "--upstream-protocol", "h2c")
    headers = [("Content-Type", "application/grpc"), ("TE", "trailers")]
    answer = fetch(node.proxy, "web", "/test/unary_unary", "POST", headers, b"\0\0\0\0\2hi")
    assert answer.body == b"\0\0\0\0\2hi" and (b"grpc-status", b"0") in answer.trailers


def test_a_grpc_call_to_an_agent_without_http2_logs_the_setting(piko, node, calls):
    if node.scheme == "https" or piko.tokens:
        pytest.skip("grpcio would need the test's certificate")
    agent = piko.agent("http", node, "web", f"127.0.0.1:{calls.port}")
    with grpc.insecure_channel(node.proxy, [("grpc.default_authority", "web.example.com")]) as channel:
        with pytest.raises(grpc.RpcError):
            channel.unary_unary("/test/unary_unary")(b"")
    eventually(lambda: "set upstream_protocol to h2c" in agent.log)
