//! The limits of watching, each with its reason.

/// Bytes of events in all buffers together. Enough for some seconds of heavy writing; slower watchers read from
/// history, which needs no memory.
pub(super) const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// Revisions in all buffers together: limits the memory for many groups with small events.
pub(super) const BUFFERED_REVISIONS_MAX: usize = 256 << 10;
/// Distinct revisions in one response (etcd's figure).
pub(super) const RESPONSE_REVISIONS_MAX: usize = 1000;
/// Bytes in one response, unless a single revision is larger: revisions are never split.
pub(super) const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Records in one read of the history: limits how long the other watchers of its stream wait.
pub(super) const HISTORY_RECORDS_MAX: usize = 1000;
/// Bytes of records in one read of the history.
pub(super) const HISTORY_BYTES_MAX: usize = 1 << 20;
/// Watchers of one stream that share a read of the history (etcd's figure).
pub(super) const HISTORY_WATCHERS_MAX: usize = 512;
/// Bytes of responses that a stream prepares from one read of the history; the remaining watchers read again.
pub(super) const PREPARED_BYTES_MAX: usize = 2 << 20;
/// Responses that may wait for a client before its next request is read.
pub(super) const RESPONSES_WAITING_MAX: usize = 64;
/// Requests that a stream reads before other tasks of its thread run.
pub(super) const REQUESTS_PER_TURN_MAX: usize = 64;
/// Previous pairs that a stream looks up on its own thread for one response.
pub(super) const LOOKUPS_INLINE_MAX: usize = 16;
/// Pause of progress notifications while a revision is applied but not published, which usually takes microseconds.
pub(super) const PUBLISH_WAIT: std::time::Duration = std::time::Duration::from_millis(1);
/// Lookups in the history under one lock of the state.
pub(super) const LOOKUPS_PER_LOCK_MAX: usize = 64;
/// Joined batches that a group keeps for watchers with the same position.
pub(super) const JOINED_PER_GROUP_MAX: usize = 4;
/// Minimum interval of progress notifications (etcd's figure).
pub(super) const PROGRESS_INTERVAL_MIN: std::time::Duration = std::time::Duration::from_millis(100);
