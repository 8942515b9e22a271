# Cases for `promtool test rules`. The chart is rendered in the namespace team.
rule_files: [chat-operator.rules.yaml]
tests:
  - name: A change of leader, one error and a short rolling restart raise no alert.
    interval: 1m
    input_series:
      - {series: 'chat_operator_leader{namespace="team",pod="a"}', values: 1 1 0+0x30}
      - {series: 'chat_operator_leader{namespace="team",pod="b"}', values: 0 0 0 1+0x30}
      - {series: 'chat_operator_reconciliations_total{namespace="team",result="error"}', values: 0 0 1+0x30}
      - {series: 'chat_operator_reconciliations_total{namespace="team",result="success"}', values: 0+5x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="Ready"}', values: 0 0 1+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="Degraded"}', values: 1+0x5 0+0x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}

  - name: Every symptom raises its alert.
    interval: 1m
    input_series:
      - {series: 'chat_operator_leader{namespace="team",pod="a"}', values: 0+0x30}
      - {series: 'chat_operator_leader{namespace="other",pod="a"}', values: 1+0x30}
      - {series: 'chat_operator_reconciliations_total{namespace="team",result="error"}', values: 0+1x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="Ready"}', values: 0+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="Degraded"}', values: 1+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="UpgradeBlocked"}', values: 1+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="ScalingBlocked"}', values: 1+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="ReplacementBlocked"}', values: 1+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="ShardsBalanced"}', values: 0+0x400}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="BackupHealthy"}', values: 0+0x70}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="SpecValid"}', values: 0+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="TLSReady"}', values: 0+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="QuorumSpread"}', values: 0+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="MediaHealthy"}', values: 0+0x30}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="ForeignBackups"}', values: 1+0x70}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="RestoreReady"}', values: 0+0x70}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="DataLeftBehind"}', values: 1+0x1450}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="chat",type="Copy"}', values: 0+0x70}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="rehearsal",type="Copy"}', values: 1+0x70}
      - {series: 'chat_operator_cluster_condition{namespace="team",cluster_namespace="shop",cluster="rehearsal",type="BackupHealthy"}', values: 0+0x70}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ChatOperatorNoLeader"}', value: 1}
          - {labels: '{alertname="ChatOperatorReconcileErrors"}', value: 1}
          - {labels: '{alertname="ChatClusterNotReady",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterDegraded",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterUpgradeBlocked",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterScalingBlocked",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterReplacementBlocked",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterSpecInvalid",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterTLSNotReady",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterQuorumNotSpread",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterMediaUnhealthy",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterForeignBackups",cluster="chat"}', value: 1}
          - {labels: '{alertname="ChatClusterRestoreNotReady",cluster="chat"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing",alertname="ChatClusterShardsMoving"})
        eval_time: 370m
        exp_samples:
          - {labels: '{alertname="ChatClusterShardsMoving",cluster="chat"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing",alertname="ChatClusterBackupUnhealthy"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="ChatClusterBackupUnhealthy",cluster="chat"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing",alertname="ChatClusterDataLeftBehind"})
        eval_time: 1445m
        exp_samples:
          - {labels: '{alertname="ChatClusterDataLeftBehind",cluster="chat"}', value: 1}
