# SPDX-License-Identifier: MIT
# Services behind TLS: how an agent verifies them and presents its certificate, how connections close, and listeners'
# files that change. A real node and agent with a service that uses Python's ssl.

import json
import pathlib
import signal
import ssl
import threading

import pytest

from harness.certificates import Authority
from harness.piko import listening
from harness.ports import free_port
from harness.process import Process
from harness.usage import eventually
from peer.client import Client, fetch
from support.tls import agent, piko, secure, trust  # noqa: F401
from support.tls_services import SecureService


@pytest.fixture
def hidden(authority):
    """A service behind TLS, for localhost."""
    with SecureService(authority.server_context(authority.identity())) as service:
        yield service
        assert not service.errors, service.errors


@pytest.fixture
def guarded(authority):
    """The same, but requires a client certificate of the authority."""
    context = authority.server_context(authority.identity())
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority.roots)
    with SecureService(context) as service:
        yield service
        assert not service.errors, service.errors


@pytest.fixture
def ours(authority):
    return authority.identity(usage="clientAuth", subject="client")


def listener(tmp_path, addr, **tls_keys):
    path = tmp_path / "agent.yaml"
    keys = "".join(f"      {key}: {value}\n" for key, value in tls_keys.items())
    path.write_text(f"listeners:\n  - endpoint_id: web\n    addr: {addr}\n" + (f"    tls:\n{keys}" if keys else ""))
    return path


def start_agent(piko, node, path):
    process = piko.start(
        type(node),
        "agent",
        piko.looped("agent", "start", "--config.path", path, "--connect.url", node.upstream_url, *piko.dialling),
    )
    piko.until(process, lambda: node.listeners("web") == 1)
    return process


def test_a_service_of_https_is_reached_by_tls(piko, authority, hidden, tmp_path):  # noqa: F811
    node = piko.server()
    start_agent(piko, node, listener(tmp_path, f"https://localhost:{hidden.port}/base", root_cas=authority.roots))
    for round in range(3):
        message = fetch(node.proxy, "web", "/x", "POST", body=b"y" * 100_000)
        assert message.body == b"hello"
        assert hidden.request().head.target == b"/base/x"
    assert hidden.count == 1   # the connection is reused


@pytest.mark.parametrize("host, name", [("localhost", "localhost"), ("127.0.0.1", None)])
def test_a_name_is_sent_and_an_address_is_not(piko, authority, hidden, tmp_path, host, name):  # noqa: F811
    """RFC 6066, section 3: an address is not a server name."""
    node = piko.server()
    start_agent(piko, node, listener(tmp_path, f"https://{host}:{hidden.port}", root_cas=authority.roots))
    assert fetch(node.proxy, "web").body == b"hello"
    assert hidden.names == [name]


@pytest.mark.parametrize("names", ["DNS:web.internal", "IP:127.0.0.1"])
def test_a_service_behind_an_address_is_asked_for_by_its_host_header(piko, authority, names):  # noqa: F811
    """As by a proxy that chooses by name. Its certificate may be for the name or for the address."""
    with SecureService(authority.server_context(authority.identity(names=names))) as service:
        node = piko.server()
        addr = f"https://127.0.0.1:{service.port}"
        piko.agent("http", node, "web", addr, "--host-header", "web.internal", "--tls.root-cas", authority.roots)
        assert fetch(node.proxy, "web").status == 200
        assert service.names == ["web.internal"] and service.request().head.get("Host") == b"web.internal"


@pytest.mark.parametrize("scheme", ["http://", ""])
def test_tls_settings_for_a_plain_service_are_ignored_with_a_warning(
    piko, authority, service, tmp_path, scheme
):  # noqa: F811
    node = piko.server()
    plain = start_agent(piko, node, listener(tmp_path, f"{scheme}{service.addr}", root_cas=authority.roots))
    assert fetch(node.proxy, "web").status == 200
    assert [line["key"] for line in plain.lines() if line["msg"] == "no effect without an https address"] == [
        "listeners[0].tls"
    ]


