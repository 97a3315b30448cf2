{{- /* SPDX-License-Identifier: MIT */ -}}
{{- /* What the nodes expose: their ports, and HTTPS for the domain. */ -}}

{{- /* Whether the values ask the nodes to serve HTTPS for the domain: nothing in front of them does. */ -}}
{{- define "piko.wantsDomain" -}}
{{- $isBehind := or .Values.ingress.enabled .Values.gateway.enabled (ne .Values.service.type "LoadBalancer") }}
{{- if and .Values.domain (not $isBehind) }}true{{ end }}
{{- end }}

{{- /* The value that the nodes lack to serve HTTPS for the domain, as an error message, or nothing. */ -}}
{{- define "piko.domainError" -}}
{{- $orders := not (or (include "piko.tlsSecret" (list . "proxy")) (.Values.config.acme).disable) }}
{{- if not (include "piko.wantsDomain" .) }}
{{- else if not (include "piko.knowsAgents" .) -}}
tokens.upstream: expected a secret, since agents connect to the domain; or set secret.create
{{- else if and $orders (not (or (include "piko.persists" .) .Values.config.state_dir)) -}}
persistence.enabled: expected true, since the nodes get certificates for domain and must keep them; or set tls.proxy
{{- else if and $orders (not (or (include "piko.gossipSecret" .) (include "piko.secret" .))) (not .Release.IsInstall) -}}
gossip.existingSecret: expected a secret, since the nodes get certificates for domain and share them
{{- end }}
{{- end }}

{{- /* Whether the nodes serve HTTPS for the domain. */ -}}
{{- define "piko.servesDomain" -}}
{{- if and (include "piko.wantsDomain" .) (not (include "piko.domainError" .)) }}true{{ end }}
{{- end }}

{{- /* Whether the release may already have a load balancer that ignores the domain. A render without the cluster, as
by Argo CD, makes one. */ -}}
{{- define "piko.mayIgnoreDomain" -}}
{{- with lookup "v1" "Service" .Release.Namespace (include "piko.nameOf" (list . "lb")) }}
{{- $names := list }}
{{- range .spec.ports }}{{ $names = append $names .name }}{{ end }}
{{- if and (eq .spec.type "LoadBalancer") (not (has "redirect" $names)) }}true{{ end }}
{{- else }}
{{- if not (include "piko.asksCluster" .) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Whether clients of the proxy port need TLS. */ -}}
{{- define "piko.speaksTLS" -}}
{{- if or (include "piko.servesDomain" .) (include "piko.tlsSecret" (list . "proxy")) }}true{{ end }}
{{- end }}

{{- /* Whether RELEASE-lb omits the ports that have no TLS. */ -}}
{{- define "piko.httpsOnly" -}}
{{- if kindIs "bool" .Values.service.httpsOnly }}
{{- if .Values.service.httpsOnly }}true{{ end }}
{{- else if and .Values.domain (eq .Values.service.type "LoadBalancer") }}
{{- if or (include "piko.secret" .) (not (include "piko.isInsecure" .)) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Whether agents need a token or a certificate. With config.domain, the server does not run without one. */ -}}
{{- define "piko.knowsAgents" -}}
{{- $upstream := default dict .Values.config.upstream }}
{{- $isConfigured := or $upstream.auth $upstream.tenants ($upstream.tls).client_cas .Values.config.domain .Values.config.secret_file }}
{{- if or (include "piko.secret" .) (include "piko.tokenSecret" (list . "upstream")) $isConfigured }}true{{ end }}
{{- end }}

