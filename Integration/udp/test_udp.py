# SPDX-License-Identifier: MIT
# UDP services behind an agent: through `piko forward udp`, through a public port, and through another node.

import signal
import socket
import struct
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from harness.dns import with_hosts
from harness.durations import timed
from harness.piko import Piko
from harness.ports import free_port
from harness.tokens import SECRET, token
from harness.usage import allocated, eventually, sockets
from peer.balancer import FakeBalancer
from peer.client import fetch
from peer.wire import address, readable
from support.revoke import GUARDS, revoke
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


@pytest.fixture(autouse=True)
def without_tokens(piko: Piko) -> None:
    """The clients of a public port cannot send any."""
    piko.tokens = None


@pytest.mark.parametrize("way", ["forward", "port"])
def test_packets_reach_a_service_and_come_back_whole(piko: Piko, tmp_path, way: str) -> None:
    port = free_port()
    config = with_port(tmp_path, port, "game")
    one = piko.server("--cluster.node-id", "one", *(["--config.path", config] if way == "port" else []))
    two = piko.server("--cluster.node-id", "two", "--cluster.join", one.gossip)
    piko.until(two, lambda: one.active == two.active == 2)
    with echo() as (service, seen):
        agent = piko.agent("udp", two, "game", service, "--connect.tunnels", "1")
        if way == "forward":
            start_forward(piko, port, one.proxy_url)
        clients = [udp() for _ in range(3)]
        for client in clients:
            for size in (0, 1, 1452, 9000):
                packet = bytes([size % 251]) * size
                assert answer(client, port, packet) == packet
            client.close()
        assert len(seen) == 3, "the service sees a port for each client"
        agent.wait_line(lambda line: line["msg"] == "packets take UDP to the server")
    for path in ("/", "/_piko/v1/tcp/game"):
        assert b"endpoint serves UDP only" in fetch(two.proxy, "game", path).body


def test_a_client_that_never_answers_gets_a_few_packets_only(piko: Piko, tmp_path) -> None:
    port = free_port()
    config = with_port(tmp_path, port, "dns")
    server = piko.server("--config.path", config)
    service = udp()
    piko.agent("udp", server, "dns", f"127.0.0.1:{service.getsockname()[1]}")
    client = udp()
    client.sendto(b"question", ("127.0.0.1", port))
    _, source = service.recvfrom(100)

    packets = []

    def received() -> int:
        while readable([client], 0):
            packets.append(client.recv(2000))
        return len(packets)

    for _ in range(50):
        service.sendto(b"x" * 1000, source)
    eventually(lambda: received() + dropped(server, "unproven") == 50)
    assert 1 <= len(packets) <= 4
    client.sendto(b"thanks", ("127.0.0.1", port))
    assert service.recv(100) == b"thanks"
    for _ in range(50):
        service.sendto(b"x" * 1000, source)
    eventually(lambda: received() > 25)

    # A forged second packet must not turn the service against the address either.
    client.setblocking(False)
    start, size = time.monotonic(), 0
    for _ in range(500):
        for _ in range(20):
            service.sendto(b"x" * 1400, source)
        time.sleep(0.001)
        with suppress(BlockingIOError):
            while True:
                size += len(client.recv(2000))
    assert 0 < size <= (int(time.monotonic() - start) + 2) * 2_000_000 + 1000

    def is_counted() -> bool:
        for _ in range(500):
            service.sendto(b"x" * 1400, source)
        return dropped(server, "rate") > 0

    eventually(is_counted)
    for made in (client, service):
        made.close()


def test_without_datagrams_packets_take_several_connections_to_their_node(piko: Piko, tmp_path) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken, echo() as (service, _), ExitStack() as stack:
        port, upstream = free_port(), f"127.0.0.1:{free_port()}"
        taken.bind(address(upstream))
        config = with_port(tmp_path, port, "game")
        one = piko.server("--config.path", config, "--upstream.bind-addr", upstream)
        one.wait_line(lambda line: line["msg"] == "packets of UDP clients stay inside the tunnels")
        two = piko.server("--cluster.join", one.gossip)
        piko.until(two, lambda: one.active == two.active == 2)
        balancer = stack.enter_context(FakeBalancer(upstream, two.upstream))
        agent = piko.agent("udp", f"{piko.scheme}://{balancer.addr}", "game", service)
        eventually(lambda: one.listeners("game") == two.listeners("game") == 1)
        before = sockets(agent.pid)
        client = stack.enter_context(udp())
        assert answer(client, port, b"hello") == b"hello"
        agent.wait_line(lambda line: line["msg"] == "packets take the tunnel")
        eventually(lambda: sockets(agent.pid) == before + 1 + 4, what="one socket to the service, and four lanes")
        client.settimeout(10)
        for size in (1, 2, 1452, 3, 60_000, 4):
            client.sendto(bytes(size), ("127.0.0.1", port))
            assert len(client.recv(65536)) == size, "small packets travel twice, and arrive once"
        assert one.listeners("game") == two.listeners("game") == 1, "a lane is no tunnel"


