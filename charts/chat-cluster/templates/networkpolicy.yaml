{{- /*
NetworkPolicies add up, so this one opens the admin port beside the operator's policy. Without the
operator's policy it would isolate the pods, so it is rendered only together with that one.
*/ -}}
{{- $monitor := .Values.monitoring.podMonitor }}
{{- if and $monitor.enabled $monitor.from (dig "networkPolicy" "enabled" true .Values.AsMap) }}
{{- $name := include "chat-cluster.name" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-prometheus
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . nil) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: chatd
      app.kubernetes.io/instance: {{ quote $name }}
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml $monitor.from | nindent 8 }}
      ports:
        - port: admin
          protocol: TCP
{{- end }}
