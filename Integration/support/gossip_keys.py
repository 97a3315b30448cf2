# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_gossip_keys.py that other tests use, too.

import json
import secrets
import socket
import struct

import msgpack
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from harness.ports import free_port
from peer.wire import address

OLD, NEW = "0b" * 32, "5kQXLwKZ3Yh0mRk0bq9c8T4sE2nVxJ7uG1dPzOaYfWs="


def keys(*texts):
    return ["--cluster.gossip.keys", ",".join(texts)]


def rejected(node):
    """The nonzero counters of rejected packets and connections, by reason."""
    prefix = 'piko_gossip_rejected_total{reason="'
    lines = [
        line.removeprefix(prefix) for line in node.ask("/metrics").body.decode().splitlines() if line.startswith(prefix)
    ]
    counts = {line.partition('"')[0]: int(line.rpartition(" ")[2]) for line in lines}
    assert len(counts) == 12
    return {reason: count for reason, count in counts.items() if count}


def heard_of(node):
    """The gossip status of each known node, including nodes that have not announced their ports yet."""
    nodes = json.loads(node.ask("/status/gossip/nodes").body)
    return {item["id"]: "unreachable" if item["unreachable"] else "active" for item in nodes}


def derived(secret, salt, purpose, count=32):
    return HKDF(hashes.SHA256(), count, salt or None, purpose).derive(secret)


class Sealer:
    """A peer that has the key and sends encrypted UDP packets, written independently of the server."""

    def __init__(self, secret):
        self.secret = secret
        self.id = derived(secret, b"", b"piko gossip key id", 4)
        self.life = secrets.token_bytes(16)
        self.stamp = 1 << 40
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind(("127.0.0.1", free_port()))
        self.udp.settimeout(10)
        self.addr = f"127.0.0.1:{self.udp.getsockname()[1]}"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.udp.close()

    def seal(self, text=b"", echo=0):
        self.stamp += 1
        head = b"\xc1\x01" + self.id + self.life + struct.pack(">QQ", self.stamp, echo)
        cipher = AESGCM(derived(self.secret, self.life, b"piko gossip packet"))
        return head + cipher.encrypt(bytes(4) + struct.pack(">Q", self.stamp), text, head)

    def open(self, packet):
        """Decrypts a packet and returns its stamp, echo and text."""
        stamp, echo = struct.unpack(">QQ", packet[22:38])
        cipher = AESGCM(derived(self.secret, packet[6:22], b"piko gossip packet"))
        return stamp, echo, cipher.decrypt(bytes(4) + packet[22:30], packet[38:], packet[:38])

    def send(self, node, packet):
        self.udp.sendto(packet, address(node.gossip))

    def hear(self):
        return self.open(self.udp.recv(65536))

    def greet(self, node):
        """Exchanges greetings with the node and returns the node's stamp, which later packets must echo."""
        self.send(node, self.seal())
        while True:
            stamp, echo, text = self.hear()
            if echo == self.stamp and not text:
                return stamp

    def digest(self, name):
        return b"\x01\x00" + msgpack.packb({"node_id": name, "addr": self.addr, "request": True}, use_bin_type=False)

    def heartbeat(self, name):
        return b"\x02\x00" + msgpack.packb({"node_id": name, "addr": self.addr, "entries": 0}, use_bin_type=False)


def conversation(node, secret, question):
    """Sends an encrypted question over TCP and returns the decrypted answer."""
    ident = derived(secret, b"", b"piko gossip key id", 4)
    mine = b"\xc1\x02" + ident + secrets.token_bytes(16)
    with socket.create_connection(address(node.gossip), 10) as connection:
        connection.settimeout(10)
        connection.sendall(mine)
        theirs = b""
        while len(theirs) < 22:
            theirs += connection.recv(22 - len(theirs))
        assert theirs[:2] == b"\xc1\x03"
        head = struct.pack(">I", len(question) | 1 << 31)
        cipher = AESGCM(derived(secret, mine + theirs, b"piko gossip question"))
        connection.sendall(head + cipher.encrypt(bytes(12), question, head))
        sealed = b""
        while piece := connection.recv(65536):
            sealed += piece
    cipher = AESGCM(derived(secret, mine + theirs, b"piko gossip answer"))
    answer, number = b"", 0
    while sealed:
        count = struct.unpack(">I", sealed[:4])[0] & 0x7FFFFFFF
        answer += cipher.decrypt(bytes(4) + struct.pack(">Q", number), sealed[4:20 + count], sealed[:4])
        sealed, number = sealed[20 + count:], number + 1
    return answer
