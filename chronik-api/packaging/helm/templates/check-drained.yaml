{{- /* An upgrade that removes nodes or volumes first checks that they are drained. If this job fails, Helm changes nothing. */}}
{{- $installed := int (include "chronik.installed" . | fromJson).nodes }}
{{- $commands := dict }}
{{- range untilStep (int (add1 .Values.nodes)) (int (add1 $installed)) 1 }}
  {{- $_ := set $commands (printf "node-%d" .) (list "cluster" "drain" (toString .) "--check") }}
{{- end }}
{{- range $number := include "chronik.removedVolumes" . | fromJsonArray }}
  {{- range untilStep 1 (int (add1 (min $.Values.nodes $installed))) 1 }}
    {{- $check := list "disk" "drain" (toString .) (include "chronik.disk" $number) "--check" }}
    {{- $_ := set $commands (printf "node-%d-data-%s" . $number) $check }}
  {{- end }}
{{- end }}
{{- if $commands }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.fitted" (list (include "chronik.name" .) "-check-drained" 63)) dict $hook) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    {{- include "chronik.job" (dict "top" . "purpose" "the check that removed nodes and volumes are drained" "commands" $commands) | nindent 4 }}
{{- end }}
