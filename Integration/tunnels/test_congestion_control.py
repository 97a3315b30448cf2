# SPDX-License-Identifier: MIT
# `connect.congestion_control`: which sockets get it, and what happens if the kernel refuses it.

import subprocess

import pytest
from peer.service import Service
from peer.wire import Wire, connect

pytestmark = pytest.mark.linux("the option exists only there")
FLAG = "--connect.congestion-control"


def algorithms(addr):
    """The congestion control of the open connections to this address."""
    lines = subprocess.check_output(["ss", "-tinH", "state", "established", "dst", addr], text=True).splitlines()
    return {line.split()[0] for line in lines[1::2]}


def greet(conn):
    conn.send(conn.read_exact(5))
    conn.read_to_end()


def test_only_the_connections_to_the_server_use_it(piko):
    """Every kernel has reno, and none has it as its default."""
    node = piko.server()
    with Service(greet, raw=True) as service:
        piko.agent("tcp", node, "db", service.addr, FLAG, "reno")
        with Wire(connect(piko.forward(node, "db", FLAG, "reno").addr)) as client:
            client.send(b"hello")
            assert client.read_exact(5) == b"hello"
            assert algorithms(node.upstream) == algorithms(node.proxy) == {"reno"}
            assert algorithms(service.addr) - {"reno"}


def test_a_refusal_is_one_warning_that_names_the_module(piko):
    node = piko.server()
    with Service(greet, raw=True) as service:
        agent = piko.agent("tcp", node, "db", service.addr, FLAG, "absent")
        forward = piko.forward(node, "db", FLAG, "absent")
        for _ in range(2):
            with Wire(connect(forward.addr)) as client:
                client.send(b"hello")
                assert client.read_exact(5) == b"hello"
    assert [process.log.count("modprobe tcp_absent") for process in (agent, forward)] == [1, 1]


def test_a_switch_is_not_taken_for_the_name_of_a_module(piko):
    agent = piko.agent("tcp", piko.server(), "db", "1", FLAG, "true")
    assert "set the name of an algorithm, such as bbr" in agent.log and "modprobe" not in agent.log
