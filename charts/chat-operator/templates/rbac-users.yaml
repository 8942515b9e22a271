{{- /* Roles for people. Kubernetes merges them into its built-in view, edit and admin roles. */ -}}
{{- if and .Values.rbac.create .Values.rbac.aggregateRoles }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "chat-operator.globalName" . }}-view
  labels:
    {{- include "chat-operator.labels" (list . (dict "rbac.authorization.k8s.io/aggregate-to-view" "true")) | nindent 4 }}
rules:
  # A ChatCluster holds no secret values, so anyone who can view a namespace may read it.
  - apiGroups: [chat.dev]
    resources: [chatclusters, chatclusters/status, chatclusters/scale, chatbackups]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "chat-operator.globalName" . }}-edit
  labels:
    {{- include "chat-operator.labels" (list . (dict "rbac.authorization.k8s.io/aggregate-to-edit" "true")) | nindent 4 }}
rules:
  # The edit and admin roles can already run pods and read Secrets. Only the operator writes the status.
  - apiGroups: [chat.dev]
    resources: [chatclusters, chatbackups]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
  # kubectl scale writes to this subresource.
  - apiGroups: [chat.dev]
    resources: [chatclusters/scale]
    verbs: [get, update, patch]
{{- end }}
