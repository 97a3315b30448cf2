# SPDX-License-Identifier: MIT
# docs/reference/metrics.md says what the program says about its metrics.

import subprocess

import pytest
from harness.piko import ROOT, binary


@pytest.mark.plain("the script starts processes of its own")
@pytest.mark.tokenless("the script starts processes of its own")
def test_the_page_has_every_metric(tmp_path):
    command = [ROOT / "scripts/metrics-page", binary()]
    page = subprocess.run(command, check=True, capture_output=True, text=True, timeout=50).stdout
    assert (ROOT / "docs/reference/metrics.md").read_text() == page, "run `make docs` and commit the page"
