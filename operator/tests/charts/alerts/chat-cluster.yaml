# Cases for `promtool test rules`. The chart is rendered as the release blue in the namespace team.
rule_files: [chat-cluster.rules.yaml]
tests:
  - name: A healthy cluster raises no alert, whatever happens to the cluster beside it.
    interval: 1m
    input_series:
      - {series: 'up{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1 1 0 0 1+0x30}
      - {series: 'chatd_backup_missing_media_files{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
      - {series: 'chatd_build_info{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_ready{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1 1 0 0 0 1+0x30}
      - {series: 'chatd_shard_has_leader{namespace="team",chat_cluster="blue",pod="blue-0",shard="1"}', values: 0+0x30}
      - {series: 'chatd_shard_has_leader{namespace="team",chat_cluster="blue",pod="blue-1",shard="1"}', values: 1+0x30}
      - {series: 'chatd_messages_lost_total{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
      - {series: 'chatd_segments_corrupt{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0 1 1 0+0x30}
      - {series: 'chatd_segment_corruptions_total{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
      - {series: 'chatd_disk_free_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 30+0x30}
      - {series: 'chatd_disk_total_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 100+0x30}
      - {series: 'chatd_memory_used_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 95+0x30}
      - {series: 'chatd_memory_limit_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
      - {series: 'chatd_certificate_expiry_timestamp_seconds{namespace="team",chat_cluster="blue",certificate="peer"}', values: 700000+0x30}
      - {series: 'chatd_outbox_oldest_ms{namespace="team",chat_cluster="blue",pod="blue-0",thread="0"}', values: 50 9000 50+0x30}
      - {series: 'chatd_throttled{namespace="team",chat_cluster="blue",pod="blue-0",app="shop",kind="import"}', values: 1+0x30}
      - {series: 'chatd_ready{namespace="team",chat_cluster="green",pod="green-0"}', values: 0+0x30}
      - {series: 'chatd_ready{namespace="other",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}

  - name: Every symptom raises its alert.
    interval: 1m
    input_series:
      - {series: 'up{namespace="team",chat_cluster="blue",pod="blue-2"}', values: 0+0x30}
      - {series: 'chatd_ready{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0+0x30}
      - {series: 'chatd_shard_has_leader{namespace="team",chat_cluster="blue",pod="blue-0",shard="1"}', values: 0+0x30}
      - {series: 'chatd_shard_has_leader{namespace="team",chat_cluster="blue",pod="blue-0",shard="2"}', values: 0+0x30}
      - {series: 'chatd_shard_has_leader{namespace="team",chat_cluster="blue",pod="blue-0",shard="3"}', values: 1+0x30}
      - {series: 'chatd_messages_lost_total{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 0 0 1+0x30}
      - {series: 'chatd_sequence_gap_total{namespace="team",chat_cluster="blue",pod="blue-1"}', values: 0 0 1+0x30}
      - {series: 'chatd_segments_corrupt{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_segment_corruptions_total{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_disk_free_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 9+0x30}
      - {series: 'chatd_disk_total_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 100+0x30}
      - {series: 'chatd_memory_used_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 95+0x30}
      - {series: 'chatd_memory_limit_bytes{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 100+0x30}
      - {series: 'chatd_certificate_expiry_timestamp_seconds{namespace="team",chat_cluster="blue",certificate="peer"}', values: 500000+0x30}
      - {series: 'chatd_delivery_seconds_bucket{namespace="team",chat_cluster="blue",le="1.0"}', values: 0+90x30}
      - {series: 'chatd_delivery_seconds_bucket{namespace="team",chat_cluster="blue",le="2.0"}', values: 0+100x30}
      - {series: 'chatd_delivery_seconds_bucket{namespace="team",chat_cluster="blue",le="+Inf"}', values: 0+100x30}
      - {series: 'chatd_backup_missing_media_files{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 2+0x30}
      - {series: 'chatd_outbox_oldest_ms{namespace="team",chat_cluster="blue",pod="blue-0",thread="0"}', values: 6000+0x30}
      - {series: 'chatd_throttled{namespace="team",chat_cluster="blue",pod="blue-0",app="shop",kind="group",id="7"}', values: 1+0x30}
      - {series: 'chatd_clock_ahead_ms{namespace="team",chat_cluster="blue",pod="blue-0"}', values: -900+0x30}
      - {series: 'chatd_backup_verification_failed{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_backup_last_damage_timestamp_seconds{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_backup_erasures_failing{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_restore_awaits_promotion{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
      - {series: 'chatd_restore_shares_location{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",namespace="team",chat_cluster="blue"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ChatdMetricsAbsent"}', value: 1}
          - {labels: '{alertname="ChatdNodeDown"}', value: 1}
          - {labels: '{alertname="ChatdNodeNotReady"}', value: 1}
          - {labels: '{alertname="ChatdShardsWithoutLeader"}', value: 1}
          - {labels: '{alertname="ChatdMessagesLost"}', value: 2}
          - {labels: '{alertname="ChatdSegmentCorrupt"}', value: 1}
          - {labels: '{alertname="ChatdDiskCorruptsData"}', value: 1}
          - {labels: '{alertname="ChatdDiskSpaceLow"}', value: 1}
          - {labels: '{alertname="ChatdDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="ChatdMemoryHigh"}', value: 1}
          - {labels: '{alertname="ChatdCertificateExpiring"}', value: 1}
          - {labels: '{alertname="ChatdDeliverySlow"}', value: 1}
          - {labels: '{alertname="ChatdMessagesUndelivered"}', value: 1}
          - {labels: '{alertname="ChatdLoadThrottled"}', value: 1}
          - {labels: '{alertname="ChatdClockSkew"}', value: 1}
          - {labels: '{alertname="ChatdBackupLacksMedia"}', value: 1}
          - {labels: '{alertname="ChatdBackupDamaged"}', value: 1}
          - {labels: '{alertname="ChatdBackupStorageCorruptsData"}', value: 1}
          - {labels: '{alertname="ChatdBackupDestinationFailing"}', value: 1}
          - {labels: '{alertname="ChatdRestoreAwaitsPromotion"}', value: 1}
          - {labels: '{alertname="ChatdLocationShared"}', value: 1}
    alert_rule_test:
      - alertname: ChatdShardsWithoutLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: team, chat_cluster: blue}
            exp_annotations:
              summary: Some shards accept no messages.
              description: In team/blue, 2 shards have no leader.
              runbook_url: docs/kubernetes/monitoring.md#chatdshardswithoutleader

  - name: Retention may stay paused for an hour.
    interval: 5m
    input_series:
      - {series: 'chatd_retention_paused{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 1+0x14 0+0x2}
    alert_rule_test:
      - {alertname: ChatdRetentionPaused, eval_time: 50m, exp_alerts: []}
      - alertname: ChatdRetentionPaused
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: team, chat_cluster: blue}
            exp_annotations:
              summary: Retention is paused.
              description: Nothing expires in team/blue, so its volumes can fill up.
              runbook_url: docs/kubernetes/monitoring.md#chatdretentionpaused
      - {alertname: ChatdRetentionPaused, eval_time: 80m, exp_alerts: []}

  - name: The age of the newest backup counts, whatever a node that is behind reports.
    interval: 5m
    input_series:
      - {series: 'chatd_backup_last_success_timestamp_seconds{namespace="team",chat_cluster="blue",pod="blue-0"}', values: 3600+0x395 118800+0x2}
      - {series: 'chatd_backup_last_success_timestamp_seconds{namespace="team",chat_cluster="blue",pod="blue-1"}', values: 0+0x398}
    alert_rule_test:
      - {alertname: ChatdBackupTooOld, eval_time: 31h50m, exp_alerts: []}
      - alertname: ChatdBackupTooOld
        eval_time: 32h30m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: team, chat_cluster: blue}
            exp_annotations:
              summary: A cluster has no recent backup.
              description: The cluster team/blue has no backup from the last 30 hours.
              runbook_url: docs/kubernetes/monitoring.md#chatdbackuptooold
      - {alertname: ChatdBackupTooOld, eval_time: 33h, exp_alerts: []}
