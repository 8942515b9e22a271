# The chart renders one ChatCluster that is named after the release. Each value in this first part
# is the field of the same name in its spec; docs/reference/crd.md describes them all. A value that is left
# empty gets the CRD's default.

# The number of chatd nodes: 1, or 3 to 100. Set it to null if an autoscaler owns the field.
replicas: 3

# The tag of the chatd image. If it is empty, the cluster keeps the default that the operator had
# when the cluster was created. Upgrading this chart therefore restarts no pod.
# version: "0.1.7"
image: {}
#  repository: registry.example.com/chat/chatd
#  pullPolicy: IfNotPresent
#  pullSecrets:
#    - name: registry

# Without a count, a new cluster gets 4 shards and an existing one keeps its number. Raising it by a power of
# two, up to 1024, splits the shards. A lower count or replication factor is ignored.
shards: {}
#  count: 4
#  replicationFactor: 3

storage: {}
#  size: 10Gi
#  storageClassName: fast
#  reclaim:
#    onDelete: Retain
#    onScaleIn: Delete

scaleIn: {}
#  minFreePercent: 20

# The operator deletes the claim of a member that is unreachable for this long, and rebuilds its shards.
# It is off unless you set it, so that an upgrade of the chart or the operator never deletes a claim.
failover: {}
#  replaceAfter: 10m

# A new or lower limit for a running cluster waits for a confirmation, which the condition SpecValid explains.
retention: {}
#  age: 30d
#  size: 5Gi

# The folder examples has values for small, medium and large clusters. See docs/kubernetes/sizing.md.
resources: {}
#  requests:
#    cpu: "1"
#    memory: 1Gi
#  limits:
#    memory: 1Gi

# docs/kubernetes/cloud.md has values for EKS, GKE, AKS and the Gateway API.
listeners: {}
#  port: 7443
#  service:
#    type: LoadBalancer
#    mode: Mixed
#    loadBalancerClass: service.k8s.aws/nlb
#    loadBalancerSourceRanges: [203.0.113.0/24]

tls: {}
#  mode: SelfSigned
#  dnsNames:
#    - chat.example.com

auth: {}
#  jwks:
#    url: https://accounts.example.com/jwks.json
#  issuer: https://accounts.example.com
#  audience: chat

# The HTTPS API for your backend, behind the Service <name>-api. See docs/kubernetes/server-api.md.
serverApi: {}
#  enabled: true
#  port: 7446
#  service:
#    type: ClusterIP
#  signingKeySecretRef:
#    name: token-key
#    key: key.pem

webhooks: {}
#  allowPrivate: true

# contact turns on Web Push. Without vapidKeySecretRef, the operator creates its key.
# apns and fcm turn on native push, and need no contact. See docs/kubernetes/push.md.
push: {}
#  contact: mailto:ops@example.com
#  apns:
#    keySecretRef:
#      name: push-keys
#      key: apns.p8
#    keyId: ABC123DEFG
#    teamId: DEF123GHIJ
#    topic: com.example.chat
#    sandbox: false
#  fcm:
#    keySecretRef:
#      name: push-keys
#      key: fcm.json
#  nativeApps: [default]
#  nativePreview: false

# The built-in web chat, on the client port.
web: {}
#  enabled: true

# Uploads of images, files and voice messages. See docs/kubernetes/media.md.
media: {}
#  bucket:
#    url: s3://example-chat/media
#    region: eu-west-1
#    credentialsSecretRef:
#      name: s3-keys
#  cdnUrl: https://cdn.example.com
#  maxFileSize: 100Mi
#  userQuota: 5Gi

# A backup every five minutes. See docs/kubernetes/backup.md.
backup: {}
#  destination:
#    url: s3://example-chat/backups
#    region: eu-west-1
#    credentialsSecretRef:
#      name: s3-keys
#  verifyInterval: 1d
#  retention:
#    age: 30d
#  encryptionKeysSecretRef:
#    name: backup-keys
#    key: keys

# The backup that an install on empty volumes restores. See docs/kubernetes/restore.md.
bootstrap: {}
#  source:
#    url: s3://example-chat/backups
#    region: eu-west-1
#    credentialsSecretRef:
#      name: s3-keys
#  backup: latest
#  optional: true

# Settings of chatd, as in docs/reference/configuration.md.
settings: {}
#  edge:
#    max_connections: 100000

topology: {}
#  zoneKey: topology.kubernetes.io/zone
#  whenUnsatisfiable: DoNotSchedule

update: {}
#  drainTimeout: 30s
#  finalize: Automatic

networkPolicy: {}
#  enabled: true
#  serverApiFrom:
#    - namespaceSelector:
#        matchLabels:
#          kubernetes.io/metadata.name: shop

# Additions to the chatd pods. See docs/kubernetes/pods.md.
podTemplate: {}
#  spec:
#    serviceAccountName: chat
#    nodeSelector:
#      pool: chat

priorityClassName: ""

# Paused stops every change by the operator.
# reconcile: Active

# The remaining values belong to the chart and are not part of the spec.

# The name of the ChatCluster, if it should differ from the release's name.
fullnameOverride: ""
# Labels for the objects of this chart. They do not reach the chatd pods.
commonLabels: {}
# Annotations for the ChatCluster. With helm.sh/resource-policy: keep, it survives helm uninstall.
annotations: {}

# The pod of helm test, which sends one message and waits until it arrives.
test:
  enabled: true
  # How long the test waits for a cluster that is still starting. Keep it below the --timeout of
  # helm test, which is 5 minutes by default.
  timeoutSeconds: 180
  # An image with chatctl. The default is the cluster's image if these values name one, and
  # otherwise localhost/chatd with the chart's appVersion.
  image: ""
  # The host:port to connect to. The default is the cluster's Service. With your own certificate
  # or one from cert-manager, it is the first of tls.dnsNames that is not a wildcard, if any.
  server: ""
  # A Secret whose key ca.crt verifies the server. The default is the Secret of the cluster's certificate.
  caSecret: ""
  # Verify the server with the public CAs instead of a Secret.
  useSystemCA: false
  # With an identity provider: a Secret with two users' tokens, in the keys sender and receiver.
  tokenSecret: ""
  # The test's users. With tokenSecret, receiver must be the sub claim of the receiver's token.
  sender: helm-test-sender
  receiver: helm-test-receiver
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi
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

# docs/kubernetes/monitoring.md explains these and has a runbook for each alert.
monitoring:
  # Needs the CRDs of the Prometheus Operator.
  podMonitor:
    enabled: false
    # The labels by which your Prometheus selects PodMonitors.
    labels: {}
    interval: 30s
    # The chart appends these peers to networkPolicy.adminFrom. The default matches the pods of the
    # Prometheus Operator's Prometheus in any namespace. They still need the read-only token.
    from:
      - namespaceSelector: {}
        podSelector:
          matchExpressions:
            - key: app.kubernetes.io/name
              operator: In
              values: [prometheus, prometheus-agent]
  # Needs the CRDs of the Prometheus Operator.
  rules:
    enabled: false
    # The labels by which your Prometheus selects PrometheusRules.
    labels: {}
    # Labels to add to every alert, for routing.
    alertLabels: {}
    # The names of alerts to leave out.
    disabled: []
    # ChatdBackupTooOld fires when the newest backup is older. The default suits a daily schedule.
    backupMaxAgeHours: 30
    # The address of your copy of the runbook page. Each alert appends its own anchor.
    runbookUrl: docs/kubernetes/monitoring.md
  # A ConfigMap for the dashboard sidecar of Grafana.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
