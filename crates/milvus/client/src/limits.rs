//! Limits of this crate, each with its reason.

use std::time::Duration;

/// Timeout of a Milvus call: a flush or a new collection takes seconds on a busy cluster.
pub const MILVUS_CALL_LIMIT: Duration = Duration::from_secs(60);
/// Timeout of connecting to Milvus.
pub const MILVUS_DIAL_LIMIT: Duration = Duration::from_secs(10);
/// Attempts of a call that is read-only or idempotent.
pub const MILVUS_READ_ATTEMPTS: u32 = 6;
/// First delay before a retry; doubles with each attempt.
pub const MILVUS_PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Maximum delay between retries.
pub const MILVUS_PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long rate-limited calls are retried: by default Milvus allows one flush of a collection in ten seconds.
pub const MILVUS_RATE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum size of a Milvus response in bytes: the segments of a large collection take about 60 bytes each.
pub const MILVUS_ANSWER_LEN_MAX: usize = 256 << 20;
/// Maximum polling interval for operations in Milvus.
pub const MILVUS_POLL: Duration = Duration::from_millis(250);
/// First polling interval for operations that are often fast; doubles up to [`MILVUS_POLL`].
pub const MILVUS_POLL_FIRST: Duration = Duration::from_millis(10);
