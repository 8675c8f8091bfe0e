# A ServiceMonitor for the Prometheus Operator. It needs a Service with this label and a port named `admin`.
# The Helm chart adapts it to its release.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: chronik
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: chronik }
  endpoints:
    - port: admin
      path: /metrics
      interval: 30s
      relabelings:
        # The address of a pod changes at each restart, and its name does not.
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        # The rule ChronikDown needs this name.
        - { action: replace, replacement: chronik, targetLabel: job }
