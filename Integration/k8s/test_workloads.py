# SPDX-License-Identifier: MIT
# The Kubernetes recipe of docs/security/workloads.md, with another namespace and domain than the guide's servers have.

import re

import pytest
from harness.usage import eventually
from harness.workloads import FILES, PAGE

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

NAMESPACE, DOMAIN = "workloads", "old.example.com"


def test_a_pod_reaches_a_database_with_its_projected_token_and_another_account_does_not(kubernetes, reader):
    def shell(script):
        return reader.shell(f"export KUBECONFIG=$HOME/{NAMESPACE}.config\n{script}")

    files = {"piko.yaml": (reader.home / "piko.yaml").read_text(), **FILES}
    for name in ("piko.yaml", "workloads.yaml", "report.yaml"):
        text = files[name].replace("piko.example.com", DOMAIN).replace("account:piko:", f"account:{NAMESPACE}:")
        (reader.home / name).write_text(text)

    shell(f"""
        cp .kube/config "$KUBECONFIG"
        kubectl create namespace {NAMESPACE}
        kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace {NAMESPACE}
        kubectl create secret tls piko-web --cert cert.pem --key key.pem
        helm install piko ./charts/piko -f piko.yaml
        kubectl rollout status statefulset/piko
        kubectl exec piko-0 -- /piko token agent db-orders > orders.token""")
    kubernetes.wait_for_route(DOMAIN, "/piko/v1/upstream/any", 401)
    shell(f"piko agent tcp db-orders 5432 --connect.url https://{DOMAIN} --connect.token-file orders.token &")

    [recipe] = re.findall(r"^```sh\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)
    assert "PostgreSQL" in shell(recipe)

    shell("sed 's/: report/: other/' report.yaml > other.yaml; kubectl create sa other; kubectl apply -f other.yaml")
    refusal = f"system:serviceaccount:{NAMESPACE}:other"
    eventually(lambda: refusal in shell("kubectl logs other -c database || true"), 60, "the refusal in the sidecar's log")
    [pod] = [pod for pod in kubernetes.pods(NAMESPACE) if pod["metadata"]["name"] == "other"]
    assert kubernetes.fetch(f"{pod['status']['podIP']}:5000", "/ready")[0] == 503
    assert "waiting" in pod["status"]["containerStatuses"][0]["state"], "the application has not started"
    kubernetes.kubectl("delete", "namespace", NAMESPACE, "--wait=false")
