{{/* The volumes of a node. The first one is `data`. The volume data-N is mounted at /disks/N. */}}

{{/* The numbers of the further volumes as a JSON list of texts, from the number of all. */}}
{{- define "chronik.furtherVolumes" -}}
{{ toJson (toStrings (untilStep 1 (int (. | default 1)) 1)) }}
{{- end }}

{{/* The directory of a further volume in storage.disks, from its number. The top of a volume belongs to root. */}}
{{- define "chronik.disk" -}}
/disks/{{ . }}/data
{{- end }}

{{/*
The numbers of the volumes that an upgrade removes, as a JSON list of texts. The ConfigMap has the installed number, since the
StatefulSet is deleted before that number changes.
*/}}
{{- define "chronik.removedVolumes" -}}
{{- $map := lookup "v1" "ConfigMap" .Release.Namespace (include "chronik.name" .) }}
{{- $installed := int (dig "metadata" "annotations" "chronik/volumes" "1" $map) }}
{{- toJson (toStrings (untilStep (int (.Values.storage.volumes | default 1)) $installed 1)) }}
{{- end }}

{{/* Refuses to remove a volume that is not said to be drained, and a change that Kubernetes would refuse. */}}
{{- define "chronik.checkVolumes" -}}
{{- $count := int (.Values.storage.volumes | default 1) }}
{{- $drained := .Values.storage.drained | default list }}
{{- range include "chronik.furtherVolumes" $count | fromJsonArray }}
  {{- /* Otherwise the value would also confirm the next removal of this volume. */}}
  {{- if has (print "data-" .) $drained }}
    {{- fail (printf "storage.drained names data-%s, which is in use with storage.volumes=%d: set storage.drained= to empty the list" . $count) }}
  {{- end }}
{{- end }}
{{- range include "chronik.removedVolumes" . | fromJsonArray }}
  {{- if not (has (print "data-" .) $drained) }}
    {{- fail (printf "storage.volumes=%d removes the volume data-%s, which may have replicas: run `chronik disk drain NODE %s` for each node, and then add data-%[2]s to the list storage.drained" $count . (include "chronik.disk" .)) }}
  {{- end }}
{{- end }}
{{- $name := include "chronik.name" . }}
{{- with (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec }}
  {{- if ne (len .volumeClaimTemplates) $count }}
    {{- fail (printf "storage.volumes is %d, and Kubernetes cannot change the volumes of the StatefulSet, which has %d: first run `kubectl delete statefulset --namespace %s %s --cascade=orphan`. The pods keep running. The chart's README.md has all steps" $count (len .volumeClaimTemplates) $.Release.Namespace $name) }}
  {{- end }}
{{- end }}
{{- end }}
