//! Limits of this crate and the reason for each.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Longest object name in bytes (S3's limit).
pub const KEY_BYTES_MAX: usize = 1024;
/// Longest component of an object name between two slashes, in bytes (the limit of common file systems).
pub const KEY_COMPONENT_BYTES_MAX: usize = 255;
/// Largest object that is read into memory at once, in bytes, unless the caller sets another limit.
pub const READ_BYTES_MAX: u64 = 64 << 20;
/// Largest object for create-if-absent, in bytes: it is compared in memory when a response was lost.
pub const CREATE_BYTES_MAX: usize = 64 << 20;
/// Part size of streamed writes in bytes. Smaller objects are written in one call. Objects of more than 10,000 such
/// parts use larger parts.
pub const PART_BYTES: usize = 8 << 20;
/// Most parts per object (S3's limit).
pub const PARTS_MAX: u64 = 10_000;
/// Parts of one object that are uploaded to S3 concurrently, at most. One connection carries about 100 MB/s at 50 ms.
pub const PARTS_AT_ONCE: usize = 4;
/// Like `PARTS_AT_ONCE`, for other stores, whose writes share no limit.
pub const UNSHARED_PARTS_AT_ONCE: usize = 2;
/// Parts that all writes of a process to S3 have in memory beyond one each. Without such a spare part, a write reads nothing
/// while it sends. Fewer writes than [`PARALLEL`] get the memory of the others, up to the end of this range.
pub const SPARE_PARTS: RangeInclusive<usize> = 2..=8;
/// Buffers of parts that are kept for the next part: those of all concurrent writes, whose responses may come at once.
/// A new one is allocated only if none is free, so this does not raise the peak.
pub const FREE_PARTS_MAX: usize = PARALLEL + *SPARE_PARTS.start();
/// Largest object that S3 copies in one call, in bytes.
pub const SERVER_COPY_BYTES_MAX: u64 = 5 << 30;
/// Part size of a server-side copy of a larger object, in bytes.
pub const SERVER_COPY_PART_BYTES: u64 = 1 << 30;
/// From this size on, bytes are hashed on a blocking thread: about 50 µs of work, several times the cost of the
/// handover.
pub const HASHED_APART_BYTES: usize = 128 << 10;
/// Bytes per file read.
pub const BUFFER_BYTES: usize = 1 << 20;
/// Buffers of that size that are kept for reuse: as many as copies usually run concurrently.
pub const POOLED_BUFFERS: usize = 32;
/// Maximum folder depth of a listing, so that mount loops end.
pub const FOLDER_DEPTH_MAX: usize = 128;
/// Older temporary files belong to a crashed process. The next listing of their folder removes them.
pub const STALE_TEMPORARY_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// Attempts per call, including the first.
pub const RETRY_ATTEMPTS: u32 = 8;
/// Maximum total duration of all attempts of one call.
pub const RETRY_TOTAL: Duration = Duration::from_secs(120);
/// Pause before the second attempt. It doubles for each further attempt, and half of it is jitter.
pub const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Longest pause between two attempts.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long one call of a long copy waits for a store that throttles it. After that, the store is of no use.
pub const THROTTLED_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Longest delay of a new call to a store that throttles. Records have it too, so it is short.
pub const THROTTLED_DELAY_MAX: Duration = Duration::from_secs(1);
/// Each throttled response doubles that delay, and this time halves it: the rate settles just below the store's limit.
pub const THROTTLED_DELAY_HALF_LIFE: Duration = Duration::from_secs(5);
/// Shorter throttling is usual, and is not reported.
pub const THROTTLING_WARNING_AFTER: Duration = Duration::from_secs(5);
/// Interval at which the warning is repeated.
pub const THROTTLING_WARNING_EVERY: Duration = Duration::from_secs(60);
/// Time without a throttled response after which throttling counts as over: longer than the pauses that stores ask for.
pub const THROTTLING_ENDS_AFTER: Duration = Duration::from_secs(120);
/// Under a rate limit, larger transfers of metadata wait for smaller ones: parts of snapshots for records and rows.
pub const FIRST_LANE_BYTES_MAX: usize = 1 << 20;
/// The share of a rate limit that urgent transfers get while others wait, so that those do not starve.
pub const LANE_SHARE: f64 = 0.75;
/// Attempts of a copy that failed midway because a store became unavailable. Each has its own retry budget.
pub const COPY_ATTEMPTS: u32 = 3;
/// In stores without conditional writes: how long after its claim a writer may still write the object. Allows for
/// several calls on a slow connection.
pub const CLAIM_WORK_MAX: Duration = Duration::from_secs(20);
/// Claims of this age are ignored. Three times [`CLAIM_WORK_MAX`], to allow for writes that are still in flight.
pub const CLAIM_DEAD_AFTER: Duration = Duration::from_secs(60);
/// How long a writer waits for other claims: longer than an abandoned claim needs to expire.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(150);
/// Pause between two checks of other claims.
pub const CLAIM_POLL: Duration = Duration::from_millis(50);
/// Claims can't exclude concurrent writers in a store whose listings show a new object later than this.
pub const LISTING_LAG_MAX: Duration = Duration::from_secs(5);
/// Time without a response after which an attempt fails.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Slowest supported upload per call: 16 concurrent calls work on a 2 Mbit/s connection.
pub const SLOWEST_BYTES_PER_SEC: u64 = 16 << 10;
/// Slowest supported copy within a store.
pub const SLOWEST_SERVER_COPY_BYTES_PER_SEC: u64 = 4 << 20;
/// Interval for polling the status of an Azure copy.
pub const STORE_COPY_ASKED_EVERY: Duration = Duration::from_secs(1);
/// Timeout for opening a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Connect timeout for services on this machine or in its cluster. It is short because most machines have none.
pub const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of one call to a credentials service.
pub const CREDENTIALS_CALL_LIMIT: Duration = Duration::from_secs(10);
/// Time for the program of `credential_process`, which may wait for a person.
pub const CREDENTIALS_PROCESS_LIMIT: Duration = Duration::from_secs(50);
/// Minimum interval between requests to a credentials service after a rejection.
pub const CREDENTIALS_PAUSE: Duration = Duration::from_secs(10);
/// Largest store response that is not object data, in bytes: a listing page has 1000 escaped names of up to 1024 bytes.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Default number of concurrent calls: enough to hide the latency of a remote store.
pub const PARALLEL: usize = 16;
/// Small reads that run at once for each of these calls. They hold little memory, and mostly wait.
pub const SMALL_READS_PER_CALL: usize = 16;
/// Expected names in a range of a listing: a page of 1,000 then also has a few others, and the first of the next range.
pub const LISTED_RANGE_LEN: usize = 900;
/// Names of one such range that are kept in memory ahead of their turn: about 2 MB.
pub const LISTED_AHEAD_MAX: usize = 8000;
/// Versions whose IDs are kept for the earlier state of a bucket: about 30 MB. Any other takes one more request.
pub const VERSIONS_REMEMBERED_MAX: usize = 100_000;
/// Most concurrent calls, to limit sockets and memory. Each may hold a part.
pub const PARALLEL_MAX: usize = 256;
/// Plain bytes per step of encryption or decryption: they stay in the processor's cache between hash and cipher.
pub const SEAL_BLOCK_BYTES: usize = 256 << 10;
/// Blocks that are buffered between the threads that decrypt one file.
pub const SEAL_BLOCKS_AHEAD: usize = 1;
/// Bytes at the start of a file that are compressed to see whether compression pays off.
pub const SEAL_SAMPLE_BYTES: usize = 64 << 10;
/// Compression and encryption add less than this part of the plain bytes, beside a header: zstd 1/256, age 1/4096.
pub const SEAL_GROWTH_DIVISOR: u64 = 128;
/// Longest header of an encrypted file, in bytes: enough for about 500 recipients.
pub const SEAL_HEADER_BYTES_MAX: u64 = 128 << 10;
/// How long key rings are not read again, although no key matches a file.
pub const KEY_RINGS_KEPT_FOR: Duration = Duration::from_secs(10);
/// zstd's default: compresses metadata to a seventh, at several hundred MB/s.
pub const ZSTD_LEVEL: i32 = 3;
/// Largest accepted zstd window (16 MiB). This program writes 2 MiB windows. The limit bounds memory for foreign files.
pub const ZSTD_WINDOW_LOG_MAX: u32 = 24;
/// Failures per mirror run that are kept with their message. All are counted.
pub const FAILURES_KEPT: usize = 100;
/// Objects that one request deletes; S3 allows no more.
pub const DELETE_BATCH_MAX: usize = 1000;
/// Listed names between two progress reports.
pub const LISTED_BETWEEN_REPORTS: u64 = 500;
/// Names to list when checking for a single object. It sorts first among the names that start with its own.
pub const LISTED_FOR_ONE: usize = 1000;
/// Interval of byte progress reports in a mirror run.
pub const MIRROR_PROGRESS_EVERY: Duration = Duration::from_millis(200);
/// A continuous mirror pauses for at least this multiple of its listing time, to limit the load on the stores.
pub const WATCH_REST_FACTOR: u32 = 2;
/// Longest pause of a continuous mirror after failed rounds.
pub const WATCH_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Heartbeat interval of a lock; after three missed heartbeats it is stale.
pub(crate) const LOCK_HEARTBEAT_EVERY: Duration = Duration::from_secs(20);
/// A lock of this host is stale after so long without a heartbeat, even if a process has its owner's ID: IDs are reused.
pub(crate) const LOCAL_LOCK_SILENCE_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of successive stale locks under one name.
pub(crate) const STALE_LOCKS_MAX: usize = 1000;
/// Maximum size of a lock, which has a name and two times.
pub(crate) const LOCK_LEN_MAX: u64 = 1 << 20;
