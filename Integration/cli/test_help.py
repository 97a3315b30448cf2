# SPDX-License-Identifier: MIT
# `--help`, `--help-all` and `--version` of every command: they print to standard output, exit with 0 and start nothing.

import re

import pytest
from harness.piko import has_listener
from harness.ports import free_port
from harness.process import PikoProcess
from harness.usage import eventually
from peer.client import Client
from peer.service import reply

GROUPS = [
    "",
    "agent",
    "bench",
    "test",
    "server status upstream",
    "server status cluster",
    "server status gossip",
]
WITHOUT_LOG = ("token", "login", "logout", "server revoke", "forward list")
LEAVES = [
    "server",
    "agent http",
    "agent tcp",
    "agent tls",
    "agent start",
    "agent status",
    "forward",
    "forward tcp",
    "forward start",
    "forward status",
    "forward list",
    "bench http",
    "test cluster",
    "token",
    "login",
    "logout",
    "server status",
    "server revoke",
    "server status agents",
    "server status problems",
    "server status upstream endpoints",
    "server status cluster nodes",
    "server status cluster node",
    "server status gossip nodes",
    "server status gossip node",
]


LAYOUT = re.compile(
    r"[A-Z].*\n(?:.*\n)*?\nUsage: piko .*\n(?: {7}piko .*\n)*"
    r"(?:\nExamples:\n(?:  # .+\n  piko .+\n)+)?"
    r"(?:\nCommands:\n(?P<commands>(?:  [a-z-]+  +[A-Z].+\n)+))?"
    r"\n(?:Usual flags|Flags):\n(?:  .+\n)*  -h, --help\n +Print this help\.\n"
)


def test_every_command_has_the_same_help_layout_and_lists_its_subcommands(run):
    seen, waiting = set(), [()]
    while waiting:
        words = waiting.pop()
        seen.add(" ".join(words))
        text = run(*words, "--help").text
        page = LAYOUT.fullmatch(text)
        assert page, text
        listed = [row.split()[0] for row in (page["commands"] or "").splitlines()]
        # The parser names the commands that it accepts, except for `forward`, which takes any word as an address.
        if listed and words != ("forward",):
            assert run(*words, "zzzzzz").error.endswith(f"expected {', '.join(sorted(listed))}")
        waiting += [(*words, word) for word in listed]
    assert seen >= {*GROUPS, *LEAVES, "forward udp", "forward proxy", "forward uninstall", "server uninstall"}


@pytest.mark.plain("the examples have no certificate")
@pytest.mark.tokenless("the examples have no token")
def test_the_examples_of_the_main_help_work(run, piko, service):
    """Only the ports differ. The web service also plays the database."""
    text = run("--help").text
    server, *others = (line.split() for line in re.findall(r"^  # .+\n  piko (.+)$", text, re.MULTILINE))
    node, local = piko.server(*server[1:]), free_port()
    ports = {"3000": service.addr, "5432": service.addr, "4000": str(local)}
    for words in others:
        url = node.upstream_url if words[0] == "agent" else node.proxy_url
        piko.start(PikoProcess, words[0], [*(ports.get(word, word) for word in words), "--connect.url", url])
    host = re.search(r"curl http://(\S+):8000", text)[1]
    eventually(lambda: node.listeners("my-app") and node.listeners("my-db") and has_listener(local))
    for addr in (node.proxy, f"127.0.0.1:{local}"):
        service.fresh(reply(200, b"hello"))
        with Client(addr) as client:
            assert client.request("", host=host).response("GET").body == b"hello"


@pytest.mark.slow
@pytest.mark.parametrize("command", [*GROUPS, *LEAVES])
@pytest.mark.parametrize("flag", ["-h", "--help-all"])
def test_every_command_has_help(run, command, flag):
    assert LAYOUT.fullmatch(run(*command.split(), flag).text)


@pytest.mark.parametrize("command", [*GROUPS, *LEAVES])
def test_every_command_prints_the_version(run, command):
    assert re.fullmatch(r"piko version \d+\.\d+\.\d+\n", run(*command.split(), "--version").text)


def test_piko_alone_shows_the_five_commands_that_most_people_want(run):
    commands = re.findall(r"^  piko ((?:[a-z]+ ?)+)", run().text, re.MULTILINE)
    names = [command.strip() for command in commands]
    assert names == ["agent http", "agent tcp my", "forward", "server", "test cluster"]


@pytest.mark.parametrize("command", GROUPS[1:])
def test_a_command_group_without_a_subcommand_lists_its_subcommands(run, command):
    assert "\nCommands:\n" in run(*command.split()).text


def test_help_also_works_as_a_command(run):
    assert run("help", "agent", "http").text == run("agent", "http", "--help").text
    assert run("help").text == run("--help").text


def test_help_is_shown_despite_other_mistakes(run):
    assert run("server", "--nonsense", "--proxy.timeout=x", "--help").text == run("server", "--help").text


FLAG = re.compile(r"^  (--[a-z0-9.-]+)( [A-Z]+)?", re.MULTILINE)


@pytest.mark.parametrize("command", [
    "server", "agent http", "agent tcp", "agent tls", "agent start", "forward", "forward start", "server install",
    "agent install http", "agent install tcp", "agent install tls", "forward install",
])
def test_help_fits_on_a_screen_and_shows_ten_usual_flags(run, command):
    text = run(*command.split(), "--help").text
    flags = [name for name, _ in FLAG.findall(text) if name not in ("--help-all", "--version")]
    assert len(flags) == 10 and len(text.splitlines()) < 60
    assert set(flags) < {name for name, _ in FLAG.findall(run(*command.split(), "--help-all").text)}
    examples = re.findall(r"^  # .+\n  piko (.+)$", text, re.MULTILINE)
    assert "install" in command or len(examples) == 2


@pytest.mark.parametrize(
    "command", [leaf for leaf in LEAVES if "status" not in leaf and leaf not in WITHOUT_LOG]
)
def test_the_complete_help_names_each_flag_with_its_default(run, command):
    text = run(*command.split(), "--help-all").text
    flags = FLAG.findall(text)
    assert len(flags) == len({name for name, _ in flags}) and ("--log.level", " LEVEL") in flags
    assert re.search(r"--log.level LEVEL  \(default: info\)", text)
    assert re.search(r"--config.path FILE\n", text)


@pytest.mark.parametrize(
    "command, flags",
    [
        (
            "server",
            [
                "--proxy.bind-addr ADDRESS  (default: :8000)",
                "--cluster.join LIST",
                "--grace-period DURATION  (default: 1m)",
            ],
        ),
        (
            "agent http",
            [
                "--timeout DURATION  (default: 0)",
                "--http-client.max-idle-conns NUMBER  (default: 100)",
                "--access-log.disable  (default: false)",
            ],
        ),
        ("agent tcp", ["--timeout DURATION  (default: 0)", "--connect.url URL  (default: http://localhost:8001)"]),
        ("forward", ["--connect.url URL  (default: http://localhost:8000)"]),
        ("test cluster", ["--nodes NUMBER  (default: 3)", "--proxy.bind-addr ADDRESS  (default: 127.0.0.1:8000)"]),
        (
            "bench http",
            [
                "--requests NUMBER  (default: 100000)",
                "--clients NUMBER  (default: 50)",
                "--size NUMBER  (default: 1024)",
            ],
        ),
    ],
)
def test_help_shows_the_documented_defaults(run, command, flags):
    text = run(*command.split(), "--help-all").text
    for flag in flags:
        assert f"  {flag}\n" in text
