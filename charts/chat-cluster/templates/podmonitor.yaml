{{- if .Values.monitoring.podMonitor.enabled }}
{{- $name := include "chat-cluster.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . .Values.monitoring.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: chatd
      app.kubernetes.io/instance: {{ quote $name }}
      app.kubernetes.io/component: node
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      scheme: https
      interval: {{ .Values.monitoring.podMonitor.interval }}
      authorization:
        credentials:
          name: {{ $name }}-admin
          key: read-token
      tlsConfig:
        # Prometheus connects to the pod's address, which is not in the certificate.
        serverName: {{ $name }}-nodes.{{ .Release.Namespace }}.svc
        ca:
          secret:
            name: {{ $name }}-node-tls
            key: ca.crt
      relabelings:
        # The alerts and the dashboard select a cluster by this label.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: chat_cluster
{{- end }}
