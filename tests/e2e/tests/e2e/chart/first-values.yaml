# The values.yaml of the first chart, which `helm upgrade --reuse-values` uses instead of the present one.
image: ""
nodes: 3
grow: false
secrets:
  nodes: ""
  tls: ""
  firstUser: ""
  adminToken: ""
config: ""
storage:
  size: 100Gi
  className: ""
minReadySeconds: 30
clusterDomain: cluster.local
resources: {}
nodeSelector: {}
tolerations: []
imagePullSecrets: []
podAnnotations: {}
