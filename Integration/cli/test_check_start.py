# SPDX-License-Identifier: MIT
# `--config.check-start` fails where a start fails, and passes beside the running process.

import json
import os
import socket
import types

import pytest
from harness.ports import free_port
from harness.process import PikoProcess

CHECK = "--config.check-start"
VALID = "the configuration is valid\n"


def local(port: int = 0) -> str:
    return f"127.0.0.1:{port or free_port()}"


def server(**more: object) -> str:
    ports = {name: {"bind_addr": local()} for name in ("proxy", "upstream", "admin")}
    return json.dumps({**ports, "cluster": {"gossip": {"bind_addr": local()}}, **more})


def public(addr: str, protocol: str = "tcp") -> dict[str, str]:
    return {"addr": addr, "endpoint_id": "db", "protocol": protocol}


def test_a_server_that_cannot_start_fails_the_check(run, file, service):
    port = free_port()
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", free_port()))
        for settings, error in [
            ({"ports": [public(local(port))] * 2}, "ports[1].addr: expected an address that ports[0].addr does not"),
            ({"ports": [public(f":{port}")], "admin": {"bind_addr": local(port)}}, "that admin.bind_addr does not use"),
            ({"ports": [public(service.addr)]}, "address already in use"),
            ({"ports": [public(local(udp.getsockname()[1]), "udp")]}, "address already in use"),
            ({"state_dir": "piko.yaml"}, "state_dir: expected a readable folder"),
            ({"state_dir": "no/such"}, "state_dir: expected a readable folder"),
        ]:
            words = "server", "--config.path", file(server(**settings))
            started = run(*words)
            assert started.code == 1 and error in started.err
            assert error in run(*words, CHECK).error


def test_the_check_creates_nothing_and_passes_beside_the_running_server(piko, run, file, tmp_path):
    addr = local()
    words = "server", "--config.path", file(server(state_dir="state", ports=[public(addr), public(addr, "udp")]))
    assert run(*words, CHECK).out == VALID and not (tmp_path / "state").exists()
    piko.start(PikoProcess, "server", words, cwd=tmp_path).wait_line(lambda line: "proxy_addr" in line)
    assert run(*words, CHECK).out == VALID


@pytest.mark.require("root")
@pytest.mark.plain("the other user cannot read the certificates")
def test_the_check_names_the_ports_that_the_server_of_another_user_may_have(piko):
    user, node = types.SimpleNamespace(pw_uid=400_000 + os.getpid(), pw_gid=65534), piko.server()
    own = piko.forward(node, "db", user=user)

    def check(addr):
        ports = [word for port in ("upstream", "admin", "cluster.gossip") for word in (f"--{port}.bind-addr", local())]
        return piko.run("server", CHECK, "--proxy.bind-addr", addr, *ports, user=user)

    done = check(node.proxy)
    (warning,) = done.lines()
    assert (done.out, warning["msg"], warning["key"], warning["addr"]) == (VALID, "port not checked", "proxy.bind_addr", node.proxy)
    done = check(local())
    assert (done.out, done.log) == (VALID, "")
    done = check(own.addr)
    assert done.child.returncode == 1 and "address already in use" in done.log


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("tcp db 5433:5432", 'ADDR: expected one port or host:port, not two ports, got "5433:5432"'),
        ("http * 3000", "expected connect.token_file with a token of"),
        ("kubernetes", "expected to run in a Kubernetes pod"),
    ],
)
def test_an_agent_that_cannot_start_fails_the_check(run, words, error):
    assert error in run("agent", *words.split(), CHECK, env={"KUBERNETES_SERVICE_HOST": ""}).error


def test_two_ports_in_a_file_fail_the_check_but_do_not_stop_other_listeners(piko, run, file, tmp_path, service):
    node = piko.server()
    wrong = {"endpoint_id": "db", "protocol": "tcp", "addr": "5433:5432", "enabled": False}
    name = file(json.dumps({"listeners": [{"endpoint_id": "web", "addr": service.addr}, wrong]}))
    words = "agent", "start", "--config.path", name, "--connect.url", node.upstream_url, *piko.dialling
    assert run(*words, CHECK).error.startswith("listeners[1].addr: expected one port")
    agent = piko.start(PikoProcess, "agent", words, cwd=tmp_path)
    piko.until(agent, lambda: node.listeners("web"))
    assert "not two ports" in agent.log


def test_the_port_of_a_forward_proxy_is_checked(run, service):
    assert "address already in use" in run("forward", "proxy", service.addr, CHECK).error
    assert run("forward", "proxy", local(), CHECK).text == VALID
