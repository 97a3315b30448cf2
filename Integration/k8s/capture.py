# SPDX-License-Identifier: MIT
# Records the TCP and UDP payloads on all links of the test's machines, apart from loopback.

import collections
import contextlib
import socket
import struct
from typing import NamedTuple

ETH_P_ALL, ETH_P_IP, SOL_PACKET, PACKET_STATISTICS, SO_RCVBUFFORCE = 3, 0x800, 263, 6, 33


class Flow(NamedTuple):
    source: str
    destination: str
    source_port: int
    destination_port: int


def open_tap():
    tap = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))
    tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 256 << 20)
    tap.setblocking(False)
    return tap


class Capture:
    """The kernel keeps the packets until `read`. `packets` has the flow and the payload of each, and its link."""

    def __init__(self, machines):
        self.taps = {machine.within(open_tap): machine.name for machine in machines}
        self.packets = []

    def read(self):
        """Returns the packets that have arrived since the last call."""
        known = len(self.packets)
        for tap, machine in self.taps.items():
            with contextlib.suppress(BlockingIOError):
                while True:
                    packet, (link, protocol, direction, *_) = tap.recvfrom(1 << 17)
                    if protocol == ETH_P_IP and direction != socket.PACKET_OUTGOING and link != "lo":
                        self.record(packet, (machine, link))
            _, dropped = struct.unpack("II", tap.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))
            assert not dropped, f"the capture on {machine} has lost packets"
        return self.packets[known:]

    def close(self):
        for tap in self.taps:
            tap.close()

    def record(self, packet, link):
        segment = packet[(packet[0] & 15) * 4:]
        if packet[9] in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
            flow = Flow(socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20]), *struct.unpack("!HH", segment[:4]))
            header = (segment[12] >> 4) * 4 if packet[9] == socket.IPPROTO_TCP else 8
            self.packets.append((flow, segment[header:], link))

    def flows_with(self, text):
        """Also finds a text that spans packets."""
        streams = collections.defaultdict(bytearray)
        for flow, payload, link in self.packets:
            streams[flow, link] += payload
        return {flow for (flow, _), stream in streams.items() if text.encode() in stream}