@pytest.mark.slow
def test_a_session_needs_less_than_a_kilobyte(piko: Piko, tmp_path) -> None:
    port, count = free_port(), 2000
    server = piko.server("--config.path", with_port(tmp_path, port, "game"), "--proxy.access-log.disable")
    with echo() as (service, seen):
        agent = piko.agent("udp", server, "game", service, descriptor_limit=4096)

        def begin(numbers: range) -> int:
            for number in numbers:
                with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
                    client.bind((f"127.1.{number // 250}.{number % 250 + 1}", 0))
                    for _ in range(2):  # the second packet proves the address
                        answer(client, port, b"hello")
            return allocated(server.pid) + allocated(agent.pid)

        before = begin(range(500))
        after = begin(range(500, 500 + count))
    assert len(seen) == 500 + count
    assert (after - before) / count < 1000


def test_a_changed_rule_ends_the_sessions_that_it_no_longer_permits(piko: Piko, tmp_path) -> None:
    port = free_port()

    def permit(network: str) -> Path:
        config = with_port(tmp_path, port, "game")
        with config.open("a") as file:
            file.write(f"access: [{{endpoints: [game], allow: [everyone], networks: [{network}]}}]\n")
            file.write("proxy: {auth: {hmac_secret_key: a secret of thirty-two characters}}\n")
        return config

    server = piko.server("--config.path", permit("127.0.0.0/8"))
    with udp() as service, udp() as kept, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ended:
        agent = piko.agent("udp", server, "game", f"127.0.0.1:{service.getsockname()[1]}")
        ended.bind(("127.0.0.2", free_port()))
        sources = []
        for client in (ended, kept):
            client.sendto(b"hello", ("127.0.0.1", port))
            sources.append(service.recvfrom(100)[1])
        permit("127.0.0.1/32")
        server.signal(signal.SIGHUP)
        line = server.wait_line(lambda line: line.get("protocol") == "udp" and "received" in line)
        assert (line["client"], line["received"]) == ("127.0.0.2", 5)
        agent.wait_line(lambda line: line.get("protocol") == "udp" and "received" in line)
        ended.sendto(b"refused", ("127.0.0.1", port))
        kept.sendto(b"again", ("127.0.0.1", port))
        assert service.recvfrom(100) == (b"again", sources[1])
        eventually(lambda: dropped(server, "refused") == 1)
        kept.sendto(bytes(100), address(server.upstream))
        eventually(lambda: dropped(server, "invalid") >= 1)


@pytest.mark.usefixtures("own_tokens")
@pytest.mark.plain("the command for the lock-out has no certificate")
def test_a_lock_out_ends_the_sessions_of_a_forward(piko: Piko) -> None:
    server, port = piko.server(*GUARDS, "--proxy.auth.hmac-secret-key", SECRET), free_port()
    with echo() as (service, _), udp() as client:
        agent = piko.agent("udp", server, "game", service, "--connect.token", token({"sub": "host"}), wait=False)
        agent.wait_line(lambda line: line["msg"] == "connected to server")
        start_forward(piko, port, server.proxy_url, "--connect.token", token({"sub": "ann"}))
        assert answer(client, port, b"hello") == b"hello"
        assert revoke(piko, server, "ann").child.returncode == 0
        agent.wait_line(lambda line: line.get("protocol") == "udp" and "received" in line)
        client.sendto(b"again", ("127.0.0.1", port))
        with pytest.raises(TimeoutError):
            client.recv(100)


def test_a_refused_client_counts_as_one_failed_request_a_second(piko: Piko, tmp_path) -> None:
    port = free_port()
    server = piko.server("--config.path", with_port(tmp_path, port, "game"))
    with udp() as client:
        start = time.monotonic()
        for _ in range(100):
            client.sendto(b"hello", ("127.0.0.1", port))
        eventually(lambda: dropped(server, "refused") == 100)
        seconds = int(time.monotonic() - start) + 1
    assert 1 <= server.metric('piko_proxy_requests_total{status="502",method="GET"}') <= seconds


