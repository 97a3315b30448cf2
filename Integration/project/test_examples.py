# SPDX-License-Identifier: MIT
# Builds and runs the programs in Examples/.

import os
import queue
import shutil
import signal
import subprocess
import threading
from concurrent import futures

import pytest

os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"  # see test_http2.py
import grpc  # noqa: E402

from harness.examples import Example, build, build_package
from harness.needs import require
from harness.piko import ROOT, listening
from harness.ports import free_port
from harness.process import Process
from harness.real import Postgres
from harness.tokens import SECRET
from harness.usage import eventually
from peer.client import fetch
from peer.wire import connect

LARGE = b"x" * (4 << 20)

pytestmark = [
    pytest.mark.long,
    pytest.mark.builds,
    pytest.mark.timeout(2400),
    pytest.mark.plain("the examples expect a server without TLS"),
    pytest.mark.tokenless("the examples have no token"),
]


@pytest.fixture
def node(piko):
    return piko.server()


@pytest.fixture
def run(tmp_path, node):
    """Builds an example and runs it with the server."""
    started = []

    def run(name, program, *arguments):
        started.append(Example(tmp_path, build(name, program), node.upstream_url, node.proxy_url, *arguments))
        return started[-1]

    yield run
    for example in started:
        example.kill()


def wait_serving(example, node, endpoint):
    def serves():
        assert example.running, example.log
        return node.listeners(endpoint)
    eventually(serves, what=f"the listener of {endpoint}")


def test_the_echo_example_sends_everything_back(piko, node, run):
    wait_serving(run("Echo", "Echo"), node, "my-echo")
    with connect(piko.forward(node, "my-echo").addr) as client:
        client.sendall(b"hello")
        assert client.recv(5) == b"hello"


def test_the_echo_example_fails_with_one_line_if_the_server_refuses_it(tmp_path, piko):
    node = piko.server("--upstream.auth.hmac-secret-key", SECRET)
    example = Example(tmp_path, build("Echo", "Echo"), node.upstream_url, node.proxy_url)
    try:
        assert example.wait(60) == 1 and len(example.out.splitlines()) == 1, (example.out, example.log)
    finally:
        example.kill()


def test_a_program_elsewhere_names_the_library_by_a_git_address(tmp_path, piko, node):
    """SwiftPM gets what is committed, and forbids some build settings."""
    library, package = tmp_path / "piko.git", tmp_path / "program"
    require("history")
    subprocess.run(["git", "clone", "--quiet", "--bare", ROOT, library], check=True)
    commit = subprocess.run(["git", "-C", library, "rev-parse", "HEAD"], check=True, capture_output=True, text=True)
    shutil.copytree(ROOT / "Examples/Echo", package, ignore=shutil.ignore_patterns(".build", "Package.resolved"))
    manifest = (package / "Package.swift").read_text()
    own = '.package(name: "piko", path: "../..")'
    assert own in manifest
    address = f'.package(url: "{library.as_uri()}", revision: "{commit.stdout.strip()}")'
    (package / "Package.swift").write_text(manifest.replace(own, address))
    echo = Example(tmp_path, build_package(package, "Echo", package / ".build"), node.upstream_url, node.proxy_url)
    try:
        wait_serving(echo, node, "my-echo")
        with connect(piko.forward(node, "my-echo").addr) as client:
            client.sendall(b"hello")
            assert client.recv(5) == b"hello"
    finally:
        echo.kill()


def test_the_hummingbird_example_serves_a_website_without_a_port(node, run):
    website = run("Website", "Website")
    wait_serving(website, node, "my-website")
    assert fetch(node.proxy, "my-website", "/hello/world").body == b"Hello, world!\n"
    large = fetch(node.proxy, "my-website", "/length", "POST", body=b"x" * 3_000_000)
    assert large.body == b"3000000 bytes\n"
    assert fetch(node.proxy, "my-website", "/missing").status == 404
    website.signal(signal.SIGTERM)
    assert website.wait() == 0, website.log


