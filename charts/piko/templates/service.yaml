# SPDX-License-Identifier: MIT
# The services of the nodes. The first has the name and ports of Go Piko; Kubernetes refuses to change its clusterIP.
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
# For agents, clients and operators inside Kubernetes: the nodes that are ready. Unlike the answer for a headless
# service, its address stays valid in DNS caches when pods change.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.nameOf" (list . "internal") }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "piko.selectorLabels" . | nindent 4 }}
  ports:
    - {name: proxy, port: {{ .Values.server.proxyPort }}, targetPort: proxy}
    - {name: upstream, port: {{ .Values.server.upstreamPort }}, targetPort: upstream}
    - {name: admin, port: {{ .Values.server.adminPort }}, targetPort: admin}
---
# A starting node reaches a peer here, while DNS still caches an empty or stale answer for the next service.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.nameOf" (list . "join") }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "piko.selectorLabels" . | nindent 4 }}
  ports:
    - {name: gossip, port: {{ .Values.server.gossipPort }}, targetPort: gossip}
    - {name: admin, port: {{ .Values.server.adminPort }}, targetPort: admin}
---
# Lists every node, also those that start or stop: for Prometheus, and for groups of nodes that have not met.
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
{{- $wanted := list }}
{{- range $port := list "proxy" "upstream" }}
{{- if or (not (include "piko.httpsOnly" $)) (include "piko.tlsSecret" (list $ $port)) }}
{{- $wanted = append $wanted (dict "name" $port "port" (index $.Values.server (printf "%sPort" $port)) "targetPort" $port) }}
{{- end }}
{{- end }}
{{- if include "piko.servesDomain" . }}
{{- $wanted = append $wanted (dict "name" "https" "port" 443 "targetPort" "proxy") }}
{{- end }}
{{- if hasKey (include "piko.ports" . | fromYaml) "redirect" }}
{{- $wanted = append $wanted (dict "name" "redirect" "port" 80 "targetPort" "redirect") }}
{{- end }}
{{- $type := (.Values.service.spec).type | default .Values.service.type }}
{{- $udpService := .Values.udpService | default dict }}
{{- $udpPorts := list }}
{{- range $name, $number := include "piko.publicPorts" . | fromYaml }}
{{- $port := dict "name" $name "port" $number "targetPort" $number }}
{{- if hasPrefix "udp-" $name }}
{{- $_ := set $port "protocol" "UDP" }}
{{- end }}
{{- if and $port.protocol $udpService.enabled }}
{{- $udpPorts = append $udpPorts $port }}
{{- else if or $.Values.publicPorts (eq $type "ClusterIP") }}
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
{{- if not (or $ports (.Values.service.spec).ports) }}
{{- fail "service.httpsOnly: the service would have no port; set service.type=ClusterIP behind an ingress, or service.httpsOnly=false" }}
{{- end }}
{{- $spec := dict "type" .Values.service.type "ports" $ports "selector" (include "piko.selectorLabels" . | fromYaml) }}
{{- /* Rules with networks need the address of the client, which Kubernetes otherwise replaces. */ -}}
{{- $needsClientIP := false }}
{{- range ternary .Values.config.access list (kindIs "slice" .Values.config.access) }}
{{- if .networks }}{{ $needsClientIP = true }}{{ end }}
{{- end }}
{{- if and $needsClientIP (ne $spec.type "ClusterIP") }}
{{- $_ := set $spec "externalTrafficPolicy" "Local" }}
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
{{- /* It inherits what keeps a load balancer private, but not what only one can have, such as an IP address. */ -}}
{{- $udp := pick $spec "type" "selector" "loadBalancerClass" "loadBalancerSourceRanges" "externalTrafficPolicy" "ipFamilies" "ipFamilyPolicy" }}
{{- $udp = mustMergeOverwrite (set $udp "ports" $udpPorts) (deepCopy ($udpService.spec | default dict)) }}
{{- if and $needsClientIP (ne $udp.type "ClusterIP") (not $udp.externalTrafficPolicy) }}
{{- $_ := set $udp "externalTrafficPolicy" "Local" }}
{{- end }}
{{- if and $udpPorts (or .Values.publicPorts (eq $udp.type "ClusterIP")) }}
---
# For public UDP ports: some controllers refuse a load balancer with both TCP and UDP.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "piko.nameOf" (list . "udp") }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
  {{- $annotations := dict }}
  {{- range $key, $value := .Values.service.annotations }}
  {{- if not (regexMatch "^external-dns|(?i)(load-?balancer-(name|ips?|ipv[46])|eip-allocations|-addresses|pip-name|dns-label-name)$" $key) }}
  {{- $_ := set $annotations $key $value }}
  {{- end }}
  {{- end }}
  {{- with mustMergeOverwrite $annotations ($udpService.annotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- toYaml $udp | nindent 2 }}
{{- end }}
