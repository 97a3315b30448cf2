# SPDX-License-Identifier: MIT
# Unusual responses that curl accepts arrive through the tunnel as one valid response. A generator combines oddities of
# real devices and applications; curl fetches each response directly and through the tunnel.

import itertools
import random
import subprocess

import pytest

from peer.client import Client
from peer.http1 import chunked
from peer.service import Service, reply, script
from support.odd_answers import READ_BY_BROWSERS

STATUS_LINES = [
    b"HTTP/1.1 200 OK",
    b"HTTP/1.1 200",
    b"HTTP/1.0 200 OK",
    b"HTTP/1.1 404 Not\tFound",
    b"HTTP/1.1 200 \xe9t\xe9",
]
FIELDS = [
    [],
    [b"X-A: b", b" folded"],
    [b"X-A : blank"],
    [b"no colon"],
    [b": no name"],
    [b"X A: blank in the name"],
    [b"X-A: \xff\xfe"],
    [b"X-%d: many" % number for number in range(300)],
    [b"Set-Cookie: a=b", b"set-cookie: c=d"],
    [b"Connection: keep-alive, close"],
    [b"Server:"],
]
# How a response marks the end of its body, and the body.
BODIES = [
    ([b"Content-Length: 5"], b"hello"),
    ([b"Content-Length: 5", b"Content-Length: 5"], b"hello"),
    ([b"Content-Length:   5  "], b"hello"),
    ([b"Content-Length: 005"], b"hello"),
    ([b"Content-Length: 3", b"Transfer-Encoding: chunked"], chunked(b"hello")),
    ([b"Transfer-Encoding: Chunked"], b"5 \r\nhello\r\n0 \r\n\r\n"),
    ([b"transfer-encoding:chunked"], b"5;name=value\r\nhello\r\n0\r\n\r\n"),
    ([b"Transfer-Encoding: chunked"], b"00005\r\nhello\r\n0\r\nX-T: trailer\r\n\r\n"),
    ([b"Transfer-Encoding: chunked"], b"5\nhello\n0\n\n"),
    ([], b"hello"),
]
BEFORE = [b"", b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.1 103 Early Hints\r\nContent-Length: 7\r\n\r\n"]


def responses(count):
    """Returns `count` different responses; the first ones have one oddity each."""
    parts = [BEFORE, STATUS_LINES, FIELDS, BODIES, [b"\r\n", b"\n"]]
    plain = [part[0] for part in parts]
    single = [[*plain[:at], item, *plain[at + 1 :]] for at, part in enumerate(parts) for item in part[1:]]
    combined = list(itertools.product(*parts))
    for before, status, fields, (framing, body), end in single + random.Random(13).sample(
        combined, count - len(single)
    ):
        yield before + b"".join(line + end for line in [status, *fields, *framing, b""]) + body


def curl(url, *options):
    """Status and body as curl reads them."""
    command = ["curl", "-sS", "--noproxy", "*", "--max-time", "10", "-w", "\n%{http_code}", *options, url]
    done = subprocess.run(command, capture_output=True, check=False)
    body, _, status = done.stdout.rpartition(b"\n")
    return done.returncode, int(status), body


@pytest.mark.slow
def test_odd_responses_arrive_as_curl_reads_them(piko):
    with Service(reply()) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        compared = 0
        for answer in responses(160):
            service.fresh(script(answer))
            direct = curl(f"http://{service.addr}/")
            if direct[0] != 0:
                continue
            compared += 1
            assert curl(f"{node.proxy_url}/", "--http1.1", *piko.curl, "-H", "x-piko-endpoint: web") == direct, answer
        assert compared > 100


@pytest.mark.parametrize("name", READ_BY_BROWSERS)
def test_odd_responses_arrive_as_browsers_read_them(web, name):
    web.serve(script(READ_BY_BROWSERS[name]))
    with web.client() as client:
        message = client.request(web.endpoint).response()
        assert (message.status, message.body) == (200, b"hello")


@pytest.mark.parametrize(
    "status, framing",
    [
        (b"204 No Content", b"Transfer-Encoding: chunked"),
        (b"304 Not Modified", b"Transfer-Encoding: chunked\r\nContent-Length: 5"),
    ],
)
def test_the_connection_of_an_odd_response_is_not_used_again(piko, status, framing):
    with Service(script(b"HTTP/1.1 " + status + b"\r\n" + framing + b"\r\n\r\nhello", close=False)) as service:
        node = piko.server()
        piko.agent("http", node, "web", service.addr)
        with Client(node.proxy) as client:
            message = client.request("web").response()
            assert message.status == int(status[:3]) and message.body == b""
            service.fresh(reply(body=b"next"))
            assert client.request("web").response().body == b"next"
