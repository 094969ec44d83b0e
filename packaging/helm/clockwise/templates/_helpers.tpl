{{/* The limit leaves room for the suffixes of Jobs and revisions. Truncating could give two releases one name. */}}
{{- define "clockwise.name" -}}
{{- $name := contains "clockwise" .Release.Name | ternary .Release.Name (print .Release.Name "-clockwise") -}}
{{- if gt (len $name) 48 }}{{ fail (print $name " has more than 48 characters: choose a shorter release name") }}{{ end -}}
{{- $name -}}
{{- end }}

{{- define "clockwise.serviceHost" -}}
{{ include "clockwise.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "clockwise.podDomain" -}}
{{ include "clockwise.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Always the first three pods, so that scaling restarts no pod. */}}
{{- define "clockwise.seeds" -}}
{{- range until 3 }}{{ if . }}, {{ end }}{{ include "clockwise.name" $ }}-{{ . }}.{{ include "clockwise.podDomain" $ }}:17379{{ end -}}
{{- end }}

{{- define "clockwise.secretName" -}}
{{ .Values.existingSecret | default (include "clockwise.name" .) }}
{{- end }}

{{- define "clockwise.instance" -}}
app.kubernetes.io/name: clockwise
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "clockwise.selector" -}}
{{ include "clockwise.instance" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "clockwise.labels" -}}
{{ include "clockwise.instance" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The fields that the pods of nodes and of Jobs share. */}}
{{- define "clockwise.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 7379
  runAsGroup: 7379
  fsGroup: 7379
  # The default makes the data directory group-writable at every mount, which the node refuses.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "clockwise.container" -}}
name: clockwise
image: "{{ required "set image.repository to where you have pushed the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The spec of a Job that runs clockwise cluster VERB. Takes (list $ VERB). */}}
{{- define "clockwise.scaleJob" -}}
{{- $verb := last . -}}
{{- with first . -}}
template:
  metadata:
    labels:
      {{- include "clockwise.instance" . | nindent 6 }}
      app.kubernetes.io/component: {{ $verb }}
  spec:
    {{- include "clockwise.pod" . | nindent 4 }}
    restartPolicy: Never
    # As process 1, the tool ignores SIGTERM. It must not outlive the revision that it belongs to.
    terminationGracePeriodSeconds: 1
    containers:
      - {{- include "clockwise.container" . | nindent 8 }}
        args:
          - clockwise
          - --host={{ include "clockwise.serviceHost" . }}
          {{- if .Values.tls.existingSecret }}
          - --cacert=/etc/clockwise/tls/ca.crt
          - --cert=/etc/clockwise/tls/tls.crt
          - --key=/etc/clockwise/tls/tls.key
          {{- end }}
          - cluster
          - {{ $verb }}
          - {{ include "clockwise.name" . }}-
          - {{ .Values.replicas | quote }}
        env:
          - name: CLOCKWISE_PASSWORD
            valueFrom: {secretKeyRef: {name: {{ include "clockwise.secretName" . | quote }}, key: password}}
        resources:
          requests: {cpu: 10m, memory: 64Mi}
          limits: {memory: 64Mi}
    {{- with .Values.tls.existingSecret }}
        volumeMounts:
          - {name: tls, mountPath: /etc/clockwise/tls, readOnly: true}
    volumes:
      - {name: tls, secret: {secretName: {{ quote . }}}}
    {{- end }}
{{- end }}
{{- end }}
