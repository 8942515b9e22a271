{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "chat-operator.fullname" . }}-leader-election
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
rules:
  # The first operator pod creates the Lease. RBAC cannot limit create to one name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # The leader renews the Lease, and a standby takes it over when it expires.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [chat-operator]
    verbs: [get, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "chat-operator.fullname" . }}-leader-election
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "chat-operator.fullname" . }}-leader-election
{{ include "chat-operator.subjects" . }}
{{- end }}
