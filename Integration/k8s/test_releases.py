# SPDX-License-Identifier: MIT
# Other releases than the recommended one, each in a namespace of its own: the previous one, the smallest, and one with
# a load balancer.

import json
import re

import pytest
from harness.guide import blocks
from harness.needs import PREVIOUS_COMMIT, PREVIOUS_VERSION
from harness.piko import ROOT

from .cluster import DIRECT, INGRESS, is_ready
from .traffic import Traffic

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

# Separate keys, and an open admin port.
OLD_RELEASE = f"""
git -C {ROOT} archive --prefix=old/ {PREVIOUS_COMMIT} charts/piko | tar -x
for name in agents clients; do
    openssl rand -hex 32 | tr -d '\\n' > $name.key
    kubectl create secret generic piko-$name --from-file=hmac_secret_key=$name.key
done
helm install piko old/charts/piko -f - <<EOF
image: {{repository: registry.example.com/piko}}
persistence: {{enabled: true}}
insecure: true
domain: old.example.com
publicAgents: true
tokens:
  upstream: {{existingSecret: piko-agents}}
  proxy: {{existingSecret: piko-clients}}
ingress: {{enabled: true, className: traefik, tlsSecret: piko-web}}
EOF
kubectl rollout status statefulset/piko
PIKO_HMAC_SECRET_KEY=$(cat agents.key) piko token agent my-app > old-agent.token
PIKO_HMAC_SECRET_KEY=$(cat clients.key) piko token client my-app > old-client.token
piko agent http my-app 3000 --connect.url https://old.example.com --connect.token-file old-agent.token &
# The nodes of this chart may not have met yet.
until kubectl exec piko-0 -- /piko server status cluster nodes | grep -c active | grep 3; do sleep 1; done
curl -f --retry 5 -H "Authorization: Bearer $(cat old-client.token)" https://my-app.old.example.com/
"""


@pytest.fixture
def namespace(request, kubernetes, reader):
    """A new current namespace with the certificate."""
    name = request.node.name.replace("_", "-")[:40].strip("-")
    reader.shell(f"""
        kubectl create namespace {name}
        kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace {name}
        kubectl create secret generic piko-web --from-file=tls.crt=cert.pem --from-file=tls.key=key.pem \\
            --from-file=ca.crt="$SSL_CERT_FILE" --type kubernetes.io/tls""")
    yield name
    kubernetes.kubectl("delete", "namespace", name, "--wait=false")
    kubernetes.kubectl("config", "set-context", "--current", "--namespace", "piko")


def follow_notes(reader, notes):
    """Runs the commands that Helm has printed, and ends those in the background."""
    commands = re.findall(r"^  (\S.*)", notes.partition("\nNOTES:\n")[2], re.MULTILINE)
    return reader.shell("\n".join([*commands, "kill $(jobs -p)"]))


def test_an_upgrade_from_the_previous_chart_its_rollback_and_the_adoption_of_the_secret(kubernetes, reader, namespace):
    def statuses():
        """Of each port, without a token and with the old one."""
        node = next(filter(is_ready, kubernetes.pods(namespace)))["status"]["podIP"]
        doors = [("/", "my-app.old.example.com", "old-client"), ("/piko/v1/upstream/my-app", "old.example.com", "old-agent")]
        found = [kubernetes.fetch(f"{INGRESS}:443", path, token, host)[0]
                 for path, host, name in doors for token in (None, reader.token(name))]
        return [*found, kubernetes.fetch(f"{node}:8002", "/metrics")[0]]

    def pods():
        return {pod["metadata"]["uid"] for pod in kubernetes.pods(namespace)}

    reader.shell(OLD_RELEASE)
    before, old_pods = statuses(), pods()
    assert before[:3] == [401, 200, 401] and before[3] != 401 and before[4] == 200
    [upgrade] = re.findall(r"`(helm upgrade piko .*?)`", (ROOT / "docs/operations/upgrades.md").read_text())
    with Traffic(kubernetes, "old.example.com", "old-client.token", "my-app") as traffic:
        reader.shell(f"{upgrade} --set insecure=true\nkubectl rollout status statefulset/piko")
        assert statuses() == before and not pods() & old_pods
        reader.shell("helm rollback piko; kubectl rollout status statefulset/piko")
        assert statuses() == before and PREVIOUS_VERSION in reader.shell("kubectl exec piko-0 -- /piko --version")
        reader.shell(f"{upgrade} --set insecure=true\nkubectl rollout status statefulset/piko")
        reader.shell(*blocks("operations/migrating", "Adopt the secret in a running cluster"))
        assert statuses() == [*before[:4], 401]
        reader.shell("helm upgrade piko ./charts/piko --reuse-values --set insecure=false; kubectl rollout status statefulset/piko")
    assert not traffic.lost()


def test_the_manifests_replace_the_previous_ones_and_require_tokens(kubernetes, reader, namespace):
    edit = "s|(image: \"?)piko:|\\1registry.example.com/piko:|; s|piko.example.com|old.example.com|g"
    apply = f"sed -E '{edit}' | kubectl apply -f -"
    ready = "kubectl wait statefulset/piko --for=jsonpath='{.status.readyReplicas}'=3 --timeout=90s"

    reader.shell(f"""
        openssl rand -hex 32 | kubectl create secret generic piko-secret --from-file=secret=/dev/stdin
        git -C {ROOT} show {PREVIOUS_COMMIT}:docker/kubernetes/server.yaml | {apply}
        {ready}
        for name in server ingress; do cat docker/kubernetes/$name.yaml | {apply}; done
        kubectl rollout status statefulset/piko --timeout=180s
        kubectl exec piko-0 -- /piko token client hello > hello.token
        kubectl exec piko-0 -- /piko token agent hello | kubectl create secret generic hello-agent --from-file=token=/dev/stdin
        cat docker/kubernetes/agent.yaml | {apply}
        kubectl rollout status deployment/hello --timeout=90s""")
    kubernetes.wait_for_route("hello.old.example.com", "/", 200, reader.token("hello"))
    assert kubernetes.fetch(f"{INGRESS}:443", "/", None, "hello.old.example.com")[0] == 401


def test_the_smallest_release_and_its_notes(reader, namespace):
    install = ("helm install piko ./charts/piko --set image.repository=registry.example.com/piko"
               " --set secret.create=true --set persistence.enabled=true --set persistence.size=1Gi")
    assert "trusted_proxies" in reader.shell(f"! {install} --set ingress.enabled=true,domain=piko.example.com 2>&1")
    assert "hello\n" in follow_notes(reader, reader.shell(install))
    assert "secret_file" in reader.shell("kubectl get configmap piko -o yaml")


def test_a_load_balancer_with_an_existing_secret_and_one_node(kubernetes, reader, namespace):
    reader.follow("Argo CD, or no Helm")
    notes = reader.shell(
        "helm install piko ./charts/piko -f public.yaml -f certificate.yaml -f argo.yaml --set replicaCount=1"
        " --set domain=direct.example.com,tls.proxy.ownAuthority=true,service.spec.externalTrafficPolicy=Cluster")
    kubernetes.assign_address(namespace, "piko-lb", DIRECT)
    assert "hello\n" in follow_notes(reader, notes) and "WARNING" not in notes
    service = json.loads(kubernetes.kubectl("get", "service", "piko-lb", "-o", "json"))
    assert 8001 not in [port["port"] for port in service["spec"]["ports"]]
    assert kubernetes.fetch(f"{DIRECT}:443", "/", None, "my-app.direct.example.com")[0] == 401
