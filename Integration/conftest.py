# SPDX-License-Identifier: MIT
# Fixtures for the whole-process tests. `--loops N` (or PIKO_LOOPS) runs everything with that many event loops,
# `--tokens` uses tokens on all ports, and `--nodes 2` (or PIKO_NODES) spreads the shared tunnel over two nodes.
# PIKO_BIN names the program, by default the newest build. Every process is stopped by its id and must exit with 0.

import contextlib
import gc
import os
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time

import pytest

sys.path.insert(0, os.path.dirname(__file__))

from cluster.place import Namespaces  # noqa: E402
from harness import needs, skips  # noqa: E402
from harness.browser import Browsers  # noqa: E402
from harness.certificates import Armour, Authority  # noqa: E402
from harness.people import Clock  # noqa: E402
from harness.piko import Piko, binary  # noqa: E402
from harness.process import launcher  # noqa: E402
from harness.real import Nginx  # noqa: E402
from harness.tokens import Everywhere  # noqa: E402
from harness.tunnel import Tunnel, Web  # noqa: E402
from peer import wire  # noqa: E402
from peer.service import Service, reply  # noqa: E402

# A run in the background of a script ignores SIGINT and SIGQUIT, and so would the forwards that it starts.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# The beginnings of the names of tests that wait for half a minute to two minutes. They begin first: a run would end
# with one of them, and idle processors.
PATIENT = (
    "test_a_webhook_is_told_what_is_wrong",
    "test_a_dead_database_behind_a_load_balancer",
    "test_an_expired_certificate_is_shown_until",
    "test_twenty_seconds_of_ordinary_disturbances",
    "test_a_name_with_a_certificate_gets_an_error_page",
)


def pytest_addoption(parser):
    parser.addoption(
        "--loops", type=int, default=int(os.environ.get("PIKO_LOOPS", "1")), help="event loops of each process"
    )
    parser.addoption(
        "--nodes",
        type=int,
        default=int(os.environ.get("PIKO_NODES", "1")),
        help="2: shared tunnels lead over two nodes",
    )
    parser.addoption("--tokens", action="store_true", help="all ports of servers ask for tokens, and everybody has one")
    parser.addoption(
        "--tls",
        action="store_true",
        default=bool(os.environ.get("PIKO_TLS")),
        help="TLS on every port of what tests share",
    )
    parser.addoption("--gossip-interval", help="of all nodes; 500ms turns rare races into common ones")
    parser.addoption("--busy", type=int, default=0, help="busy loops that compete with the tests for the processors")
    parser.addoption("--long", action="store_true", help="run the long tests too")
    parser.addoption("--repeat", type=int, default=1, help="runs of each fault of cluster/, a seed each")
    parser.addoption("--seed", type=int, default=1, help="the first run's seed")


def pytest_configure(config):
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # do not pass nohup's ignored SIGHUP on to the tested programs
    os.environ["XDG_STATE_HOME"] = "/dev/null"  # agents keep no names in the home of the tester
    # The login of the tester is not used. Chromium creates this directory, and helm fails if it cannot enter it.
    configuration = tempfile.TemporaryDirectory(prefix="piko-config-", ignore_cleanup_errors=True)
    config.add_cleanup(configuration.cleanup)
    os.chmod(configuration.name, 0o755)
    os.environ["XDG_CONFIG_HOME"] = configuration.name
    os.environ.pop("PIKO_INSECURE", None)
    needs.extend_path()
    sys.addaudithook(needs.require_started_program)
    # Some tests open thousands of connections, and a login shell permits 1,024.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    Piko.gossip_interval = config.getoption("gossip_interval")
    for _ in range(0 if hasattr(config, "workerinput") else config.getoption("busy")):
        loop = subprocess.Popen([*launcher(None, signal.SIGKILL), "sh", "-c", "while :; do :; done"])
        config.add_cleanup(loop.kill)
    if config.getoption("tokens"):
        Piko.tokens_everywhere = Everywhere()
        wire.line_behind_endpoint = Piko.tokens_everywhere.line


@pytest.hookimpl(tryfirst=True)  # before the fixtures
def pytest_runtest_setup(item):
    if item.get_closest_marker("namespaces"):
        needs.require("namespaces")
    for mark in item.iter_markers("require"):
        needs.require(*mark.args)


def pytest_terminal_summary(terminalreporter, config):
    if hasattr(config, "workerinput"):
        return  # the controller has the reports of all workers
    with contextlib.suppress(FileNotFoundError):
        built = time.strftime("%F %T", time.localtime(binary().stat().st_mtime))
        terminalreporter.write_line(f"tested {binary()}, built {built}")
    reasons = [report.longrepr[2].removeprefix("Skipped: ") for report in terminalreporter.stats.get("skipped", [])]
    skips.report([f"process tests: {reason}" for reason in reasons])


