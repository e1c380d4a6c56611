# For the metrics of `eyrie agent` (docs/agent.md).
groups:
  - name: eyrie-backup
    rules:
      - alert: EyrieBackupAgentDown
        expr: absent(eyrie_backup_up) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No backup agent is running
          description: New changes are not archived. Start the agent; it continues where the archive ends.
      - alert: EyrieBackupNotFollowing
        expr: eyrie_backup_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The continuous backup is not running
          description: The agent's /status and its log show the cause. Changes that etcd compacts in the meantime cannot be archived.
      - alert: EyrieBackupArchiveEmptied
        expr: eyrie_backup_alarm{alarm="archive_emptied"} == 1
        labels: {severity: critical}
        annotations:
          summary: The archive was emptied, or its disk is not mounted
          description: Nothing can be restored from the archive. The agent's /healthz says what to do.
      - alert: EyrieBackupArchiveUnreachable
        expr: eyrie_backup_alarm{alarm="archive_unreachable"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The archive cannot be read
          description: Nothing can be restored now. The agent's /healthz says why.
      - alert: EyrieBackupObjectsMissing
        expr: eyrie_backup_alarm{alarm="objects_missing"} == 1
        labels: {severity: critical}
        annotations:
          summary: The newest point in time is missing objects
          description: The agent's /healthz lists the affected collections, and the newest complete revision.
      - alert: EyrieBackupSourceUnreachable
        expr: eyrie_backup_alarm{alarm="source_unreachable"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The source of the backup does not respond
          description: Check that etcd is running; the backup continues when etcd responds.
      - alert: EyrieBackupNothingRestorable
        expr: eyrie_backup_alarm{alarm="never_backed_up"} == 1
        # as long as the agent waits after a restore
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: No point in time can be restored yet
          description: A first backup takes as long as the copy of all objects. The agent's /healthz shows how many objects remain.
      - alert: EyrieBackupClusterCritical
        expr: eyrie_backup_alarm{alarm="cluster_critical"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The source of the backup has a critical problem
          description: The agent's /healthz has the finding of `eyrie doctor`, and what to do.
      - alert: EyrieBackupJobsLate
        expr: eyrie_backup_alarm{alarm="jobs_late"} == 1
        labels: {severity: critical}
        annotations:
          summary: Scheduled backup jobs are overdue
          description: The agent's /healthz lists the overdue jobs, and the job that blocks them.
      - alert: EyrieBackupBucketDamaged
        expr: eyrie_backup_alarm{alarm="bucket_damaged"} == 1
        labels: {severity: critical}
        annotations:
          summary: Milvus's bucket is missing files that collections need
          description: The agent's /healthz lists the collections. eyrie backup heal --dry-run shows what can be repaired.
      - alert: EyrieBackupSourceEmptied
        expr: eyrie_backup_alarm{alarm="source_emptied"} == 1
        labels: {severity: critical}
        annotations:
          summary: The source (etcd) is running again, but without most of its collections or keys
          description: Stop Milvus before it deletes the objects of the missing collections. The agent's /healthz names the point in time to restore.
      - alert: EyrieBackupCollectionUnnamed
        expr: eyrie_backup_alarm{alarm="collection_unnamed"} == 1
        labels: {severity: critical}
        annotations:
          summary: Milvus serves a collection whose key was deleted from etcd
          description: Do not restart Milvus. Copy the rows to a new collection first; the agent's /healthz shows the collection's ID.
      - alert: EyrieBackupMilvusMoved
        expr: eyrie_backup_alarm{alarm="milvus_moved"} == 1
        labels: {severity: critical}
        annotations:
          summary: Milvus has moved to an etcd, bucket or queue that is not backed up
          description: Milvus's new data is not backed up. Run `eyrie init` with --replace.
      - alert: EyrieBackupRowsStoredWrongly
        expr: eyrie_backup_alarm{alarm="rows_stored_wrongly"} == 1
        labels: {severity: critical}
        annotations:
          summary: Milvus has stored rows twice, or has skipped a flush
          description: Stop Milvus's clients. The agent's /healthz names the point in time to restore.
      - alert: EyrieBackupWritesLost
        expr: eyrie_backup_alarm{alarm="restore_incomplete"} == 1 or eyrie_backup_alarm{alarm="writes_lost"} == 1
        labels: {severity: critical}
        annotations:
          summary: Milvus is missing writes that the archive has
          description: Run `eyrie backup check`. It shows the missing writes, and the command that restores them.
      - alert: EyrieBackupRestoreUnverified
        expr: eyrie_backup_alarm{alarm="restore_unverified"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: It is not confirmed that the restored Milvus has the replayed writes
          description: Start Milvus if it is stopped. `eyrie backup check` says what else to do.
      - alert: EyrieBackupSourceLostData
        expr: eyrie_backup_alarm{alarm="source_lost_data"} == 1
        labels: {severity: warning}
        annotations:
          summary: Most collections of Milvus were dropped
          description: The agent's /healthz names the point in time before the loss.
      - alert: EyrieBackupQueueNotArchived
        expr: eyrie_backup_alarm{alarm="queue_not_archived"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The newest writes in Milvus's message queue are not archived
          description: A restore would have only the rows that Milvus has flushed. The agent's /healthz names the cause.
      - alert: EyrieBackupFlushFailed
        expr: eyrie_backup_alarm{alarm="flush_failed"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A restore may lose more rows than milvus.max-unflushed allows
          description: The agent's /healthz lists the collections and the cause.
      - alert: EyrieBackupRowsBehind
        expr: eyrie_backup_alarm{alarm="rows_behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Milvus has not flushed rows for more than 15 minutes
          description: A restore would lose these rows. The agent's /healthz lists the collections.
      - alert: EyrieBackupReplicaBehind
        expr: eyrie_backup_alarm{alarm="replica_behind"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A replica of the archive is not up to date
          description: The agent's /healthz names the replica and the cause.
      - alert: EyrieBackupReplicaDamaged
        expr: eyrie_backup_alarm{alarm="replica_damaged"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica has damaged files that the archive cannot replace
          description: The agent's /healthz names the replica and the first file.
      - alert: EyrieBackupReplicaJobFails
        expr: eyrie_backup_alarm{alarm="replica_job_failed"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The verification or the retention of a replica fails
          description: The agent's /healthz names the replica and the cause.
      - alert: EyrieBackupBehind
        expr: eyrie_backup_lag_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The archive is {{ $value | humanizeDuration }} behind the source
          description: Check the speed of the archive's bucket, and eyrie_backup_failures_total.
      - alert: EyrieBackupObjectsBehind
        expr: |
          eyrie_backup_revision{of="archived"} - on (instance, job) eyrie_backup_revision{of="recoverable"} > 0
            and on (instance, job) eyrie_backup_objects_open > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Objects are not copied in time
          description: Milvus may delete objects before they are copied. Raise `parallel` of the archive, or check its bucket's speed.
      - alert: EyrieBackupHole
        expr: increase(eyrie_backup_holes_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: Objects disappeared from Milvus's bucket before they could be copied
          description: Some revisions cannot be restored completely. `eyrie backup list` shows these revisions.
      - alert: EyrieBackupHistoryBroke
        expr: increase(eyrie_backup_failures_total{what="history"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The history has a gap, or the source was replaced
          description: A new full snapshot was taken. `eyrie backup list` says what is lost and why.
      - alert: EyrieBackupNoFull
        expr: |
          time() - (eyrie_backup_last_success_timestamp_seconds{task="full"} > 0
            or on (instance, job) eyrie_backup_start_timestamp_seconds) > 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No full snapshot for a day
          description: Changes are still archived, but a restore takes longer and longer. The agent's /status says why.
      - alert: EyrieBackupNotVerified
        expr: |
          time() - (eyrie_backup_last_success_timestamp_seconds{task="verify"} > 0
            or on (instance, job) eyrie_backup_start_timestamp_seconds) > 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: The archive was not verified for three days
          description: Retention removes nothing until a newer snapshot is verified. The agent's /status says why.
      - alert: EyrieBackupDamaged
        expr: eyrie_backup_damaged_files > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files of the archive are damaged"
          description: "`eyrie backup verify` lists the files and what is lost; `eyrie backup list` says what can still be restored."
      - alert: EyrieBackupJobFails
        expr: increase(eyrie_backup_job_runs_total{result="failed"}[6h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The agent's job {{ $labels.task }} failed {{ $value | humanize }} times in six hours"
          description: The agent's /status says why.
      - alert: EyrieBackupDrillFailed
        expr: eyrie_backup_drill_ok == 0
        labels: {severity: critical}
        annotations:
          summary: The last restore drill failed
          description: A real restore may fail in the same way. The agent's log says what differed.
      - alert: EyrieBackupNotRestorable
        expr: eyrie_backup_answer{answer="yes",question="restore"} == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The newest point in time cannot be restored, or is not known to be restorable
          description: "`eyrie status` says why, and what to do."
      - alert: EyrieBackupNotProtected
        expr: eyrie_backup_healthy == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A problem or a standing risk of the backup is open
          description: "`eyrie status` says which, and what to do."
      - alert: EyrieBackupNoticesLost
        expr: increase(eyrie_backup_notices_failed_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Notifications of the backup agent could not be delivered
          description: Check `agent.notify` in eyrie.yaml.
