{{- if .Values.monitoring.rules.enabled }}
{{- $options := .Values.monitoring.rules }}
{{- $selector := printf "namespace=%q" .Release.Namespace }}
{{- $all := (.Files.Get "files/alerts.yaml" | replace "SELECTOR" $selector | fromYaml).rules }}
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
  name: {{ include "chat-operator.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-operator.labels" (list . $options.labels) | nindent 4 }}
spec:
  groups:
    - name: chat-operator
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
