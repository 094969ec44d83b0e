{{- /* With --reuse-values, a release of an earlier chart has no defaults for these values. */ -}}
{{- $backup := .Values.backup | default dict -}}
{{- if $backup.enabled -}}
{{- $name := print (include "clockwise.name" .) "-backup" -}}
{{- if eq (empty $backup.archive) (empty $backup.existingClaim) -}}
{{- fail "set either backup.archive to rclone:REMOTE:PATH, or backup.existingClaim to a volume for the archive" -}}
{{- end -}}
{{- $tls := has (include "clockwise.tlsStep" .) (list "incoming" "none") -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
spec:
  # An archive has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "clockwise.instance" . | nindent 6 }}
      app.kubernetes.io/component: backup
  template:
    metadata:
      labels:
        {{- include "clockwise.instance" . | nindent 8 }}
        app.kubernetes.io/component: backup
    spec:
      {{- include "clockwise.pod" . | nindent 6 }}
      serviceAccountName: {{ $backup.serviceAccountName | default "default" | quote }}
      terminationGracePeriodSeconds: 60
      containers:
        - {{- include "clockwise.container" . | nindent 10 }}
          args:
            - clockwise
            - --host={{ include "clockwise.serviceHost" . }}
            {{- with $backup.user }}
            - {{ print "--user=" . | quote }}
            {{- end }}
            {{- if $tls }}
            - --cacert=/etc/clockwise/tls/ca.crt
            - --cert=/etc/clockwise/tls/tls.crt
            - --key=/etc/clockwise/tls/tls.key
            {{- end }}
            - backup
            - --incremental
            - {{ $backup.archive | default (print "/archive/" (include "clockwise.name" .)) | quote }}
            - --follow
            - --every={{ $backup.every | default "10s" }}
            - --keep={{ $backup.keep | default "7d" }}
            {{- range $backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with $backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            - {name: CACHE_DIRECTORY, value: /var/lib/clockwise}
            - name: CLOCKWISE_PASSWORD
              {{- if $backup.user }}
              valueFrom: {secretKeyRef: {name: {{ required "backup.user needs backup.existingSecret, with the key CLOCKWISE_PASSWORD" $backup.existingSecret | quote }}, key: CLOCKWISE_PASSWORD}}
              {{- else }}
              valueFrom: {secretKeyRef: {name: {{ include "clockwise.secretName" . | quote }}, key: password}}
              {{- end }}
          resources: {{ toJson ($backup.resources | default dict) }}
          volumeMounts:
            - {name: cache, mountPath: /var/lib/clockwise}
            {{- if $backup.existingClaim }}
            - {name: archive, mountPath: /archive}
            {{- end }}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/clockwise/tls, readOnly: true}
            {{- end }}
      volumes:
        # The tool can rebuild its index.
        - {name: cache, emptyDir: {}}
        {{- with $backup.existingClaim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- if $tls }}
        - {name: tls, secret: {secretName: {{ quote .Values.tls.existingSecret }}}}
        {{- end }}
{{- end }}
