# SPDX-License-Identifier: MIT
# The recommended setup of docs/use-cases/kubernetes.md, step by step, and then its life under load.

import base64
import concurrent.futures
import contextlib
import json
import re
import socket
import time
import urllib.parse

import pytest
import yaml
from harness.piko import ROOT
from harness.usage import eventually

from . import policies
from .cluster import INGRESS, OUTSIDE, is_ready
from .page import blocks
from .traffic import Traffic

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

DOMAIN = "piko.example.com"
SERVERS = "app.kubernetes.io/name=piko"


def visit(kubernetes, endpoint, token):
    return kubernetes.fetch(f"{INGRESS}:443", "/", token, f"{endpoint}.{DOMAIN}")[0]


def wait_for_routes(kubernetes):
    kubernetes.wait_for_route(f"any.{DOMAIN}", "/", 401)
    kubernetes.wait_for_route(DOMAIN, "/piko/v1/upstream/any", 401)


def servers(kubernetes):
    return kubernetes.pods("piko", SERVERS)


def identities(kubernetes):
    """Changes when a server restarts."""
    return {(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in servers(kubernetes)}


def admin_address(pod):
    return f"{pod['status'].get('podIP')}:8002"


def views(kubernetes, token):
    """For each ready server, the nodes that are active in its view. By address, since a new pod has the old one's name."""
    found = {}
    for pod in filter(is_ready, servers(kubernetes)):
        status, body = kubernetes.fetch(admin_address(pod), "/status/cluster/nodes", token)
        assert status == 200, body
        found[admin_address(pod)] = {node["admin_addr"] for node in json.loads(body) if node["status"] == "active"}
    return found


def is_one_cluster(kubernetes, token, size):
    found = views(kubernetes, token)
    return len(found) == size and all(view == found.keys() for view in found.values())


def time_joining(kubernetes, token):
    """When the first new pod is ready, and for how long the three nodes then run without being one cluster.

    Old pods drain for different times. The first new pod may join them, seconds before the last new one is created.
    A node can be a member some seconds before it is ready itself. That does no harm: it gets no requests until then.
    """

    def new_pods():
        return [pod for pod in servers(kubernetes) if "deletionTimestamp" not in pod["metadata"]]

    def have_met():
        new = set(map(admin_address, new_pods()))
        found = views(kubernetes, token)
        return len(new) == 3 and found and all(view == new for view in found.values())

    eventually(lambda: any(map(is_ready, servers(kubernetes))), 120, "a new pod is ready")
    first = time.time()
    eventually(lambda: [pod["status"]["phase"] for pod in new_pods()] == ["Running"] * 3, 120, "three new pods run")
    running = time.time()
    eventually(have_met, 60, "each ready node has all three as members")
    joined = time.time() - running
    eventually(lambda: is_one_cluster(kubernetes, token, 3), 15, "all three are ready")
    print(f"one cluster in {joined:.1f} s; all ready {time.time() - first:.1f} s after the first ready pod")
    return first, joined


def start_pod(kubernetes, namespace, name, image, command, **spec):
    container = {"name": name, "image": f"registry.example.com/{image}:1", "command": command, **spec.pop("container")}
    kubernetes.apply({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace},
        "spec": {"nodeName": "worker-1", "containers": [container], **spec}})
    return eventually(lambda: next(filter(is_ready, kubernetes.pods(namespace)), None), 60, f"{name} is ready")


@pytest.fixture
def traffic(kubernetes):
    """To an agent outside, a sidecar and a discovered Service, and a psql session to the tenant."""
    policies.enforce(kubernetes, "piko", "piko")
    return Traffic(kubernetes, DOMAIN, "ann.token", "my-app", "hello", "shop", "acme-db")


