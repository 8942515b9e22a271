{{- /* What the operator may do in the namespaces that it watches. */ -}}
{{- if .Values.rbac.create }}
{{- $kind := ternary "ClusterRole" "Role" (empty .Values.watchNamespace) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ include "chat-operator.globalName" . }}
  {{- with .Values.watchNamespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
rules:
  # The operator reads each ChatCluster and never changes its spec.
  - apiGroups: [chat.dev]
    resources: [chatclusters]
    verbs: [get, list, watch]
  # It reports conditions and members in the status.
  - apiGroups: [chat.dev]
    resources: [chatclusters/status]
    verbs: [patch]
  # It takes the backup that a ChatBackup asks for, and keeps one for each other backup.
  - apiGroups: [chat.dev]
    resources: [chatbackups]
    verbs: [list, watch, create, patch, delete]
  # It runs the nodes as a StatefulSet, and never deletes one. Kubernetes can demand delete of
  # whoever changes an owner reference, which the operator does to adopt a restored object.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  # It creates a pod to check a new configuration, and deletes pods to restart or replace them.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  # It checks that the default memory limit of the namespace is enough for a node.
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
  # It marks, expands and adopts claims, and deletes those of replaced and removed members.
  # It creates one only in a dry run, to learn why the StatefulSet cannot.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, create, patch, delete]
  # It creates the client and headless Services, and removes one that the spec no longer asks for.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  # It writes chatd's configuration and public keys, and removes unused revisions.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, create, patch, delete]
  # It issues certificates, tokens and the signing key, and reads the Secrets that a spec names.
  # It deletes its keys once the spec has replaced them. It cannot list or watch Secrets.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch, delete]
  # It allows an eviction only while the cluster is healthy. It needs delete for owner references.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  # It creates or removes the NetworkPolicy and the Ingress as the spec says.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies, ingresses]
    verbs: [get, create, patch, delete]
  # It creates or removes the route of the Gateway API as the spec says.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes]
    verbs: [get, create, patch, delete]
  # It requests a certificate when the spec selects cert-manager.
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  # Only the events of a pod say which of its volumes cannot be mounted.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # It records what it does as events on the ChatCluster.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ include "chat-operator.globalName" . }}
  {{- with .Values.watchNamespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ include "chat-operator.globalName" . }}
{{ include "chat-operator.subjects" . }}
{{- end }}
