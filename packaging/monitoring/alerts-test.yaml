# Tests of the alerts, for `promtool test rules`. Each must fire for the cluster that has its fault, and not for the other.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure-faulty"}', values: 0x40 }
      - { series: 'up{job="tenure-sound"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureMemberDown",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_voters{job="tenure-faulty"}', values: 3x40 }
      - { series: 'tenure_voters{job="tenure-sound"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureNoMajority",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_has_raft_leader{job="tenure-faulty"}', values: 0x40 }
      - { series: 'tenure_has_raft_leader{job="tenure-sound"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureNoRaftLeader",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_raft_leader_changes_total{job="tenure-faulty"}', values: 0+1x40 }
      - { series: 'tenure_raft_leader_changes_total{job="tenure-sound"}', values: 1x20 2x20 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureFrequentElections",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_peer_last_contact_seconds{job="tenure-faulty"}', values: 2+60x40 }
      - { series: 'tenure_peer_last_contact_seconds{job="tenure-sound"}', values: 0.05x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenurePeerSilent",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_peer_lag_entries{job="tenure-faulty"}', values: 5000x40 }
      - { series: 'tenure_peer_lag_entries{job="tenure-sound"}', values: 3x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenurePeerBehind",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'grpc_server_handled_total{job="tenure-faulty",grpc_service="tenure.v1.LeaseService",grpc_code="Unavailable"}', values: 0+6x40 }
      - { series: 'grpc_server_handled_total{job="tenure-sound",grpc_service="tenure.v1.LeaseService",grpc_code="Unavailable"}', values: 0x40 }
      - { series: 'grpc_server_handled_total{job="tenure-faulty",grpc_service="tenure.v1.LeaseService",grpc_code="NotFound"}', values: 0+100x40 }
      - { series: 'grpc_server_handled_total{job="tenure-sound",grpc_service="tenure.v1.LeaseService",grpc_code="NotFound"}', values: 0+100x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureCallsFailing",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-faulty",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="0.15"}', values: 0+0x40 }
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-sound",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="0.15"}', values: 0+60x40 }
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-faulty",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="0.25"}', values: 0+60x40 }
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-sound",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="0.25"}', values: 0+60x40 }
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-faulty",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="+Inf"}', values: 0+60x40 }
      - { series: 'grpc_server_handling_seconds_bucket{job="tenure-sound",grpc_service="tenure.v1.LeaseService",grpc_type="unary",le="+Inf"}', values: 0+60x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureCallsSlow",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_proposals_failed_total{job="tenure-faulty"}', values: 0+2x40 }
      - { series: 'tenure_proposals_failed_total{job="tenure-sound"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureProposalsFailing",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-faulty",le="0.05"}', values: 0+0x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-sound",le="0.05"}', values: 0+60x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-faulty",le="0.15"}', values: 0+60x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-sound",le="0.15"}', values: 0+60x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-faulty",le="+Inf"}', values: 0+60x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{job="tenure-sound",le="+Inf"}', values: 0+60x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureDiskSlow",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-faulty",le="0.25"}', values: 0+0x40 }
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-sound",le="0.25"}', values: 0+60x40 }
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-faulty",le="0.5"}', values: 0+60x40 }
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-sound",le="0.5"}', values: 0+60x40 }
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-faulty",le="+Inf"}', values: 0+60x40 }
      - { series: 'tenure_commit_duration_seconds_bucket{job="tenure-sound",le="+Inf"}', values: 0+60x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureCommitsSlow",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-faulty",le="0.02"}', values: 0+0x40 }
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-sound",le="0.02"}', values: 0+60x40 }
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-faulty",le="0.05"}', values: 0+60x40 }
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-sound",le="0.05"}', values: 0+60x40 }
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-faulty",le="+Inf"}', values: 0+60x40 }
      - { series: 'tenure_lease_expiry_lateness_seconds_bucket{job="tenure-sound",le="+Inf"}', values: 0+60x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureExpiriesLate",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_lease_clock_seconds{job="tenure-faulty"}', values: 0+55x40 }
      - { series: 'tenure_lease_clock_seconds{job="tenure-sound"}', values: 0+60x40 }
      - { series: 'tenure_leases_held{job="tenure-faulty"}', values: 3x40 }
      - { series: 'tenure_leases_held{job="tenure-sound"}', values: 3x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureLeaseClockSlow",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_leases{job="tenure-faulty"}', values: 90x40 }
      - { series: 'tenure_leases{job="tenure-sound"}', values: 50x40 }
      - { series: 'tenure_leases_per_namespace_limit{job="tenure-faulty"}', values: 100x40 }
      - { series: 'tenure_leases_per_namespace_limit{job="tenure-sound"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureManyLeases",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_connections{job="tenure-faulty"}', values: 95x40 }
      - { series: 'tenure_connections{job="tenure-sound"}', values: 50x40 }
      - { series: 'tenure_connections_limit{job="tenure-faulty"}', values: 100x40 }
      - { series: 'tenure_connections_limit{job="tenure-sound"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureConnectionsNearLimit",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_backup_last_success_timestamp_seconds{job="tenure-faulty"}', values: 0x40 }
      - { series: 'tenure_backup_last_success_timestamp_seconds{job="tenure-sound"}', values: 0+60x40 }
      - { series: 'tenure_backup_interval_seconds{job="tenure-faulty"}', values: 300x40 }
      - { series: 'tenure_backup_interval_seconds{job="tenure-sound"}', values: 300x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureBackupOld",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-faulty"}', values: 1000000x40 }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-sound"}', values: 2000000x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureCertificateExpiresSoon",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_revocation_list_expiry_seconds{job="tenure-faulty"}', values: 60x40 }
      - { series: 'tenure_revocation_list_expiry_seconds{job="tenure-sound"}', values: 2000000x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureRevocationListOutdated",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_key_sets_failing{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_key_sets_failing{job="tenure-sound"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureIssuerKeysNotFetched",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_policy_info{job="tenure-faulty",digest="a"}', values: 1x40 }
      - { series: 'tenure_policy_info{job="tenure-sound",digest="a"}', values: 1x40 }
      - { series: 'tenure_policy_info{job="tenure-faulty",digest="b"}', values: 1x40 }
      - { series: 'tenure_policy_info{job="tenure-sound",digest="b"}', values: 1 stale }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenurePoliciesDiffer",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_audit_lost_total{job="tenure-faulty"}', values: 0+1x40 }
      - { series: 'tenure_audit_lost_total{job="tenure-sound"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureAuditIncomplete",job="tenure-faulty"}', value: 1 }]