def test_install_makes_one_private_cluster_on_three_machines(kubernetes, reader):
    reader.follow("1. Build the image")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        install = pool.submit(reader.follow, "2. Install the servers")
        # Signed outside, so that the token exists before the first pod does.
        secrets = "/api/v1/namespaces/piko/secrets?fieldSelector=metadata.name=piko-secret"
        [secret] = eventually(lambda: kubernetes.get(secrets)["items"] or install.done() and install.result(), 60, "a secret")
        file = kubernetes.write("generated-secret", base64.b64decode(secret["data"]["secret"]).decode())
        _, joined = time_joining(kubernetes, kubernetes.outside.run("piko", "token", "admin", "--secret-file", file).strip())
    assert joined < 5
    assert "node piko-0 is ready" in install.result()
    assert len({pod["spec"]["nodeName"] for pod in servers(kubernetes)}) == 3

    policies.enforce(kubernetes, "piko", "piko")
    wait_for_routes(kubernetes)
    tokens = {kind: reader.shell(f"admin token {kind}").strip() for kind in ("agent '*'", "client '*'", "admin")}
    doors = {
        "agent '*'": (f"{INGRESS}:443", "/piko/v1/upstream/any", DOMAIN),
        "client '*'": (f"{INGRESS}:443", "/", f"any.{DOMAIN}"),
        "admin": (admin_address(servers(kubernetes)[0]), "/metrics", None),
    }
    for kind, (address, path, host) in doors.items():
        for token in (None, "junk", *tokens.values()):
            assert (kubernetes.fetch(address, path, token, host)[0] == 401) == (token != tokens[kind]), kind


def test_an_agent_outside_and_a_tenant(kubernetes, reader):
    assert "hello\n" in reader.follow("3. Connect an agent from outside")
    reader.follow("4. Add a tenant with a database", 0)
    eventually(lambda: "acme-db" in reader.shell("admin server tenant list"), 30, "the tenant's agent connects")
    assert "PostgreSQL" in reader.follow("4. Add a tenant with a database", 1)
    agents = json.loads(reader.shell("admin server status agents -o json"))
    assert OUTSIDE in json.dumps(agents), "piko sees the address behind the ingress"


def test_agents_and_a_forward_in_pods(kubernetes, reader):
    assert "hello\n" in reader.follow("5. Run an agent as a sidecar")
    assert "hello\n" in reader.follow("6. Discover services by label")
    policies.enforce(kubernetes, "piko", "piko")
    assert "PostgreSQL" in reader.follow("7. Reach a database from a pod")
    kubernetes.kubectl("delete", "pod", "report")


def test_the_admin_side(kubernetes, reader):
    step = "8. Use the admin port"
    listing, revoke, restore = blocks("sh", step)[0].splitlines()
    assert {"my-app", "acme-db", "hello", "shop"} <= set(reader.shell(listing).split())
    reader.shell(revoke)
    assert visit(kubernetes, "my-app", reader.token("ann")) in (401, 403)
    reader.shell(restore)
    assert visit(kubernetes, "my-app", reader.token("ann")) == 200

    reader.follow(step, 1)
    assert "<html" in reader.shell("curl -fsS --retry 10 --retry-connrefused http://localhost:8002/")
    assert kubernetes.fetch("127.0.0.1:8002", "/status/overview")[0] == 401
    assert "my-app" in kubernetes.fetch("127.0.0.1:8002", "/status/overview", reader.token("olga"))[1]

    for namespace in ("backend", "stranger"):
        kubernetes.kubectl("create", "namespace", namespace)
    before = identities(kubernetes)
    reader.follow(step, 2)
    token = {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "piko", "key": "token"}}}
    start_pod(kubernetes, "backend", "app", "tools", ["catatonit", "-P"], container={"env": [token]})
    start_pod(kubernetes, "stranger", "app", "tools", ["catatonit", "-P"], container={})
    policies.enforce(kubernetes, "piko", "piko")
    reply = kubernetes.kubectl("-n", "backend", "exec", "app", "--", "sh", "-c", blocks("sh", step)[3])
    assert json.loads(reply)["created"] and "globex" in reader.shell("admin server tenant list")
    for port in (8000, 8002):
        attempt = f"curl -s --connect-timeout 1 http://piko-internal.piko:{port}/health; echo $?"
        assert kubernetes.kubectl("-n", "stranger", "exec", "app", "--", "sh", "-c", attempt) == "28\n", "a timeout"
    assert identities(kubernetes) == before


