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
          summary: A replica does not respond, or is missing from the targets. Start it, or replace it.
      # The three lines are for too few voters that are ready, for none that answers, and for targets that are gone.
      - alert: TenureNoMajority
        expr: |
          2 * sum by (job) (tenure_ready * tenure_is_voter) <= max by (job) (tenure_voters)
          or max by (job) (up{job=~".*tenure.*"}) == 0
          or (0 * max by (job) (last_over_time(tenure_voters[1d])) unless on (job) tenure_voters)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has no quorum of serving replicas, or Prometheus cannot reach them. Start the missing ones.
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
          summary: The replica has no Raft leader. Check its links to the others.
      # It is silent while TenureNoMajority says more.
      - alert: TenureReplicaNotReady
        expr: tenure_ready == 0 unless on (job) ALERTS{alertname="TenureNoMajority"}
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The replica runs, but serves no clients. Its page /readyz says why.
      - alert: TenureNobodyElected
        expr: max by (job) (tenure_leases_unelected and tenure_ready == 1) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: A lease has candidates, and none takes over. Find it under Elections in the console, and check their connections.
      # Only the Raft leader exports these series.
      - alert: TenureElectionFlapping
        expr: |
          max by (job, namespace, exported_namespace, name) (tenure_election_recent_changes{planned="false"}) >= 3
          or max by (job, namespace, exported_namespace, name) (tenure_election_recent_changes{planned="true"}) >= 10
        labels: { severity: warning }
        annotations:
          summary: An election has lost its leader repeatedly in the last 10 minutes. Run `tenure why NAME`.
      - alert: TenureManyNodesGone
        expr: |
          sum by (job) (increase(tenure_lease_ends_total{kind="node",cause=~"expired|died"}[5m])) >= 3
          and sum by (job) (increase(tenure_lease_ends_total{kind="node",cause=~"expired|died"}[5m])) >= max by (job) (tenure_nodes) / 10
        labels: { severity: critical }
        annotations:
          summary: Many nodes have stopped their heartbeats within 5 minutes. Run `tenure history -A --since 10m` to see what they share.
      - alert: TenureFrequentElections
        expr: increase(tenure_raft_leader_changes_total[15m]) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The Raft leader changes often. The disk or the network is too slow for the Raft timing settings.
      # The minimum keeps the alert through a change of raft leader.
      - alert: TenureMemberUnhealthy
        expr: min by (job, node) (tenure_member_healthy) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A member is not healthy, so the cluster survives one failure less. `tenure cluster health` says why.
      - alert: TenureDiskHangs
        expr: tenure_log_sync_age_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A log sync is stuck, and the replica takes no part in Raft. Repair the disk, or replace the replica.
      - alert: TenureDiskNearlyFull
        expr: tenure_disk_free_bytes < 2 * tenure_disk_needed_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk will soon have no room for the log and the next snapshot. Free some space, or enlarge it.
      - alert: TenureLogWentBack
        expr: increase(tenure_log_reversions_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: A member had lost entries that it had acknowledged. This replica's log names it. Find out who restored its machine, or replace its disk.
      - alert: TenureLogLinesLost
        expr: increase(tenure_log_lines_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The replica loses log lines. Check the program or file that receives its standard error.
      # A member that has never answered this raft leader has a lag, but no time of contact.
      - alert: TenurePeerSilent
        expr: tenure_peer_last_contact_seconds > 1 or (tenure_peer_lag_entries unless tenure_peer_last_contact_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A member does not respond to the Raft leader. Run `tenure cluster health`.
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
      - alert: TenureOverloaded
        expr: tenure_queue_delay_seconds >= 0.25
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Requests wait for the CPU. Leases are lost when the wait nears a fifth of their duration. Add CPU or learners.
      - alert: TenureProposalsFailing
        expr: increase(tenure_proposals_failed_total[15m]) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The Raft leader's entries are not being committed. Check its links to the others.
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
          summary: Leases expire more than 20 ms late. Check the commit latency.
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
        expr: (tenure_connections - tenure_connections_standby or tenure_connections) > 0.9 * tenure_connections_limit
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A port has nearly all its connections. Let clients share theirs, or allow more open files.
      - alert: TenureNoRoomForFailover
        expr: >-
          sum by (job, port) (
            tenure_connections{port=~"client|kube"} - tenure_connections_standby or tenure_connections{port=~"client|kube"}
          )
          > sum by (job, port) (tenure_connections_limit) - max by (job, port) (tenure_connections_limit)
          and count by (job, port) (tenure_connections_limit) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: If one replica fails, the others have no room for all clients. Run `tenure cluster health`.
      - alert: TenureBackupOld
        expr: time() - max by (job) (tenure_backup_last_success_timestamp_seconds) > 2 * max by (job) (tenure_backup_interval_seconds > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The newest backup is older than twice its interval. Read the Raft leader's log.
      # Authorities renew when a third or more is left. For a replica that reports no start, the two weeks decide alone.
      - alert: TenureCertificateExpiresSoon
        expr: |
          tenure_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless tenure_certificate_expiry_timestamp_seconds - time()
            > (tenure_certificate_expiry_timestamp_seconds - tenure_certificate_start_timestamp_seconds) / 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A certificate is in the last quarter of its lifetime, and expires within two weeks. Replace it.
      - alert: TenureRevocationListOutdated
        expr: tenure_revocation_list_expiry_seconds < time()
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The revocation list is outdated. Give the replica the new one.
      - alert: TenureFileRejected
        expr: tenure_file_rejected_info > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            The replica rejected {{ $labels.file }} ({{ $labels.reason }}), and uses the previous one. Fix the file before
            a restart. `tenure cluster health` has the details.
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
        expr: increase(tenure_audit_lost_total[15m]) > 0 or tenure_audit_failing > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The audit log fails, so changes are rejected or records lost. Check its path and its disk.
  # These alerts are for those who own jobs and shards. Only ready replicas count, because every job looks overdue to
  # one that is cut off. The second line of each is for trouble beyond the 100 leases that have series of their own.
  # Prometheus renames the label `namespace` to `exported_namespace` if the target has one too, as in Kubernetes.
  - name: tenure-work
    rules:
      - alert: TenureJobFailing
        expr: |
          max by (job, namespace, exported_namespace, name) (tenure_job_trouble{state="failing"} and on (job, instance) tenure_ready == 1)
          or on (job) max by (job) (tenure_jobs{state="failing"} > 0 and on (job, instance) tenure_ready == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The last run of a job has failed. `tenure jobs -A` names it, and `tenure history` says how.
      - alert: TenureJobOverdue
        expr: |
          max by (job, namespace, exported_namespace, name) (tenure_job_trouble{state="overdue"} and on (job, instance) tenure_ready == 1)
          or on (job) max by (job) (tenure_jobs{state="overdue"} > 0 and on (job, instance) tenure_ready == 1)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A run was missed, has not started, or has not finished. `tenure get` says which. Rerun, acknowledge or cancel it.
      - alert: TenureJobWithoutRunner
        expr: |
          max by (job, namespace, exported_namespace, name) (tenure_job_trouble{state="without_runner"} and on (job, instance) tenure_ready == 1)
          or on (job) max by (job) (tenure_jobs{state="without_runner"} > 0 and on (job, instance) tenure_ready == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A job has no runner. Start `tenure cron` for it, or delete it.
      - alert: TenureShardsWithoutHolder
        expr: |
          max by (job, namespace, exported_namespace, name) (tenure_group_trouble{state="without_holder"} and on (job, instance) tenure_ready == 1)
          or on (job) max by (job) (tenure_shards_without_holder > 0 and on (job, instance) tenure_ready == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Nobody works on some shards. `tenure groups -A` names the group. Start a worker, or delete the group.
      # A shard counts as failing until a hold has lasted a minute. So this asks for 5 of the last 15 minutes, which one
      # crash does not reach, and a failure every two minutes does.
      - alert: TenureShardsFailing
        expr: |
          count_over_time((
            max by (job, namespace, exported_namespace, name) (tenure_group_trouble{state="failing"} and on (job, instance) tenure_ready == 1)
            or on (job) max by (job) (tenure_shards_failing > 0 and on (job, instance) tenure_ready == 1)
          )[15m:30s]) >= 10
        labels: { severity: warning }
        annotations:
          summary: Shards fail repeatedly. `tenure groups -A` names the group, and `tenure history` says how.
      - alert: TenureWorkerLeftOut
        expr: |
          count_over_time((
            max by (job, namespace, exported_namespace, name) (tenure_group_trouble{state="left_out"} and on (job, instance) tenure_ready == 1)
          )[15m:30s]) >= 10
        labels: { severity: warning }
        annotations:
          summary: A worker fails with every shard, so the others do its work. `tenure get` of the group names it.
