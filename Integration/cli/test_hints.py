# SPDX-License-Identifier: MIT
# What agents, forwards and admin commands report after a first mistake, or when something else answers for the server.

import contextlib
import json
import signal

import pytest
from harness.customer import AS_ANN, AUTH
from harness.dns import dns
from harness.fleet import OLD, WRONG, Server, device_key, signed_with
from harness.piko import Piko
from harness.process import PikoProcess
from harness.proxies import Squid
from harness.real import Nginx
from harness.tenants import Backend, scoped
from harness.tokens import token
from harness.usage import eventually
from peer.service import Service, reply, script
from peer.wire import Wire, connect

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the proxies of the tests read plain HTTP"),
]


def hint(process: PikoProcess) -> str:
    return process.wait_line(lambda line: "error" in line and "url" in line).get("hint", "")


def hints(piko: Piko, url: str, *flags: str) -> set[str]:
    """Those of an agent and of a forward."""
    return {hint(piko.agent("tcp", url, "db", "1", *flags)), hint(piko.forward(url, "db", *flags))}


def without_upgrade(addr: str) -> Service:
    def relay(client: Wire) -> None:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            head += client.read_exact(1)
        with Wire(connect(addr)) as node:
            node.send(head.replace(b"Connection: Upgrade\r\nUpgrade: websocket", b"Connection: close"))
            while data := node.read_some():
                client.send(data)

    return Service(relay, raw=True)


def test_a_forward_blames_no_firewall_for_a_node_that_has_stopped_responding(piko, clock):
    node = piko.server()
    with Service(lambda conn: conn.send(b"hello"), raw=True) as database:
        piko.agent("tcp", node, "db", database.addr)
        forward = piko.forward(node, "db", "--connect.timeout", "2s", env=clock.env)
        with clock.without_timeouts(), Wire(connect(forward.addr)) as client:
            assert client.read_to_end() == b"hello"
        node.wait_line(lambda line: line["msg"] == "connection")

        node.signal(signal.SIGSTOP)
        try:
            with connect(forward.addr):
                assert "the server has stopped responding" in hint(forward)
        finally:
            node.signal(signal.SIGCONT)


def test_a_removed_upgrade_header_is_named(piko, service):
    node = piko.server()
    piko.agent("tcp", node, "db", service.addr)
    with without_upgrade(node.upstream) as for_agents, without_upgrade(node.proxy) as for_clients:
        agent = piko.agent("tcp", f"http://{for_agents.addr}", "other", service.addr)
        forward = piko.forward(f"http://{for_clients.addr}", "db")
        with connect(forward.addr):
            for process in (agent, forward):
                assert "removed the Upgrade header: allow WebSockets" in hint(process)


@pytest.mark.insecure
def test_a_removed_upgrade_header_is_named_where_agents_use_the_port_of_clients(piko, tmp_path):
    node = piko.server("--domain", "piko.localhost", "--acme.disable", "--state-dir", tmp_path)
    with without_upgrade(node.proxy) as ingress:
        held = piko.run("token", "--state-dir", tmp_path, "--endpoint", "db").out.strip()
        agent = piko.agent("tcp", f"http://piko.localhost:{ingress.port}", "db", "1", "--connect.token", held)
        assert "removed the Upgrade header" in hint(agent)


PAGE = b"<html><head><TITLE>\n Access\x1b denied </TITLE>" + b" " * 9000
CHUNKED = b'Transfer-Encoding: chunked\r\n\r\n9\r\n{"error":\r\n10\r\n"expired token"}\r\n0\r\n\r\n'
RESPONSES = {
    "redirect": (
        b"302 Found\r\nLocation: https://sso.corp/in?key=1\r\nContent-Length: 0\r\n\r\n",
        "received a redirect to https://sso.corp/in?[redacted]",
    ),
    "block page": (
        b"403 No\r\nServer: Filter/6\r\nContent-Type: text/html\r\n\r\n" + PAGE,
        'received "Access? denied" from Filter/6',
    ),
    "ingress": (
        b"502 No\r\nVia: 1.1 edge\r\nContent-Length: 11\r\n\r\nBad Gateway",
        'received "Bad Gateway" via 1.1 edge',
    ),
    "echo": (b"401 No\r\nContent-Length: 12\r\n\r\nbad eyJa.b.c", 'received "bad [redacted]"'),
    "nothing": (b"404 No\r\nContent-Length: 0\r\n\r\n", ""),
    "chunks": (b"401 No\r\nServer: edge\r\n" + CHUNKED, "get a new token, for example with 'piko token'"),
}