def scrape_job(kubernetes):
    """What the Prometheus Operator makes of the ServiceMonitor, by its documentation."""
    monitor = kubernetes.get("/apis/monitoring.coreos.com/v1/namespaces/piko/servicemonitors/piko")["spec"]
    [endpoint] = monitor["endpoints"]
    services = kubernetes.get("/api/v1/namespaces/piko/services")["items"]
    [service] = [item["metadata"] for item in services if policies.matches(monitor["selector"], item)]
    query = f"labelSelector=kubernetes.io/service-name={service['name']}"
    [found] = kubernetes.get(f"/apis/discovery.k8s.io/v1/namespaces/piko/endpointslices?{query}")["items"]
    [port] = [port["port"] for port in found["ports"] if port["name"] == endpoint["port"]]
    secret = endpoint["authorization"]["credentials"]
    token = kubernetes.get(f"/api/v1/namespaces/piko/secrets/{secret['name']}")["data"][secret["key"]]

    def rules(kind):
        return [{key.replace("Label", "_label"): value for key, value in rule.items()} for rule in endpoint[kind]]

    return {
        "job_name": "monitor", "metrics_path": endpoint["path"], "honor_labels": endpoint.get("honorLabels", False),
        "relabel_configs": rules("relabelings"), "metric_relabel_configs": rules("metricRelabelings"),
        "authorization": {"credentials": base64.b64decode(token).decode()},
        "static_configs": [{
            "targets": [f"{each['addresses'][0]}:{port}" for each in found["endpoints"]],
            "labels": {"job": service["labels"].get(monitor.get("jobLabel"), service["name"]), "endpoint": endpoint["port"]},
        }],
    }


def test_prometheus_sees_what_the_alerts_and_the_dashboard_query(kubernetes, reader):
    reader.follow("9. Monitor with Prometheus")
    rules = kubernetes.get("/apis/monitoring.coreos.com/v1/namespaces/piko/prometheusrules/piko")["spec"]
    assert rules == yaml.safe_load((ROOT / "monitoring/alerts.yaml").read_text())

    config = json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": [scrape_job(kubernetes)]})
    kubernetes.kubectl("create", "namespace", "monitoring")
    kubernetes.kubectl("-n", "monitoring", "create", "configmap", "config", f"--from-literal=prometheus.yaml={config}")
    pod = start_pod(
        kubernetes, "monitoring", "prometheus", "prometheus",
        ["prometheus", "--config.file=/config/prometheus.yaml", "--storage.tsdb.path=/tmp/data"],
        container={"volumeMounts": [{"name": "config", "mountPath": "/config"}]},
        volumes=[{"name": "config", "configMap": {"name": "config"}}])
    policies.enforce(kubernetes, "piko", "piko")

    def query(text):
        with contextlib.suppress(ConnectionError):  # until it listens
            status, body = kubernetes.fetch(f"{pod['status']['podIP']}:9090", f"/api/v1/query?query={urllib.parse.quote(text)}")
            if status == 200:
                return [row["metric"] for row in json.loads(body)["data"]["result"]]
        return []

    [down] = [rule["expr"] for rule in rules["groups"][0]["rules"] if rule["alert"] == "PikoNodeDown"]
    eventually(lambda: len(query(down.replace("== 0", "== 1"))) == 3, 60, "PikoNodeDown watches three nodes that are up")
    panels = set(re.findall(r'"expr": "(topk.*piko_endpoint_.*)"', (ROOT / "monitoring/dashboard.json").read_text()))
    assert len(panels) == 4
    for panel in panels:
        text = json.loads(f'"{panel}"').replace("$__rate_interval", "1m")
        eventually(lambda text=text: {"my-app", "hello"} <= {row["endpoint"] for row in query(text)}, 30, text)
    assert query('piko_endpoint_requests_total{job="piko-nodes", exported_endpoint="my-app"}'), "a query for chart 0.4.0"
    kubernetes.kubectl("-n", "monitoring", "delete", "pod", "prometheus", "--wait=false")


def test_a_login_of_the_ingress_does_not_apply_to_agents(kubernetes, reader):
    annotations = json.dumps({"traefik.ingress.kubernetes.io/router.middlewares": "login@file"})
    reader.shell(f"helm upgrade piko ./charts/piko --reuse-values --set-json 'ingress.annotations={annotations}'")
    kubernetes.wait_for_route(f"my-app.{DOMAIN}", "/", 401, reader.token("ann"))
    reader.shell("""
        admin token agent late > late.token
        timeout 60 piko agent http late 3000 --connect.url https://piko.example.com --connect.token-file late.token &
        until admin server status agents | grep ^late; do kill -0 $!; done
        kill $!""")
    reader.shell("helm rollback piko")
    kubernetes.wait_for_route(f"my-app.{DOMAIN}", "/", 200, reader.token("ann"))


