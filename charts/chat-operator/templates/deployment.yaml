apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "chat-operator.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-operator.labels" (list . nil) | nindent 4 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  selector:
    matchLabels:
      {{- include "chat-operator.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "chat-operator.labels" (list . .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "chat-operator.serviceAccountName" . | quote }}
      # A Service named chat-operator would otherwise add CHAT_OPERATOR_* variables.
      enableServiceLinks: false
      {{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "topologySpreadConstraints" "affinity" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "chat-operator.selectorLabels" . | nindent 20 }}
      {{- end }}
      {{- with .Values.podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "chat-operator.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: CHAT_OPERATOR_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CHAT_OPERATOR_IDENTITY
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- with .Values.watchNamespace }}
            - name: CHAT_OPERATOR_WATCH_NAMESPACE
              value: {{ quote . }}
            {{- end }}
            - name: CHAT_OPERATOR_DEFAULT_IMAGE
              value: {{ printf "%s:%s" .Values.defaultImage.repository (default .Chart.AppVersion .Values.defaultImage.tag) | quote }}
            - name: CHAT_OPERATOR_LISTEN
              value: "0.0.0.0:{{ int .Values.port }}"
            - name: CHAT_OPERATOR_LOG
              value: {{ .Values.log.level | quote }}
            - name: CHAT_OPERATOR_LOG_FORMAT
              value: {{ .Values.log.format | quote }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: {{ int .Values.port }}
              protocol: TCP
          terminationMessagePolicy: FallbackToLogsOnError
          {{- range $key := list "livenessProbe" "readinessProbe" "resources" "securityContext" }}
          {{- with get $.Values $key }}
          {{- dict $key . | toYaml | nindent 10 }}
          {{- end }}
          {{- end }}
