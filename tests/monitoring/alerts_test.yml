# Unit tests of the alert rules, for promtool test rules.
rule_files:
  - ../../packaging/monitoring/alerts.yml
evaluation_interval: 1m
tests:
  - name: brief faults and old counts raise no alert
    interval: 1m
    input_series:
      - series: 'up{job="clockwise", instance="db1"}'
        values: 1x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="unavailable"}'
        values: 0x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="degraded"}'
        values: 0x170 1x10
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="unknown"}'
        values: 0x180
      - series: 'clockwise_member_up{job="clockwise", instance="db1", member="db2"}'
        values: 1x177 0x3
      - series: 'clockwise_member_degraded{job="clockwise", instance="db1", member="db2", cause="disk"}'
        values: 0x179 1
      - series: 'clockwise_worker_up{job="clockwise", instance="db1", worker="0"}'
        values: 1x179 0
      - series: 'clockwise_process_restarts_total{job="clockwise", instance="db1", role="worker"}'
        values: 0x175 1x5
      - series: 'clockwise_quorum_failures_total{job="clockwise", instance="db1", worker="0"}'
        values: 0+1x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="0.131072"}'
        values: 0+1000x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="0.524288"}'
        values: 0+1000x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="+Inf"}'
        values: 0+1000x180
      - series: 'clockwise_disk_full{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_disk_available_bytes{job="clockwise", instance="db1"}'
        values: 20x180
      - series: 'clockwise_disk_size_bytes{job="clockwise", instance="db1"}'
        values: 100x180
      - series: 'clockwise_hint_oldest_age_seconds{job="clockwise", instance="db1", worker="0"}'
        values: 600x180
      - series: 'clockwise_hints_dropped_total{job="clockwise", instance="db1", worker="0"}'
        values: 5x180
      - series: 'clockwise_hints_expired_total{job="clockwise", instance="db1", worker="0"}'
        values: 5x180
      - series: 'clockwise_replicas_out_of_sync{job="clockwise", instance="db1", worker="0"}'
        values: 0x150 3x30
      - series: 'clockwise_repair_age_seconds{job="clockwise", instance="db1"}'
        values: 90x180
      - series: 'clockwise_scrub_errors_total{job="clockwise", instance="db1"}'
        values: 0x180
      - series: 'clockwise_checksum_failures_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_raft_corruptions_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_raft_group_available{job="clockwise", instance="db1", database="1"}'
        values: 1x179 0
      - series: 'clockwise_raft_term{job="clockwise", instance="db1", database="1"}'
        values: 1x170 2x10
      - series: 'clockwise_sibling_limit_rejections_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_client_connections_rejected_total{job="clockwise", instance="db1", worker="0"}'
        values: 7x180
      - series: 'clockwise_tls_certificate_expiry_time_seconds{job="clockwise", instance="db1", kind="ca"}'
        values: 2000000x180
      - series: 'clockwise_recovery_point_age_seconds{job="clockwise", instance="db1", archive="/a"}'
        values: 0+60x180
      - series: 'clockwise_recovery_point_overdue{job="clockwise", instance="db1", archive="/a"}'
        values: 0x177 1x3
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples: []

  - name: each lasting fault raises its alert
    interval: 1m
    input_series:
      - series: 'up{job="clockwise", instance="db1"}'
        values: 0x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="unavailable"}'
        values: 1x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="degraded"}'
        values: 1x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="unknown"}'
        values: 1x180
      - series: 'clockwise_member_up{job="clockwise", instance="db1", member="db2"}'
        values: 0x180
      - series: 'clockwise_member_degraded{job="clockwise", instance="db1", member="db2", cause="disk"}'
        values: 1x180
      - series: 'clockwise_worker_up{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_process_restarts_total{job="clockwise", instance="db1", role="worker"}'
        values: 0+1x180
      - series: 'clockwise_quorum_failures_total{job="clockwise", instance="db1", worker="0"}'
        values: 0+60x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="0.131072"}'
        values: 0+900x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="0.524288"}'
        values: 0+1000x180
      - series: 'clockwise_request_duration_seconds_bucket{job="clockwise", instance="db1", worker="0", le="+Inf"}'
        values: 0+1000x180
      - series: 'clockwise_disk_full{job="clockwise", instance="db1", worker="0"}'
        values: 1x180
      - series: 'clockwise_disk_available_bytes{job="clockwise", instance="db1"}'
        values: 10x180
      - series: 'clockwise_disk_size_bytes{job="clockwise", instance="db1"}'
        values: 100x180
      - series: 'clockwise_hint_oldest_age_seconds{job="clockwise", instance="db1", worker="0"}'
        values: 0+60x180
      - series: 'clockwise_hints_dropped_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_hints_expired_total{job="clockwise", instance="db1", worker="0"}'
        values: 0+1x180
      - series: 'clockwise_replicas_out_of_sync{job="clockwise", instance="db1", worker="0"}'
        values: 3x180
      - series: 'clockwise_repair_age_seconds{job="clockwise", instance="db1"}'
        values: 20000+60x180
      - series: 'clockwise_scrub_errors_total{job="clockwise", instance="db1"}'
        values: 0x180
      - series: 'clockwise_checksum_failures_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x170 1x10
      - series: 'clockwise_raft_corruptions_total{job="clockwise", instance="db1", worker="0"}'
        values: 0x180
      - series: 'clockwise_raft_group_available{job="clockwise", instance="db1", database="1"}'
        values: 0x180
      - series: 'clockwise_raft_term{job="clockwise", instance="db1", database="1"}'
        values: 1+1x180
      - series: 'clockwise_sibling_limit_rejections_total{job="clockwise", instance="db1", worker="0"}'
        values: 0+1x180
      - series: 'clockwise_client_connections_rejected_total{job="clockwise", instance="db1", worker="0"}'
        values: 0+1x180
      - series: 'clockwise_tls_certificate_expiry_time_seconds{job="clockwise", instance="db1", kind="ca"}'
        values: 1800000x180
      - series: 'clockwise_recovery_point_age_seconds{job="clockwise", instance="db1", archive="/a"}'
        values: 0+60x180
      - series: 'clockwise_recovery_point_overdue{job="clockwise", instance="db1", archive="/a"}'
        values: 0x10 1x170
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="ClockwiseNodeDown"}', value: 1}
          - {labels: '{alertname="ClockwiseClusterUnavailable"}', value: 1}
          - {labels: '{alertname="ClockwiseClusterDegraded"}', value: 1}
          - {labels: '{alertname="ClockwiseHealthUnknown"}', value: 1}
          - {labels: '{alertname="ClockwiseMemberDown"}', value: 1}
          - {labels: '{alertname="ClockwiseMemberDegraded"}', value: 1}
          - {labels: '{alertname="ClockwiseWorkerDown"}', value: 1}
          - {labels: '{alertname="ClockwiseProcessRestarting"}', value: 1}
          - {labels: '{alertname="ClockwiseQuorumFailures"}', value: 1}
          - {labels: '{alertname="ClockwiseHighLatency"}', value: 1}
          - {labels: '{alertname="ClockwiseDiskFull"}', value: 1}
          - {labels: '{alertname="ClockwiseDiskSpaceLow"}', value: 1}
          - {labels: '{alertname="ClockwiseHintsOld"}', value: 1}
          - {labels: '{alertname="ClockwiseHintsDropped"}', value: 1}
          - {labels: '{alertname="ClockwiseReplicasOutOfSync"}', value: 1}
          - {labels: '{alertname="ClockwiseRepairStale"}', value: 1}
          - {labels: '{alertname="ClockwiseDataCorruption"}', value: 1}
          - {labels: '{alertname="ClockwiseRaftGroupUnavailable"}', value: 1}
          - {labels: '{alertname="ClockwiseFrequentElections"}', value: 1}
          - {labels: '{alertname="ClockwiseSiblingLimit"}', value: 1}
          - {labels: '{alertname="ClockwiseClientsRejected"}', value: 1}
          - {labels: '{alertname="ClockwiseCertificateExpiring"}', value: 1}
          - {labels: '{alertname="ClockwiseRecoveryPointOverdue"}', value: 1}

  - name: a ring change that advances raises no alert
    interval: 1m
    input_series:
      - series: 'clockwise_ring_changing{job="clockwise", instance="db1"}'
        values: 1x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="degraded"}'
        values: 1x180
      - series: 'clockwise_rebalance_replicas_copied{job="clockwise", instance="db1"}'
        values: 0+1x180
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples: []

  - name: a ring change that stands still raises one alert
    interval: 1m
    input_series:
      - series: 'clockwise_ring_changing{job="clockwise", instance="db1"}'
        values: 1x180
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="degraded"}'
        values: 1x180
      - series: 'clockwise_rebalance_replicas_copied{job="clockwise", instance="db1"}'
        values: 4x180
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="ClockwiseRebalanceStalled"}', value: 1}

  - name: a ring change that moves only shards raises no alert
    interval: 1m
    input_series:
      - series: 'clockwise_ring_changing{job="clockwise", instance="db1"}'
        values: 1x180
      - series: 'clockwise_rebalance_replicas_copied{job="clockwise", instance="db1"}'
        values: 0x180
      - series: 'clockwise_rebalance_shards{job="clockwise", instance="db1"}'
        values: 200-1x180
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples: []

  - name: a shard without a majority is named in place of its database
    interval: 1m
    input_series:
      - series: 'clockwise_raft_group_available{job="clockwise", instance="db1", database="1"}'
        values: 0x30
      - series: 'clockwise_shard_available{job="clockwise", instance="db1", database="1", shard="0"}'
        values: 1x30
      - series: 'clockwise_shard_available{job="clockwise", instance="db1", database="1", shard="1"}'
        values: 0x30
      - series: 'clockwise_shard_transactions_in_doubt{job="clockwise", instance="db1", database="1", shard="0"}'
        values: 2x30
      - series: 'clockwise_database_split_stopped{job="clockwise", instance="db1", database="1"}'
        values: 0x30
      - series: 'clockwise_database_split_stopped{job="clockwise", instance="db1", database="2"}'
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, database, shard) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClockwiseShardUnavailable", database="1", shard="1"}', value: 1}
          - {labels: '{alertname="ClockwiseTransactionsInDoubt", database="1"}', value: 1}
          - {labels: '{alertname="ClockwiseSplitStopped", database="2"}', value: 1}

  - name: a long cut is named in place of its lag
    interval: 1m
    input_series:
      - series: 'clockwise_datacenter_cut_off{job="clockwise", instance="db1", name="dc2"}'
        values: 1x420
      - series: 'clockwise_datacenter_lag_seconds{job="clockwise", instance="db1", name="dc2"}'
        values: 0+60x420
      - series: 'clockwise_datacenter_backlog_overflowed{job="clockwise", instance="db1", name="dc2"}'
        values: 0x180 1x240
      - series: 'clockwise_datacenter_tombstone_removal_suspended{job="clockwise", instance="db1", name="dc2"}'
        values: 1x420
      - series: 'clockwise_datacenter_cut_off{job="clockwise", instance="db1", name="dc3"}'
        values: 0x420
      - series: 'clockwise_datacenter_lag_seconds{job="clockwise", instance="db1", name="dc3"}'
        values: 90x420
      - series: 'clockwise_datacenter_lag_unknown{job="clockwise", instance="db1", name="dc4"}'
        values: 1x420
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="ClockwiseDatacenterCutOff", name="dc2"}', value: 1}
          - {labels: '{alertname="ClockwiseDatacenterBacklogOverflowed", name="dc2"}', value: 1}
          - {labels: '{alertname="ClockwiseTombstoneRemovalSuspended", name="dc2"}', value: 1}
          - {labels: '{alertname="ClockwiseDatacenterLagging", name="dc3"}', value: 1}
          - {labels: '{alertname="ClockwiseDatacenterLagging", name="dc4"}', value: 1}

  - name: a brief cut and a join that makes progress raise no alert
    interval: 1m
    input_series:
      - series: 'clockwise_datacenter_cut_off{job="clockwise", instance="db1", name="dc2"}'
        values: 0x179 1
      - series: 'clockwise_datacenter_lag_seconds{job="clockwise", instance="db1", name="dc2"}'
        values: 0x175 90x5
      - series: 'clockwise_datacenter_tombstone_removal_suspended{job="clockwise", instance="db1", name="dc2"}'
        values: 0x60 1x120
      - series: 'clockwise_cluster_health{job="clockwise", instance="db1", state="degraded"}'
        values: 1x180
      - series: 'clockwise_datacenter_changing{job="clockwise", instance="db1", name="dc1"}'
        values: 1x180
      - series: 'clockwise_datacenter_change_replicas_done{job="clockwise", instance="db1", name="dc1"}'
        values: 0+1x180
      - series: 'clockwise_datacenter_changing{job="clockwise", instance="db1", name="dc3"}'
        values: 1x180
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples: []

  - name: a join that stands still raises one alert
    interval: 1m
    input_series:
      - series: 'clockwise_datacenter_changing{job="clockwise", instance="db1", name="dc1"}'
        values: 1x180
      - series: 'clockwise_datacenter_change_replicas_done{job="clockwise", instance="db1", name="dc1"}'
        values: 4x180
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="ClockwiseDatacenterChangeStalled", name="dc1"}', value: 1}
