{{- $spec := include "clockwise.scaleJob" (list . "grow") -}}
# Joins new pods to the ring. It is no hook, because helm --wait would first wait for those pods to be ready.
# A Job cannot change, so each revision has a new one.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "clockwise.name" . }}-grow-{{ print .Release.Revision $spec | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
spec: {{- $spec | nindent 2 }}
