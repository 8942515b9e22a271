# The number of operator pods. One holds the Lease and works; the others are standbys.
replicaCount: 1

image:
  # No image is published. docs/kubernetes/install.md shows how to build and load one.
  repository: localhost/chat-operator
  # The default is the chart's appVersion.
  tag: ""
  # A digest (sha256:...) takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The chatd image for a ChatCluster that names none. The operator records it in the status of each
# new cluster, so changing it here restarts no existing cluster.
defaultImage:
  repository: localhost/chatd
  # The default is the chart's appVersion.
  tag: ""

# The only namespace whose ChatClusters this operator manages. Empty means all namespaces.
watchNamespace: ""

log:
  # A filter such as info or chat_operator=debug,info.
  level: info
  # text or json.
  format: text

# The port of /healthz, /readyz and /metrics.
port: 8080

crds:
  # Install and upgrade the ChatCluster CRD. Only one release in a Kubernetes cluster can own it.
  install: true
  # Keep the CRD on uninstall. Deleting the CRD deletes every ChatCluster and its pods.
  keep: true

claimProtection:
  # Refuse to delete a member's claim, or its namespace, unless that has the annotation
  # chat.dev/allow-deletion=true. This installs two ValidatingAdmissionPolicies.
  enabled: true

rbac:
  # Create the operator's roles and bindings.
  create: true
  # Add ChatClusters to the built-in view, edit and admin roles.
  aggregateRoles: true

serviceAccount:
  create: true
  # The default is the release's full name. Required if create is false.
  name: ""
  annotations: {}

# These two change object names only. The label app.kubernetes.io/name stays chat-operator, because
# the NetworkPolicy of each cluster admits the operator by that label.
nameOverride: ""
fullnameOverride: ""

commonLabels: {}
podLabels: {}
podAnnotations: {}

# These two satisfy the restricted Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

livenessProbe:
  httpGet:
    path: /healthz
    port: http
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet:
    path: /readyz
    port: http
  periodSeconds: 2
  timeoutSeconds: 5

podDisruptionBudget:
  enabled: true
  # A value of 1 never blocks a node drain, even with one replica.
  maxUnavailable: 1

extraEnv: []
priorityClassName: ""
nodeSelector: {}
tolerations: []
# If this is empty, the pods prefer to run on different nodes.
affinity: {}
topologySpreadConstraints: []

# docs/kubernetes/monitoring.md explains these and has a runbook for each alert.
monitoring:
  # Needs the CRDs of the Prometheus Operator.
  podMonitor:
    enabled: false
    # The labels by which your Prometheus selects PodMonitors.
    labels: {}
    interval: 30s
  # Needs the CRDs of the Prometheus Operator.
  rules:
    enabled: false
    # The labels by which your Prometheus selects PrometheusRules.
    labels: {}
    # Labels to add to every alert, for routing.
    alertLabels: {}
    # The names of alerts to leave out.
    disabled: []
    # The address of your copy of the runbook page. Each alert appends its own anchor.
    runbookUrl: docs/kubernetes/monitoring.md
  # A ConfigMap for the dashboard sidecar of Grafana.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
