# Values that render every template. No broker is started with them.
nodes: 6
storage: { volumes: 3, className: fast, drained: [data-3] }
secrets: { nodes: certificates, tls: a, externalTls: e, firstUser: b, adminToken: c, adminTls: f, client: d, keytab: g }
kerberos: { configMap: realm }
external:
  type: LoadBalancer
  host: kafka-$(NODE_ID).example.org
  port: 443
  loadBalancerClass: example.org/balancer
  sourceRanges: [192.0.2.0/24]
  trafficPolicy: Local
  annotations: { hostname: kafka-$(NODE_ID).example.org, kind: common }
  bootstrapAnnotations: { hostname: kafka.example.org }
ingress: { host: page.example.org, className: nginx, tlsSecret: page, annotations: { a: b } }
registry: { enabled: true, hosts: [schemas.example.org] }
console: { enabled: true, url: "https://console.example.org" }
http: { enabled: true, hosts: [records.example.org], allowWithoutFirstUser: true }
adminHosts: [proxy.example.org]
networkPolicy:
  enabled: true
  clients: [{ namespaceSelector: { matchLabels: { team: shop } } }]
  rules: [{ ports: [{ port: 9192 }] }]
ipFamilies: [IPv6, IPv4]
rackLabel: topology.kubernetes.io/zone
perNode:
  2: { rack: b, externalHost: "[2001:db8::2]", externalAnnotations: { kind: own } }
antiAffinity: required
requireZoneSpread: true
remote: { url: az://container/prefix, account: storage, workloadIdentity: true }
serviceAccount: { create: true, annotations: { azure.workload.identity/client-id: id } }
plugins:
  - { name: copied, image: plugin, path: /plugin.so, options: { size: 1 }, required: false }
  - { name: in-image, path: /usr/lib/plugin.so, isolation: process, shadow_only: true, call_timeout_ms: 3000000, lifecycle_timeout_ms: 2m }
backup: { schedule: 0 3 * * *, keep: 0, deadlineSeconds: 600, className: slow }
mirror: { from: "kafka:9092", topics: ["orders*"], secret: old, options: [--rate=50MB] }
replace: 3
recover: { inspect: true, node: 1, directoryId: -AAAAAAAAAAAAAAAAAAAAA }
resources: { limits: { memory: 2Gi } }
env: [{ name: A, value: b }]
envFrom: [{ secretRef: { name: variables } }]
volumes: [{ name: audit, emptyDir: {} }]
volumeMounts: [{ name: audit, mountPath: /audit }]
initContainers: [{ name: own, image: own }]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: own, labelSelector: { matchLabels: { a: b } } }]
priorityClassName: high
podLabels: { pod: label }
podAnnotations: { pod: annotation }
nodeSelector: { disk: ssd }
tolerations: [{ operator: Exists }]
imagePullSecrets: [{ name: registry }]
jobResources: { limits: { memory: 1Gi } }
labels: { team: data, app.kubernetes.io/name: other }
annotations: { owner: data }
serviceAnnotations: { service: annotation }
monitoring: { serviceMonitor: true, rules: true, dashboard: true }
