# The address that clients start with.
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . (include "chronik.name" .) dict .Values.serviceAnnotations) | nindent 2 }}
spec:
  {{- include "chronik.families" . | nindent 2 }}
  selector: {{- include "chronik.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    {{- if (.Values.registry).enabled }}
    - { name: registry, port: 8081 }
    {{- end }}
    {{- if (.Values.http).enabled }}
    - { name: records, port: 8082 }
    {{- end }}
    {{- if (.Values.console).enabled }}
    - { name: console, port: 8443{{ if .Values.secrets.tls }}, appProtocol: https{{ end }} }
    {{- end }}
---
# The names of the nodes. They must resolve before the nodes are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . (print (include "chronik.name" .) "-nodes")) | nindent 2 }}
spec:
  {{- include "chronik.families" . | nindent 2 }}
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "chronik.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9644 }
---
# The page. It also says why no node is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . (print (include "chronik.name" .) "-admin")) | nindent 2 }}
spec:
  {{- include "chronik.families" . | nindent 2 }}
  publishNotReadyAddresses: true
  sessionAffinity: ClientIP
  selector: {{- include "chronik.labels" . | nindent 4 }}
  ports:
    - { name: http, port: 9644{{ if include "chronik.hasAdminTls" . }}, appProtocol: https{{ end }} }
