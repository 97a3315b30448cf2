# SPDX-License-Identifier: MIT
# The backup of docs/operations/backup.md restores a release whose namespace and volumes are lost.

import re
import shutil

import pytest
from harness.guide import blocks
from harness.piko import ROOT
from harness.usage import eventually

from .cluster import is_ready
from .images import Image

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]


def enter(namespace):
    return f"""
        kubectl create namespace {namespace}
        kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace {namespace}
    """


def test_a_backup_restores_tenants_tokens_and_revocations_on_every_node(kubernetes, reader):
    def nodes():
        return [pod["status"]["podIP"] for pod in kubernetes.pods("restored") if is_ready(pod)]

    def is_restored(node):
        token = reader.token("backup")
        tenants, revoked = (kubernetes.fetch(f"{node}:8002", path, token)[1] for path in ("/tenants", "/revoked"))
        return '"acme"' in tenants and "lost-laptop" in revoked

    names = re.findall(r"image: (.*)", (ROOT / "docker/backup-pod.yaml").read_text())
    busybox = Image(kubernetes.directory, names, "0").add(shutil.which("busybox"))
    for applet in ("sleep", "tar"):
        (busybox.root / "bin" / applet).symlink_to("busybox")
    busybox.load(kubernetes.workers)

    backup, restore = blocks("operations/backup", "Kubernetes")
    try:
        reader.shell(enter("lost") + """
            helm install piko ./charts/piko --wait \\
                --set image.repository=registry.example.com/piko,secret.create=true,persistence.enabled=true
            kubectl exec piko-0 -- /piko token admin > backup.token
            kubectl exec piko-0 -- /piko server tenant add acme
            kubectl exec piko-0 -- /piko server revoke lost-laptop""")
        reader.shell(f"exec </dev/null\n{backup}")
        kubernetes.kubectl("delete", "namespace", "lost", "--wait=false")
        eventually(lambda: not kubernetes.pods("lost"), 120, "the old nodes stop")

        reader.shell(enter("restored") + restore)
        eventually(lambda: len(nodes()) == 3, 120, "the new nodes start")
        eventually(lambda: all(map(is_restored, nodes())), 30, "each node has the state")
    finally:
        kubernetes.kubectl("delete", "namespace", "lost", "restored", "--wait=false", "--ignore-not-found")
        kubernetes.kubectl("config", "set-context", "--current", "--namespace", "piko")
