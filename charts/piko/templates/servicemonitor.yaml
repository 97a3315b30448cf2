# SPDX-License-Identifier: MIT
# Lets the Prometheus Operator read the metrics of every node.
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "piko.fullname" . }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "piko.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    {{- $endpoint := dict "port" "admin" "path" "/metrics" "interval" .Values.serviceMonitor.interval }}
    {{- range $key, $value := .Values.serviceMonitor.endpoint }}{{ $_ := set $endpoint $key $value }}{{ end }}
    {{- /* The job is named after the release, so PikoNodeDown needs another label. */ -}}
    {{- $program := dict "targetLabel" "program" "replacement" "piko-server" }}
    {{- $_ := set $endpoint "relabelings" (prepend (default list $endpoint.relabelings) $program) }}
    {{- /* The Operator's label `endpoint`, the name of the port, displaces piko's own to `exported_endpoint`.
    honorLabels would prevent that, but break the queries that use this name. */ -}}
    {{- $restore := dict "sourceLabels" (list "exported_endpoint") "regex" "(.+)" "targetLabel" "endpoint" }}
    {{- $_ = set $endpoint "metricRelabelings" (prepend (default list $endpoint.metricRelabelings) $restore) }}
    {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