def test_a_game_like_bedrock_connects_before_its_address_is_proven(piko: Piko, tmp_path) -> None:
    """A Bedrock client asks for the server's name. Then it probes the packet size from another port, and connects."""
    port = free_port()
    server = piko.server("--config.path", with_port(tmp_path, port, "bedrock"))
    with udp() as service, udp() as browser, udp() as player:
        piko.agent("udp", server, "bedrock", f"127.0.0.1:{service.getsockname()[1]}")

        def exchange(client: socket.socket, sent: int, *answers: int) -> None:
            client.sendto(bytes(sent), ("127.0.0.1", port))
            packet, source = service.recvfrom(2000)
            assert len(packet) == sent
            for size in answers:
                service.sendto(bytes(size), source)
            assert [len(client.recv(2000)) for _ in answers] == list(answers)

        exchange(browser, 33, 150)
        exchange(player, 1464)
        exchange(player, 1172, 28)
        exchange(player, 34, 35)
        exchange(player, 28, *[1172] * 50)


@pytest.mark.namespaces
def test_a_session_follows_a_service_whose_name_gets_another_address(piko: Piko, tmp_path) -> None:
    port, service, hosts = free_port(), free_port(), tmp_path / "hosts"
    server = piko.server("--config.path", with_port(tmp_path, port, "game"))
    hosts.write_text("127.0.0.2 game.test\n")
    own_hosts = with_hosts(hosts)
    piko.agent("udp", server, "game", f"game.test:{service}", prefix=own_hosts)
    with udp() as client:
        for host in ("127.0.0.2", "127.0.0.3"):
            hosts.write_text(f"{host} game.test\n")
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as moved:
                moved.bind((host, service))

                def arrives() -> bool:
                    client.sendto(b"hello", ("127.0.0.1", port))
                    return bool(readable([moved], 0.2))

                eventually(arrives, 60, f"a packet at {host}")


def test_a_service_gets_no_old_packets_when_its_agent_is_back(piko: Piko, tmp_path) -> None:
    port = free_port()
    server = piko.server("--config.path", with_port(tmp_path, port, "game"))
    with udp() as service, udp() as client:
        addr = f"127.0.0.1:{service.getsockname()[1]}"
        piko.agent("udp", server, "game", addr).stop()
        client.sendto(b"old", ("127.0.0.1", port))
        time.sleep(3.1)
        piko.agent("udp", server, "game", addr)

        def arrives() -> bool:
            client.sendto(b"new", ("127.0.0.1", port))
            return bool(readable([service], 0.2))

        eventually(arrives)
        assert service.recv(100) == b"new"
        assert dropped(server, "stale") + dropped(server, "refused") >= 1


def test_the_agent_says_that_nothing_listens_and_the_session_goes_on(piko: Piko, tmp_path) -> None:
    port, service = free_port(), free_port()
    config = with_port(tmp_path, port, "game")
    server = piko.server("--config.path", config)
    agent = piko.agent("udp", server, "game", f"127.0.0.1:{service}")
    with udp() as client:
        client.sendto(b"too early", ("127.0.0.1", port))
        agent.wait_line(lambda line: "refused" in line.get("error", ""))
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as late:
            late.bind(("127.0.0.1", service))
            late.settimeout(10)
            client.sendto(b"hello", ("127.0.0.1", port))
            assert late.recv(100) == b"hello"


def test_each_packet_begins_with_the_header_of_the_proxy_protocol(piko: Piko, tmp_path) -> None:
    port = free_port()
    config = with_port(tmp_path, port, "game")
    server = piko.server("--config.path", config)
    with udp() as service, udp() as client:
        piko.agent("udp", server, "game", f"127.0.0.1:{service.getsockname()[1]}", "--proxy-protocol", "v2")
        addresses = socket.inet_aton("127.0.0.1") * 2 + struct.pack("!HH", client.getsockname()[1], port)
        header = b"\r\n\r\n\0\r\nQUIT\n\x21\x12\0\x0c" + addresses
        for packet in (b"hello", b"", b"again"):
            client.sendto(packet, ("127.0.0.1", port))
            arrived, source = service.recvfrom(100)
            assert arrived == header + packet
        service.sendto(b"reply", source)
        assert client.recv(100) == b"reply"


def test_many_clients_that_never_answer_get_little(piko: Piko, tmp_path) -> None:
    port = free_port()
    config = with_port(tmp_path, port, "dns")
    server = piko.server("--config.path", config)
    with ExitStack() as stack:
        service = stack.enter_context(udp())
        piko.agent("udp", server, "dns", f"127.0.0.1:{service.getsockname()[1]}")
        clients = [stack.enter_context(udp()) for _ in range(150)]
        start = time.monotonic()
        for client in clients:
            client.sendto(b"question", ("127.0.0.1", port))
            _, source = service.recvfrom(100)
            for _ in range(3):
                service.sendto(b"x" * 1400, source)
        seconds = int(time.monotonic() - start) + 2
        received = 0
        for client in clients:
            client.settimeout(0.01)
            with suppress(TimeoutError):
                while True:
                    received += len(client.recv(2000))
    assert 20_000 < received <= seconds * 65_536


