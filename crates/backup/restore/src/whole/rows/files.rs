//! The files whose messages a restore replays, and where each comes from.
//!
//! ```text
//! [ the log before a gap ]  gap  [ the row log ][ the rest of the old queue ]
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use eyrie_archive::findings::RowWarning;
use eyrie_archive::rows::millis_of;
use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::RowFile;
use eyrie_catalog::rows::{RowLog, RowReach};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{LogPositions, Replay};
use eyrie_milvus_formats::{QueueKind, Roots};
use eyrie_milvus_queues::{QueueConfig, kind_of_type};

use super::archived::warn_of_skipped;
use super::{ArchivedRows, RowSource};
use crate::limits::{RESCUE_UNNOTICED_MS, STOPPED_CLOCK_MARGIN_MS};
use crate::whole::rows::rescue::RescuedRows;

/// A file with messages.
#[derive(Debug, Clone)]
pub(crate) struct LogFile {
    pub(crate) file: RowFile,
    pub(crate) origin: Origin,
}

/// Where a file comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The row log that a gap has ended.
    BeforeGap,
    /// The row log.
    #[default]
    Archive,
    /// The old queue.
    Rescued,
}

/// Divides the messages between the logs on both sides of a gap, which may overlap in some channels.
#[derive(Debug)]
pub(super) struct Seam {
    /// The messages of the earlier log are taken up to this time.
    earlier_until_ms: UnixMillis,
    /// The archive has all writes up to this time.
    gap_start_ms: UnixMillis,
    /// From this time on, the later one has all channels.
    gap_end_ms: UnixMillis,
    /// The old queue begins at these times, by channel.
    later_since_ms: BTreeMap<String, UnixMillis>,
}

impl LogFile {
    /// A file of the row log.
    pub(crate) fn archived(file: RowFile) -> Self {
        Self { file, origin: Origin::Archive }
    }

    pub(super) fn all_of(reach: &RowReach<'_>, origin: Origin) -> Vec<Self> {
        reach.files.iter().map(|one| Self { file: one.file.clone(), origin }).collect()
    }
}

impl Seam {
    /// The seam of a log that began after a gap, with the files before that.
    pub(super) fn find(
        source: &RowSource<'_>,
        later: &RowReach<'_>,
        checkpoint_ms: UnixMillis,
    ) -> (Option<Self>, Vec<LogFile>) {
        let Some(gap_end_ms) = later.log.gap_after(checkpoint_ms) else { return (None, Vec::new()) };
        let earlier = source.catalog.row_reach_before(source.line, later.log, checkpoint_ms);
        let earlier_until_ms = earlier.as_ref().map_or(checkpoint_ms, |reach| reach.complete_ms);

        // a later message in one channel of the streaming service says nothing about the others
        let streaming = earlier.as_ref().filter(|reach| reach.log.start.is_streaming);
        let read_until_ms = streaming.map_or(earlier_until_ms, |reach| reach.log.mark.until_ms.max(checkpoint_ms));
        let gap_start_ms = earlier_until_ms.min(read_until_ms);

        let first_periods = later.log.channels.iter().rev();
        let later_since_ms = first_periods.map(|period| (period.name.clone(), period.since_ms)).collect();
        let files = earlier.map(|reach| LogFile::all_of(&reach, Origin::BeforeGap));
        (Some(Self { earlier_until_ms, gap_start_ms, gap_end_ms, later_since_ms }), files.unwrap_or_default())
    }

    /// The warning about the gap.
    pub(super) fn to_warning(&self) -> RowWarning {
        RowWarning::Gap { from_ms: self.gap_start_ms, to_ms: self.gap_end_ms }
    }

    /// Whether a request of this time is taken from a file of this origin.
    pub(super) fn takes(&self, origin: Origin, channel: &str, time: HybridTs) -> bool {
        let is_in_later = self.later_since_ms.get(channel).is_none_or(|since_ms| millis_of(time) >= *since_ms);
        match origin {
            Origin::BeforeGap => !is_in_later && millis_of(time) <= self.earlier_until_ms,
            Origin::Archive | Origin::Rescued => is_in_later,
        }
    }
}

impl ArchivedRows {
    /// No messages yet, for these keys of a Milvus with this kind of queue.
    pub(super) fn new(positions: LogPositions, replay: Replay, kind: QueueKind) -> Self {
        let is_streaming = positions.is_streaming();
        Self { is_streaming, positions, replay, kind, read_kinds: [kind].into(), ..Self::default() }
    }

