{{- /* SPDX-License-Identifier: MIT */ -}}
{{- /* Names, labels and the configuration. The names and selector labels are those of the chart of Go Piko, because
Kubernetes refuses to change them in an upgrade. */ -}}

{{- define "piko.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "piko.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride }}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 63 | trimSuffix "-" }}
{{- else if contains $name .Release.Name }}
{{- .Release.Name | trunc 63 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name $name | trunc 63 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- /* The name of another object of the release: (list . "suffix"). */ -}}
{{- define "piko.nameOf" -}}
{{- printf "%s-%s" (include "piko.fullname" (first .) | trunc 48 | trimSuffix "-") (last .) }}
{{- end }}

{{- define "piko.selectorLabels" -}}
app.kubernetes.io/name: {{ include "piko.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "piko.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{ include "piko.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "piko.serviceAccountName" -}}
{{- default (ternary (include "piko.fullname" .) "default" .Values.serviceAccount.create) .Values.serviceAccount.name }}
{{- end }}

{{- /* The Secret with secret_file, or nothing. Values that are reused from an older chart do not have these names. */ -}}
{{- define "piko.secret" -}}
{{- if or (.Values.secret).existingSecret (.Values.secret).create }}
{{- default (include "piko.nameOf" (list . "secret")) .Values.secret.existingSecret }}
{{- end }}
{{- end }}

{{- /* The secret with separate gossip keys, or nothing.
Only a first installation may create keys. The nodes of an installed release, such as one of Go Piko, could not talk to
nodes with keys while an upgrade replaces them. `helm template` must print the same every time; there, lookup finds
nothing, not even objects that every cluster has. A user without access to kube-system has a namespace already. */ -}}
{{- define "piko.gossipSecret" -}}
{{- $own := include "piko.nameOf" (list . "gossip") }}
{{- if .Values.gossip.existingSecret }}
{{- .Values.gossip.existingSecret }}
{{- else if or .Values.gossip.keys (lookup "v1" "Secret" .Release.Namespace $own) }}
{{- $own }}
{{- else if and .Release.IsInstall (include "piko.asksCluster" .) (not (include "piko.secret" .)) }}
{{- $own }}
{{- end }}
{{- end }}

{{- /* Whether `lookup` finds what exists. */ -}}
{{- define "piko.asksCluster" -}}
{{- if or (lookup "v1" "ServiceAccount" .Release.Namespace "default") (lookup "v1" "Namespace" "" "kube-system") }}true{{ end }}
{{- end }}

{{- /* The secret with the tokens' key of a port, or nothing: (list . "proxy"). */ -}}
{{- define "piko.tokenSecret" -}}
{{- $token := index (first .).Values.tokens (last .) }}
{{- if or $token.existingSecret $token.hmacSecretKey }}
{{- default (include "piko.nameOf" (list (first .) (printf "%s-token" (last .)))) $token.existingSecret }}
{{- end }}
{{- end }}

{{- /* The secret with the certificate of a port, or nothing: (list . "proxy"). */ -}}
{{- define "piko.tlsSecret" -}}
{{- $tls := index (first .).Values.tls (last .) }}
{{- if or $tls.existingSecret $tls.cert }}
{{- default (include "piko.nameOf" (list (first .) (printf "%s-tls" (last .)))) $tls.existingSecret }}
{{- end }}
{{- end }}

{{- /* The secrets that the nodes read as files, by the name of the file. */ -}}
{{- define "piko.secretFiles" -}}
{{- with include "piko.secret" . }}
secret: {secret: {{ . }}, key: secret}
{{- end }}
{{ include "piko.secretVariables" . }}
{{- end }}

{{- /* The secrets with token keys and gossip keys, by the name of their variable. */ -}}
{{- define "piko.secretVariables" -}}
{{- with include "piko.gossipSecret" . }}
PIKO_GOSSIP_KEYS: {secret: {{ . }}, key: keys}
{{- end }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{- with include "piko.tokenSecret" (list $ $port) }}
PIKO_{{ upper $port }}_SECRET: {secret: {{ . }}, key: hmac_secret_key}
{{- end }}
{{- end }}
{{- end }}

{{- /* The secrets with certificates of `hosts`, if the nodes need them. */ -}}
{{- define "piko.hostSecrets" -}}
{{- $secrets := list }}
{{- range .Values.hosts }}
{{- if .tlsSecret }}
{{- $secrets = append $secrets .tlsSecret }}
{{- end }}
{{- end }}
{{- ternary $secrets list (ne (include "piko.speaksTLS" .) "") | uniq | toYaml }}
{{- end }}

{{- /* With OrderedReady, the default of Kubernetes, a release that cannot start blocks the one that mends it. But only
a new release can have another value, and `helm template` does not know whether it is new. */ -}}
{{- define "piko.podManagement" -}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piko.fullname" .) }}
{{- if $present }}
{{- $present.spec.podManagementPolicy }}
{{- else if .Values.podManagementPolicy }}
{{- .Values.podManagementPolicy }}
{{- else if and .Release.IsInstall (include "piko.asksCluster" .) }}Parallel
{{- else }}OrderedReady
{{- end }}
{{- end }}

{{- /* Whether the nodes have a folder that outlives them. Kubernetes refuses to add volumes of their own to a release. */ -}}
{{- define "piko.persists" -}}
{{- /* Values that are reused from an older chart do not have these names. */ -}}
{{- $isShared := (.Values.persistence).existingClaim }}
{{- $wanted := and (.Values.persistence).enabled (not $isShared) }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piko.fullname" .) }}
{{- if and $isShared .spec.volumeClaimTemplates }}
{{- fail "persistence.existingClaim: expected none, since each node of the installed release has a volume" }}
{{- else if ne (not $wanted) (not .spec.volumeClaimTemplates) }}
{{- fail "persistence.enabled: expected as in the installed release; to add volumes to it, set existingClaim" }}
{{- end }}
{{- end }}
{{- if $isShared }}shared{{ else if $wanted }}own{{ end }}
{{- end }}

{{- /* What the chart sets in server.yaml. */ -}}
{{- define "piko.ownConfig" -}}
{{- $serves := include "piko.servesDomain" . }}
{{- if include "piko.secret" . }}
secret_file: /piko-secrets/secret
{{- end }}
{{- if include "piko.persists" . }}
state_dir: /var/lib/piko
{{- end }}
{{- if $serves }}
domain: {{ .Values.domain | quote }}
{{- end }}
cluster:
  node_id: ${POD_NAME}
  join:
    {{- range list "join" "nodes" }}
    - "{{ include "piko.nameOf" (list $ .) }}:{{ $.Values.server.gossipPort }}"
    {{- end }}
  gossip:
    bind_addr: ":{{ .Values.server.gossipPort }}"
    {{- if include "piko.gossipSecret" . }}
    keys: ${PIKO_GOSSIP_KEYS}
    {{- end }}
    {{- if or (include "piko.gossipSecret" .) (include "piko.secret" .) }}
    accept_unsealed: {{ .Values.gossip.acceptUnsealed }}
    {{- end }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{ $port }}:
  bind_addr: ":{{ index $.Values.server (printf "%sPort" $port) }}"
  {{- if and (eq $port "proxy") $.Values.domain }}
  public_url: "https://*.{{ $.Values.domain }}"
  {{- if $serves }}
  redirect_addr: ":{{ include "piko.redirectPort" $ }}"
  {{- else if or $.Values.hosts $.Values.config.hosts }}
  domains: [{{ include "piko.domains" $ }}]
  {{- end }}
  {{- end }}
  {{- /* Only with the secret: admin.hosts also restricts /metrics, which a release without it serves under any name. */ -}}
  {{- if and (eq $port "admin") (include "piko.secret" $) }}
  hosts:
    {{- range list (include "piko.nameOf" (list $ "internal")) (include "piko.fullname" $) }}
    - "{{ . }}.{{ $.Release.Namespace }}"
    {{- end }}
  {{- end }}
  {{- if include "piko.tokenSecret" (list $ $port) }}
  auth:
    hmac_secret_key: ${PIKO_{{ upper $port }}_SECRET}
  {{- end }}
  {{- if include "piko.tlsSecret" (list $ $port) }}
  {{- $tls := index $.Values.tls $port }}
  tls:
    cert: /tls/{{ $port }}/tls.crt
    key: /tls/{{ $port }}/tls.key
    {{- $name := $tls.serverName | default (ternary $.Values.domain "" (ne $serves "")) }}
    {{- if and (eq $port "proxy") (not $name) }}
    {{- fail "tls.proxy.serverName: expected a name in the certificate; nodes need it to reach each other" }}
    {{- end }}
    {{- if and $name (ne $port "upstream") }}
    client:
      server_name: {{ $name | quote }}
      {{- if $tls.ownAuthority }}
      root_cas: /tls/{{ $port }}/ca.crt
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with .Values.hosts }}
hosts:
  {{- range . }}
  - host: {{ .host | quote }}
    endpoint_id: {{ .endpoint | quote }}
    {{- if and .tlsSecret (include "piko.speaksTLS" $) }}
    tls: {cert: "/tls/hosts/{{ .tlsSecret }}/tls.crt", key: "/tls/hosts/{{ .tlsSecret }}/tls.key"}
    {{- end }}
  {{- end }}
{{- end }}
grace_period: {{ max 1 (sub .Values.terminationGracePeriodSeconds 10) }}s
{{- end }}

{{- /* The names below which the first label names an endpoint: the domain, and those of the services inside Kubernetes. */ -}}
{{- define "piko.domains" -}}
{{- quote .Values.domain }}, localhost
{{- range list "lb" "internal" }}
{{- $name := printf "%s.%s" (include "piko.nameOf" (list $ .)) $.Release.Namespace }}
{{- range list $name (printf "%s.svc" $name) (printf "%s.svc.cluster.local" $name) }}, {{ quote . }}{{ end }}
{{- end }}
{{- end }}

{{- /* server.yaml. Quotes keep a secret as it is, even if it looks like quoted YAML,
and brackets make a list of several keys. */ -}}
{{- define "piko.config" -}}
{{- include "piko.check" . }}
{{- $own := include "piko.ownConfig" . | fromYaml }}
{{- $config := deepCopy .Values.config }}
{{- if and .Values.hosts $config.hosts }}
{{- $_ := set $config "hosts" (concat $own.hosts $config.hosts) }}
{{- end }}
{{- if and $own.admin.hosts (kindIs "slice" ($config.admin).hosts) }}
{{- $_ := set $config.admin "hosts" (concat $own.admin.hosts $config.admin.hosts) }}
{{- end }}
{{- $config = mustMergeOverwrite $own $config | toYaml }}
{{- $config = regexReplaceAll "\\$\\{PIKO_[A-Z]+_SECRET\\}" $config "'$0'" }}
{{- $config | replace "${PIKO_GOSSIP_KEYS}" "[$PIKO_GOSSIP_KEYS]" }}
{{- end }}

{{- /* What the nodes read only when they start. They read everything else again when the file changes, but refuse a
file that has lost a section which protects something. */ -}}
{{- define "piko.fixedConfig" -}}
{{- $config := include "piko.config" . | fromYaml }}
{{- $fixed := omit $config "access" "hosts" "ports" "serve" "notify" "grace_period" "secret_file" "workloads" }}
{{- $_ := set $fixed "log" (pick (default dict $config.log) "format") }}
{{- $_ = set $fixed "acme" (omit (default dict $config.acme) "eab" "email" "names_per_week") }}
{{- $_ = set $fixed "cluster" (merge (dict "gossip" (omit $config.cluster.gossip "keys" "accept_unsealed")) (omit $config.cluster "gossip")) }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{- $section := index $config $port }}
{{- $_ = set $fixed $port (pick $section "bind_addr" "redirect_addr" "advertise_addr" "tls") }}
{{- $_ = set $fixed (printf "%s.auth" $port) (hasKey $section "auth") }}
{{- end }}
{{- set $fixed "rules" (hasKey $config "access") | toJson }}
{{- end }}

{{- /* Changes when the nodes need a restart. */ -}}
{{- define "piko.checksum" -}}
{{- include "piko.fixedConfig" . | sha256sum | trunc 40 }}
{{- end }}

{{- /* A probe of the admin port, which may speak TLS: (list . probe). */ -}}
{{- define "piko.probe" -}}
{{- $probe := deepCopy (last .) }}
{{- if and $probe.httpGet (include "piko.tlsSecret" (list (first .) "admin")) }}
{{- $_ := set $probe.httpGet "scheme" "HTTPS" }}
{{- end }}
{{- toYaml $probe }}
{{- end }}
