# SPDX-License-Identifier: MIT
# The jobs `publish` and `pull` of .github/workflows/release.yml, step by step. Scripts in place of skopeo and gh record
# what they would transfer. test_release.py has the real tools.

import os
import pathlib
import re
import subprocess

import pytest
from harness.helm import SECRET, Helm
from harness.piko import ROOT
from harness.workflow import Workflow

pytestmark = [pytest.mark.plain("no program runs"), pytest.mark.tokenless("no program runs"), pytest.mark.require("helm")]

VERSION = "7.8.9"
FILES = [f"piko_{VERSION}_{end}" for end in ("linux_amd64.deb", "relink_amd64.tar.gz", "image.tar")] + ["install.sh"]
RECORDER = '#!/bin/sh\ncat >/dev/null\necho "$@" >>"$0.words"\ncase $* in *--src-no-creds*) [ ! -e private ] ;; esac\n'


def publish(checkout: pathlib.Path, event: str = "push", ref: str = f"v{VERSION}", has_key: bool = True) -> None:
    for name in ("scripts", "charts", "README.md", "CHANGELOG.md", "LICENSE"):
        (checkout / name).symlink_to(ROOT / name)
    files = {f"dist/{name}": "" for name in FILES} | {"bin/skopeo": RECORDER, "bin/gh": RECORDER, "output": ""}
    for name, text in files.items():
        (checkout / name).parent.mkdir(exist_ok=True)
        (checkout / name).write_text(text)
        (checkout / name).chmod(0o755)

    def shell(script: str, env: dict) -> None:
        env = os.environ | env | {"PATH": f"{checkout}/bin:{os.environ['PATH']}"}
        subprocess.run(["bash", "-ec", script], cwd=checkout, env=env, stdin=subprocess.DEVNULL, check=True)

    workflow = Workflow(shell, checkout / "output", event, ref, has_key)
    workflow.run("publish")
    workflow.run("pull")


def test_the_published_charts_have_the_version_and_the_image_of_the_release(tmp_path: pathlib.Path) -> None:
    publish(tmp_path)
    *_, push, pull = (tmp_path / "bin/skopeo.words").read_text().splitlines()
    pushed = push.split()[-1].removeprefix("docker://")
    assert f"--src-no-creds docker://{pushed} " in pull
    assert pushed.endswith(f"/vendor/piko:{VERSION}")
    uploaded = (tmp_path / "bin/gh.words").read_text().split()
    assert {f"dist/{name}" for name in [*FILES, "SHA256SUMS.sig"]} <= set(uploaded)
    for chart, values in {"piko": SECRET, "piko-agent": "url: http://piko:8001"}.items():
        name = f"{chart}-{VERSION}.tgz"
        assert f"dist/{name}" in uploaded and name in (tmp_path / "dist/SHA256SUMS").read_text()
        items = Helm(tmp_path).template(chart=tmp_path / "dist" / name, values=values)
        [pods] = [item["spec"]["template"] for (kind, _), item in items.items() if kind in ("StatefulSet", "Deployment")]
        assert [container["image"] for container in pods["spec"]["containers"]] == [pushed]


def test_the_notes_describe_the_product_before_its_changes_and_have_no_relative_link(tmp_path: pathlib.Path) -> None:
    version = re.search(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1]
    publish(tmp_path, ref=f"v{version}")
    notes = (tmp_path / "notes.md").read_text()
    parts = ["piko is a self-hosted tunnel", "https://example.com/release/install.sh", "piko agent http", f"## {version}"]
    assert sorted(parts, key=notes.index) == parts and "make " not in notes.partition(f"## {version}")[0]
    for link in re.findall(r"\]\(([^)#]*)", notes):
        assert link.startswith("https://"), link
        path = link.removeprefix(f"https://example.com/Vendor/Piko/blob/v{version}/")
        assert path == link or (ROOT / path).exists(), link


@pytest.mark.parametrize("ref, has_key", [("main", False), (f"v{VERSION}", True)])
def test_a_manual_run_signs_but_publishes_nothing(tmp_path: pathlib.Path, ref: str, has_key: bool) -> None:
    publish(tmp_path, "workflow_dispatch", ref, has_key)
    assert {"SHA256SUMS.sig", f"piko-{VERSION}.tgz"} <= set(os.listdir(tmp_path / "dist"))
    assert (tmp_path / "bin/skopeo.words").read_text() == f"copy --all oci-archive:dist/piko_{VERSION}_image.tar dir:image\n"
    assert not (tmp_path / "bin/gh.words").exists()


def test_a_tag_is_not_signed_with_a_temporary_key(tmp_path: pathlib.Path) -> None:
    with pytest.raises(subprocess.CalledProcessError, match="scripts/sign"):
        publish(tmp_path, has_key=False)


def test_a_private_image_fails_the_run_and_the_error_names_the_setting(tmp_path: pathlib.Path, capfd) -> None:
    (tmp_path / "private").touch()
    with pytest.raises(subprocess.CalledProcessError):
        publish(tmp_path)
    assert "Change visibility" in capfd.readouterr().out
