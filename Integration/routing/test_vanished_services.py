# SPDX-License-Identifier: MIT
# The machine of a service vanishes without a word, and another one takes its place. Requests on the connections to the
# old machine go to the new one. The system drops all packets of the old connections, so nothing acknowledges them.

import concurrent.futures
import time

import pytest
from harness.blackhole import drop_packets
from peer.client import Client
from peer.service import Service
from peer.wire import Wire, connect


def vanish(service):
    """From now on the system ignores whatever arrives on the open connections."""
    time.sleep(0.2)  # it has heard that its responses arrived, so it does not repeat them
    for conn in list(service.live):
        drop_packets(conn.sock)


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


@pytest.mark.slow
def test_a_post_fails_30_s_after_the_machine_vanishes(piko, service):
    node = piko.server("--proxy.timeout", "5m")
    piko.agent("http", node, "web", service.addr)
    with Client(node.proxy, 45) as client:
        assert client.request("web").response().status == 200
        vanish(service)
        began = time.monotonic()
        assert client.request("web", method="POST", body=b"buy").response().status == 502
        assert time.monotonic() - began == pytest.approx(30, abs=4)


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


def test_a_post_takes_no_connection_that_was_idle_for_over_a_second(piko, service):
    with Client(serve(piko, service).proxy) as client:
        for method, connections in (("GET", 1), ("GET", 1), ("POST", 2)):
            time.sleep(1.2 if service.count else 0)
            assert client.request("web", method=method).response().status == 200
            assert service.count == connections


@pytest.mark.slow
def test_tcp_sessions_end_30_s_after_the_machine_vanishes_but_not_while_it_is_only_busy(piko):
    upload = bytes(16 << 20)

    def database(conn):
        if conn.read_exact(4) == b"lock":
            time.sleep(40)
            conn.send(b"%d" % len(conn.read_to_end()))
            return
        conn.send(b"ok")
        time.sleep(1)
        drop_packets(conn.sock)
        conn.read_to_end()

    def seconds_until_reset(query):
        with Wire(connect(forward.addr, 60)) as client:
            client.send(b"fail")
            assert client.read_exact(2) == b"ok"
            began = time.monotonic()
            time.sleep(10)
            client.send(query)
            with pytest.raises(ConnectionResetError):
                client.sock.recv(1)
            return time.monotonic() - began

    node = piko.server()
    with Service(database, raw=True, record=False) as service, concurrent.futures.ThreadPoolExecutor() as pool:
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db")
        waits = pool.map(seconds_until_reset, (b"", b"query"))
        with Wire(connect(forward.addr, 90)) as busy:
            busy.send(b"lock" + upload)
            busy.shut()
            assert int(busy.read_to_end()) == len(upload)
        assert list(waits) == pytest.approx([30, 30], abs=4)
