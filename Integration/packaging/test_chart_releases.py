# SPDX-License-Identifier: MIT
# An upgrade of a chart keeps what the values of the previous release made, and opens nothing by itself.

import json
import shutil
import subprocess

import pytest
import yaml
from harness.helm import AGENTS, SECRET, Helm, agent_check, nodes, server_check
from harness.needs import PREVIOUS_COMMIT, require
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
def test_the_values_of_the_previous_release_render_and_keep_their_ports(helm, tmp_path, authority, name):
    chart = f"charts/{SETS[name].get('chart', 'piko')}"
    now = helm.template(chart=ROOT / chart, values=values(name))
    if SETS[name].get("open"):
        helm.refuse(values(name, insecure=False), "--is-upgrade")
    folder = tmp_path / "previous"
    folder.mkdir()
    require("history")
    archive = subprocess.run(["git", "archive", PREVIOUS_COMMIT, chart], cwd=ROOT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    before = helm.template(chart=folder / chart, values=values(name))
    # `helm upgrade --reuse-values` keeps the defaults of the old chart.
    shutil.copytree(ROOT / chart, folder / chart, dirs_exist_ok=True, ignore=shutil.ignore_patterns("values.yaml"))
    for after in (now, helm.template("--is-upgrade", chart=folder / chart, values=values(name))):
        assert set(before) <= set(after)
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


@pytest.mark.parametrize("image", [{"tag": "latest"}, {"tag": "v0.11.3"}, {"tag": "build-17", "version": "0.10.0"}])
def test_with_any_tag_a_changed_access_rule_restarts_no_node(helm, image):
    def pod(allow):
        config = {"access": [{"endpoints": ["*"], "allow": [allow]}]}
        return nodes(helm.template(values=values("separate keys", image=image, config=config)))["template"]

    [node] = pod("token")["spec"]["containers"]
    assert "--config.watch" in node["args"] and "PIKO_UPSTREAM_SECRET_FILE" in [item["name"] for item in node["env"]]
    assert pod("token") == pod("everyone")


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
    removed = [name for each in rule.get("filters", []) for name in each["requestHeaderModifier"]["remove"]]
    assert ("Forwarded" in removed) == has_timeouts, "the gateways of AWS refuse this filter too"


@pytest.mark.parametrize(("chart", "name"), [("piko", "defaults"), ("piko-agent", "agents")])
def test_pods_that_are_not_ready_do_not_block_a_drain(helm, chart, name):
    # Kubernetes 1.25 refuses the field.
    for version, policy in (("1.25", None), ("1.31", "AlwaysAllow")):
        items = helm.template("--kube-version", version, chart=ROOT / "charts" / chart, values=values(name))
        assert items["PodDisruptionBudget", f"web-{chart}"]["spec"].get("unhealthyPodEvictionPolicy") == policy


@pytest.mark.parametrize("headers", [[], ["X-Forwarded-Prefix"]])
def test_routes_drop_the_forwarded_headers_unless_the_gateway_sets_some(helm, headers):
    config = {"proxy": {"trusted_proxies": ["10.0.0.0/8"], "trusted_headers": headers}}
    [rule] = helm.template(values=values("gateway", config=config))["HTTPRoute", "web-piko-proxy"]["spec"]["rules"]
    assert "timeouts" in rule and ("filters" in rule) == (not headers)


def test_the_chart_refuses_a_jwks_without_an_audience_before_it_changes_a_node(helm):
    def with_auth(**auth):
        return values("one secret", config={"proxy": {"auth": {"jwks": {"endpoint": "https://sso.example.com/keys"}, **auth}}})

    assert "config.proxy.auth.audience: " in helm.refuse(with_auth(), "--is-upgrade")
    assert ("StatefulSet", "web-piko") in helm.template(values=with_auth(audience="none"))


def test_a_release_without_any_secret_mounts_only_volumes_that_it_has(helm):
    """As after an upgrade from Go Piko's chart. Only an API server would refuse a mount without its volume."""
    pod = helm.template(values="insecure: true")["StatefulSet", "web-piko"]["spec"]["template"]["spec"]
    assert [mount["name"] for mount in pod["containers"][0]["volumeMounts"]] == [volume["name"] for volume in pod["volumes"]]
