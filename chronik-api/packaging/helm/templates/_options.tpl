{{/*
The arguments of all pods, as JSON. Kubernetes replaces $(NODE_ID). A change restarts all pods, so they do not depend on the
number of nodes.
*/}}
{{- define "chronik.args" -}}
{{- $secrets := .Values.secrets }}
{{- $any := include "chronik.any" . }}
{{- $host := include "chronik.host" (list . "$(NODE_ID)") }}
{{- $args := list "serve" "--config=/etc/chronik/config/node-$(NODE_ID).toml" "--options-file=/etc/chronik/config/node-$(NODE_ID).options" }}
{{- $keys := dict "node.id" "$(NODE_ID)" "node.data_dir" "/var/lib/chronik/data" "admin.listen" (print $any ":9644") }}
{{- $keys = merge $keys (dict "kafka.name" "kafka" "kafka.listen" (print $any ":9092") "kafka.advertise" (print $host ":9092")) }}

{{- with include "chronik.furtherVolumes" .Values.storage.volumes | fromJsonArray }}
  {{- $disks := list (get $keys "node.data_dir") }}
  {{- range . }}{{ $disks = append $disks (include "chronik.disk" .) }}{{ end }}
  {{- $_ := set $keys "storage.disks" (join "," $disks) }}
{{- end }}

