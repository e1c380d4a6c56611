//! Limits of this crate, each with its reason.

use std::time::Duration;

/// Timeout of a flush.
pub const FLUSH_LIMIT: Duration = Duration::from_secs(1800);
/// Attempts to list a collection's segments while compaction removes some of them.
pub const SEGMENT_ATTEMPTS: u32 = 10;
/// Segments per describe request.
pub const SEGMENTS_ASKED: usize = 100;
/// How long a snapshot export may make no progress before it counts as failed.
pub const EXPORT_SILENCE_MAX: Duration = Duration::from_secs(1800);
/// Attempts to drop a snapshot that Milvus still uses for the export that has just finished.
pub const SNAPSHOT_DROP_ATTEMPTS: u32 = 10;
/// Delay between these attempts.
pub const SNAPSHOT_DROP_PAUSE: Duration = Duration::from_secs(1);
/// How long an import may make no progress.
pub const IMPORT_SILENCE_MAX: Duration = Duration::from_secs(1800);
/// Concurrent imports per collection: Milvus processes a few at a time and rejects more than 65536.
pub const IMPORTS_WAITING: usize = 32;
/// Segments per import of a restore from the archive, as by default in milvus-backup.
pub const STAGED_SEGMENTS_PER_IMPORT: usize = 256;
/// Characters of a collection's name that are kept before a suffix: Milvus allows 255 in all.
pub const NAME_STEM_LEN_MAX: usize = 200;
/// Timeout of a request to Milvus's etcd.
pub const ETCD_CALL_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of such a response in bytes: the entry of a segment has a few hundred bytes.
pub const ETCD_ANSWER_LEN_MAX: usize = 64 << 20;
/// How long to wait for the replicate configuration of a new secondary.
pub const SECONDARY_TIMEOUT: Duration = Duration::from_secs(30);
/// Segments per import into a secondary, as in milvus-backup.
pub const SECONDARY_SEGMENTS_PER_IMPORT: usize = 256;
/// Polling interval for the checkpoint of a channel that confirms nothing.
pub const REPLICATE_CHECKPOINT_POLL: Duration = Duration::from_secs(2);
/// How long a channel may leave sent messages unconfirmed.
pub const REPLICATE_SILENCE_MAX: Duration = Duration::from_secs(600);
/// How long an index build or a load after a restore may make no progress.
pub const LOAD_SILENCE_MAX: Duration = Duration::from_secs(600);
/// Duration of a garbage collection pause; renewed after a third of it.
pub const GC_PAUSE: Duration = Duration::from_secs(900);
/// Maximum size of a metadata file or manifest in bytes: 100,000 segments of 20 fields take about 300 MB.
pub const META_LEN_MAX: u64 = 2 << 30;
/// Maximum size of a binlog that is read to count its rows, in bytes: Milvus closes binlogs at 16 MB, compaction writes
/// up to 64 MB.
pub const LOG_LEN_MAX: u64 = 1 << 30;
/// The largest file that a restore converts. A column group can be as large as its segment, which is 2 GiB with DiskANN.
pub const CONVERTED_FILE_LEN_MAX: u64 = 4 << 30;
/// Approximate size of the parts of a column group that are fetched at once, and of the binlogs that are made from it.
pub const COLUMN_PART_LEN: u64 = 32 << 20;
/// Maximum number of rows of a binlog that is made from a column group. It limits the memory for repeated strings,
/// whose size a footer does not tell.
pub const COLUMN_PART_ROWS: u64 = 16_384;
/// Bytes read from the end of a file with long texts for its footer, which has about a kilobyte for each MiB of text.
pub const LONG_TEXT_TAIL_LEN: u64 = 256 << 10;
/// Chunks of such files that the conversion of one segment reads concurrently: each has about 1 MiB.
pub const LONG_TEXT_READS: usize = 8;
/// Bytes read from the start of a binlog for its descriptor, which takes a few hundred.
pub const LOG_HEAD_LEN: u64 = 4 << 10;
/// Bytes read from the end of a binlog for the Parquet footer: usually a few hundred, a few thousand with statistics of
/// long texts.
pub const LOG_TAIL_LEN: u64 = 28 << 10;
/// Maximum number of binlogs per collection in a salvage: each takes about 100 bytes of memory.
pub const SALVAGE_LOGS_MAX: u64 = 20_000_000;
/// Binlogs whose header and footer are read concurrently.
pub const SALVAGE_READS: usize = 32;
/// Segments whose keys and timestamps are read concurrently: each may have millions of rows.
pub const SALVAGE_SEGMENTS_READ: usize = 4;
/// Memory limit for the rows and deletes of one key partition, in bytes. Larger data is scanned in several passes.
pub const KEY_SCAN_LEN_MAX: u64 = 1 << 30;
/// Segments that are rewritten and imported concurrently: each holds one binlog in memory twice.
pub const SALVAGE_IMPORTS: usize = 4;
/// Binlogs, and segments with deletes, that a restore reads concurrently: a rewritten binlog is in memory twice.
pub const RESTORE_LOGS_READ: usize = 4;
/// Rows times deletes of a segment above which Milvus 2.4 and 2.5 get only its live rows: their import compares every row
/// with every delete, which takes seconds at this number.
pub const DELETE_COMPARISONS_MAX: u64 = 100_000_000;
/// Bytes of text in one request to Milvus's analyzer. Its response can be ten times as large.
pub const ANALYZED_LEN_MAX: usize = 256 << 10;
/// How long to search Milvus's storage for the keys of a new collection before they count as missing: compaction may
/// move them meanwhile.
pub const READ_BACK_LIMIT: Duration = Duration::from_secs(120);
/// The primary keys that one query asks for.
pub const KEYS_PER_QUERY: usize = 4096;
/// A count that may rightly be below that of an import is final once it has not changed for so long.
pub const COUNT_SETTLES_WITHIN: Duration = Duration::from_secs(30);
/// Tasks that the REST API remembers; the oldest finished ones are deleted first.
pub const TASKS_KEPT: usize = 1000;
/// Characters in the ID of a task, which is a part of a file's name.
pub const TASK_ID_LEN_MAX: usize = 128;
/// Open connections of the REST API; far fewer than the usual limit of 1024 files, which its tasks need, too.
pub const REST_CONNECTIONS_MAX: usize = 256;
/// Time until a connection without a request is closed.
pub const REST_IDLE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of folders searched for Milvus's root path: takes a few seconds on a remote store.
pub const FOLDERS_SEARCHED_MAX: usize = 300;
/// Maximum depth of this search: `minio.rootPath` rarely has more than two components.
pub const FOLDERS_SEARCHED_DEPTH: usize = 3;
/// Timeout of this search.
pub const ROOTS_SEARCH_LIMIT: Duration = Duration::from_secs(30);
