# SPDX-License-Identifier: MIT
# Which tests `make changed` runs for a changed file.

import pathlib
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]


@pytest.mark.parametrize(
    ("file", "wanted", "unwanted"),
    [
        ("Sources/PikoCore/Sites/SiteTable.swift", "SiteTableTests", "HTTPDateTests"),
        ("Sources/PikoDiagnostics/Web/lists.js", "Integration/operations", "Integration/tcp"),
        ("Sources/PikoControl/Tunnels/TunnelUpstreams.swift", "Integration/routing", "HTTPDateTests"),
        ("Tests/PikoCoreTests/HTTP/HTTPDateTests.swift", "HTTPDateTests", "SiteTableTests"),
        ("Tests/PikoClusterTests/Model/SimulatedCluster.swift", "GossipClusterTests", "HTTPDateTests"),
        ("Tests/EngineC/test_timer.c", "timer", "tls"),
        ("Tests/EngineC/tunnel_support.c", "tls", "HTTPDateTests"),
        ("Tests/vectors/tunnel.json", "tunnel_vectors", "timer"),
        ("Integration/udp/test_udp.py", "Integration/udp/test_udp.py", "Integration/tcp/test_tcp.py"),
        ("Integration/harness/helm.py", "Integration/packaging/test_chart.py", "Integration/tcp/test_tcp.py"),
    ],
)
def test_a_changed_file_selects_the_tests_that_use_it(file: str, wanted: str, unwanted: str) -> None:
    command = [sys.executable, ROOT / "scripts/changed", "--list", ROOT / file]
    selected = subprocess.check_output(command, text=True).split()
    assert wanted in selected
    assert unwanted not in selected
