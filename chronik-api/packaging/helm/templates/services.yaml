# The address that clients start with.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  selector: {{- include "chronik.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
---
# The names of the nodes. They must resolve before the nodes are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "chronik.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9644 }
