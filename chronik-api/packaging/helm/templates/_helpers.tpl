{{/*
`helm upgrade --reuse-values` does not read values.yaml. So all templates work without the values that the first chart lacked,
and repeat their defaults.
*/}}

{{/*
The name of the StatefulSet, with which all other names begin. A label of 63 characters holds it and a hash of 11.
Another name means other volumes. So only a subchart with `enabled`, which earlier charts refused, adds its own name.
*/}}
{{- define "chronik.name" -}}
{{- $isPart := and .Values.enabled (contains "/charts/" .Template.BasePath) }}
{{- $suffix := ternary "" (print "-" (kebabcase .Chart.Name)) (empty $isPart) }}
{{- .Values.fullnameOverride | default (include "chronik.fitted" (list (print .Release.Name $suffix) "" 52)) }}
{{- end }}

{{/* A name, from a list of its start, its end and its greatest length. A hash replaces what does not fit of the start. */}}
{{- define "chronik.fitted" -}}
{{- $start := first . }}
{{- $room := sub (last .) (len (index . 1)) }}
{{- if gt (len $start) $room }}{{ $start = print (trunc (int (sub $room 7)) $start) "-" (trunc 6 (sha256sum $start)) }}{{ end }}
{{- print $start (index . 1) }}
{{- end }}

{{/* The labels that select the brokers. They must never change. */}}
{{- define "chronik.labels" -}}
app.kubernetes.io/name: chronik
app.kubernetes.io/instance: {{ include "chronik.name" . | quote }}
{{- end }}

