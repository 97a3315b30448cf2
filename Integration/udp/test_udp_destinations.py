# SPDX-License-Identifier: MIT
# `upstream.advertise_addr` cannot direct the datagrams of agents and forwards into their own network.

import socket
import subprocess

import pytest
from harness.ports import free_port
from harness.proxies import Tinyproxy
from harness.usage import eventually
from support.udp import answer, echo, start_forward, udp

pytestmark = [
    pytest.mark.namespaces,
    pytest.mark.plain("the certificate lacks the addresses"),
    pytest.mark.usefixtures("place"),
]
# All are addresses of the test's own network namespace.
PUBLIC, OTHER_PUBLIC, PRIVATE, OTHER_PRIVATE = "198.51.100.1", "198.51.100.2", "10.2.0.1", "10.2.0.7"


@pytest.mark.insecure
@pytest.mark.parametrize(("server", "advertised", "path", "is_probed"), [
    (PUBLIC, PRIVATE, "direct", False),
    (PUBLIC, "127.0.0.1", "proxy", False),
    (PUBLIC, OTHER_PUBLIC, "proxy", True),
    (PRIVATE, OTHER_PRIVATE, "shared", True),
])
def test_an_internal_address_is_probed_only_for_an_internal_server(piko, request, server, advertised, path, is_probed):
    for host in (PUBLIC, OTHER_PUBLIC, PRIVATE, OTHER_PRIVATE):
        subprocess.run(["ip", "addr", "add", host, "dev", "lo"], check=True)
    flags = []
    if path == "proxy":
        proxy = Tinyproxy(piko.directory)
        request.addfinalizer(proxy.kill)
        flags = ["--connect.proxy-url", proxy.url]

    with socket.socket(type=socket.SOCK_DGRAM) as host, echo() as (service, _), udp() as client:
        host.bind((advertised, free_port()))
        host.setblocking(False)
        node = piko.server("--upstream.advertise-addr", f"{advertised}:{host.getsockname()[1]}", host=server)
        piko.agent("udp", node, "game", service, *flags, *(["--connect.share"] if path == "shared" else []))
        port = free_port()
        start_forward(piko, port, node.proxy_url, *flags)
        senders = set()

        def count_senders():
            # Probes are sent when the offer arrives, which is before the first packet.
            answer(client, port, b"through the tunnel")
            try:
                while True:
                    senders.add(host.recvfrom(2000)[1])
            except BlockingIOError:
                return len(senders)

        if is_probed:
            eventually(lambda: count_senders() == 2, 10, "probes of the agent and of the forward")
        else:
            assert [count_senders() for _ in range(3)] == [0, 0, 0]
