# SPDX-License-Identifier: MIT
# The dashboard and the alert rules of monitoring/ against a real Prometheus that reads the metrics of real processes.

import json
import re
import subprocess
import time
import urllib.parse

import pytest

from harness.fleet import OPERATOR, Server
from harness.piko import ROOT, listening
from harness.ports import free_port
from harness.process import Process
from harness.tenants import Backend
from harness.tokens import SECRET, token
from harness.usage import eventually
from peer.client import fetch
from peer.service import reply

pytestmark = [
    pytest.mark.long,
    pytest.mark.plain("Prometheus has no certificates"),
    pytest.mark.tokenless("Prometheus has no tokens"),
]

MONITORING = ROOT / "monitoring"


class Prometheus(Process):
    """Runs with the project's own configuration; only the addresses and the interval differ."""

    def __init__(self, directory, nodes, agent, admin_token=""):
        (directory / "admin-token").write_text(admin_token)
        self.addr = f"127.0.0.1:{free_port()}"
        text = (MONITORING / "prometheus.yaml").read_text()
        changes = {"node-1:8002, node-2:8002, node-3:8002": ", ".join(nodes), "agent:5000": agent,
                   "scrape_interval: 5s": "scrape_interval: 1s", "alerts.yaml": str(MONITORING / "alerts.yaml")}
        for old, new in changes.items():
            assert old in text, f"no {old!r}"
            text = text.replace(old, new)
        config = directory / "prometheus.yaml"
        config.write_text(text)
        super().__init__(["prometheus", "--config.file", config, "--storage.tsdb.path", directory / "data",
                          "--web.listen-address", self.addr], directory, "prometheus")
        eventually(lambda: listening(self.addr) and fetch(self.addr, "admin", "/-/ready").status == 200,
                   what=f"prometheus: {self.log}")

    def ask(self, path):
        response = fetch(self.addr, "admin", f"/api/v1/{path}")
        assert response.status == 200, response.body  # a query that does not parse gets a 400
        return json.loads(response.body)["data"]

    def query(self, expression):
        return self.ask(f"query?{urllib.parse.urlencode({'query': expression})}")["result"]


def dashboard():
    """The queries of each panel."""
    panels = json.loads((MONITORING / "dashboard.json").read_text().replace("$__rate_interval", "1m"))["panels"]
    return {panel["title"]: [target["expr"] for target in panel["targets"]] for panel in panels}


@pytest.fixture
def prometheus(piko, authority, service, tmp_path):
    """Watches two nodes and an agent that serve requests."""
    first, last = piko.servers(2, authority.identity().flags("upstream.tls"))
    addr = f"127.0.0.1:{free_port()}"
    agent = piko.agent("http", f"https://{first.upstream}", "web", service.addr, "--connect.tls.root-cas",
                       authority.roots, "--server.enabled", "--server.bind-addr", addr)
    piko.until(agent, lambda: first.listeners("web") == 1)
    prometheus = Prometheus(tmp_path, [first.admin, last.admin], addr)

    for _ in range(10):
        assert fetch(first.proxy, "web").status == 200
    prometheus.pages = [fetch(page, "admin", "/metrics").body.decode() for page in (first.admin, addr)]
    try:
        yield prometheus
    finally:
        prometheus.kill()


def test_every_query_works_and_names_metrics_that_exist(prometheus):
    alerts = {rule["name"]: rule["query"] for group in prometheus.ask("rules")["groups"] for rule in group["rules"]}
    panels = dashboard()
    assert len(alerts) == 5 and len(panels) > 3

    names = set(re.findall(r"^(?:# TYPE )?(piko_\w+)", "\n".join(prometheus.pages), re.MULTILINE))
    used = {name for query in [*sum(panels.values(), []), *alerts.values()] for name in re.findall(r"piko_\w+", query)}
    assert used - names == set()

    # It is empty in a healthy cluster.
    del panels["Problems by kind"]
    # The test with tenants checks these.
    panels = {title: queries for title, queries in panels.items() if not title.startswith("Tenants")}
    for title, queries in panels.items():
        eventually(lambda: any([prometheus.query(query) for query in queries]), 20, f"data for the panel {title!r}")
    assert {name: found for name, query in alerts.items() if (found := prometheus.query(query))} == {}


