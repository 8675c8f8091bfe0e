{{- $mirror := .Values.mirror | default dict }}
{{- if $mirror.from }}
{{- $args := concat (list "mirror" "run" (print "--from=" $mirror.from)) ($mirror.topics | default list) ($mirror.options | default list) }}
{{- if $mirror.secret }}
  {{- $args = append $args "--source-config=/etc/chronik/source/client.properties" }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" "chronik-mirror" "app.kubernetes.io/instance" (include "chronik.name" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "chronik.metadata" (list . (print (include "chronik.name" .) "-mirror")) | nindent 2 }}
spec:
  # During an update two copiers run, which does no harm.
  replicas: 1
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    {{- include "chronik.job" (dict "top" . "purpose" "mirror.from" "commands" (dict "mirror" $args) "name" "chronik-mirror" "restartPolicy" "Always" "source" $mirror.secret) | nindent 4 }}
{{- else if or $mirror.topics $mirror.secret $mirror.options }}
  {{- fail "the values in mirror have no effect without mirror.from: name the brokers of the source" }}
{{- end }}