def pytest_report_header(config):
    kinds = "".join(f", {name}" for name in ("tokens", "tls") if config.getoption(name))
    return f"engine loops: {config.getoption('loops')}, nodes: {config.getoption('nodes')}{kinds}"


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Collected tests stay in memory for the whole run, so the garbage collector can skip them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)  # behind `-m`, so that the shares of the workers are known
def pytest_collection_modifyitems(config, items):
    unwanted = set()
    if not config.getoption("long") and "long" not in config.getoption("markexpr"):
        unwanted.add("long")
    if "kubernetes" not in config.getoption("markexpr"):
        unwanted.add("kubernetes")
    if config.getoption("tls"):
        unwanted.add("plain")
    if config.getoption("tokens"):
        unwanted.add("tokenless")
    left_out = [item for item in items if any(item.get_closest_marker(name) for name in unwanted)]
    for mark in (mark for item in items for name in ("plain", "tokenless") for mark in item.iter_markers(name)):
        assert mark.args, f"{mark.name}: expected a reason"
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]
    begin_with_patient(items)


def begin_with_patient(items):
    """Gives each worker one of the patient tests at the beginning of its share."""
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    patient = [item for item in items if item.name.startswith(PATIENT)]
    others = [item for item in items if not item.name.startswith(PATIENT)]
    for number, item in enumerate(patient):
        others.insert(number % workers * len(items) // workers, item)
    items[:] = others


@pytest.fixture(autouse=True)
def _insecure(request, monkeypatch):
    if request.node.get_closest_marker("insecure"):
        monkeypatch.setenv("PIKO_INSECURE", "1")


@pytest.fixture(scope="session")
def loops(request):
    return request.config.getoption("loops")


@pytest.fixture(scope="session")
def nodes(request):
    return request.config.getoption("nodes")


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    """Signs certificates for the whole run."""
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="session")
def armour(request, tmp_path_factory):
    """TLS for the shared fixtures; None without --tls."""
    return Armour(tmp_path_factory.mktemp("armour")) if request.config.getoption("tls") else None


@pytest.fixture
def piko(tmp_path, loops, armour):
    """Starts processes for one test."""
    piko = Piko(tmp_path, loops, armour)
    try:
        yield piko
    finally:
        piko.stop()


@pytest.fixture(scope="module")
def tunnel(tmp_path_factory, loops, nodes, armour):
    """A server with an HTTP agent and a TCP agent in front of one scripted service, shared by a module."""
    tunnel = Tunnel(tmp_path_factory.mktemp("tunnel"), loops, nodes=nodes, armour=armour)
    try:
        yield tunnel
    finally:
        tunnel.close()


@pytest.fixture
def clock(tmp_path):
    """Moves or stops the clocks of the processes that get `env=clock.env`."""
    return Clock(tmp_path)


def view(tunnel, kind):
    if not tunnel.running:
        tunnel.restart()
    return Web(tunnel, kind).serve(reply())


@pytest.fixture(params=["http", "tcp"])
def web(request, tunnel):
    """The shared tunnel through each kind of agent; the service answers "hello" until told otherwise."""
    web = view(tunnel, request.param)
    yield web
    web.check()


@pytest.fixture
def http(tunnel):
    """The shared tunnel through the HTTP agent."""
    web = view(tunnel, "http")
    yield web
    web.check()


@pytest.fixture
def service():
    """A scripted service for one test."""
    with Service() as service:
        yield service
        assert not service.errors, service.errors


@pytest.fixture
def files(tmp_path):
    """nginx with a small file, for measurements."""
    (tmp_path / "service").mkdir()
    service = Nginx(tmp_path / "service")
    (service.www / "hello").write_text("Hello World!")
    yield service
    service.kill()


@pytest.fixture
def own_tokens(monkeypatch):
    """Processes and requests have only the tokens that the test gives them, also with --tokens."""
    monkeypatch.setattr(wire, "line_behind_endpoint", None)
    monkeypatch.setattr(Piko, "tokens_everywhere", None)


@pytest.fixture
def held():
    """A service that holds its response to /held until the gate opens."""
    gate = threading.Event()

    def handler(conn, head):
        if head.target == b"/held":
            conn.service.requests.put("came")
            gate.wait(20)
        conn.reply(200, b"finished")

    with Service(handler) as service:
        service.gate = gate
        yield service
        gate.set()


@pytest.fixture
def place():
    """A network namespace of its own beside that of the test, which can lose its network. Needs root."""
    place = Namespaces(1)
    try:
        yield place
    finally:
        place.close()


@pytest.fixture
def browser_flags():
    """Flags of Chromium that a module can replace by its own."""
    return []


@pytest.fixture(scope="module")
def browsers(tmp_path_factory):
    """The browsers of a module, by their flags. Starting one costs more than most tests with it."""
    started = Browsers(tmp_path_factory)
    yield started
    started.close()


@pytest.fixture
def browser(browsers, tmp_path, browser_flags):
    """Chromium with an empty tab, for which every name below example.com is this machine.

    It saves files in the folder `downloads`."""
    return browsers.fresh(browser_flags, tmp_path / "downloads")
