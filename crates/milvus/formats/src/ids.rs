//! Typed Milvus IDs, and hybrid timestamps.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub i64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}

ids! {
    /// A database; 1 is the default database, which old values write as 0.
    DatabaseId;
    CollectionId;
    /// A partition; -1 in an L0 segment means all partitions.
    PartitionId;
    SegmentId;
    /// A field of a collection, or a column group (storage version 2).
    FieldId;
    /// One log file of a segment; 1 is the merged statistics log.
    LogId;
    /// An index defined by a user.
    IndexId;
    /// One build of an index on one segment; index file paths contain this ID.
    BuildId;
    /// A task or job: import, compaction or statistics.
    TaskId;
}

/// A segment with its collection and partition, as in keys and paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentPath {
    pub collection: CollectionId,
    pub partition: PartitionId,
    pub segment: SegmentId,
}

impl SegmentPath {
    /// The smallest path, for use as the start of a range.
    pub const MIN: SegmentPath = SegmentPath::new(i64::MIN, i64::MIN, i64::MIN);

    /// The path with these IDs.
    pub const fn new(collection: i64, partition: i64, segment: i64) -> Self {
        Self { collection: CollectionId(collection), partition: PartitionId(partition), segment: SegmentId(segment) }
    }
}

impl fmt::Display for SegmentPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.collection, self.partition, self.segment)
    }
}

/// A hybrid timestamp of Milvus: milliseconds since the Unix epoch in the upper 46 bits, a logical counter in the lower
/// 18.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HybridTs(pub u64);

impl HybridTs {
    const COUNTER_BITS: u32 = 18;

    /// The first timestamp of a millisecond since the Unix epoch.
    pub fn from_unix_ms(ms: u64) -> HybridTs {
        HybridTs(ms << HybridTs::COUNTER_BITS)
    }

    /// The last timestamp of a millisecond since the Unix epoch.
    pub fn last_of_unix_ms(ms: u64) -> HybridTs {
        HybridTs(ms.saturating_add(1).checked_mul(1 << HybridTs::COUNTER_BITS).map_or(u64::MAX, |next| next - 1))
    }

    /// Whether this is the checkpoint that marks a channel as dropped, and so no time.
    pub fn is_end(self) -> bool {
        self.0 == u64::MAX
    }

    /// The physical part, in milliseconds since the Unix epoch.
    pub fn unix_ms(self) -> u64 {
        self.0 >> HybridTs::COUNTER_BITS
    }
}

/// The physical channel of a virtual one, whose name adds `_<collection>v<shard>`.
pub(crate) fn physical_of(channel: &str) -> &str {
    channel.rsplit_once('_').map_or(channel, |(physical, _)| physical)
}

/// Parses a number exactly as Milvus prints it. Other spellings are rejected, so that parsing and printing a key gives
/// the same bytes.
pub(crate) fn canonical_number(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let canonical = match digits.as_bytes() {
        [b'0'] => text.len() == 1,
        [b'1'..=b'9', ..] => digits.bytes().all(|b| b.is_ascii_digit()),
        _ => false,
    };
    if canonical { text.parse().ok() } else { None }
}
