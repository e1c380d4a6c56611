//! Finds a large loss at the source: the newest point in time lacks most of what an earlier one has. A restore does not
//! choose such a point by default, and retention keeps the earlier one.

use std::fmt;

use serde::Serialize;

use crate::{
    catalog::{Catalog, Timeline},
    ids::{Revision, TimelineId, UnixMillis},
    limits::{LOSS_KEYS_FACTOR, LOSS_KEYS_MIN},
    record::MilvusSummary,
    spans::point,
};

/// A large loss, and the point in time before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SourceLoss {
    /// The timeline before the loss.
    pub timeline: TimelineId,
    /// The revision before the loss. Its metadata can be restored.
    pub revision: Revision,
    /// When it was received, if the catalog knows that.
    pub at_ms: Option<UnixMillis>,
    /// What was lost.
    pub what: LostData,
}

/// What the source has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum LostData {
    /// More than half of the collections.
    Collections {
        /// Their number before the loss.
        had: u64,
        /// Their number now.
        has: u64,
    },
    /// The collections are other ones than before: the source began again empty.
    OtherCollections,
    /// All keys of Milvus.
    Milvus,
    /// Nearly all keys.
    Keys {
        /// Their number before the loss.
        had: u64,
    },
}

impl fmt::Display for SourceLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.at_ms.map_or(String::new(), |at| format!(" ({at})"));
        let before = format!("revision {} of timeline {}{time}", self.revision, self.timeline);
        f.write_str("the newest point in time has ")?;
        match self.what {
            LostData::Collections { had, has: 0 } => write!(f, "no collection, but {before} has {had}"),
            LostData::Collections { had, has } => {
                write!(f, "only {has} of Milvus's collections, but {before} has {had}")
            }
            LostData::OtherCollections => write!(f, "none of the collections that {before} has"),
            LostData::Milvus => write!(f, "no Milvus, but {before} has one"),
            LostData::Keys { had } => {
                write!(f, "few or no keys, but timeline {} had {had}, up to {before}", self.timeline)
            }
        }
    }
}

impl Catalog {
    /// The loss that the current timeline has suffered, if an earlier point in time can still be restored.
    pub fn source_loss(&self) -> Option<SourceLoss> {
        let current = self.current();
        let summary = current.summary_at(current.newest_revision()?).map(|known| known.summary);
        let of_collections =
            summary.as_ref().and_then(|now| self.fewer_collections(now).or(self.other_collections(now)));
        of_collections.or_else(|| self.lost_milvus(summary.as_ref())).or_else(|| self.lost_keys())
    }

    /// The last point in time with the most collections, if more than half of them are gone.
    fn fewer_collections(&self, now: &MilvusSummary) -> Option<SourceLoss> {
        let mut candidates = Vec::new();
        for line in self.timelines() {
            let snapshots = line.fulls.values().filter_map(|full| {
                full.taken.milvus.as_ref().map(|summary| (full.taken.revision, summary.collections))
            });
            let peaks = line.peaks.iter().map(|peak| (peak.revision, peak.collections));
            let latest = line.summaries.iter().map(|known| (known.revision, known.summary.collections));

            let runs = self.runs(line);
            for (revision, had) in snapshots.chain(peaks).chain(latest) {
                if had > now.collections.saturating_mul(2) && runs.iter().any(|run| run.has(revision)) {
                    let is_complete = self.lack(line, revision).is_none();
                    candidates.push((had, line.id, is_complete, revision));
                }
            }
        }

        let (had, timeline, _, revision) = candidates.into_iter().max()?;
        Some(loss_after(self.timeline(timeline)?, revision, LostData::Collections { had, has: now.collections }))
    }

    /// An application may create its collections again in an emptied source. Their number is then as before, but no
    /// earlier timeline knows them.
    fn other_collections(&self, now: &MilvusSummary) -> Option<SourceLoss> {
        let is_known = |summary: &MilvusSummary| summary.ids.iter().any(|id| now.ids.contains(id));
        if self.earlier_timelines().any(|(line, _)| line.all_summaries().any(is_known)) {
            return None;
        }
        // a timeline that began with collections of an earlier one has replaced them on purpose
        let at_start = self.current().all_summaries().next()?;
        let continues = |summary: &MilvusSummary| summary.ids.iter().any(|id| at_start.ids.contains(id));
        if self.earlier_timelines().any(|(line, _)| line.all_summaries().any(continues)) {
            return None;
        }

        let has_collections =
            |line: &Timeline, end| line.summary_at(end).is_some_and(|known| known.summary.collections > 0);
        let (line, end) = self.earlier_timelines().find(|(line, end)| has_collections(line, *end))?;
        Some(loss_after(line, end, LostData::OtherCollections))
    }

    /// For timelines whose writer recorded no collections.
    fn lost_milvus(&self, now: Option<&MilvusSummary>) -> Option<SourceLoss> {
        let is_empty = match now {
            Some(summary) => summary.collections == 0,
            None => self.current().newest_full()?.taken.is_without_milvus(),
        };
        let had_milvus = |line: &Timeline| {
            let roots = line.newest_full().and_then(|full| full.taken.milvus_roots.as_ref());
            line.all_summaries().next().is_none() && roots.is_some_and(|roots| !roots.is_empty())
        };
        let (line, end) = self.earlier_timelines().find(|(line, _)| is_empty && had_milvus(line))?;
        Some(loss_after(line, end, LostData::Milvus))
    }

    /// For a source without Milvus that came back empty.
    fn lost_keys(&self) -> Option<SourceLoss> {
        let current = self.current();
        let full = current.newest_full()?;
        let at_most = current.chain(full).map(|piece| piece.segment.events).fold(full.taken.keys, u64::saturating_add);
        let threshold = if at_most == 0 { 1 } else { at_most.saturating_mul(LOSS_KEYS_FACTOR).max(LOSS_KEYS_MIN) };

        self.earlier_timelines().find_map(|(line, end)| {
            let had = line.newest_full()?.taken.keys;
            let has_collections = line.all_summaries().any(|summary| summary.collections > 0);
            (had >= threshold && !has_collections).then(|| loss_after(line, end, LostData::Keys { had }))
        })
    }

    /// The timelines before the current one, newest first, each with the best revision to restore.
    fn earlier_timelines(&self) -> impl Iterator<Item = (&Timeline, Revision)> {
        let end = |line: &Timeline| self.newest_restorable(line).or_else(|| Some(self.runs(line).last()?.to));
        self.timelines().rev().filter(|line| line.id != self.current).filter_map(move |line| Some((line, end(line)?)))
    }
}

fn loss_after(line: &Timeline, revision: Revision, what: LostData) -> SourceLoss {
    SourceLoss { timeline: line.id, revision, at_ms: point(line, revision).at_ms, what }
}