{{- $hosts := .Values.adminHosts | default list }}
{{- with (.Values.ingress).host }}{{ $hosts = append $hosts . }}{{ end }}
{{- range list "%[1]s-admin" "%[1]s-nodes" "%[1]s-$(NODE_ID).%[1]s-nodes" }}
  {{- $name := printf . (include "chronik.name" $) }}
  {{- $inNamespace := print $name "." $.Release.Namespace }}
  {{- $hosts = concat $hosts (list $name $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- $_ := set $keys "admin.hosts" (join "," $hosts) }}

{{- if include "chronik.isCluster" . }}
  {{- $keys = merge $keys (dict "cluster.tls.ca" "/etc/chronik/nodes/ca.pem") }}
  {{- $keys = merge $keys (dict "cluster.tls.cert" "/etc/chronik/nodes/node-$(NODE_ID).pem" "cluster.tls.key" "/etc/chronik/nodes/node-$(NODE_ID).key") }}
  {{- $keys = merge $keys (dict "raft.listen" (print $any ":9093") "raft.advertise" (print $host ":9093")) }}
  {{- $keys = merge $keys (dict "replication.listen" (print $any ":9094") "replication.advertise" (print $host ":9094")) }}
  {{- /* A new pod has a new address. The cluster's DNS keeps the old one for up to 30 s, and then Java for 30 s. */}}
  {{- if not (include "chronik.isConfigured" (list . "leader_return_delay_ms")) }}
    {{- $_ := set $keys "cluster.leader_return_delay_ms" "60s" }}
  {{- end }}
{{- end }}
{{- if and (include "chronik.isReplicated" .) (ge (int .Values.nodes) 3) }}
  {{- if not (include "chronik.isConfigured" (list . "default_replication_factor")) }}
    {{- $_ := set $keys "topics.default_replication_factor" "3" }}
  {{- end }}
  {{- if not (include "chronik.isConfigured" (list . `(min_insync_replicas|default_replication_factor["'\s=]+[12])`)) }}
    {{- $_ := set $keys "topics.min_insync_replicas" "2" }}
  {{- end }}
{{- end }}

{{- if $secrets.tls }}
  {{- $keys = merge $keys (dict "kafka.tls.cert" "/etc/chronik/tls/tls.crt" "kafka.tls.key" "/etc/chronik/tls/tls.key") }}
{{- end }}
{{- if (.Values.external).type }}
  {{- $_ := set $keys "kafka.external.listen" (print $any ":9095") }}
{{- end }}
{{- if $secrets.externalTls }}
  {{- $keys = merge $keys (dict "kafka.external.tls.cert" "/etc/chronik/externalTls/tls.crt" "kafka.external.tls.key" "/etc/chronik/externalTls/tls.key") }}
{{- end }}
{{- $mechanisms := list }}
{{- if $secrets.firstUser }}
  {{- $mechanisms = append $mechanisms "SCRAM-SHA-512" }}
  {{- $_ := set $keys "authorization.enabled" "true" }}
  {{- $args = append $args "--first-user=/etc/chronik/firstUser/user.json" }}
{{- end }}
{{- if $secrets.keytab }}
  {{- $mechanisms = append $mechanisms "GSSAPI" }}
  {{- $_ := set $keys "kafka.sasl.gssapi.keytab" "/etc/chronik/keytab/node-$(NODE_ID).keytab" }}
{{- end }}
{{- with $mechanisms }}{{ $_ := set $keys "kafka.sasl.mechanisms" (toJson .) }}{{ end }}
{{- if $secrets.adminTls }}
  {{- $keys = merge $keys (dict "admin.tls.cert" "/etc/chronik/adminTls/tls.crt" "admin.tls.key" "/etc/chronik/adminTls/tls.key") }}
{{- end }}
{{- if include "chronik.metricsToken" . }}{{ $_ := set $keys "admin.metrics_token_file" "/etc/chronik/metricsToken/token" }}{{ end }}
{{- if $secrets.adminToken }}
  {{- $keys = merge $keys (dict "admin.token_file" "/etc/chronik/adminToken/token") }}
{{- end }}

{{- $names := list }}
{{- range list "%[1]s" "%[1]s-nodes" "%[1]s-$(NODE_ID).%[1]s-nodes" }}
  {{- $name := printf . (include "chronik.name" $) }}
  {{- $inNamespace := print $name "." $.Release.Namespace }}
  {{- $names = concat $names (list $name $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- if (.Values.registry).enabled }}
  {{- $hosts := concat (.Values.registry.hosts | default list) $names }}
  {{- $keys = merge $keys (dict "registry.listen" (print $any ":8081") "registry.listener" "kafka" "registry.hosts" (join "," $hosts)) }}
{{- end }}
{{- if (.Values.http).enabled }}
  {{- $hosts := concat (.Values.http.hosts | default list) $names }}
  {{- $keys = merge $keys (dict "http.listen" (print $any ":8082") "http.listener" "kafka" "http.hosts" (join "," $hosts)) }}
  {{- if .Values.http.allowWithoutFirstUser }}{{ $_ := set $keys "http.unsafe_without_login" "true" }}{{ end }}
{{- end }}
{{- if (.Values.console).enabled }}
  {{- $keys = merge $keys (dict "console.listen" (print $any ":8443") "console.listener" "kafka" "console.url" .Values.console.url) }}
  {{- if .Values.console.changes }}{{ $_ := set $keys "console.changes" "true" }}{{ end }}
{{- end }}

{{- $plugins := list }}
{{- range $plugin := .Values.plugins }}
  {{- $fields := omit $plugin "image" "options" }}
  {{- if $plugin.image }}{{ $_ := set $fields "path" (printf "/plugins/%s/plugin.so" $plugin.name) }}{{ end }}
  {{- with $plugin.options }}{{ $_ := set $fields "options" (toJson .) }}{{ end }}
  {{- $pairs := list }}
  {{- range $key, $value := $fields }}{{ $pairs = append $pairs (print $key " = " (toJson $value)) }}{{ end }}
  {{- $plugins = append $plugins (print "{ " (join ", " $pairs) " }") }}
{{- end }}
{{- with $plugins }}
  {{- $_ := set $keys "storage.plugins" (print "[" (join ", " .) "]" | replace "$" "$$") }}
{{- end }}

{{- range $key, $value := $keys }}
  {{- $args = append $args (printf "--set=%s=%s" $key $value) }}
{{- end }}
{{- toJson $args }}
{{- end }}

{{/* The options of one node, from a list of the context and the node's id. A node reads them when it starts. */}}
{{- define "chronik.options" -}}
{{- $top := first . }}
{{- $id := last . }}
{{- $options := list }}
{{- if include "chronik.isCluster" $top }}
  {{- $voters := list }}
  {{- range $voter := untilStep 1 (int (add1 (min $top.Values.nodes 5))) 1 }}
    {{- $voters = append $voters (printf "%d@%s:9093" $voter (include "chronik.host" (list $top $voter))) }}
  {{- end }}
  {{- $options = append $options (print "--set=cluster.voters=" (join "," $voters)) }}
  {{- /* It has no effect where a cluster exists. Only the nodes in cluster.voters accept it. */}}
  {{- if le $id (len $voters) }}{{ $options = append $options "--bootstrap" }}{{ end }}
{{- end }}

{{- $rack := dig (toString $id) "rack" "" ($top.Values.perNode | default dict) | replace "$" "$$" }}
{{- if or $rack $top.Values.rackLabel }}
  {{- $options = append $options (print "--set=node.rack=" ($rack | default "${RACK_LABEL}")) }}
{{- end }}
{{- if ($top.Values.external).type }}
  {{- $options = append $options (print "--set=kafka.external.advertise=" (include "chronik.externalAddress" .)) }}
{{- end }}

{{- $recover := $top.Values.recover | default dict }}
{{- if eq $id (int $top.Values.replace) }}{{ $options = append $options "--replace" }}{{ end }}
{{- if eq $id (int $recover.node) }}
  {{- $options = append $options (print "--recover=" $recover.directoryId) }}
{{- else if $recover.inspect }}
  {{- $options = append $options "--recover" }}
{{- end }}
{{- join "\n" $options }}
{{- end }}

{{/* The environment of all pods, as JSON. */}}
{{- define "chronik.env" -}}
{{- $fields := dict "NODE_ID" "metadata.labels['apps.kubernetes.io/pod-index']" "HOST_IP" "status.hostIP" }}
{{- with .Values.rackLabel }}{{ $_ := set $fields "RACK_LABEL" (printf "metadata.labels['%s']" .) }}{{ end }}
{{- $env := list }}
{{- range $name, $path := $fields }}
  {{- $env = append $env (dict "name" $name "valueFrom" (dict "fieldRef" (dict "fieldPath" $path))) }}
{{- end }}
{{- if .Values.secrets.keytab }}{{ $env = append $env (include "chronik.kerberos" . | fromJson).variable }}{{ end }}

{{- /* As variables, these keys also reach `chronik remote verify` and others that run in a pod. */}}
{{- $remote := omit (.Values.remote | default dict) "workloadIdentity" }}
{{- if .Values.secrets.remote }}{{ $_ := set $remote "credentials_file" "/etc/chronik/remote/credentials" }}{{ end }}
{{- if (.Values.remote).workloadIdentity }}
  {{- /* Google answers at the metadata service. The webhooks of Amazon and Azure add variables to the pod. */}}
  {{- $_ := set $remote "credentials" (ternary "instance" "environment" (hasPrefix "gs:" $remote.url)) }}
{{- end }}
{{- range $key, $value := $remote }}
  {{- if $value }}{{ $env = append $env (dict "name" (print "CHRONIK_REMOTE__" (upper $key)) "value" $value) }}{{ end }}
{{- end }}
{{- toJson (concat $env (.Values.env | default list)) }}
{{- end }}
