# Prometheus alert rules for Causeway nodes that are scraped as the job `causeway`. See docs/operate/monitoring.md.
groups:
  - name: causeway
    rules:
      - alert: CausewayNodeDown
        expr: up{job="causeway"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape the node. Run `causeway doctor` on its machine."
      - alert: CausewayNodeRestarting
        expr: changes(causeway_process_start_time_seconds[30m]) > 2
        labels:
          severity: critical
        annotations:
          summary: "The node has restarted more than twice in 30 minutes. Its log names the cause."
      - alert: CausewayDiskFull
        expr: causeway_disk_free_bytes < causeway_disk_free_min_bytes
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The node takes no new work until space is freed on the data folder's disk."
      - alert: CausewayDiskFilling
        expr: predict_linear(causeway_disk_free_bytes[1h], 4 * 3600) < causeway_disk_free_min_bytes
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "At this rate, the data folder's disk is full within four hours."
      - alert: CausewayArtifactStoreFilling
        expr: causeway_artifacts_bytes > 0.9 * causeway_artifacts_limit_bytes
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Artifacts use over 90 % of `artifacts.total_bytes_max`, at which the region takes no new tasks."
      - alert: CausewayFileDescriptorsLow
        expr: causeway_process_open_fds > 0.8 * causeway_process_max_fds
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The node uses over 80 % of its file descriptors. Raise LimitNOFILE."
      - alert: CausewayCertificateExpiring
        expr: causeway_http_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of the API expires within a week."
      - alert: CausewayPeerUnreachable
        expr: causeway_peers{state="away"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member is unreachable. `causeway member list` shows which."
      - alert: CausewayRegistryUnstable
        expr: delta(causeway_registry_raft_term[15m]) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The registry keeps electing leaders. See `causeway registry status`."
      - alert: CausewayRegistryLagging
        expr: causeway_registry_raft_commit_index - causeway_registry_raft_applied_index > 1000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "This replica is behind the committed log, so its reads are stale."
      - alert: CausewayOverloaded
        expr: >-
          sum without (route, code) (rate(causeway_http_requests_total{code=~"429|503"}[5m]))
          > 0.05 * sum without (route, code) (rate(causeway_http_requests_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The node refuses over 5 % of requests with 429 or 503."
      - alert: CausewayInternalErrors
        expr: sum without (route, code) (rate(causeway_http_requests_total{code="500"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Requests keep failing with internal errors. `causeway debug bundle` collects what a bug report needs."
      - alert: CausewayTaskWaiting
        expr: causeway_task_pending_age_seconds > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A task has not been placed for an hour. `causeway task explain` shows why."
      - alert: CausewayRunsFailingOver
        # A cause's series appears with its first failover, which increase() would not count.
        expr: |
          sum without (cause) (
            (causeway_failovers_total unless causeway_failovers_total offset 15m) and ignoring (cause) up offset 15m == 1
            or increase(causeway_failovers_total[15m])
          ) > 5
        labels:
          severity: warning
        annotations:
          summary: "More than five runs were lost and placed again in 15 minutes."
      - alert: CausewayAdapterDown
        expr: causeway_adapter_up == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Adapter {{ $labels.adapter }} is not ready. `causeway adapter show` names the cause."
      - alert: CausewayBackgroundTaskFailed
        expr: causeway_background_task_up == 0
        labels:
          severity: critical
        annotations:
          summary: "The background task {{ $labels.task }} has failed. The node's log has the cause."
      - alert: CausewayAuditRecordsLost
        expr: increase(causeway_audit_left_out_total[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "Calls are missing from the audit log, because the disk is too slow or full."
      - alert: CausewayUsersAffected
        expr: causeway_faults{kind=~"volume_lost|machine_lost|dataset_lost|results_lost|checkpoint_lost|inputs_lost|service_down|booking_unserved|task_not_saving"} > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Users are losing work, data or money ({{ $labels.kind }}). `causeway alert list` names the objects."
      - alert: CausewayClockNotCredible
        expr: causeway_faults{kind="clock_not_credible"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The node doubts its clock, so nothing expires and no month closes. See `causeway clock status`."
      - alert: CausewayBackupMissing
        expr: causeway_faults{kind=~"backup_old|backup_failed"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The region has no current backup ({{ $labels.kind }}). See `causeway doctor`."
      - alert: CausewayBackupUnencrypted
        expr: causeway_faults{kind="backup_unencrypted"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Scheduled backups are readable, with the region's keys. See `causeway doctor`."
      - alert: CausewayAlertsOpen
        expr: causeway_alerts_open > 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "The node has alerts that nobody has acknowledged. See `causeway alert list`."
      - alert: CausewayDisputesOpen
        expr: causeway_disputes_open > 0
        for: 30m
        labels:
          severity: info
        annotations:
          summary: "A receipt is in dispute. See `causeway receipt list`."
      - alert: CausewaySpansLost
        expr: sum without (outcome) (rate(causeway_trace_spans_total{outcome!="exported"}[10m])) > 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "Traces are incomplete. Check the collector, or lower `traces.sample_permille`."
