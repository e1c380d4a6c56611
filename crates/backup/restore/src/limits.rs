//! Limits of this crate, with reasons.

use std::time::Duration;

use eyrie_archive::limits::IDLE_AGE_MAX_MS;

/// Times that a suspect file of Milvus's bucket is checked again before it counts as damaged. Milvus overwrites merged
/// statistics before it stores their new size, and that moment must not be met every time.
pub(crate) const DAMAGE_CONFIRMATIONS: u32 = 2;
/// Pause before each of these checks.
pub(crate) const DAMAGE_CONFIRMATION_PAUSE: Duration = Duration::from_millis(750);
/// With more suspect files, a second listing is cheaper than a request for each.
pub(crate) const SUSPECTS_REQUESTED_MAX: usize = 1000;
/// A younger object that no metadata names may belong to a running compaction or import. Milvus waits at least as long.
pub(crate) const UNREFERENCED_AFTER: Duration = Duration::from_secs(3600);
/// Archived revisions that a repair reads to tell the contents of a name apart. Each costs a full snapshot.
pub(crate) const PROOF_POINTS_MAX: usize = 8;
/// Keys that a repair changes in one transaction. etcd allows 128 comparisons by default.
pub(crate) const KEYS_CHANGED_AT_ONCE: usize = 64;
/// Keys and values are hashed in blocks of this size: enough for BLAKE3 to use SIMD fully.
pub(crate) const HASHED_AT_ONCE_BYTES: usize = 64 << 10;

/// Default increase of a restored store's revision, as recommended by etcd's documentation: it must exceed every
/// revision that clients have seen, so that they don't take restored history for new events.
pub const BUMP_REVISION: u64 = 1_000_000_000;
/// TTL in seconds of a lease that keys reference but that is in no full snapshot: an active owner renews it, and
/// unowned keys expire soon.
pub(crate) const LEASE_TTL_UNKNOWN_SECS: i64 = 3600;
/// Encrypted objects that are tested with the given keys before anything is written: keys change rarely, not per
/// object.
pub(crate) const ENCRYPTED_SAMPLE: usize = 64;
/// Objects up to this size are restored through memory, with one request to each bucket.
pub(crate) const RESTORED_AT_ONCE_LEN_MAX: u64 = 1 << 20;
/// Reading a smaller object costs no more than a request for its entity tag.
pub(crate) const PROVEN_BY_REQUEST_LEN_MIN: u64 = 16 << 10;
/// A local file whose last so many bytes are zeros is read, whatever its proof says.
pub(crate) const ZEROED_END_LEN: u64 = 32;
/// A restore of fewer bytes leaves no records: reading its objects again costs less.
pub(crate) const RESTORE_RECORDED_BYTES_MIN: u64 = 1 << 20;
/// The bytes of objects after which a restore writes a record: what its next attempt may read again.
pub(crate) const RESTORE_RECORD_BYTES: std::ops::RangeInclusive<u64> = (32 << 10)..=(8 << 30);
/// Objects in such a record.
pub(crate) const RESTORE_RECORD_OBJECTS_MAX: usize = 4096;
/// Documents whose contents are in memory at once while a restore is planned.
pub(crate) const DOCUMENTS_AT_ONCE: usize = 256;
/// Milvus's keys are read in blocks of this size, and this many of them stay in memory.
pub(crate) const KEY_BLOCKS: (usize, usize) = (1 << 20, 16);
/// With more objects in the archive, `open` serves before it has read the index. These take a few megabytes of it.
pub const OPEN_READS_INDEX_MAX: u64 = 30_000;
/// Objects that `open` then looks up at its start, to confirm the root path and the private key.
pub(crate) const OPEN_SAMPLED_OBJECTS: usize = 3;
/// Bytes to read before a remaining time is estimated from their rate.
pub(crate) const RATE_BYTES_MIN: u64 = 1 << 20;
/// The default of `agent.drill-compare-bytes`.
pub(crate) const COMPARISON_BUDGET_LEN: u64 = 1 << 30;
/// The bytes of that budget that allow one write in memory, where it takes 24: 100 MB by default.
pub(crate) const COMPARISON_BUDGET_PER_WRITE: u64 = 256;
/// The writes that a comparison may keep in memory with any budget.
pub(crate) const COMPARED_WRITES_MIN: u64 = 1 << 20;
/// The collections that one drill compares with the running Milvus. Each waits some seconds for the row log.
pub(crate) const COMPARED_COLLECTIONS_MAX: usize = 8;
/// The size of each sample of a collection: of its flushed rows, its unflushed rows, and its deletes.
pub(crate) const COMPARED_ROWS: usize = 100;
/// How often Milvus must give a different answer. While it exchanges segments, a single one can be wrong.
pub(crate) const COMPARISON_ROUNDS: usize = 3;
/// The pause between these rounds. Together they outlast the ten seconds in which Milvus updates what it serves.
pub(crate) const COMPARISON_PAUSE: Duration = Duration::from_secs(5);
/// Time limit for a query of a comparison.
pub(crate) const COMPARISON_CALL_LIMIT: Duration = Duration::from_secs(30);
/// Records that are restored are sorted in portions that take this much memory. With more of them, they are merged from a
/// temporary file.
pub(crate) const SORTED_RUN_LEN: usize = 12 << 20;
/// Bytes of records that go to the hashing thread at once, and how many such batches may wait.
pub(crate) const HASHED_BATCHES: (usize, usize) = (256 << 10, 8);
/// Most bytes that are read at once from each portion.
pub(crate) const MERGE_READ_LEN: usize = 256 << 10;
/// Most bytes that are read at once from all of them.
pub(crate) const MERGE_READS_LEN: usize = 32 << 20;
/// Change-log segments that the history decodes at once, and large ones that it downloads at once.
pub(crate) const HISTORY_FETCHES: usize = 4;
/// Bytes of the heads of row files that the history reads ahead. A week of writes to one collection has 29 MB.
pub(crate) const HISTORY_HEADS_LEN_MAX: u64 = 32 << 20;
/// Interval at which a reader that follows the archive looks for new records.
pub const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// Keys that `diff` prints of each kind of difference.
pub(crate) const DIFFERENT_KEYS_SHOWN: usize = 50;
/// Pause of a promotion before it copies new changes.
pub(crate) const PROMOTION_EVERY: Duration = Duration::from_millis(500);
/// Pause of a promotion after a failure.
pub(crate) const PROMOTION_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Failed copies in a row at which a promotion pauses, since a bucket is probably unavailable.
pub(crate) const PROMOTION_FAILURES_MAX: usize = 64;
/// Most copies of a promotion that are recorded with one sync.
pub(crate) const PROMOTION_RECORDED_AT_ONCE: usize = 256;
/// Encrypted objects whose keys `open` keeps, so that a further block costs one request.
pub(crate) const CHUNK_KEYS_KEPT: usize = 256;

