{{/* Refuses values that do not fit together, or do not fit the installed release. */}}
{{- define "chronik.checks" -}}
{{- $nodes := int .Values.nodes }}
{{- $secrets := .Values.secrets }}
{{- $isCluster := include "chronik.isCluster" . }}
{{- if and (hasKey .Values "enabled") (not .Values.enabled) }}
  {{- fail (printf "enabled is false, which has no effect by itself: write `condition: %s.enabled` into the dependency of the parent chart" .Chart.Name) }}
{{- end }}
{{- /* Earlier charts took 53 characters, which get pods if the hash of their revision is short. Their volumes must stay in use. */}}
{{- if and .Release.IsInstall (gt (len (include "chronik.name" .)) 52) }}
  {{- fail "fullnameOverride has 53 characters, so Kubernetes may create no pods: use at most 52" }}
{{- end }}
{{- include "chronik.checkName" . }}
{{- include "chronik.checkVolumes" . }}
{{- if eq $nodes 2 }}
  {{- fail "nodes is 2, and two nodes have no majority when one fails: set 1, or 3 and more" }}
{{- end }}
{{- if and $isCluster (not $secrets.nodes) }}
  {{- fail (printf "secrets.nodes is empty, and the nodes of a cluster need certificates for *.%s-nodes.%s.svc.%s: create the Secret as the chart's README.md shows" (include "chronik.name" .) .Release.Namespace .Values.clusterDomain) }}
{{- end }}
{{- $isOpenByChoice := or .Values.allowWithoutFirstUser (.Values.external).allowWithoutFirstUser (.Values.http).allowWithoutFirstUser }}
{{- if and .Release.IsInstall (not (or $secrets.firstUser $isOpenByChoice)) }}
  {{- fail "secrets.firstUser is empty, so every pod could read and write all topics: create the Secret as the chart's README.md shows, or set allowWithoutFirstUser=true" }}
{{- end }}
{{- with (include "chronik.installed" . | fromJson).containers }}
  {{- $wasCluster := contains "--set=raft.listen=" . }}
  {{- if and (not $wasCluster) (gt $nodes 1) }}
    {{- fail "the installed broker runs alone, and cannot get more nodes yet: first upgrade with nodes=1 and grow=true" }}
  {{- else if and $wasCluster (not $isCluster) }}
    {{- fail "the installed nodes form a cluster, and cannot run alone again: for a cluster of one, set grow=true" }}
  {{- end }}
{{- end }}

{{- $recover := .Values.recover | default dict }}
{{- range $name, $id := dict "replace" .Values.replace "recover.node" $recover.node }}
  {{- if gt (int $id) $nodes }}{{ fail (printf "%s is %d, and the last node is %d" $name (int $id) $nodes) }}{{ end }}
{{- end }}
{{- if and (not $isCluster) (or .Values.replace $recover.node $recover.inspect) }}
  {{- fail "replace and recover are for clusters, and this broker runs alone: restore a backup instead" }}
{{- end }}
{{- if ne (empty $recover.node) (empty $recover.directoryId) }}
  {{- fail "recover.node and recover.directoryId are only valid together: recover.inspect=true shows the id of each node's directory" }}
{{- end }}

{{- $external := .Values.external | default dict }}
{{- if $external.type }}
  {{- if not (or $secrets.firstUser $external.allowWithoutFirstUser) }}
    {{- fail "external.type is set without secrets.firstUser, so everyone who reaches the ports could read and write all topics: set the Secret, or external.allowWithoutFirstUser=true" }}
  {{- end }}
  {{- $addresses := list }}
  {{- range $id := untilStep 1 (int (add1 $nodes)) 1 }}
    {{- $addresses = append $addresses (include "chronik.externalAddress" (list $ $id)) }}
  {{- end }}
  {{- if ne (len (uniq $addresses)) $nodes }}
    {{- fail (printf "several nodes have the same address for clients outside (%s): write $(NODE_ID) into external.host" (join ", " $addresses)) }}
  {{- end }}
  {{- if and (eq $external.type "NodePort") (or $external.loadBalancerClass $external.sourceRanges) }}
    {{- fail "external.loadBalancerClass and external.sourceRanges have no effect with external.type=NodePort: remove them" }}
  {{- end }}
{{- else if or $secrets.externalTls $external.host }}
  {{- fail "secrets.externalTls and external.host have no effect without external.type: set NodePort or LoadBalancer" }}
{{- end }}
{{- if and (.Values.ingress).host (not (or $secrets.adminToken .Values.ingress.allowWithoutToken)) }}
  {{- fail "ingress.host is set without secrets.adminToken, so everyone who reaches it could see all topics and groups: set the Secret, or ingress.allowWithoutToken=true" }}
{{- end }}

{{- if and $secrets.keytab (not (.Values.kerberos).configMap) }}
  {{- fail "secrets.keytab is set without kerberos.configMap: create a ConfigMap with the key krb5.conf, and set its name" }}
{{- else if and (.Values.kerberos).configMap (not (or $secrets.keytab $secrets.client (.Values.mirror).secret)) }}
  {{- fail "kerberos.configMap has no effect without secrets.keytab, secrets.client or mirror.secret: set one of them" }}
{{- end }}

