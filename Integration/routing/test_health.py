# SPDX-License-Identifier: MIT
# Two agents serve an endpoint, and the service of one is ill: its requests go to the other, on every node.

import http.client
import json
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent import futures
from contextlib import closing, contextmanager
from pathlib import Path

import grpc
import pytest
from harness.certificates import Authority
from harness.piko import Piko
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import eventually
from peer import http1
from peer.client import Client, fetch
from peer.service import Connection, Service
from support.health import Patient

GRPC_CHECK = "/grpc.health.v1.Health/Check"


def names(node: object, count: int = 20) -> set[bytes]:
    return {fetch(node.proxy, "shop", "/").body for _ in range(count)}


def ill(node: object) -> list[dict[str, str]]:
    problems = json.loads(node.ask("/status/problems").body)["problems"]
    return [one for one in problems if one["kind"] == "service_ill"]


def test_an_ill_service_gets_no_requests_until_it_is_well_again(piko: Piko) -> None:
    one = piko.server("--cluster.node-id", "one")
    two = piko.server("--cluster.node-id", "two", "--cluster.join", one.gossip)
    piko.until(two, lambda: one.active == two.active == 2)
    with Patient("first") as first, Patient("second") as second:
        first.status, second.status = 503, 500
        flags = ("--health", "/healthz", "--connect.tunnels", "1")
        piko.agent("http", one, "shop", first.addr, *flags, "--set-request-headers", "X-Key: 7")
        piko.agent("http", two, "shop", second.addr, *flags)
        both = eventually(lambda: len(ill(two)) == 2 and ill(two), what="each of them is named")
        assert len({problem["problem"] for problem in both}) == 2, "a person can tell them apart"
        for problem in both:
            assert "shop" in problem["problem"] and "It responds with status 50" in problem["why"]
        assert names(one) | names(two) == {b"first", b"second"}, "if all are ill, all get requests"
        second.status = 302
        for node in (one, two):
            eventually(lambda node=node: names(node) == {b"second"})
        assert first.checked.get("X-Key") == b"7", "the check has the listener's headers"
        first.status = 200
        eventually(lambda: not ill(two) and names(one) == {b"first"})


