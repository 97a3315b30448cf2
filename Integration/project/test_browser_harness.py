# SPDX-License-Identifier: MIT
# The browser of a test is not disturbed by the containers of other tests.

import pathlib
import subprocess
import sys

import pytest

# Chromium opens six connections, so the other requests are still queued when the address appears.
SCRIPT = """
import http.server, pathlib, subprocess, sys, threading, time, types
from harness.browser import Browsers

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.5)
        if self.path == "/0":
            subprocess.run("ip address add 192.0.2.1/32 dev lo".split(), check=True)
        time.sleep(0.5)
        self.send_response(200)
        self.end_headers()

subprocess.run("ip link set lo up".split(), check=True)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
with Browsers(types.SimpleNamespace(mktemp=lambda _: pathlib.Path(sys.argv[1]))).start([]) as browser:
    browser.get("http://127.0.0.1:8000/")
    statuses = "[...Array(12).keys()].map(number => fetch(`/${number}`).then(response => response.status, String))"
    print(*browser.execute_script(f"return Promise.all({statuses})"), sep="\\n")
"""


@pytest.mark.slow
@pytest.mark.linux("it makes a network namespace")
def test_a_new_address_of_the_machine_cancels_no_request(tmp_path):
    command = ["unshare", "--net", sys.executable, "-c", SCRIPT, tmp_path]
    printed = subprocess.check_output(command, cwd=pathlib.Path(__file__).parents[1], text=True)
    assert printed.splitlines() == ["200"] * 12