def test_tls_settings_for_a_plain_service_on_another_machine_are_refused(piko, authority, ours, tmp_path):  # noqa: F811
    def error(addr, *flags, **keys):
        done = piko.run("agent", "start", "--config.path", listener(tmp_path, addr, **keys), "--config.check", *flags)
        assert (done.child.returncode == 0) == ("piko:" not in done.log), done.log
        return done.log if done.child.returncode else ""

    roots = {"root_cas": authority.roots}
    for addr, keys in (("192.0.2.1:8443", roots), ("http://192.0.2.1:8443", {"cert": ours.cert, "key": ours.key})):
        assert "listeners[0].tls: requests would travel to http://192.0.2.1:8443 unencrypted" in error(addr, **keys)
        assert not error(addr, "--insecure", **keys) and not error(addr)
    assert not any(error(addr, **roots) for addr in ("https://192.0.2.1:8443", "localhost:8443", "unix:/run/web.sock"))


def test_the_first_request_says_that_the_service_speaks_tls(piko, hidden):  # noqa: F811
    node = piko.server()
    process = piko.agent("http", node, "web", hidden.addr)
    for method in ("POST", "GET"):
        answer = fetch(node.proxy, "web", method=method)
        cause = "the service speaks TLS: use https:// in its address at the agent"
        assert (answer.status, json.loads(answer.body)["cause"]) == (502, cause)
    hints = [line["hint"] for line in process.lines() if line["msg"] == "service speaks TLS"]
    assert hints == [f"use https://{hidden.addr}"]


def test_an_agent_names_the_flags_for_a_certificate_that_it_does_not_trust(piko, hidden):  # noqa: F811
    node = piko.server()
    process = piko.agent("http", node, "web", f"https://localhost:{hidden.port}")
    assert fetch(node.proxy, "web").status == 502
    line = process.wait_line(lambda line: line["msg"] == "service not reached")
    assert "--tls.root-cas" in line["hint"] and "insecure" not in line["hint"]
    assert (line["step"], line["cert_subject"]) == ("tls", "CN=server")


NO_HTTPS = "no effect without an https address"


def warned(process, message, field):
    """Returns this field of the log lines with this message."""
    return [line[field] for line in process.lines() if line["msg"] == message and line["level"] == "warn"]


@pytest.mark.slow
def test_tls_settings_for_a_plain_server_are_ignored_with_a_warning(piko, authority, service):  # noqa: F811
    """For an agent, a forward, a benchmark and an admin query; with https there is no warning."""
    node = piko.server()
    plain = piko.agent("http", node, "web", service.addr, *trust(authority))
    assert fetch(node.proxy, "web").status == 200
    assert warned(plain, NO_HTTPS, "key") == ["connect.tls"]
    forward = piko.forward(node, "web", "--connect.tls.insecure-skip-verify")
    forward.wait_line(lambda line: line["msg"] == NO_HTTPS and line["key"] == "connect.tls" and line["level"] == "warn")
    few = ["--requests", "1", "--clients", "1", "--endpoints", "1", "--upstreams", "1"]
    to = ["--connect.proxy-url", node.proxy_url, "--connect.upstream-url", node.upstream_url]
    assert NO_HTTPS in piko.run("bench", "http", *few, *to, *trust(authority)).log
    assert NO_HTTPS not in piko.run("bench", "http", *few, *to).log
    assert (
        NO_HTTPS
        in piko.run(
            "server",
            "status",
            "cluster",
            "nodes",
            "--server.url",
            node.admin_url,
            "--server.tls.root-cas",
            authority.roots,
        ).log
    )
    safe = secure(piko, authority, ["upstream"])
    assert not warned(agent(piko, authority, safe, service, ports=["upstream"]), NO_HTTPS, "key")