{{- /* Refuses values that cannot work, or would open a closed release. */ -}}
{{- define "piko.check" -}}
{{- $isNew := and .Release.IsInstall (not (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piko.fullname" .))) }}
{{- /* Kubernetes accepts such a StatefulSet, but cannot label its pods. */}}
{{- if and $isNew (gt (len (include "piko.fullname" .)) 52) }}
{{- fail (printf "fullnameOverride: expected a name of at most 52 characters instead of %q" (include "piko.fullname" .)) }}
{{- end }}
{{- if and (not .Values.image.digest) (regexMatch ":[^/]*$" .Values.image.repository) }}
{{- fail (printf "image.repository: expected no tag in %q; set image.tag" .Values.image.repository) }}
{{- end }}
{{- if and (include "piko.domainError" .) (or (include "piko.httpsOnly" .) (not (include "piko.mayIgnoreDomain" .))) }}
{{- $mayKeep := and .Release.IsUpgrade (include "piko.mayIgnoreDomain" .) }}
{{- fail (print (include "piko.domainError" .) (ternary "" ". To keep the plain ports instead, set service.httpsOnly=false" (empty $mayKeep))) }}
{{- end }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "piko.fullname" .) }}
{{- if and (contains "secret_file: /piko-secrets/secret" (toJson .data)) (not (include "piko.secret" $)) }}
{{- fail "secret: expected create or existingSecret as in the installed release, since the ports would open without it" }}
{{- end }}
{{- end }}
{{- if and .Values.hosts (not .Values.domain) }}
{{- fail "domain: expected the domain of all other endpoints, since hosts is set" }}
{{- end }}
{{- if hasKey .Values.config "grace_period" }}
{{- fail "config.grace_period: set terminationGracePeriodSeconds instead, which is 10 seconds more" }}
{{- end }}
{{- end }}

{{- /* The port that redirects to HTTPS, and where the CA validates the domain: one that `server` leaves free. */ -}}
{{- define "piko.redirectPort" -}}
{{- $free := untilStep 8080 8085 1 }}
{{- range .Values.server }}{{ $free = without $free (int .) }}{{ end }}
{{- first $free }}
{{- end }}

{{- /* The port of an address, or nothing if only the pod knows it, as in $ADDR. */ -}}
{{- define "piko.portOf" -}}
{{- regexFind "(^|:)[0-9]+$" (toString .) | trimPrefix ":" }}
{{- end }}

{{- /* The ports that the nodes open by their configuration, as a map from name to number. `redirect` leads to HTTPS,
and those with a number are public ports, of UDP endpoints if the name begins with udp. The pods do not name these, so
that a new one restarts nothing. */ -}}
{{- define "piko.ports" -}}
{{- $config := include "piko.config" . | fromYaml }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{ $port }}: {{ include "piko.portOf" (index $config $port).bind_addr | default (index $.Values.server (printf "%sPort" $port)) }}
{{- end }}
{{- with include "piko.portOf" $config.proxy.redirect_addr }}
redirect: {{ . }}
{{- end }}
{{- range $port := ternary $config.ports list (kindIs "slice" $config.ports) }}
{{- with include "piko.portOf" $port.addr }}
{{ ternary "udp" "port" (eq (toString $port.protocol) "udp") }}-{{ . }}: {{ . }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Those of config.ports alone. They ask for no token. */ -}}
{{- define "piko.publicPorts" -}}
{{- omit (include "piko.ports" . | fromYaml) "proxy" "redirect" "upstream" "admin" | toYaml }}
{{- end }}

{{- /* Nodes without trusted_proxies, and those of 0.10.0, pass these headers on. The gateways of AWS refuse this. */ -}}
{{- define "piko.forwardedFilter" -}}
{{- if not (include "piko.sets" (list . .Values.config "proxy.trusted_headers")) }}
      filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Forwarded, X-Forwarded-Host, X-Real-IP, True-Client-IP, X-Forwarded-Port, X-Forwarded-Ssl, X-Forwarded-Scheme, X-Forwarded-Prefix]}}]
{{- end }}
{{- end }}

{{- /* Whether routes have `timeouts` and that filter. The gateways of GKE and AWS refuse `timeouts`; Envoy Gateway needs them. */ -}}
{{- define "piko.routeTimeouts" -}}
{{- $apis := join " " .Capabilities.APIVersions }}
{{- if kindIs "bool" .Values.gateway.timeouts }}
{{- if .Values.gateway.timeouts }}true{{ end }}
{{- else if or (contains "gateway.envoyproxy.io/" $apis) (not (regexMatch "(networking\\.gke\\.io|(gateway|application-networking)\\.k8s\\.aws)/" $apis)) }}true
{{- end }}
{{- end }}
