# SPDX-License-Identifier: MIT
# `connect.headers`: agents and forwards behind an nginx that requires Basic authentication and a service token.

import base64
import contextlib
import signal

import pytest
from harness.customer import Customer, echoes, mirror, session
from harness.fleet import OLD, Server, device_key, signed_with
from harness.needs import require
from harness.people import Office, Person
from harness.piko import listening
from harness.ports import free_port
from harness.process import Process
from harness.tokens import bearer, token
from harness.usage import eventually
from peer.client import fetch
from peer.link import Link
from peer.service import Service

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.plain("the ingress has no certificates"),
    pytest.mark.tokenless("the tests make their own tokens"),
]
LOGIN = base64.b64encode(b"ann:sesame").decode()
HEADERS = [f"Authorization: Basic {LOGIN}", "X-Service-Token: open, sesame"]
FLAGS = [f"--connect.headers={line}" for line in HEADERS]
HELD = token({"sub": "ann"}, OLD)
NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log access.log;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server {{
        listen {addr}; auth_basic ingress; auth_basic_user_file users;
        if ($http_x_service_token != "open, sesame") {{ return 401; }}
        proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;
        location / {{ proxy_pass http://{node.proxy}; }}
        location /piko/v1/ {{ proxy_pass http://{node.upstream}; }}
    }}
}}
"""


@pytest.fixture
def server(piko):
    return Server(piko, "one", proxy=signed_with(OLD))


@pytest.fixture
def ingress(server, tmp_path):
    """A link to nginx."""
    require("nginx")
    addr = f"127.0.0.1:{free_port()}"
    (tmp_path / "users").write_text("ann:{PLAIN}sesame\n")
    (tmp_path / "nginx.conf").write_text(NGINX.format(addr=addr, node=server.node))
    nginx = Process(["nginx", "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"], tmp_path, "nginx")
    try:
        eventually(lambda: listening(addr))
        with Link(addr) as link:
            yield link
    finally:
        nginx.end(signal.SIGKILL)


@pytest.mark.parametrize("share", [False, True])
def test_every_dial_passes_the_ingress_and_no_service_or_log_gets_the_values(piko, server, ingress, service, share):
    url = f"http://{ingress.addr}"
    with Service(mirror, raw=True) as database:
        listeners = [{"endpoint_id": "web", "addr": service.addr},
                     {"endpoint_id": "db", "addr": database.addr, "protocol": "tcp"}]
        connect = {"token": HELD, "headers": HEADERS, "share": share}
        Customer(piko, url, listeners, connect=connect, log={"level": "debug"}).start()
        eventually(lambda: server.serves("web") and server.serves("db"))
        assert fetch(server.node.proxy, "web", headers=[bearer(HELD)]).status == 200
        received = service.request()
        assert (received.get("authorization"), received.get("x-service-token")) == (None, None)

        assert "db" in piko.run("forward", "list", "--connect.url", url, "--connect.token", HELD, *FLAGS).out
        with session(piko.forward(url, "db", "--connect.token", HELD, "--log.level=debug", *FLAGS).addr) as wire:
            ingress.drop()
            assert echoes(wire)

    assert '" 401 ' not in (piko.directory / "access.log").read_text()
    assert [process.name for process in piko.processes if "sesame" in process.log or LOGIN in process.log] == []


def test_a_refused_agent_connects_after_a_reload(piko, server, ingress, service):
    listeners = [{"endpoint_id": "web", "addr": service.addr}]
    customer = Customer(piko, f"http://{ingress.addr}", listeners, connect={"token": HELD}).start()
    customer.agent.wait_line(lambda line: line.get("error") == "status 401")
    customer.settings["connect"]["headers"] = HEADERS
    customer.reload(listeners)
    eventually(lambda: server.serves("web"), 60)


def test_a_device_enrols_through_the_ingress(piko, server, ingress, service, tmp_path):
    (tmp_path / "key").write_text(device_key())
    piko.agent("http", f"http://{ingress.addr}", "device-*", service.addr, "--connect.token-file", tmp_path / "key", *FLAGS)
    eventually(lambda: server.page("/status/upstream/endpoints"))


def test_a_login_works_beside_an_authorization_header(piko):
    with contextlib.closing(Office(piko, 'access: [{endpoints: ["*"], allow: ["*@example.com"]}]')) as office:
        ann = Person(office, "ann")
        ann.log_in(None, *FLAGS)
        with Service(mirror, raw=True) as database:
            piko.agent("tcp", office.node, "db", database.addr)
            session(piko.forward(office.url, "db", *FLAGS, env=ann.env).addr).close()
        assert "You are ann@example.com" in piko.run("forward", "list", *FLAGS, env=ann.env).out


def test_reserved_and_malformed_headers_are_refused_without_their_values(piko):
    names = "Host origin X-Forwarded-For X_Piko_Endpoint Upgrade Connection Sec-WebSocket-Key Content-Length"
    errors = {f"{name}: sesame": f"reserved header {name}" for name in names.split()}
    errors |= {"Basic sesame": "without a header name", "X-Key:": "without a value", "X-Key: sesame\x1b": "control"}
    for line, error in errors.items():
        ended = piko.run("forward", "0", "db", "--config.check", "--connect.headers", line)
        assert ended.child.returncode == 1 and error in ended.log and "sesame" not in ended.log
