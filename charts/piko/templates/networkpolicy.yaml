# SPDX-License-Identifier: MIT
# Who may connect to which port of the nodes.
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "piko.fullname" . }}
  labels:
    {{- include "piko.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "piko.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The nodes among themselves.
    - from:
        - podSelector:
            matchLabels:
              {{- include "piko.selectorLabels" . | nindent 14 }}
    {{- $public := include "piko.publicPorts" . | fromYaml }}
    - ports:
        - port: proxy
        {{- if hasKey (include "piko.ports" . | fromYaml) "redirect" }}
        - port: redirect
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if and $public .Values.publicPorts }}
    # Public ports. Rules in `access` say who may use them.
    - ports:
        {{- range $name, $number := $public }}
        - {port: {{ $number }}, protocol: {{ ternary "UDP" "TCP" (hasPrefix "udp-" $name) }}}
        {{- end }}
    {{- end }}
    - ports: [{port: upstream}]
      {{- with .Values.networkPolicy.agents }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.admin }}
    - ports: [{port: admin}]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
