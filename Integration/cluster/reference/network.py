# SPDX-License-Identifier: MIT
# The network of the reference deployment. The ingress, the identity provider and the test run in the hub. Each site is
# a namespace behind a slow link, and can reach only the hub's address.

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess

from harness.piko import ROOT
from harness.process import Process
from harness.usage import eventually

from ..place import Namespaces, run

DOMAIN = "piko.example.com"
ROUND_TRIP_MS, MBIT_PER_SECOND = 50, 20


class Site:
    """A network behind a slow link. `prefix` runs a command there, with the ingress's name in /etc/hosts."""

    def __init__(self, network, name):
        self.network, self.name = network, name
        self.namespace = f"piko-{os.getpid()}-{name}"
        self.address = f"10.79.0.{10 + len(network.sites)}"
        self.prefix = ["ip", "netns", "exec", self.namespace]
        self.etc = pathlib.Path("/etc/netns") / self.namespace
        self.directory = network.directory / name
        self.link = None

    def connect(self, round_trip_ms, mbit, loss_percent):
        hub = self.network.hub
        self.directory.mkdir()
        self.etc.mkdir(parents=True, exist_ok=True)
        (self.etc / "hosts").write_text(f"127.0.0.1 localhost\n{Namespaces.HUB} {DOMAIN}\n")
        run("ip", "netns", "add", self.namespace)
        command = [self.network.link_program, self.namespace, hub, round_trip_ms / 2, loss_percent, mbit]
        self.link = Process(command, self.directory, "link")
        # The program calls both of its devices "far", and creates that of the hub last.
        rename = ["ip", "-n", hub, "link", "set", "far", "name", self.name]
        eventually(lambda: subprocess.run(rename, capture_output=True, check=False).returncode == 0, what="the link")
        run("ip", "-n", self.namespace, "link", "set", "lo", "up")
        self.take_address()

    def take_address(self):
        hub = self.network.hub
        run("ip", "-n", self.namespace, "addr", "add", self.address, "dev", "far")
        ends = [(self.namespace, "far", self.address, Namespaces.HUB), (hub, self.name, Namespaces.HUB, self.address)]
        for namespace, device, own, other in ends:
            run("ip", "-n", namespace, "link", "set", device, "txqueuelen", 5000, "up")
            # Users' machines have cubic. bbr, the default of some test machines, hides most effects of loss.
            run("ip", "-n", namespace, "route", "add", other, "dev", device, "src", own, "congctl", "cubic")

    def move(self):
        """The site gets another address. Packets of its open connections vanish."""
        run("ip", "-n", self.namespace, "addr", "del", f"{self.address}/32", "dev", "far")
        *_, subnet, host = self.address.split(".")
        self.address = f"10.79.{int(subnet) + 1}.{host}"
        self.take_address()

    def ports(self):
        """The local ports of its connections to the ingress."""
        command = [*self.prefix, "ss", "-tnH", "state", "established", "dst", f"{Namespaces.HUB}:443"]
        lines = subprocess.check_output(command, text=True, timeout=20).splitlines()
        return sorted(int(line.split()[2].rpartition(":")[2]) for line in lines)

    def reset(self, port):
        """Resets one of these connections at both ends."""
        run(*self.prefix, "ss", "-tK", "dst", f"{Namespaces.HUB}:443", "sport", "=", port)

    @contextlib.contextmanager
    def forgotten(self, port):
        """A firewall drops what arrives for one of these connections during the block."""
        rule = ["INPUT", "-p", "tcp", "-s", Namespaces.HUB, "--dport", port, "-j", "DROP"]
        run(*self.prefix, "iptables", "-w", "-A", *rule)
        try:
            yield
        finally:
            run(*self.prefix, "iptables", "-w", "-D", *rule)

    def entered(self):
        return self.network.entered(self.namespace)

    @contextlib.contextmanager
    def stalled(self):
        """The link carries nothing during the block. Its queues keep what fits."""
        self.link.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.link.signal(signal.SIGCONT)

    def close(self):
        if self.link:
            self.link.kill()
        shutil.rmtree(self.etc, ignore_errors=True)
        subprocess.run(["ip", "netns", "del", self.namespace], capture_output=True, timeout=20, check=False)


class Network(Namespaces):
    def __init__(self, directory, nodes):
        self.directory = directory
        self.link_program = directory / "lossy_link"
        run("cc", "-O1", "-o", self.link_program, ROOT / "Benchmarks/lossy_link.c")
        self.sites = []
        super().__init__(nodes)
        # Without these entries, a failed address resolution would report a machine that has lost its power.
        for number in range(nodes):
            run("ip", "-n", self.names[number], "link", "set", f"b{number}-node", "address", self.mac(number))
        for number, name in enumerate(self.names):
            for peer in set(range(nodes)) - {number}:
                entry = [self.between(peer), "lladdr", self.mac(peer), "dev", f"b{number}-node", "nud", "permanent"]
                run("ip", "-n", name, "neigh", "replace", *entry)

    def mac(self, number):
        return f"02:00:00:00:78:{number:02x}"

    def front(self, number):
        """The address at which the ingress reaches a node."""
        return self.address(number, "proxy").rpartition(":")[0]

    def between(self, number):
        """The address at which its peers reach a node."""
        return self.gossip(number).rpartition(":")[0]

    def links(self):
        """The namespace and the device of each end of each link."""
        nodes = list(enumerate(self.names))
        return [
            *([(self.hub, site.name), (site.namespace, "far")] for site in self.sites),
            [(self.hub, "front"), *((name, f"f{number}-node") for number, name in nodes)],
            [(name, f"b{number}-node") for number, name in nodes],
        ]

    @contextlib.contextmanager
    def losing(self, ends, share):
        """These ends drop a share of their incoming packets during the block."""

        def change(action):
            chance = ["-m", "statistic", "--mode", "random", "--probability", share]
            for namespace, device in ends:
                run("ip", "netns", "exec", namespace, "iptables", "-w", action, "INPUT", "-i", device, *chance, "-j", "DROP")

        change("-A")
        try:
            yield
        finally:
            change("-D")

    def site(self, name, round_trip_ms=ROUND_TRIP_MS, mbit=MBIT_PER_SECOND, loss_percent=0):
        site = Site(self, name)
        self.sites.append(site)
        site.connect(round_trip_ms, mbit, loss_percent)
        return site

    def close(self):
        # A server that systemd restarts leaves a process behind, which is no child of the test.
        for name in self.names:
            for pid in subprocess.check_output(["ip", "netns", "pids", name], timeout=20).split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        for site in self.sites:
            site.close()
        super().close()
