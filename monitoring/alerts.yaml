# SPDX-License-Identifier: MIT
# Alert rules for Prometheus. They expect that the servers are scraped as job "piko", as in prometheus.yaml, or by the
# Helm chart's ServiceMonitor, which adds the label program="piko-server". piko itself detects problems, and
# `piko server status problems` explains them. Only a node that is down cannot report itself.
# The labels cluster, namespace and job tell clusters apart. All nodes of one cluster must agree in them.
groups:
  - name: piko
    rules:
      - alert: PikoNodeDown
        expr: (up{job="piko"} or up{program="piko-server"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot reach {{ $labels.instance }}.

      # The cluster's own problems have no tenant label.
      - alert: PikoProblem
        expr: max by (cluster, namespace, job, tenant, kind) (piko_tenant_problems{level="now"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "piko has a critical problem: {{ $labels.kind }}{{ with $labels.tenant }} (tenant {{ . }}){{ end }}"
          description: "For the affected endpoints, the cause and the remedy, run: piko server status problems"

      - alert: PikoProblemSoon
        expr: max by (cluster, namespace, job, tenant, kind) (piko_tenant_problems{level="soon"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "piko has a warning: {{ $labels.kind }}{{ with $labels.tenant }} (tenant {{ . }}){{ end }}"
          description: "For the affected endpoints, the cause and the remedy, run: piko server status problems"

      # The problem no_agents is only a warning, because a new cluster has none.
      - alert: PikoNoTunnels
        expr: sum by (cluster, namespace, job) (piko_upstreams_connected_upstreams) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No agent is connected.

      # Requests for unknown endpoints are subtracted. The 0.01 hides rounding errors on a node without other requests.
      - alert: PikoRequestsFail
        expr: >
          sum by (cluster, namespace, job, instance) (
            rate(piko_proxy_requests_total{status=~"502|503|504"}[5m])
            or -rate(piko_proxy_unknown_endpoint_requests_total[5m]))
          / (sum by (cluster, namespace, job, instance) (
            rate(piko_proxy_requests_total[5m])
            or -rate(piko_proxy_unknown_endpoint_requests_total[5m])) > 0.01) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests."
          description: >-
            502 means that agents are missing or services are down, 503 that the node has reached a limit, 504 that a
            service is too slow.
