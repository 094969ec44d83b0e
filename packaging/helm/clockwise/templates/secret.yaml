{{- if not .Values.existingSecret -}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "clockwise.name" .)).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "clockwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
  annotations:
    # It stays after an uninstallation, like the volumes.
    helm.sh/resource-policy: keep
data:
  password: {{ $old.password | default (randAlphaNum 32 | b64enc) | quote }}
  secret: {{ $old.secret | default (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
