{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "clockwise.name" .) | dig "spec" "replicas" 0 | int -}}
{{- if and (ge $running 3) (lt (int .Values.replicas) 3) }}{{ fail "a cluster cannot shrink below three nodes: restore a backup into a new release" }}{{ end -}}
# Hands off the data of surplus pods before Kubernetes deletes them. Other upgrades skip it, so they work while the cluster is down.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "clockwise.name" . }}-shrink
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if gt $running (int .Values.replicas) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec: {{- include "clockwise.scaleJob" (list . "shrink") | nindent 2 }}
