# SPDX-License-Identifier: MIT
# Everything that the previous release has offered is still there: what users have written goes on working.

import collections
import re

import offered
from harness.needs import PREVIOUS_COMMIT, require
from harness.piko import binary
from harness.ports import free_port

DEFAULT = re.compile(r",? \w+(?: \w+)?: [^,=]+ = (?:[^,()]|\([^()]*\))+")
# What commands end with, without a server.
EXIT_CODES = {
    0: [
        "", "--help", "--version", "agent http web 3000 --config.check", "forward {port} web --config.check",
        "server --config.check", "token --hmac-secret-key 0123456789abcdef", "version",
    ],
    1: [
        "agent http web 3000 --connect.once --connect.timeout 1s --connect.url http://127.0.0.1:1", "agent start",
        "nonsense", "server --config.check --proxy.timeout soon", "server --config.path /nowhere", "server --nonsense",
        "server status --server.url http://127.0.0.1:1", "token",
    ],
}  # fmt: skip


def is_there(text, today):
    """A function of the library may have new parameters, if they have defaults."""
    if text in today:
        return True
    known = set(DEFAULT.findall(text))
    return text.startswith("api ") and any(
        DEFAULT.sub("", other) == DEFAULT.sub("", text) and known <= set(DEFAULT.findall(other)) for other in today
    )


def test_what_the_previous_release_has_offered_is_still_there():
    require("history")
    before = offered.then(PREVIOUS_COMMIT)
    counts = collections.Counter(text.split()[0] for text in before)
    least = {"command": 50, "flag": 250, "key": 250, "metric": 80, "route": 20, "error": 30, "alert": 4, "value": 80, "api": 60}
    assert not {kind: counts[kind] for kind in least if counts[kind] < least[kind]}, "a page has another form"

    today = offered.now(binary(), [text for text in before if text.startswith("route ")])
    assert not sorted(text for text in before if not is_there(text, today))


def test_commands_keep_their_exit_codes():
    for code, commands in EXIT_CODES.items():
        for words in commands:
            assert offered.run(binary(), words.format(port=free_port())).returncode == code, words


def test_a_function_of_the_library_can_get_parameters_with_defaults():
    old = "api Piko: public func forward(_ endpoint: String, port: Int = 0) async throws -> PikoPort"
    assert is_there(old, {old.replace(" = 0", ' = 0, name: String = ""')})
    assert not is_there(old, {old.replace(", port: Int = 0", "")})
    assert not is_there(old, {old.replace("port: Int = 0", "port: Int")})
