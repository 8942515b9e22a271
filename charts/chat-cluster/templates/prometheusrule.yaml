{{- if .Values.monitoring.rules.enabled }}
{{- $options := .Values.monitoring.rules }}
{{- $selector := printf "namespace=%q,chat_cluster=%q" .Release.Namespace (include "chat-cluster.name" .) }}
{{- $backupHours := $options.backupMaxAgeHours | default 30 | int | toString }}
{{- $all := (.Files.Get "files/alerts.yaml" | replace "SELECTOR" $selector | replace "BACKUP_HOURS" $backupHours | fromYaml).rules }}
{{- $names := list }}
{{- $rules := list }}
{{- range $all }}
{{- $names = append $names .alert }}
{{- if not (has .alert $options.disabled) }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $options.runbookUrl (lower .alert)) }}
{{- $_ := mergeOverwrite .labels ($options.alertLabels | default dict) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- range $options.disabled }}
{{- if not (has . $names) }}
{{- fail (printf "monitoring.rules.disabled names the unknown alert %s; the alerts are %s" . (join ", " $names)) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "chat-cluster.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . $options.labels) | nindent 4 }}
spec:
  groups:
    - name: chatd
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
