# SPDX-License-Identifier: MIT
# A failed dial reports the fact that gives its cause away, behind a real nginx or HAProxy.

import contextlib
import datetime
import json
import os
import pathlib
import signal
import socket
import tempfile
import time
import types

import pytest
from harness.certificates import EC, Authority, openssl
from harness.customer import AS_ANN, AUTH
from harness.fleet import device_key
from harness.piko import listening
from harness.ports import free_port
from harness.process import PikoProcess, Process
from harness.proxies import Squid
from harness.tokens import token
from harness.usage import eventually
from peer.client import fetch
from peer.service import Service, script
from peer.wire import address, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the ingresses of the tests end TLS"),
]

USER = types.SimpleNamespace(pw_uid=300_000 + os.getpid(), pw_gid=65534)
as_root = pytest.mark.require("root")

NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off; proxy_http_version 1.1;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; proxy_set_header Host $http_host;
  server { listen 127.0.0.1:%d %s }
}
"""
WEBSOCKET_FIELDS = "upgrade", "connection", "sec-websocket-key", "sec-websocket-version"
HAPROXY = "global\n maxconn 50\nfrontend firewall\n timeout client 9s\n bind 127.0.0.1:%d\n %s\n"


@pytest.fixture
def front(tmp_path, request):
    """Starts nginx or HAProxy with the rest of a configuration, and returns its port."""

    def start(program, rest):
        port = free_port()
        config = tmp_path / f"{port}.conf"
        config.write_text((NGINX if program == "nginx" else HAPROXY) % (port, rest))
        flags = ["-p", tmp_path, "-e", "stderr", "-c"] if program == "nginx" else ["-db", "-f"]
        process = Process([program, *flags, config], tmp_path, f"{program}-{port}")
        request.addfinalizer(lambda: process.end(signal.SIGKILL))
        eventually(lambda: listening(f"127.0.0.1:{port}"), what=process.log)
        return port

    return start


@pytest.fixture
def remote(tmp_path, request):
    """The flags with which piko.test, which looks like another machine, leads to this one."""
    squid = Squid(tmp_path, open=True)
    request.addfinalizer(squid.kill)
    return "--connect.proxy-url", squid.url


def tls(identity, backend):
    files = f"ssl_certificate {identity.cert}; ssl_certificate_key {identity.key};"
    return f"ssl; {files} location / {{ proxy_pass http://{backend}; }}"


def failure(process):
    return process.wait_line(lambda line: "error" in line and "url" in line)


def failures(piko, url, *flags):
    return [failure(piko.agent("tcp", url, "db", "1", *flags)), failure(piko.forward(url, "db", *flags))]


def connects(piko, url, *flags):
    return piko.agent("tcp", url, "db", "1", *flags).wait_line(lambda line: "node_id" in line)


def status(piko, kind):
    ended = piko.start(PikoProcess, "status", [kind, "status"], user=USER)
    ended.checked = True
    ended.wait()
    return ended.out


@pytest.mark.parametrize(("rewrite", "prefix"), [("", "/tunnel"), ("/", "/")], ids=["kept prefix", "double slash"])
def test_the_path_that_the_node_has_received_is_shown(piko, front, rewrite, prefix):
    node = piko.server()
    for_agents, for_clients = (
        f"http://127.0.0.1:{front('nginx', f'; location /tunnel {{ proxy_pass http://{addr}{rewrite}; }}')}/tunnel"
        for addr in (node.upstream, node.proxy)
    )
    for process, path in (
        (piko.agent("tcp", for_agents, "db", "1"), "/piko/v1/upstream/db"),
        (piko.agent("tcp", for_clients, "db", "1"), "/piko/v1/upstream/db"),
        (piko.forward(for_clients, "db"), "/_piko/v1/tcp/db"),
    ):
        line = failure(process)
        assert (line["step"], line["received_path"]) == ("upgrade", prefix + path)
        assert "path rewrite" in line["hint"] and "port" not in line["hint"]


def test_a_missing_intermediate_certificate_is_named_and_the_advice_works(piko, front, tmp_path):
    node, root, issuer = piko.server(), Authority(tmp_path, "root"), Authority(tmp_path, "issuing")
    signed = "-CA", root.roots, "-CAkey", root.key, "-addext", "basicConstraints=critical,CA:TRUE"
    openssl("req", "-x509", "-subj", "/CN=issuing", *signed, "-keyout", issuer.key, "-out", issuer.roots, *EC)
    identity, flags = issuer.identity(), ("--connect.tls.root-cas", root.roots)

    port = front("nginx", tls(identity, node.upstream))
    for line in failures(piko, f"https://localhost:{port}", *flags):
        assert (line["step"], line["remote_addr"]) == ("tls", f"127.0.0.1:{port}")
        assert (line["cert_subject"], line["cert_issuer"], line["cert_chain_length"]) == (
            "CN=server",
            "CN=issuing",
            "1",
        )
        assert line["hint"].startswith("the server sent no intermediate certificate")

    with open(identity.cert, "a") as chain:
        chain.write(pathlib.Path(issuer.roots).read_text())
    assert connects(piko, f"https://localhost:{front('nginx', tls(identity, node.upstream))}", *flags)


def test_the_default_certificate_of_an_ingress_is_named(piko, front, remote, tmp_path):
    identity = Authority(tmp_path).identity("DNS:ingress.local,IP:10.0.0.1", subject="Fake\x1b Certificate")
    for line in failures(piko, f"https://piko.test:{front('nginx', tls(identity, '127.0.0.1:1'))}", *remote):
        assert (line["cert_subject"], line["cert_names"]) == (r"CN=Fake\1B Certificate", "ingress.local,10.0.0.1")
        assert "default certificate" in line["hint"] and "root-cas" not in line["hint"]


def test_a_page_instead_of_a_tls_handshake_is_shown_and_does_not_lead_to_plain_http(piko, front, remote):
    port = front("haproxy", "mode http")
    for line in failures(piko, f"https://piko.test:{port}", *remote):
        assert (line["step"], line["first_line"]) == ("tls", "HTTP/1.1 400 Bad request")
        assert "firewall" in line["hint"] and "http://" not in line["hint"]


def test_a_reset_of_the_tls_hello_is_not_taken_for_a_closed_port(piko, front):
    port = front("haproxy", "tcp-request inspect-delay 5s\n tcp-request content reject if { req.ssl_hello_type 1 }")
    for line in failures(piko, f"https://localhost:{port}"):
        assert (line["step"], line["remote_addr"]) == ("tls", f"127.0.0.1:{port}")
        assert "closed in the TLS handshake" in line["hint"]


@pytest.mark.insecure
def test_a_platform_with_one_port_leads_to_the_domain_and_the_advice_works(piko, front, remote, tmp_path):
    authority = Authority(tmp_path)
    identity, flags = authority.identity("DNS:piko.test"), (*remote, "--connect.tls.root-cas", authority.roots)
    url = f"https://piko.test:{front('nginx', tls(identity, piko.server().proxy))}"
    hint = failure(piko.agent("tcp", url, "db", "1", *flags))["hint"]
    assert "leads to the server's proxy port" in hint and "set domain: piko.test" in hint

    node = piko.server("--domain", "piko.test", "--acme.disable", "--state-dir", tmp_path)
    held = piko.run("token", "--state-dir", tmp_path, "--endpoint", "db").out.strip()
    url = f"https://piko.test:{front('nginx', tls(identity, node.proxy))}"
    assert connects(piko, url, *flags, "--connect.token", held)


@as_root
def test_a_token_file_that_cannot_be_read_has_the_reason_of_the_system(piko):
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        denied = f"Permission denied (its owner is uid 0, mode 600; piko runs as uid {USER.pw_uid})"
        for path, reason in ((file.name, denied), ("/tmp", "Is a directory")):
            assert reason in piko.run("agent", "tcp", "db", "1", "--connect.token-file", path, user=USER).log


@pytest.mark.namespaces
@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_localhost_in_a_container_is_named(piko, kind):
    marked = 'mount -t tmpfs none /run && touch /run/.containerenv && exec "$@"'
    podman = ["unshare", "--map-root-user", "--mount", "sh", "-c", marked, "sh"]
    node, closed = piko.server(), f"localhost:{free_port()}"
    agent = piko.agent(kind, node, "web", closed, prefix=podman)
    assert fetch(node.proxy, "web").status == 502
    for line in (
        agent.wait_line(lambda line: line["msg"] == "service not reached"),
        failure(piko.agent(kind, f"http://{closed}", "web", "1", prefix=podman)),
    ):
        assert (line["step"], line["in_container"]) == ("tcp", "true")
        assert "localhost is that container" in line["hint"]


def test_a_foreign_first_line_is_short_and_has_no_token_and_no_control_character(piko):
    held = token()
    with Service(script(f"-ERR \x1b[2J {held} {'x' * 900}\r\n\r\n".encode())) as other:
        for line in failures(piko, f"http://{other.addr}", "--connect.token", held):
            assert line["first_line"] == "-ERR ?[2J [redacted] ".ljust(120, "x")


@as_root
def test_the_status_shows_the_failed_dial_until_it_succeeds(piko):
    def shows(kind, *texts):
        eventually(lambda: all(text in status(piko, kind) for text in texts), 20, f"{texts} in {status(piko, kind)}")

    upstream, proxy, service = (f"127.0.0.1:{free_port()}" for _ in range(3))
    piko.agent("tcp", f"http://{upstream}", "db", service, user=USER)
    forward = piko.forward(f"http://{proxy}", "db", user=USER)
    for kind, addr in (("agent", upstream), ("forward", proxy)):
        shows(kind, "to the server failed: connection refused", f"step=tcp remote_addr={addr}", "hint: start the")

    node = piko.server("--upstream.bind-addr", upstream, "--proxy.bind-addr", proxy)
    shows("agent", ": ready")
    shows("forward", ": ready")
    with contextlib.suppress(ConnectionError), connect(forward.addr) as client:
        client.recv(1)
    shows("agent", "to the service failed: connection refused", f"step=tcp remote_addr={service}")
    shows("forward", "to db failed: status 502")
    assert "to the server" not in status(piko, "agent") and service not in node.log

    with socket.create_server(address(service)) as database, connect(forward.addr) as client:
        database.settimeout(10)
        database.accept()[0].close()
    eventually(lambda: "failed" not in status(piko, "agent") + status(piko, "forward"))


@as_root
def test_the_status_of_a_device_without_a_token_shows_the_failed_dial(piko):
    closed = f"127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chown(folder, USER.pw_uid, USER.pw_gid)
        key = pathlib.Path(folder, "key")
        key.write_text(device_key())
        failure(piko.agent("http", f"http://{closed}", "*", "1", "--connect.token-file", key, user=USER))
        assert f"step=tcp remote_addr={closed}" in status(piko, "agent")


@pytest.mark.parametrize(("flags", "count"), [((), 1), (("--host-header", "rewrite"), 0)])
def test_a_redirect_to_the_address_of_the_service_is_logged_once(piko, front, flags, count):
    node = piko.server()
    own = "location / { return 302 http://127.0.0.1:$server_port/in; }"
    port = front("nginx", f"; {own} location /sso {{ return 302 http://sso.test/; }}")
    agent = piko.agent("http", node, "web", f"127.0.0.1:{port}", *flags)

    def hints(*paths):
        for path in paths:
            assert fetch(node.proxy, "web", path, headers=[("X-Forwarded-Host", "web.test")]).status == 302
        agent.wait_line(lambda line: line.get("request", {}).get("path") == paths[-1])
        return agent.log.count("--host-header rewrite")

    assert (hints("/sso"), hints("/a", "/b")) == (0, count)


@pytest.mark.parametrize("greeting", [b"", b"SSH-2.0-OpenSSH\r\n\r\n"], ids=["closes", "greets"])
def test_http_to_a_tcp_endpoint_names_the_forward(piko, greeting):
    nodes = piko.servers(2)
    with Service(lambda conn: (conn.read_some(), conn.send(greeting)), raw=True) as database:
        piko.agent("tcp", nodes[0], "db", database.addr)
        piko.agent("http", nodes[0], "web", database.addr)
        for node in nodes:
            eventually(lambda node=node: b"no available" not in fetch(node.proxy, "db").body)
            answer = fetch(node.proxy, "db")
            assert answer.status == 502 and "'piko forward'" in json.loads(answer.body)["hint"]
        assert b"piko forward" not in fetch(nodes[0].proxy, "web").body


def reports_service(piko, agent, step, addr):
    line = agent.wait_line(lambda line: line["msg"] == "service not reached")
    assert (line["step"], line["remote_addr"]) == (step, addr)
    assert f"step={step} remote_addr={addr}" in status(piko, "agent")


@as_root
def test_a_network_listener_shows_the_failed_dial_of_a_target(piko):
    node, closed = piko.server(*AUTH), f"127.0.0.1:{free_port()}"
    agent = piko.agent("network", node, "acme", closed, user=USER)
    forward = piko.forward(node, "acme", "--to", closed, *AS_ANN)
    with contextlib.suppress(ConnectionError), connect(forward.addr) as client:
        client.recv(1)
    reports_service(piko, agent, "tcp", closed)


@as_root
def test_a_udp_listener_shows_the_address_that_refuses_packets(piko):
    node, closed = piko.server(), f"127.0.0.1:{free_port()}"
    agent = piko.agent("udp", node, "game", closed, user=USER)
    port = free_port()
    piko.start(PikoProcess, "forward", ["forward", "udp", f"127.0.0.1:{port}", "game", "--connect.url", node.proxy_url])
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        eventually(lambda: client.sendto(b"x", ("127.0.0.1", port)) and "service not reached" in agent.log)
    reports_service(piko, agent, "udp", closed)


@as_root
@pytest.mark.slow
def test_the_status_shows_a_health_check_whose_dial_times_out(piko):
    addr = f"127.0.0.1:{free_port()}"
    # Linux drops further SYNs while the backlog is full.
    with socket.create_server(address(addr), backlog=0), connect(addr):
        piko.agent("tcp", piko.server(), "db", addr, "--health", "tcp", wait=False, user=USER)
        eventually(lambda: f"step=tcp remote_addr={addr}" in status(piko, "agent"), 20)


def test_sessions_that_cannot_resume_are_reported_once(piko, front, service):
    node = piko.server()
    listed = "".join(f"proxy_set_header {name} $http_{name.replace('-', '_')};" for name in WEBSOCKET_FIELDS)
    rest = f"; location / {{ proxy_pass_request_headers off; {listed} proxy_pass http://%s; }}"
    for_agents, for_clients = (f"http://127.0.0.1:{front('nginx', rest % to)}" for to in (node.upstream, node.proxy))
    filtered = piko.agent("tcp", for_agents, "cdn", service.addr), piko.forward(for_clients, "db")
    direct = piko.agent("tcp", node, "db", service.addr), piko.forward(node, "db")
    for _, forward in (filtered, direct) * 2:
        assert fetch(forward.addr, "any").status == 200
    for process in filtered:
        process.wait_line(lambda line: line["msg"] == "sessions cannot resume")
    piko.stop()
    assert [process.log.count("cannot resume") for process in filtered + direct] == [1, 1, 0, 0]


def test_a_dial_fails_if_a_proxy_hides_the_framing_that_the_node_has_confirmed(piko, front, service):
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    hidden = "".join(f"proxy_hide_header x-piko-{name};" for name in ("node", "resume", "session", "listener", "streams"))
    upgrade = "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;"
    rest = f"; location / {{ {upgrade} {hidden} proxy_pass http://%s; }}"
    for_agents, for_clients = (f"http://127.0.0.1:{front('nginx', rest % to)}" for to in (node.upstream, node.proxy))
    agent, forward = piko.agent("tcp", for_agents, "cdn", service.addr, wait=False), piko.forward(for_clients, "db")
    with connect(forward.addr) as client, pytest.raises(ConnectionResetError):
        client.recv(1)
    for process in (agent, forward):
        line = process.wait_line(lambda line: "removed the x-piko-* headers" in line.get("error", ""))
        assert "hint" not in line


def test_a_service_with_a_name_gets_a_notice_about_the_host_header(piko):
    node = piko.server()
    cases = ["wiki.test:80"], ["wiki.test:80", "--host-header", "rewrite"], ["localhost:1"], ["10.0.0.1:1"], ["unix:/no"]
    agents = [piko.agent("http", node, f"web{number}", *words) for number, words in enumerate(cases)]
    piko.stop()
    assert [agent.log.count("--host-header rewrite") for agent in agents] == [1, 0, 0, 0, 0]
    assert "Host: wiki.test" in agents[0].log


@pytest.mark.insecure
def test_a_host_that_the_ingress_has_replaced_is_shown(piko, front, remote, tmp_path):
    authority = Authority(tmp_path)
    node = piko.server("--domain", "piko.test", "--proxy.domains", "piko.test", "--acme.disable", "--state-dir", tmp_path)
    fields = "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; proxy_set_header Host pool.example;"
    rest = tls(authority.identity("DNS:piko.test"), node.proxy).replace("proxy_pass", fields + "proxy_pass")
    url = f"https://piko.test:{front('nginx', rest)}"
    for line in failures(piko, url, *remote, "--connect.tls.root-cas", authority.roots):
        assert line["received_host"] == "pool.example" and "Host header pool" in line["hint"] and "domain" not in line["hint"]


def test_an_expired_root_is_named_instead_of_the_certificate_of_the_server(piko, front, tmp_path):
    authority, expired = Authority(tmp_path, "root"), tmp_path / "expired.pem"
    openssl("x509", "-in", authority.roots, "-signkey", authority.key, "-days", "0", "-out", expired)
    time.sleep(1)
    url = f"https://localhost:{front('nginx', tls(authority.identity(), '127.0.0.1:1'))}"
    for line in failures(piko, url, "--connect.tls.root-cas", expired):
        assert (line["cert_subject"], line["cert_source"]) == ("CN=root", "local CA bundle") and "hint" not in line
        assert 0 < time.time() - datetime.datetime.fromisoformat(line["cert_expiry"]).timestamp() < 600


def test_an_expired_certificate_of_the_server_is_not_blamed_on_the_ca_bundle(piko, front, tmp_path):
    authority = Authority(tmp_path)
    identity = authority.identity()
    request, signer = tmp_path / "request.pem", ("-CA", authority.roots, "-CAkey", authority.key, "-copy_extensions", "copy")
    openssl("x509", "-x509toreq", "-in", identity.cert, "-key", identity.key, "-copy_extensions", "copy", "-out", request)
    openssl("x509", "-req", "-in", request, *signer, "-days", "0", "-out", identity.cert)
    time.sleep(1)
    url = f"https://localhost:{front('nginx', tls(identity, '127.0.0.1:1'))}"
    for line in failures(piko, url, "--connect.tls.root-cas", authority.roots):
        assert line["cert_subject"] == "CN=server" and "cert_expiry" in line and "cert_source" not in line


def test_plain_http_from_an_ingress_to_a_node_with_tls_names_that_hop(piko, front, tmp_path):
    identity = Authority(tmp_path).identity()
    node = piko.server(*identity.flags("upstream.tls"))
    port = front("nginx", f"; location / {{ proxy_pass http://{node.upstream}; }}")
    assert "from the ingress to the node" in failure(piko.agent("tcp", f"http://127.0.0.1:{port}", "db", "1"))["hint"]


@pytest.mark.namespaces
def test_a_rejected_connection_gets_no_advice_and_shows_that_no_proxy_was_used(piko):
    setup = 'ip link set lo up && ip addr add 192.0.2.1 dev lo && exec "$@"'
    isolated = ["unshare", "--net", "sh", "-c", setup, "sh"]
    line = failure(piko.agent("tcp", "https://192.0.2.1", "db", "1", prefix=isolated))
    assert (line["error"], line["proxy"], line.get("hint")) == ("connection refused", "none", None)


@pytest.mark.parametrize("version", ["send-proxy", "send-proxy-v2"])
def test_an_unexpected_proxy_header_is_named(piko, front, tmp_path, version):
    def agent(scheme, addr):
        port = front("haproxy", f"default_backend nodes\nbackend nodes\n server one {addr} {version}")
        return piko.agent("tcp", f"{scheme}://127.0.0.1:{port}", "db", "1")

    plain, secure = piko.server(), piko.server(*Authority(tmp_path).identity().flags("upstream.tls"))
    for addr in plain.proxy, plain.upstream:
        assert failure(agent("http", addr))["error"] == "status 400: unexpected PROXY protocol header"
    failure(agent("https", secure.upstream))
    secure.wait_line(lambda line: line.get("error") == "unexpected PROXY protocol header")
