# SPDX-License-Identifier: MIT
# UDP for legitimate clients: where the amplification limits apply, first bursts, all addresses of a name, failover and
# the path MTU.

import itertools
import json
import signal
import socket
import time
from pathlib import Path

import pytest
from harness.dns import with_hosts
from harness.durations import timed
from harness.needs import require
from harness.piko import Node, Piko
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import eventually
from peer.wire import readable
from support.udp import (
    Game,
    Network,
    answer,
    dropped,
    echo,
    start_forward,
    udp,
    way,
    with_port,
)

LIMIT = "amplification limit drops packets"


@pytest.fixture(autouse=True)
def without_tokens(piko: Piko) -> None:
    """The clients of a public port cannot send any."""
    piko.tokens = None


def public_port(directory: Path, addr: str, **keys: object) -> Path:
    config = directory / "server.yaml"
    config.write_text(json.dumps({"ports": [{"addr": addr, "endpoint_id": "game", "protocol": "udp", **keys}]}))
    return config


def addr_of(service: socket.socket) -> str:
    return f"127.0.0.1:{service.getsockname()[1]}"


def bound(host: str, port: int = 0) -> socket.socket:
    made = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    made.bind((host, port or free_port()))
    made.settimeout(10)
    return made


def forward_at(piko: Piko, addr: object, server: Node, *flags: str, **options: object) -> PikoProcess:
    command = piko.looped("forward", "udp", addr, "game", "--connect.url", server.proxy_url, *piko.dialling, *flags)
    return piko.start(PikoProcess, "forward", command, **options)


def logs(process: PikoProcess, message: str) -> dict:
    return process.wait_line(lambda line: line["msg"] == message)


def subscribe(service: socket.socket, client: socket.socket, port: int) -> list[bytes]:
    """The client sends one packet, and the service replies with these events."""
    client.sendto(b"subscribe", ("127.0.0.1", port))
    _, source = service.recvfrom(100)
    events = [b"event %02d" % number for number in range(50)]
    for event in events:
        service.sendto(event, source)
    return events


def received(receiver: socket.socket, count: int) -> list[bytes]:
    return sorted(receiver.recv(65536) for _ in range(count))


def test_a_forward_has_limits_only_where_a_sender_can_be_spoofed(piko: Piko) -> None:
    server = piko.server()
    with udp() as service:
        piko.agent("udp", server, "game", addr_of(service))
        for host, flags in (("127.0.0.1", []), ("0.0.0.0", ["--amplification-limits=false"])):
            port = free_port()
            logs(forward_at(piko, f"{host}:{port}", server, *flags), "forwarding")
            with udp() as client:
                events = subscribe(service, client, port)
                assert received(client, len(events)) == events
        port = free_port()
        forward = forward_at(piko, f"0.0.0.0:{port}", server)
        logs(forward, "forwarding")
        with udp() as client:
            subscribe(service, client, port)
            line = logs(forward, LIMIT)
            assert line["addr"] == f"0.0.0.0:{port}" and "--amplification-limits" in line["hint"]
            received(client, 4)
            assert not readable([client], 0.1)


def test_a_public_port_names_the_setting_that_lifts_its_limits(piko: Piko, tmp_path: Path) -> None:
    port = free_port()
    addr = f"127.0.0.1:{port}"
    server = piko.server("--config.path", public_port(tmp_path, addr))
    with udp() as service, udp() as limited, udp() as free:
        piko.agent("udp", server, "game", addr_of(service))
        subscribe(service, limited, port)
        eventually(lambda: dropped(server, "unproven") == 46)
        (line,) = eventually(lambda: [line for line in server.lines() if line["msg"] == LIMIT])
        assert (line["addr"], line["limit"]) == (addr, "replies") and "amplification_limits" in line["hint"]

        def is_a_problem() -> bool:
            problems = map(json.dumps, json.loads(server.ask("/status/problems").body)["problems"])
            return any(addr in problem and "amplification_limits" in problem for problem in problems)

        eventually(is_a_problem)
        public_port(tmp_path, addr, amplification_limits=False)
        server.signal(signal.SIGHUP)
        logs(server, "configuration read again")
        events = subscribe(service, free, port)
        assert received(free, len(events)) == events


