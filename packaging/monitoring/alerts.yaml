# Alerts for Tenure. Name this file in `rule_files` of Prometheus, and give each cluster a job with "tenure" in its name.
groups:
  - name: tenure
    rules:
      # The series of a replica end when it stops answering, and `up` ends too when discovery drops the target.
      # The offset gives a Prometheus that has just started the time to try every target.
      - alert: TenureMemberDown
        expr: |
          up{job=~".*tenure.*"} == 0
          or count by (job) (up{job=~".*tenure.*"}) < max by (job) (tenure_voters offset 1m)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A replica does not answer, or is missing among the targets. Start it, or replace it.
      # The three lines are for too few replicas that are ready, for none that answers, and for targets that are gone.
      - alert: TenureNoMajority
        expr: |
          2 * sum by (job) (tenure_ready) <= max by (job) (tenure_voters)
          or max by (job) (up{job=~".*tenure.*"}) == 0
          or (0 * max by (job) (last_over_time(tenure_voters[1d])) unless on (job) tenure_voters)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No majority of the replicas serves, or Prometheus does not reach them. Start the missing ones.
      # An alert is a series with the label of its job too, so this one begins only when TenureNoMajority has ended.
      - alert: TenureNoTargets
        expr: absent({job=~".*tenure.*"}) and absent(tenure_ready)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus knows no replica at all. Start the cluster, or correct the discovery of its targets.
      - alert: TenureNoRaftLeader
        expr: tenure_has_raft_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The replica knows no raft leader. Check its links to the others.
      - alert: TenureFrequentElections
        expr: increase(tenure_raft_leader_changes_total[15m]) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The raft leader changes often. The disk or the network is too slow for the timing.
      # A member that has never answered this raft leader has a lag, but no time of contact.
      - alert: TenurePeerSilent
        expr: tenure_peer_last_contact_seconds > 1 or (tenure_peer_lag_entries unless tenure_peer_last_contact_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A member does not answer the raft leader. Run `tenure cluster health`.
      - alert: TenurePeerBehind
        expr: tenure_peer_lag_entries > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A member does not keep up with the log. Check its disk and its link.
      - alert: TenureCallsFailing
        expr: sum by (job, instance) (rate(grpc_server_handled_total{grpc_service=~"tenure.*", grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) / sum by (job, instance) (rate(grpc_server_handled_total{grpc_service=~"tenure.*"}[5m])) > 0.01
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: More than 1 % of the calls fail without a mistake of the caller. Read the replica's log.
      - alert: TenureCallsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(grpc_server_handling_seconds_bucket{grpc_service="tenure.v1.LeaseService", grpc_type="unary"}[5m]))) > 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the calls take over 150 ms. Check the processor and the disk.
      - alert: TenureProposalsFailing
        expr: increase(tenure_proposals_failed_total[15m]) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Entries of the raft leader are not committed. Check its links to the others.
      - alert: TenureDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(tenure_log_sync_duration_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the syncs take over 50 ms. Give the replica a faster disk, or one of its own.
      - alert: TenureCommitsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(tenure_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: More than 1 % of the commits take over 250 ms, which endangers short leases. Check the disks and the network.
      - alert: TenureExpiriesLate
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(tenure_lease_expiry_lateness_seconds_bucket[5m]))) > 0.02
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Leases expire more than 20 ms late. Look at the time of commits.
      - alert: TenureLeaseClockSlow
        expr: deriv(tenure_lease_clock_seconds[5m]) < 0.99 and min_over_time(tenure_leases_held[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The lease clock is slower than time, so leases last too long. Look for elections and stalls.
      - alert: TenureManyLeases
        expr: tenure_leases > 0.8 * tenure_leases_per_namespace_limit
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A namespace may soon be full. Delete leases, or run `tenure cluster limits`.
      - alert: TenureConnectionsNearLimit
        expr: tenure_connections > 0.9 * tenure_connections_limit
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A port has nearly all its connections. Let clients share theirs, or allow more open files.
      - alert: TenureBackupOld
        expr: time() - max by (job) (tenure_backup_last_success_timestamp_seconds) > 2 * max by (job) (tenure_backup_interval_seconds > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The newest backup is older than twice its interval. Read the raft leader's log.
      # Authorities renew when a third or more is left. For a replica that reports no start, the two weeks decide alone.
      - alert: TenureCertificateExpiresSoon
        expr: |
          tenure_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless tenure_certificate_expiry_timestamp_seconds - time()
            > (tenure_certificate_expiry_timestamp_seconds - tenure_certificate_start_timestamp_seconds) / 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A certificate is in the last quarter of its life, and ends within two weeks. Replace it.
      - alert: TenureRevocationListOutdated
        expr: tenure_revocation_list_expiry_seconds < time()
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The revocation list is outdated. Give the replica the new one.
      - alert: TenureIssuerKeysNotFetched
        expr: tenure_key_sets_failing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The keys of an issuer of tokens cannot be fetched. Read the replica's log.
      - alert: TenurePoliciesDiffer
        expr: count by (job) (count by (job, digest) (tenure_policy_info)) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The replicas have different policies. Give all of them the same file.
      - alert: TenureAuditIncomplete
        expr: increase(tenure_audit_lost_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Lines of the audit are lost. Give it a faster disk.
