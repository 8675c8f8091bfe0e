# Your build of the container image, with its tag.
image: ""

# Install with 1, 3 or 5; these nodes vote. README.md says how to add more.
nodes: 3
# With one node: run it as a cluster of one, so that it can get more nodes. This cannot be undone.
grow: false

# Names of Secrets in the release's namespace.
secrets:
  # ca.pem, node-N.pem and node-N.key of `chronik cluster certs`. A cluster needs it.
  nodes: ""
  # tls.crt and tls.key. With it, clients must use TLS.
  tls: ""
  # user.json of `chronik user create --super --verifier`. With it, clients must log in and need ACLs.
  firstUser: ""
  # token. With it, the admin port needs this token, except for the probes.
  adminToken: ""

# Further configuration, as TOML. The keys that the chart sets take precedence.
config: ""

storage:
  size: 100Gi
  # Empty: the default class.
  className: ""

# Time between the readiness of a restarted pod and the restart of the next one. Its replicas catch up meanwhile.
minReadySeconds: 30
clusterDomain: cluster.local
resources: {}
nodeSelector: {}
tolerations: []
imagePullSecrets: []
podAnnotations: {}

# For the Prometheus Operator and Grafana's sidecar.
monitoring:
  serviceMonitor: false
  # A PrometheusRule with files/alerts.yml, for this release only.
  rules: false
  # A ConfigMap with files/dashboard.json. One release is enough: the dashboard shows all clusters.
  dashboard: false
  # Labels of these three, such as those by which your Prometheus selects them.
  labels: {}
  # The label `job` of the metrics. Empty: NAMESPACE/RELEASE.
  job: ""
  # Further fields of the ServiceMonitor's endpoint, such as interval, scheme or tlsConfig.
  endpoint: {}
  # Names of alerts to leave out.
  withoutAlerts: []
