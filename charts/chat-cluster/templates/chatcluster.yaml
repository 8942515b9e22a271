apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: {{ include "chat-cluster.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . nil) | nindent 4 }}
  {{- with .Values.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "chat-cluster.spec" . | nindent 2 }}
