{{- /* The CRDs are templates because Helm never upgrades the files of a crds/ folder. */ -}}
{{- if .Values.crds.install }}
{{- range $name := list "chatclusters" "chatbackups" }}
{{- $crd := $.Files.Get (printf "files/%s.chat.dev.yaml" $name) | fromYaml }}
{{- $_ := set $crd.metadata "labels" (include "chat-operator.labels" (list $ $crd.metadata.labels) | fromYaml) }}
{{- if $.Values.crds.keep }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Delete=false,Prune=false" "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $_ := set $crd.metadata "annotations" (merge $keep ($crd.metadata.annotations | default dict)) }}
{{- end }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
