# For Eyrie and for upstream etcd: both have these metrics, except those named `eyrie_`. The scrape job's name must contain `eyrie` or `etcd`.
# `eyrie doctor` shows what is wrong and what to run.
groups:
  - name: eyrie-store
    rules:
      - alert: EyrieStoreMemberDown
        expr: up{job=~".*(eyrie|etcd).*", job!~".*(agent|backup).*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The member {{ $labels.instance }} does not respond"
          description: Clients are served as long as a majority of the members runs. Start the member again; if its disk is lost, replace it (docs/clusters.md#replace-a-member).
      - alert: EyrieStoreNoMajority
        expr: |
          sum by (job) (up{job=~".*(eyrie|etcd).*", job!~".*(agent|backup).*"})
            <= count by (job) (up{job=~".*(eyrie|etcd).*", job!~".*(agent|backup).*"}) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Half or more of the members of {{ $labels.job }} do not respond: nothing can be written"
          description: Start the members again. Do not create a new cluster while their disks exist.
      - alert: EyrieStoreNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The member {{ $labels.instance }} has no leader, and accepts no writes"
          description: A majority of the members must run and reach each other. `eyrie doctor --cluster` lists the members that do not respond.
      - alert: EyrieStoreLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        labels: {severity: warning}
        annotations:
          summary: "The leader changed {{ $value | humanize }} times in 15 minutes"
          description: The disk or the network between members is too slow, or a machine is overloaded.
      - alert: EyrieStoreAlmostFull
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the quota is used"
          description: At 100 % writes are refused. Compact (`etcdctl compact`), `etcdctl defrag`, or raise --quota-backend-bytes.
      - alert: EyrieStoreFull
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.95
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the quota is used"
          description: At 100 % writes are refused. Compact (`etcdctl compact`), `etcdctl defrag`, then `etcdctl alarm disarm`.
      - alert: EyrieStoreRefusesWrites
        expr: |
          sum by (job, instance) (increase(grpc_server_handled_total{grpc_code="ResourceExhausted"}[5m])) > 0
            or sum by (job, instance) (eyrie_refuses_writes) > 0
            or sum by (job, instance) (etcd_debugging_server_alarms) > 0
        labels: {severity: critical}
        annotations:
          summary: "The member {{ $labels.instance }} refuses writes: an alarm, a limit, its disk, or another store"
          description: "`eyrie doctor --cluster` shows the reason and what to run."
      - alert: EyrieStoreCallsFail
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{grpc_method=~"Put|Txn|DeleteRange", grpc_code=~"Unknown|FailedPrecondition|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
            / sum by (job, instance) (rate(grpc_server_handled_total{grpc_method=~"Put|Txn|DeleteRange"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the writes to {{ $labels.instance }} fail or time out"
          description: "`eyrie doctor --cluster` shows the reason and what to run."
      - alert: EyrieStoreSharesAddress
        expr: eyrie_other_store > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another store at {{ $labels.peer_url }} shares an address with {{ $labels.instance }}: clients may reach either"
          description: Find out which store has your data, and stop the other one (docs/clusters.md#two-stores-under-one-name).
      - alert: EyrieStoreSlowSync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Log syncs (fsync) take {{ $value | humanizeDuration }}"
          description: Every write waits for a log sync. Give the store a dedicated disk.
      - alert: EyrieStoreSlowCommit
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Database commits take {{ $value | humanizeDuration }}"
          description: Give the store a faster or a dedicated disk.
      - alert: EyrieStoreWritesFail
        expr: increase(etcd_server_proposals_failed_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} writes failed in 15 minutes"
          description: The cluster lost its leader or its majority during that time.
      - alert: EyrieStoreNotCompacted
        expr: etcd_debugging_mvcc_current_revision - etcd_debugging_mvcc_compact_revision > 1e6
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} revisions were never compacted"
          description: The store grows with every write. Set --auto-compaction-retention, or run `etcdctl compact REVISION`.
      - alert: EyrieStoreOpenFiles
        expr: process_open_fds{job=~".*(eyrie|etcd).*"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the allowed files are open"
          description: New clients are refused at 100 %. Raise the limit (LimitNOFILE in systemd).