{{/* An object's metadata, from a list of the context, the name, and optionally further labels and annotations. */}}
{{- define "chronik.metadata" -}}
{{- $top := first . }}
{{- $more := concat . (list dict dict) -}}
name: {{ index . 1 | quote }}
labels: {{ toJson (merge (include "chronik.labels" $top | fromYaml) (index $more 2 | default dict) ($top.Values.labels | default dict)) }}
{{- with merge (dict) (index $more 3 | default dict) ($top.Values.annotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The host name of a node, from a list of the context and the node's id. */}}
{{- define "chronik.host" -}}
{{- $top := first . -}}
{{ include "chronik.name" $top }}-{{ last . }}.{{ include "chronik.name" $top }}-nodes.{{ $top.Release.Namespace }}.svc.{{ $top.Values.clusterDomain }}
{{- end }}

{{/* The host to listen on. */}}
{{- define "chronik.any" -}}
{{ ternary "[::]" "0.0.0.0" (has "IPv6" (.Values.ipFamilies | default list)) }}
{{- end }}

{{/* The fields of a Service for its kinds of addresses. */}}
{{- define "chronik.families" -}}
{{- with .Values.ipFamilies -}}
ipFamilies: {{ toJson . }}
ipFamilyPolicy: {{ ternary "SingleStack" "RequireDualStack" (eq (len .) 1) }}
{{- end }}
{{- end }}

{{/* Not empty if the nodes form a cluster. */}}
{{- define "chronik.isCluster" -}}
{{ if or (gt (int .Values.nodes) 1) .Values.grow }}true{{ end }}
{{- end }}

{{/* Not empty if `config` or `env` has a key, from a list of the context and a pattern for the key's last part. */}}
{{- define "chronik.isConfigured" -}}
{{- $text := (first .).Values.config }}
{{- range (first .).Values.env }}
  {{- $text = printf "%s\n%s = %s" $text (lower .name | replace "__" ".") (.value | default "") }}
{{- end }}
{{- if regexMatch (print `(?m)^[^#\n]*\b` (last .) `\b`) $text }}true{{ end }}
{{- end }}

{{/* Not every Helm can parse TOML, so this puts each key of `config` on one line, behind its table. */}}
{{- define "chronik.configKeys" -}}
{{- $table := "" }}
{{- $depth := 0 }}
{{- $keys := "" }}
{{- /* A text may contain # and braces. Only those that can be keys stay. */}}
{{- $texts := `(?s:"""(?:\\.|[^\\])*?"{3,5}|'''.*?'{3,5})|"(\w+)"|'(\w+)'|"(?:\\.|[^"\\\n])*"|'[^'\n]*'` }}
{{- range splitList "\n" (regexReplaceAll (print $texts `|#.*|[ \t\r]`) .Values.config "${1}${2}") }}
  {{- if gt $depth 0 }}
    {{- $keys = print $keys . }}
  {{- else if hasPrefix "[" . }}
    {{- $table = print (trimAll "[]" .) "." }}
  {{- else }}
    {{- $keys = print $keys "\n" $table . }}
  {{- end }}
  {{- $depth = sub (add $depth (len (splitList "{" .))) (len (splitList "}" .)) }}
{{- end }}
{{- $keys }}
{{- end }}

{{/* Not empty if the admin port uses TLS. */}}
{{- define "chronik.hasAdminTls" -}}
{{- $inConfig := regexMatch `(?m)^admin\b.*\btls\b.*\bcert=` (include "chronik.configKeys" .) }}
{{- if or .Values.secrets.adminTls $inConfig (include "chronik.isConfigured" (list . `chronik_admin\.tls\.cert`)) }}true{{ end }}
{{- end }}

{{/* The address of a node for clients outside, from a list of the context and the node's id. */}}
{{- define "chronik.externalAddress" -}}
{{- $top := first . }}
{{- $id := toString (last .) }}
{{- $external := $top.Values.external }}
{{- $host := dig $id "externalHost" "" ($top.Values.perNode | default dict) | default $external.host | default "" | replace "$(NODE_ID)" $id }}
{{- if not $host }}
  {{- if eq $external.type "LoadBalancer" }}
    {{- fail (printf "node %s has no name for clients outside: set external.host, like kafka-$(NODE_ID).example.org, or perNode.%s.externalHost" $id $id) }}
  {{- else if or $top.Values.secrets.tls $top.Values.secrets.externalTls }}
    {{- fail (printf "with TLS, node %s needs a name that is in its certificate: set external.host or perNode.%s.externalHost" $id $id) }}
  {{- end }}
  {{- $host = ternary "[${HOST_IP}]" "${HOST_IP}" (eq (first ($top.Values.ipFamilies | default (list "IPv4"))) "IPv6") }}
{{- end }}
{{- $host }}:{{ include "chronik.externalPort" . }}
{{- end }}

{{/* Its port. The id 0 is the Service for all nodes. */}}
{{- define "chronik.externalPort" -}}
{{- $external := (first .).Values.external }}
{{- if eq $external.type "NodePort" }}{{ add ($external.nodePort | default 30090) (last .) }}{{ else }}{{ int ($external.port | default 9095) }}{{ end }}
{{- end }}

{{/* The fields that the pods of brokers and of jobs have in common. */}}
{{- define "chronik.pod" -}}
# chronik would read variables like CHRONIK_PORT as unknown keys of its configuration.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.assignedUsers }}
  fsGroup: 990
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
imagePullSecrets: {{ toJson (.Values.imagePullSecrets | default list) }}
nodeSelector: {{ toJson (.Values.nodeSelector | default dict) }}
tolerations: {{ toJson (.Values.tolerations | default list) }}
{{- end }}

{{/* The fields that their containers have in common. */}}
{{- define "chronik.container" -}}
image: {{ required "image is empty: build the container image, push it to your registry, and set its name" .Values.image | quote }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The `volume`, the `mount` and the `variable` that give a container its krb5.conf, as JSON. */}}
{{- define "chronik.kerberos" -}}
{{- $volume := dict "name" "kerberos" "configMap" (dict "name" (.Values.kerberos).configMap) }}
{{- $mount := dict "name" "kerberos" "mountPath" "/etc/chronik/kerberos" "readOnly" true }}
{{- toJson (dict "volume" $volume "mount" $mount "variable" (dict "name" "KRB5_CONFIG" "value" "/etc/chronik/kerberos/krb5.conf")) }}
{{- end }}

{{/* The name of the brokers' service account. Empty for the default of the namespace. */}}
{{- define "chronik.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary (include "chronik.name" $) "" (.create | default false)) }}{{ end }}
{{- end }}

{{/*
The pod of a job that runs commands against the cluster, from a dictionary: the context `top`, `purpose` for errors, the arguments of each
container in `commands`, and optionally the `claim` of a volume for /backups or the values of a `bucket`, the Secret for the `source` of a mirror, the `name` in the
labels, and a `restartPolicy`.
*/}}
{{- define "chronik.job" -}}
{{- $top := .top }}
{{- $secrets := $top.Values.secrets }}
{{- if and (or $secrets.tls $secrets.firstUser $secrets.keytab) (not $secrets.client) }}
  {{- fail (printf "%s needs secrets.client, because clients use TLS or log in: create the Secret as the chart's README.md shows" .purpose) }}
{{- end }}
{{- /* Unlike the name of the Service, the names of the nodes must be in their certificates. */}}
{{- $brokers := list }}
{{- range untilStep 1 (int (add1 (min $top.Values.nodes 3))) 1 }}
  {{- $brokers = append $brokers (print (include "chronik.host" (list $top .)) ":9092") }}
{{- end }}
{{- $options := list (print "--bootstrap=" (join "," $brokers)) "--timeout=60s" }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- with $secrets.client }}
  {{- $options = append $options "--command-config=/etc/chronik/client/client.properties" }}
  {{- $mounts = append $mounts (dict "name" "client" "mountPath" "/etc/chronik/client" "readOnly" true) }}
  {{- $volumes = append $volumes (dict "name" "client" "secret" (dict "secretName" . "defaultMode" 0440)) }}
{{- end }}
{{- with .source }}
  {{- $mounts = append $mounts (dict "name" "source" "mountPath" "/etc/chronik/source" "readOnly" true) }}
  {{- $volumes = append $volumes (dict "name" "source" "secret" (dict "secretName" . "defaultMode" 0440)) }}
{{- end }}
{{- $env := list }}
{{- if ($top.Values.kerberos).configMap }}
  {{- $kerberos := include "chronik.kerberos" $top | fromJson }}
  {{- $env = append $env $kerberos.variable }}
  {{- $mounts = append $mounts $kerberos.mount }}
  {{- $volumes = append $volumes $kerberos.volume }}
{{- end }}
{{- $bucket := .bucket | default dict }}
{{- /* A bucket may need variables like HTTPS_PROXY. The configuration of the brokers does not apply. */}}
{{- range $top.Values.env }}
  {{- if and $bucket (not (hasPrefix "CHRONIK_" .name)) }}{{ $env = append $env . }}{{ end }}
{{- end }}
{{- with $bucket.secret }}
  {{- $mounts = append $mounts (dict "name" "bucket" "mountPath" "/etc/chronik/bucket" "readOnly" true) }}
  {{- $volumes = append $volumes (dict "name" "bucket" "secret" (dict "secretName" . "defaultMode" 0440)) }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" (.name | default "chronik-job") "app.kubernetes.io/instance" (include "chronik.name" $top) }}
{{- if and $bucket.workloadIdentity (hasPrefix "az:" $bucket.url) }}
  {{- $_ := set $labels "azure.workload.identity/use" "true" }}
{{- end }}
{{- with .claim }}
  {{- $mounts = append $mounts (dict "name" "backups" "mountPath" "/backups") }}
  {{- $volumes = append $volumes (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" .)) }}
{{- end -}}
metadata:
  # With the labels of the brokers, their Services and their disruption budget would select this pod.
  labels: {{ toJson (merge $labels ($top.Values.labels | default dict)) }}
spec:
  {{- include "chronik.pod" $top | nindent 2 }}
  {{- if $bucket.workloadIdentity }}
  serviceAccountName: {{ include "chronik.serviceAccount" $top | quote }}
  {{- end }}
  restartPolicy: {{ .restartPolicy | default "Never" }}
  containers:
    {{- range $name, $args := .commands }}
    - name: {{ $name }}
      {{- include "chronik.container" $top | nindent 6 }}
      args: {{ toJson (concat $args $options) }}
      {{- if $env }}
      env: {{ toJson $env }}
      {{- end }}
      {{- if and $bucket $top.Values.envFrom }}
      envFrom: {{ toJson $top.Values.envFrom }}
      {{- end }}
      resources: {{ toJson ($top.Values.jobResources | default dict) }}
      volumeMounts: {{ toJson $mounts }}
    {{- end }}
  volumes: {{ toJson $volumes }}
{{- end }}

{{/* The name of the Secret with a token for the ServiceMonitor. The chart creates one only if ACLs would hide series. */}}
{{- define "chronik.metricsToken" -}}
{{- $secrets := .Values.secrets }}
{{- $hasOwn := or $secrets.adminToken (include "chronik.isConfigured" (list . `(metrics_token_file|token_file|open_metrics["'\s=]+true)`)) }}
{{- $inConfig := regexMatch `(?m)^authorization\b.*\benabled=true` (include "chronik.configKeys" .) }}
{{- $hasAcls := or $secrets.firstUser $inConfig (include "chronik.isConfigured" (list . `chronik_authorization\.enabled = true`)) }}
{{- if $secrets.metricsToken }}{{ $secrets.metricsToken }}
{{- else if and (.Values.monitoring).serviceMonitor $hasAcls (not $hasOwn) }}{{ include "chronik.name" . }}-metrics{{ end }}
{{- end }}
