# SPDX-License-Identifier: MIT
# The guide's servers behind their ingress, a customer's agents and psql through a forward, as the network sees them.

import contextlib
import secrets

import pytest
from harness.usage import eventually

from .capture import Capture
from .cluster import INGRESS

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

NAMESPACE, DOMAIN = "capture", "old.example.com"
PROXY, UPSTREAM, ADMIN = 8000, 8001, 8002
# The beginning of each JWT, also of those that commands sign for themselves.
TOKEN = "eyJhbGciOi"


@pytest.fixture
def shell(kubernetes, reader):
    """Runs a script in the namespace of a new release."""

    def run(script):
        return reader.shell(f"export KUBECONFIG=$HOME/{NAMESPACE}.config\n{script}")

    run(f"""
        cp .kube/config "$KUBECONFIG"
        kubectl create namespace {NAMESPACE}
        kubectl config set-context --current --namespace {NAMESPACE}
        kubectl create secret tls piko-web --cert cert.pem --key key.pem
        helm install piko ./charts/piko -f piko.yaml --set domain={DOMAIN}
        kubectl rollout status statefulset/piko""")
    yield run
    run(f"[ ! -e {NAMESPACE}.pids ] || kill $(cat {NAMESPACE}.pids); rm -f {NAMESPACE}.pids")
    kubernetes.kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def test_only_the_hop_from_the_ingress_shows_tokens_and_payloads(kubernetes, shell):
    assert "insecure" not in shell("helm get manifest piko").lower()
    kubernetes.wait_for_route(DOMAIN, "/piko/v1/upstream/any", 401)
    kubernetes.wait_for_route(f"any.{DOMAIN}", "/", 401)
    nodes, ingress = ({pod["status"]["podIP"] for pod in kubernetes.pods(name)} for name in (NAMESPACE, "traefik"))
    path, row = secrets.token_hex(16), secrets.token_hex(16)
    admin, url = "kubectl exec piko-0 -- /piko", f"--connect.url https://{DOMAIN}"

    def repeat_until_it_crosses_nodes(port, work):
        """The ingress may choose the node with the tunnel, and at first it knows only one."""

        def crosses():
            capture.read()
            work()
            return any(flow.destination_port == port and {flow.source, flow.destination} <= nodes and len(payload) > 100
                       for flow, payload, _ in capture.read())

        eventually(crosses, 30, f"a node sends to the port {port} of a peer")

    def request():
        assert kubernetes.fetch(f"{INGRESS}:443", f"/{path}", client, f"acme-web.{DOMAIN}") == (200, "hello\n")

    def query():
        psql = f"""psql -U postgres -Atc "select '{row}'" """
        assert row in shell(f"piko forward acme-db {url} --connect.token-file capture-ann.token -- {psql}").split()

    def has_agents():
        return {"acme-db", "acme-web"} <= set(shell(f"{admin} server status agents").split())

    with contextlib.closing(Capture([kubernetes.control, *kubernetes.workers, kubernetes.outside])) as capture:
        client = shell(f"{admin} token client '*' --name ann | tee capture-ann.token").strip()
        shell(f"""
            {admin} server tenant add acme > capture-acme.token
            for listener in "tcp acme-db 5432" "http acme-web 3000"; do
                piko agent $listener {url} --connect.token-file capture-acme.token --connect.tunnels 1 &
                echo $! >> {NAMESPACE}.pids
            done""")
        eventually(has_agents, 60, "the customer's agents")
        repeat_until_it_crosses_nodes(ADMIN, has_agents)
        repeat_until_it_crosses_nodes(PROXY, request)
        repeat_until_it_crosses_nodes(PROXY, query)

    def is_ingress_hop(flow):
        ends = {flow.source: flow.source_port, flow.destination: flow.destination_port}
        return bool(ends.keys() & ingress) and any(ends.get(node) in (PROXY, UPSTREAM) for node in nodes)

    print(f"{len(capture.packets)} packets")
    readable = {text: capture.flows_with(text) for text in (TOKEN, path, "hello\n", row)}
    assert all(any(map(is_ingress_hop, flows)) for flows in readable.values()), "the capture finds each text"
    assert not {(text, flow) for text, flows in readable.items() for flow in flows if not is_ingress_hop(flow)}
