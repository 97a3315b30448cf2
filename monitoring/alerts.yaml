# SPDX-License-Identifier: MIT
# Alert rules for Prometheus. They expect that the servers are scraped as job "piko", as in prometheus.yaml, or by the
# Helm chart's ServiceMonitor, which adds the label program="piko-server". Piko itself detects problems, and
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

      # The cluster's own problems have no tenant label. Nodes before 0.5.0 export only piko_problems.
      - alert: PikoProblem
        expr: >
          max by (cluster, namespace, job, tenant, kind) (
            piko_tenant_problems{level="now"} or ignoring (tenant) piko_problems{level="now"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Piko has a critical problem: {{ $labels.kind }}{{ with $labels.tenant }} (tenant {{ . }}){{ end }}"
          description: "For the affected endpoints, the cause and the remedy, run: piko server status problems"

      - alert: PikoProblemSoon
        expr: >
          max by (cluster, namespace, job, tenant, kind) (
            piko_tenant_problems{level="soon"} or ignoring (tenant) piko_problems{level="soon"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Piko has a warning: {{ $labels.kind }}{{ with $labels.tenant }} (tenant {{ . }}){{ end }}"
          description: "For the affected endpoints, the cause and the remedy, run: piko server status problems"

      # Routes in Alertmanager match these names. Some fire together with PikoProblem.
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

      - alert: PikoNodesDisagree
        expr: >
          max by (cluster, namespace, job) (piko_cluster_nodes{status="active"})
          != min by (cluster, namespace, job) (piko_cluster_nodes{status="active"})
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The nodes report different numbers of active nodes.
          description: Some nodes cannot reach others on the gossip port, or have different gossip keys.

      - alert: PikoCertificateRefused
        expr: increase(piko_tls_reload_failures_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: New certificate files on {{ $labels.instance }} are broken. It still uses the old ones.

      - alert: PikoOutOfDescriptors
        expr: increase(piko_descriptors_exhausted_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses connections because it has no file descriptors left."
