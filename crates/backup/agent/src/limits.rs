//! Limits of this crate, with reasons.

use std::time::Duration;

/// While Milvus's bucket is damaged, the agent checks it at least this often, so that the alarm ends soon after a repair.
pub(crate) const DAMAGED_BUCKET_RECHECK_MS: u64 = 5 * 60_000;
/// A slice of a verification of all data begins no further file after this time, and the other jobs get their turn.
pub(crate) const VERIFY_SLICE: Duration = Duration::from_secs(60);
/// When a verification has held up the other jobs for this long, full snapshots are taken beside it.
pub(crate) const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(120);
/// The notifications that wait for one receiver: about 100 KB in the state directory.
pub(crate) const NOTICES_WAITING_MAX: usize = 200;
/// The longest pause between two attempts to deliver a notification or a heartbeat.
pub(crate) const NOTICE_RETRY_MAX: Duration = Duration::from_secs(15);
/// A notification that has waited this long is a finding. A restart of its receiver takes less.
pub(crate) const NOTICE_OVERDUE_MS: u64 = 5 * 60_000;
/// Pause between two heartbeats.
pub(crate) const HEARTBEAT_EVERY: Duration = Duration::from_secs(60);
/// Time for the last record of an agent that is stopped. Containers get ten seconds to end.
pub(crate) const LAST_REPORT_LIMIT: Duration = Duration::from_secs(2);
/// The agent runs a drill by itself when no restore has been tested for this long. `init` runs its own before.
pub(crate) const UNTESTED_WAIT: Duration = Duration::from_mins(10);
/// Pause before it does so again.
pub(crate) const UNTESTED_RETRY_AFTER: Duration = Duration::from_hours(6);
/// Time limit of one attempt.
pub(crate) const NOTICE_LIMIT: Duration = Duration::from_secs(20);
/// Source messages whose time is stored until they are archived; beyond this, the lag is that of the oldest.
pub(crate) const REVISIONS_REMEMBERED: usize = 16 << 10;
/// Interval at which the agent checks its schedules.
pub(crate) const SCHEDULE_TICK: Duration = Duration::from_secs(1);
/// First pause before a failed job is retried; doubled with each failure up to [`JOB_RETRY_MAX`].
pub(crate) const JOB_RETRY_FIRST: Duration = Duration::from_secs(60);
/// Longest pause before a failed job is retried.
pub(crate) const JOB_RETRY_MAX: Duration = Duration::from_secs(3600);
/// Interval at which a standby agent checks whether the archive has an active writer.
pub(crate) const STANDBY_EVERY: Duration = Duration::from_secs(10);
/// Interval at which the agent checks whether locks work, and must be extended. That costs three requests.
pub(crate) const LOCKS_CHECKED_EVERY: Duration = Duration::from_secs(3600);
/// The same while a copy is not known to be locked, so that the alarm ends soon after a repair.
pub(crate) const LOCKS_RETESTED_EVERY: Duration = Duration::from_secs(300);
/// Pause between two readings of Milvus's release. Each is one small request to the store.
pub(crate) const RELEASE_WATCH_PAUSE: Duration = Duration::from_secs(10);
/// The drill after an upgrade waits this long for a Milvus whose API fails. The cause may be the agent's certificate.
pub(crate) const RELEASE_API_WAIT_MAX: Duration = Duration::from_secs(600);
/// Interval at which the agent reads all keys of Milvus to find what it does not understand. That costs etcd less than a snapshot.
pub(crate) const DOUBT_CHECK_EVERY: Duration = Duration::from_mins(15);

/// A source that is written without a pause never confirms that it has nothing newer. After this time, a starting agent
/// has to catch up only with what it has received.
pub(crate) const BUSY_SOURCE_AFTER_MS: u64 = 15_000;
/// Time limit for the store of a drill to respond.
pub(crate) const DRILL_START_LIMIT: Duration = Duration::from_secs(60);
/// Default time limit of a drill's user command.
pub(crate) const DRILL_COMMAND_LIMIT: Duration = Duration::from_secs(600);
/// Time limit for the store of a drill to exit before it is killed.
pub(crate) const DRILL_STOP_LIMIT: Duration = Duration::from_secs(10);
/// Output of a drill's command that is kept for the report, in bytes.
pub(crate) const DRILL_OUTPUT_LEN_MAX: usize = 64 << 10;
/// Objects that a drill reads completely by default; of all others it checks the length.
pub const DRILL_OBJECTS_READ: usize = 100;
/// Size of the cache for the objects that the Milvus of a drill reads.
pub(crate) const DRILL_CACHE_LEN: u64 = 2 << 30;
/// Pause between requests to the Milvus of a drill while it starts or loads.
pub(crate) const DRILL_MILVUS_POLL: Duration = Duration::from_millis(250);
/// Messages of the agent that are kept for the console.
pub(crate) const LOG_LINES: usize = 200;
/// Characters of each.
pub(crate) const LOG_LINE_CHARS: usize = 1000;

