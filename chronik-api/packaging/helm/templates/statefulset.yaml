{{- include "chronik.checks" . }}
{{- $selector := include "chronik.labels" . | fromYaml }}
{{- $pod := include "chronik.broker" . | fromYaml }}
{{- with $pod.Error }}{{ fail . }}{{ end }}
{{- /* It tells a later upgrade which pods it would restart. */}}
{{- $checksum := sha256sum (toJson $pod) }}
{{- $_ := set $pod.metadata.annotations "checksum/pod" $checksum }}
{{- $isRolling := ne (toString .Values.updateStrategy) "OnDelete" }}
{{- if $isRolling }}{{ include "chronik.checkUpdate" (list . $checksum) }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- $kept := ternary dict (dict "chronik/replicated" "true") (empty (include "chronik.isReplicated" .)) }}
  {{- include "chronik.metadata" (list . (include "chronik.name" .) dict (set $kept "chronik/chart" .Chart.Name)) | nindent 2 }}
spec:
  replicas: {{ .Values.nodes }}
  # The index of a pod is the id of its node.
  ordinals: { start: 1 }
  serviceName: {{ include "chronik.name" . }}-nodes
  # A node becomes ready only when a majority of the voters runs.
  podManagementPolicy: Parallel
  {{- if $isRolling }}
  # A server-side apply can remove the default partition only if it has set it.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- else }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- end }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{ toJson $selector }}
  template: {{- toYaml $pod | nindent 4 }}
  # Kubernetes refuses any change here, also of labels.
  volumeClaimTemplates:
    {{- range $number := until (int (.Values.storage.volumes | default 1)) }}
    - metadata: { name: data{{ with $number }}-{{ . }}{{ end }} }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote $.Values.storage.size }} }
    {{- end }}
