//! Limits and their reasons.

use std::time::Duration;

/// Largest record or block that is read. Milvus accepts requests of 256 MiB at most; a larger length is damage.
pub(crate) const RECORD_BYTES_MAX: usize = 512 << 20;

/// Memory that a message takes beside its content. It is counted, so that a batch of time ticks is bounded too.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Largest last message of a channel that a reader copies. That is mostly a time tick; 256 channels take 4 MiB at most.
pub(crate) const CACHED_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// How much a writer reads at once to compare a queue with its messages.
pub(crate) const COMPARE_BYTES: usize = 4 << 20;

/// How much a writer puts into one record, request or block. Kafka accepts 1 MB by default.
pub(crate) const WRITE_BYTES: usize = 900_000;

/// How often a read of RocksDB starts again because a flush or a compaction has replaced its files.
pub(crate) const ROCKSDB_ATTEMPTS: usize = 20;

/// Size of a page, the unit of rocksmq's retention. It is the default of `rocksmq.rocksmqPageSize`.
pub(crate) const ROCKSMQ_PAGE_BYTES: usize = 64 << 20;

/// What a batch of a broker adds to a message, beside [`MESSAGE_OVERHEAD_BYTES`].
pub(crate) const BATCH_OVERHEAD_BYTES: usize = 1024;

/// The least that is read from a broker's connection at once, if it has arrived.
pub(crate) const READ_AHEAD_BYTES: usize = 64 << 10;

/// Time for connecting to a broker, and for the login.
pub(crate) const BROKER_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a broker may be silent after any other request. It may have to load a topic, or to wait for replicas.
pub(crate) const BROKER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a restore waits for a broker that it has reached before: a restart, or the election of a leader.
pub(crate) const BROKER_OUTAGE_MAX: Duration = Duration::from_secs(120);

/// The pauses between its attempts.
pub(crate) const BROKER_FIRST_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const BROKER_LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Time that Kafka gets to replicate a write or to create a topic. It responds before [`BROKER_TRANSFER_TIMEOUT`].
pub(crate) const KAFKA_OPERATION_TIMEOUT_MS: i32 = 30_000;

/// Most messages that Pulsar may send ahead. They wait in the network, not in this process.
pub(crate) const PULSAR_PERMITS_MAX: u32 = 1000;

/// Most redirects from one broker of Pulsar to the next. Its own clients follow as many.
pub(crate) const PULSAR_REDIRECTS_MAX: usize = 20;

/// How long Pulsar may take to notice that the connection of a producer has ended.
pub(crate) const PULSAR_PRODUCER_LINGERS: Duration = Duration::from_secs(10);

/// Compressed bytes per fetch. They are decompressed at once, so this bounds memory; a larger batch arrives alone.
pub(crate) const KAFKA_FETCH_BYTES: i32 = 512 << 10;

/// How often a reader of Woodpecker lists a log that grows. A listing costs 12 times as much as a read.
pub(crate) const WOODPECKER_LISTING_EVERY: Duration = Duration::from_secs(10);

/// How often it lists an idle log. That finds only what contradicts Woodpecker's keys, and holes before the last block.
pub(crate) const WOODPECKER_IDLE_LISTING_EVERY: Duration = Duration::from_secs(600);

/// What it downloads of one log at once, in bytes and in blocks. Milvus writes blocks of up to 2 MB.
pub(crate) const WOODPECKER_READ_AHEAD_BYTES: usize = 4 << 20;
pub(crate) const WOODPECKER_BLOCKS_AT_ONCE: u32 = 32;

/// The blocks that one step of a search looks at. A segment has 1,000 by default, so three steps find any.
pub(crate) const WOODPECKER_SEARCH_PROBES: u32 = 10;

/// The logs in a bucket that are read at the same time. Milvus has 16 by default.
pub(crate) const WOODPECKER_CHANNELS_AT_ONCE: usize = 16;

/// The segments of one log that are compared with checkpoints at the same time.
pub(crate) const WOODPECKER_SEGMENTS_AT_ONCE: usize = 8;

/// Pause of a reader that has found again that a segment has no footer yet. Each attempt takes three listings.
pub(crate) const WOODPECKER_FOOTER_PAUSE: Duration = Duration::from_millis(250);

/// How long a segment of Woodpecker may lack its footer while a later one exists. It takes Milvus a few seconds.
pub(crate) const WOODPECKER_FOOTER_TIMEOUT: Duration = Duration::from_secs(120);

/// Most empty segments between two messages. Each start of Milvus can leave one; more mean wrong IDs.
pub(crate) const WOODPECKER_EMPTY_SEGMENTS_MAX: i64 = 10_000;

/// Size at which a rebuilt log of Woodpecker begins its next segment: Milvus's default. Woodpecker reads a whole
/// segment into memory when it takes it over.
pub(crate) const WOODPECKER_SEGMENT_BYTES: usize = 256 << 20;

/// Time for connecting to a server of Woodpecker, and for its response. Another server has the same entries.
pub(crate) const WOODPECKER_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const WOODPECKER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Entries that one request asks a server for. Milvus asks for as many, and the server also limits their size.
pub(crate) const WOODPECKER_ENTRIES_PER_REQUEST: i64 = 200;

/// Places in the servers' files that a reader remembers. It needs one for each server, and more while it looks back.
pub(crate) const WOODPECKER_BOOKMARKS_MAX: usize = 16;

/// How long Milvus may take to confirm the first entry of a segment to the servers that have stored it.
pub(crate) const WOODPECKER_CONFIRMATION_TIME: Duration = Duration::from_secs(1);

/// How long a reader relies on what the servers have said of their last entries. They read a whole segment for that.
pub(crate) const WOODPECKER_LAST_ENTRY_LIFETIME: Duration = Duration::from_secs(30);

/// The newest segments whose servers are asked for a segment that is newer than current keys.
pub(crate) const WOODPECKER_RECENT_SEGMENTS: usize = 8;

/// The servers that may be silent about a segment without a key. Milvus acknowledges an entry once two have it.
pub(crate) const WOODPECKER_SILENT_SERVERS_MAX: usize = 1;

/// The segments after the apparent end of a log that a rescue searches. Each failed start of a writer can leave one
/// that no server has.
pub(crate) const WOODPECKER_LATER_SEGMENTS: i64 = 8;

/// The first segments of a log that show it on a server. Milvus begins with 0, or after a restore mostly with 2.
pub(crate) const WOODPECKER_FIRST_SEGMENTS: i64 = 3;
