# SPDX-License-Identifier: MIT
# The local ports of a forward: several on one command line, port 0, reloads of its file, and `--config.check`. Also
# which agent gets its connections, and what it says while it waits for one.

import concurrent.futures
import contextlib
import json
import pathlib
import signal
import socket
from collections.abc import Iterator

import pytest
from harness.piko import Node, Piko, has_listener
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import eventually
from peer.service import Connection, Service
from peer.wire import Wire, connect, readable


def named(name: bytes) -> Service:
    """A service that answers each byte with its name."""

    def answer(conn: Connection) -> None:
        while conn.read_some():
            conn.send(name + b"\n")
        conn.close()

    return Service(answer, raw=True)


def ask(wire: Wire) -> str:
    wire.send(b"?")
    return wire.read_until(b"\n").decode().strip()


def reaches(port: int, host: str = "127.0.0.1") -> str:
    with Wire(socket.create_connection((host, port), 30)) as wire:
        return ask(wire)


@pytest.fixture
def node(piko: Piko) -> Iterator[Node]:
    """A server with the endpoints "orders" and "billing"."""
    node = piko.server()
    with named(b"orders") as orders, named(b"billing") as billing:
        piko.agent("tcp", node, "orders", orders.addr)
        piko.agent("tcp", node, "billing", billing.addr)
        yield node


def announced(forward: PikoProcess, count: int) -> list[int]:
    def ports() -> list[str]:
        return [line["addr"].rpartition(":")[2] for line in forward.lines() if line["msg"] == "forwarding"]

    eventually(lambda: len(ports()) >= count, what=f"{count} ports in {forward.log}")
    return [int(port) for port in ports() if port.isdigit()]


class Running:
    """`piko forward start` with a file of ports, which are pairs of address and endpoint."""

    def __init__(self, piko: Piko, node: Node, *ports: tuple[object, str]) -> None:
        self.path = piko.directory / "forward.yaml"
        self.words = ["forward", "start", "--config.path", self.path, "--connect.url", node.proxy_url, *piko.dialling]
        write(self.path, ports)
        self.process = piko.start(PikoProcess, "forward", piko.looped(*self.words))
        announced(self.process, len(ports))

    def reload(self, *ports: tuple[object, str]) -> dict:
        def results() -> list[dict]:
            return [line for line in self.process.lines() if line["msg"].startswith("configuration ")]

        before = len(results())
        write(self.path, ports)
        self.process.signal(signal.SIGHUP)
        return eventually(lambda: results()[before:])[0]


def write(path: pathlib.Path, ports: tuple[tuple[object, str], ...]) -> None:
    path.write_text(json.dumps({"ports": [{"addr": str(addr), "endpoint_id": name} for addr, name in ports]}))


def test_a_command_line_has_several_ports_and_port_0_prints_its_own(piko: Piko, node: Node) -> None:
    words = ["forward", "0", "orders", "0", "billing", "--connect.url", node.proxy_url, *piko.dialling]
    first, second = announced(piko.start(PikoProcess, "forward", piko.looped(*words)), 2)
    for host in {info[4][0] for info in socket.getaddrinfo("localhost", None)}:
        assert (reaches(first, host), reaches(second, host)) == ("orders", "billing"), host


def test_a_reload_adds_redirects_and_removes_ports_while_sessions_continue(piko: Piko, node: Node) -> None:
    first, second = free_port(), free_port()
    forward = Running(piko, node, (first, "orders"), (0, "orders"))
    chosen = announced(forward.process, 2)[1]
    with Wire(connect(f"127.0.0.1:{first}")) as session:
        assert ask(session) == "orders"
        assert forward.reload((second, "billing"), (first, "orders"), (0, "orders"))["applied"] == "ports"
        assert [reaches(port) for port in (first, second, chosen)] == ["orders", "billing", "orders"]
        forward.reload((first, "billing"), (f"127.0.0.1:{second}", "orders"))
        assert (ask(session), reaches(first), reaches(second)) == ("orders", "billing", "orders")
        forward.reload((second, "orders"))
        assert not has_listener(first) and not has_listener(chosen) and ask(session) == "orders"


