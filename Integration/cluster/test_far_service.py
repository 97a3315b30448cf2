# SPDX-License-Identifier: MIT
# An agent whose service is behind a long link.

import contextlib
import re
import socket
import subprocess

import pytest
from harness.piko import Piko
from peer.wire import Wire, connect

from .reference.network import Network

pytestmark = [pytest.mark.linux("it locks receive buffers"), pytest.mark.require("namespaces")]
MEBI = 1 << 20


def test_the_receive_buffer_grows_after_the_first_mebibyte(tmp_path, loops):
    """The kernel may never grow a buffer that has limited the speed while it was locked."""
    with contextlib.ExitStack() as stack:
        site = stack.enter_context(contextlib.closing(Network(tmp_path, 0))).site("far")
        with site.entered():
            listener = stack.enter_context(socket.create_server((site.address, 5432)))
        piko = Piko(tmp_path, loops)
        stack.callback(piko.stop)
        node = piko.server()
        piko.agent("tcp", node, "db", f"{site.address}:5432")
        client = stack.enter_context(Wire(connect(piko.forward(node, "db").addr, 30)))
        listener.settimeout(30)
        service = stack.enter_context(listener.accept()[0])

        def buffer_after(chunks):
            for chunk in chunks:
                service.sendall(chunk)
                assert client.read_exact(len(chunk)) == chunk
            report = subprocess.check_output(["ss", "-tmnH", "state", "established", "dst", site.address], text=True)
            return int(re.search(r"rb(\d+)", report)[1])

        locked = buffer_after([bytes(MEBI // 4)] * 4)
        assert buffer_after([b"x"]) >= max(locked, 256 * 1024)
