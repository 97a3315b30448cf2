# SPDX-License-Identifier: MIT
# `piko forward network` in a pod with the `restricted` profile. The customer runs Kubernetes too, so its database has
# the name of a Service of this cluster.

import shutil

import pytest
from harness.piko import binary
from harness.real import postgres_tools
from harness.tokens import SECRET, token
from harness.usage import eventually

from .cluster import OUTSIDE
from .images import Image

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

NAMESPACE, IMAGE = "vendor", "registry.example.com/sync:1"
DATABASE = f"db.{NAMESPACE}.svc.cluster.local"
RESTRICTED = {
    "runAsNonRoot": True, "allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
}


def test_psql_in_a_restricted_pod_reaches_the_customers_service_and_not_the_local_one(kubernetes, reader):
    image = Image(kubernetes.directory, [IMAGE], "999").add(binary(), postgres_tools() / "psql", *map(shutil.which, ["sh", "unshare"]))
    image.load(kubernetes.workers[:1])
    (reader.home / "customer-hosts").write_text(f"{OUTSIDE} down.corp\n127.0.0.1 {DATABASE}\n")
    reader.shell(f"""
        kubectl create namespace {NAMESPACE}
        kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted
        kubectl -n {NAMESPACE} create service clusterip db --tcp 5432
        piko server --insecure --proxy.bind-addr {OUTSIDE}:9000 --proxy.auth.hmac-secret-key '{SECRET}' \\
            --upstream.bind-addr 127.0.0.1:9001 --admin.bind-addr 127.0.0.1:9002 --cluster.gossip.bind-addr 127.0.0.1:9003 &
        echo $! > vendor.pids
        unshare -m sh -c 'mount --bind customer-hosts /etc/hosts && exec "$@"' sh \\
            piko agent network acme down.corp:5432,{DATABASE}:5432,127.0.0.1:5432 --connect.url http://127.0.0.1:9001 &
        echo $! >> vendor.pids
        until [[ $(curl -s 127.0.0.1:9002/status/upstream/endpoints) = *acme* ]]; do sleep 0.2; done""")

    # The hosts are in a variable, because names in the command line are a hint to the forward.
    variables = {
        "PIKO_CONNECT_URL": f"http://{OUTSIDE}:9000", "PIKO_CONNECT_TOKEN": token(sub="sync"), "PIKO_INSECURE": "1",
        "PGHOST": f"down.corp,{DATABASE}", "PGUSER": "postgres", "PGTARGETSESSIONATTRS": "read-write",
    }
    container = {
        "name": "sync", "image": IMAGE, "securityContext": RESTRICTED,
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "command": [binary().name, "forward", "network", "acme", "--", "sh", "-c", "! unshare --user sh -c : && psql -Atc 'select version()'"],
    }
    spec = {"containers": [container], "restartPolicy": "Never", "nodeName": kubernetes.workers[0].name}
    try:
        kubernetes.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "sync", "namespace": NAMESPACE}, "spec": spec})
        eventually(lambda: kubernetes.pods(NAMESPACE)[0]["status"]["phase"] in ("Succeeded", "Failed"), 120, "the pod ends")
        log = kubernetes.kubectl("-n", NAMESPACE, "logs", "sync")
        assert kubernetes.pods(NAMESPACE)[0]["status"]["phase"] == "Succeeded" and "PostgreSQL" in log, log
    finally:
        reader.shell(f"kill $(cat vendor.pids); kubectl delete namespace {NAMESPACE} --wait=false")