def test_keys_without_effect_are_named_where_they_are_given(piko, authority, service, tmp_path):  # noqa: F811
    node = piko.server(
        "--upstream.advertise-addr",
        "h:1",
        "--upstream.tls.client.insecure-skip-verify",
        "--upstream.tls.client.root-cas",
        authority.roots,
    )
    assert warned(node, "keys without effect", "keys") == [
        "upstream.tls.client.root_cas, upstream.tls.client.insecure_skip_verify"
    ]
    silent = piko.agent("http", node, "web", service.addr, "--http-client.disable-compression=false")
    told = piko.agent("http", node, "told", service.addr, "--http-client.disable-compression")
    assert warned(told, "keys without effect", "keys") == ["listeners[0].http_client.disable_compression"]
    assert not warned(silent, "keys without effect", "keys")
    file = tmp_path / "agent.yaml"
    file.write_text(
        "listeners:\n"
        + f"  - {{endpoint_id: many, addr: '{service.addr}', http_client: {{disable_compression: true}}}}\n" * 10
    )
    many = piko.start(
        type(node),
        "agent",
        ["agent", "start", "--config.path", file, "--connect.url", node.upstream_url, *piko.dialling],
    )
    piko.until(many, lambda: node.listeners("many") == 10)
    assert warned(many, "keys without effect", "keys")[0].endswith(
        "listeners[7].http_client.disable_compression, 2 more"
    )


def test_a_service_that_is_not_trusted_is_not_reached(piko, hidden, tmp_path):  # noqa: F811
    node = piko.server()
    careful = start_agent(piko, node, listener(tmp_path, f"https://localhost:{hidden.port}"))
    assert fetch(node.proxy, "web").status == 502
    careful.wait_line(lambda line: line["msg"] == "service not reached" and "the peer's certificate" in line["error"])
    assert hidden.requests.empty()


