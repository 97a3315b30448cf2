# SPDX-License-Identifier: MIT
# What a release offers to users: flags, keys, metrics, routes, exit codes, error texts, alerts, chart values and the
# library's API, one text for each. test_offered.py compares the list, offered.txt, with today's program. Sets of chart
# values are in offered-values.yaml.
#
# Usage: Integration/offered.py PIKO COMMIT
# Adds to the list what the program PIKO offers, and what the documentation and the library of the release COMMIT offer.
# With - instead of PIKO, it reads the documentation and the library only.

import json
import pathlib
import re
import subprocess
import sys
import time
import urllib.error
import urllib.request

from harness import keys_page
from harness.ports import free_port

ROOT = pathlib.Path(__file__).parent.parent
LIST = pathlib.Path(__file__).with_name("offered.txt")
# Until 0.6.0, the page of keys had a placeholder where it now lists the allowed words.
WORD = re.compile(r"^(key .*): (?:where|which|http|transport|protocol|version|level|format)$")

COMMANDS = [
    "server", "agent http", "agent tcp", "agent tls", "agent start", "forward", "forward tcp", "forward start",
    "bench http", "test cluster", "token", "login", "logout", "server status", "server revoke", "server status agents",
    "server status upstream endpoints", "server status cluster nodes", "server status cluster node",
    "server status gossip nodes", "server status gossip node", "server install", "agent install http",
    "agent install tcp", "agent install tls", "forward install", "server uninstall", "agent uninstall",
    "forward uninstall", "completion", "agent udp", "agent kubernetes", "agent status", "agent install udp",
    "forward udp", "forward status", "forward list", "server status problems", "server tenant add",
    "server tenant list", "server tenant remove", "server routes", "agent network", "agent install network",
    "agent enable", "agent disable", "forward proxy", "server init", "server status secrets", "token agent",
    "token client", "token admin", "agent install", "server tenant keep-tokens",
]  # fmt: skip

# What commands end with, without a server.
ENDS = [
    "", "--version", "--help", "version", "nonsense", "server --nonsense", "server --config.check",
    "server --config.check --proxy.timeout soon", "server --config.path /nowhere", "agent http web 3000 --config.check",
    "agent start", "agent http web 3000 --connect.once --connect.timeout 1s --connect.url http://127.0.0.1:1",
    "forward 1 web --config.check",
    "server status --server.url http://127.0.0.1:1", "token", "token --hmac-secret-key 0123456789abcdef",
]  # fmt: skip

ROUTES = [
    "/health", "/ready", "/metrics", "/status/upstream/endpoints", "/status/upstream/agents", "/status/cluster/nodes",
    "/status/cluster/nodes/local", "/status/gossip/nodes", "/status/overview", "/status/agents", "/revoked",
    "/status/problems", "/status/fleet", "/status/routes", "/openapi.json",
]  # fmt: skip

CORE = "Sources/PikoCore/{}.swift"
ERROR_CONSTANTS = [
    "Access/AccessRefusal", "HTTP/LocalResponse", "Handshake/HandshakeRefusal", "Handshake/TunnelResumptionValidator",
    "Refusals/RefusalParser",
]  # fmt: skip

FLAG = re.compile(r"^ +(?:-\w, )?(--[a-z0-9.-]+)(?: ([A-Z]+)\b)?", re.MULTILINE)


def run(program, words):
    command = [program, *words.split()]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=30, stdin=subprocess.DEVNULL)


def flags(program):
    """The flags of all commands, each with what its value is."""
    for command in COMMANDS:
        help_page = run(program, f"{command} --help-all")
        if help_page.returncode != 0:
            continue
        yield f"command {command}"
        for flag, value in FLAG.findall(help_page.stdout):
            yield f"flag {command} {flag} {value}".rstrip()


def exits(program):
    for words in ENDS:
        unprivileged = words.replace("forward 1 ", f"forward {free_port()} ")
        yield f"exit {run(program, unprivileged).returncode} piko {words}".rstrip()


def keys(page):
    """The keys in docs/reference/configuration.md, which a unit test compares with the program."""
    for key in keys_page.read(page):
        yield f"key {key.section} {key.path}: {'word' if key.value.startswith('`') else key.value}"
        yield from (f"key {key.section} {key.path} = {word}" for word in re.findall(r"`(\w+)`", key.value))


def deployment(read):
    """The names of alerts and of chart values. `read` returns a file of the repository, or nothing."""
    yield from (f"alert {name}" for name in re.findall(r"- alert: (\w+)", read("monitoring/alerts.yaml")))
    for chart in ("piko", "piko-agent"):
        schema = json.loads(read(f"charts/{chart}/values.schema.json") or "{}")
        yield from (f"value {chart} {path}" for path in value_paths(schema, schema.get("definitions")))


