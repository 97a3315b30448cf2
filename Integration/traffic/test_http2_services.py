# SPDX-License-Identifier: MIT
# Services that speak HTTP/2: requests and responses arrive as they were sent, for clients with HTTP/1.1 and HTTP/2,
# through one node and two. curl and a service that sends exactly the given fields.

import subprocess

import pytest
from harness.usage import eventually
from peer.http2 import HTTP2Service
from support.http2 import curl, node  # noqa: F401


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_service_gets_the_scheme_of_its_connection(piko, node, authority, scheme):  # noqa: F811
    context = authority.server_context(authority.identity()) if scheme == "https" else None
    flags = ["--tls.root-cas", authority.roots] if context else ["--upstream-protocol", "h2c"]
    with HTTP2Service(lambda request: [[(":status", "200")], b"hello"], context) as service:
        piko.agent("http", node, "web", f"{scheme}://localhost:{service.port}", *flags)
        assert curl(node, "/", "-H", "content-type: application/grpc", "-d", "hi") == (b"hello", "200 2")
        assert service.request().get(":scheme") == scheme


ANSWERS = {
    "204": [[(":status", "204"), ("x-a", "1")]],
    "204 whose stream ends later": [[(":status", "204")], b""],
    "304": [[(":status", "304"), ("etag", '"1"')]],
    "redirect": [[(":status", "302"), ("location", "/next")]],
    "empty body": [[(":status", "200"), ("content-length", "0")]],
    "gRPC error": [[(":status", "200"), ("content-type", "application/grpc"), ("grpc-status", "12")]],
    "trailers": [[(":status", "200"), ("content-type", "text/plain")], b"hello", [("x-sum", "1"), ("x-more", "2")]],
    "trailers behind a length": [
        [(":status", "200"), ("trailer", "x-sum"), ("content-length", "5")], b"hello", [("x-sum", "1")]
    ],
}


def fields_of(node, name, *flags):  # noqa: F811
    """Requests an answer, and returns the status with the fields and trailers that arrived."""
    url = f"{node.scheme}://{node.proxy}/{name.replace(' ', '-')}"
    http2 = [] if node.scheme == "https" else ["--http2-prior-knowledge"]
    out = subprocess.run(
        ["curl", "-sS", "--max-time", "10", *http2, *flags, *node.curl, "-H", "host: web.example.com", "-D", "-",
         "-o", "/dev/null", url],
        check=True, capture_output=True, text=True,
    ).stdout
    start, *lines = [line for line in out.splitlines() if line]
    return start.split()[1], [tuple(line.split(": ", 1)) for line in lines if not line.startswith("date: ")]


@pytest.fixture
def nodes(piko):
    """Two nodes. Only the second one has a tunnel to the service."""
    nodes = piko.servers(2)
    for each in nodes:
        each.curl = piko.curl
    with HTTP2Service(lambda request: ANSWERS[request.get(":path")[1:].replace("-", " ")]) as service:
        piko.agent("http", nodes[1], "web", f"127.0.0.1:{service.port}", "--upstream-protocol", "h2c")
        eventually(lambda: fields_of(nodes[0], "204")[0] == "204", what="the first node to know the endpoint")
        yield nodes
        assert not service.errors, service.errors


@pytest.mark.slow
@pytest.mark.tokenless("a token makes the response private")
def test_a_response_over_http2_has_the_fields_that_the_service_sent(nodes):
    for name, (head, *rest) in ANSWERS.items():
        trailers = rest[-1] if rest and isinstance(rest[-1], list) else []
        sent = [field for field in head[1:] if not (trailers and field[0] == "content-length")]
        for each in nodes * 2:  # the second time over a session between the nodes
            assert fields_of(each, name) == (head[0][1], sent + trailers), name


@pytest.mark.tokenless("a token makes the response private")
def test_an_http1_client_gets_a_length_only_where_one_is_needed(nodes):
    added = {"redirect": [("content-length", "0")], "gRPC error": [("content-length", "0")]}
    for name, (head, *_) in ANSWERS.items():
        if "trailers" not in name:
            for each in nodes:
                assert fields_of(each, name, "--http1.1") == (head[0][1], head[1:] + added.get(name, [])), name


def test_a_service_gets_no_length_that_the_client_did_not_send(piko, node):  # noqa: F811
    with HTTP2Service(lambda request: [[(":status", "200")], request.body]) as service:
        piko.agent("http", node, "web", f"127.0.0.1:{service.port}", "--upstream-protocol", "h2c")
        for flags, length in ([], "5"), (["-H", "content-length:"], None):
            assert curl(node, "/", "-d", "hello", *flags) == (b"hello", "200 2")
            assert service.request().get("content-length") == length
