//! Sizes and time limits, with their reasons.

use std::time::Duration;

/// Time limit of one request to the API server. Without one, `kubectl` waits for ever for a server that hangs.
pub(crate) const REQUEST_TIMEOUT_FLAG: &str = "--request-timeout=60s";
/// Lines at the end of a tool's error output that a message repeats. The cause is in the last ones.
pub(crate) const ERROR_LINES_MAX: usize = 8;
/// Maximum length of a name in Kubernetes that is also used as a label or in DNS.
pub(crate) const NAME_BYTES_MAX: usize = 63;
/// Time in which the pod for the checks of `init` must start. It may have to pull its image.
pub(crate) const CHECK_POD_START_LIMIT: Duration = Duration::from_secs(240);
/// Seconds after which that pod ends by itself, if `init` was killed before it could delete it.
pub(crate) const CHECK_POD_LIFE_SECS: u32 = 900;
/// Pause between two queries of that pod's state; each starts a `kubectl`.
pub(crate) const CHECK_POD_POLL: Duration = Duration::from_secs(2);
/// Pause between two checks of a command beside the agent, for its end and for Ctrl-C.
pub(crate) const ATTACHED_POLL: Duration = Duration::from_millis(20);
/// Lines at the end of the agent's log that are shown when it does not work.
pub(crate) const AGENT_LOG_LINES: usize = 6;
/// First pause between two polls: short steps end soon.
pub(crate) const POLL_FIRST: Duration = Duration::from_millis(500);
/// Longest pause between two polls. Each one starts `kubectl`.
pub(crate) const POLL_MAX: Duration = Duration::from_secs(3);
/// Time that Milvus gets to stop. It often hangs then, and a kill loses no acknowledged write.
pub(crate) const MILVUS_STOP_GRACE: Duration = Duration::from_secs(15);
/// Time after that in which the kubelet ends a pod, if it accepts a shorter grace period at all.
pub(crate) const KUBELET_KILL_LIMIT: Duration = Duration::from_secs(8);
/// Time in which an agent ends after SIGTERM. It first stores what it has read.
pub(crate) const AGENT_STOP_LIMIT: Duration = Duration::from_secs(90);
/// Seconds after which a worker that gets its order through `kubectl exec` ends by itself.
pub(crate) const WAITING_WORKER_LIFE_SECS: u32 = 3600;
/// Seconds for which a store that the user restores is awaited, before the command says how to do that.
pub(crate) const OWN_STORE_WAIT_SECS: u64 = 5;
/// Time in which the agent archives Milvus's last writes, which takes it two seconds, before it is stopped.
pub(crate) const AGENT_CATCH_UP: Duration = Duration::from_secs(5);
/// Time in which a worker must start and get its order, including the pull of its image and the attachment of volumes.
pub const WORKER_START_LIMIT: Duration = Duration::from_secs(600);
/// Time after which Kubernetes deletes a finished Job that an interrupted command has left.
pub(crate) const JOB_KEPT_SECS: u64 = 3600;
/// Time for which the API server may fail while a worker runs on without a connection. A copy may take days.
pub(crate) const API_OUTAGE_LIMIT: Duration = Duration::from_secs(900);
/// Size of a field of the journal from which it gets `ConfigMap`s of its own. Fewer than ten fields can grow.
pub(crate) const JOURNAL_FIELD_BYTES_MAX: usize = 64 << 10;
/// Size of each of them. A `ConfigMap` holds 1 MiB.
pub(crate) const JOURNAL_PART_BYTES_MAX: usize = 768 << 10;
/// Interval at which the journal gets the present time while a worker runs.
pub(crate) const HEARTBEAT_EVERY: Duration = Duration::from_secs(600);
/// Age up to which a plan is continued that has not replaced data yet. Milvus may have been started and stopped meanwhile.
pub(crate) const PLAN_VALID_SECS: u64 = 900;

/// Time after a command last worked on it for which any other recovery is continued. It may wait overnight.
pub(crate) const JOURNAL_VALID_SECS: u64 = 24 * 3600;
/// Lines of a list in the summary of a plan or a report, which must fit on a screen.
pub(crate) const SUMMARY_LINES_MAX: usize = 5;
/// Collections that a complete plan lists.
pub(crate) const COLLECTIONS_SHOWN_MAX: usize = 20;
/// Time after which the user is told why a worker has not started. Most pods start sooner.
pub(crate) const WAIT_REPORTED_AFTER: Duration = Duration::from_secs(20);
/// Time in which a running backup archives a revision. It collects the changes of an idle Milvus for 30 seconds.
pub const ARCHIVED_WITHIN: Duration = Duration::from_secs(60);
/// Maximum of `--workers`. Each worker has a `kubectl` process on the user's machine, and reads all metadata.
pub const WORKERS_MAX: u32 = 64;
