# chatd's alerts. The chart replaces SELECTOR with the label matchers of the cluster and the age limit
# of backups with its value, and links each alert to the section of its name in docs/kubernetes/monitoring.md.
rules:
  - alert: ChatdMetricsAbsent
    expr: absent(chatd_build_info{SELECTOR})
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: Prometheus gets no metrics from any node.
      description: No node of {{ $labels.namespace }}/{{ $labels.chat_cluster }} has been scraped for 5 minutes, so no other chatd alert can fire.
  - alert: ChatdNodeDown
    expr: up{SELECTOR} == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node does not answer scrapes.
      description: Prometheus has not reached {{ $labels.namespace }}/{{ $labels.pod }} for 5 minutes.
  - alert: ChatdNodeNotReady
    expr: chatd_ready{SELECTOR} == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A node is not ready.
      description: The node {{ $labels.namespace }}/{{ $labels.pod }} has failed its strict readiness check for 10 minutes.
  - alert: ChatdShardsWithoutLeader
    expr: count by (namespace, chat_cluster) (max by (namespace, chat_cluster, shard) (chatd_shard_has_leader{SELECTOR}) == 0)
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: Some shards accept no messages.
      description: In {{ $labels.namespace }}/{{ $labels.chat_cluster }}, {{ $value }} shards have no leader.
  - alert: ChatdMessagesLost
    expr: increase(chatd_messages_lost_total{SELECTOR}[1h]) > 0 or increase(chatd_sequence_gap_total{SELECTOR}[1h]) > 0
    labels:
      severity: critical
    annotations:
      summary: A node found that messages are missing.
      description: The node {{ $labels.namespace }}/{{ $labels.pod }} found a missing message or sequence number in the last hour.
  - alert: ChatdSegmentCorrupt
    expr: chatd_segments_corrupt{SELECTOR} > 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: A corrupt segment is not being repaired.
      description: The node {{ $labels.namespace }}/{{ $labels.pod }} has had corrupt segments for 5 minutes.
  - alert: ChatdDiskCorruptsData
    expr: chatd_segment_corruptions_total{SELECTOR} > 0 unless chatd_segment_corruptions_total{SELECTOR} == chatd_segment_corruptions_total{SELECTOR} offset 1h
    labels:
      severity: warning
    annotations:
      summary: A node found a corrupt segment.
      description: The node {{ $labels.namespace }}/{{ $labels.pod }} found a corrupt segment in the last hour, so its disk may be failing.
  - alert: ChatdDiskSpaceLow
    expr: chatd_disk_free_bytes{SELECTOR} / chatd_disk_total_bytes{SELECTOR} < 0.25
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A data volume is more than 75% full.
      description: The volume of {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} free.
  - alert: ChatdDiskAlmostFull
    expr: chatd_disk_free_bytes{SELECTOR} / chatd_disk_total_bytes{SELECTOR} < 0.1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: A data volume is more than 90% full.
      description: The volume of {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} free. A full node refuses messages with DISK_FULL.
  - alert: ChatdMemoryHigh
    expr: chatd_memory_used_bytes{SELECTOR} / (chatd_memory_limit_bytes{SELECTOR} > 0) > 0.9
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node is near its memory limit.
      description: The node {{ $labels.namespace }}/{{ $labels.pod }} uses {{ $value | humanizePercentage }} of the memory at which it refuses new clients.
  - alert: ChatdCertificateExpiring
    expr: min by (namespace, chat_cluster, certificate) (chatd_certificate_expiry_timestamp_seconds{SELECTOR}) - time() < 7 * 86400
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A certificate expires within 7 days.
      description: The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{ $labels.chat_cluster }} expires in {{ $value | humanizeDuration }}.
  - alert: ChatdBackupTooOld
    expr: time() - max by (namespace, chat_cluster) (chatd_backup_last_success_timestamp_seconds{SELECTOR}) > BACKUP_HOURS * 3600
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: A cluster has no recent backup.
      description: The cluster {{ $labels.namespace }}/{{ $labels.chat_cluster }} has no backup from the last BACKUP_HOURS hours.
  - alert: ChatdBackupLacksMedia
    expr: max by (namespace, chat_cluster) (chatd_backup_missing_media_files{SELECTOR}) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Media files are lost.
      description: The newest backup of {{ $labels.namespace }}/{{ $labels.chat_cluster }} lacks {{ $value }} media files.
  - alert: ChatdBackupDamaged
    expr: max by (namespace, chat_cluster) (chatd_backup_verification_failed{SELECTOR}) == 1
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: The newest verified backup is damaged.
      description: A backup of {{ $labels.namespace }}/{{ $labels.chat_cluster }} has missing or corrupt objects, and no later one has passed a verification.
  - alert: ChatdBackupStorageCorruptsData
    expr: time() - (max by (namespace, chat_cluster) (chatd_backup_last_damage_timestamp_seconds{SELECTOR}) > 0) < 86400
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: The backup storage has lost or changed an object.
      description: A verification of {{ $labels.namespace }}/{{ $labels.chat_cluster }} has found damage within the last day.
  - alert: ChatdBackupDestinationFailing
    expr: max by (namespace, chat_cluster) (chatd_backup_erasures_failing{SELECTOR}) == 1 or max by (namespace, chat_cluster) (chatd_backup_verification_blocked{SELECTOR}) == 1 or max by (namespace, chat_cluster) (chatd_backup_removals_waiting{SELECTOR}) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: A cluster cannot store erasures or verify its backups.
      description: The cluster {{ $labels.namespace }}/{{ $labels.chat_cluster }} cannot use its backup destination, so a restore could bring back erased users.
  - alert: ChatdRestoreAwaitsPromotion
    expr: max by (namespace, chat_cluster) (chatd_restore_awaits_promotion{SELECTOR}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A restored cluster has not replaced its source.
      description: The cluster {{ $labels.namespace }}/{{ $labels.chat_cluster }} holds back backups, uploads, notifications or deletions of files.
  - alert: ChatdLocationShared
    expr: max by (namespace, chat_cluster) (chatd_restore_shares_location{SELECTOR}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Two related clusters write to one bucket.
      description: The cluster {{ $labels.namespace }}/{{ $labels.chat_cluster }} shares a bucket with its source or a restored cluster, so deletions wait.
  - alert: ChatdRetentionPaused
    expr: max by (namespace, chat_cluster) (chatd_retention_paused{SELECTOR}) == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: Retention is paused.
      description: Nothing expires in {{ $labels.namespace }}/{{ $labels.chat_cluster }}, so its volumes can fill up.
  - alert: ChatdDeliverySlow
    expr: histogram_quantile(0.99, sum by (namespace, chat_cluster, le) (rate(chatd_delivery_seconds_bucket{SELECTOR}[5m]))) > 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: Messages are delivered slowly.
      description: The 99th percentile of delivery latency in {{ $labels.namespace }}/{{ $labels.chat_cluster }} is {{ $value | humanizeDuration }}.
  - alert: ChatdMessagesUndelivered
    expr: max by (namespace, chat_cluster) (chatd_outbox_oldest_ms{SELECTOR}) / 1000 > 5
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: Acknowledged messages wait for another shard.
      description: The oldest undelivered message in {{ $labels.namespace }}/{{ $labels.chat_cluster }} has waited for {{ $value | humanizeDuration }}.
  - alert: ChatdLoadThrottled
    expr: max by (namespace, chat_cluster, app, kind, id) (chatd_throttled{SELECTOR, kind!="import"})
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A group, a sender or a backend offers more than the cluster delivers.
      description: "{{ $labels.namespace }}/{{ $labels.chat_cluster }} has throttled the {{ $labels.kind }} {{ $labels.id }} of the app {{ $labels.app }} for 10 minutes."
  - alert: ChatdClockSkew
    expr: abs(chatd_clock_ahead_ms{SELECTOR}) > 500
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The clock of a node is wrong.
      description: The clock of {{ $labels.namespace }}/{{ $labels.pod }} differs from the others by {{ $value }} ms.