/// A restore takes a store for lost that does not respond in this time. It then moves a stopped Milvus's queue aside.
pub(crate) const LOST_STORE_LIMIT: Duration = Duration::from_secs(5);

/// The queue of an idle Milvus is up to this far ahead of a backup that is running.
pub(crate) const RESCUE_UNNOTICED_MS: u64 = 40_000;

/// Segments whose primary keys are in memory at a time while the rows of a collection are counted.
pub(crate) const SEGMENTS_COUNTED_AT_ONCE: usize = 4;

/// Collections that the summary of a restore lists. A whole recovery is to fit on one screen.
pub(crate) const SUMMARY_COLLECTIONS_MAX: usize = 3;

/// IDs that each attempt of a restore takes for Woodpecker's logs; more than Milvus has physical channels.
pub(crate) const LOG_IDS_PER_RESTORE: u64 = 10_000;
/// IDs that each timeline reserves for Woodpecker's logs. Milvus creates one per physical channel, 16 by default.
pub(crate) const LOG_IDS_PER_TIMELINE: u64 = 1_000_000;
/// Drops in one database belong together, and the drop of an alias belongs to that of its collection, if no longer
/// pause lies between them: long enough for a script or a person, short against planned changes.
pub(crate) const DROP_SERIES_PAUSE_MS: u64 = 600_000;
/// Collections of a database that are restored into a running Milvus at once: each mostly waits for Milvus.
pub(crate) const COLLECTIONS_RESTORED_AT_ONCE: usize = 4;
/// The longest name of a collection or database that Milvus accepts by default.
pub(crate) const NAME_LEN_MAX: usize = 255;
/// Names of collections, fields or partitions that one line lists.
pub(crate) const NAMES_SHOWN_MAX: usize = 12;

/// Bytes of the row log that a rebuild reads before it writes their messages together: several blocks of Woodpecker.
/// They are in memory several times, and `open` must stay within 256 MB.
pub(crate) const ROWS_REBUILD_BATCH_LEN: usize = 8 << 20;
/// What a message counts there beside its payload, so that a batch of time ticks is bounded too.
pub(crate) const ROWS_MESSAGE_OVERHEAD_LEN: usize = 1024;

