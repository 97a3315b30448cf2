# SPDX-License-Identifier: MIT
# docs/development/protocol.md is correct: its example agent serves requests, and it names every header of the program.

import re
import subprocess
import sys

import pytest

from harness.piko import ROOT
from harness.usage import eventually
from peer.client import fetch

PAGE = (ROOT / "docs/development/protocol.md").read_text()


@pytest.mark.plain("the example has no TLS")
@pytest.mark.tokenless("the example has no token")
def test_the_example_agent_serves_requests(piko):
    node = piko.server()
    code = re.search(r"```python\n(.*?)```", PAGE, re.DOTALL)[1]
    port = node.upstream.rsplit(":", 1)[1]
    agent = subprocess.Popen([sys.executable, "-c", code.replace("8001", port)], stdout=subprocess.DEVNULL)
    try:
        eventually(lambda: node.listeners("hello"), what="a tunnel of the example")
        assert [fetch(node.proxy, "hello").body for _ in range(3)] == [b"hello\n"] * 3
    finally:
        agent.kill()
        agent.wait()


def test_the_page_names_every_header():
    sources = "".join(path.read_text() for path in ROOT.glob("Sources/*/**/*.swift"))
    headers = set(re.findall(r"x-piko-[a-z-]+[a-z]", sources))
    assert headers - set(re.findall(r"x-piko-[a-z-]+[a-z]", PAGE)) == set()
