# SPDX-License-Identifier: MIT
# Nodes of Piko 0.9, which a cluster still has while it is upgraded.

import os
import signal

from .piko import Node
from .ports import free_port


def original():
    """The program of Piko 0.9, or another old one, which PIKO_ORIGINAL names; None without it."""
    return os.environ.get("PIKO_ORIGINAL")


class OlderNode(Node):
    def stop(self):
        """It need not end as today's program does."""
        self.end(signal.SIGTERM, 70)


def prefix(program):
    """Runs another program. The shell drops the program under test, which comes next."""
    return ["sh", "-c", 'shift; exec "$0" "$@"', program]


def start(piko, program, *flags):
    """Starts a node with another program. It gets only flags that every version knows."""
    addresses = {port: f"127.0.0.1:{free_port()}" for port in ("proxy", "upstream", "admin", "gossip")}
    words = [word for port, addr in addresses.items()
             for word in (f"--{'cluster.' if port == 'gossip' else ''}{port}.bind-addr", addr)]
    node = piko.start(OlderNode, "older", ["server", *words, *flags], prefix(program))
    vars(node).update(addresses)
    piko.until(node, lambda: node.alive)
    return node
