# SPDX-License-Identifier: MIT
# The machine of a service vanishes without a word, and another one takes its place. Requests on the connections to the
# old machine go to the new one. The system drops all packets of the old connections, so nothing acknowledges them.

import ctypes
import socket
import struct
import time

import pytest
from peer.client import Client
from peer.service import Service

ATTACH_FILTER = 26


def vanish(service):
    """From now on the system ignores whatever arrives on the open connections."""
    time.sleep(0.2)  # it has heard that its responses arrived, so it does not repeat them
    nothing = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # return 0
    program = struct.pack("HL", 1, ctypes.addressof(nothing))
    for conn in list(service.live):
        conn.sock.setsockopt(socket.SOL_SOCKET, ATTACH_FILTER, program)


def serve(piko, service):
    node = piko.server()
    piko.agent("http", node, "web", service.addr)
    return node


@pytest.mark.slow
@pytest.mark.parametrize("method, body", [("GET", None), ("PUT", b"x" * 50_000)])
def test_a_request_goes_to_the_successor_of_a_vanished_machine(piko, service, method, body):
    node = serve(piko, service)
    with Client(node.proxy) as client:
        for _ in range(3):
            assert client.request("web").response().status == 200
        vanish(service)
        began = time.monotonic()
        assert client.request("web", method=method, body=body).response(method).body == b"hello"
        assert time.monotonic() - began < 4
        assert client.request("web").response().status == 200


def test_a_post_is_never_sent_twice(piko, service):
    """Its answer may be lost, not the request itself."""
    node = serve(piko, service)
    with Client(node.proxy) as client:
        assert client.request("web").response().status == 200
        service.request()
        vanish(service)
        client.request("web", method="POST", body=b"buy")
        time.sleep(3)
        assert service.requests.empty()


def test_a_slow_service_gets_its_request_once(piko):
    def slow(conn, head):
        conn.service.requests.put(conn.read_body(head))
        if head.target == b"/slow":
            time.sleep(3.5)
        conn.reply(200, head.target)

    with Service(slow) as service, Client(serve(piko, service).proxy) as client:
        for target in ("/", "/slow"):
            assert client.request("web", target).response().body == target.encode()
        assert service.requests.qsize() == 2
