# SPDX-License-Identifier: MIT
# What a forward concludes from a failed dial: its exit status, whose fault it is, and which sessions end.

import socket
import sys

import pytest
from harness.blackhole import DETACH_FILTER, drop_packets
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service, reply
from peer.wire import Wire, connect

# Sends a line, and ignores the failure.
COMMAND = """
import contextlib, os, socket
def send():
    client = socket.create_connection((os.environ["PIKO_HOST"], int(os.environ["PIKO_PORT"])))
    client.sendall(b"record")
    client.shutdown(socket.SHUT_WR)
    return client
with contextlib.suppress(OSError):
    send().recv(1)
"""
RETRY = """
while True:
    with contextlib.suppress(OSError):
        if send().recv(6) == b"record":
            break
"""


def echo(conn):
    while data := conn.read_some():
        conn.send(data)


def talk(client):
    client.send(b"query")
    assert client.read_exact(5) == b"query"


@pytest.mark.parametrize(("retries", "status"), [(False, 1), (True, 0)])
def test_a_command_fails_unless_a_session_has_opened(piko, retries, status):
    node = piko.server()
    with Service(echo, raw=True) as service:
        piko.agent("tcp", node, "db", service.addr, "--timeout", "1s")
        drop_packets(service.listener)
        script = COMMAND + RETRY * retries
        flags = ["--connect.url", node.proxy_url, *piko.dialling]
        forward = piko.start(PikoProcess, "forward", ["forward", "db", *flags, "--", sys.executable, "-c", script])
        forward.checked = True
        forward.wait_line(lambda line: line["msg"] == "endpoint not reached")
        service.listener.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        assert forward.wait() == status


# Like MySQL's client, it sends nothing before the server's greeting.
GREETED = """
import os, socket, sys
while True:
    try:
        sys.exit(print(socket.create_connection((os.environ["PIKO_HOST"], int(os.environ["PIKO_PORT"]))).recv(5).decode()))
    except OSError:
        if sys.argv[1] == "once":
            raise
"""


@pytest.mark.parametrize(("tries", "status", "out"), [("once", 1, ""), ("until it is up", 0, "hello\n")])
def test_a_pipeline_hides_no_database_that_is_down(piko, tries, status, out):
    node = piko.server()
    with socket.create_server(("127.0.0.1", free_port())) as database:
        address = database.getsockname()
    piko.agent("tcp", node, "db", f"127.0.0.1:{address[1]}")
    pipeline = "sh", "-c", '"$@" | cat', "sh", sys.executable, "-c", GREETED, tries
    forward = piko.start(PikoProcess, "forward", ["forward", "db", "--connect.url", node.proxy_url, *piko.dialling, "--", *pipeline])
    forward.checked = True
    if status == 0:
        eventually(lambda: "endpoint not reached" in forward.log)
        with socket.create_server(address) as database, database.accept()[0] as connection:
            connection.sendall(b"hello")
            forward.wait()
    assert (forward.wait(), forward.out) == (status, out)
    assert ("none of its sessions opened" in forward.log) == bool(status)


@pytest.mark.parametrize("linger", [0, 1], ids=["close", "reset"])
def test_a_port_check_that_leaves_before_its_session_opens_succeeds(piko, service, linger):
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    script = (
        "import os, socket, struct\n"
        "client = socket.create_connection((os.environ['PIKO_HOST'], int(os.environ['PIKO_PORT'])))\n"
        f"client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', {linger}, 0))\n"
        "client.close()\n"
    )
    done = piko.run("forward", "db", "--connect.url", node.proxy_url, *piko.dialling, "--", sys.executable, "-c", script)
    assert done.child.returncode == 0, done.log


FALLBACK = """
import contextlib, socket, sys
for port in sys.argv[2:]:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", int(port))) as client:
        client.sendall(b"record")
        if sys.argv[1] == "ends":
            client.shutdown(socket.SHUT_WR)
        print(client.recv(6).decode())
"""


@pytest.mark.parametrize(("client", "tried", "status"), [("waits", 2, 0), ("waits", 1, 1), ("ends", 2, 1)])
def test_a_command_may_fall_back_to_another_endpoint_after_a_reset(piko, client, tried, status):
    node, ports = piko.server(), [free_port(), free_port()]
    with Service(echo, raw=True) as primary, Service(echo, raw=True) as standby:
        piko.agent("tcp", node, "primary", primary.addr, "--timeout", "1s")
        piko.agent("tcp", node, "standby", standby.addr)
        drop_packets(primary.listener)
        done = piko.run("forward", ports[0], "primary", ports[1], "standby", "--connect.url", node.proxy_url, *piko.dialling,
                        "--", sys.executable, "-c", FALLBACK, client, *ports[:tried], timeout=60)
        assert (done.child.returncode, done.out) == (status, "record\n" * (tried - 1))


@pytest.mark.slow
def test_a_timeout_while_the_node_sends_heartbeats_is_not_the_fault_of_the_server(piko):
    node, port = piko.server(), f"127.0.0.1:{free_port()}"
    with Service(echo, raw=True) as service:
        piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db", "--connect.timeout", "5s", "--server.enabled", "--server.bind-addr", port)
        drop_packets(service.listener)
        with Wire(connect(forward.addr)) as client:
            assert client.ends() == "reset"
        line = forward.wait_line(lambda line: "not reached" in line["msg"])
        assert line["msg"] == "endpoint not reached" and "service" in line["error"]
        assert fetch(port, "admin", "/ready").status == 200


@pytest.mark.plain("the gateway has no TLS")
@pytest.mark.parametrize(("status", "body"), [(410, b"<h1>Gone</h1>"), (403, b'{"error":"Forbidden"}\n')])
def test_a_session_outlives_the_refusals_of_a_gateway(piko, status, body):
    node = piko.server()
    with Service(echo, raw=True) as service, Link(node.proxy) as link, Service(reply(status, body)) as gateway:
        piko.agent("tcp", node, "db", service.addr)
        with Wire(connect(piko.forward(f"http://{link.addr}", "db").addr)) as client:
            talk(client)
            link.behind = gateway.addr
            link.drop()
            for _ in range(3):
                gateway.request()
            link.behind = node.proxy
            talk(client)
        piko.stop()