{{- if (.Values.registry).enabled }}
  {{- if and $secrets.keytab (not $secrets.firstUser) }}
    {{- fail "registry.enabled and secrets.keytab are set without secrets.firstUser, and the registry takes no Kerberos tickets: set that Secret" }}
  {{- end }}
  {{- if and $secrets.firstUser (not (or $secrets.tls (include "chronik.isConfigured" (list . `unsafe_login_without_tls["'\s=]+true`)))) }}
    {{- fail "registry.enabled and secrets.firstUser are set without secrets.tls, so clients would send their passwords to the registry without encryption: set the Secret, or write registry.unsafe_login_without_tls = true into config" }}
  {{- end }}
{{- else if (.Values.registry).hosts }}
  {{- fail "registry.hosts has no effect without registry.enabled: set it to true" }}
{{- end }}

{{- $http := .Values.http | default dict }}
{{- if $http.enabled }}
  {{- if and $secrets.keytab (not $secrets.firstUser) }}
    {{- fail "http.enabled and secrets.keytab are set without secrets.firstUser, and the listener for HTTP takes no Kerberos tickets: set that Secret" }}
  {{- end }}
  {{- if not (or $secrets.firstUser $http.allowWithoutFirstUser) }}
    {{- fail "http.enabled is set without secrets.firstUser, so everyone who reaches the port could read and write all topics: set the Secret, or http.allowWithoutFirstUser=true" }}
  {{- end }}
  {{- if and $secrets.firstUser (not (or $secrets.tls (include "chronik.isConfigured" (list . `unsafe_login_without_tls["'\s=]+true`)))) }}
    {{- fail "http.enabled and secrets.firstUser are set without secrets.tls, so clients would send their passwords over HTTP without encryption: set the Secret, or write http.unsafe_login_without_tls = true into config" }}
  {{- end }}
{{- else if or $http.hosts $http.allowWithoutFirstUser }}
  {{- fail "the values in http have no effect without http.enabled: set it to true" }}
{{- end }}

{{- $console := .Values.console | default dict }}
{{- if $console.enabled }}
  {{- if not $console.url }}
    {{- fail "console.enabled is set without console.url: write the address by which browsers reach the console, like https://chronik.example.org" }}
  {{- end }}
  {{- if not (or $secrets.firstUser (include "chronik.isConfigured" (list . `(certificate_logins|sso)`))) }}
    {{- fail "console.enabled is set without secrets.firstUser, so no login is possible: set the Secret" }}
  {{- end }}
  {{- if not (or $secrets.tls (include "chronik.isConfigured" (list . `unsafe_login_without_tls["'\s=]+true`))) }}
    {{- fail "console.enabled is set without secrets.tls, so passwords and cookies would be sent without encryption: set the Secret, or write console.unsafe_login_without_tls = true into config if a proxy adds TLS" }}
  {{- end }}
  {{- if and $console.changes (not (include "chronik.isConfigured" (list . "audit"))) }}
    {{- fail "console.changes is set without an audit log: write audit.topic or audit.file into config" }}
  {{- end }}
{{- else if or $console.url $console.changes }}
  {{- fail "the values in console have no effect without console.enabled: set it to true" }}
{{- end }}

{{- $remote := .Values.remote | default dict }}
{{- if $remote.url }}
  {{- if and $secrets.remote $remote.workloadIdentity }}
    {{- fail "secrets.remote and remote.workloadIdentity are both set: choose one of them" }}
  {{- end }}
  {{- if not (or $secrets.remote $remote.workloadIdentity (hasPrefix "file:" $remote.url) (include "chronik.isConfigured" (list . "credentials(_file)?"))) }}
    {{- fail "remote.url is set without credentials: set secrets.remote, or remote.workloadIdentity=true" }}
  {{- end }}
{{- else if or $secrets.remote (compact (values $remote)) }}
  {{- fail "secrets.remote and the values in remote have no effect without remote.url: name the bucket" }}
{{- end }}
{{- if and $remote.workloadIdentity (not (include "chronik.serviceAccount" .)) }}
  {{- fail "remote.workloadIdentity needs a service account: set serviceAccount.create=true, or serviceAccount.name" }}
{{- end }}
{{- $backup := .Values.backup | default dict }}
{{- if $backup.url }}
  {{- if ne 1 (len (compact (list $backup.secret $backup.workloadIdentity ($backup.remote).credentials))) }}
    {{- fail "backup.url needs one source of credentials: set backup.secret, backup.workloadIdentity=true, or backup.remote.credentials" }}
  {{- end }}
  {{- if and $backup.workloadIdentity (not (include "chronik.serviceAccount" .)) }}
    {{- fail "backup.workloadIdentity needs a service account: set serviceAccount.create=true, or serviceAccount.name" }}
  {{- end }}
  {{- if or $backup.claim $backup.className }}
    {{- fail "backup.claim and backup.className have no effect with backup.url: remove them" }}
  {{- end }}
{{- else if or $backup.secret $backup.workloadIdentity $backup.remote $backup.deleteAfter }}
  {{- fail "backup.secret, backup.workloadIdentity, backup.remote and backup.deleteAfter have no effect without backup.url: name the bucket" }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) }}
  {{- fail "serviceAccount.annotations have no effect on an existing account: set serviceAccount.create=true" }}
{{- end }}
{{- if and .Values.plugins (include "chronik.isConfigured" (list . `(storage\.plugins|plugins\s*=\s*\[\s*\{\s*\w+)`)) }}
  {{- fail "plugins would replace [[storage.plugins]] in config: name all plug-ins in one of them" }}
{{- end }}
{{- end }}