/// Deletes with at most this pause between them count as one accident in the advice of `history`.
pub(crate) const DELETES_PAUSE_MAX_MS: u64 = 30_000;

/// Time limit of a request to Milvus's port for health checks, and of a connection to its API.
pub const MILVUS_PROBE_LIMIT: Duration = Duration::from_secs(5);

/// The rows in one request of an undo. Milvus needs about a tenth of a second for them, which adds to the race.
pub(crate) const UNDO_BATCH_ROWS: usize = 4000;
/// Like `UNDO_BATCH_ROWS`, but if Milvus calls a model for each row: the smallest limit of its providers.
pub(crate) const UNDO_BATCH_ROWS_WITH_MODEL: usize = 30;
/// The bytes in one request of an undo; Milvus accepts 64 MiB.
pub(crate) const UNDO_BATCH_LEN: usize = 4 << 20;
/// The bytes of rows that an undo assembles from the logs of a segment at once.
pub(crate) const UNDO_WINDOW_LEN: u64 = 16 << 20;
/// The rows of a field that an undo decodes at once. A whole log would take four times its size.
pub(crate) const UNDO_DECODED_ROWS: usize = 512;
/// The pause between two readings of the catalog during an undo.
pub(crate) const UNDO_POLL: Duration = Duration::from_millis(100);
/// An undo pauses while the row log lacks one of its own writes that is older than this. It bounds the race.
pub(crate) const UNDO_LAG_MAX: Duration = Duration::from_secs(3);
/// An undo also pauses while the row log has not advanced for this long.
pub(crate) const UNDO_SILENCE_MAX: Duration = Duration::from_secs(7);
/// An undo asks the backup for a new mark if the last one is older than this. During writes, there is one a second.
pub(crate) const UNDO_MARK_AGE_MAX_MS: u64 = 1500;
/// How long an undo waits for a row log that does not advance. An idle backup that cannot be asked for a mark takes up to
/// [`IDLE_AGE_MAX_MS`], and the mark that it then records is some seconds old.
pub(crate) const UNDO_WAIT_MAX: Duration = Duration::from_millis(IDLE_AGE_MAX_MS + 10_000);
/// The pause after a request that Milvus has rejected because of a rate limit.
pub(crate) const UNDO_RATE_PAUSE: Duration = Duration::from_millis(500);
/// How long an undo tries while Milvus rejects every request because of a rate limit.
pub(crate) const UNDO_RATE_WAIT_MAX: Duration = Duration::from_secs(600);
/// Rounds of an undo. Each after the first repairs the keys that the application wrote during the one before.
pub(crate) const UNDO_ROUNDS_MAX: u32 = 20;
/// How long after it was sent Milvus may still execute a request of a killed undo.
pub(crate) const UNDO_REQUEST_AGE_MAX_MS: i64 = 60_000;

/// The largest journal of an undo that is read from the archive: that of millions of requests.
pub(crate) const UNDO_JOURNAL_LEN_MAX: u64 = 256 << 20;
/// The time before and after a run of deletes whose requests show what is usual, in milliseconds.
pub(crate) const UNUSUAL_CONTEXT_MS: i64 = 30_000;
/// `history` reads at most this much of the row log to narrow the undo that it offers, so that it stays quick.
pub(crate) const UNUSUAL_READ_LEN_MAX: u64 = 256 << 20;

/// A status waits no longer for the names of collections from the source, and as long for those from the archive.
pub(crate) const NAMES_READ_LIMIT: Duration = Duration::from_secs(2);
/// Quota in bytes of the store of a drill or an opened point in time: larger than any metadata of Milvus.
pub const RESTORED_QUOTA: i64 = 16 << 30;

/// A plan shows exact numbers of rows if the collections have no more rows than this, and are counted within this time.
pub(crate) const PLAN_COUNTED_ROWS_MAX: u64 = 5_000_000;
pub(crate) const PLAN_COUNT_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Milvus advances its clock in steps of 50 ms, so a clock that has stopped is at most a few steps before its saved limit.
pub(crate) const STOPPED_CLOCK_MARGIN_MS: u64 = 250;

/// A newer Milvus may send nothing but unknown messages, so the history reports them once an hour.
pub(crate) const HISTORY_NOT_UNDERSTOOD_MS: u64 = 3_600_000;