def test_the_postgresql_example_asks_a_database(tmp_path, piko, node, run):
    database = Postgres(tmp_path)
    try:
        piko.agent("tcp", node, "my-postgres", database.addr)
        query = run("PostgreSQL", "Query", "select 6 * 7")
        assert query.wait() == 0 and query.out == "42\n", query.log
    finally:
        database.kill()


def test_grpcio_calls_the_grpc_example(tmp_path, piko, node):
    service = Process([build("GRPC", "GRPC"), "serve", port := free_port()], tmp_path, "service")
    options = [("grpc.default_authority", "my-grpc.example.com")]
    try:
        piko.agent("http", node, "my-grpc", port, "--upstream-protocol", "h2c")
        eventually(lambda: listening(f"127.0.0.1:{port}"), what="the service")
        with grpc.insecure_channel(node.proxy, options) as channel:
            assert channel.unary_unary("/echo.Echo/Once")(b"a") == b"a"
            assert channel.unary_unary("/echo.Echo/Once")(LARGE) == LARGE
            assert channel.stream_unary("/echo.Echo/Join")(iter([b"a", b"b", b"c"])) == b"abc"
            texts = queue.SimpleQueue()
            answers = channel.stream_stream("/echo.Echo/Each")(iter(texts.get, None))
            for text in (b"a", b"b"):
                texts.put(text)
                assert next(answers) == text
            texts.put(None)
            assert list(answers) == []
            with pytest.raises(grpc.RpcError) as error:
                channel.unary_unary("/echo.Echo/Unknown")(b"a")
            assert error.value.code() == grpc.StatusCode.UNIMPLEMENTED

            answers = channel.unary_stream("/echo.Echo/Repeat")(b"a")
            assert [next(answers), next(answers)] == [b"a", b"a"]
            answers.cancel()
            eventually(lambda: service.out == "Repeat was cancelled\n", what="the cancellation")
            with pytest.raises(grpc.RpcError) as error:
                list(channel.unary_stream("/echo.Echo/Repeat")(b"a", timeout=0.5))
            assert error.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
            eventually(lambda: service.out == "Repeat was cancelled\n" * 2, what="the second cancellation")
    finally:
        service.kill()


class Echo(grpc.GenericRpcHandler):
    """The service of the gRPC example, in Python."""

    def __init__(self):
        self.cancelled = threading.Event()

    def service(self, details):
        return {
            "/echo.Echo/Once": grpc.unary_unary_rpc_method_handler(self.once),
            "/echo.Echo/Repeat": grpc.unary_stream_rpc_method_handler(self.repeat),
            "/echo.Echo/Join": grpc.stream_unary_rpc_method_handler(lambda texts, _: b"".join(texts)),
            "/echo.Echo/Each": grpc.stream_stream_rpc_method_handler(lambda texts, _: texts),
        }.get(details.method)

    def once(self, text, _):
        assert self.cancelled.wait(10)  # the client has cancelled a call before, and is still connected
        return text

    def repeat(self, text, context):
        context.add_callback(self.cancelled.set)
        while context.is_active():
            yield text


def test_the_grpc_example_calls_grpcio(tmp_path, piko, node):
    program = build("GRPC", "GRPC")
    service = grpc.server(futures.ThreadPoolExecutor(4))
    service.add_generic_rpc_handlers([Echo()])
    port = service.add_insecure_port(f"127.0.0.1:{free_port()}")
    service.start()
    try:
        piko.agent("http", node, "my-grpc", port, "--upstream-protocol", "h2c")
        client = Process([program, "call", node.proxy.rpartition(":")[2]], tmp_path, "client")
        assert client.wait(30) == 0, client.log
        assert client.out.splitlines() == [
            'Repeat: ["a", "a", "a"]',
            'Once: ["a"]',
            'Join: ["abc"]',
            'Each: ["a", "b", "c"]',
            "4 MiB: [4194304]",
            "Repeat: deadlineExceeded",
            "Unknown: unimplemented",
        ]
    finally:
        service.stop(None)
