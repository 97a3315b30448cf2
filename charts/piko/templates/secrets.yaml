# SPDX-License-Identifier: MIT
# Secrets from the values, and those that the first installation generates.
{{- $name := include "piko.secret" . }}
{{- if and $name (not .Values.secret.existingSecret) (not (lookup "v1" "Secret" .Release.Namespace $name)) }}
{{- if not (include "piko.asksCluster" .) }}
{{- fail "secret.create: helm template and Argo CD would generate another secret each time; set secret.existingSecret instead" }}
{{- else if not .Release.IsInstall }}
{{- fail (printf "secret.create: expected the Secret %s, since a new one would lock out all agents; restore it, or see \"Adopt the secret\" in docs/operations/migrating.md" $name) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
  annotations:
    # A hook is no part of the release, so a rollback cannot undo a rotation.
    helm.sh/hook: pre-install
data:
  secret: {{ randBytes 32 | sha256sum | printf "%s\n" | b64enc }}
{{- end }}
{{- $gossip := include "piko.gossipSecret" . }}
{{- if and $gossip (not .Values.gossip.existingSecret) }}
{{- $present := lookup "v1" "Secret" .Release.Namespace $gossip }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $gossip }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
data:
  {{- if .Values.gossip.keys }}
  keys: {{ join "," .Values.gossip.keys | b64enc }}
  {{- else if $present }}
  keys: {{ $present.data.keys }}
  {{- else }}
  keys: {{ randBytes 32 | b64enc }}
  {{- end }}
{{- end }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{- $token := index $.Values.tokens $port }}
{{- if and $token.hmacSecretKey (not $token.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "piko.tokenSecret" (list $ $port) }}
  labels:
    {{- include "piko.labels" $ | nindent 4 }}
data:
  hmac_secret_key: {{ $token.hmacSecretKey | b64enc }}
{{- end }}
{{- $tls := index $.Values.tls $port }}
{{- if and $tls.cert (not $tls.existingSecret) }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "piko.tlsSecret" (list $ $port) }}
  labels:
    {{- include "piko.labels" $ | nindent 4 }}
data:
  tls.crt: {{ $tls.cert | b64enc }}
  tls.key: {{ required (printf "tls.%s.key: expected the key of tls.%s.cert" $port $port) $tls.key | b64enc }}
{{- end }}
{{- end }}