@pytest.mark.parametrize(("response", "expected"), RESPONSES.values(), ids=RESPONSES)
def test_a_response_of_another_program_is_shown_without_advice(piko, response, expected):
    with Service(script(b"HTTP/1.1 " + response)) as other:
        assert hints(piko, f"http://{other.addr}") == {expected}


def test_a_token_that_did_not_arrive_is_not_asked_for_again(piko):
    with Service(script(b'HTTP/1.1 401 No\r\nContent-Length: 33\r\n\r\n{"error":"missing authorization"}')) as ingress:
        (text,) = hints(piko, f"http://{ingress.addr}", "--connect.token", token())
    assert "removes the Authorization header" in text


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_wrong_port_of_a_remote_server_leads_to_tls_first(piko, tmp_path, request, scheme):
    squid = Squid(tmp_path, open=True)
    request.addfinalizer(squid.kill)
    url = f"{scheme}://piko.test:{piko.server().proxy.rpartition(':')[2]}"
    agent = piko.agent("tcp", url, "db", "1", "--connect.proxy-url", squid.url)
    assert hint(agent).startswith("if the server has a domain, use https://DOMAIN")


@pytest.mark.parametrize(
    ("content", "cause"), [("", "is empty"), ("Bearer a.b.c\n", '"Bearer"'), ("a.b\r\n.c\r\n", "more than one line")]
)
def test_the_fault_of_a_token_file_is_named(run, file, content, cause):
    file(content, "db.token")
    assert run("agent", "tcp", "db", "1", "--connect.token-file", "db.token").error.endswith(cause)


def test_the_404_of_nginx_is_attributed_to_it(piko, run, tmp_path, request):
    nginx = Nginx(tmp_path)
    request.addfinalizer(nginx.kill)
    url = f"http://{nginx.addr}"
    device = tmp_path / "device.token"
    device.write_text(device_key())
    for text in (
        *hints(piko, url),
        hint(piko.agent("http", url, "*", "1", "--connect.token-file", device)),
        run("forward", "list", "--connect.url", url).error,
        run("server", "tenant", "list", "--server.url", url).error,
    ):
        assert 'received "404 Not Found" from nginx' in text and "must point" not in text


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        ("407 No\r\nProxy-Authenticate: Negotiate\r\nproxy-authenticate: NTLM", "only NTLM or Negotiate"),
        ("407 No\r\nProxy-Authenticate: NTLM", "local relay (try cntlm or px)"),
        ('407 No\r\nProxy-Authenticate: NTLM, Basic realm="corp"', "USER:PASSWORD"),
        ("403 No\r\nServer: Filter/6", "from Filter/6; ask the operator of the proxy"),
        ("307 No\r\nLocation: http://portal.corp/", "a redirect to http://portal.corp/"),
        ("503 No\r\nX-Squid-Error: ERR_DNS_FAIL 0", "piko.test does not resolve at the proxy"),
    ],
)
def test_the_refusal_of_a_proxy_is_explained(piko, response, expected):
    with Service(script(f"HTTP/1.1 {response}\r\n\r\n".encode())) as proxy:
        (text,) = hints(piko, "http://piko.test", "--connect.proxy-url", f"http://{proxy.addr}")
    assert expected in text


def test_an_unknown_certificate_of_the_proxy_is_named_and_the_advice_works(piko, tmp_path, request):
    squid, node = Squid(tmp_path), piko.server()
    request.addfinalizer(squid.kill)
    flags = "--connect.proxy-url", squid.secure_login
    (text,) = hints(piko, node.upstream_url, *flags)
    assert "the proxy's certificate is from an unknown CA" in text and "SSL_CERT_FILE" in text
    piko.agent("tcp", node, "db", "1", *flags, env={"SSL_CERT_FILE": str(squid.cert)})


@pytest.mark.namespaces
def test_a_target_that_does_not_resolve_is_named(piko, tmp_path):
    nodes = piko.servers(2, AUTH)
    with dns(tmp_path) as resolver:
        piko.agent("network", nodes[0], "acme", "db.corp:5432", prefix=resolver)
        for node in nodes:
            forward = piko.forward(node, "acme", "--to", "db.corp:5432", *AS_ANN)

            def is_named(forward=forward):
                with contextlib.suppress(ConnectionError), connect(forward.addr) as client:
                    client.recv(1)
                return "does not resolve at the agent" in forward.log

            eventually(is_named)