@pytest.mark.parametrize("entry", ["forward", "port"])
def test_the_first_burst_of_a_client_arrives(piko: Piko, tmp_path: Path, entry: str) -> None:
    port = free_port()
    server = piko.server(*(["--config.path", with_port(tmp_path, port, "game")] if entry == "port" else []))
    with bound("127.0.0.1") as service:
        piko.agent("udp", server, "game", addr_of(service))
        if entry == "forward":
            start_forward(piko, port, server.proxy_url)
        for count, size in ((64, 1420), (100, 200)):
            chunks = [bytes([number]) * size for number in range(count)]
            with udp() as client:
                for chunk in chunks:
                    client.sendto(chunk, ("127.0.0.1", port))
                assert received(service, count) == chunks


@pytest.fixture
def dual_stack(tmp_path: Path) -> list[object]:
    """A prefix for a command to which `both.test` has three addresses of two families."""
    require("ipv6")
    hosts = tmp_path / "hosts"
    hosts.write_text("::1 both.test\n127.0.0.1 both.test\n127.0.0.2 both.test\n")
    return with_hosts(hosts)


HOSTS = ["::1", "127.0.0.1", "127.0.0.2"]


@pytest.mark.namespaces
def test_a_forward_listens_at_all_addresses_of_a_name_or_exits(piko: Piko, dual_stack: list[object]) -> None:
    server, port = piko.server(), free_port()
    for host in HOSTS:
        with bound(host, port):
            forward = forward_at(piko, f"both.test:{port}", server, prefix=dual_stack)
            forward.checked = True
            assert forward.wait() == 1 and "another program uses this port" in forward.log
    logs(forward_at(piko, f"both.test:{port}", server, prefix=dual_stack), "forwarding")
    with echo() as (service, _):
        piko.agent("udp", server, "game", service)
        for host in HOSTS:
            with bound(host) as client:
                client.sendto(b"hello", (host, port))
                assert client.recv(100) == b"hello"


@pytest.mark.namespaces
def test_an_agent_finds_its_service_at_any_address_of_the_name(
    piko: Piko, tmp_path: Path, dual_stack: list[object]
) -> None:
    port, service_port = free_port(), free_port()
    server = piko.server("--config.path", with_port(tmp_path, port, "game"))
    agent = piko.agent("udp", server, "game", f"both.test:{service_port}", prefix=dual_stack)
    numbers = itertools.count()
    with udp() as old:
        for host in HOSTS * 2:
            with bound(host, service_port) as service, udp() as new:
                packets = [b"one", b"three", b"two"]
                for packet in packets:
                    new.sendto(packet, ("127.0.0.1", port))
                assert received(service, 3) == packets, "a new client loses nothing"

                def arrives() -> tuple | None:
                    """Only the newest packet counts. One that is still in transit would reach the next service."""
                    newest = b"%d" % next(numbers)
                    old.sendto(newest, ("127.0.0.1", port))
                    while readable([service], 0.2):
                        packet, source = service.recvfrom(100)
                        if packet == newest:
                            return source
                    return None

                service.sendto(b"old", eventually(arrives, what="an open session follows"))
                assert old.recv(100) == b"old"
        assert not any(line["msg"] == "service not reached" for line in agent.lines())

        def is_reported() -> bool:
            old.sendto(b"lost", ("127.0.0.1", port))
            return any(line["msg"] == "service not reached" for line in agent.lines())

        eventually(is_reported)


@pytest.mark.parametrize("host", ["", "0.0.0.0"])
@pytest.mark.require("ipv6")
def test_replies_come_from_the_address_that_the_client_used(piko: Piko, tmp_path: Path, host: str) -> None:
    port = free_port()
    server = piko.server("--config.path", public_port(tmp_path, f"{host}:{port}"))
    with echo() as (service, _), udp() as four, bound("::1") as six:
        piko.agent("udp", server, "game", service)
        targets = [(four, "127.0.0.2"), (four, "127.0.0.3"), (four, "127.0.0.1")] + [(six, "::1")] * (host == "")
        for client, target in targets * 2:
            client.sendto(b"hello", (target, port))
            assert client.recvfrom(100)[1][:2] == (target, port)


