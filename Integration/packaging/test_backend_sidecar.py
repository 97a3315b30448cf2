# SPDX-License-Identifier: MIT
# The Compose file of "Connect your backend", in real containers. customers/test_backends.py sends queries through its
# forward.

import json

import pytest
from harness.guide import blocks

pytestmark = [pytest.mark.long, pytest.mark.timeout(300), pytest.mark.require("catatonit", "curl")]
TOOLS = "localhost/piko-backend:test"


def test_the_backend_keeps_its_ports_when_either_container_restarts(containers, image, tmp_path):
    text = blocks("use-cases/connect-your-backend", "2. Run the forward as a sidecar")[1]
    lines = [f"    image: {image if '/piko:' in line else TOOLS}" if "image:" in line else line for line in text.split("\n")]
    (tmp_path / "compose.yaml").write_text("\n".join(lines))
    (tmp_path / "backend.env").write_text("PROXY_URL=http://127.0.0.1:1\nPROXY_TOKEN=token\nFORWARD_PASSWORD=sesame\n")
    (tmp_path / "secrets").mkdir(0o700)
    (tmp_path / "secrets/password").write_text("sesame\n")
    (tmp_path / "secrets/password").chmod(0o644)
    containers.pack(TOOLS, "/usr/bin/sleep", "/usr/bin/curl", command="sleep inf")

    def compose(*words):
        containers.compose("piko-backend", tmp_path / "compose.yaml", "--env-file", tmp_path / "backend.env", *words, env={})

    def port(customer):
        curl = f"curl -fsS --retry 5 --retry-connrefused -X PUT -u :sesame 127.0.0.1:1080/ports/{customer}/db.corp:5432"
        return json.loads(containers.run("podman", "exec", "piko-backend_backend_1", *curl.split()))["port"]

    try:
        compose("up", "-d")
        first = port("acme")
        for name in "forward", "backend":
            containers.run("podman", "restart", "-t", "1", f"piko-backend_{name}_1")
            assert port(name) != first and port("acme") == first
    finally:
        compose("down", "-v", "-t", "1")
        containers.run("podman", "image", "rm", TOOLS)
