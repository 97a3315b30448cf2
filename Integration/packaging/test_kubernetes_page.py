# SPDX-License-Identifier: MIT
# Both kubernetes.md of docs without a cluster: each YAML block is given to Helm, and the configuration that follows
# from it to the program. Integration/k8s follows the page in a real cluster.

import pathlib
import re
import socket
import subprocess
from typing import Any

import pytest
import yaml
from harness.certificates import Authority
from harness.helm import (
    AGENTS,
    CHART,
    SECRET,
    Helm,
    agent_check,
    nodes,
    objects,
    server_check,
)
from harness.piko import ROOT, binary
from harness.ports import free_port

pytestmark = [
    pytest.mark.plain("the page has its own certificates"),
    pytest.mark.tokenless("the page has its own tokens"),
]

PAGE = "\n".join((ROOT / f"docs/{folder}/kubernetes.md").read_text() for folder in ("use-cases", "operations"))
BLOCKS = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
VALUES = {name: text for text in BLOCKS if "kind: Pod\n" not in text for name in re.findall(r"\A# (\w+)\.yaml", text)}
# The two ways to open a cluster. All other values of the servers are added to one of them.
BASES = ["piko", "public"]
ADDED = [name for name in VALUES if name not in [*BASES, "agents"]]
# An ingress controller has the certificate itself, and a gateway replaces the ingress.
UNFIT = [("piko", "certificate"), ("public", "gateway")]


@pytest.fixture
def helm(tmp_path: pathlib.Path) -> Helm:
    return Helm(tmp_path)


def test_each_block_is_checked() -> None:
    for text in BLOCKS:
        assert "kind: Pod\n" in text or text in VALUES.values(), text


@pytest.mark.parametrize(("base", "names"), [
    *((base, [name]) for base in BASES for name in ADDED if (base, name) not in UNFIT),
    ("piko", [name for name in ADDED if name != "certificate"]),
], ids=lambda value: value if isinstance(value, str) else "+".join(value))
def test_the_program_accepts_the_values(
    helm: Helm, tmp_path: pathlib.Path, authority: Authority, base: str, names: list[str]
) -> None:
    values = [VALUES[base], SECRET, *(VALUES[name] for name in names)]
    # `--config.check` contacts the provider: here a port that is reserved and refuses connections.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", free_port()))
        provider = f"127.0.0.1:{closed.getsockname()[1]}"
        items = helm.template(values=[text.replace("accounts.google.com", provider) for text in values])
        done = server_check(items, authority.identity(), tmp_path)
    assert done.returncode == 0, done.stderr


def test_the_program_accepts_the_values_of_agents(helm: Helm, tmp_path: pathlib.Path) -> None:
    done = agent_check(helm.template(chart=AGENTS, values=VALUES["agents"]), tmp_path)
    assert done.returncode == 0, done.stderr


def test_the_program_accepts_the_arguments_of_pods(tmp_path: pathlib.Path) -> None:
    pods = [yaml.safe_load(text) for text in BLOCKS if "kind: Pod\n" in text]
    containers: list[dict[str, Any]] = [part for pod in pods for part in pod["spec"]["initContainers"]]
    assert containers
    (tmp_path / "token").write_text("issued")
    for container in containers:
        arguments = [part.replace("=/token/", f"={tmp_path}/") for part in container["args"]]
        done = subprocess.run([binary(), *arguments, "--config.check"], check=False, capture_output=True, timeout=20)
        assert done.returncode == 0, done.stderr


def test_the_commands_use_values_that_exist(helm: Helm) -> None:
    pages = "".join(page.read_text() for page in sorted(ROOT.glob("docs/**/*.md")))
    commands = re.findall(r"^helm (?:install|upgrade) piko ./charts/piko(.*(?:\\\n.*)*)", pages, re.MULTILINE)
    assert len(commands) > 5
    flags = [re.findall(r"--set=\S+", command.replace("--set ", "--set=")) for command in commands]
    assert nodes(helm.template(*[flag for command in flags for flag in command], values=SECRET))


def test_grpc_has_a_backend_with_http2_and_other_requests_do_not(helm: Helm) -> None:
    values = [VALUES["piko"], SECRET, VALUES["gateway"]]
    items = helm.template(values=values)
    backends = [rule["backendRefs"][0]["name"] for rule in items["HTTPRoute", "web-piko-proxy"]["spec"]["rules"]]
    protocols = [items["Service", name]["spec"]["ports"][0].get("appProtocol") for name in backends]
    assert protocols == [None, "kubernetes.io/h2c"]
    assert "gateway.grpc: expected false" in helm.refuse([*values, "tls: {proxy: {existingSecret: web, serverName: web}}"])


@pytest.mark.parametrize("platform", ["envoy", "gke"])
def test_the_policies_for_a_gateway_cover_all_routes(
    helm: Helm, tmp_path: pathlib.Path, authority: Authority, platform: str
) -> None:
    values = [VALUES["piko"], SECRET, VALUES["gateway"], (CHART / f"values-{platform}-gateway.yaml").read_text()]
    items = objects(helm.run("template", "piko", CHART, values=values).stdout)
    assert server_check(items, authority.identity(), tmp_path).returncode == 0
    for route in (items["HTTPRoute", "piko-proxy"], items["HTTPRoute", "piko-upstream"]):
        if platform == "envoy":
            [selector] = items["BackendTrafficPolicy", "piko"]["spec"]["targetSelectors"]
            assert selector["matchLabels"].items() <= route["metadata"]["labels"].items()
            assert items["BackendTrafficPolicy", "piko"]["spec"]["timeout"]["http"]["connectionIdleTimeout"] == "4m"
        else:
            targets = {items[kind, "piko"]["spec"]["targetRef"]["name"] for kind in ("HealthCheckPolicy", "GCPBackendPolicy")}
            assert targets == {rule["backendRefs"][0]["name"] for rule in route["spec"]["rules"]}


@pytest.mark.parametrize(("chart", "values"), [(CHART, [VALUES["piko"], SECRET]), (AGENTS, [VALUES["agents"]])])
def test_the_values_for_openshift_leave_all_ids_to_it(helm: Helm, chart: pathlib.Path, values: list[str]) -> None:
    assert "'runAsUser': 65532" in str(helm.template(chart=chart, values=values))
    text = str(helm.template(chart=chart, values=[*values, (chart / "values-openshift.yaml").read_text()]))
    assert "'runAsNonRoot': True" in text and not re.search("runAsUser|runAsGroup|fsGroup", text)
