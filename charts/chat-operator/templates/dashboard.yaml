{{- if .Values.monitoring.dashboard.enabled }}
{{- $dashboard := .Files.Get "files/dashboard.json" | mustFromJson }}
{{- /* Grafana needs a different uid, title and file name for each release. */}}
{{- $_ := set $dashboard "uid" (printf "chat-operator-%s" (sha256sum .Release.Namespace | trunc 12)) }}
{{- $_ := set $dashboard "title" (printf "chat-operator in %s" .Release.Namespace) }}
{{- range $dashboard.templating.list }}
{{- if eq .name "namespace" }}
{{- $_ := set . "current" (dict "text" $.Release.Namespace "value" $.Release.Namespace) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "chat-operator.fullname" . }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-operator.labels" (list . .Values.monitoring.dashboard.labels) | nindent 4 }}
  {{- with .Values.monitoring.dashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  chat-operator-{{ .Release.Namespace }}.json: |
    {{- toPrettyJson $dashboard | nindent 4 }}
{{- end }}
