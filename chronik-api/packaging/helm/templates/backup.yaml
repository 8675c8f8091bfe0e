{{- $backup := .Values.backup | default dict }}
{{- if $backup.schedule }}
{{- $name := print (include "chronik.name" .) "-backup" }}
{{- $args := list "backup" "create" (print "/backups/" ($backup.directory | default "chronik")) }}
{{- $args = append $args (printf "--keep=%d" (int (dig "keep" 7 $backup))) }}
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
        {{- include "chronik.job" (dict "top" . "purpose" "backup.schedule" "commands" (dict "backup" $args) "claim" ($backup.claim | default $name)) | nindent 8 }}
{{- if not $backup.claim }}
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
