#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
# The service behind the agents: answers each HTTP request with the id that it carries, echoes TCP, and writes down the
# id of every POST that it acted on, so that one that arrived twice is seen. Runs until SIGTERM. One thread, asyncio. It
# can misbehave on purpose (--drop, --wrong, --stall), so that the load beside it can be proven to notice.
# /download/BYTES is a large body, /wait/SECONDS a late response, /events an event stream and /websocket an echo. The echo
# port also echoes UDP.

import argparse
import asyncio
import signal
import sys

from payloads import DOWNLOAD, accept_key

SLOW = 0.1
EVENT_INTERVAL = 0.1


class Record:
    """The POSTs, one id a line."""

    def __init__(self, path):
        self.file = open(path, "ab", buffering=0)

    def add(self, name):
        self.file.write(name + b"\n")


class Web(asyncio.Protocol):
    """HTTP/1.1 with Content-Length only, requests one after another."""

    count = 0

    def __init__(self, options, record):
        self.options = options
        self.record = record
        self.buffer = b""
        self.busy = False

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.buffer += data
        self.next()

    def next(self):
        while not self.busy and self.step():
            pass

    def step(self):
        head, mark, rest = self.buffer.partition(b"\r\n\r\n")
        if not mark:
            return False
        request, *lines = head.split(b"\r\n")
        fields = {name.lower(): value for name, _, value in (line.partition(b": ") for line in lines)}
        length = int(fields.get(b"content-length", 0))
        if len(rest) < length:
            return False
        self.buffer = rest[length:]
        if b"x-id" not in fields:
            print(
                f"not a request of ours: {head!r}, {len(self.buffer)} more bytes: {self.buffer[:200]!r}",
                file=sys.stderr,
                flush=True,
            )
            self.transport.abort()
            return False
        if b" /websocket " in request:
            self.upgrade(fields[b"sec-websocket-key"])
            return False
        if b" /events " in request:
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n")
            self.send_event(0)
        elif b" /download/" in request:
            self.answer(200, DOWNLOAD[: int(request.split()[1].removeprefix(b"/download/"))])
        else:
            self.act(request, fields[b"x-id"], rest[:length])
        return True

    def upgrade(self, key):
        fields = b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s" % accept_key(key)
        self.transport.write(b"HTTP/1.1 101 Switching Protocols\r\n%s\r\n\r\n" % fields)
        self.transport.set_protocol(WebSocketEcho(self.transport))

    def send_event(self, number):
        if not self.transport.is_closing():
            self.transport.write(b"data: %d\n\n" % number)
            asyncio.get_running_loop().call_later(EVENT_INTERVAL, self.send_event, number + 1)

    def act(self, request, name, body):
        Web.count += 1
        if request.startswith(b"POST"):
            self.record.add(name)
            if not body.startswith(name + b" "):
                return self.answer(400, b"not the body of " + name)
        if self.hits(self.options.drop):
            return self.transport.abort()
        if self.hits(self.options.wrong):
            name = b"another"
        self.later(self.delay(request), name)

    def hits(self, every):
        return every and Web.count % every == 0

    def delay(self, request):
        if self.hits(self.options.stall):
            return 2.0
        if b" /wait/" in request:
            return float(request.split()[1].removeprefix(b"/wait/"))
        return SLOW if b" /slow " in request else 0

    def later(self, delay, name):
        if not delay:
            return self.answer(200, name)
        self.busy = True
        asyncio.get_running_loop().call_later(delay, self.finish, name)

    def finish(self, name):
        self.busy = False
        self.answer(200, name)
        self.next()

    def answer(self, status, body):
        self.transport.write(b"HTTP/1.1 %d Said\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(data)


class WebSocketEcho(asyncio.Protocol):
    """Returns each frame without its mask. Payloads have at most 125 bytes."""

    def __init__(self, transport):
        self.transport = transport
        self.buffer = b""

    def data_received(self, data):
        self.buffer += data
        while len(self.buffer) >= 6 and len(self.buffer) >= (end := 6 + (self.buffer[1] & 127)):
            frame, self.buffer = self.buffer[:end], self.buffer[end:]
            payload = bytes(byte ^ frame[2 + index % 4] for index, byte in enumerate(frame[6:]))
            self.transport.write(bytes([frame[0], len(payload)]) + payload)


class PacketEcho(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, addr):
        self.transport.sendto(data, addr)


async def serve(options, record):
    loop = asyncio.get_running_loop()
    # First: who sees the ports listen may send the signal.
    stop = asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    servers = [
        (await loop.create_datagram_endpoint(PacketEcho, ("127.0.0.1", options.echo)))[0],
        await loop.create_server(lambda: Web(options, record), "127.0.0.1", options.web, backlog=1000),
        await loop.create_server(Echo, "127.0.0.1", options.echo, backlog=1000),
    ]
    await stop.wait()
    for server in servers:
        server.close()
    # asyncio takes each new connection in a task of its own, and complains of one that the end of the loop finds
    # unfinished.
    await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--web", type=int, required=True, help="port of the HTTP service")
    parser.add_argument("--echo", type=int, required=True, help="port of the echo, for TCP and UDP")
    parser.add_argument("--posts", required=True, help="file that the ids of POSTs are added to")
    parser.add_argument("--drop", type=int, default=0, help="end every Nth request's connection instead of an answer")
    parser.add_argument("--wrong", type=int, default=0, help="answer every Nth request with another's id")
    parser.add_argument("--stall", type=int, default=0, help="answer every Nth request after 2 s")
    options = parser.parse_args()
    record = Record(options.posts)
    asyncio.run(serve(options, record))
    record.file.close()


main()
