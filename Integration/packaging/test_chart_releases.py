# SPDX-License-Identifier: MIT
# An upgrade of a chart keeps what the values of earlier releases made, and opens nothing by itself.

import json
import shutil
import subprocess

import offered
import pytest
import yaml
from harness.builds import RELEASE_0_8_0
from harness.helm import AGENTS, SECRET, Helm, agent_check, nodes, objects, server_check
from harness.needs import require
from harness.piko import ROOT

pytestmark = [
    pytest.mark.plain("the chart has its own certificates"),
    pytest.mark.tokenless("the chart has its own tokens"),
]

SETS = yaml.safe_load((ROOT / "Integration/offered-values.yaml").read_text())


@pytest.fixture
def helm(tmp_path):
    return Helm(tmp_path)


def values(name, **more):
    """Today's values for a set."""
    return json.dumps(SETS[name]["values"] | ({"insecure": True} if SETS[name].get("open") else {}) | more)


def ports(items):
    """Service, port and target of each port."""
    services = {name: item["spec"] for (kind, name), item in items.items() if kind == "Service"}
    return [(name, port["port"], port["targetPort"]) for name, spec in services.items() for port in spec["ports"]]


def balanced(items):
    return [port for name, port, _ in ports(items) if name == "web-piko-lb"]


def is_unique(elements):
    return len(set(elements)) == len(elements)


@pytest.mark.parametrize("name", SETS)
@pytest.mark.parametrize("releases", [
    pytest.param(slice(-1, None), id="latest"), pytest.param(slice(-1), id="earlier", marks=pytest.mark.slow),
])
def test_the_values_of_each_release_render_and_keep_their_ports(helm, tmp_path, authority, name, releases):
    chart = f"charts/{SETS[name].get('chart', 'piko')}"
    now = helm.template(chart=ROOT / chart, values=values(name))
    if SETS[name].get("open"):
        helm.refuse(values(name, insecure=False), "--is-upgrade")
    for release in SETS[name]["releases"][releases]:
        folder = tmp_path / release
        folder.mkdir()
        require("history")
        archive = subprocess.run(["git", "archive", release, chart], cwd=ROOT, capture_output=True, check=True).stdout
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        before = helm.template(chart=folder / chart, values=json.dumps(SETS[name]["values"]))
        # `helm upgrade --reuse-values` keeps the defaults of the old chart.
        shutil.copytree(ROOT / chart, folder / chart, dirs_exist_ok=True, ignore=shutil.ignore_patterns("values.yaml"))
        for after in (now, helm.template("--is-upgrade", chart=folder / chart, values=values(name))):
            assert set(before) <= set(after), release
            assert {port for _, port, _ in set(ports(before)) - set(ports(after))} <= {*SETS[name].get("dropped", [])}
    if ROOT / chart == AGENTS:
        done = agent_check(now, tmp_path)
    else:
        pod = nodes(now)["template"]["spec"]
        [node] = pod["containers"]
        assert is_unique(balanced(now)) and is_unique([volume["name"] for volume in pod["volumes"]])
        assert is_unique([mount["mountPath"] for mount in node["volumeMounts"]])
        numbers = [port["containerPort"] for port in node["ports"] if "protocol" not in port]
        assert all(numbers + balanced(now)) and is_unique(numbers)
        done = server_check(now, authority.identity(), tmp_path)
    assert done.returncode == 0, done.stderr


def test_the_manifest_leaves_the_nodes_of_0_8_0_their_configuration():
    """Kubernetes refuses to add volumes to their StatefulSet, but applies all other objects."""
    path = "docker/kubernetes/server.yaml"
    require("history")
    before = subprocess.run(["git", "show", f"{RELEASE_0_8_0}:{path}"], cwd=ROOT, capture_output=True, check=True).stdout
    assert set(objects(before)) - set(objects((ROOT / path).read_text())) == {("ConfigMap", "piko")}


