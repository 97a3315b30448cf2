# SPDX-License-Identifier: MIT
# `make run` as a reader uses it: the printed address and command work, and Ctrl-C leaves nothing behind. Runs the real
# script and stops it by its process id; everything stays on loopback.

import json
import os
import re
import runpy
import signal
import socket
import subprocess

import pytest

from harness.piko import ROOT, binary
from harness.ports import free_port
from harness.usage import eventually

LAST_LINE = "The server keeps running"


def parent(pid):
    """The parent of a process, or None if it has exited."""
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as file:
            return int(file.read().rpartition(")")[2].split()[1])
    except OSError:
        return None


class Demo:
    """The demo in its own process group, as a terminal starts it."""

    def __init__(self, directory):
        self.directory = directory
        self.child = subprocess.Popen(
            [ROOT / "scripts/demo"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
            env={**os.environ, "TMPDIR": str(directory), "PIKO_BIN": str(binary())},
        )
        self.story = []
        for line in self.child.stdout:
            self.story.append(line.rstrip("\n"))
            if line.startswith(LAST_LINE):
                return
        raise AssertionError("\n".join(self.story))

    @property
    def page(self):
        return next(line.strip() for line in self.story if line.startswith("  http://"))

    def children(self):
        return [pid for pid in map(int, filter(str.isdigit, os.listdir("/proc"))) if parent(pid) == self.child.pid]

    def press_ctrl_c(self):
        os.killpg(self.child.pid, signal.SIGINT)
        return self.child.wait(15)


@pytest.fixture
def demo(tmp_path):
    demo = Demo(tmp_path)
    yield demo
    if demo.child.poll() is None:
        demo.press_ctrl_c()


def curl(*words):
    done = subprocess.run(["curl", "-sf", *words], capture_output=True, text=True, timeout=20, check=False)
    return done.stdout


def test_the_printed_address_reaches_the_service(demo):
    assert "200 OK" in demo.story and "hello from behind the tunnel" in "".join(demo.story)
    assert json.loads(curl(f"{demo.page}/any/path"))["path"] == "/any/path"
    assert json.loads(curl("-d", "body", demo.page))["method"] == "POST"


def test_the_page_shows_the_request_and_leads_to_inspector_and_dashboard(demo):
    page = curl("-H", "accept: text/html", f"{demo.page}/a?b=<i>")
    assert "GET /a?b=&lt;i&gt;" in page
    inspector, dashboard = re.findall('href="([^"]+)"', page)
    assert "#" in inspector and "<title>" in curl(inspector) and "<title>" in curl("-H", "accept: text/html", dashboard)


def test_ctrl_c_leaves_no_process_and_no_file(demo):
    children = demo.children()
    assert len(children) == 2
    demo.child.terminate()  # impatient people and `timeout` send two signals
    assert demo.press_ctrl_c() == 0
    eventually(lambda: not any(os.path.exists(f"/proc/{pid}") for pid in children), what="the end of every process")
    assert os.listdir(demo.directory) == []


@pytest.mark.require("curl")
def test_the_printed_agent_command_exposes_your_own_service(demo, piko, service):
    line = next(line for line in demo.story if " agent http my-app 3000" in line)
    url = line.partition("--connect.url ")[2] or "http://127.0.0.1:8001"
    agent = piko.agent("http", url, "my-app", service.addr)
    page = demo.page.replace("demo.", "my-app.")
    eventually(lambda: curl(page) == "hello", 10.0, f"an answer from {page}\n{agent.log}")


@pytest.mark.linux("Darwin lets no listener share a reserved port")
def test_a_selected_port_is_reserved_for_the_server():
    port_near, wanted = runpy.run_path(ROOT / "scripts/demo")["port_near"], free_port()
    assert port_near(wanted) == wanted
    assert port_near(wanted) != wanted, "a second demo gets the same port"
    socket.create_server(("127.0.0.1", wanted)).close()
