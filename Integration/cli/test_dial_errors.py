# SPDX-License-Identifier: MIT
# What a user reads when a dial or a start fails: the manual has its text, and a terminal does not stay silent.

import contextlib
import re
import socket

import pytest
from harness.blackhole import drop_packets
from harness.piko import ROOT, binary
from harness.ports import free_port
from harness.process import PikoProcess
from harness.terminal import ForegroundJob
from harness.tokens import token
from peer.service import Service
from support.tls_services import SecureService

pytestmark = [pytest.mark.plain("the commands have no TLS"), pytest.mark.tokenless("the tests have tokens of their own")]


def test_the_manual_has_the_words_of_libuv_and_openssl(piko, authority):
    page = (ROOT / "docs/reference/errors.md").read_text()
    listed = re.findall(r"^\| `(.+?)` \|", page[page.index("## Errors of dials") : page.index("## Admin API")], re.MULTILINE)
    patterns = [re.sub(r"\b(ADDRESS|KEY|PATH)\b", ".+", re.escape(text)) for text in listed]

    def check(words, log):
        assert any(words in text and re.search(pattern, log) for text, pattern in zip(listed, patterns, strict=True)), log

    def dial(words, url, *flags):
        agent = piko.start(PikoProcess, "agent", ["agent", "tcp", "db", "1", "--connect.url", url, *flags])
        agent.wait_line(lambda line: words in line.get("error", ""))
        check(words, agent.log)
        agent.stop()

    dial("connection refused", f"http://127.0.0.1:{free_port()}")
    with SecureService(authority.server_context(authority.identity(names="DNS:other.test"))) as other:
        trust = "--connect.tls.root-cas", authority.roots
        dial("hostname mismatch", f"https://localhost:{other.port}", *trust)
        dial("IP address mismatch", f"https://127.0.0.1:{other.port}", *trust)
    with SecureService(authority.server_context(authority.identity())) as untrusted:
        dial("unable to get local issuer", f"https://localhost:{untrusted.port}")
    with Service() as taken:
        check("address already in use", piko.run("forward", "tcp", taken.addr, "db").log)


def test_a_terminal_shows_what_a_command_waits_for(piko, tmp_path):
    (tmp_path / "token").write_text(token({"sub": "ann"}))
    with socket.create_server(("127.0.0.1", free_port())) as firewalled, contextlib.ExitStack() as stack:
        drop_packets(firewalled)
        server = f"127.0.0.1:{firewalled.getsockname()[1]}"
        url, node = f"http://{server}", piko.server()

        def start(*words):
            return stack.enter_context(contextlib.closing(ForegroundJob([binary(), *words])))

        reached = start("forward", "tcp", free_port(), "db", "--connect.url", node.proxy_url)
        reached.shows("no available upstreams")
        script = piko.forward(url, "db", "--log.format", "text")
        jobs = [
            start("login", url), start("login", url, "--connect.token-file", tmp_path / "token"),
            start("forward", "list", "--connect.url", url), start("forward", "-", "db", "--connect.url", url),
            start("forward", "db", "--connect.url", url, "--", "true"),
            start("forward", "tcp", free_port(), "db", "--connect.url", url),
        ]
        for job in jobs:
            job.shows(f"waiting for a response from {server}")
        assert b"waiting" not in reached.output and "waiting" not in script.log
        script.checked = True
        script.kill()
