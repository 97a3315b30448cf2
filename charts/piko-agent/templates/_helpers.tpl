{{- /* SPDX-License-Identifier: MIT */ -}}
{{- /* Names, labels and the configuration. */ -}}

{{- define "agent.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride }}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- default $full .Values.fullnameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "agent.selectorLabels" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "agent.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{ include "agent.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "agent.serviceAccountName" -}}
{{- default (ternary (include "agent.fullname" .) "default" .Values.serviceAccount.create) .Values.serviceAccount.name }}
{{- end }}

{{- /* The secret with the token, or nothing. */ -}}
{{- define "agent.tokenSecret" -}}
{{- if or .Values.token.existingSecret .Values.token.value }}
{{- default (printf "%s-token" (include "agent.fullname" . | trunc 57 | trimSuffix "-")) .Values.token.existingSecret }}
{{- end }}
{{- end }}

{{- /* agent.yaml. */ -}}
{{- define "agent.config" -}}
{{- $connect := dict "url" (required "url: expected the address of the servers, such as https://piko.example.com" .Values.url) }}
{{- if include "agent.tokenSecret" . }}
{{- $_ := set $connect "token_file" "/token/token" }}
{{- end }}
{{- $server := dict "enabled" true "bind_addr" ":5000" }}
{{- $grace := printf "%ds" (max 1 (sub .Values.terminationGracePeriodSeconds 10)) }}
{{- $own := dict "connect" $connect "server" $server "grace_period" $grace }}
{{- with .Values.listeners }}
{{- $_ := set $own "listeners" . }}
{{- end }}
{{- mustMergeOverwrite $own (deepCopy .Values.config) | toYaml }}
{{- end }}

{{- /* Refuses agents that would exit, because they would send their token in clear to another machine. */ -}}
{{- define "agent.checkSafety" -}}
{{- $config := include "agent.config" . | fromYaml }}
{{- $flags := join " " .Values.extraArgs }}
{{- $hasToken := or $config.connect.token $config.connect.token_file (contains "--connect.token" $flags) }}
{{- $isInsecure := or .Values.insecure $config.insecure (regexMatch "--insecure(=true)?( |$)" $flags) }}
{{- range .Values.extraEnv }}
{{- $hasToken = or $hasToken (hasPrefix "PIKO_CONNECT_TOKEN" .name) }}
{{- $isInsecure = or $isInsecure (and (eq .name "PIKO_INSECURE") (has (toString .value) (list "1" "true"))) }}
{{- end }}
{{- $url := lower $config.connect.url }}
{{- $isPlain := regexMatch "^((http|ws)://|[^/]+:80(/|$))" $url }}
{{- $isLocal := regexMatch "^([a-z]+://)?(([^/]+\\.)?localhost|127\\.[0-9.]+|\\[::1\\])(:|/|$)" $url }}
{{- if and $hasToken $isPlain (not $isLocal) (not $isInsecure) }}
{{- fail (printf "url: the token would travel in clear to %s. Use an https:// URL. To allow it: insecure=true" $config.connect.url) }}
{{- end }}
{{- end }}