@pytest.mark.insecure
def test_datagrams_to_an_agent_come_from_the_address_that_it_used(piko: Piko, tmp_path: Path) -> None:
    port, upstream = free_port(), free_port()
    network = Network(upstream, host="127.0.0.2")
    flags = "--upstream.bind-addr", f"0.0.0.0:{upstream}", "--upstream.advertise-addr", f"127.0.0.1:{network.port}"
    try:
        server = piko.server("--config.path", with_port(tmp_path, port, "game"), *flags)
        server.upstream = f"127.0.0.1:{upstream}"
        with echo() as (service, _), udp() as client:
            piko.agent("udp", server, "game", service)
            eventually(lambda: answer(client, port, b"hello") and network.senders)
            assert network.senders == {network.node}
    finally:
        network.close()


@pytest.mark.parametrize("drops", ["from the start", "later"])
def test_packets_that_are_too_large_for_the_path_take_the_tunnel(piko: Piko, tmp_path: Path, drops: str) -> None:
    port, upstream = free_port(), free_port()
    network = Network(upstream)
    flags = "--upstream.bind-addr", f"127.0.0.1:{upstream}", "--upstream.advertise-addr", f"127.0.0.1:{network.port}"
    try:
        server = piko.server("--config.path", with_port(tmp_path, port, "game"), *flags)
        server.upstream = f"127.0.0.1:{upstream}"
        with echo() as (service, _), udp() as client:
            piko.agent("udp", server, "game", service)
            client.connect(("127.0.0.1", port))

            def returns(size: int) -> bool:
                client.send(bytes(size))
                while readable([client], 0.1):
                    if len(client.recv(2000)) == size:
                        return True
                return False

            def takes_datagrams(size: int) -> bool:
                return returns(size) and network.sizes.count(size + 20) >= 2

            if drops == "later":
                eventually(lambda: takes_datagrams(1451))
            network.largest = 1400
            eventually(lambda: takes_datagrams(100) and way(server) == ["udp"])
            eventually(lambda: returns(1) and returns(1452) and way(server) == ["udp"], what="a full packet")
            eventually(lambda: takes_datagrams(1300), what="a packet that fits stays a datagram")
            network.largest = 65536
            eventually(lambda: takes_datagrams(1450), what="the path has recovered")
    finally:
        network.close()


@pytest.mark.slow
@pytest.mark.parametrize("entry", ["forward", "port"])
@timed(10)
def test_clients_of_a_hung_agent_move_to_a_healthy_one(piko: Piko, tmp_path: Path, entry: str, limit: float) -> None:
    port = free_port()
    one = piko.server(*(["--config.path", with_port(tmp_path, port, "game")] if entry == "port" else []))
    two = piko.server("--cluster.join", one.gossip)
    piko.until(two, lambda: one.active == two.active == 2)
    with echo() as (first, seen_first), echo() as (second, seen_second):
        agents = [piko.agent("udp", one, "game", first, "--connect.tunnels", "1")]
        if entry == "forward":
            start_forward(piko, port, one.proxy_url)
        game = Game(port)
        game.play(0.5)
        agents.append(piko.agent("udp", two, "game", second, "--connect.tunnels", "1"))
        for agent, node, takes_over in zip(agents, (one, two), (seen_second, seen_first), strict=True):
            eventually(lambda: sum(each["endpoints"] for each in one.nodes) == 2)
            takes_over.clear()
            agent.signal(signal.SIGSTOP)
            try:
                assert game.play(1) <= limit
                assert takes_over
            finally:
                agent.signal(signal.SIGCONT)
            eventually(lambda node=node: node.listeners("game") == 1)


@pytest.mark.slow
def test_a_session_outlasts_a_hang_of_its_only_agent(piko: Piko, tmp_path: Path) -> None:
    port = free_port()
    server = piko.server("--config.path", with_port(tmp_path, port, "game"))
    with echo() as (service, seen), udp() as client:
        agent = piko.agent("udp", server, "game", service)
        answer(client, port, b"before")
        agent.signal(signal.SIGSTOP)
        try:
            logs(server, "upstream silent")
            time.sleep(2)
        finally:
            agent.signal(signal.SIGCONT)
        answer(client, port, b"after")
        assert len(seen) == 1
