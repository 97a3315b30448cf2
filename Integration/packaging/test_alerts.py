# SPDX-License-Identifier: MIT
# The alert rules with two clusters and several tenants in one Prometheus, and the manual's route for Alertmanager.

import json
import re
import subprocess

import pytest
from harness.needs import require
from harness.piko import ROOT

pytestmark = pytest.mark.slow
GONE = 'kind="agent_gone",level="now",'


def series(cluster, nodes, changes):
    """Each node has the values of a healthy one, with these changes. Both clusters use the same instance names."""
    healthy = {
        "piko_upstreams_connected_upstreams{": "5+0x30",
        "piko_problems{" + GONE: "0+0x30", 'piko_proxy_requests_total{status="200",': "0+6000x30",
    }
    return [{"series": f'{name}{cluster},instance="node-{node}"}}', "values": values}
            for node in range(nodes) for name, values in (healthy | changes).items()]


def offline(*tenants):
    """One entry of the list of problems, which affects these tenants."""
    names = ["piko_problems{", *(f'piko_tenant_problems{{tenant="{tenant}",' for tenant in tenants)]
    return {name.replace('tenant="",', "") + GONE: "1+0x30" for name in names}


FAILING = {'piko_proxy_requests_total{status="200",': "0+60x30", 'piko_proxy_requests_total{status="502",': "0+60x30"}
# The changes in prod and in staging, and the alerts: name, cluster and tenant.
SCENES = {
    "healthy": ({}, {}, []),
    "no agents": ({"piko_upstreams_connected_upstreams{": "0+0x30"}, {}, ["PikoNoTunnels prod"]),
    "failures": ({}, FAILING, ["PikoRequestsFail staging"]),
    "two tenants": (offline("acme", "globex"), {}, ["PikoProblem prod acme", "PikoProblem prod globex"]),
    "tenant and cluster": (offline("acme", ""), {}, ["PikoProblem prod acme", "PikoProblem prod"]),
    "both clusters": (offline(""), offline(""), ["PikoProblem prod", "PikoProblem staging"]),
}


@pytest.mark.parametrize("label", ["cluster", "namespace", "job"])
def test_each_cluster_and_tenant_has_its_own_alerts(tmp_path, label):
    require("promtool")
    tests = []
    for name, (prod, staging, alerts) in SCENES.items():
        labels = [",".join(map('{}="{}"'.format, ("alertname", label, "tenant"), alert.split())) for alert in alerts]
        check = {
            "expr": f'count by (alertname, {label}, tenant, severity) (ALERTS{{alertstate="firing"}})',
            "eval_time": "20m",
            "exp_samples": [{"labels": f'{{{text},severity="critical"}}', "value": 1} for text in labels],
        }
        inputs = series(f'{label}="prod"', 3, prod) + series(f'{label}="staging"', 1, staging)
        tests.append({"name": name, "interval": "1m", "input_series": inputs, "promql_expr_test": [check]})
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "monitoring/alerts.yaml")], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", file], timeout=60, check=True)


@pytest.mark.parametrize("label", ["cluster", "namespace", "job"])
def test_the_tenant_panels_keep_clusters_apart(tmp_path, label):
    require("promtool")
    panels = json.loads((ROOT / "monitoring/dashboard.json").read_text().replace("$__rate_interval", "5m"))["panels"]
    queries = [panel["targets"][0]["expr"] for panel in panels if panel["title"].startswith("Tenants")]
    assert queries
    acme = {name + '{tenant="acme",': "1+1x30" for name in re.findall(r"piko_\w+", " ".join(queries))}
    lines = [{"labels": f'{{{label}="{name}"}}', "value": 1} for name in ("prod", "staging")]
    checks = [{"expr": f"count by ({label}) ({query})", "eval_time": "20m", "exp_samples": lines} for query in queries]
    inputs = series(f'{label}="prod"', 3, acme) + series(f'{label}="staging"', 1, acme)
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": checks}]}))
    subprocess.run(["promtool", "test", "rules", file], timeout=60, check=True)


def test_the_route_of_the_manual_pages_only_for_the_cluster(tmp_path):
    require("amtool")
    file = tmp_path / "alertmanager.yml"
    file.write_text(re.search(r"# alertmanager.yml[^`]*", (ROOT / "docs/operations/monitoring.md").read_text())[0])
    for labels, receiver in {
        "alertname=PikoProblem severity=critical": "pager",
        "alertname=PikoNodeDown severity=critical": "pager",
        "alertname=PikoProblem severity=critical tenant=acme": "tickets",
        "alertname=PikoRequestsFail severity=critical": "tickets",
        "alertname=PikoProblemSoon severity=warning": "tickets",
    }.items():
        command = ["amtool", "config", "routes", "test", "--config.file", file, *labels.split()]
        assert subprocess.check_output(command, text=True, timeout=30).strip() == receiver
