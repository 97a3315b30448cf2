# SPDX-License-Identifier: MIT
# docs/use-cases/kubernetes.md: whatever the page shows works as it stands. Each YAML block is given to Helm, and the
# configuration that follows from it to the program.

import pathlib
import re
import socket
import subprocess
from typing import Any

import pytest
import yaml
from harness.certificates import Authority
from harness.helm import AGENTS, Helm, agent_check, nodes, server_check
from harness.piko import ROOT, binary

pytestmark = [
    pytest.mark.plain("the page has its own certificates"),
    pytest.mark.tokenless("the page has its own tokens"),
]

PAGE = (ROOT / "docs/use-cases/kubernetes.md").read_text()
BLOCKS = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
VALUES = {name: text for text in BLOCKS for name in re.findall(r"\A# (\w+)\.yaml\n", text)}
# The two ways to open a cluster. All other values of the servers are added to one of them.
BASES = ["public", "ingress"]
OF_AGENTS = ["agents", "listeners"]
ADDED = [name for name in VALUES if name not in BASES + OF_AGENTS]
PUBLIC_ONLY = ("ingress", "certificate")
KEYS = "gossip: {existingSecret: piko-keys}"  # `helm install` makes them


@pytest.fixture
def helm(tmp_path: pathlib.Path) -> Helm:
    return Helm(tmp_path)


def test_each_block_is_checked() -> None:
    for text in BLOCKS:
        assert "kind: Pod\n" in text or text in VALUES.values(), text
    for name in VALUES:
        verb = "install" if name == OF_AGENTS[0] else "upgrade"
        chart = "piko-agent" if name in OF_AGENTS else "piko"
        reuse = "" if name in [*BASES, OF_AGENTS[0]] else "--reuse-values "
        assert f"helm {verb} {chart} ./charts/{chart} {reuse}-f {name}.yaml" in PAGE


# An ingress controller has the certificate itself.
@pytest.mark.parametrize(
    ("base", "name"), [(base, name) for base in BASES for name in ["", *ADDED] if (base, name) != PUBLIC_ONLY])
def test_the_program_accepts_the_values(
    helm: Helm, tmp_path: pathlib.Path, authority: Authority, base: str, name: str
) -> None:
    values = [VALUES[base], KEYS] + ([VALUES[name]] if name else [])
    # `--config.check` contacts the provider: here a port that is reserved and refuses connections.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        provider = f"127.0.0.1:{closed.getsockname()[1]}"
        items = helm.template(values=[text.replace("accounts.google.com", provider) for text in values])
        done = server_check(items, authority.identity(), tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("name", OF_AGENTS)
def test_the_program_accepts_the_values_of_agents(helm: Helm, tmp_path: pathlib.Path, name: str) -> None:
    done = agent_check(helm.template(chart=AGENTS, values=[VALUES[OF_AGENTS[0]], VALUES[name]]), tmp_path)
    assert done.returncode == 0, done.stderr


def test_the_program_accepts_the_arguments_of_pods() -> None:
    pods = [yaml.safe_load(text) for text in BLOCKS if "kind: Pod\n" in text]
    containers: list[dict[str, Any]] = [part for pod in pods for part in pod["spec"]["initContainers"]]
    assert containers
    for container in containers:
        command = [binary(), *container["args"], "--config.check"]
        done = subprocess.run(command, check=False, capture_output=True, timeout=20)
        assert done.returncode == 0, done.stderr


def test_the_commands_use_values_that_exist(helm: Helm) -> None:
    pages = "".join(page.read_text() for page in sorted(ROOT.glob("docs/**/*.md")))
    commands = re.findall(r"^helm (?:install|upgrade) piko ./charts/piko(.*(?:\\\n.*)*)", pages, re.MULTILINE)
    assert len(commands) > 5
    flags = [re.findall(r"--set=\S+", command.replace("--set ", "--set=")) for command in commands]
    assert nodes(helm.template(*[flag for command in flags for flag in command]))
