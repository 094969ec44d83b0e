# Prometheus alert rules for Clockwise. They expect the scrape job to be named clockwise.
# docs/monitoring.md says what each alert means and what to do.
groups:
  - name: clockwise
    rules:
      - alert: ClockwiseNodeDown
        expr: up{job="clockwise"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape the node."

      - alert: ClockwiseClusterUnavailable
        expr: clockwise_cluster_health{state="unavailable"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests through this node fail for lack of a quorum."

      - alert: ClockwiseClusterDegraded
        expr: >-
          clockwise_cluster_health{state="degraded"} == 1 unless on (job, instance) clockwise_ring_changing == 1
          unless on (job, instance) clockwise_datacenter_changing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster serves, but has not been healthy for 15 minutes."

      - alert: ClockwiseHealthUnknown
        expr: clockwise_cluster_health{state="unknown"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "gossipd does not report the health of the cluster."

      - alert: ClockwiseMemberDown
        expr: clockwise_member_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "This node has declared member {{ $labels.member }} down."

      - alert: ClockwiseMemberDegraded
        expr: clockwise_member_degraded == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} has a bad {{ $labels.cause }}."

      - alert: ClockwiseWorkerDown
        expr: clockwise_worker_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Worker {{ $labels.worker }} does not serve."

      - alert: ClockwiseProcessRestarting
        expr: increase(clockwise_process_restarts_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "The supervisor has restarted {{ $labels.role }} several times in 15 minutes."

      - alert: ClockwiseQuorumFailures
        expr: sum without (worker) (rate(clockwise_quorum_failures_total[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests keep missing their quorum."

      - alert: ClockwiseHighLatency
        expr: >-
          histogram_quantile(0.99, sum without (worker) (rate(clockwise_request_duration_seconds_bucket[5m]))) >
          0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of {{ $labels.operation }} latency is above 250 ms."

      - alert: ClockwiseDiskFull
        expr: max without (worker) (clockwise_disk_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The node rejects writes because its disk is full."

      - alert: ClockwiseDiskSpaceLow
        expr: clockwise_disk_available_bytes / clockwise_disk_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15% of the data disk is free."

      - alert: ClockwiseHintsOld
        expr: max without (worker) (clockwise_hint_oldest_age_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hints have waited for more than an hour."

      - alert: ClockwiseHintsDropped
        expr: >-
          sum without (worker) (increase(clockwise_hints_dropped_total[15m]) +
          increase(clockwise_hints_expired_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The node has dropped hints because of their size or age."

      - alert: ClockwiseReplicasOutOfSync
        expr: sum without (worker) (clockwise_replicas_out_of_sync) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Replicas on this node have been out of sync for an hour."

      - alert: ClockwiseRepairStale
        expr: clockwise_repair_age_seconds > 6 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some replicas have not completed anti-entropy for 6 hours."

      - alert: ClockwiseDataCorruption
        expr: >-
          increase(clockwise_scrub_errors_total[1h]) > 0 or sum without (worker)
          (increase(clockwise_checksum_failures_total[1h]) + increase(clockwise_raft_corruptions_total[1h])) > 0
          or sum without (worker) (increase(clockwise_collection_repair_failures_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Stored data has failed its checksum."

      - alert: ClockwiseRaftGroupUnavailable
        expr: clockwise_raft_group_available == 0 unless ignoring (shard) clockwise_shard_available == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Database {{ $labels.database }} has no leader that serves."

      - alert: ClockwiseShardUnavailable
        expr: clockwise_shard_available == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} of database {{ $labels.database }} has no leader that serves."

      - alert: ClockwiseTransactionsInDoubt
        expr: sum without (shard) (clockwise_shard_transactions_in_doubt) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Transactions that are in doubt keep keys of database {{ $labels.database }} locked."

      - alert: ClockwiseSplitStopped
        expr: clockwise_database_split_stopped == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The split of database {{ $labels.database }} has stopped."

      - alert: ClockwiseFrequentElections
        expr: changes(clockwise_raft_term[15m]) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Database {{ $labels.database }} keeps changing its leader{{ with $labels.shard }} in shard {{ . }}{{ end }}.

      - alert: ClockwiseRebalanceStalled
        expr: >-
          clockwise_ring_changing == 1 and changes(clockwise_rebalance_replicas_copied[1h]) == 0
          unless changes(clockwise_rebalance_shards[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A ring change has copied no replica for an hour."

      - alert: ClockwiseDatacenterCutOff
        expr: clockwise_datacenter_cut_off == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "This node reaches no node of data centre {{ $labels.name }}."

      - alert: ClockwiseDatacenterLagging
        expr: >-
          (clockwise_datacenter_lag_seconds > 60 or clockwise_datacenter_lag_unknown == 1)
          unless clockwise_datacenter_cut_off == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes need more than a minute to reach data centre {{ $labels.name }}, or its lag is unknown."

      - alert: ClockwiseDatacenterBacklogOverflowed
        expr: clockwise_datacenter_backlog_overflowed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Anti-entropy has to carry the backlog for data centre {{ $labels.name }}."

      - alert: ClockwiseTombstoneRemovalSuspended
        expr: clockwise_datacenter_tombstone_removal_suspended == 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Data centre {{ $labels.name }} has kept tombstones from being removed for 6 hours."

      - alert: ClockwiseDatacenterChangeStalled
        expr: >-
          clockwise_datacenter_changing == 1 and changes(clockwise_datacenter_change_replicas_done[1h]) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The join or leave of data centre {{ $labels.name }} has synced no replica on this node for an hour."

      - alert: ClockwiseRecoveryPointOverdue
        expr: max without (instance, pod) (clockwise_recovery_point_age_seconds and clockwise_recovery_point_overdue == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last recovery point of {{ $labels.archive }} is {{ $value | humanizeDuration }} old."

      - alert: ClockwiseCertificateExpiring
        expr: clockwise_tls_certificate_expiry_time_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A TLS certificate ({{ $labels.kind }}) expires within three weeks, or has expired."

      - alert: ClockwiseSiblingLimit
        expr: sum without (worker) (increase(clockwise_sibling_limit_rejections_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes were rejected because a key has too many siblings."

      - alert: ClockwiseClientsRejected
        expr: sum without (worker) (increase(clockwise_client_connections_rejected_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The node rejects connections because it has reached its client limit."
