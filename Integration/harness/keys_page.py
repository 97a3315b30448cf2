# SPDX-License-Identifier: MIT
# Reads the keys of docs/reference/configuration.md, which a unit test compares with the program.

import re
from typing import NamedTuple

ROW = re.compile(r"\| `([^`]+)` ?([↻⇄]?) \| ([^|]+) \|[^|]*\| (.*) \|$")
# The sections whose keys stand for a row such as `proxy.auth.*`.
SHARED = ("auth", "tls")


class Key(NamedTuple):
    section: str
    path: str
    mark: str
    value: str
    description: str


def read(page: str) -> list[Key]:
    """Returns each key with its whole path."""
    rows: list[Key] = []
    section = ""
    for line in page.splitlines():
        section = line[3:].lower() if line.startswith("## ") else section
        if row := ROW.match(line):
            rows.append(Key(section, *row.groups()))

    keys: list[Key] = []
    for key in rows:
        if key.path.endswith(".*"):
            shared = [other for other in rows if other.section == key.path.split(".")[-2]]
            keys += [other._replace(section=key.section, path=key.path[:-1] + other.path) for other in shared]
        elif key.section not in SHARED:
            keys.append(key)
    return keys
