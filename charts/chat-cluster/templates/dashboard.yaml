{{- if .Values.monitoring.dashboard.enabled }}
{{- $name := include "chat-cluster.name" . }}
{{- $id := printf "%s/%s" .Release.Namespace $name }}
{{- $dashboard := .Files.Get "files/dashboard.json" | mustFromJson }}
{{- /* Grafana needs a different uid, title and file name for each release. */}}
{{- $_ := set $dashboard "uid" (printf "chatd-%s" (sha256sum $id | trunc 12)) }}
{{- $_ := set $dashboard "title" (printf "chatd %s" $id) }}
{{- $selected := dict "namespace" .Release.Namespace "chat_cluster" $name }}
{{- range $variable := $dashboard.templating.list }}
{{- with get $selected $variable.name }}
{{- $_ := set $variable "current" (dict "text" . "value" .) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . .Values.monitoring.dashboard.labels) | nindent 4 }}
  {{- with .Values.monitoring.dashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  chatd.{{ .Release.Namespace }}.{{ $name }}.json: |
    {{- toPrettyJson $dashboard | nindent 4 }}
{{- end }}
