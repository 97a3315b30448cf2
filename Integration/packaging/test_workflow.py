# SPDX-License-Identifier: MIT
# The job `publish` of .github/workflows/release.yml, step by step. Scripts in place of skopeo and gh record what it
# would upload.

import os
import pathlib
import subprocess

import pytest
import yaml
from harness.helm import Helm
from harness.piko import ROOT

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs")]

VERSION = "7.8.9"
FILES = [f"piko_{VERSION}_{end}" for end in ("linux_amd64.deb", "relink_amd64.tar.gz", "image.tar")] + ["install.sh"]
RECORDER = '#!/bin/sh\ncat >/dev/null\nprintf "%s\\n" "$@" >>"$0.words"\n'


def publish(checkout: pathlib.Path) -> None:
    for name in ("scripts", "charts", "CHANGELOG.md", "LICENSE"):
        (checkout / name).symlink_to(ROOT / name)
    files = {f"dist/{name}": "" for name in FILES} | {"bin/skopeo": RECORDER, "bin/gh": RECORDER, "env": ""}
    for name, text in files.items():
        (checkout / name).parent.mkdir(exist_ok=True)
        (checkout / name).write_text(text)
        (checkout / name).chmod(0o755)
    env = os.environ | {
        "PATH": f"{checkout}/bin:{os.environ['PATH']}",
        "GITHUB_REF_NAME": f"v{VERSION}", "GITHUB_REPOSITORY": "Vendor/Piko", "GITHUB_ACTOR": "ann", "TOKEN": "token",
        "GITHUB_ENV": str(checkout / "env"), "RELEASE_URL": "https://example.com/release",
        "SIGNING_KEY": subprocess.check_output(["openssl", "ecparam", "-name", "prime256v1", "-genkey"], text=True),
    }
    for step in yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]["publish"]["steps"]:
        env |= dict(line.split("=", 1) for line in (checkout / "env").read_text().splitlines())
        subprocess.run(["bash", "-ec", step.get("run", "")], cwd=checkout, env=env, stdin=subprocess.DEVNULL, check=True)


@pytest.mark.require("helm")
def test_the_published_charts_have_the_version_and_the_image_of_the_release(tmp_path: pathlib.Path) -> None:
    publish(tmp_path)
    pushed = (tmp_path / "bin/skopeo.words").read_text().split()[-1].removeprefix("docker://")
    assert pushed.endswith(f"/vendor/piko:{VERSION}")
    uploaded = (tmp_path / "bin/gh.words").read_text().split()
    assert {f"dist/{name}" for name in [*FILES, "SHA256SUMS.sig"]} <= set(uploaded)
    for chart, values in {"piko": "", "piko-agent": "url: http://piko:8001"}.items():
        name = f"{chart}-{VERSION}.tgz"
        assert f"dist/{name}" in uploaded and name in (tmp_path / "dist/SHA256SUMS").read_text()
        items = Helm(tmp_path).template(chart=tmp_path / "dist" / name, values=values)
        [pods] = [item["spec"]["template"] for (kind, _), item in items.items() if kind in ("StatefulSet", "Deployment")]
        assert [container["image"] for container in pods["spec"]["containers"]] == [pushed]
