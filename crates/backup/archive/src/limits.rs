//! Limits of this crate, with reasons.

use std::time::Duration;

/// Largest document (an object that lists others, for a segment or snapshot): usually some kilobytes, with thousands of
/// files some megabytes.
pub const DOCUMENT_BYTES_MAX: u64 = 64 << 20;
/// Stack of a thread of the backup: that of the main thread. Unoptimized, a restore needs more than the default of 2 MiB.
pub(crate) const THREAD_STACK_LEN: usize = 8 << 20;
/// Interval at which a deleting writer renews its sign of activity.
pub const STILL_HERE_EVERY: Duration = Duration::from_secs(15);
/// Interval at which an active writer updates the pin file.
pub(crate) const PIN_EVERY: Duration = Duration::from_secs(10);
/// Largest message accepted from etcd: its default limit for requests is 1.5 MiB, but it is configurable.
pub const MESSAGE_LEN_MAX: usize = 256 << 20;
/// A change-log segment is closed when keys and values reach this size: about once a second at some thousand changes a
/// second, which limits the number of syncs in the archive.
pub(crate) const SEGMENT_LEN: usize = 4 << 20;
/// A change-log segment is closed this long after its first event: including the upload, the archive lags by less than
/// two seconds.
pub(crate) const SEGMENT_AGE: Duration = Duration::from_secs(1);
/// Default age of a segment in which only Milvus's clock and checkpoints change. With the 3 s to the next such change,
/// there is a record every half of [`WRITER_QUIET`].
pub const IDLE_AGE_MS: u64 = 27_000;
/// With a greater one, a slow request could make the writer look inactive.
pub const IDLE_AGE_MAX_MS: u64 = 40_000;
/// Largest segment that is decoded: a revision is never split, and a request has at most some MiB.
pub(crate) const SEGMENT_LEN_MAX: usize = 512 << 20;
/// Records that are listed from the start, in two requests. With more, a search for the newest is quicker.
pub const RECORDS_LISTED_MAX: usize = 2000;
/// Largest file that is read ahead: a larger one takes longer to transfer than to request.
pub(crate) const PREFETCHED_FILE_LEN_MAX: u64 = 1 << 20;
/// Bytes that are read ahead at once.
pub(crate) const PREFETCHED_LEN_MAX: u64 = 32 << 20;
/// Bytes of the row log that wait in the temporary folder. Further files are downloaded for each reading.
pub(crate) const ROWS_CACHE_LEN_MAX: u64 = 4 << 30;
/// The cached files of the row log take at most a quarter of the folder's free space, since the command needs the rest for
/// what it makes of them.
pub(crate) const ROWS_CACHE_SPACE_DIVISOR: u64 = 4;
/// Largest file of the row log whose download counts as a small read.
pub(crate) const ROWS_SMALL_FILE_LEN_MAX: u64 = 64 << 10;
/// Larger ones that are downloaded at once, for each of a bucket's `parallel` calls. The connection of each keeps a
/// buffer of up to 400 kB.
pub(crate) const ROWS_LARGE_FETCHES_PER_CALL: usize = 4;
/// Time for which the steps of one command share their reading of the catalog; replaced files last longer.
pub(crate) const READING_SHARED_FOR: Duration = Duration::from_secs(10);
/// Files of each kind that `check` and `take` look up: segments, files of the row log, and the oldest, the newest and
/// the largest objects.
pub(crate) const PROBED_OF_EACH_KIND: usize = 8;
/// Stored bytes of index files that they read for that.
pub(crate) const PROBED_INDEX_LEN_MAX: u64 = 16 << 20;
/// Names in each folder that are examined for the remains of an archive: one request.
pub(crate) const REMAINS_LISTED_MAX: usize = 1000;
/// A writer whose last record is older than this counts as inactive. A tail writes at least every
/// `PROGRESS_RECORD_EVERY`.
pub const WRITER_QUIET: Duration = Duration::from_secs(60);
/// A larger clock difference between two machines is reported.
pub const CLOCKS_APART_SECS: i64 = 5;