/// A rollback waits this long for a flush. Milvus stores its checkpoints once a minute.
pub(crate) const RECOVERY_FLUSH_LIMIT: Duration = Duration::from_secs(180);
/// Time in which the store must serve a read when a recovery examines it: several elections.
pub(crate) const RECOVERY_STORE_LIMIT: Duration = Duration::from_secs(20);
/// Time limit of one attempt to check a collection, the store or the archive in a recovery.
pub(crate) const RECOVERY_CALL_LIMIT: Duration = Duration::from_secs(120);
/// Pause between two such attempts. Each may read the catalog.
pub(crate) const RECOVERY_POLL: Duration = Duration::from_secs(2);
/// Collections that a recovery counts and searches at once. Milvus may still be loading others.
pub(crate) const RECOVERY_CHECKS_AT_ONCE: usize = 8;
/// Time in which a running Milvus saves its clock, which it does every three seconds.
pub(crate) const RECOVERY_CLOCK_WAIT: Duration = Duration::from_secs(5);
/// Time in which a store or a Milvus that should be stopped would respond.
pub(crate) const RECOVERY_SILENCE_LIMIT: Duration = Duration::from_secs(3);
/// Time for which a backlog of objects must have been falling before the time left is estimated.
pub(crate) const ESTIMATE_AFTER_MS: u64 = 10_000;
/// The estimate of the time left follows the last one to two periods of this length: the sizes of objects change in the
/// course of a copy.
pub(crate) const ESTIMATE_WINDOW_MS: u64 = 600_000;
/// Interval between the lines of a long copy in the agent's log.
pub(crate) const COPY_LOGGED_EVERY_MS: u64 = 60_000;
/// Interval at which the agent tells `check` how far a long copy has come.
pub(crate) const BACKLOG_NOTE_EVERY: Duration = Duration::from_secs(10);
/// Age at which that note is of a copy or an agent that has ended.
pub(crate) const BACKLOG_NOTE_VALID_MS: u64 = 30_000;
/// Pause between two comparisons of the running Milvus with what the agent follows. Milvus logs each request.
pub(crate) const MILVUS_WATCH_PAUSE: Duration = Duration::from_secs(30);
/// Age up to which `check` believes the agent's last finding that Milvus has moved.
pub(crate) const MILVUS_MOVE_VALID_MS: u64 = 5 * 60_000;
/// How long `check` and `status` wait for the store, including the comparison of its history.
pub(crate) const STORE_READ_LIMIT: Duration = Duration::from_secs(10);
/// How long `status` waits for a replica.
pub(crate) const REPLICA_READ_LIMIT: Duration = Duration::from_secs(20);
/// How long `status` waits for the page of an agent on this machine.
pub(crate) const AGENT_PAGE_LIMIT: Duration = Duration::from_secs(3);
/// Pause before the agent asks again whether it may continue an archive that has lost records.
pub(crate) const LOST_RECORDS_PAUSE: Duration = Duration::from_secs(5);
/// How long a recovery reports a store that has gone back. After a day, a rollback would lose more than it restores.
pub(crate) const RECOVERY_LOSS_MS: u64 = 24 * 3600 * 1000;

/// The pause between two readings of Milvus's grants. Milvus's proxies go on accepting a grant that it has deleted by mistake.
pub(crate) const GRANTS_WATCH_PAUSE: Duration = Duration::from_secs(10);
/// The agent gives grants again only if it has seen them this recently, in milliseconds.
pub(crate) const GRANTS_KNOWN_FOR_MS: u64 = 600_000;
/// While the grants stay the same, the collections that they name are read again after this time.
pub(crate) const GRANTS_NAMES_AGE_MAX: Duration = Duration::from_secs(25);

/// How far apart the times are that a backup records after its store is lost: the change log and the row log each end
/// with their own last contact, and each is recorded every few seconds.
pub(crate) const RECOVERY_LAST_RECORDS_MS: u64 = 6000;

/// Time that `init` allows for a connection, and for the agent's response. It runs where the agent runs, so both are near.
pub const INIT_CONNECTION_LIMIT: Duration = Duration::from_secs(10);