@pytest.mark.parametrize("end", ["notified", "cut"])
def test_a_missing_close_notify_does_not_affect_complete_responses(
    piko, authority, hidden, tmp_path, end
):  # noqa: F811
    """The next request uses a new connection; a body that ends by closing needs a close_notify."""
    node = piko.server()
    start_agent(piko, node, listener(tmp_path, f"https://localhost:{hidden.port}", root_cas=authority.roots))
    arrived = threading.Event()

    def handler(conn, head):
        if head.target == b"/whole":
            conn.reply(200, b"whole" * 2000)
        else:
            conn.send(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nuntil the end")
            arrived.wait(20)  # a reset may overtake what was sent before it
        conn.sock.cut() if end == "cut" else conn.sock.shutdown(1)
        conn.open = False

    hidden.fresh(handler)
    for _ in range(5):
        assert fetch(node.proxy, "web", "/whole").body == b"whole" * 2000
    with Client(node.proxy) as client:
        client.request("web", "/open")
        assert client.head().status == 200
        assert client.wire.read_exact(18) == b"d\r\nuntil the end\r\n"
        arrived.set()
        assert client.wire.read_to_end() == (b"0\r\n\r\n" if end == "notified" else b"")
        assert client.wire.how == ("end" if end == "notified" else "reset")


# The agent's certificate


def test_a_service_that_requires_a_certificate_gets_the_listeners(
    piko, authority, guarded, ours, tmp_path
):  # noqa: F811
    node = piko.server()
    start_agent(
        piko,
        node,
        listener(tmp_path, f"https://localhost:{guarded.port}", root_cas=authority.roots, cert=ours.cert, key=ours.key),
    )
    assert fetch(node.proxy, "web").body == b"hello"
    assert guarded.serials == [ours.serial.lstrip("0")]


def test_a_service_that_wants_a_certificate_does_not_answer_without(piko, authority, guarded, tmp_path):  # noqa: F811
    node = piko.server()
    process = start_agent(piko, node, listener(tmp_path, f"https://localhost:{guarded.port}", root_cas=authority.roots))

    def said():
        return any(
            line["msg"] == "service not reached" and "certificate required" in line["error"] for line in process.lines()
        )

    # TLS 1.3 refuses after the handshake: a reset may overtake the alert.
    eventually(lambda: fetch(node.proxy, "web").status == 502 and said())
    eventually(lambda: any("peer did not return a certificate" in error for error in guarded.refused))
    assert guarded.requests.empty()


@pytest.mark.parametrize("careless", [True, False], ids=["unchecked", "checked"])
def test_an_untrusted_service_is_reached_if_verification_is_disabled(piko, tmp_path, careless):  # noqa: F811
    """Its certificate is from an unknown authority and for another name."""
    stranger = Authority(tmp_path, "stranger")
    keys = {"insecure_skip_verify": "true"} if careless else {}
    with SecureService(stranger.server_context(stranger.identity(names="DNS:elsewhere.example.com"))) as service:
        node = piko.server()
        process = start_agent(piko, node, listener(tmp_path, f"https://localhost:{service.port}", **keys))
        assert fetch(node.proxy, "web").status == (200 if careless else 502)
    said = [line for line in process.lines() if line["msg"] == "certificates of peers are not verified"]
    assert [(line["level"], line["key"]) for line in said] == (
        [("warn", "listeners[0].tls.insecure_skip_verify")] if careless else []
    )


@pytest.mark.parametrize("version", ["1.0", "1.2"])
def test_a_device_with_old_tls_is_reached_if_verification_is_disabled(piko, tmp_path, version):  # noqa: F811
    """Old devices do not know secure renegotiation (RFC 5746), and some of them no TLS newer than 1.0."""
    identity, port = Authority(tmp_path, "device").identity(), free_port()
    device = Process(
        [
            "gnutls-serv", "--http", "--port", str(port), "--x509certfile", identity.cert, "--x509keyfile", identity.key,
            "--priority", f"LEGACY:%DISABLE_SAFE_RENEGOTIATION:-VERS-ALL:+VERS-TLS{version}",
        ],
        tmp_path,
        "device",
    )
    try:
        eventually(lambda: listening(f"127.0.0.1:{port}"))
        node = piko.server()
        start_agent(piko, node, listener(tmp_path, f"https://localhost:{port}", insecure_skip_verify="true"))
        assert f"TLS{version}".encode() in fetch(node.proxy, "web").body
    finally:
        device.kill()


def test_a_reload_that_disables_verification_logs_a_warning(piko, tmp_path):
    stranger = Authority(tmp_path, "stranger")
    with SecureService(stranger.server_context(stranger.identity(names="DNS:elsewhere.example.com"))) as service:
        node = piko.server()
        file = listener(tmp_path, f"https://localhost:{service.port}")
        process = start_agent(piko, node, file)
        listener(tmp_path, f"https://localhost:{service.port}", insecure_skip_verify="true")
        for count in (1, 2):  # each time that the settings are applied
            process.signal(signal.SIGHUP)
            eventually(
                lambda count=count: [
                    line["key"] for line in process.lines() if line["msg"] == "certificates of peers are not verified"
                ]
                == ["listeners[0].tls.insecure_skip_verify"] * count
            )
        eventually(lambda: fetch(node.proxy, "web").status == 200)


# Files that change


def read_again(process, count):
    eventually(
        lambda: [line["key"] for line in process.lines() if line["msg"] == "certificates read again"]
        == ["listeners[0].tls"] * count
    )


def test_a_listeners_new_certificate_is_shown_to_the_next_connections(
    piko, authority, guarded, ours, tmp_path
):  # noqa: F811
    node = piko.server()
    process = start_agent(
        piko,
        node,
        listener(tmp_path, f"https://localhost:{guarded.port}", root_cas=authority.roots, cert=ours.cert, key=ours.key),
    )
    assert fetch(node.proxy, "web").body == b"hello"
    serials = [ours.serial.lstrip("0")]
    ours.replace(authority.identity(usage="clientAuth", subject="client"))
    serials.append(ours.serial.lstrip("0"))
    read_again(process, 1)
    assert (
        fetch(node.proxy, "web").body == b"hello" and guarded.serials == serials[:1]
    )  # the existing connection continues
    guarded.drop()
    eventually(lambda: fetch(node.proxy, "web").body == b"hello")
    assert guarded.serials == serials


def test_a_listeners_new_roots_hold_for_the_next_connections(piko, authority, hidden, tmp_path):  # noqa: F811
    roots, good = tmp_path / "roots.pem", pathlib.Path(authority.roots).read_text()
    roots.write_text(good)
    node = piko.server()
    process = start_agent(piko, node, listener(tmp_path, f"https://localhost:{hidden.port}", root_cas=roots))
    assert fetch(node.proxy, "web").body == b"hello"
    for count, text, status in (1, pathlib.Path(Authority(tmp_path, "stranger").roots).read_text(), 502), (
        2,
        good,
        200,
    ):
        roots.write_text(text)
        read_again(process, count)
        hidden.drop()
        eventually(lambda: fetch(node.proxy, "web").status == status)
    assert fetch(node.proxy, "web").body == b"hello"
