# SPDX-License-Identifier: MIT
# A service that accepts connections and reads nothing, its clients, and an agent with several listeners.

import contextlib
import json
import socket
from collections.abc import Iterator

from harness.piko import Node, Piko
from harness.ports import free_port
from harness.process import PikoProcess
from peer.wire import connect

UPLOAD = b"PUT / HTTP/1.1\r\nHost: %s.example.com\r\nContent-Length: 600000\r\n\r\n"


@contextlib.contextmanager
def hung_service() -> Iterator[str]:
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        listener.bind(("127.0.0.1", port := free_port()))
        listener.listen(1024)
        yield f"127.0.0.1:{port}"


def start_agent(piko: Piko, node: Node, listeners: list[dict], **options: object) -> PikoProcess:
    file = piko.directory / "agent.yaml"
    file.write_text(json.dumps({"connect": {"url": node.upstream_url}, "grace_period": "1s", "listeners": listeners}))
    agent = piko.start(PikoProcess, "agent", piko.looped("agent", "start", "--config.path", file), **options)
    piko.until(agent, lambda: all(node.listeners(each["endpoint_id"]) for each in listeners))
    return agent


def send_job(addr: str, endpoint: str) -> socket.socket:
    client = connect(addr)
    client.setblocking(False)
    with contextlib.suppress(OSError):
        client.send(UPLOAD % endpoint.encode() + bytes(600_000))
    return client
