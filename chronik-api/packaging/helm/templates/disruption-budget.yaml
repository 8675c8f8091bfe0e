{{- if gt (int .Values.nodes) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.name" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "chronik.labels" . | nindent 6 }}
{{- end }}