def test_scaling_up_and_down_loses_nothing(kubernetes, reader, traffic):
    with traffic:
        reader.follow("Scale")
        assert is_one_cluster(kubernetes, reader.token("olga"), 5)
        reader.shell(blocks("sh", "Scale")[0].replace("replicaCount=5", "replicaCount=3"))
        eventually(lambda: len(servers(kubernetes)) == 3, 90, "two servers stop")
    assert not traffic.lost()


def test_draining_a_machine_loses_nothing(kubernetes, reader, traffic):
    drain, uncordon = blocks("sh", "Drain a machine")[0].splitlines()
    with traffic:
        assert re.search(r"pod/piko-\d evicted", reader.shell(drain))
        traffic.wait_for_responses()
        reader.shell(uncordon)
        eventually(lambda: is_one_cluster(kubernetes, reader.token("olga"), 3), 90, "the server returns")
    assert not traffic.lost()


def test_rotating_the_secret_restarts_nothing_and_loses_nothing(kubernetes, reader, traffic):
    step, before, old = "Rotate the secret", identities(kubernetes), reader.token("ann")
    with traffic:
        for number in range(3):
            reader.follow(step, number)
        assert re.search(r"\blate\b", reader.follow(step, 3)), "an offline agent with an old token"

        def old_agents():
            time.sleep(1)
            rows = json.loads(reader.shell("admin server status secrets -o json"))["old"]
            return [row for row in rows if row["kind"] == "agent" and row["endpoint_id"] != "late"]

        eventually(lambda: not old_agents(), 120, "all agents use their new token")
        reader.follow(step, 4)
    assert not traffic.lost() and identities(kubernetes) == before
    assert visit(kubernetes, "my-app", old) == 401

    # Helm has generated the first secret, but must not bring it back.
    rotated = reader.shell("lines")
    reader.follow("Change the configuration")
    reader.shell("helm rollback piko")
    assert reader.shell("lines") == rotated and len(rotated.split()) == 1


def test_the_cluster_is_back_soon_after_all_pods_are_deleted(kubernetes, reader, traffic):
    token = reader.token("olga")
    with traffic:
        kubernetes.kubectl("delete", "pods", "-l", SERVERS, "--wait=false")
        first, joined = time_joining(kubernetes, token)
        # Long enough to see a failure after the limit.
        time.sleep(max(0, first + 25 - time.time()))
    lost = traffic.lost()
    failing = max((row["begin"] for row in lost), default=first) - first
    print(f"the last failed request began {failing:.1f} s after the first ready pod")
    assert joined < 5 and failing < 20
    assert "acme-db" not in {row["endpoint"] for row in lost}, "the psql session resumes"
    assert "globex" in reader.shell("admin server tenant list")


def test_a_rolling_restart_behind_a_gateway_loses_nothing(kubernetes, reader):
    # Traefik responds with 401 while it still uses the Ingress, so a 200 proves that it uses the Gateway.
    reader.shell("kubectl annotate ingress piko traefik.ingress.kubernetes.io/router.middlewares=login@file")
    kubernetes.wait_for_route(f"my-app.{DOMAIN}", "/", 401, reader.token("ann"))
    reader.follow("The Gateway API")
    assert not kubernetes.get("/apis/networking.k8s.io/v1/namespaces/piko/ingresses")["items"]
    kubernetes.wait_for_route(f"my-app.{DOMAIN}", "/", 200, reader.token("ann"))
    reader.shell("""
        piko agent http acme-grpc 3001 --upstream-protocol h2c \\
            --connect.url https://piko.example.com --connect.token-file acme.token &
        until admin server status agents | grep ^acme-grpc; do kill -0 $!; done""")

    policies.enforce(kubernetes, "piko", "piko")
    before = identities(kubernetes)
    with Traffic(kubernetes, DOMAIN, "ann.token", "my-app", "hello", "shop", "acme-db", "acme-grpc") as traffic:
        reader.shell("kubectl rollout restart statefulset/piko; kubectl rollout status statefulset/piko")
    assert not traffic.lost() and not identities(kubernetes) & before
    assert OUTSIDE in reader.shell("admin server status agents -o json"), "piko sees the address behind the gateway"


