{{- if eq (int .Values.replicas) 2 }}{{ fail "two nodes tolerate no failure: set replicas to 1, or to at least 3" }}{{ end -}}
{{- include "clockwise.checkTlsStep" . -}}
{{- $name := include "clockwise.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod is ready before a quorum runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "clockwise.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "clockwise.selector" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "clockwise.pod" . | nindent 6 }}
      affinity: {{ toJson .Values.affinity }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      terminationGracePeriodSeconds: {{ add .Values.safeStopSeconds 30 }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "kubernetes.io/hostname" .Values.spread.hosts "topology.kubernetes.io/zone" .Values.spread.zones }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          labelSelector:
            matchLabels: {{- include "clockwise.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - {{- include "clockwise.container" . | nindent 10 }}
          env:
            - name: CLOCKWISE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # The pod's DNS name may still lead to its previous address.
            - name: CLOCKWISE_ANNOUNCE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: CLOCKWISE_BIND
              value: $(CLOCKWISE_ANNOUNCE), 127.0.0.1
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # An import spools there. The root file system is read-only.
            - name: TMPDIR
              value: /var/lib/clockwise
            - name: CLOCKWISE_PROFILE
              value: {{ .Values.profile }}
            {{- if gt (int .Values.replicas) 1 }}
            - name: CLOCKWISE_SEEDS
              value: {{ include "clockwise.seeds" . }}
            {{- end }}
            - name: CLOCKWISE_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ include "clockwise.secretName" . | quote }}, key: password}}
            - name: CLOCKWISE_SECRET
              valueFrom: {secretKeyRef: {name: {{ include "clockwise.secretName" . | quote }}, key: secret}}
            - name: CLOCKWISE_SECRET_ALTERNATE
              valueFrom: {secretKeyRef: {name: {{ include "clockwise.secretName" . | quote }}, key: secret_alternate, optional: true}}
            - name: CLOCKWISE_CONFIG
              value: |
                [node]
                client_host = $(CLOCKWISE_NAME).{{ include "clockwise.podDomain" . }}
                zone = $(ZONE)
                workers = {{ .Values.workers }}
                cpu_pin = no
                replica_port = 7378
                http_port = 9379
                http_bind = $(CLOCKWISE_BIND)
                unixsocket = /dev/shm/clockwise.sock
                [cluster]
                name = {{ $name }}
                {{- if .Values.tls.existingSecret }}
                [security]
                tls = yes
                tls_cluster = yes
                tls_plaintext = {{ include "clockwise.tlsStep" . }}
                tls_cert = /etc/clockwise/tls/tls.crt
                tls_key = /etc/clockwise/tls/tls.key
                tls_ca = /etc/clockwise/tls/ca.crt
                {{- end }}
                {{- .Values.config | nindent 16 }}
                {{- range $number, $settings := .Values.databases }}
                [database {{ $number }}]
                {{- range $key, $value := $settings }}
                {{- /* Helm would print a large number with an exponent. */}}
                {{ $key }} = {{ kindIs "float64" $value | ternary (int64 $value) $value }}
                {{- end }}
                {{- end }}
          ports:
            - {name: redis, containerPort: 7379}
            - {name: replica, containerPort: 7378}
            - {name: http, containerPort: 9379}
          # After a change of workers, the node replays its journals before it answers.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # The supervisor replaces a hung process first, after watchdog_timeout.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Rollouts and the disruption budget go by it, so it waits for the pod's replicas.
          readinessProbe:
            httpGet: {path: /readyz/replicas, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # A plain deletion ignores the budget, and the quorums may still need this pod. They never need a node outside the ring.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    clockwise -s /dev/shm/clockwise.sock --secret-login health | grep -E 'this node (has not joined|is waiting for its seeds)' ||
                    clockwise -s /dev/shm/clockwise.sock --secret-login wait --timeout {{ int .Values.safeStopSeconds }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/clockwise}
            - {name: shm, mountPath: /dev/shm}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/clockwise/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: shm, emptyDir: {medium: Memory}}
        {{- with .Values.tls.existingSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
  # Claims are never deleted automatically: after kubectl scale, they may hold the only copies of some keys.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
