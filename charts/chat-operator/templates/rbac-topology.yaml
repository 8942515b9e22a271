{{- /* The cluster-scoped objects that the operator reads, even when it watches one namespace. */ -}}
{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "chat-operator.globalName" . }}-topology
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
rules:
  # The operator reads the zone label of each pod's node, to place replicas and to report their spread.
  # A cordoned node tells it which pod a drain waits for.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # It reports a storage class that is missing or cannot expand volumes.
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "chat-operator.globalName" . }}-topology
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "chat-operator.globalName" . }}-topology
{{ include "chat-operator.subjects" . }}
{{- end }}
