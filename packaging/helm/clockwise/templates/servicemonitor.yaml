{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "clockwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The alert rules expect the job to be named clockwise.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "clockwise.selector" . | nindent 6 }}
  endpoints:
    - {port: http, path: /metrics, interval: {{ .Values.serviceMonitor.interval }}}
{{- end }}
