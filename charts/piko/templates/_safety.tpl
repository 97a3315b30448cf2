{{- /* SPDX-License-Identifier: MIT */ -}}
{{- /* The server's rule for safe defaults, applied before Helm changes anything. Otherwise a rollout would stop at a pod
that cannot start. */ -}}

{{- /* Whether the nodes run with `insecure`. Values that are reused from an older chart do not have that name. */ -}}
{{- define "piko.isInsecure" -}}
{{- if or .Values.insecure (include "piko.sets" (list . .Values.config "insecure")) }}true{{ end }}
{{- range .Values.extraEnv }}
{{- if and (eq .name "PIKO_INSECURE") (has (toString .value) (list "1" "true")) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Whether a configuration or extraArgs sets one of these keys: (list . $config "a.key another.key").
A variable in place of a section may set any key in it. */ -}}
{{- define "piko.sets" -}}
{{- $flags := join " " (first .).Values.extraArgs }}
{{- range $key := splitList " " (last .) }}
{{- $value := index $ 1 }}
{{- range splitList "." $key }}{{ if kindIs "map" $value }}{{ $value = get $value . }}{{ end }}{{ end }}
{{- $flag := printf "--%s" (replace "_" "-" $key) }}
{{- if or $value (and (contains $flag $flags) (not (contains (printf "%s=false" $flag) $flags))) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* The values that the ports without authentication lack, as a list. */ -}}
{{- define "piko.missingKeys" -}}
{{- $config := include "piko.config" . | fromYaml }}
{{- $others := dict "proxy" "access" "upstream" "upstream.tenants domain" "admin" "admin.allow" }}
{{- if not (include "piko.sets" (list . $config "secret_file")) }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{- $keys := list (get $others $port) (printf "%s.tls.client_cas" $port) }}
{{- range list "hmac_secret_key" "hmac_secret_keys" "rsa_public_key" "ecdsa_public_key" "jwks.endpoint" }}
{{- $keys = append $keys (printf "%s.auth.%s" $port .) }}
{{- end }}
{{- $isLoopback := regexMatch "^(127\\.|localhost:|\\[::1\\])" (toString (index $config $port).bind_addr) }}
{{- $hasIngress := and (ne $port "admin") (include "piko.sets" (list $ $config "domain proxy.public_url proxy.trusted_proxies")) }}
{{- if not (or (and $isLoopback (not $hasIngress)) (include "piko.sets" (list $ $config (join " " $keys)))) }}
- tokens.{{ $port }}
{{- end }}
{{- end }}
{{- if not (include "piko.sets" (list . $config "cluster.gossip.keys")) }}
- gossip.existingSecret
{{- end }}
{{- end }}
{{- end }}

{{- /* Refuses open ports, weak keys, and a new release that would pass forged headers on or forget its revocations. */ -}}
{{- define "piko.checkSafety" -}}
{{- if not (include "piko.isInsecure" .) }}
{{- /* `helm template` and Argo CD always look like a first installation, and an old release cannot gain volumes. */}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piko.fullname" .) }}
{{- $isNew := and .Release.IsInstall (include "piko.asksCluster" .) (not $present) }}
{{- $lacksVolume := and $isNew (not (include "piko.persists" .)) (not (include "piko.sets" (list . .Values.config "state_dir"))) }}
{{- with include "piko.missingKeys" . | fromYamlArray }}
{{- $step := "Set secret.existingSecret" }}
{{- if $isNew }}
{{- $step = ternary "Set secret.create=true and persistence.enabled=true" "Set secret.create=true" (not (not $lacksVolume)) }}
{{- else if not $.Release.IsInstall }}
{{- $step = "Adopt secret.existingSecret (docs/operations/migrating.md)" }}
{{- end }}
{{- fail (printf "secret: other pods would need no credential. %s, or set %s. To allow it: insecure=true" $step (join ", " .)) }}
{{- end }}
{{- range $port, $token := .Values.tokens }}
{{- if and $token.hmacSecretKey (not $token.existingSecret) (lt (len $token.hmacSecretKey) 32) }}
{{- fail (printf "tokens.%s.hmacSecretKey: tokens could be forged, because it has fewer than 32 bytes. Generate one with 'openssl rand -hex 32'. To allow it: insecure=true" $port) }}
{{- end }}
{{- end }}
{{- range $port := list "proxy" "upstream" "admin" }}
{{- $sets := list $ $.Values.config }}
{{- if and (include "piko.sets" (append $sets (printf "%s.auth.jwks.endpoint" $port))) (not (include "piko.sets" (append $sets (printf "%s.auth.audience" $port)))) }}
{{- fail (printf "config.%s.auth.audience: tokens for the issuer's other services would be accepted. Set it to the aud claim of piko's tokens, or to none if they have none; for none, first upgrade with insecure=true, because pods of 0.10.0 would refuse all tokens. To allow it: insecure=true" $port) }}
{{- end }}
{{- end }}
{{- if and $isNew .Values.ingress.enabled (not (include "piko.sets" (list . .Values.config "proxy.trusted_proxies"))) }}
{{- fail "config.proxy.trusted_proxies: clients could forge forwarded headers, because an Ingress cannot drop them. Set it to the addresses of your ingress controller, such as [10.0.0.0/8]. To allow it: insecure=true" }}
{{- end }}
{{- if $lacksVolume }}
{{- fail "persistence: a restart would lose revocations and tenants. Set persistence.enabled=true, or persistence.existingClaim. To allow it: insecure=true" }}
{{- end }}
{{- end }}
{{- end }}