def test_a_mistake_in_the_token_is_named(piko, run):
    node = Server(piko, "one", proxy=signed_with(OLD)).node
    held = Backend(node).add("acme")
    for given, expected in {
        held: "the token of the tenant acme permits acme, acme-*",
        token({"piko": {"endpoints": ["web", "dev-*"]}}, OLD): "the token permits web, dev-*",
        "acme.token": "the token is a file name: use --connect.token-file",
        f'"{held}"': "in quotes",
        f'{{"token":"{held}"}}': "a JSON object",
        f"TOKEN={held}": "not a JSON Web Token",
        held[:-1]: "cut off",
        held[:60]: "cut off",
        scoped("read"): "for another port",
        token({"iss": "corp"}, WRONG): "signature or claims (alg HS256, iss corp)",
    }.items():
        flags = "--connect.token", given
        for process in (piko.agent("tcp", node.upstream_url, "db", "1", *flags), piko.forward(node, "db", *flags)):
            assert expected in hint(process) and given not in process.log
    assert "in quotes" in run("server", "status", "--server.url", node.admin_url, "--server.token", f"'{held}'").error


def test_a_token_for_another_port_is_named(piko, run):
    server = Server(piko, "one", proxy=signed_with(WRONG))
    node, words = server.node, ("token", "--config.path", server.file, "--endpoint", "db", "--port")
    of_agent, of_client = (run(*words, port).out.strip() for port in ("upstream", "proxy"))
    agent = piko.agent("tcp", node.upstream_url, "db", "1", "--connect.token", of_client)
    assert hint(agent).endswith("it is for clients; get one with 'piko token agent'")
    assert "it is for agents" in hint(piko.forward(node, "db", "--connect.token", of_agent))
    assert "piko token admin" in run("server", "status", "--server.url", node.admin_url, "--server.token", of_agent).err


def test_a_random_name_is_one_that_the_token_permits(piko, run, service, tmp_path):
    server = Server(piko, "one")
    words = "agent", "http", service.addr, "--connect.url", server.node.upstream_url, "--connect.token"
    for prefix, held in {
        "acme-": Backend(server.node).add("acme"),
        "dev-": token({"piko": {"endpoints": ["web", "dev-*"]}}, OLD),
    }.items():
        piko.start(PikoProcess, "agent", [*words, held], env={"XDG_STATE_HOME": str(tmp_path)})
        names = eventually(lambda p=prefix: [n for n in server.page("/status/upstream/endpoints") if n.startswith(p)])
        assert server.serves(names[0])
    exact = token({"piko": {"endpoints": ["web", "api"]}}, OLD)
    assert run(*words, exact).error == "missing argument: ENDPOINT; the token permits web, api"


@pytest.mark.parametrize("local", ["5432", "127.0.0.1:5432"])
def test_the_syntax_of_ssh_leads_to_the_flag(run, local):
    assert run("forward", f"{local}:db.corp:5432", "acme").error.endswith(f"forward {local} acme --to db.corp:5432")


@pytest.mark.parametrize(
    ("words", "status", "error"),
    [
        ("tenant list", 404, "not found"),
        ("status problems", 404, "not found"),
        ("routes", 404, "not found"),
        ("revoke ann", 405, "method not allowed"),
        ("tenant add acme --display-name Acme", 400, 'body: expected the fields limits and expiry, got "display_name"'),
    ],
)
def test_an_older_server_is_not_taken_for_a_wrong_url(run, words, status, error):
    def older(conn, head):
        is_known = head.target.startswith(b"/status/cluster/nodes/local")
        (reply(200, b'{"id":"a"}') if is_known else reply(status, json.dumps({"error": error}).encode()))(conn, head)

    with Service(older) as server:
        message = run("server", *words.split(), "--server.url", f"http://{server.addr}").error
    assert message.endswith("the server is older than this command: upgrade it")


def test_another_port_is_not_taken_for_an_older_server(piko, run):
    node = piko.server()
    for url in (node.proxy_url, node.upstream_url):
        assert run("server", "tenant", "list", "--server.url", url).error.endswith("admin port, by default 8002")


@pytest.mark.parametrize(
    "words",
    ["db psql -U x", "5432 db psql --username x", "db --log.level warn mysql -uroot", "db1 psql", "db psql orders"],
)
def test_a_command_without_dashes_leads_to_them(run, words):
    assert run("forward", *words.split()).error.endswith("piko forward ENDPOINT -- COMMAND")


def test_a_unix_socket_is_not_taken_for_a_command(run):
    assert "COMMAND" not in run("forward", "unix:/tmp/db", "db", "--frob").error
