{{/* The template of the brokers' pods. A change restarts them. */}}
{{- define "chronik.broker" -}}
{{- $selector := include "chronik.labels" . | fromYaml }}
{{- $copied := list }}
{{- range .Values.plugins }}{{ if .image }}{{ $copied = append $copied . }}{{ end }}{{ end }}
{{- $secrets := set (omit .Values.secrets "client") "metricsToken" (include "chronik.metricsToken" .) }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (include "chronik.hasAdminTls" .)) }}
metadata:
  {{- $labels := merge (dict) $selector (.Values.podLabels | default dict) (.Values.labels | default dict) }}
  {{- if and (.Values.remote).workloadIdentity (hasPrefix "az:" (.Values.remote).url) }}
    {{- $_ := set $labels "azure.workload.identity/use" "true" }}
  {{- end }}
  labels: {{ toJson $labels }}
  {{- /* What the ConfigMap has for all nodes. The settings of single nodes restart no pod. */}}
  {{- $common := list .Values.config }}
  {{- if (.Values.external).type }}
    {{- $common = concat $common (list (.Values.external.host | default "") (include "chronik.externalPort" (list . 1))) }}
  {{- end }}
  annotations: {{ toJson (merge (dict "checksum/config" (sha256sum (join "\n" $common))) (.Values.podAnnotations | default dict)) }}
spec:
  {{- include "chronik.pod" . | nindent 2 }}
  terminationGracePeriodSeconds: 120
  {{- with include "chronik.serviceAccount" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- $affinity := deepCopy (.Values.affinity | default dict) }}
  {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
  {{- $mode := .Values.antiAffinity | default "preferred" }}
  {{- if ne $mode "none" }}
    {{- $field := print $mode "DuringSchedulingIgnoredDuringExecution" }}
    {{- $term := ternary $apart (dict "weight" 100 "podAffinityTerm" $apart) (eq $mode "required") }}
    {{- $terms := $affinity.podAntiAffinity | default dict }}
    {{- $_ := set $affinity "podAntiAffinity" (set $terms $field (append (get $terms $field | default list) $term)) }}
  {{- end }}
  affinity: {{ toJson $affinity }}
  topologySpreadConstraints:
    {{- range $key, $isRequired := dict "kubernetes.io/hostname" false "topology.kubernetes.io/zone" .Values.requireZoneSpread }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "ScheduleAnyway" "DoNotSchedule" (empty $isRequired) }}
      labelSelector:
        matchLabels: {{ toJson $selector }}
    {{- end }}
  {{- if or $copied .Values.initContainers }}
  initContainers:
    {{- range $copied }}
    # The broker refuses a library in a directory that others may write to, such as the top of this volume.
    - name: plugin-{{ .name }}
      image: {{ quote .image }}
      command: [sh, -c, 'install -d -m 755 "$1" && install -m 555 "$0" "$1/plugin.so"', {{ quote .path }}, /plugins/{{ .name }}]
      resources: {{ toJson ($.Values.jobResources | default dict) }}
      {{- $security := (include "chronik.container" $ | fromYaml).securityContext }}
      {{- if not $.Values.assignedUsers }}{{ $_ := set $security "runAsUser" 990 }}{{ end }}
      securityContext: {{ toJson $security }}
      volumeMounts:
        - { name: plugins, mountPath: /plugins }
    {{- end }}
    {{- range .Values.initContainers }}
    - {{ toJson . }}
    {{- end }}
  {{- end }}
  containers:
    - name: chronik
      {{- include "chronik.container" . | nindent 6 }}
      args: {{ include "chronik.args" . }}
      env: {{ include "chronik.env" . }}
      {{- with .Values.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      ports:
        - { name: kafka, containerPort: 9092 }
        - { name: admin, containerPort: 9644 }
        {{- if (.Values.external).type }}
        - { name: external, containerPort: 9095 }
        {{- end }}
        {{- if (.Values.registry).enabled }}
        - { name: registry, containerPort: 8081 }
        {{- end }}
        {{- if (.Values.http).enabled }}
        - { name: records, containerPort: 8082 }
        {{- end }}
        {{- if (.Values.console).enabled }}
        - { name: console, containerPort: 8443 }
        {{- end }}
      livenessProbe:
        httpGet: { path: /healthz, port: admin, scheme: {{ $scheme }} }
        timeoutSeconds: 5
        failureThreshold: 6
      # An update restarts the next pod only when the replicas of this one are in sync.
      readinessProbe:
        httpGet: { path: /readyz/replicas, port: admin, scheme: {{ $scheme }} }
        {{- if and (include "chronik.isCluster" .) .Values.minReadySeconds }}
        # The pause between two pods. Kubernetes 1.33 ignores minReadySeconds in an update of parallel pods, and evictions always do.
        initialDelaySeconds: {{ int .Values.minReadySeconds }}
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 2
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/chronik }
        {{- range include "chronik.furtherVolumes" .Values.storage.volumes | fromJsonArray }}
        - { name: data-{{ . }}, mountPath: /disks/{{ . }} }
        {{- end }}
        - { name: config, mountPath: /etc/chronik/config, readOnly: true }
        {{- range $kind, $secret := $secrets }}{{ if $secret }}
        - { name: {{ lower $kind }}, mountPath: /etc/chronik/{{ $kind }}, readOnly: true }
        {{- end }}{{ end }}
        {{- if $secrets.keytab }}
        - {{ toJson (include "chronik.kerberos" . | fromJson).mount }}
        {{- end }}
        {{- if $copied }}
        - { name: plugins, mountPath: /plugins, readOnly: true }
        {{- end }}
        {{- range .Values.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - name: config
      configMap: { name: {{ include "chronik.name" . }} }
    {{- range $kind, $secret := $secrets }}{{ if $secret }}
    - name: {{ lower $kind }}
      # Mode 0440.
      secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
    {{- end }}{{ end }}
    {{- if $secrets.keytab }}
    - {{ toJson (include "chronik.kerberos" . | fromJson).volume }}
    {{- end }}
    {{- if $copied }}
    - { name: plugins, emptyDir: {} }
    {{- end }}
    {{- range .Values.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
