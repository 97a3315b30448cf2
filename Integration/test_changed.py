# SPDX-License-Identifier: MIT
# Which tests `make changed` runs for a changed file.

import pathlib
import subprocess
import sys

import pytest

SCRIPT = pathlib.Path(__file__).resolve().parent.parent / "scripts" / "changed"


@pytest.mark.parametrize(
    ("file", "wanted", "unwanted"),
    [
        ("Sources/PikoCore/Sites/SiteTable.swift", "SiteTableTests", "HTTPDateTests"),
        ("Sources/PikoControl/Web/dashboard.js", "Integration/test_pages.py", "Integration/test_tcp.py"),
        ("Tests/PikoCoreTests/HTTP/HTTPDateTests.swift", "HTTPDateTests", "SiteTableTests"),
        ("Tests/PikoCoreTests/Gossip/SimulatedCluster.swift", "GossipClusterTests", "HTTPDateTests"),
        ("Tests/EngineC/test_timer.c", "timer", "tls"),
        ("Tests/EngineC/tls_support.c", "tls", "timer"),
        ("Integration/test_udp.py", "Integration/test_udp.py", "Integration/test_tcp.py"),
        ("Integration/harness/helm.py", "Integration/packaging/test_chart.py", "Integration/test_tcp.py"),
    ],
)
def test_a_changed_file_selects_the_tests_that_use_it(file: str, wanted: str, unwanted: str) -> None:
    selected = subprocess.check_output([sys.executable, SCRIPT, "--list", file], text=True).split()
    assert wanted in selected
    assert unwanted not in selected
