# Your build of the container image, with its tag. It must be of the chart's release, or a later one.
image: ""

# The name of the StatefulSet, with which all other names begin. It cannot change after the installation.
# Empty: the name of the release, or RELEASE-chronik if a parent chart sets `enabled: true` here.
fullnameOverride: ""

# Install with 1, 3 or more. The first five nodes vote.
nodes: 3
# With one node: run it as a cluster of one, so that it can get more nodes. This cannot be undone.
grow: false

# A new installation needs secrets.firstUser or this. Set it if `config` enables authorization, or if every client may read and
# write all topics.
allowWithoutFirstUser: false

# Names of Secrets in the release's namespace.
secrets:
  # ca.pem, node-N.pem and node-N.key of `chronik cluster certs`. A cluster needs it.
  nodes: ""
  # tls.crt and tls.key. With it, clients must use TLS.
  tls: ""
  # tls.crt and tls.key for clients outside, if they need another certificate, or only they use TLS.
  externalTls: ""
  # user.json of `chronik user create --super --verifier`. With it, clients must log in and need ACLs.
  firstUser: ""
  # node-N.keytab for each node. With it, clients must log in, and may use Kerberos. It needs kerberos.configMap.
  keytab: ""
  # token. With it, the admin port needs this token, except for the probes.
  adminToken: ""
  # token, for the ServiceMonitor. Without it and adminToken, the chart creates one if ACLs would hide series.
  metricsToken: ""
  # tls.crt and tls.key. With it, the admin port uses TLS.
  adminTls: ""
  # credentials: the file that remote.credentials_file describes.
  remote: ""
  # client.properties of a super user, for the chart's jobs. Its other files are in /etc/chronik/client.
  client: ""

# `config` takes the service and the rules for user names, in [kafka.sasl.gssapi].
kerberos:
  # A ConfigMap with the key krb5.conf: for brokers with secrets.keytab, and for the logins of jobs and the mirror.
  configMap: ""

# Further configuration, as TOML. $(NODE_ID) is the id of each node. The keys that the chart sets take precedence, except for
# topics.default_replication_factor, topics.min_insync_replicas and cluster.leader_return_delay_ms.
config: ""

# Kubernetes does not let these change after the installation. README.md has the steps to enlarge, add and remove volumes.
storage:
  # The number of volumes of each node: data, data-1, data-2 and so on. Each has this size and class.
  volumes: 1
  size: 100Gi
  # Empty: the default class.
  className: ""
  # To lower `volumes`, name the removed ones here when they are drained on all nodes, like [data-2].
  drained: []

# A Service for each node, and one to start with, for clients outside Kubernetes.
external:
  # NodePort or LoadBalancer. Empty: none.
  type: ""
  # The name that clients connect to, like kafka-$(NODE_ID).example.org. Empty, with NodePort: the address of the pod's machine.
  host: ""
  # With NodePort: the port to start with. Node N has this port plus N.
  nodePort: 30090
  # With LoadBalancer: the port of all Services, their class, and the networks that may connect.
  port: 9095
  loadBalancerClass: ""
  sourceRanges: []
  # With Local, the brokers see the addresses of clients, and a node's port is open only on the machine of its pod.
  trafficPolicy: Cluster
  # Of the Service of each node, with $(NODE_ID), and of the Service to start with.
  annotations: {}
  bootstrapAnnotations: {}
  # Set it if `config` asks for logins or certificates, or if everyone who reaches the ports may use all topics.
  allowWithoutFirstUser: false

# The schema registry, on port 8081 of the Service that clients in Kubernetes start with. It has their TLS and their login.
registry:
  enabled: false
  # Further names under which a registry without TLS and login answers, such as that of your own proxy.
  hosts: []

# Records over HTTP, on port 8082 of the same Service. It has the TLS and the login of clients in Kubernetes.
http:
  enabled: false
  # Further names under which it answers without TLS and login, such as that of your own proxy.
  hosts: []
  # Set it if `config` asks for logins or certificates, or if everyone who reaches the port may use all topics.
  allowWithoutFirstUser: false

# The web page with personal logins, on port 8443 of the same Service. It has the TLS and the passwords of clients in Kubernetes.
console:
  enabled: false
  # The address in the browser, such as https://chronik.example.org for your proxy.
  url: ""
  # Lets people change what their ACLs allow. It needs audit.topic or audit.file in `config`.
  changes: false

# An Ingress for the page.
ingress:
  # Empty: none.
  host: ""
  className: ""
  tlsSecret: ""
  annotations: {}
  # Set it if the Ingress asks for a login, or if everyone who reaches it may see the page.
  allowWithoutToken: false
# Further names under which the page answers, such as that of your own proxy.
adminHosts: []

# A NetworkPolicy for connections to the brokers. It admits the brokers, the chart's jobs, and everyone to the port of `external`.
networkPolicy:
  enabled: false
  # Who may use Kafka's port, the registry, HTTP and the console, and who the admin port. Empty: the pods of the release's namespace.
  #   - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } }
  clients: []
  admin: []
  # Further ingress rules, such as those for listeners in `config`.
  rules: []

