# The operator's alerts. The chart replaces SELECTOR with the label matcher of the release and links
# each alert to the section of its name in docs/kubernetes/monitoring.md.
rules:
  - alert: ChatOperatorNoLeader
    expr: absent(chat_operator_leader{SELECTOR} == 1)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: No chat-operator pod is the leader.
      description: No operator pod reconciles ChatClusters. Running clusters keep serving, but changes and certificate renewals wait.
  - alert: ChatOperatorReconcileErrors
    expr: sum by (namespace) (rate(chat_operator_reconciliations_total{SELECTOR,result="error"}[10m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The operator keeps failing to reconcile.
      description: The operator in {{ $labels.namespace }} has had reconcile errors for 15 minutes.
  - alert: ChatClusterNotReady
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="Ready"}) == 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: A ChatCluster does not serve all of its users.
      description: The Ready condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has not been True for 5 minutes.
  - alert: ChatClusterDegraded
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="Degraded"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A ChatCluster is degraded.
      description: The Degraded condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for 15 minutes.
  - alert: ChatClusterUpgradeBlocked
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="UpgradeBlocked"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A rolling restart cannot continue.
      description: The UpgradeBlocked condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for 15 minutes.
  - alert: ChatClusterScalingBlocked
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="ScalingBlocked"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A ChatCluster cannot reach its number of replicas.
      description: The ScalingBlocked condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for 15 minutes.
  - alert: ChatClusterReplacementBlocked
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="ReplacementBlocked"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A failed member of a ChatCluster cannot be replaced.
      description: The ReplacementBlocked condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for 5 minutes.
  - alert: ChatClusterShardsMoving
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="ShardsBalanced"}) == 0
    for: 6h
    labels:
      severity: warning
    annotations:
      summary: The shards of a ChatCluster have been moving for a long time.
      description: The ShardsBalanced condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has not been True for 6 hours.
  - alert: ChatClusterBackupUnhealthy
    expr: >-
      max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="BackupHealthy"}) == 0
      unless on (cluster_namespace, cluster) chat_operator_cluster_condition{SELECTOR,type="Copy"} == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: The backups of a ChatCluster are missing, fail or are overdue.
      description: The BackupHealthy condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has not been True for 1 hour.
  - alert: ChatClusterDataLeftBehind
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="DataLeftBehind"}) == 1
    for: 24h
    labels:
      severity: warning
    annotations:
      summary: A ChatCluster has data that its erasures cannot reach.
      description: The DataLeftBehind condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for a day.
  - alert: ChatClusterForeignBackups
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="ForeignBackups"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The destination of a ChatCluster holds the backups of another cluster.
      description: The ForeignBackups condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been True for 15 minutes.
  - alert: ChatClusterRestoreNotReady
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="RestoreReady"}) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The spec of a ChatCluster may not restore its newest backup.
      description: The RestoreReady condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been False for 15 minutes.
  - alert: ChatClusterQuorumNotSpread
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="QuorumSpread"}) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: One Kubernetes node or zone holds a quorum of a ChatCluster.
      description: The QuorumSpread condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been False for 15 minutes.
  - alert: ChatClusterMediaUnhealthy
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="MediaHealthy"}) == 0
    for: 20m
    labels:
      severity: warning
    annotations:
      summary: The media bucket of a ChatCluster keeps failing.
      description: The MediaHealthy condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has been False for 20 minutes.
  - alert: ChatClusterSpecInvalid
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="SpecValid"}) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The operator cannot apply the spec of a ChatCluster.
      description: The SpecValid condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has not been True for 15 minutes.
  - alert: ChatClusterTLSNotReady
    expr: max by (cluster_namespace, cluster) (chat_operator_cluster_condition{SELECTOR,type="TLSReady"}) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A ChatCluster has no usable certificate.
      description: The TLSReady condition of {{ $labels.cluster_namespace }}/{{ $labels.cluster }} has not been True for 15 minutes.
