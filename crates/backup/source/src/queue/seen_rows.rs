//! Counts the inserts that were read of each segment, and finds flushed rows that are not among them. Pure.

use std::collections::BTreeMap;

use eyrie_archive::rows::millis_of;
use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::{ChannelMark, UnseenRows};
use eyrie_milvus_formats::ids::SegmentId;
use eyrie_milvus_formats::wal::{FlushedRows, Rows};

/// The inserts that this process has read.
#[derive(Debug)]
pub struct SeenRows {
    /// An earlier process may have read those up to this time.
    since_ms: UnixMillis,
    /// Before 2.6, Milvus can store a message twice, so only a segment without any insert proves something.
    compares_counts: bool,
    counts: BTreeMap<SegmentId, u64>,
    /// The time of the last one in each channel.
    newest_ms: BTreeMap<String, UnixMillis>,
    /// The time of each channel's last message that was not understood, and so may have been an insert.
    unknown_ms: BTreeMap<String, UnixMillis>,
}

impl SeenRows {
    pub(super) fn new(since_ms: UnixMillis, is_streaming: bool) -> Self {
        Self {
            since_ms,
            compares_counts: is_streaming,
            counts: BTreeMap::new(),
            newest_ms: BTreeMap::new(),
            unknown_ms: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, channel: &str, rows: Rows, at_ms: UnixMillis) {
        let count = self.counts.entry(rows.path.segment).or_default();
        *count = count.saturating_add(rows.count);
        self.newest_ms.insert(channel.to_owned(), at_ms);
    }

    pub(super) fn add_unknown(&mut self, channel: &str, at_ms: UnixMillis) {
        self.unknown_ms.insert(channel.to_owned(), at_ms);
    }

    /// Compares a flush with its channel, which must have been read to its end since.
    pub fn find_unseen(&mut self, flushed: &FlushedRows, channel: Option<&ChannelMark>) -> Option<UnseenRows> {
        let seen = self.counts.get(&flushed.segment).copied().unwrap_or(0);
        if flushed.is_final {
            self.counts.remove(&flushed.segment);
        }

        let from_ms = millis_of(flushed.from);
        let channel = channel.filter(|channel| from_ms > self.since_ms && from_ms >= channel.since_ms)?;
        let is_understood = self.unknown_ms.get(&channel.name).is_none_or(|unknown_ms| *unknown_ms < from_ms);
        let is_provable = is_understood && (seen == 0 || self.compares_counts && flushed.is_final);
        (is_provable && seen < flushed.count).then(|| UnseenRows {
            channel: channel.name.clone(),
            segment: flushed.segment.0,
            count: flushed.count - seen,
            from_ms,
            to_ms: millis_of(flushed.to),
        })
    }

    /// Whether the segment's channel has later inserts: it is in use, and will not get these rows any more.
    pub fn has_passed(&self, unseen: &UnseenRows) -> bool {
        self.newest_ms.get(&unseen.channel).is_some_and(|newest_ms| *newest_ms > unseen.to_ms)
    }
}
