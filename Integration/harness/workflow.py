# SPDX-License-Identifier: MIT
# Runs the steps of .github/workflows/release.yml as a runner does: with their conditions, variables and outputs.

import pathlib
import subprocess
from collections.abc import Callable

import yaml

from .piko import ROOT

TEXT = (ROOT / ".github/workflows/release.yml").read_text()
JOBS = yaml.safe_load(TEXT)["jobs"]


class Workflow:
    """`shell` runs a step's script with these variables. The script writes its outputs to the file `output`."""

    def __init__(self, shell: Callable[[str, dict], None], output: pathlib.Path, event: str, ref: str, has_key: bool) -> None:
        self.shell, self.output = shell, output
        self.env = {"GITHUB_EVENT_NAME": event, "GITHUB_REF_NAME": ref, "GITHUB_REPOSITORY": "Vendor/Piko",
                    "GITHUB_SERVER_URL": "https://example.com", "GITHUB_ACTOR": "ann",
                    "GITHUB_OUTPUT": output.name, "RELEASE_URL": "https://example.com/release"}
        key = subprocess.check_output(["openssl", "ecparam", "-name", "prime256v1", "-genkey"], text=True)
        self.context = {"github.token": "token", "secrets.SIGNING_KEY": key if has_key else "",
                        "secrets.SIGNING_KEY != ''": str(has_key).lower()}
        self.conditions = {None: True, "github.event_name == 'push'": event == "push"}

    def expand(self, values: dict, prefix: str = "") -> dict:
        return {prefix + name: self.context[text.strip("${ }")] for name, text in values.items()}

    def run(self, name: str) -> None:
        job = JOBS[name]
        for step in job["steps"]:
            if "run" in step and self.conditions[job.get("if")] and self.conditions[step.get("if")]:
                self.output.write_text("")
                self.shell(step["run"], self.env | self.expand(step.get("env", {})))
                outputs = self.output.read_text().splitlines()
                self.context |= dict(f"steps.{step['id']}.outputs.{line}".split("=", 1) for line in outputs)
        self.context |= self.expand(job.get("outputs", {}), f"needs.{name}.outputs.")
