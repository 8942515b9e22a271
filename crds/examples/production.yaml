# Five nodes in separate zones behind a load balancer, with cert-manager, an identity provider, files and encrypted backups.
apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: chat-production
spec:
  version: 0.1.7
  image:
    repository: registry.example.com/chatd
    pullSecrets:
      - name: registry-credentials
  replicas: 5
  shards:
    count: 64
  storage:
    size: 200Gi
    storageClassName: fast
  failover:
    replaceAfter: 10m
  topology:
    whenUnsatisfiable: DoNotSchedule
  listeners:
    port: 443
    service:
      type: LoadBalancer
  tls:
    mode: CertManager
    issuerRef:
      name: letsencrypt
      kind: ClusterIssuer
    dnsNames: [chat.example.com]
  auth:
    jwks:
      url: https://accounts.example.com/jwks.json
    issuer: https://accounts.example.com
  resources:
    requests: {cpu: 4, memory: 8Gi}
    limits: {memory: 8Gi}
  settings:
    edge:
      max_connections: 200000
  networkPolicy:
    adminFrom:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
  podTemplate:
    spec:
      tolerations:
        - {key: dedicated, operator: Equal, value: chat, effect: NoSchedule}
  media:
    bucket: {url: s3://example-chat/media, credentialsSecretRef: {name: s3-keys}}
    publicUrl: https://chat.example.com
  backup:
    destination: {url: s3://example-chat/backups, credentialsSecretRef: {name: s3-keys}}
    encryptionKeysSecretRef: {name: backup-keys, key: keys}
  bootstrap:
    source: {url: s3://example-chat/backups}
    optional: true
