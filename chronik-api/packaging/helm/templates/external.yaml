{{- /* For clients outside: a Service that they start with, which has the id 0 here, and one for each node. */}}
{{- $external := .Values.external | default dict }}
{{- if $external.type }}
{{- range $id := until (int (add1 .Values.nodes)) }}
{{- $pod := printf "%s-%d" (include "chronik.name" $) $id }}
{{- $name := include "chronik.fitted" (list (include "chronik.name" $) (ternary "-external" (printf "-%d-external" $id) (eq $id 0)) 63) }}
{{- $annotations := $external.bootstrapAnnotations }}
{{- if $id }}
  {{- $common := toJson ($external.annotations | default dict) | replace "$(NODE_ID)" (toString $id) | fromJson }}
  {{- $annotations = mergeOverwrite $common (dig (toString $id) "externalAnnotations" dict ($.Values.perNode | default dict)) }}
{{- end }}
{{- $port := include "chronik.externalPort" (list $ $id) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list $ $name dict $annotations) | nindent 2 }}
spec:
  {{- include "chronik.families" $ | nindent 2 }}
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.trafficPolicy | default "Cluster" }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A node may lead partitions before it is ready.
  publishNotReadyAddresses: {{ ne $id 0 }}
  selector:
    {{- include "chronik.labels" $ | nindent 4 }}
    {{- if $id }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
    {{- end }}
  ports:
    {{- if eq $external.type "NodePort" }}
    - { name: kafka, port: 9095, targetPort: 9095, nodePort: {{ $port }} }
    {{- else }}
    - { name: kafka, port: {{ $port }}, targetPort: 9095 }
    {{- end }}
{{- end }}
{{- end }}
