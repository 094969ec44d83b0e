apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "clockwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
spec:
  # Any two nodes may hold two of a key's three replicas, however large the cluster is.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "clockwise.selector" . | nindent 6 }}
