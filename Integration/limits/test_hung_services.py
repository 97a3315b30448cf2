# SPDX-License-Identifier: MIT
# A service that accepts connections and reads nothing must not stop the agent's other listeners.

import contextlib

import pytest
from harness.piko import Piko
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, reply
from peer.wire import Wire, connect
from support.hung_services import hung_service, send_job, start_agent

pytestmark = [pytest.mark.plain("the peers are bare sockets"), pytest.mark.tokenless("the peers are bare sockets")]
DESCRIPTORS = 128


@pytest.mark.parametrize(("protocol", "hung_count"), [("tcp", 1), ("http", 1), ("tcp", 2)])
def test_hung_services_leave_descriptors_to_another_listener(piko: Piko, protocol: str, hung_count: int) -> None:
    node, names = piko.server("--grace-period", "1s"), [f"hung-{number}" for number in range(hung_count)]
    with hung_service() as addr, Service(reply(body=b"served")) as healthy, contextlib.ExitStack() as clients:
        listeners = [{"endpoint_id": name, "addr": addr, "protocol": protocol, "timeout": "1m"} for name in names]
        agent = start_agent(piko, node, [*listeners, {"endpoint_id": "web", "addr": healthy.addr}], descriptor_limit=DESCRIPTORS)
        for name in names:
            entry = node.proxy if protocol == "http" else piko.forward(node, name, "--grace-period", "1s").addr
            refusals = agent.log.count("too many open files")
            for _ in range(DESCRIPTORS):
                clients.enter_context(send_job(entry, name))
            eventually(lambda refusals=refusals: agent.log.count("too many open files") > refusals)

        assert fetch(node.proxy, "web").body == b"served"


def test_the_only_listener_may_use_all_descriptors(piko: Piko) -> None:
    node = piko.server()
    with Service(lambda conn: conn.send(b"hello") or conn.read_to_end(), raw=True) as service, contextlib.ExitStack() as clients:
        start_agent(piko, node, [{"endpoint_id": "db", "addr": service.addr, "protocol": "tcp"}], descriptor_limit=400)
        forward = piko.forward(node, "db")
        # With another listener, the limit would be below 291.
        for _ in range(295):
            assert clients.enter_context(Wire(connect(forward.addr))).read_exact(5) == b"hello"
