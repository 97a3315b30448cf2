# SPDX-License-Identifier: MIT
# Everything that an earlier release has offered is still there: what users have written goes on working.

import re

import offered
from harness.piko import binary

DEFAULT = re.compile(r",? \w+(?: \w+)?: [^,=]+ = (?:[^,()]|\([^()]*\))+")


def is_there(text, today):
    """A function of the library may have new parameters, if they have defaults."""
    if text in today:
        return True
    known = set(DEFAULT.findall(text))
    return text.startswith("api ") and any(
        DEFAULT.sub("", other) == DEFAULT.sub("", text) and known <= set(DEFAULT.findall(other)) for other in today
    )


def test_what_every_release_has_offered_is_still_there():
    today = offered.now(binary())
    assert len(offered.recorded()) > 1000
    gone = [f"{text} (since {commit})" for text, commit in offered.recorded().items() if not is_there(text, today)]
    assert not gone, "users need these; Integration/offered.txt has what each release offered"


def test_a_function_of_the_library_can_get_parameters_with_defaults():
    old = "api Piko: public func forward(_ endpoint: String, port: Int = 0) async throws -> PikoPort"
    assert is_there(old, {old.replace(" = 0", ' = 0, name: String = ""')})
    assert not is_there(old, {old.replace(", port: Int = 0", "")})
    assert not is_there(old, {old.replace("port: Int = 0", "port: Int")})
