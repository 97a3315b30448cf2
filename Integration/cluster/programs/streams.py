#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
# Steady sessions until SIGTERM: each exchanges the next number at intervals and expects all of them in order. One that
# is cut connects again. Writes a line for each connection: start, end (seconds of the monotonic clock), stream, longest
# wait for a number, numbers sent, numbers back, how it ended ("alive" at the end of the run, "hung" if it still waits).
# And "first" for each first number. After a cut, the wait includes all attempts to connect again.

import argparse
import signal
import socket
import struct
import threading
import time

from lines import Lines
from route import Route

TIMEOUT = 90.0  # longer than any fault: a silent stream is a stalled one, not a cut one
# After SIGTERM, each session has this long to show that it still works.
LAST_EXCHANGE = 15.0


class Ended(Exception):
    """How a connection ended."""


class Echo:
    """A TCP connection to an echo."""

    def __init__(self, route):
        self.sock = route.connect(TIMEOUT)

    def exchange(self, number):
        self.sock.sendall(struct.pack(">Q", number))
        return struct.unpack(">Q", self.read(8))[0]

    def read(self, count):
        data = b""
        while len(data) < count:
            part = self.sock.recv(count - len(data))
            if not part:
                raise Ended("closed")
            data += part
        return data

    def close(self):
        self.sock.close()


class Packets(Echo):
    """A UDP client of an echo. A lost packet is sent again after a second."""

    def __init__(self, route):
        self.sock = socket.socket(type=socket.SOCK_DGRAM)
        self.sock.settimeout(1)
        self.sock.connect(route.addr)

    def exchange(self, number):
        while True:
            self.sock.send(struct.pack(">Q", number))
            try:
                while (answer := struct.unpack(">Q", self.sock.recv(8))[0]) < number:
                    pass  # the echo of a packet that was sent twice
                return answer
            except TimeoutError:
                pass


class WebSocket(Echo):
    def __init__(self, route):
        self.client = route.websocket("/websocket", TIMEOUT)

    def exchange(self, number):
        self.client.send(str(number))
        return int(self.client.recv(TIMEOUT))

    def close(self):
        self.client.close()


class Events(Echo):
    """An event stream. Only the service sends."""

    def __init__(self, route):
        self.response = route.get("/events", TIMEOUT)
        if self.response.status != 200:
            raise Ended(f"status-{self.response.status}")

    def exchange(self, number):
        event = self.response.readline() + self.response.readline()
        if not event.endswith(b"\n\n"):
            raise Ended("closed")
        return int(event.removeprefix(b"data: "))

    def close(self):
        self.response.close()


class Postgres(Echo):
    """A connection of a pool. The database counts in a sequence of this session, so a repeated query shows."""

    def __init__(self, route):
        import psycopg  # takes 0.1 s, which the other kinds need not wait

        host, port = route.addr
        self.client = psycopg.connect(host=host, port=port, user="postgres", autocommit=True, sslmode="disable")
        self.client.execute("create temporary sequence numbers")

    def exchange(self, number):
        return self.client.execute("select nextval('numbers') - 1").fetchone()[0]

    def close(self):
        self.client.close()


KINDS = {"tcp": Echo, "udp": Packets, "websocket": WebSocket, "events": Events, "postgres": Postgres}


class Stream:
    """One client, and the figures of its current connection."""

    def __init__(self, options, number, stop, out):
        self.options, self.number, self.stop, self.out = options, number, stop, out
        self.route = Route(options)
        self.waits_since = None
        self.begin()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def begin(self):
        self.start = time.monotonic()
        self.sent = self.back = 0
        self.longest = 0.0

    def run(self):
        while True:
            try:
                how = self.talk(KINDS[self.options.kind](self.route))
            except Ended as end:
                how = str(end)
            except TimeoutError:
                how = "silent"
            except Exception as error:  # noqa: BLE001 (each client library has errors of its own)
                how = type(error).__name__
            self.record(how)
            self.waits_since = self.waits_since or time.monotonic()
            self.begin()
            if how == "alive":
                return
            time.sleep(0.02 if how == "closed" else 0.1)
            if self.stop.is_set() and not self.options.until_alive:
                return

    def talk(self, session):
        try:
            while True:
                is_last = self.stop.is_set()
                self.waits_since = self.waits_since or time.monotonic()
                self.sent += 1
                if session.exchange(self.back) != self.back:
                    return "wrong"
                self.back += 1
                self.longest = max(self.longest, time.monotonic() - self.waits_since)
                self.waits_since = None
                if self.back == 1:
                    self.out.write("first\n")
                if is_last:
                    return "alive"
                self.stop.wait(self.options.interval)
        finally:
            session.close()

    def record(self, how):
        now = time.monotonic()
        longest = max(self.longest, now - (self.waits_since or now))
        self.out.write(f"{self.start:.6f} {now:.6f} {self.number} {longest:.6f} {self.sent} {self.back} {how}\n")


def main():
    parser = argparse.ArgumentParser()
    Route.add_arguments(parser)
    parser.add_argument("out", help="where to write what became of each connection")
    parser.add_argument("--kind", choices=KINDS, default="tcp")
    parser.add_argument("--streams", type=int, default=6)
    parser.add_argument("--interval", type=float, default=0.05, help="seconds between two numbers")
    parser.add_argument("--until-alive", action="store_true", help="after SIGTERM, still connect again after a cut")
    options = parser.parse_args()
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    with open(options.out, "w", buffering=1) as file:
        out = Lines(file)
        streams = [Stream(options, number, stop, out) for number in range(options.streams)]
        # stop.wait() takes a lock that the signal handler needs in this same thread, so it could deadlock.
        while not stop.is_set():
            time.sleep(0.02)
        deadline = time.monotonic() + LAST_EXCHANGE
        for stream in streams:
            stream.thread.join(max(0.0, deadline - time.monotonic()))
            if stream.thread.is_alive():
                stream.record("hung")
        out.lock.acquire()  # a session that continues now must not write to the closed file


main()