def test_the_service_monitor_keeps_the_job_and_applies_the_rules_of_the_user_last(helm):
    own = {"relabelings": [{"targetLabel": "job", "replacement": "tunnels"}],
           "metricRelabelings": [{"sourceLabels": ["exported_endpoint"], "targetLabel": "endpoint"}]}
    items = helm.template(values=[SECRET, json.dumps({"serviceMonitor": {"enabled": True, "endpoint": own}})])
    monitor = items["ServiceMonitor", "web-piko"]["spec"]
    [endpoint] = monitor["endpoints"]
    assert "jobLabel" not in monitor and "honorLabels" not in endpoint, "queries use the job and exported_endpoint"
    assert {kind: endpoint[kind][1:] for kind in own} == own


@pytest.mark.parametrize("kind", ["LoadBalancer", "NodePort"])
def test_only_an_explicit_value_publishes_the_ports_of_the_configuration(helm, kind):
    more = {"service": {"type": kind}, "networkPolicy": {"enabled": True}}
    for explicit, expected in (({}, [8000, 8001]), ({"publicPorts": True}, [8000, 8001, 5432])):
        items = helm.template(values=values("config.ports with a load balancer", **more, **explicit))
        assert balanced(items) == expected
        assert ("5432" in json.dumps(items["NetworkPolicy", "web-piko"])) == bool(explicit)


@pytest.mark.parametrize("tag", ["0.1.0", "build-17"])
def test_an_image_that_may_be_old_gets_only_what_the_first_release_understands(helm, tag):
    def pod(**more):
        return nodes(helm.template(values=values("pinned image", image={"tag": tag}, **more)))["template"]

    [node] = pod()["spec"]["containers"]
    known = {text.split()[2] for text, commit in offered.recorded().items()
             if commit in ("e224ecb", "896c463") and text.startswith("flag server --")}
    assert {word for word in node["args"] if word.startswith("--")} <= known
    keys = {item["name"]: item.get("valueFrom", {}).get("secretKeyRef") for item in node["env"]}
    assert keys["PIKO_UPSTREAM_SECRET"] == {"name": "agents", "key": "hmac_secret_key"}
    assert keys["PIKO_GOSSIP_KEYS"] == {"name": "keys", "key": "keys"}
    assert pod(config={"log": {"level": "debug"}})["metadata"] != pod()["metadata"], "a change restarts the nodes"


@pytest.mark.parametrize("image", [{"tag": "0.2.0"}, {"tag": "v0.11.3"}, {"tag": "build-17", "version": "0.2.0"}])
def test_a_pinned_image_of_a_later_version_reloads(helm, image):
    [node] = nodes(helm.template(values=values("pinned image", image=image)))["template"]["spec"]["containers"]
    assert "--config.watch" in node["args"] and "PIKO_UPSTREAM_SECRET_FILE" in [item["name"] for item in node["env"]]


@pytest.mark.parametrize(("flags", "has_timeouts"), [
    ("", True),
    ("--set gateway.timeouts=false", False),
    ("-a networking.gke.io/v1", False),
    ("-a gateway.k8s.aws/v1beta1", False),
    ("-a networking.gke.io/v1 -a gateway.envoyproxy.io/v1alpha1", True),
    ("-a networking.gke.io/v1 --set gateway.timeouts=true", True),
])
def test_routes_have_timeouts_unless_the_gateway_refuses_them(helm, flags, has_timeouts):
    [rule] = helm.template(*flags.split(), values=values("gateway"))["HTTPRoute", "web-piko-proxy"]["spec"]["rules"]
    assert ("timeouts" in rule) == has_timeouts


@pytest.mark.parametrize(("chart", "name"), [("piko", "defaults"), ("piko-agent", "agents")])
def test_pods_that_are_not_ready_do_not_block_a_drain(helm, chart, name):
    # Kubernetes 1.25 refuses the field.
    for version, policy in (("1.25", None), ("1.31", "AlwaysAllow")):
        items = helm.template("--kube-version", version, chart=ROOT / "charts" / chart, values=values(name))
        assert items["PodDisruptionBudget", f"web-{chart}"]["spec"].get("unhealthyPodEvictionPolicy") == policy
