# SPDX-License-Identifier: MIT
# The configuration file of the nodes.
{{- include "piko.checkSafety" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "piko.fullname" . }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
data:
  server.yaml: |
    {{- include "piko.config" . | nindent 4 }}