/// Block size for reading files to upload.
pub const PACK_BLOCK_LEN: usize = 256 * 1024;
/// Reads of an index file before it counts as damaged: a truncated response is not damage.
pub(crate) const INDEX_READS: u32 = 2;
/// Largest object that is read to determine its length: S3's maximum. It is hashed as a stream, not held in memory.
pub(crate) const OBJECT_LEN_MAX: u64 = 5 << 40;
/// Largest archive file that is decoded in memory: index files and change-log segments are much smaller.
pub const UNPACK_LEN_MAX: u64 = 512 << 20;
/// Largest object that is copied through memory, and created under its plain name.
pub const SMALL_OBJECT_LEN_MAX: u64 = 4 << 20;
/// Characters of the archive's address in the name of its pin file: enough to recognize it, and within the limit of 255
/// bytes for a file name including the hash.
pub(crate) const PIN_ADDRESS_CHARS: usize = 100;
/// Change-log segments downloaded in parallel, to hide latency; each may be as large as a merged segment (64 MiB).
pub const TAIL_FETCHES: usize = 8;
/// Bytes of a pack that are read with one request: all of a full one. Few such ranges are in memory at once.
pub(crate) const PACK_READ_LEN_MAX: u64 = 20 << 20;
/// Unwanted bytes between two objects of a pack that are read to save a request: about what its latency would transfer.
pub(crate) const PACK_READ_GAP_MAX: u64 = 512 << 10;
/// Objects that are read with one such request, so that their entries need little memory.
pub(crate) const PACK_READ_OBJECTS_MAX: usize = 4096;
/// From this many objects on, their existence is checked by a listing instead of a request for each.
pub const CHECKED_BY_LISTING_MIN: u64 = 100;
/// Names in a listing that cost as much as one request for an object.
pub const LISTED_PER_REQUEST: u64 = 100;
/// Places at which a moved object is looked for: one that is outdated, the current one, and one after a further move.
pub(crate) const MOVES_FOLLOWED_MAX: usize = 3;
/// Time for which it is not asked again whether the objects of a missing file have moved.
pub(crate) const MOVES_CHECKED_EVERY: Duration = Duration::from_secs(10);
/// Largest file of a key ring that is read: a ring must fit into a record.
pub(crate) const KEY_FILE_LEN_MAX: u64 = 1 << 20;
/// Smaller objects get only a SHA-256 in the index: it takes less time than the request for them.
pub(crate) const CHECKSUMMED_LEN_MIN: u64 = 256 << 10;
/// Blocks of an object that get a hash each, as far as their size allows: 512 bytes in its entry.
pub(crate) const BLOCKS_WANTED: u64 = 16;
/// Smallest block, and the unit of larger ones: it takes about as long as the request for it.
pub(crate) const BLOCK_LEN_MIN: u64 = 1 << 20;
/// Largest block, and a power of two. Each download holds one in memory until it is verified.
pub(crate) const BLOCK_LEN_MAX: u64 = 8 << 20;

/// Limits of the settings in the record of a full snapshot, as stored and as text. Milvus's own file takes a tenth of that.
pub(crate) const SETUP_STORED_LEN_MAX: usize = 128 << 10;
pub(crate) const SETUP_LEN_MAX: u64 = 16 << 20;

/// Smallest `milvus.max-unflushed`: since 2.4, Milvus allows one flush of a collection in ten seconds.
pub(crate) const MAX_UNFLUSHED_MIN_MS: u64 = 10_000;

/// A part of the row log is closed at this size. It is in memory three times while it is stored.
pub const ROWS_PART_LEN: usize = 8 << 20;
/// Largest part that is decoded: a message is never split, and Milvus limits a request to 512 MiB.
pub(crate) const ROWS_PART_LEN_MAX: u64 = 1 << 30;
/// Memory that is reserved for a part by the length in its frame, which is not verified yet.
pub(crate) const ROWS_PART_RESERVED_LEN_MAX: u64 = 32 << 20;

/// Parts of an index file that are transferred at once.
pub(crate) const INDEX_PARTS_AT_ONCE: usize = 3;

/// Size in bytes at which a pack is full: one request to store it, and cheap to write again.
pub(crate) const PACK_LEN: usize = 16 << 20;

/// Number of objects at which a pack is full, so that its table of contents stays small.
pub(crate) const PACK_OBJECTS_MAX: usize = 4096;

/// Maximum size in bytes of a pack's table of contents: twice that of a full one with the longest names.
pub(crate) const PACK_CONTENTS_LEN_MAX: usize = 32 << 20;

/// Attempts at a listing of the catalog that breaks off.
pub(crate) const LISTING_ATTEMPTS: u32 = 4;

/// A listing is only begun again within this time, so that an unreachable store is not waited for several times.
pub(crate) const LISTING_RETRIED_WITHIN: Duration = Duration::from_secs(1);

/// A reader whose pin is further behind than this many records follows the checkpoints back to it.
pub(crate) const PIN_BEHIND_MAX: u64 = 1024;

/// A full snapshot waits this long for Milvus to say whether it asks for a login.
pub(crate) const LOGIN_PROBE_LIMIT: std::time::Duration = std::time::Duration::from_secs(2);
