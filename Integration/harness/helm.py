# SPDX-License-Identifier: MIT
# Runs Helm without a cluster, and gives the configuration that a chart makes to the program.

import base64
import os
import pathlib
import re
import subprocess
from http.server import HTTPServer
from typing import Any

import yaml

from harness.certificates import Identity
from harness.needs import require
from harness.piko import ROOT, binary

CHART = ROOT / "charts/piko"
AGENTS = ROOT / "charts/piko-agent"
# Valid for every secret, including gossip keys.
ISSUED = "5kQXLwKZ3Yh0mRk0bq9c8T4sE2nVxJ7uG1dPzOaYfWs="
# The fewest values with which the servers' chart renders.
SECRET = "secret: {existingSecret: piko-secret}"
# What `helm template` makes, by kind and name.
Objects = dict[tuple[str, str], dict[str, Any]]


class Helm:
    def __init__(self, directory: pathlib.Path) -> None:
        require("helm")
        self.directory = directory
        self.env = {f"HELM_{name}_HOME": str(directory) for name in ("CACHE", "CONFIG", "DATA")}

    def run(
        self, *command: str | pathlib.Path, values: str | list[str] = "", cluster: HTTPServer | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Later values replace earlier ones. `cluster` answers what Helm asks Kubernetes."""
        flags = []
        for number, text in enumerate([values] if isinstance(values, str) else values):
            file = self.directory / f"values-{number}.yaml"
            file.write_text(text)
            flags += ["-f", file]
        # Helm runs for a moment, and would spend a third of it on garbage collection.
        env = {**os.environ, **self.env, "KUBECONFIG": "/dev/null", "GOGC": "off"}
        if cluster:
            env["HELM_KUBEAPISERVER"] = f"http://127.0.0.1:{cluster.server_port}"
            flags += ["--dry-run=server", "--disable-openapi-validation"]
        return subprocess.run(
            ["helm", *command, *flags], check=False, env=env, capture_output=True, text=True, timeout=30)

    def template(self, *flags: str, chart: pathlib.Path = CHART, **options: Any) -> Objects:
        done = self.run("template", "web", chart, *flags, **options)
        assert done.returncode == 0, done.stderr
        return objects(done.stdout)

    def refuse(self, values: str | list[str], *flags: str, **options: Any) -> str:
        """The error for values that the chart does not accept."""
        done = self.run("template", "web", CHART, *flags, values=values, **options)
        assert done.returncode != 0
        return done.stderr


def objects(text: str) -> Objects:
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.load_all(text, yaml.CSafeLoader) if item}


def nodes(items: Objects) -> dict[str, Any]:
    return next(item["spec"] for (kind, _), item in items.items() if kind == "StatefulSet")


def secret_value(items: Objects, name: str | None = None, key: str | None = None) -> str:
    secret = items.get(("Secret", name or ""))
    return base64.b64decode(secret["data"][key]).decode() if secret else ISSUED


def secrets(items: Objects) -> dict[str, str]:
    """What the nodes read as files, by variable. Secrets that the chart does not make have the value ISSUED."""
    found = {}
    for volume in nodes(items)["template"]["spec"]["volumes"]:
        for source in volume.get("projected", {}).get("sources", []):
            for item in source["secret"]["items"]:
                found[item["path"]] = secret_value(items, source["secret"]["name"], item["key"])
    return found


def variables(items: Objects) -> dict[str, str]:
    """The other variables of a node."""
    env = nodes(items)["template"]["spec"]["containers"][0]["env"]
    found = {
        item["name"]: item.get("value") or secret_value(items, **item["valueFrom"].get("secretKeyRef", {}))
        for item in env if not item["name"].endswith("_FILE")
    }
    return {**found, "POD_NAME": "web-piko-0", "POD_NAMESPACE": "default"}


def server_check(
    items: Objects, identity: Identity, directory: pathlib.Path
) -> subprocess.CompletedProcess[str]:
    """Starts `piko server --config.check` as the pods start the program."""
    config = next(item["data"]["server.yaml"] for (kind, _), item in items.items() if kind == "ConfigMap")
    config = re.sub(r"/tls/[\w/-]+\.crt", str(identity.cert), config)
    config = re.sub(r"/tls/[\w/-]+\.key", str(identity.key), config)
    (directory / "server.yaml").write_text(config.replace("/piko-secrets/", f"{directory}/"))
    env = {**os.environ, **variables(items)}
    for name, value in secrets(items).items():
        (directory / name).write_text(value)
        env[f"{name}_FILE"] = str(directory / name)
    arguments = nodes(items)["template"]["spec"]["containers"][0]["args"]
    arguments = [part.replace("/config/server.yaml", str(directory / "server.yaml")) for part in arguments]
    return subprocess.run(
        [binary(), *arguments, "--config.check"], check=False, env=env, capture_output=True, text=True, timeout=20)


def agent_check(items: Objects, directory: pathlib.Path) -> subprocess.CompletedProcess[str]:
    """Starts `piko agent --config.check` as the pods start the program."""
    config = next(item["data"]["agent.yaml"] for (kind, _), item in items.items() if kind == "ConfigMap")
    (directory / "agent.yaml").write_text(config.replace("/token/token", str(directory / "token")))
    (directory / "token").write_text("issued")
    pod = next(item["spec"]["template"]["spec"] for (kind, _), item in items.items() if kind == "Deployment")
    arguments = [part.replace("/config/", f"{directory}/") for part in pod["containers"][0]["args"]]
    env = os.environ | {item["name"]: item["value"] for item in pod["containers"][0].get("env", [])}
    return subprocess.run(
        [binary(), *arguments, "--config.check"], check=False, env=env, capture_output=True, text=True, timeout=20)