# Set it if the platform assigns the users and groups of pods, as OpenShift does. Otherwise both are 990.
assignedUsers: false

# [IPv6], [IPv4, IPv6] or [IPv6, IPv4]. Empty: the brokers listen on IPv4.
ipFamilies: []
clusterDomain: cluster.local

# The label of the pod that has its rack. Kubernetes 1.35 and later copies topology.kubernetes.io/zone from the machine.
rackLabel: ""
# Settings of single nodes: rack, externalHost and externalAnnotations. A node takes a new rack or host at its next start.
#   "1": { rack: eu-west-1a, externalHost: 203.0.113.1 }
perNode: {}

# One pod for each machine: preferred, required or none.
antiAffinity: preferred
# Whether a pod waits if it cannot be spread evenly over the zones.
requireZoneSpread: false

# Tiered storage. `config` takes the other keys of [remote].
remote:
  url: ""
  region: ""
  endpoint: ""
  account: ""
  # Take the credentials from the service account, instead of secrets.remote.
  workloadIdentity: false

serviceAccount:
  create: false
  # Empty: the name of the StatefulSet if it is created, and otherwise the default account.
  name: ""
  annotations: {}

# Storage plug-ins, with name, path, and optionally image and the other keys of [[storage.plugins]], such as isolation.
#   - { name: fjall, image: REGISTRY/fjall:TAG, path: /libchronik_plugin_fjall.so }
plugins: []

# A CronJob that runs `chronik backup create`.
backup:
  # Like "0 3 * * *". Empty: none.
  schedule: ""
  suspend: false
  # A run is stopped after this time, so that the next one can start. 0: never.
  deadlineSeconds: 82800
  # The number of earlier states.
  keep: 7
  # A bucket instead of a volume, like "s3://bucket/prefix". A restored or recovered cluster needs a new prefix.
  url: ""
  # Keys of [remote] for that bucket, like { region: eu-central-1 }. Those of the brokers do not apply.
  # The job gets `envFrom`, and the variables of `env` that do not begin with CHRONIK_.
  remote: {}
  # A Secret with the key credentials, as in secrets.remote. Its files are in /etc/chronik/bucket.
  secret: ""
  # Take the credentials from the service account instead.
  workloadIdentity: false
  # How long the bucket keeps objects that are no longer needed, like "7d". Empty: as before, at first two days.
  deleteAfter: ""
  # The directory in the volume. A restored or recovered cluster needs a new one.
  directory: chronik
  # An existing PersistentVolumeClaim. Empty: the chart creates one with this size and class, and never deletes it.
  claim: ""
  size: 100Gi
  className: ""

# A Deployment that runs `chronik mirror run`.
mirror:
  # Brokers of the source, like "kafka1:9092,kafka2:9092". Empty: none.
  from: ""
  # Names or patterns, like "orders*". Empty: all.
  topics: []
  # A Secret with the key client.properties, for TLS and the login at the source. Its files are in /etc/chronik/source.
  secret: ""
  # Further options, like --rate=50MB.
  options: []

# The node that starts with --replace. 0: none.
replace: 0
# After the volumes of most voters were lost. README.md has the steps.
recover:
  # Pods that start show what their volumes have, and exit.
  inspect: false
  # This node becomes a cluster of one, if its data directory has this id.
  node: 0
  directoryId: ""

# A pod of a cluster is ready no sooner than this after its start, so the next one stops no sooner. Clients learn its new address meanwhile.
minReadySeconds: 60
# With OnDelete, a pod takes new values only when you delete it. That repairs a failing pod without stopping others.
updateStrategy: RollingUpdate

# Of the brokers' pods.
resources: {}
env: []
envFrom: []
volumes: []
volumeMounts: []
initContainers: []
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# Of all pods.
nodeSelector: {}
tolerations: []
imagePullSecrets: []
# Of the containers of jobs, and of those that copy plug-ins.
jobResources: {}
# Of all objects. The labels are also those of all pods.
labels: {}
annotations: {}
# Of the Service that clients in Kubernetes start with.
serviceAnnotations: {}

# For the Prometheus Operator and Grafana's sidecar.
monitoring:
  serviceMonitor: false
  # A PrometheusRule with files/alerts.yml, for this release only.
  rules: false
  # A ConfigMap with files/dashboard.json. One release is enough: the dashboard shows all clusters.
  dashboard: false
  # Labels of these three, such as those by which your Prometheus selects them.
  labels: {}
  # The label `job` of the metrics. Empty: NAMESPACE/STATEFULSET.
  job: ""
  # Further fields of the ServiceMonitor's endpoint, such as interval, scheme or tlsConfig.
  endpoint: {}
  # Names of alerts to leave out.
  withoutAlerts: []