def test_a_reload_moves_the_clients_of_a_udp_port_to_its_new_endpoint(piko: Piko) -> None:
    node, port, path = piko.server(), free_port(), piko.directory / "forward.yaml"

    def lead(name: str) -> None:
        path.write_text(json.dumps({"ports": [{"addr": f"127.0.0.1:{port}", "protocol": "udp", "endpoint_id": name}]}))

    def arrives(service: socket.socket) -> bool:
        client.sendto(b"?", ("127.0.0.1", port))
        return bool(readable([service], 0.1)) and service.recv(10) == b"?"

    def udp() -> socket.socket:
        return socket.socket(type=socket.SOCK_DGRAM)

    with udp() as old, udp() as new, udp() as client:
        for name, service in (("old", old), ("new", new)):
            service.bind(("127.0.0.1", free_port()))
            piko.agent("udp", node, name, f"127.0.0.1:{service.getsockname()[1]}")
        lead("old")
        words = ["forward", "start", "--config.path", path, "--connect.url", node.proxy_url, *piko.dialling]
        forward = piko.start(PikoProcess, "forward", piko.looped(*words))
        eventually(lambda: arrives(old))
        lead("new")
        forward.signal(signal.SIGHUP)
        eventually(lambda: arrives(new))


def test_a_reload_with_a_port_in_use_changes_nothing(piko: Piko, node: Node, service: Service) -> None:
    first, second = free_port(), free_port()
    forward = Running(piko, node, (first, "orders"))
    line = forward.reload((f"127.0.0.1:{first}", "billing"), (second, "billing"), (service.addr, "billing"))
    assert line["msg"] == "configuration not changed" and f"cannot listen at {service.addr}" in line["error"]
    assert reaches(first) == "orders" and not has_listener(second)


def test_the_check_finds_what_the_start_would_find(piko: Piko, service: Service) -> None:
    path, port = piko.directory / "forward.yaml", free_port()
    for ports, error in [
        ([service.addr], "another program uses this port"),
        ([port, f"127.0.0.1:{port}"], f"cannot listen at 127.0.0.1:{port}"),
        ([f"192.0.2.1:{port}"], "cannot listen at 192.0.2.1"),
        ([f"unix:{piko.directory}/missing/db.sock"], "cannot listen at unix:"),
    ]:
        write(path, tuple((addr, "db") for addr in ports))
        for flags in ([], ["--config.check"]):
            ended = piko.run("forward", "start", "--config.path", path, *flags, timeout=30)
            assert ended.child.returncode == 1 and error in ended.log, (ports, flags, ended.log)


def test_the_check_accepts_the_ports_of_a_running_forward(piko: Piko, node: Node) -> None:
    port, path = free_port(), piko.directory / "db.sock"
    forward = Running(piko, node, (port, "orders"), (f"unix:{path}", "billing"))
    assert piko.run(*forward.words, "--config.check", timeout=30).out == "the configuration is valid\n"
    assert reaches(port) == "orders" and path.is_socket()


def test_all_connections_of_a_forward_go_to_one_sticky_agent(piko: Piko) -> None:
    first, second = piko.servers(2)
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(12) as pool:

        def add(name: str, node: Node) -> PikoProcess:
            agent = piko.agent("tcp", node, "db", stack.enter_context(named(name.encode())).addr, "--sticky")
            eventually(lambda: sum(item["upstreams"] for item in first.nodes) == len(agents) + 1)
            return agent

        def served() -> set[str]:
            """By whom a pool is served that opens its connections at once."""
            return set(pool.map(reaches, [port] * 12))

        agents: dict[str, PikoProcess] = {}
        for name, node in (("a", first), ("b", second), ("c", second)):
            agents[name] = add(name, node)
        port = int(piko.forward(first, "db").addr.rpartition(":")[2])
        (chosen,) = served()
        agents["d"] = add("d", first)
        assert served() == {chosen}
        agents.pop(chosen).stop()
        eventually(lambda: sum(item["upstreams"] for item in first.nodes) == len(agents))
        (successor,) = served()
        assert successor != chosen and served() == {successor}


def test_a_forward_that_is_back_before_the_agent_does_not_blame_the_service(piko: Piko) -> None:
    node = piko.server()
    with named(b"db") as service:
        agent = piko.agent("tcp", node, "db", service.addr)
        forward = piko.forward(node, "db")
        with Wire(connect(forward.addr, 30)) as session:
            assert ask(session) == "db"
            for process in (agent, forward):
                process.signal(signal.SIGSTOP)
            try:
                node.kill()
                node.check()
                again = piko.server("--proxy.bind-addr", node.proxy, "--upstream.bind-addr", node.upstream)
                forward.signal(signal.SIGCONT)
                line = forward.wait_line(lambda line: line["msg"] == "connection interrupted")
                assert line["error"] == "the agent has not reconnected yet" and "hint" not in line
                # The forward may reset the connection before connect() has returned.
                with contextlib.suppress(ConnectionResetError), Wire(connect(forward.addr, 30)):
                    forward.wait_line(lambda line: line["msg"] == "endpoint not reached")
                line = forward.wait_line(lambda line: line["msg"] == "endpoint not reached")
                assert "after a server restart it reconnects" in line["hint"]
            finally:
                for process in (agent, forward):
                    process.signal(signal.SIGCONT)
            assert ask(session) == "db" and again.listeners("db") == 1
