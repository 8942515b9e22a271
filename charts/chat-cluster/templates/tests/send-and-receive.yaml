{{- /*
The image has no shell, so each step is a container and the steps share files in one volume:
issue two tokens, wait for the cluster and note the end of the receiver's inbox, send, receive.
*/ -}}
{{- if .Values.test.enabled }}
{{- $test := .Values.test }}
{{- $name := include "chat-cluster.name" . }}
{{- $spec := include "chat-cluster.spec" . | fromYaml }}
{{- $provider := dig "auth" "jwks" "" $spec }}
{{- $host := $name }}
{{- /* Only a self-signed certificate always covers the Service's name. */}}
{{- if ne (dig "tls" "mode" "SelfSigned" $spec) "SelfSigned" }}
{{- range dig "tls" "dnsNames" list $spec | reverse }}
{{- $host = ternary $host . (hasPrefix "*" .) }}
{{- end }}
{{- end }}
{{- $server := $test.server | default (printf "%s:%d" $host (dig "listeners" "port" 7443 $spec | int)) }}
{{- $image := printf "%s:%s" (dig "image" "repository" "" $spec | default "localhost/chatd") ($spec.version | default .Chart.AppVersion) }}
{{- $tokens := ternary "/scratch" "/credentials" (empty $test.tokenSecret) }}
{{- $sender := printf "--token-file=%s/sender" $tokens }}
{{- $receiver := printf "--token-file=%s/receiver" $tokens }}
{{- $wait := printf "--timeout=%d" (int $test.timeoutSeconds) }}
{{- $runnable := or $test.tokenSecret (not $provider) }}

{{- $steps := list }}
{{- if not $runnable }}
{{- /* The reason reaches the pod's log as part of chatctl's error about the token file. */}}
{{- $steps = append $steps (list "no-tokens" "listen" "--token-file=test.tokenSecret (this cluster uses an identity provider, so set that value to a Secret with two tokens in the keys sender and receiver)") }}
{{- else }}
{{- if not $test.tokenSecret }}
{{- $issue := list "token" "--key-file=/credentials/key.pem" (printf "--audience=%s" (dig "auth" "audience" "chat" $spec)) (printf "--expires-in=%d" (add 600 (mul 2 $test.timeoutSeconds))) }}
{{- with dig "auth" "issuer" "" $spec }}
{{- $issue = append $issue (printf "--issuer=%s" .) }}
{{- end }}
{{- range $user := list "sender" "receiver" }}
{{- $steps = append $steps (concat (list (printf "%s-token" $user)) $issue (list (printf "--out=/scratch/%s" $user) "--" (get $test $user))) }}
{{- end }}
{{- end }}
{{- /* The sender uses WebSocket. The receiver uses QUIC if the Service carries it, and WebSocket otherwise. */}}
{{- $steps = append $steps (list "wait" "listen" $receiver (printf "--server=%s" $server) $wait "--until-now") }}
{{- $text := "Hello from helm test" }}
{{- /* Before 0.1.7, chatctl cannot wait for a text. */}}
{{- $only := ternary list (list (printf "--text=%s" $text)) (regexMatch `:v?0\.1\.[0-6]($|[^0-9])` ($test.image | default $image)) }}
{{- $steps = append $steps (list "send" "send" $sender (printf "--server=wss://%s" $server) $wait "--" $test.receiver $text) }}
{{- $steps = append $steps (concat (list "receive" "listen" $receiver (printf "--server=%s" $server) "--count=1" "--within=30") $only) }}
{{- end }}

{{- $env := list (dict "name" "CHATCTL_STATE" "value" "/scratch/state") }}
{{- $volumes := list (dict "name" "scratch" "emptyDir" (dict "medium" "Memory" "sizeLimit" "16Mi")) }}
{{- if $runnable }}
{{- $secret := $test.tokenSecret | default (printf "%s-signing-key" $name) }}
{{- $volumes = append $volumes (dict "name" "credentials" "secret" (dict "secretName" $secret)) }}
{{- if not $test.useSystemCA }}
{{- /* Only ca.crt is mounted, so the pod never sees the server's private key. */}}
{{- $secret := $test.caSecret | default (dig "tls" "secretName" "" $spec) | default (printf "%s-tls" $name) }}
{{- $volumes = append $volumes (dict "name" "ca" "secret" (dict "secretName" $secret "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) }}
{{- $env = append $env (dict "name" "CHATCTL_CA_FILE" "value" "/ca/ca.crt") }}
{{- end }}
{{- end }}
{{- $mounts := list }}
{{- range $volumes }}
{{- $mounts = append $mounts (dict "name" .name "mountPath" (printf "/%s" .name) "readOnly" (hasKey . "secret")) }}
{{- end }}

{{- $containers := list }}
{{- range $steps }}
{{- $container := dict "name" (first .) "command" (list "/usr/bin/chatctl") "args" (rest .) "env" $env "volumeMounts" $mounts }}
{{- $_ := set $container "image" ($test.image | default $image) }}
{{- $_ := set $container "imagePullPolicy" (dig "image" "pullPolicy" "IfNotPresent" $spec) }}
{{- $_ := set $container "terminationMessagePolicy" "FallbackToLogsOnError" }}
{{- $containers = append $containers (merge $container (pick $test "resources" "securityContext")) }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chat-cluster.labels" (list . $test.podLabels) | nindent 4 }}
  annotations:
    helm.sh/hook: test
    # The pod stays until the next test, because helm test --logs reads it after it has finished.
    helm.sh/hook-delete-policy: before-hook-creation
    {{- with $test.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  restartPolicy: Never
  # This also ends a pod that waits for a Secret or an image that never comes.
  activeDeadlineSeconds: {{ add $test.timeoutSeconds 90 }}
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with dig "image" "pullSecrets" list $spec }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $test.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $test.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $test.podSecurityContext }}
  securityContext:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with initial $containers }}
  initContainers:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    {{- list (last $containers) | toYaml | nindent 4 }}
  volumes:
    {{- toYaml $volumes | nindent 4 }}
{{- end }}