def test_a_protected_node_is_scraped_and_its_problem_and_endpoint_are_shown(piko, service, tmp_path):
    node = piko.server("--admin.auth.hmac-secret-key", SECRET)
    service.fresh(reply(500))
    piko.agent("http", node, "web", service.addr, wait=False)
    prometheus, panels = Prometheus(tmp_path, [node.admin], node.admin, f"{token()}\n"), dashboard()

    def shown(title):
        assert fetch(node.proxy, "web").status >= 500
        return [one["metric"] for one in prometheus.query(panels[title][0]) if float(one["value"][1]) > 0]

    try:
        eventually(lambda: {"kind": "requests_fail", "level": "now"} in shown("Problems by kind") and shown("Problems"))
        eventually(lambda: {"endpoint": "web"} in shown("Endpoints: errors"))
        rules = [rule for group in prometheus.ask("rules")["groups"] for rule in group["rules"]]
        assert {rule["labels"].get("severity") for rule in rules} == {"critical", "warning"}
    finally:
        prometheus.kill()


def test_a_failing_tenant_is_named_by_the_panels_and_the_alert(piko, service, tmp_path):
    node = Server(piko, "one").node
    service.fresh(reply(500))
    piko.agent("http", node, "acme-api", service.addr, "--connect.token", Backend(node).add("acme"), wait=False)
    prometheus = Prometheus(tmp_path, [node.admin], node.admin, token({}, OPERATOR))
    panels = [queries[0] for title, queries in dashboard().items() if title.startswith("Tenants")]

    def tenants(query):
        assert fetch(node.proxy, "acme-api").status >= 500
        return [one["metric"].get("tenant") for one in prometheus.query(query) if float(one["value"][1]) > 0]

    try:
        rules = {rule["name"]: rule["query"] for rule in prometheus.ask("rules")["groups"][0]["rules"]}
        assert len(panels) == 4
        for query in [*panels, rules["PikoProblem"]]:
            eventually(lambda query=query: tenants(query) == ["acme"], 30, query)
    finally:
        prometheus.kill()


def test_promtool_accepts_the_metrics_of_server_and_agent(prometheus):
    for page in prometheus.pages:
        done = subprocess.run(["promtool", "check", "metrics"], input=page, capture_output=True, text=True, timeout=30)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
        values = {name: float(value) for name, value in re.findall(r"^(process_\w+) (\S+)$", page, re.MULTILINE)}
        assert 0 < values["process_cpu_seconds_total"] < 60 and values["process_resident_memory_bytes"] > 1 << 20
        assert 5 < values["process_open_fds"] < values["process_max_fds"]
        assert 0 < time.time() - values["process_start_time_seconds"] < 120
    expiry = re.search(
        r'^piko_tls_certificate_not_after_\w+\{port="upstream"\} (\d+)$', prometheus.pages[0], re.MULTILINE
    )
    assert int(expiry[1]) > time.time()


def test_requests_for_unknown_endpoints_fire_no_alert(tmp_path):
    # Requests a minute: successful, failed, and failed for unknown endpoints.
    nodes = {"scanned": (60, 600, 600), "idle": (0, 600, 600), "failing": (60, 620, 600)}
    names = ['requests_total{status="200",', 'requests_total{status="502",', "unknown_endpoint_requests_total{"]
    series = [
        {"series": f'piko_proxy_{name}instance="{node}"}}', "values": f"0+{rate}x20"}
        for node, rates in nodes.items() for name, rate in zip(names, rates, strict=True)
    ]
    check = {
        "expr": 'count by (instance) (ALERTS{alertname="PikoRequestsFail"})', "eval_time": "15m",
        "exp_samples": [{"labels": '{instance="failing"}', "value": 1}],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(MONITORING / "alerts.yaml")], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_promtool_accepts_the_files():
    for kind, name in (("rules", "alerts.yaml"), ("config", "prometheus.yaml")):
        command = ["promtool", "check", kind, MONITORING / name]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30)
        assert done.returncode == 0, done.stdout + done.stderr
