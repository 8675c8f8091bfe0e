{{- $backup := .Values.backup | default dict }}
{{- if $backup.schedule }}
{{- $name := print (include "chronik.name" .) "-backup" }}
{{- $args := list "backup" "create" ($backup.url | default (print "/backups/" ($backup.directory | default "chronik"))) }}
{{- $args = append $args (printf "--keep=%d" (int (dig "keep" 7 $backup))) }}
{{- $job := dict "top" . "purpose" "backup.schedule" }}
{{- if $backup.url }}
  {{- $remote := deepCopy ($backup.remote | default dict) }}
  {{- if $backup.secret }}{{ $_ := set $remote "credentials_file" "/etc/chronik/bucket/credentials" }}{{ end }}
  {{- if $backup.workloadIdentity }}{{ $_ := set $remote "credentials" (ternary "instance" "environment" (hasPrefix "gs:" $backup.url)) }}{{ end }}
  {{- range $key, $value := $remote }}
    {{- $args = append $args (printf "--set=remote.%s=%s" $key (ternary (toString $value) (toJson $value) (kindIs "string" $value))) }}
  {{- end }}
  {{- with $backup.deleteAfter }}{{ $args = append $args (print "--delete-after=" .) }}{{ end }}
  {{- $_ := set $job "bucket" $backup }}
{{- else }}
  {{- $_ := set $job "claim" ($backup.claim | default $name) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.fitted" (list (include "chronik.name" .) "-backup" 52))) | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  suspend: {{ $backup.suspend | default false }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A run that completes with lost objects also fails. Repeating it would use up the earlier states.
      backoffLimit: 0
      {{- /* A run that hangs would keep all later ones from starting. */}}
      {{- with int (dig "deadlineSeconds" 82800 $backup) }}
      activeDeadlineSeconds: {{ . }}
      {{- end }}
      template:
        {{- include "chronik.job" (set $job "commands" (dict "backup" $args)) | nindent 8 }}
{{- if not (or $backup.claim $backup.url) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "chronik.metadata" (list . $name dict (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ quote ($backup.size | default "100Gi") }} }
{{- end }}
{{- end }}
