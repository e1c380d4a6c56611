//! All limits of this crate.

/// Maximum length of an object path in bytes: the limit of S3. A longer path in a value is treated as corruption.
pub(crate) const PATH_BYTES_MAX: usize = 1024;

/// Maximum nesting depth when editing protobuf values. Milvus's own values need four levels.
pub(crate) const WIRE_DEPTH_MAX: usize = 8;

/// Maximum number of findings of one kind listed in a report; the rest is only counted.
pub(crate) const FINDINGS_NAMED_MAX: usize = 100;

/// Maximum number of segments that a sentence names; more are only counted.
pub(crate) const SEGMENTS_NAMED_MAX: usize = 3;

/// Maximum length of a logical backup's name: the limit of milvus-backup.
pub(crate) const BACKUP_NAME_LEN_MAX: usize = 128;

/// Maximum number of rows of one log whose values are read into memory. Milvus seals a segment at 1 GB, which is a few
/// million rows.
pub(crate) const LOG_VALUES_MAX: u64 = 1 << 26;

/// Maximum number of distinct sets of segments that share rows within one partition, which bounds memory. Compaction
/// produces only a few.
pub(crate) const HOLDERS_MAX: usize = 1 << 20;

/// Maximum length of a VARCHAR value in Milvus, in bytes.
pub(crate) const TEXT_LEN_MAX: u64 = 65_535;

/// Maximum size of one block of a manifest, in bytes. An Avro container stores all lists in one block, which has a few
/// kilobytes for most segments.
pub(crate) const MANIFEST_TEXT_BYTES_MAX: usize = 16 << 20;

/// Maximum number of texts in one chunk of a Vortex file. Milvus ends a chunk at 1 MiB, and counts 16 bytes for each.
pub(crate) const TEXT_CHUNK_ROWS_MAX: u64 = 1 << 20;

/// Maximum size in bytes of those texts, with the arrays that encode them. A chunk has at least one text, of any size.
pub(crate) const TEXT_CHUNK_LEN_MAX: u64 = 1 << 30;

/// Maximum nesting depth of the layout of a Vortex file, and of the encodings of a chunk. Its writer needs eight.
pub(crate) const VORTEX_DEPTH_MAX: usize = 12;

/// Longest time between the first step of dropping a collection and the change of its state, in milliseconds.
pub(crate) const DROP_STEPS_MS: i64 = 30_000;

/// Primary keys of a collection whose state after a replay is remembered: few enough for one query.
pub(crate) const SAMPLED_KEYS_MAX: usize = 1000;

/// Memory of one segment's messages at which they become logs, in bytes: half of Milvus's own buffer, since several logs
/// are copied at once.
pub(crate) const SEGMENT_BUFFER_LEN_MAX: usize = 8 << 20;

/// Memory of all segments' messages at which those of the largest become logs, in bytes.
pub(crate) const SEGMENT_BUFFERS_LEN_MAX: usize = 64 << 20;

/// Keys in one page of the table of references. A key names up to some hundred objects.
pub(crate) const KEYS_PER_PAGE: usize = 64;

/// End times of the newest log files that a replay keeps. It needs one, but must skip those that stand for "unknown".
pub(crate) const LOG_ENDS_KEPT: usize = 100_000;

/// Segments in one page of their table. Each takes about a kilobyte, and up to 32 pages are in memory.
pub(crate) const SEGMENTS_PER_PAGE: usize = 128;

/// Ticks of one channel that wait for an open transaction. Milvus writes five a second, and gives a transaction up after
/// ten seconds without a message. Older ones are left out, which only delays the consumers.
pub(crate) const HELD_TICKS_MAX: usize = 1000;
/// The messages of a channel among which a resent one is recognized. Pulsar's client has at most 1,000 without a response.
pub(crate) const RESENT_MESSAGES_MAX: usize = 4_096;

/// Milvus remembers an import that a restore has failed for this long: as long as a broker keeps its commit by default.
pub(crate) const FAILED_IMPORT_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Deletes in one delta log that a restore writes: about 25 MB of text.
pub(crate) const DELETES_PER_LOG: usize = 500_000;

/// A rebuilt queue repeats flushed deletes of at most this long before their checkpoint. Milvus compacts L0 segments
/// within minutes; the limit keeps one that is stuck from making a restore read days of the row log.
pub(crate) const REPEATED_DELETES_AGE_MAX_MS: u64 = 60 * 60 * 1000;

/// Dropped fields of a collection that are considered. It bounds the memory for a damaged `max_field_id`.
pub(crate) const DROPPED_FIELDS_MAX: usize = 65_536;
