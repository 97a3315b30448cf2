# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_http2.py that other tests use, too.

import subprocess

import pytest


def curl(node, target, *flags, endpoint="web"):
    """Sends a request with HTTP/2 and returns the body and the status."""
    url = f"{node.scheme}://{node.proxy}{target}"
    http2 = [] if node.scheme == "https" else ["--http2-prior-knowledge"]
    out = subprocess.run(
        ["curl", "-sS", "--max-time", "30", *http2, *node.curl, "-H", f"x-piko-endpoint: {endpoint}",
         "-w", "\n%{http_code} %{http_version}", *flags, url],
        check=True, capture_output=True,
    ).stdout
    body, _, status = out.rpartition(b"\n")
    return body, status.decode()


@pytest.fixture
def node(piko):
    node = piko.server()
    node.curl = piko.curl
    return node
