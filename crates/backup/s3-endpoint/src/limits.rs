//! Sizes and time limits.

use std::time::Duration;

/// Bytes that are read from or written to a file at once. Each open request holds about three such blocks.
pub(crate) const BLOCK_LEN: usize = 512 << 10;
/// Downloads from the origin at once, which bounds their memory. Further ones wait.
pub(crate) const DOWNLOADS_MAX: usize = 16;
/// Objects that are read ahead of a request: Milvus loads about eight slices of an index at once.
pub(crate) const READ_AHEAD_OBJECTS: usize = 8;
/// Time for which they stay in memory without a request.
pub(crate) const READ_AHEAD_KEPT: Duration = Duration::from_secs(10);
/// Memory for objects; half of it may be read ahead of one request.
pub(crate) const MEMORY_CACHE_LEN: u64 = 128 << 20;
/// Bytes per second of one download from which the origin counts as fast. Meant to exceed a cloud bucket's rate.
pub(crate) const FAST_ORIGIN_RATE: f64 = 150e6;
/// What is read ahead of a fast origin, and kept of it: one slice of an index. More is slower.
pub(crate) const FAST_ORIGIN_LEN: u64 = 16 << 20;
/// Names in a folder that are considered for read-ahead: an index of 16 GiB.
pub(crate) const READ_AHEAD_NAMES: usize = 1024;
/// What a cached object counts at least, so that the size of the cache also bounds the number of files.
pub(crate) const CACHED_LEN_MIN: u64 = 16 << 10;
/// Names that are remembered as requested before. With more, all are forgotten.
pub(crate) const SEEN_NAMES_MAX: usize = 100_000;
/// Blocks of one range that are downloaded at once, to hide the origin's latency.
pub(crate) const BLOCKS_AT_ONCE: usize = 4;
/// Largest object without room in the cache that waits for its verification in memory, and not in a file.
pub(crate) const UNCACHED_IN_MEMORY_LEN_MAX: u64 = 1 << 20;
/// Most names that are taken from the origin at once.
pub(crate) const ORIGIN_NAMES_AT_ONCE: usize = 256;
/// Memory for pages of the overlay's table, which is read only at the start.
pub(crate) const TABLE_CACHE_LEN: usize = 4 << 20;
/// Open connections: Milvus uses up to 200 per process.
pub(crate) const CONNECTIONS_MAX: usize = 2048;
/// Time until a connection without a request is closed.
pub(crate) const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// Names in one page of a listing, as in S3.
pub(crate) const LIST_PAGE_MAX: i32 = 1000;
/// Parts of an upload, as in S3.
pub(crate) const PARTS_MAX: i32 = 10_000;
/// Size of every part but the last, as in S3.
pub(crate) const PART_LEN_MIN: u64 = 5 << 20;
/// Size of one request's body, as in S3.
pub(crate) const BODY_LEN_MAX: u64 = 5 << 30;
/// Age at which an incomplete upload is deleted at the next start.
pub(crate) const UPLOAD_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
