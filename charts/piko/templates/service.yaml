# SPDX-License-Identifier: MIT
# Three services. The first has the name and ports of Piko 0.9; Kubernetes refuses to change its clusterIP.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.fullname" . }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "piko.selectorLabels" . | nindent 4 }}
  ports:
    - {name: proxy, port: {{ .Values.server.proxyPort }}, targetPort: proxy}
    - {name: upstream, port: {{ .Values.server.upstreamPort }}, targetPort: upstream}
    - {name: admin, port: {{ .Values.server.adminPort }}, targetPort: admin}
---
# Nodes find each other here before they are ready. Clients must not use it: it also names nodes that start or stop.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.nameOf" (list . "nodes") }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "piko.selectorLabels" . | nindent 4 }}
  ports:
    - {name: gossip, port: {{ .Values.server.gossipPort }}, targetPort: gossip}
    - {name: admin, port: {{ .Values.server.adminPort }}, targetPort: admin}
---
{{- $wanted := list (dict "name" "proxy" "port" .Values.server.proxyPort "targetPort" "proxy") }}
{{- $wanted = append $wanted (dict "name" "upstream" "port" .Values.server.upstreamPort "targetPort" "upstream") }}
{{- if include "piko.servesDomain" . }}
{{- $wanted = append $wanted (dict "name" "https" "port" 443 "targetPort" "proxy") }}
{{- end }}
{{- if hasKey (include "piko.ports" . | fromYaml) "redirect" }}
{{- $wanted = append $wanted (dict "name" "redirect" "port" 80 "targetPort" "redirect") }}
{{- end }}
{{- if or .Values.publicPorts (eq ((.Values.service.spec).type | default .Values.service.type) "ClusterIP") }}
{{- range $name, $number := include "piko.publicPorts" . | fromYaml }}
{{- $port := dict "name" $name "port" $number "targetPort" $number }}
{{- if hasPrefix "udp-" $name }}
{{- $_ := set $port "protocol" "UDP" }}
{{- end }}
{{- $wanted = append $wanted $port }}
{{- end }}
{{- end }}
{{- /* Kubernetes refuses a service that has a port twice, as with server.proxyPort: 443. */ -}}
{{- $ports := list }}
{{- $taken := dict }}
{{- range $wanted }}
{{- $id := printf "%d/%s" (int .port) (default "TCP" .protocol) }}
{{- if not (hasKey $taken $id) }}
{{- $_ := set $taken $id true }}
{{- $ports = append $ports . }}
{{- end }}
{{- end }}
{{- $spec := dict "type" .Values.service.type "ports" $ports "selector" (include "piko.selectorLabels" . | fromYaml) }}
{{- /* Rules with networks need the address of the client, which Kubernetes otherwise replaces. */ -}}
{{- range ternary .Values.config.access list (kindIs "slice" .Values.config.access) }}
{{- if and .networks (ne $spec.type "ClusterIP") }}
{{- $_ := set $spec "externalTrafficPolicy" "Local" }}
{{- end }}
{{- end }}
# For clients and agents: spreads connections over the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.nameOf" (list . "lb") }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- mustMergeOverwrite $spec (deepCopy (.Values.service.spec | default dict)) | toYaml | nindent 2 }}
