apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.nodes }}
  # The index of a pod is the id of its node.
  ordinals: { start: 1 }
  serviceName: {{ .Release.Name }}-nodes
  # A node becomes ready only when a majority of the voters runs.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "chronik.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "chronik.labels" . | nindent 8 }}
      annotations: {{ toJson (merge (dict "checksum/config" (sha256sum .Values.config)) .Values.podAnnotations) }}
    spec:
      # chronik would read variables like CHRONIK_PORT as unknown keys of its configuration.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        fsGroup: 990
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "chronik.labels" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: chronik
          image: {{ required "image is empty: build the container image, push it to your registry, and set its name" .Values.image | quote }}
          args: {{ include "chronik.args" . }}
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: admin, containerPort: 9644 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/chronik }
            - { name: config, mountPath: /etc/chronik/config, readOnly: true }
            {{- range $kind, $secret := .Values.secrets }}{{ if $secret }}
            - { name: {{ lower $kind }}, mountPath: /etc/chronik/{{ $kind }}, readOnly: true }
            {{- end }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ .Release.Name }} }
        {{- range $kind, $secret := .Values.secrets }}{{ if $secret }}
        - name: {{ lower $kind }}
          # Mode 0440.
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
        {{- end }}{{ end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
