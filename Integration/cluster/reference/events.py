# SPDX-License-Identifier: MIT
# What can happen to the reference deployment. Each event ends with the fault repaired. One that may cost requests or
# sessions returns the time of its fault.

import contextlib
import itertools
import os
import pathlib
import secrets
import signal
import time

from harness.usage import eventually

from ..place import run

# Longer than the list of problems needs, and than every pause that a target permits.
OUTAGE = 20


def rolling_restart(deployment):
    for node in deployment.nodes:
        node.restart()
        deployment.settle()


def agent_restart(deployment):
    """Returns the time when the old process had ended."""
    deployment.agent.restart()
    return deployment.agent.stops[-1][2]


def forward_restart(deployment):
    deployment.forward.restart()
    return deployment.forward.stops[-1][2]


def node_crash(deployment):
    node = deployment.busiest()
    node.kill()
    fault = time.monotonic()
    time.sleep(OUTAGE)
    node.start()
    return fault


def agent_crash(deployment):
    deployment.agent.kill()
    fault = time.monotonic()
    deployment.agent.start()
    return fault


def power_loss(deployment):
    node = deployment.busiest()
    node.power_off()
    fault = time.monotonic()
    time.sleep(OUTAGE)
    node.power_on()
    return fault


def freeze(deployment):
    """The node's kernel still accepts connections and acknowledges bytes."""
    process = deployment.busiest().process
    process.signal(signal.SIGSTOP)
    fault = time.monotonic()
    time.sleep(OUTAGE)
    process.signal(signal.SIGCONT)
    return fault


def partition(deployment):
    """One node loses its peers. The ingress still reaches it."""
    # The node with the fewest tunnels needs its peers most.
    node = min(deployment.nodes, key=lambda node: len(node.endpoints()))
    deployment.network.cut(node.number)
    fault = time.monotonic()
    time.sleep(OUTAGE)
    deployment.network.heal(node.number)
    return fault


def blocked_gossip(deployment):
    """A firewall rule cuts one node off from gossip. It still reaches the other ports of its peers."""
    node = min(deployment.nodes, key=lambda node: len(node.endpoints()))

    def firewall(action):
        for protocol, side in itertools.product(("tcp", "udp"), ("--sport", "--dport")):
            run(*node.prefix, "iptables", action, "INPUT", "-p", protocol, side, 8003, "-j", "DROP")

    firewall("-A")
    fault = time.monotonic()
    time.sleep(OUTAGE)
    assert [each for each in deployment.nodes if not each.process.ready] == [node]
    firewall("-D")
    return fault


def stall(site, seconds):
    def event(deployment):
        with getattr(deployment, site).stalled():
            time.sleep(seconds)
        # TCP's backoff can last as long again. Its retransmission must not fall into the next stall.
        time.sleep(seconds)

    return event


def pause_each(processes):
    """Pauses each for 3 s with its children, as a virtual machine does for a snapshot."""
    for process in processes:
        children = pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        for number in (signal.SIGSTOP, signal.SIGCONT):
            for pid in (process.pid, *map(int, children)):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            time.sleep(3)


def node_pauses(deployment, shop):
    pause_each([*(node.process for node in deployment.nodes), deployment.ingress])


def site_pauses(deployment, shop):
    daemons = [deployment.agent, shop.agents[0], deployment.device, deployment.forward]
    others = [deployment.proxy, deployment.office.service.program, deployment.database]
    pause_each([*(daemon.process for daemon in daemons), *others])


def short_losses(deployment, shop):
    for link in deployment.network.links():
        with deployment.network.losing(link, 1):
            time.sleep(2)
        # TCP's backoff can last 4 s more. A slow request that it has delayed must not meet the next loss, too.
        time.sleep(8)


def lossy_minute(deployment, shop):
    with deployment.network.losing(list(itertools.chain(*deployment.network.links())), 0.03):
        time.sleep(60)


def dropped_handshake(deployment, shop):
    shop.services[0].drops = 1
    eventually(lambda: not shop.services[0].drops)
    # A second failure within 10 s would make the service unhealthy.
    time.sleep(11)


def reload(deployment):
    """The nodes get another access rule, and the agents read their files again."""
    rule = f"access:\n  - {{endpoints: [new-{secrets.token_hex(4)}], allow: [token]}}\n"
    for node in deployment.nodes:
        node.config.write_text(node.config.read_text().replace("access:\n", rule))
        assert node.reload()["applied"] == "access"
    for agent in (deployment.agent, deployment.device):
        assert agent.reload()["msg"] == "configuration read again"


def other_key(port, meanwhile=lambda: None):
    """One node runs with another token key for a port."""

    def event(deployment):
        # With separate keys, which are the derived ones, except for this port.
        node, production = deployment.busiest(), deployment.production
        command = list(node.command)
        at = command.index("--secret-file")
        flags = {name: f"--{name}.auth.hmac-secret-keys" for name in ("proxy", "upstream", "admin")}
        node.command[at : at + 2] = [
            f"{flag}={secrets.token_hex(32) if name == port else production.key(name)}"
            for name, flag in (flags | {"gossip": "--cluster.gossip.keys"}).items()]
        node.restart()
        fault = time.monotonic()
        eventually(lambda: deployment.ingress.up(node), what="the node gets requests")
        meanwhile()
        time.sleep(OUTAGE)
        node.command = command
        node.restart()
        return fault

    return event


def nginx_reload(deployment):
    deployment.ingress.signal(signal.SIGHUP)
    time.sleep(4)


def nginx_restart(deployment):
    deployment.ingress.close()
    time.sleep(0.5)
    deployment.ingress.start()
    time.sleep(3)


def connections_expire(deployment):
    """The office's proxy ends each connection at an age of 5 s."""
    for _ in range(2):
        for port in deployment.office.ports():
            deployment.office.reset(port)
        time.sleep(5)


def address_change(deployment):
    deployment.office.move()
    time.sleep(10)


def write_short_token(deployment, expiry):
    """The nodes close the agent's tunnels 30 s after `expiry`, their leeway, unless it presents another token."""
    file = deployment.office.directory / "token"
    # Without `iat`, the nodes cannot tell that the token is short-lived, and report its expiry as a problem.
    token = deployment.production.token("upstream", sub="office", iat=int(time.time()), exp=expiry)
    file.with_suffix(".new").write_text(token)
    file.with_suffix(".new").replace(file)
    deployment.token_expiry = expiry


def token_renewal(deployment):
    """Needs an agent that has started with `write_short_token`."""
    old = deployment.token_expiry
    write_short_token(deployment, old + 30)
    time.sleep(max(0, old + 32 - time.time()))
