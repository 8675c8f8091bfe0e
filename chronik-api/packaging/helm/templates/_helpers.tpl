{{- define "chronik.labels" -}}
app.kubernetes.io/name: chronik
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The host name of a node, from a list of the context and the node's id. */}}
{{- define "chronik.host" -}}
{{- $top := first . -}}
{{ $top.Release.Name }}-{{ last . }}.{{ $top.Release.Name }}-nodes.{{ $top.Release.Namespace }}.svc.{{ $top.Values.clusterDomain }}
{{- end }}

{{/* The arguments of a pod, as JSON. Kubernetes replaces $(NODE_ID). */}}
{{- define "chronik.args" -}}
{{- $nodes := int .Values.nodes }}
{{- $secrets := .Values.secrets }}
{{- $host := include "chronik.host" (list . "$(NODE_ID)") }}
{{- $args := list "serve" "--config=/etc/chronik/config/chronik.toml" }}
{{- $keys := dict "node.id" "$(NODE_ID)" "node.data_dir" "/var/lib/chronik/data" "admin.listen" "0.0.0.0:9644" }}
{{- $keys = merge $keys (dict "kafka.listen" "0.0.0.0:9092" "kafka.advertise" (print $host ":9092")) }}

{{- if eq $nodes 2 }}
  {{- fail "nodes is 2, and two nodes have no majority when one fails: set 1, or 3 and more" }}
{{- end }}
{{- if or (gt $nodes 1) .Values.grow }}
  {{- if not $secrets.nodes }}
    {{- fail "secrets.nodes is empty, and the nodes of a cluster need certificates: create the Secret as the chart's README.md shows" }}
  {{- end }}
  {{- $voters := list }}
  {{- range $id := untilStep 1 (int (add1 (min $nodes 5))) 1 }}
    {{- $voters = append $voters (printf "%d@%s:9093" $id (include "chronik.host" (list $ $id))) }}
  {{- end }}
  {{- $keys = merge $keys (dict "cluster.voters" (toJson $voters) "cluster.tls.ca" "/etc/chronik/nodes/ca.pem") }}
  {{- $keys = merge $keys (dict "cluster.tls.cert" "/etc/chronik/nodes/node-$(NODE_ID).pem" "cluster.tls.key" "/etc/chronik/nodes/node-$(NODE_ID).key") }}
  {{- $keys = merge $keys (dict "raft.listen" "0.0.0.0:9093" "raft.advertise" (print $host ":9093")) }}
  {{- $keys = merge $keys (dict "replication.listen" "0.0.0.0:9094" "replication.advertise" (print $host ":9094")) }}
  {{- /* It has no effect where a cluster exists. Only the nodes in cluster.voters accept it. */}}
  {{- if le $nodes 5 }}
    {{- $args = append $args "--bootstrap" }}
  {{- end }}
{{- end }}
{{- if $secrets.tls }}
  {{- $keys = merge $keys (dict "kafka.tls.cert" "/etc/chronik/tls/tls.crt" "kafka.tls.key" "/etc/chronik/tls/tls.key") }}
{{- end }}
{{- if $secrets.firstUser }}
  {{- $keys = merge $keys (dict "kafka.sasl.mechanisms" (toJson (list "SCRAM-SHA-512")) "authorization.enabled" "true") }}
  {{- $args = append $args "--first-user=/etc/chronik/firstUser/user.json" }}
{{- end }}
{{- if $secrets.adminToken }}
  {{- $keys = merge $keys (dict "admin.token_file" "/etc/chronik/adminToken/token") }}
{{- end }}

{{- range $key, $value := $keys }}
  {{- $args = append $args (printf "--set=%s=%s" $key $value) }}
{{- end }}
{{- toJson $args }}
{{- end }}
