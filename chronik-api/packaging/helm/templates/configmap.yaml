apiVersion: v1
kind: ConfigMap
metadata:
  {{- $kept := dict "chronik/replicated" (include "chronik.isReplicated" . | default "false") }}
  {{- $_ := set $kept "chronik/volumes" (toString (int (.Values.storage.volumes | default 1))) }}
  {{- include "chronik.metadata" (list . (include "chronik.name" .) dict $kept) | nindent 2 }}
data:
  # For pods of the first chart that restart during an upgrade.
  chronik.toml: {{ toJson .Values.config }}
  {{- range $id := untilStep 1 (int (add1 .Values.nodes)) 1 }}
  node-{{ $id }}.toml: {{ toJson (replace "$(NODE_ID)" (toString $id) $.Values.config) }}
  node-{{ $id }}.options: {{ toJson (include "chronik.options" (list $ $id)) }}
  {{- end }}
