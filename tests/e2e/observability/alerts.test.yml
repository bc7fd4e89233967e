# For `promtool test rules`. Each alert must fire for the instance `bad`, and not for `good`.
rule_files:
  - ../../../configs/monitoring/alerts.yml
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="causeway",instance="bad"}', values: 0x60 }
      - { series: 'up{job="causeway",instance="good"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayNodeDown",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_process_start_time_seconds{job="causeway",instance="bad"}', values: 0+60x60 }
      - { series: 'causeway_process_start_time_seconds{job="causeway",instance="good"}', values: 5x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayNodeRestarting",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_disk_free_bytes{job="causeway",instance="bad"}', values: 5x60 }
      - { series: 'causeway_disk_free_bytes{job="causeway",instance="good"}', values: 50x60 }
      - { series: 'causeway_disk_free_min_bytes{job="causeway",instance="bad"}', values: 10x60 }
      - { series: 'causeway_disk_free_min_bytes{job="causeway",instance="good"}', values: 10x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayDiskFull",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_disk_free_bytes{job="causeway",instance="bad"}', values: 1000-10x60 }
      - { series: 'causeway_disk_free_bytes{job="causeway",instance="good"}', values: 1000-1x60 }
      - { series: 'causeway_disk_free_min_bytes{job="causeway",instance="bad"}', values: 10x60 }
      - { series: 'causeway_disk_free_min_bytes{job="causeway",instance="good"}', values: 10x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayDiskFilling",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_artifacts_bytes{job="causeway",instance="bad"}', values: 95x60 }
      - { series: 'causeway_artifacts_bytes{job="causeway",instance="good"}', values: 80x60 }
      - { series: 'causeway_artifacts_limit_bytes{job="causeway",instance="bad"}', values: 100x60 }
      - { series: 'causeway_artifacts_limit_bytes{job="causeway",instance="good"}', values: 100x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayArtifactStoreFilling",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_process_open_fds{job="causeway",instance="bad"}', values: 90x60 }
      - { series: 'causeway_process_open_fds{job="causeway",instance="good"}', values: 50x60 }
      - { series: 'causeway_process_max_fds{job="causeway",instance="bad"}', values: 100x60 }
      - { series: 'causeway_process_max_fds{job="causeway",instance="good"}', values: 100x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayFileDescriptorsLow",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_http_certificate_expiry_timestamp_seconds{job="causeway",instance="bad"}', values: 86400x60 }
      - { series: 'causeway_http_certificate_expiry_timestamp_seconds{job="causeway",instance="good"}', values: 8640000x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayCertificateExpiring",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_peers{job="causeway",instance="bad",state="away"}', values: 1x60 }
      - { series: 'causeway_peers{job="causeway",instance="good",state="away"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayPeerUnreachable",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_registry_raft_term{job="causeway",instance="bad"}', values: 1+1x60 }
      - { series: 'causeway_registry_raft_term{job="causeway",instance="good"}', values: 1x50 2x9 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayRegistryUnstable",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_registry_raft_commit_index{job="causeway",instance="bad"}', values: 5000x60 }
      - { series: 'causeway_registry_raft_commit_index{job="causeway",instance="good"}', values: 5000x60 }
      - { series: 'causeway_registry_raft_applied_index{job="causeway",instance="bad"}', values: 10x60 }
      - { series: 'causeway_registry_raft_applied_index{job="causeway",instance="good"}', values: 4990x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayRegistryLagging",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_http_requests_total{job="causeway",instance="bad",code="429"}', values: 0+20x60 }
      - { series: 'causeway_http_requests_total{job="causeway",instance="good",code="429"}', values: 0+1x60 }
      - { series: 'causeway_http_requests_total{job="causeway",instance="bad",code="200"}', values: 0+100x60 }
      - { series: 'causeway_http_requests_total{job="causeway",instance="good",code="200"}', values: 0+100x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayOverloaded",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_http_requests_total{job="causeway",instance="bad",code="500"}', values: 0+1x60 }
      - { series: 'causeway_http_requests_total{job="causeway",instance="good",code="500"}', values: 3x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayInternalErrors",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_task_pending_age_seconds{job="causeway",instance="bad"}', values: 3000+60x60 }
      - { series: 'causeway_task_pending_age_seconds{job="causeway",instance="good"}', values: 100x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayTaskWaiting",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_failovers_total{job="causeway",instance="bad",cause="adapter_down"}', values: 0+1x60 }
      - { series: 'causeway_failovers_total{job="causeway",instance="good",cause="adapter_down"}', values: 0x55 1x4 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayRunsFailingOver",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  # The first failovers of a node, and a node whose count is old but was not scraped before.
  - interval: 1m
    input_series:
      - { series: 'up{job="causeway",instance="bad"}', values: 1x60 }
      - { series: 'up{job="causeway",instance="good"}', values: _x55 1x5 }
      - { series: 'causeway_failovers_total{job="causeway",instance="bad",cause="adapter_down"}', values: _x55 20x5 }
      - { series: 'causeway_failovers_total{job="causeway",instance="good",cause="adapter_down"}', values: _x55 20x5 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayRunsFailingOver",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_adapter_up{job="causeway",instance="bad",adapter="slurm"}', values: 0x60 }
      - { series: 'causeway_adapter_up{job="causeway",instance="good",adapter="slurm"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayAdapterDown",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_background_task_up{job="causeway",instance="bad",task="billing"}', values: 0x60 }
      - { series: 'causeway_background_task_up{job="causeway",instance="good",task="billing"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayBackgroundTaskFailed",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_audit_left_out_total{job="causeway",instance="bad"}', values: 0x55 1x4 }
      - { series: 'causeway_audit_left_out_total{job="causeway",instance="good"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayAuditRecordsLost",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_alerts_open{job="causeway",instance="bad"}', values: 1x60 }
      - { series: 'causeway_alerts_open{job="causeway",instance="good"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayAlertsOpen",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_disputes_open{job="causeway",instance="bad"}', values: 1x60 }
      - { series: 'causeway_disputes_open{job="causeway",instance="good"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayDisputesOpen",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_trace_spans_total{job="causeway",instance="bad",outcome="dropped"}', values: 0+1x60 }
      - { series: 'causeway_trace_spans_total{job="causeway",instance="good",outcome="dropped"}', values: 0x60 }
      - { series: 'causeway_trace_spans_total{job="causeway",instance="bad",outcome="exported"}', values: 0x60 }
      - { series: 'causeway_trace_spans_total{job="causeway",instance="good",outcome="exported"}', values: 0+9x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewaySpansLost",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_faults{job="causeway",instance="bad",kind="volume_lost"}', values: 1x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="volume_lost"}', values: 0x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="one_copy"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayUsersAffected",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_faults{job="causeway",instance="bad",kind="backup_old"}', values: 1x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="backup_old"}', values: 0x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="one_copy"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayBackupMissing",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_faults{job="causeway",instance="bad",kind="backup_unencrypted"}', values: 1x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="backup_unencrypted"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayBackupUnencrypted",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'causeway_faults{job="causeway",instance="bad",kind="clock_not_credible"}', values: 1x60 }
      - { series: 'causeway_faults{job="causeway",instance="good",kind="clock_not_credible"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CausewayClockNotCredible",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
