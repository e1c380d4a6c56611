//! Limits and format versions of the catalog.

use crate::ids::LivedMillis;

/// The format of an archive that this version writes, and the newest one that it reads.
pub const FORMAT: u32 = 4;

/// The same for index files.
pub const INDEX_FORMAT: u32 = 3;

/// Smallest object that gets BLAKE3 hashes. For a smaller one, SHA-256 takes less time than the request.
pub const BLAKE3_LEN_MIN: u64 = 256 << 10;

/// Lines in one part of a large index file: less than a megabyte, which is what the search for one object reads.
pub const INDEX_PART_LINES: usize = 8192;

/// Maximum size of a record in bytes. Data that grows with the number of objects is stored in files that records
/// reference.
pub const RECORD_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a stored path or a source path in bytes; object stores allow 1024.
pub const PATH_BYTES_MAX: usize = 1024;

/// Maximum number of names in one record (missing objects, damaged files).
pub const NAMED_MAX: usize = 100;

/// Repaired files that one record names: it has room for this many of the longest names.
pub const REPAIRED_NAMED_MAX: usize = 800;

/// Damaged objects that one verification names: about 30 MB in each checkpoint. Of further ones, it records the revisions.
pub const DAMAGED_NAMED_MAX: usize = 100_000;

/// Records between two checkpoints. This bounds the number of small files that a reader fetches.
pub const CHECKPOINT_EVERY: u64 = 512;

/// Packs that one retention run replaces: 8 GB to read, and a record of less than 100 kB.
pub const REPACKED_PACKS_MAX: usize = 500;

/// Objects that it moves. A running backup pauses while it compares them with its index.
pub const REPACKED_OBJECTS_MAX: usize = 200_000;

/// Bytes that an object takes at most in a pack's compressed table of contents, apart from its name.
pub const PACK_LINE_BYTES: u64 = 160;

/// Shards of one command; its final step takes a few requests for each.
pub const SHARDS_MAX: u32 = 10_000;

/// What an object counts beside its size when objects are divided among shards: the bytes that its requests take.
pub const SHARD_WEIGHT_OF_OBJECT: u64 = 256 << 10;

/// Milliseconds after which the result of a shard no longer says that its files are intact.
pub const SHARD_AGE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;

/// Records probed past the newest listed one in one batch: listings may be stale, a `GET` is not.
pub const PROBE_AHEAD: u64 = 4;

/// Maximum number of names that [`Load`](crate::Load) requests per step.
pub const WANT_MAX: usize = 1024;

/// Restore drills and verifications kept in the catalog state.
pub const REMEMBERED_MAX: usize = 32;

/// Maximum time that the interval between two records adds to the archive's age. It bounds the effect of clock jumps. A
/// lower limit would make archives with infrequent snapshots age too slowly.
pub const SILENCE_MAX: LivedMillis = LivedMillis(2 * 24 * 3600 * 1000);

/// Old segments, or files of row logs, that checkpoints list before some move to a history file. With the default
/// retention of seven days, there are fewer.
pub const HISTORY_OPEN_MAX: usize = 1200;

/// Entries of one history file: a week of merged files.
pub const HISTORY_ENTRIES_MAX: usize = 1000;

/// Fewer consecutive entries are not worth a file, and a request.
pub const HISTORY_ENTRIES_MIN: usize = 20;

/// Younger entries may still be merged, and are the ones that most restores need.
pub const HISTORY_AGE_MS: u64 = 24 * 3600 * 1000;

/// Maximum size of a history file: an entry has less than 2 KiB.
pub const HISTORY_FILE_BYTES_MAX: u64 = 4 << 20;

/// The cost of a month is estimated from one to two periods of this length: a week includes its quiet days.
pub const TRAFFIC_PERIOD_MS: u64 = 7 * 24 * 3600 * 1000;

/// A shorter period gives no estimate: it need not even include a merge.
pub const TRAFFIC_PERIOD_MIN_MS: u64 = 10 * 60 * 1000;

/// Length in milliseconds of the time window whose change-log segments are merged into one. A week of change log is
/// then about a thousand files.
pub const MERGE_SPAN_MS: i64 = 10 * 60 * 1000;

/// Number of index files above which they should be merged: a writer must fetch all of them before it mirrors objects.
pub const INDEX_PIECES_MAX: usize = 64;

/// An index of fewer stored bytes is always merged as a whole: that costs one request, too.
pub const INDEX_WHOLE_MERGE_BYTES: u64 = 256 << 10;

/// A part of an index file has about 700 kB, and its line in the list of parts about 350 bytes.
pub const PART_BYTES_PER_LIST_BYTE: u64 = 2000;

/// Collections that a record names; enough to recognize a Milvus, and small enough for a record every second.
pub const COLLECTIONS_NAMED_MAX: usize = 16;

/// Summaries of the newest change-log segments that the catalog state keeps.
pub const SUMMARIES_MAX: usize = 8;

/// Milliseconds without a sign of the source after which the times of its changes count as unknown. A running backup
/// records one every four seconds.
pub const OUTAGE_MS: u64 = 6000;

/// Like `OUTAGE_MS`, but after another writer has taken over: about the precision of a change's time.
pub const OUTAGE_AFTER_RESTART_MS: u64 = 1000;

/// A decrease of the number of keys by this factor counts as data loss.
pub const LOSS_KEYS_FACTOR: u64 = 10;

/// Minimum number of keys before the decrease; smaller sources are ignored.
pub const LOSS_KEYS_MIN: u64 = 100;

/// Drops of collections within this many milliseconds count as one loss, as from a script that drops one after another.
pub const LOSS_SPAN_MS: u64 = 3600 * 1000;
/// A pause of this length can separate a loss from earlier drops.
pub const LOSS_PAUSE_MS: u64 = 30_000;
/// The pause must also be this many times as long as the drops after it took to halve the collections, so that a slow script is one loss.
pub const LOSS_PAUSE_FACTOR: u64 = 3;
/// A restore goes back by default only over deletions of keys that took at most this long.
pub const LOSS_AT_ONCE_MS: u64 = 5000;

/// Maximum size of a merged file of the row log. It is streamed, but a restore reads all of it for a single message.
pub const ROWS_MERGE_BYTES_MAX: u64 = 256 << 20;

/// The row log counts as current while it is at most this many milliseconds behind the metadata. Without writes, its
/// mark is renewed every five seconds.
pub const ROWS_CURRENT_MS: u64 = 15_000;

/// A verification of a sample reads one in this many files of the row log.
pub const ROWS_SAMPLED: u8 = 20;

/// Copies of objects that the plan of a restore lists one by one: a few megabytes of JSON. Further ones are counted.
pub const PLANNED_COPIES_LISTED_MAX: usize = 10_000;

/// A gap in Milvus's queue is an open finding for this long, unless it is acknowledged earlier. Later, a rollback to the
/// gap would lose more than it restores.
pub const QUEUE_GAP_OPEN_MS: u64 = 24 * 3600 * 1000;

/// The days whose worst loss the audit has: a year, and the time to write its report.
pub const AUDITED_DAYS_MAX: usize = 400;
/// The drills in the audit: two a day for that period. Every checkpoint has them, with about 80 bytes each.
pub const AUDITED_DRILLS_MAX: usize = 800;