def errors(read):
    """The error texts by which released programs decide: the protocol has no error codes."""
    for name in ("Auth/TokenFault", "Proxy/ProxyError"):
        for _, body in re.findall(r"(?ms)^( +)public var text\w*: StaticString \{(.*?)^\1\}", read(CORE.format(name))):
            yield from (f"error {text}" for text in re.findall(r'"([^"]+)"', body))
    for name in ERROR_CONSTANTS:
        constants = re.findall(r'public static let .*(?:String =|text:) "([^"]+ [^"]+)"', read(CORE.format(name)))
        yield from (f"error {text}" for text in constants)


def value_paths(schema, definitions):
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for name, inner in schema.get("properties", {}).items():
        yield name
        yield from (f"{name}.{path}" for path in value_paths(inner, definitions))


def pages(program):
    """The metrics and routes of a node that has just started."""
    ports = {name: free_port() for name in ("proxy", "upstream", "admin", "cluster.gossip")}
    words = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in ports.items()]
    node = subprocess.Popen([program, "server", *words], stderr=subprocess.DEVNULL)
    try:
        url = f"http://127.0.0.1:{ports['admin']}"
        for _ in range(100):
            try:
                urllib.request.urlopen(f"{url}/ready", timeout=5)
                break
            except OSError:
                time.sleep(0.1)
        for route in ROUTES:
            try:
                urllib.request.urlopen(url + route, timeout=5)
                yield f"route {route}"
            except urllib.error.HTTPError as error:
                error.close()
        text = urllib.request.urlopen(f"{url}/metrics", timeout=5).read().decode()
        yield from (f"metric {name} {kind}" for name, kind in re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    finally:
        node.terminate()
        node.wait(20)


def declarations(texts):
    """The public declarations of Swift files, without bodies and values."""
    for text in texts:
        owner = ""
        for line in re.finditer(r"^( *)((?:public|extension) .*)", re.sub(r" *//.*", "", text), re.MULTILINE):
            words = declaration(line.string[line.start(2) :])
            owns = re.search(r"\b(?:struct|class|enum|actor|protocol|extension) (\w+)", words)
            owner = owns[1] if owns and not line[1] else owner
            if words.startswith("public") and "import" not in words:
                yield f"api {owner}: {words}"


def declaration(text):
    """The beginning of a text up to the body or value of the first declaration."""
    depth = 0
    for at, char in enumerate(text):
        depth += (char in "([") - (char in ")]")
        ends = char == "{" or char == "=" or char == "\n" and not re.match(r"\s*(where|->|async|throws)", text[at:])
        if depth == 0 and ends:
            return " ".join(text[:at].split())
    return " ".join(text.split())


def now(program):
    """What a program offers, and the pages and the library of this folder."""
    modules = [ROOT / "Sources" / name for name in ("Piko", "PikoTesting")]
    library = [path.read_text() for module in modules for path in module.glob("*.swift")]
    page = (ROOT / "docs/reference/configuration.md").read_text()
    files = [text for kind in (deployment, errors) for text in kind(lambda name: (ROOT / name).read_text())]
    return {*flags(program), *exits(program), *pages(program), *keys(page), *declarations(library), *files}


def then(program, commit):
    """The same for a release."""

    def git(*words):
        return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=True).stdout

    names = git("ls-tree", "-r", "--name-only", commit, "Sources/Piko", "Sources/PikoTesting").split()
    library = [git("show", f"{commit}:{name}") for name in names if name.endswith(".swift")]
    [page] = git("ls-tree", "--name-only", commit, "docs/configuration.md", "docs/reference/configuration.md").split()
    known = {*keys(git("show", f"{commit}:{page}")), *declarations(library)}
    for kind in (deployment, errors):
        known |= {*kind(lambda name: git("ls-tree", commit, name) and git("show", f"{commit}:{name}"))}
    return known if program == "-" else known | {*flags(program), *exits(program), *pages(program)}


def recorded():
    """The texts of the list, each with the commit of the first release that had it."""
    lines = [line for line in LIST.read_text().splitlines() if line and not line.startswith("#")]
    return {WORD.sub(r"\1: word", text): commit for commit, text in (line.split(" ", 1) for line in lines)}


if __name__ == "__main__":
    program, commit = sys.argv[1:]
    known = recorded()
    known.update((text, commit) for text in then(program, commit) if text not in known)
    head = [line for line in LIST.read_text().splitlines() if line.startswith("#")]
    LIST.write_text("\n".join(head + [f"{commit} {text}" for text, commit in sorted(known.items())]) + "\n")
