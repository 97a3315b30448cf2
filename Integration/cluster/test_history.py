# SPDX-License-Identifier: MIT
# Every byte of every stream is verified while seeded faults overlap, behind nginx. No byte is lost, repeated or
# foreign, no broken stream looks complete, no POST arrives twice, nothing hangs, and no cut tunnel breaks a stream.
# PIKO_HISTORY_SECONDS shortens the run, and `--seed` selects its faults.

import collections
import concurrent.futures
import functools
import os
import random
import threading

import pytest
from harness.usage import descriptors, eventually
from peer.service import Service

from .history.faults import SITES, play
from .history.streams import HANG, KINDS, History

pytestmark = [pytest.mark.long, pytest.mark.endurance, pytest.mark.namespaces, pytest.mark.timeout(1700)]
SECONDS = float(os.environ.get("PIKO_HISTORY_SECONDS", "1200"))


def start_agent(deployment, history, name):
    """The agent of the plant shares its connections."""
    site = getattr(deployment, name)
    with site.entered():
        web = Service(functools.partial(history.serve_http, name), record=False)
        tcp = Service(functools.partial(history.serve_tcp, name), raw=True, record=False)
    for service in (web, tcp):
        deployment.cleanup.enter_context(service)
    listeners = [
        {"endpoint_id": f"{name}-web", "addr": web.addr},
        {"endpoint_id": f"{name}-tcp", "addr": tcp.addr, "protocol": "tcp", "compress": True},
    ]
    connect = {"token": deployment.issue("agent", f"{name}-*"), "share": name == "plant"}
    deployment.endpoints += [listener["endpoint_id"] for listener in listeners]
    return deployment.start_daemon(site, f"history-{name}", "agent", {"connect": connect, "listeners": listeners})


def test_every_byte_arrives_once_under_overlapping_faults(deployment, result, seed):
    deployment = deployment(ingress="nginx")
    token = deployment.issue("client", "*")
    history, stopped = History(f"Bearer {token}"), threading.Event()
    agents = {name: start_agent(deployment, history, name) for name in SITES}
    ports = {name: f"127.0.0.1:{7100 + number}" for number, name in enumerate(SITES)}
    listed = [{"addr": addr, "endpoint_id": f"{name}-tcp"} for name, addr in ports.items()]
    deployment.start_daemon(deployment.laptop, "history", "forward", {"connect": {"token": token}, "ports": listed})
    deployment.settle()
    lasting = [*deployment.nodes, *agents.values()]
    files = [descriptors(daemon.process.pid) for daemon in lasting]

    def client(kind, site, number):
        """HTTP clients bypass the ingress, so that its faults excuse nothing."""
        dice = random.Random(f"{seed} {kind} {site} {number}")
        while not stopped.wait(dice.random()):
            if kind == "TCP":
                with deployment.laptop.entered():
                    history.run(kind, site, ports[site], dice)
            else:
                history.run(kind, site, dice.choice(deployment.nodes).address("proxy"), dice)

    roles = [(kind, site, number) for kind in KINDS for site in SITES for number in range(2)]
    with concurrent.futures.ThreadPoolExecutor(len(roles)) as pool:
        clients = [pool.submit(client, *role) for role in roles]
        try:
            faults = play(deployment, agents, seed, SECONDS)
        finally:
            stopped.set()
    for each in clients:
        each.result()

    (deployment.directory / "history").write_text("\n".join(map(str, [*faults, *history.streams.values()])))
    failed = [stream for stream in history.streams.values() if stream.failure]
    complete = collections.Counter(stream.kind for stream in history.streams.values() if not stream.failure)
    result.update(faults=collections.Counter(fault.name for fault in faults), complete=complete, failed=len(failed))
    print(result)
    assert not history.violations
    assert not [stream for stream in failed if not any(fault.excuses(stream) for fault in faults)]
    assert complete.keys() == KINDS.keys()
    ended = [line for process in deployment.piko.processes for line in process.lines() if "compressed_sent" in line]
    assert any(line["compressed_sent"] < line["sent"] / 2 for line in ended)
    assert any("upstream resumed" in process.log for process in deployment.piko.processes)

    def leaks():
        now = [descriptors(daemon.process.pid) for daemon in lasting]
        grown = [daemon.name for daemon, old, new in zip(lasting, files, now, strict=True) if new > old + 50]
        return [*grown, *+history.open]

    deployment.settle(HANG)
    try:
        eventually(lambda: not leaks(), HANG)
    except AssertionError:
        raise AssertionError(f"still open: {leaks()}") from None
    assert all(daemon.process.running for daemon in deployment.daemons)
