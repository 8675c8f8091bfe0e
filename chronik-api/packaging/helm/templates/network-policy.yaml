{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $name := include "chronik.name" . }}
{{- $brokers := dict "matchLabels" (include "chronik.labels" . | fromYaml) }}
{{- /* To Kubernetes, an empty list means everyone. */}}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "chronik.metadata" (list . $name) | nindent 2 }}
spec:
  podSelector: {{ toJson $brokers }}
  policyTypes: [Ingress]
  ingress:
    # All ports, also those of UDP for QUIC.
    - from:
        - podSelector: {{ toJson $brokers }}
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/instance: {{ quote $name }} }
            matchExpressions:
              - { key: app.kubernetes.io/name, operator: In, values: [chronik-job, chronik-mirror] }
      ports:
        - { protocol: TCP, port: 9092 }
    - from: {{ toJson ($policy.clients | default $namespace) }}
      ports:
        - { protocol: TCP, port: 9092 }
        {{- if (.Values.registry).enabled }}
        - { protocol: TCP, port: 8081 }
        {{- end }}
        {{- if (.Values.http).enabled }}
        - { protocol: TCP, port: 8082 }
        {{- end }}
        {{- if (.Values.console).enabled }}
        - { protocol: TCP, port: 8443 }
        {{- end }}
    - from: {{ toJson ($policy.admin | default $namespace) }}
      ports:
        - { protocol: TCP, port: 9644 }
    {{- if (.Values.external).type }}
    # The addresses of clients outside may be translated. external.sourceRanges limits them.
    - ports:
        - { protocol: TCP, port: 9095 }
    {{- end }}
    {{- range $policy.rules }}
    - {{ toJson . }}
    {{- end }}
{{- else if or $policy.clients $policy.admin $policy.rules }}
  {{- fail "the values in networkPolicy have no effect without networkPolicy.enabled: set it to true" }}
{{- end }}
