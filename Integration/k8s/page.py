# SPDX-License-Identifier: MIT
# Follows both kubernetes.md of docs as a reader does: saves their YAML blocks, and pastes their commands into one shell.

import re
import tempfile

from harness.piko import ROOT

PAGE = "\n".join((ROOT / f"docs/{folder}/kubernetes.md").read_text() for folder in ("use-cases", "operations"))
# Each script is a new shell, so a file carries the functions over. There is no Docker engine: images.py has its job.
SESSION = """\
docker() { :; }
[ ! -e .functions ] || . .functions
trap 'declare -f >.functions' EXIT
set -euo pipefail
"""


def blocks(language, heading=None):
    """The code blocks of a section, or of the whole page."""
    text = PAGE.split(f"\n### {heading}\n")[1].partition("\n##")[0] if heading else PAGE
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


FILES = {re.match(r"# (\w+\.yaml)", text)[1]: text for text in blocks("yaml")}


class Reader:
    def __init__(self, cluster):
        self.machine, self.home = cluster.outside, cluster.home
        for name, text in FILES.items():
            (self.home / name).write_text(text)
        for name in ("charts", "docker", "monitoring"):
            if not (self.home / name).exists():
                (self.home / name).symlink_to(ROOT / name)

    def shell(self, script):
        """Returns the output. It goes to a file, which commands in the background can keep open."""
        with tempfile.NamedTemporaryFile("r", dir=self.home, suffix=".log", delete=False) as log:
            try:
                self.machine.run("sh", "-c", 'exec bash -c "$1" >>"$0" 2>&1', log.name, SESSION + script)
            except Exception as error:
                raise AssertionError(f"{script}\nprinted:\n{log.read()}") from error
            return log.read()

    def follow(self, heading, number=None):
        """Runs the commands of a section, or one block of them."""
        scripts = blocks("sh", heading)
        return "".join(self.shell(script) for script in (scripts if number is None else [scripts[number]]))

    def token(self, name):
        return (self.home / f"{name}.token").read_text().strip()