@contextmanager
def refusing() -> Iterator[str]:
    """The address of a port that refuses connections."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", free_port()))
        yield f"127.0.0.1:{taken.getsockname()[1]}"


@pytest.mark.insecure
def test_a_service_that_resets_several_clients_comes_last(piko: Piko) -> None:
    server = piko.server("--proxy.trusted-proxies", "127.0.0.1")
    with Patient("well") as well, Service(lambda conn: (conn.read_some(), conn.reset()), raw=True) as resetting:
        piko.agent("http", server, "shop", well.addr)
        piko.agent("http", server, "shop", resetting.addr)

        def ask(client: int) -> int:
            return fetch(server.proxy, "shop", "/", headers=[("X-Forwarded-For", f"192.0.2.{client}")]).status

        assert [ask(1) for _ in range(10)].count(502) > 2, "one client alone changes nothing"
        assert {ask(2) for _ in range(2)} == {200, 502}
        assert {ask(number) for number in range(10)} == {200}


def reason(agent: PikoProcess) -> str:
    return agent.wait_line(lambda line: line["msg"] == "the service is ill")["error"]


@pytest.mark.parametrize("balancing", ["local", "cluster"])
def test_a_new_agent_gets_requests_only_after_its_first_good_check(piko: Piko, balancing: str) -> None:
    one, two = piko.servers(2, ["--proxy.load-balancing", balancing])
    ready = threading.Event()

    def starting(conn: Connection, head: http1.Head) -> None:
        if head.target == b"/healthz":
            ready.wait(60)
        conn.reply(200, b"new")

    flags = ("--health", "/healthz", "--connect.tunnels", "1")
    with Patient("old") as old, Service(starting) as new:
        piko.agent("http", one, "shop", old.addr, "--connect.tunnels", "1")
        eventually(lambda: names(two, 1) == {b"old"})
        piko.agent("http", two, "shop", new.addr, *flags)
        assert names(one) | names(two) == {b"old"}
        ready.set()
        eventually(lambda: b"new" in names(two))


def test_a_service_that_restarts_behind_its_agent_gets_requests_only_when_it_is_ready(piko: Piko) -> None:
    node = piko.server()
    with Patient("other") as other, Patient("first", port=free_port()) as first:
        piko.agent("http", node, "shop", other.addr, "--health", "/healthz")
        piko.agent("http", node, "shop", first.addr, "--health", "/healthz")
        eventually(lambda: names(node) == {b"first", b"other"})
        first.close()
        assert names(node) == {b"other"}
        with Patient("second", 503, first.port) as second:
            while second.checks < 2:
                assert names(node, 2) == {b"other"}
            second.status = 200
            eventually(lambda: names(node) == {b"second", b"other"})


def test_a_request_that_meets_its_service_stopping_goes_to_another_agent(piko: Piko) -> None:
    node = piko.server()
    with Patient("other") as other, Patient("first") as first:
        piko.agent("http", node, "shop", other.addr)
        piko.agent("http", node, "shop", first.addr)
        served: set[Connection] = set()

        def stop_on_reuse(conn: Connection, head: http1.Head) -> None:
            if conn in served:
                return first.close()
            served.add(conn)
            first.answer(conn, head)

        first.fresh(stop_on_reuse)
        with Client(node.proxy) as client:
            while first.listener.fileno() >= 0:
                assert client.request("shop").response().body in (b"first", b"other")


def test_after_a_reload_the_old_address_serves_until_the_new_one_is_healthy(piko: Piko, tmp_path: Path) -> None:
    node = piko.server()
    config = tmp_path / "agent.yaml"
    with Patient("blue") as blue, Patient("green", 503) as green:
        config.write_text(f"listeners: [{{endpoint_id: shop, addr: '{blue.addr}', health: /healthz}}]")
        command = ["agent", "start", "--config.path", config, "--connect.url", node.upstream_url, *piko.dialling]
        agent = piko.start(PikoProcess, "agent", command)
        eventually(lambda: blue.checks and names(node, 1) == {b"blue"})
        config.write_text(config.read_text().replace(blue.addr, green.addr))
        agent.signal(signal.SIGHUP)
        while green.checks < 4:
            assert names(node, 2) == {b"blue"}
        green.status = 200
        eventually(lambda: names(node) == {b"green"})


@pytest.mark.insecure
@pytest.mark.parametrize(
    "flags, host",
    [([], "shop.example.com"), ([], "shop.example.org"), (["--host-header", "app.internal"], "app.internal")],
)
def test_the_check_has_a_host_that_the_service_accepts(piko: Piko, tmp_path: Path, flags: list[str], host: str) -> None:
    config = tmp_path / "server.yaml"
    config.write_text("hosts: [{host: shop.example.org, endpoint_id: shop}]\nproxy: {domains: [example.com]}")
    node = piko.server("--config.path", config, "--proxy.public-url", "https://*.example.com")
    passed = threading.Event()

    def virtual_host(conn: Connection, head: http1.Head) -> None:
        if head.target == b"/healthz" and head.get("Host") == host.encode():
            passed.set()
            return conn.reply(200)
        conn.reply(400 if head.target == b"/healthz" else 200, b"strict")

    with Patient("other") as other, Service(virtual_host) as strict:
        piko.agent("http", node, "shop", other.addr)
        agent = piko.agent("http", node, "shop", strict.addr, "--health", "/healthz", *flags)
        eventually(lambda: passed.is_set() and b"strict" in names(node))
        assert "is ill" not in agent.log


@contextmanager
def grpc_service(check: Callable[[bytes, grpc.ServicerContext], bytes] | None) -> Iterator[int]:
    """The port of a gRPC server with this method Check."""
    server = grpc.server(futures.ThreadPoolExecutor(2))
    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)} if check else {}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)])
    port = server.add_insecure_port(f"127.0.0.1:{free_port()}")
    server.start()
    try:
        yield port
    finally:
        server.stop(None)


@pytest.mark.parametrize("health, asked", [("/healthz", b""), (f"{GRPC_CHECK}?service=shop.Cart", b"\x0a\x09shop.Cart")])
def test_a_grpc_service_is_asked_with_the_grpc_health_protocol(piko: Piko, health: str, asked: bytes) -> None:
    node = piko.server()
    status, requests = [2], set()

    def check(request: bytes, _: grpc.ServicerContext) -> bytes:
        requests.add(request)
        return bytes([8, *status])

    with grpc_service(check) as port:
        agent = piko.agent("http", node, "shop", port, "--upstream-protocol", "h2c", "--health", health)
        assert reason(agent) == "its gRPC health service does not report SERVING"
        status[0] = 1
        agent.wait_line(lambda line: line["msg"] == "the service is well again")
        assert requests == {asked}


def test_a_check_can_use_another_port_or_only_a_connection(piko: Piko) -> None:
    node = piko.server()
    with Patient("primary") as primary, Patient("replica") as replica, Patient("manager", 503) as manager:
        piko.agent("tcp", node, "shop", primary.addr, "--health", "tcp")
        url = f"http://{manager.addr}/healthz"
        agents = [piko.agent(kind, node, "shop" if kind == "tcp" else "web", replica.addr, "--health", url)
                  for kind in ("tcp", "http")]
        assert [reason(agent) for agent in agents] == ["it responds with status 503"] * 2
        forward = piko.forward(node, "shop")

        def reached() -> set[bytes]:
            return {plain_get(forward.addr) for _ in range(6)}

        assert reached() == {b"primary"} and replica.checks == 0
        manager.status = 200
        eventually(lambda: reached() == {b"primary", b"replica"})


def plain_get(addr: str) -> bytes:
    connection = http.client.HTTPConnection(addr, timeout=20)
    with closing(connection):
        connection.request("GET", "/")
        return connection.getresponse().read()


def test_a_failed_check_says_its_reason_in_the_log_and_in_the_list_of_problems(piko: Piko, tmp_path: Path) -> None:
    node = piko.server()
    authority = Authority(tmp_path)
    context = authority.server_context(authority.identity())

    def with_tls(conn: Connection) -> None:
        context.wrap_socket(conn.sock.dup(), server_side=True).close()

    with (
        refusing() as closed, grpc_service(None) as bare, Service(with_tls, raw=True) as secure,
        Service(lambda conn, head: conn.send(b"SSH-2.0-OpenSSH\r\n")) as ssh,
    ):
        cases = {
            "it accepts no connections": ("tcp", closed, "tcp"),
            "its certificate is not trusted": ("http", f"https://localhost:{secure.port}", "/"),
            "it speaks TLS, but its address does not begin with https://": ("http", secure.addr, "/"),
            "its response is not valid HTTP": ("http", ssh.addr, "/"),
            "it does not implement the gRPC health service": ("http", closed, f"http://127.0.0.1:{bare}{GRPC_CHECK}"),
        }
        agents = [
            piko.agent(kind, node, f"app-{number}", addr, "--health", health)
            for number, (kind, addr, health) in enumerate(cases.values())
        ]
        assert [reason(agent) for agent in agents] == list(cases)
        for text in cases:
            eventually(lambda text=text: text[1:] in json.dumps(ill(node)), what=text)
