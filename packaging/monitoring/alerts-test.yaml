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
        exp_samples:
          - { labels: '{alertname="TenureMemberDown",job="tenure-faulty"}', value: 1 }
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_voters{job="tenure-faulty"}', values: 3x40 }
      - { series: 'tenure_voters{job="tenure-sound"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureNoMajority",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 0x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x29 0 1x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureReplicaNotReady",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_leases_unelected{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_leases_unelected{job="tenure-sound"}', values: 0x29 1 0x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureNobodyElected",job="tenure-faulty"}', value: 1 }]
  # A rolling restart changes the leader several times, but on purpose.
  - interval: 1m
    input_series:
      - { series: 'tenure_election_recent_changes{job="tenure-faulty",name="a",planned="false"}', values: 3x5 }
      - { series: 'tenure_election_recent_changes{job="tenure-faulty",name="b",planned="true"}', values: 10x5 }
      - { series: 'tenure_election_recent_changes{job="tenure-sound",name="a",planned="false"}', values: 2x5 }
      - { series: 'tenure_election_recent_changes{job="tenure-sound",name="a",planned="true"}', values: 9x5 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="TenureElectionFlapping",job="tenure-faulty"}', value: 2 }]
  # Six nodes are many among 40, but not among 4,000. Nodes that shut down do not count.
  - interval: 1m
    input_series:
      - { series: 'tenure_lease_ends_total{job="tenure-faulty",kind="node",cause="expired"}', values: 0x5 3x2 }
      - { series: 'tenure_lease_ends_total{job="tenure-faulty",kind="node",cause="died"}', values: 0x5 3x2 }
      - { series: 'tenure_nodes{job="tenure-faulty"}', values: 40x8 }
      - { series: 'tenure_lease_ends_total{job="tenure-sound",kind="node",cause="expired"}', values: 0x5 6x2 }
      - { series: 'tenure_lease_ends_total{job="tenure-sound",kind="node",cause="shutdown"}', values: 0x5 900x2 }
      - { series: 'tenure_nodes{job="tenure-sound"}', values: 4000x8 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ labels: '{alertname="TenureManyNodesGone",job="tenure-faulty"}', value: 1 }]
  # A learner that is ready makes no majority.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty",instance="1"}', values: 0x40 }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="1"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-faulty",instance="2"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="2"}', values: 0x40 }
      - { series: 'tenure_voters{job="tenure-faulty",instance="1"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound",instance="1"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-sound",instance="1"}', values: 1x40 }
      - { series: 'tenure_voters{job="tenure-sound",instance="1"}', values: 1x40 }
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
      - { series: 'tenure_peer_last_contact_seconds{job="tenure-faulty"}', values: 0.05x40 }
      - { series: 'tenure_peer_last_contact_seconds{job="tenure-sound"}', values: 0.05x40 }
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
      - { series: 'tenure_connections{job="tenure-faulty",instance="a",port="kube"}', values: 60x40 }
      - { series: 'tenure_connections_limit{job="tenure-faulty",instance="a",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-faulty",instance="b",port="kube"}', values: 41x40 }
      - { series: 'tenure_connections_limit{job="tenure-faulty",instance="b",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-sound",instance="a",port="kube"}', values: 60x40 }
      - { series: 'tenure_connections_limit{job="tenure-sound",instance="a",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-sound",instance="b",port="kube"}', values: 40x40 }
      - { series: 'tenure_connections_limit{job="tenure-sound",instance="b",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-standbys",instance="a",port="kube"}', values: 95x40 }
      - { series: 'tenure_connections_standby{job="tenure-standbys",instance="a",port="kube"}', values: 45x40 }
      - { series: 'tenure_connections_limit{job="tenure-standbys",instance="a",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-standbys",instance="b",port="kube"}', values: 95x40 }
      - { series: 'tenure_connections_standby{job="tenure-standbys",instance="b",port="kube"}', values: 45x40 }
      - { series: 'tenure_connections_limit{job="tenure-standbys",instance="b",port="kube"}', values: 100x40 }
      - { series: 'tenure_connections{job="tenure-alone",instance="a",port="kube"}', values: 60x40 }
      - { series: 'tenure_connections_limit{job="tenure-alone",instance="a",port="kube"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureNoRoomForFailover",job="tenure-faulty"}', value: 1 }]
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
      - { series: 'tenure_file_rejected_info{job="tenure-faulty",file="ca.crl",reason="unreadable"}', values: 1x40 }
      - { series: 'tenure_file_rejected_info{job="tenure-sound",file="ca.crl",reason="invalid"}', values: 1 stale }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureFileRejected",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_audit_lost_total{job="tenure-faulty"}', values: 0+1x40 }
      - { series: 'tenure_audit_lost_total{job="tenure-sound"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureAuditIncomplete",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_audit_failing{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_audit_failing{job="tenure-sound"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureAuditIncomplete",job="tenure-faulty"}', value: 1 }]
  # All replicas stop answering after 10 minutes, and come back after 20.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure-faulty",instance="1"}', values: 1x9 0x9 1x20 }
      - { series: 'tenure_ready{job="tenure-faulty",instance="1"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="1"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_voters{job="tenure-faulty",instance="1"}', values: 3x9 stale _x9 3x20 }
      - { series: 'up{job="tenure-faulty",instance="2"}', values: 1x9 0x9 1x20 }
      - { series: 'tenure_ready{job="tenure-faulty",instance="2"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="2"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_voters{job="tenure-faulty",instance="2"}', values: 3x9 stale _x9 3x20 }
      - { series: 'up{job="tenure-faulty",instance="3"}', values: 1x9 0x9 1x20 }
      - { series: 'tenure_ready{job="tenure-faulty",instance="3"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="3"}', values: 1x9 stale _x9 1x20 }
      - { series: 'tenure_voters{job="tenure-faulty",instance="3"}', values: 3x9 stale _x9 3x20 }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureMemberDown",job="tenure-faulty",severity="warning"}', value: 3 }
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  # All targets of one cluster vanish. The other cluster loses one, which leaves it a majority.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_ready{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_voters{job="tenure-faulty",instance="1"}', values: 3x9 stale }
      - { series: 'up{job="tenure-faulty",instance="2"}', values: 1x9 stale }
      - { series: 'tenure_ready{job="tenure-faulty",instance="2"}', values: 1x9 stale }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="2"}', values: 1x9 stale }
      - { series: 'tenure_voters{job="tenure-faulty",instance="2"}', values: 3x9 stale }
      - { series: 'up{job="tenure-faulty",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_ready{job="tenure-faulty",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_voters{job="tenure-faulty",instance="3"}', values: 3x9 stale }
      - { series: 'up{job="tenure-short",instance="1"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-short",instance="1"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-short",instance="1"}', values: 1x40 }
      - { series: 'tenure_voters{job="tenure-short",instance="1"}', values: 3x40 }
      - { series: 'up{job="tenure-short",instance="2"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-short",instance="2"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="tenure-short",instance="2"}', values: 1x40 }
      - { series: 'tenure_voters{job="tenure-short",instance="2"}', values: 3x40 }
      - { series: 'up{job="tenure-short",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_ready{job="tenure-short",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_is_voter{job="tenure-short",instance="3"}', values: 1x9 stale }
      - { series: 'tenure_voters{job="tenure-short",instance="3"}', values: 3x9 stale }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureMemberDown",job="tenure-short",severity="warning"}', value: 1 }
  # The only cluster vanishes.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_ready{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_is_voter{job="tenure-faulty",instance="1"}', values: 1x9 stale }
      - { series: 'tenure_voters{job="tenure-faulty",instance="1"}', values: 1x9 stale }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="TenureNoMajority",job="tenure-faulty",severity="critical"}', value: 1 }
  # The targets of a cluster that is not remembered vanish, and another critical alert takes over.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure-faulty",instance="1"}', values: 0x9 stale }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="TenureNoTargets",severity="critical"}', value: 1 }
  # Prometheus has never had a target of Tenure.
  - interval: 1m
    input_series:
      - { series: 'up{job="other"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TenureNoTargets",severity="critical"}', value: 1 }
  # A cluster shrinks from five voters to one, whose job has another name.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="pods",instance="1"}', values: 1x40 }
      - { series: 'tenure_is_voter{job="pods",instance="1"}', values: 1x40 }
      - { series: 'tenure_voters{job="pods",instance="1"}', values: 5 4 3 2 1x36 }
      - { series: 'tenure_voters{job="pods",instance="5"}', values: 5 stale }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  # A member has never answered the present raft leader.
  - interval: 1m
    input_series:
      - { series: 'tenure_peer_lag_entries{job="tenure-faulty",node="2"}', values: 7x40 }
      - { series: 'tenure_peer_lag_entries{job="tenure-sound",node="2"}', values: 0x40 }
      - { series: 'tenure_peer_last_contact_seconds{job="tenure-sound",node="2"}', values: 0.05x40 }
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TenurePeerSilent",job="tenure-faulty",severity="warning"}', value: 1 }
  # Certificates for a day have 7 and 5 hours left, those for 90 days 15 and 13 days, and that for ten years 300 days.
  - interval: 1m
    input_series:
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-sound",instance="day",port="peer"}', values: 27000x40 }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-sound",instance="day",port="peer"}', values: '-59400x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-faulty",instance="day",port="peer"}', values: 19800x40 }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-faulty",instance="day",port="peer"}', values: '-66600x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-sound",instance="quarter",port="peer"}', values: 1297800x40 }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-sound",instance="quarter",port="peer"}', values: '-6478200x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-faulty",instance="quarter",port="peer"}', values: 1125000x40 }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-faulty",instance="quarter",port="peer"}', values: '-6651000x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-sound",instance="decade",port="peer"}', values: 25921800x40 }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-sound",instance="decade",port="peer"}', values: '-289438200x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-faulty",instance="ended",port="peer"}', values: '-1800x40' }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure-faulty",instance="ended",port="peer"}', values: '-88200x40' }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-sound",instance="no-start",port="peer"}', values: 1297800x40 }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure-faulty",instance="no-start",port="peer"}', values: 1125000x40 }
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TenureCertificateExpiresSoon",job="tenure-faulty",instance="day"}', value: 1 }
          - { labels: '{alertname="TenureCertificateExpiresSoon",job="tenure-faulty",instance="quarter"}', value: 1 }
          - { labels: '{alertname="TenureCertificateExpiresSoon",job="tenure-faulty",instance="ended"}', value: 1 }
          - { labels: '{alertname="TenureCertificateExpiresSoon",job="tenure-faulty",instance="no-start"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'tenure_member_healthy{job="tenure-faulty"}', values: 0x40 }
      - { series: 'tenure_member_healthy{job="tenure-sound"}', values: 1x28 0 1x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureMemberUnhealthy",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_log_sync_age_seconds{job="tenure-faulty"}', values: 0+60x40 }
      - { series: 'tenure_log_sync_age_seconds{job="tenure-sound"}', values: 0.5x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureDiskHangs",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_queue_delay_seconds{job="tenure-faulty"}', values: 0.3x40 }
      - { series: 'tenure_queue_delay_seconds{job="tenure-sound"}', values: 0.1x28 0.1 2 0x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureOverloaded",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_disk_free_bytes{job="tenure-faulty"}', values: 150x40 }
      - { series: 'tenure_disk_free_bytes{job="tenure-sound"}', values: 250x40 }
      - { series: 'tenure_disk_needed_bytes{job="tenure-faulty"}', values: 100x40 }
      - { series: 'tenure_disk_needed_bytes{job="tenure-sound"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureDiskNearlyFull",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_log_reversions_total{job="tenure-faulty"}', values: 0x10 1x30 }
      - { series: 'tenure_log_reversions_total{job="tenure-sound"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureLogWentBack",job="tenure-faulty"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'tenure_log_lines_lost_total{job="tenure-faulty"}', values: 0+5x40 }
      - { series: 'tenure_log_lines_lost_total{job="tenure-sound"}', values: 7x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureLogLinesLost",job="tenure-faulty"}', value: 1 }]
  # A retry mends the sound job.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-faulty",name="a",state="failing"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-sound",name="a",state="failing"}', values: _x20 1 1 stale }
      - { series: 'tenure_jobs{job="tenure-faulty",state="failing"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureJobFailing",job="tenure-faulty",name="a"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
  # The job has no series of its own.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_jobs{job="tenure-faulty",state="failing"}', values: 1x40 }
      - { series: 'tenure_jobs{job="tenure-sound",state="failing"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureJobFailing",job="tenure-faulty"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
  # A replica that is cut off sees no more runs.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-faulty",name="a",state="overdue"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-sound",instance="cut",name="a",state="overdue"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound",instance="cut"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TenureJobOverdue",job="tenure-faulty",name="a"}', value: 1 }
          - { labels: '{alertname="TenureReplicaNotReady",job="tenure-sound"}', value: 1 }
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m]))
        eval_time: 40m
        exp_samples: [{ labels: '{alertname="TenureReplicaNotReady"}', value: 1 }]
  # The runner of the sound job comes back.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-faulty",name="a",state="without_runner"}', values: 1x40 }
      - { series: 'tenure_job_trouble{job="tenure-sound",name="a",state="without_runner"}', values: _x20 1 1 stale }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureJobWithoutRunner",job="tenure-faulty",name="a"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
  # The workers of the sound group restart.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_group_trouble{job="tenure-faulty",name="a",state="without_holder"}', values: 1x40 }
      - { series: 'tenure_group_trouble{job="tenure-sound",name="a",state="without_holder"}', values: _x20 1 1 stale }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureShardsWithoutHolder",job="tenure-faulty",name="a"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
  # One shard fails every two minutes. In the sound group a worker with 64 shards crashes once.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_group_trouble{job="tenure-faulty",name="a",state="failing"}', values: 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale }
      - { series: 'tenure_group_trouble{job="tenure-sound",name="a",state="failing"}', values: _x20 64 64 stale }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureShardsFailing",job="tenure-faulty",name="a"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
  # The faulty worker gets a shard now and then, and fails again.
  - interval: 1m
    input_series:
      - { series: 'tenure_ready{job="tenure-faulty"}', values: 1x40 }
      - { series: 'tenure_ready{job="tenure-sound"}', values: 1x40 }
      - { series: 'tenure_group_trouble{job="tenure-faulty",name="a",state="left_out"}', values: 1x9 stale 1x9 stale 1x7 stale 1x9 }
      - { series: 'tenure_group_trouble{job="tenure-sound",name="a",state="left_out"}', values: _x20 1 1 stale }
    promql_expr_test:
      - expr: count by (alertname, job, name) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="TenureWorkerLeftOut",job="tenure-faulty",name="a"}', value: 1 }]
      - expr: count_over_time(ALERTS{alertstate="firing",job="tenure-sound"}[40m])
        eval_time: 40m
        exp_samples: []
