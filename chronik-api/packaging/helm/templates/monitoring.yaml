{{- /* The sources are in files/. Values that an earlier release has stored lack `monitoring`. */}}
{{- $values := .Values.monitoring | default dict }}
{{- $job := $values.job | default (printf "%s/%s" .Release.Namespace (include "chronik.name" .)) }}
{{- $labels := $values.labels | default dict }}

{{- if $values.serviceMonitor }}
{{- $monitor := .Files.Get "files/service-monitor.yml" | fromYaml }}
{{- $endpoint := first $monitor.spec.endpoints }}
{{- $_ := set (last $endpoint.relabelings) "replacement" $job }}
{{- /* This Service also has the pods that are not ready. Others with the same labels would repeat the pods. */}}
{{- $service := dict "action" "keep" "sourceLabels" (list "__meta_kubernetes_service_name") "regex" (print (include "chronik.name" .) "-nodes") }}
{{- $relabelings := concat (list $service) $endpoint.relabelings (dig "endpoint" "relabelings" list $values) }}
{{- if include "chronik.hasAdminTls" . }}{{ $_ := set $endpoint "scheme" "https" }}{{ end }}
{{- with and (not .Values.secrets.metricsToken) (include "chronik.metricsToken" .) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "chronik.metadata" (list $ . dict) | nindent 2 }}
data:
  token: {{ dig "data" "token" (randAlphaNum 48 | b64enc) (lookup "v1" "Secret" $.Release.Namespace .) | quote }}
{{- end }}
{{- with include "chronik.metricsToken" . | default .Values.secrets.adminToken }}
  {{- $_ := set $endpoint "authorization" (dict "credentials" (dict "name" . "key" "token")) }}
{{- end }}
---
apiVersion: {{ $monitor.apiVersion }}
kind: {{ $monitor.kind }}
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.name" .) $labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "chronik.labels" . | nindent 6 }}
  endpoints:
    - {{ toJson (mergeOverwrite $endpoint ($values.endpoint | default dict) (dict "relabelings" $relabelings)) }}
{{- end }}

{{- if $values.rules }}
{{- if not (or $values.serviceMonitor $values.job) }}
  {{- fail "monitoring.rules needs the name of the job that scrapes the pods: set monitoring.serviceMonitor=true, or monitoring.job" }}
{{- end }}
{{- $group := first (.Files.Get "files/alerts.yml" | fromYaml).groups }}
{{- $unknown := $values.withoutAlerts | default list }}
{{- $rules := list }}
{{- range $group.rules }}
  {{- if has .alert $unknown }}
    {{- $unknown = without $unknown .alert }}
  {{- else }}
    {{- /* Each metric gets the job, so that the rules of one release do not fire for another. */}}
    {{- $expr := regexReplaceAll `\b(?:up|chronik_\w+|process_\w+)\b` (replace `{job="chronik"}` "" .expr) "${0}{JOB}" }}
    {{- $expr = $expr | replace "{JOB}{" "{JOB," | replace "{JOB" (printf "{job=%q" $job) }}
    {{- $rules = append $rules (set . "expr" $expr) }}
  {{- end }}
{{- end }}
{{- with $unknown }}
  {{- fail (printf "monitoring.withoutAlerts has %s, which is no alert: files/alerts.yml of the chart has their names" (first .)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.name" .) $labels) | nindent 2 }}
spec: {{- toYaml (dict "groups" (list (set $group "rules" $rules))) | nindent 2 }}
{{- end }}

{{- if $values.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  # Grafana's sidecar looks for grafana_dashboard.
  {{- include "chronik.metadata" (list . (print (include "chronik.name" .) "-dashboard") (merge (dict) $labels (dict "grafana_dashboard" "1"))) | nindent 2 }}
data:
  chronik.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