def test_agents_with_the_long_grace_period_keep_a_session_through_rollouts_of_agents_and_servers(kubernetes, reader):
    seconds = re.search(r"chart.*`terminationGracePeriodSeconds: (\d+)`", (ROOT / "docs/operations/upgrades.md").read_text())[1]
    upgrade, agents = "helm upgrade piko-agent ./charts/piko-agent --reuse-values --wait", "app.kubernetes.io/instance=piko-agent"
    listeners = json.dumps([{"endpoint_id": "pooled", "addr": "shop:8080", "protocol": "tcp"}])
    reader.shell(f"{upgrade} --set terminationGracePeriodSeconds={seconds} --set-json 'listeners={listeners}'")

    def grace_periods():
        return {pod["spec"]["terminationGracePeriodSeconds"] for pod in kubernetes.pods("piko", agents)}

    eventually(lambda: grace_periods() == {int(seconds)}, 90, "the earlier agents exit")
    old = {pod["metadata"]["uid"] for pod in kubernetes.pods("piko", agents)}
    reader.shell("""
        timeout 400 piko forward tcp 3003 pooled --connect.url https://piko.example.com --connect.token-file ann.token &
        curl -f --retry 10 --retry-connrefused http://127.0.0.1:3003/""")
    with kubernetes.outside.within(lambda: socket.create_connection(("127.0.0.1", 3003), 20)) as session:

        def use_until(is_done):
            while not is_done():
                session.sendall(b"HEAD / HTTP/1.1\r\nHost: shop\r\n\r\n")
                assert session.recv(4096).startswith(b"HTTP/1.1 200")
                time.sleep(1)

        restart = "for each in deployment/piko-agent statefulset/piko; do kubectl rollout restart $each; kubectl rollout status $each; done"
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            rollouts, end = pool.submit(reader.shell, restart), time.time() + 100  # beyond the default grace period
            use_until(lambda: rollouts.done() and time.time() > end)
            rollouts.result()
    eventually(lambda: not old & {pod["metadata"]["uid"] for pod in kubernetes.pods("piko", agents)}, 30, "the old agents exit")
    reader.shell(f"{upgrade} --set terminationGracePeriodSeconds=70")
    eventually(lambda: grace_periods() == {70}, 60, "the default applies again")


def test_a_customer_switches_off_a_listener_and_then_the_agents(kubernetes, reader):
    def set_listener(**more):
        listeners = [{"endpoint_id": "wiki", "addr": "shop:8080", **more}]
        listeners.append({"endpoint_id": "raw", "addr": "shop:8080", "protocol": "tcp"})
        reader.shell(f"helm upgrade piko-agent ./charts/piko-agent --reuse-values --set-json 'listeners={json.dumps(listeners)}'")

    def is_served():
        with contextlib.suppress(OSError):
            session.sendall(b"HEAD / HTTP/1.1\r\nHost: shop\r\n\r\n")
            return session.recv(4096).startswith(b"HTTP/1.1 200")

    for enabled, status in ((True, 200), (False, 403)):
        set_listener(enabled=enabled)
        eventually(lambda status=status: visit(kubernetes, "wiki", reader.token("ann")) == status, 60, f"status {status}")

    # An open session keeps an agent serving for its whole grace period, unless the commands cut that short.
    reader.shell("""
        timeout 90 piko forward tcp 3002 raw --connect.url https://piko.example.com --connect.token-file ann.token &
        curl -f --retry 10 --retry-connrefused http://127.0.0.1:3002/""")
    page = (ROOT / "docs/security/customer-security-team.md").read_text()
    with kubernetes.outside.within(lambda: socket.create_connection(("127.0.0.1", 3002), 3)) as session:
        assert is_served()
        begin = time.time()
        reader.shell(re.search(r"```sh\n(kubectl .*?)```", page, re.DOTALL)[1])
        print(f"the agents stopped in {time.time() - begin:.1f} s")
        assert time.time() - begin < 20 and not is_served()
    assert not kubernetes.pods("piko", "app.kubernetes.io/instance=piko-agent")
    set_listener()
    eventually(lambda: visit(kubernetes, "wiki", reader.token("ann")) == 200, 60, "the agents are back")
