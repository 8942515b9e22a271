{{/* The name of the ChatCluster, from which the operator derives all other names. */}}
{{- define "chat-cluster.name" -}}
{{- default .Release.Name .Values.fullnameOverride -}}
{{- end -}}

{{/* An object's labels. Takes a list of the root context and further labels. The chart's own labels win. */}}
{{- define "chat-cluster.labels" -}}
{{- $root := first . -}}
{{- $own := dict "app.kubernetes.io/name" "chat-cluster" "app.kubernetes.io/instance" $root.Release.Name -}}
{{- $_ := set $own "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{- merge $own (last . | default dict) ($root.Values.commonLabels | default dict) | toYaml -}}
{{- end -}}

{{/*
The spec is every top-level value that the chart does not use itself. Empty values are left out, so
that the CRD's defaults apply. toYaml writes large numbers in full.
*/}}
{{- define "chat-cluster.spec" -}}
{{- $spec := dict -}}
{{- range $key, $value := omit .Values "fullnameOverride" "commonLabels" "annotations" "monitoring" "test" "global" "enabled" -}}
{{- if or $value (kindIs "bool" $value) -}}
{{- $_ := set $spec $key $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $spec -}}
{{- end -}}