    /// Selects the messages of an old queue that begin at the checkpoints in these keys.
    pub(super) fn of_old_queue<B: AsRef<[u8]>>(
        source: &RowSource<'_>,
        roots: &Roots,
        pairs: impl Iterator<Item = (B, B)> + Clone,
        rescued: Arc<RescuedRows>,
    ) -> Self {
        let positions = LogPositions::read(roots, pairs.clone());
        let replay = Replay::new(roots, pairs, positions.shards.clone());
        let mut rows = Self {
            is_local_woodpecker: matches!(rescued.from, QueueConfig::LocalWoodpecker { .. }),
            revision_ms: source.at_ms,
            keys_until_ms: source.line.current_until(source.point.revision).unwrap_or(source.at_ms),
            ..Self::new(positions, replay, rescued.from.kind())
        };
        rows.append(rescued);
        rows
    }

    /// Goes on to the end of the old queue. No write follows that, so it needs no time tick.
    pub(super) fn append(&mut self, rescued: Arc<RescuedRows>) {
        self.files.extend(rescued.files.iter().map(|file| LogFile { file: file.clone(), origin: Origin::Rescued }));
        self.cut = self.cut.max(rescued.end);
        self.replay.end_at(self.cut);
        let end_ms = millis_of(rescued.end);
        let shortfall_ms = rescued.shortfall.as_ref().map(|shortfall| shortfall.until_ms);
        self.until_ms = self.until_ms.max(shortfall_ms.map_or(end_ms, |until_ms| until_ms.min(end_ms)));

        // binlogs may have later writes than a channel that was not read to its end
        self.is_overtaken = shortfall_ms.is_some() && (self.is_overtaken || !rescued.follows_log);
        self.consistent_revision = None;
        if !self.is_overtaken {
            self.warnings = self.seam.iter().map(Seam::to_warning).chain(warn_of_skipped(&self.skipped)).collect();
        }
        if self.until_ms.max(end_ms).since(self.keys_until_ms) > RESCUE_UNNOTICED_MS {
            self.warnings.push(RowWarning::RescuedWithoutKeys(self.keys_until_ms));
        }
        self.has_outlived_keys = true;
        self.rescued = Some(rescued);
    }

    /// Whether messages may be later than their times say. Without etcd, Milvus takes writes for some seconds, but its
    /// clock stops just before the time that it has last saved there.
    pub(super) fn may_pass_stopped_clock(&self, saved_clock_ms: Option<u64>) -> bool {
        let has_reached = |clock_ms: u64| self.cut.unix_ms().saturating_add(STOPPED_CLOCK_MARGIN_MS) >= clock_ms;
        self.has_outlived_keys && saved_clock_ms.is_some_and(has_reached)
    }
}

/// The type of queue that these keys belong to. In the middle of a switch it is never Woodpecker, since some channels
/// have no log there.
pub(super) fn choose_queue_type<'l>(log: &'l RowLog, positions: &LogPositions) -> &'l str {
    let named = positions.list_named_kinds();
    let lacks_logs = positions.shards.iter().any(|shard| positions.log_id(&shard.physical).is_none());
    let rank = |queue: &&str| {
        kind_of_type(queue).map(|kind| (kind.has_keys() && lacks_logs, !named.contains(&kind), kind.has_keys()))
    };
    log.queues().min_by_key(rank).unwrap_or(&log.start.queue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_both_sides_of_a_gap_have_is_taken_once() {
        let later_since_ms = BTreeMap::from([("early".into(), UnixMillis(10)), ("late".into(), UnixMillis(30))]);
        let [gap_start_ms, earlier_until_ms, gap_end_ms] = [15, 20, 30].map(UnixMillis);
        let seam = Seam { earlier_until_ms, gap_start_ms, gap_end_ms, later_since_ms };
        assert!(matches!(seam.to_warning(), RowWarning::Gap { from_ms: UnixMillis(15), .. }));

        for (channel, last_before, first_after) in [("early", 9, 10), ("late", 20, 30)] {
            for at_ms in 0..40 {
                let taken = [Origin::BeforeGap, Origin::Archive, Origin::Rescued]
                    .map(|origin| seam.takes(origin, channel, HybridTs::last_of_unix_ms(at_ms)));
                assert_eq!(
                    taken,
                    [at_ms <= last_before, at_ms >= first_after, at_ms >= first_after],
                    "{channel} {at_ms}"
                );
            }
        }
    }
}
