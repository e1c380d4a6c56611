//! Limits of this crate, with reasons.

use std::time::Duration;

/// Time limit of a read request to etcd: longer than an election, short enough to detect a dead endpoint.
pub const ASK_LIMIT: Duration = Duration::from_secs(10);
/// Objects of a Milvus instance that are checked to validate the configured location: enough to tolerate a few lost
/// ones.
pub const SAMPLED_OBJECTS: usize = 40;
/// At least one in this many of them must exist.
pub(crate) const SAMPLED_SHARE_MIN: usize = 20;
/// Time limit of that check: an unresponsive object store must not delay the backup of the metadata.
pub(crate) const PLACE_CHECK_LIMIT: Duration = Duration::from_secs(30);
/// A snapshot stream without data for this long counts as disconnected.
pub(crate) const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long members may take to reach the revision and a common compaction before their digests are compared.
pub(crate) const AGREE_LIMIT: Duration = Duration::from_secs(20);
/// Time limit of a member's status response; slower members are left out.
pub(crate) const STATUS_LIMIT: Duration = Duration::from_secs(3);
/// A source whose revision has grown by this much during a gap was restored: half of `BUMP_REVISION`.
pub const RESTORED_REVISION_JUMP: i64 = 500_000_000;
/// Maximum size in bytes of a restore's record of proofs: twice that of a full one with the longest names.
pub(crate) const RESTORE_RECORD_LEN_MAX: usize = 9 << 20;
/// Milvus saves its clock 3 s ahead. A flush with a time further before that was not executed by the same Milvus.
pub const MILVUS_CLOCK_LEAD_MAX_MS: u64 = 4000;
/// The last messages of a log of Woodpecker that checkpoints are compared with. An older one is downloaded again.
pub(crate) const ROWS_RECENT_MESSAGES: usize = 2048;
/// Bytes that one request reads from a channel of the queue.
pub const ROWS_BATCH_LEN: usize = 2 << 20;
/// Readings that wait for a time tick. Beyond this, some are forgotten, and later ones stand for them.
pub(crate) const ROWS_ROUNDS_MAX: usize = 64;
/// How much later than a checkpoint the write at its position may be. Ticks lag only while a request is slow.
pub(crate) const ROWS_CHECKPOINT_LEAD_MAX_MS: u64 = 60_000;
/// How long a source may take to show the receipt of a restore. `check` must also work without the source.
pub(crate) const RECEIPT_READ_LIMIT: Duration = Duration::from_secs(2);
