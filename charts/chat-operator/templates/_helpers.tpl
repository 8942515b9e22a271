{{/* The name of the release's namespaced objects. */}}
{{- define "chat-operator.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 63 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* The name of objects outside the release's namespace. Two namespaces may use one release name. */}}
{{- define "chat-operator.globalName" -}}
{{- printf "%s-%s" (include "chat-operator.fullname" .) .Release.Namespace -}}
{{- end -}}

{{- define "chat-operator.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "chat-operator.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- required "serviceAccount.create is false, so set serviceAccount.name to an existing service account" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/* The NetworkPolicy of each cluster admits the operator by this name label. */}}
{{- define "chat-operator.selectorLabels" -}}
app.kubernetes.io/name: chat-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* An object's labels. Takes a list of the root context and further labels. The chart's own labels win. */}}
{{- define "chat-operator.labels" -}}
{{- $root := first . -}}
{{- $own := include "chat-operator.selectorLabels" $root | fromYaml -}}
{{- $_ := set $own "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- $_ := set $own "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{- merge $own (last . | default dict) ($root.Values.commonLabels | default dict) | toYaml -}}
{{- end -}}

{{- define "chat-operator.image" -}}
{{- if .Values.image.digest -}}
{{- printf "%s@%s" .Values.image.repository .Values.image.digest -}}
{{- else -}}
{{- printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) -}}
{{- end -}}
{{- end -}}

{{- define "chat-operator.subjects" -}}
subjects:
  - kind: ServiceAccount
    name: {{ include "chat-operator.serviceAccountName" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end -}}