@timed(2)
def test_packets_go_on_when_the_network_changes(piko: Piko, tmp_path, limit: float) -> None:
    port, upstream = free_port(), free_port()
    network = Network(upstream)
    config = with_port(tmp_path, port, "game")
    flags = "--upstream.bind-addr", f"127.0.0.1:{upstream}", "--upstream.advertise-addr", f"127.0.0.1:{network.port}"
    server = piko.server("--config.path", config, *flags)
    server.upstream = f"127.0.0.1:{upstream}"
    try:
        with echo() as (service, seen):
            agent = piko.agent("udp", server, "game", service)
            game = Game(port)

            def takes(path: str) -> bool:
                game.play(0.1)
                return way(server) == [path]

            eventually(lambda: takes("udp") and network.passed > 0)
            pauses = {}
            network.change_address()
            pauses["new address"] = game.play(2)
            network.is_blocked = True
            pauses["blocked"] = game.play(3)
            agent.wait_line(lambda line: line["msg"] == "packets take the tunnel")
            eventually(lambda: takes("tunnel"))
            network.is_blocked, before = False, network.passed
            pauses["free again"] = game.play(2)
            eventually(lambda: takes("udp") and network.passed > before + 20)
            assert max(pauses.values()) <= limit, pauses
            assert len(seen) == 1, "it stays the same session"
    finally:
        network.close()


@pytest.mark.parametrize("way", ["forward", "port"])
@timed(2)
def test_packets_go_on_when_a_node_is_killed(piko: Piko, tmp_path, way: str, limit: float) -> None:
    ports, nodes = [free_port(), free_port()], []
    for port in ports:
        config = tmp_path / f"{port}.yaml"
        config.write_text(f"ports: [{{addr: '127.0.0.1:{port}', endpoint_id: game, protocol: udp}}]\n")
        join = ["--cluster.join", nodes[0].gossip] if nodes else []
        nodes.append(piko.server("--config.path", config, *join))
    piko.until(nodes[1], lambda: nodes[0].active == nodes[1].active == 2)
    agents, clients = FakeBalancer(*(node.upstream for node in nodes)), FakeBalancer(*(node.proxy for node in nodes))
    with echo() as (service, _), agents, clients:
        url = nodes[0].upstream_url.replace(nodes[0].upstream, agents.addr)
        piko.agent("udp", url, "game", service, "--connect.tunnels", "2", wait=False)
        eventually(lambda: all(node.listeners("game") == 1 for node in nodes))
        port = ports[0]
        if way == "forward":
            port = free_port()
            start_forward(piko, port, nodes[0].proxy_url.replace(nodes[0].proxy, clients.addr))
        game = Game(port)
        game.play(0.5)
        nodes[0].kill()
        nodes[0].checked = True
        if way == "port":
            game.port = ports[1]  # as a balancer would choose
        assert game.play(4) <= limit


def test_a_forward_hears_that_the_agent_has_gone(piko: Piko) -> None:
    """Otherwise the server would keep its connections, and could not end."""
    server, port = piko.server(), free_port()
    with echo() as (service, _), ExitStack() as stack:
        agent = piko.agent("udp", server, "game", service)
        forward = start_forward(piko, port, server.proxy_url, "--log.level", "debug")
        for _ in range(5):
            answer(stack.enter_context(udp()), port, b"hello")
        agent.kill()
        agent.checked = True
        eventually(lambda: sum(line["msg"] == "connection ended" for line in forward.lines()) == 5)
        server.stop()


def test_a_port_leads_to_another_endpoint_after_a_reload(piko: Piko, tmp_path) -> None:
    port = free_port()
    config = with_port(tmp_path, port, "one")
    server = piko.server("--config.path", config)
    with udp() as one, udp() as two, udp() as client:
        for name, service in (("one", one), ("two", two)):
            piko.agent("udp", server, name, f"127.0.0.1:{service.getsockname()[1]}")
        client.sendto(b"first", ("127.0.0.1", port))
        one.recv(100)
        with_port(tmp_path, port, "two")
        server.signal(signal.SIGHUP)
        server.wait_line(lambda line: line["msg"] == "configuration read again")
        client.sendto(b"second", ("127.0.0.1", port))
        assert two.recv(100) == b"second"
