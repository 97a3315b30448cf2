# SPDX-License-Identifier: MIT
# The checker of test_history.py distinguishes a reset from a truncation that looks complete.

import socket
import threading

import pytest
from harness.ports import free_port
from peer.wire import Ended, Wire, readable

from .history.streams import History, Stream


class WritesFirst(Wire):
    def __init__(self, sock):
        super().__init__(sock)
        self.has_written = threading.Event()

    def send(self, data):
        try:
            super().send(data)
        finally:
            self.has_written.set()

    def fill(self):
        assert self.has_written.wait(10)
        return super().fill()


@pytest.mark.parametrize(("end", "violations"), [(Wire.reset, 0), (Wire.close, 1)])
def test_only_a_clean_end_is_a_violation_if_the_sender_notices_first(end, violations):
    history = History("")
    stream = Stream(1, "TCP", "office", seconds=0.5, sizes={"up": 100, "down": 100})
    with (
        socket.create_server(("127.0.0.1", free_port())) as listener,
        WritesFirst(socket.create_connection(listener.getsockname(), 10)) as client,
    ):
        end(Wire(listener.accept()[0]))
        assert readable([client.sock], 10)
        with pytest.raises(Ended):
            history.talk(stream, client, "up", "down")
    assert len(history.violations) == violations
