apiVersion: v1
kind: Service
metadata:
  name: {{ include "clockwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "clockwise.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 7379, targetPort: redis}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "clockwise.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "clockwise.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "clockwise.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 7379, targetPort: redis}
    - {name: replica, port: 7378, targetPort: replica}
    - {name: http, port: 9379, targetPort: http}
