# SPDX-License-Identifier: MIT
# An agent cannot use a service that is running. The logs of agent and forward have the true cause, and what to do.

import contextlib
import errno
import resource
import ssl
import subprocess

import pytest
from harness.blackhole import drop_packets
from harness.customer import AS_ANN, AUTH, BEARER, Customer, is_served, mirror
from harness.dns import dns, with_hosts
from harness.ports import free_port
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service
from peer.websocket import Refused, WebSocket
from peer.wire import connect
from support.tls_services import SecureService

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the agent has only the settings of its file"),
    pytest.mark.tokenless("the tests make their own tokens"),
]


def start(piko, protocol, addr, **options):
    node = piko.server(*AUTH)
    customer = Customer(piko, node.upstream_url, [{"endpoint_id": "db", "protocol": protocol, "addr": addr}])
    return node, customer.start(node, **options).agent


def failure(process, message):
    line = process.wait_line(lambda line: line["msg"] == message)
    return f"{line['error']}; {line.get('hint')}"


@contextlib.contextmanager
def no_local_ports(place, addr):
    """Takes all ports for connections to this address, in the network namespace of the test."""
    subprocess.run(["ip", "netns", "exec", place.hub, "sysctl", "-q", "net.ipv4.ip_local_port_range=60000 60049"], check=True)
    with contextlib.ExitStack() as held:
        with pytest.raises(OSError) as error:
            for _ in range(51):
                held.enter_context(connect(addr))
        assert error.value.errno == errno.EADDRNOTAVAIL
        yield


@pytest.mark.parametrize("protocol", ["tcp", "network"])
def test_a_forward_does_not_blame_the_service_if_the_agent_has_no_local_port(place, piko, protocol):
    """localhost has a second address, at which the service refuses."""
    with Service(mirror, raw=True) as service:
        addr = f"localhost:{service.port}"
        node, agent = start(piko, protocol, addr)
        forward = piko.forward(node, "db", *AS_ANN, *(["--to", addr] if protocol == "network" else []))
        with no_local_ports(place, service.addr):
            assert not is_served(forward.addr)
    for text in (failure(forward, "endpoint not reached"), failure(agent, "service not reached")):
        assert "no free local port" in text and "ip_local_port_range" in text and "start the service" not in text


def test_an_http_client_gets_that_cause_too(place, piko, service):
    node, _ = start(piko, "http", service.addr)
    with no_local_ports(place, service.addr):
        response = fetch(node.proxy, "db", headers=[BEARER])
    assert response.status == 502 and b"no free local port" in response.body


def tcp_refusal(node):
    with pytest.raises(Refused) as refused:
        WebSocket.dial(node.proxy, "/_piko/v1/tcp/db", [BEARER])
    return refused.value.message.body.decode()


@pytest.mark.parametrize(("addr", "cause"), [("db.invalid:5432", "does not resolve"), ("192.0.2.1:5432", "no route")])
def test_a_tcp_client_gets_the_cause_of_a_failed_dial(place, piko, tmp_path, addr, cause):
    """The namespace of the test has no default route."""
    with dns(tmp_path) as resolver:
        node, _ = start(piko, "tcp", addr, prefix=resolver)
        assert cause in tcp_refusal(node)


def test_a_tcp_client_gets_the_cause_of_the_first_timeout_at_a_sticky_agent(piko, clock):
    """After one failure, such an agent still reports a healthy service."""
    node = piko.server(*AUTH)
    with Service(mirror, raw=True) as service:
        piko.agent("tcp", node, "db", service.addr, "--sticky", "--timeout", "1s", env=clock.env)
        with clock.without_timeouts():
            assert is_served(piko.forward(node, "db", *AS_ANN).addr)
        drop_packets(service.listener)
        assert "connecting to the service timed out" in tcp_refusal(node)


@pytest.mark.namespaces
def test_a_forward_tries_another_node_after_a_failed_dns_lookup_at_the_agent(piko, tmp_path):
    """As in a partition, neither node knows the other's agent."""
    piko.loops = 1  # both sessions begin in the same shared connection
    first, second = piko.server(*AUTH), piko.server(*AUTH)
    with dns(tmp_path) as resolver, Service(mirror, raw=True) as service, Link(first.proxy) as ingress:
        working = piko.agent("tcp", first, "db", service.addr)
        forward = piko.forward(f"http://{ingress.addr}", "db", *AS_ANN)
        assert is_served(forward.addr)
        working.stop()
        piko.agent("tcp", first, "db", "db.invalid:5432", prefix=resolver)
        piko.agent("tcp", second, "db", service.addr)

        ingress.behind = second.proxy  # the shared connection stays at the first node
        assert is_served(forward.addr)
        piko.stop()


@pytest.mark.linux("it changes the limits of another process")
def test_a_forward_reports_an_agent_without_descriptors_until_the_service_is_at_fault(piko):
    node, agent = start(piko, "tcp", f"127.0.0.1:{free_port()}")
    forward = piko.forward(node, "db", *AS_ANN)
    usual = resource.prlimit(agent.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(agent.pid, resource.RLIMIT_NOFILE, (3, usual[1]))
    assert not is_served(forward.addr)
    assert "raise the agent's limit of open files" in failure(forward, "endpoint not reached")

    resource.prlimit(agent.pid, resource.RLIMIT_NOFILE, usual)
    later = piko.forward(node, "db", *AS_ANN)
    assert not is_served(later.addr)
    assert "start the service" in failure(later, "endpoint not reached")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("version", ["TLSv1_1", "TLSv1_2"])
def test_only_a_service_without_tls_1_2_is_called_outdated(piko, authority, version):
    context = authority.server_context(authority.identity())
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.minimum_version = context.maximum_version = ssl.TLSVersion[version]
    with SecureService(context) as service:
        node = piko.server()
        agent = piko.agent("http", node, "web", f"https://localhost:{service.port}")
        assert fetch(node.proxy, "web").status == 502
        text = failure(agent, "service not reached")
        assert ("only TLS 1.0 or 1.1" in text) == (version == "TLSv1_1")
        assert ("--tls.root-cas" in text) == (version == "TLSv1_2")

        piko.agent("http", node, "advised", f"https://localhost:{service.port}", "--tls.insecure-skip-verify")
        assert fetch(node.proxy, "advised").status == 200


@pytest.mark.namespaces
def test_a_listed_name_that_resolves_to_loopback_is_not_called_unlisted(piko, tmp_path):
    (tmp_path / "hosts").write_text("127.0.1.1 db.corp\n")
    with Service(mirror, raw=True, host="127.0.1.1") as service:
        target = f"db.corp:{service.port}"
        node, agent = start(piko, "network", target, prefix=with_hosts(tmp_path / "hosts"))
        listed, unlisted = (piko.forward(node, "db", *AS_ANN, "--to", to) for to in (target, "other.corp:1"))
        assert not is_served(listed.addr) and not is_served(unlisted.addr) and service.count == 0

        text = failure(listed, "endpoint not reached")
        assert "status 403" in text and "resolves to a loopback" in text and "list that address too" in text
        assert f"list {service.addr} too" in failure(agent, "service not reached")
        assert failure(unlisted, "endpoint not reached").endswith("allow list; correct the target, or ask the owner of the agent to add it")

        Customer(piko, node.upstream_url, [{"endpoint_id": "db", "protocol": "network", "addr": f"{target},{service.addr}"}]).start(
            prefix=with_hosts(tmp_path / "hosts"))
        eventually(lambda: is_served(listed.addr))
