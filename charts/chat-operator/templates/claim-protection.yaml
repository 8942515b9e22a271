{{- /*
Kubernetes cannot cancel the deletion of a claim, and a policy sees only one object. So each deletion of a
member's claim needs an annotation, and a second policy refuses the namespace's deletion before it begins.
*/ -}}
{{- if dig "enabled" true (.Values.claimProtection | default dict) }}
{{- $name := include "chat-operator.globalName" . }}
{{- $labels := include "chat-operator.labels" (list . nil) }}
{{- $claims := dict "matchLabels" (dict "app.kubernetes.io/name" "chatd" "app.kubernetes.io/managed-by" "chat-operator") }}
{{- $allowed := "chat.dev/allow-deletion" }}
{{- /* A ChatCluster owns its claims only after somebody has confirmed storage.reclaim.onDelete: Delete. */}}
{{- $isProtected := printf `CLAIM.metadata.?annotations['chat.dev/cluster-id'].hasValue()
  && !CLAIM.metadata.?annotations['chat.dev/removed'].hasValue()
  && CLAIM.metadata.?annotations['%s'].orValue('') != 'true'
  && !has(CLAIM.metadata.deletionTimestamp)
  && !CLAIM.metadata.?ownerReferences.orValue([]).exists(it, it.kind == 'ChatCluster')` $allowed }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-claims
  labels:
    {{- $labels | nindent 4 }}
spec:
  matchConstraints:
    objectSelector:
      {{- toYaml $claims | nindent 6 }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [persistentvolumeclaims], operations: [DELETE]}
  matchConditions:
    - name: not-the-operator
      expression: request.userInfo.username != 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "chat-operator.serviceAccountName" . }}'
  validations:
    - expression: |-
        namespaceObject.metadata.?annotations['{{ $allowed }}'].orValue('') == 'true' || !(
        {{- replace "CLAIM" "oldObject" $isProtected | nindent 10 }})
      reason: Forbidden
      messageExpression: >-
        'this claim holds the data of a chatd node, and deleting a majority of them loses messages. To allow it, run: kubectl annotate pvc '
        + oldObject.metadata.name + ' --namespace ' + oldObject.metadata.namespace + ' {{ $allowed }}=true'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-namespaces
  labels:
    {{- $labels | nindent 4 }}
spec:
  # A failure must not affect other namespaces. The policy for the claims still keeps the data.
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: PersistentVolumeClaim}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [namespaces], operations: [DELETE]}
  validations:
    - expression: |-
        oldObject.metadata.?annotations['{{ $allowed }}'].orValue('') == 'true' || !(
        {{- replace "CLAIM" "params" $isProtected | nindent 10 }})
      reason: Forbidden
      messageExpression: >-
        'the claim ' + params.metadata.name + ' in this namespace holds the messages of a chatd cluster. To delete them with it, run: kubectl annotate namespace '
        + oldObject.metadata.name + ' {{ $allowed }}=true'
{{- range $policy := list "claims" "namespaces" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-{{ $policy }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}-{{ $policy }}
  validationActions: [Deny]
  {{- if eq $policy "namespaces" }}
  # Without a namespace of its own, this selects the claims in the one that is being deleted.
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      {{- toYaml $claims | nindent 6 }}
  {{- end }}
  {{- with $.Values.watchNamespace }}
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
