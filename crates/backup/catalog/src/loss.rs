//! Finds a large loss at the source: the newest point in time lacks most of what an earlier one has. Retention keeps the
//! earlier one until the loss is acknowledged. A restore goes back to it by default only if the store has lost everything.

use std::fmt;

use serde::Serialize;

use crate::{
    catalog::{Catalog, Timeline},
    ids::{Revision, TimelineId, UnixMillis},
    limits::{LOSS_AT_ONCE_MS, LOSS_KEYS_FACTOR, LOSS_KEYS_MIN, LOSS_PAUSE_FACTOR, LOSS_PAUSE_MS, LOSS_SPAN_MS},
    record::{CollectionPeak, Decrease, MilvusSummary},
    resolve::PointInTime,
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
    /// How.
    pub cause: LossCause,
    /// Recent drops that a pause separates from the loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_drops: Option<EarlierDrops>,
}

/// Drops that may have been intended. The point before the loss lacks their collections, but has newer rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct EarlierDrops {
    /// The revision before them.
    pub revision: Revision,
    /// The store's number of collections.
    pub collections: u64,
}

/// How the source has lost its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// Milvus has dropped the collections, as a client asked.
    Dropped,
    /// The collections' keys were deleted in the running store.
    KeysDeleted,
    /// The store came back without them, which began a new timeline.
    StoreEmptied,
    /// The archive does not show it.
    Unknown,
}

/// What the source has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum LostData {
    /// More than half of the collections.
    Collections {
        /// The number of collections before the loss.
        had: u64,
        /// The number of collections now.
        has: u64,
    },
    /// The collections are other ones than before: the source began again empty.
    OtherCollections,
    /// All keys of Milvus.
    Milvus,
    /// Nearly all keys.
    Keys {
        /// The number of keys in the last full snapshot before the loss.
        had: u64,
    },
}

/// A point in time with its number of collections.
struct Candidate<'a> {
    line: &'a Timeline,
    revision: Revision,
    collections: u64,
}

impl SourceLoss {
    /// The point before the loss, within its timeline. The end of a timeline has the writes after its last revision, too.
    pub fn at(&self) -> PointInTime {
        if self.cause == LossCause::StoreEmptied { PointInTime::Latest } else { PointInTime::Revision(self.revision) }
    }

    /// Whether the store has lost all collections without a drop, so that no later revision is worth restoring.
    pub fn is_lost_store(&self) -> bool {
        let is_total = matches!(self.what, LostData::Collections { has: 0, .. });
        is_total && matches!(self.cause, LossCause::StoreEmptied | LossCause::KeysDeleted)
    }

    /// Whether Milvus has dropped some collections and goes on with others.
    pub fn is_clean_up(&self) -> bool {
        self.cause == LossCause::Dropped && !matches!(self.what, LostData::Collections { has: 0, .. })
    }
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
            LostData::Milvus => write!(f, "no Milvus, but {before} has a Milvus"),
            LostData::Keys { had: 0 } => write!(f, "no keys, but keys were written up to {before}"),
            LostData::Keys { had } => {
                write!(f, "few or no keys, but timeline {} had {had}, up to {before}", self.timeline)
            }
        }?;

        let Some(EarlierDrops { revision, collections }) = self.earlier_drops else { return Ok(()) };
        write!(f, "; revision {revision}, before earlier drops, has {collections}, with older rows")
    }
}

impl Catalog {
    /// The loss that the current timeline has suffered, if an earlier point in time can still be restored.
    pub fn source_loss(&self) -> Option<SourceLoss> {
        let current = self.current();
        let summary = current.summary_at(current.newest_revision()?).map(|known| known.summary);
        // a lost store comes first: an earlier drop must not move the point back
        let of_collections = summary.as_ref().and_then(|now| {
            let of_store = self.emptied_store(now).or_else(|| self.deleted_keys(now));
            of_store.or_else(|| self.fewer_collections(now)).or_else(|| self.other_collections(now))
        });
        let loss = of_collections.or_else(|| self.lost_milvus(summary.as_ref())).or_else(|| self.lost_keys());
        loss.filter(|loss| !self.is_acknowledged(loss.timeline, loss.revision))
    }

    /// Whether the keys of all collections were deleted after this revision. Milvus does not notice that, and goes on
    /// acknowledging writes. It stays so after a restore has ended the timeline.
    pub fn precedes_deletion(&self, timeline: TimelineId, revision: Revision) -> bool {
        let Some(line) = self.timeline(timeline) else { return false };
        let end = line.newest_revision().and_then(|newest| line.summary_at(newest));
        let counts =
            |peak: &CollectionPeak| peak.revision >= revision || !self.is_acknowledged(timeline, peak.revision);
        end.is_some_and(|end| end.summary.collections == 0)
            && find_first_deletion(line, counts).is_some_and(|first| first.revision == revision)
    }

    /// Whether the user has accepted what was lost after this point.
    fn is_acknowledged(&self, timeline: TimelineId, revision: Revision) -> bool {
        self.acknowledged.is_some_and(|seen| (timeline, revision) < (seen.timeline, seen.revision))
    }

    /// The end of the last timeline with collections, if the current one has never had any of them, nor as many.
    fn emptied_store(&self, now: &MilvusSummary) -> Option<SourceLoss> {
        let (line, end) = self.earlier_timelines().find(|(line, _)| most_collections(line) > 0)?;
        let before = line.summary_at(end)?.summary;
        let current = self.current();
        let is_continued = current.all_summaries().any(|summary| summary.ids.iter().any(|id| before.ids.contains(id)));
        let is_refilled = most_collections(current) > now.collections || now.collections * 2 >= before.collections;
        if is_continued || is_refilled || self.is_acknowledged(line.id, end) {
            return None;
        }
        let what = LostData::Collections { had: before.collections, has: now.collections };
        Some(loss_after(line, end, what, LossCause::StoreEmptied))
    }

    /// The point before the last deletions of keys of collections that were in use.
    fn deleted_keys(&self, now: &MilvusSummary) -> Option<SourceLoss> {
        let line = self.timelines().rev().find(|line| most_collections(line) > 0)?;
        let first = find_first_deletion(line, |peak| !self.is_acknowledged(line.id, peak.revision))?;

        let is_restorable = self.runs(line).iter().any(|run| run.has(first.revision));
        let has = line.summary_at(line.newest_revision()?)?.summary.collections;
        let what = LostData::Collections { had: first.collections, has: now.collections };
        (is_restorable && has == now.collections && first.collections > has.saturating_mul(2))
            .then(|| loss_after(line, first.revision, what, LossCause::KeysDeleted))
    }

    /// The point in time before more than half of the collections were lost: the end of an earlier timeline, or the
    /// last one before a series of drops.
    fn fewer_collections(&self, now: &MilvusSummary) -> Option<SourceLoss> {
        let candidates = self.points_before_loss(now);
        let last = candidates.last()?;
        let loss = |line, revision, had| {
            let what = LostData::Collections { had, has: now.collections };
            loss_after(line, revision, what, self.cause_after(line, revision, had))
        };

        let end = self.earlier_timelines().find(|(line, _)| line.id == last.line.id);
        if let Some((line, end)) = end
            && let Some(known) = line.summary_at(end)
            && known.summary.collections >= last.collections
        {
            return Some(loss(line, end, known.summary.collections));
        }

        let time = |point: &Candidate| point.line.current_until(point.revision).unwrap_or_default();
        let is_same_loss =
            |point: &&Candidate| point.line.id == last.line.id && time(last).since(time(point)) <= LOSS_SPAN_MS;
        let rank =
            |point: &&Candidate| (point.collections, self.lack(point.line, point.revision).is_none(), point.revision);
        let best = candidates.iter().filter(is_same_loss).max_by_key(rank)?;
        let whole_loss = loss(best.line, best.revision, best.collections);

        let is_usable = |peak: &&CollectionPeak| {
            candidates.iter().any(|point| (point.line.id, point.revision) == (best.line.id, peak.revision))
                && self.lack(best.line, peak.revision).is_none()
        };
        match find_peak_after_pause(best).filter(is_usable) {
            Some(peak) if whole_loss.cause == LossCause::Dropped => {
                let earlier_drops = Some(EarlierDrops { revision: best.revision, collections: best.collections });
                Some(SourceLoss { earlier_drops, ..loss(best.line, peak.revision, peak.collections) })
            }
            _ => Some(whole_loss),
        }
    }

    /// Whether drops explain why less than half of the collections of a revision are left.
    fn cause_after(&self, line: &Timeline, revision: Revision, had: u64) -> LossCause {
        let mut later = line.peaks.iter().filter(|peak| peak.revision >= revision).peekable();
        let at_end = line.newest_revision().and_then(|newest| line.summary_at(newest));
        let is_lost_here = at_end.is_some_and(|known| known.summary.collections.saturating_mul(2) < had);
        let is_dropped = later.peek().is_some() && later.all(|peak| peak.cause == Some(Decrease::Dropped));
        if is_lost_here && is_dropped { LossCause::Dropped } else { LossCause::Unknown }
    }

    /// The newest point in time that still has most of the collections, if the newest one does not. It has fewer than
    /// the point of [`Catalog::source_loss`] if they were dropped one by one, but newer rows.
    pub(crate) fn last_point_before_loss(&self) -> Option<(&Timeline, Revision)> {
        let current = self.current();
        let now = current.summary_at(current.newest_revision()?)?.summary;
        self.points_before_loss(&now).last().map(|point| (point.line, point.revision))
    }

    /// The points in time with more than twice the collections of now that have not lost most of them, oldest first.
    fn points_before_loss(&self, now: &MilvusSummary) -> Vec<Candidate<'_>> {
        let mut candidates = Vec::new();
        for line in self.timelines() {
            let snapshots = line.fulls.values().filter_map(|full| {
                full.taken.milvus.as_ref().map(|summary| (full.taken.revision, summary.collections))
            });
            let peaks = line.peaks.iter().map(|peak| (peak.revision, peak.collections));
            let latest = line.summaries.iter().map(|known| (known.revision, known.summary.collections));

            let runs = self.runs(line);
            for (revision, collections) in snapshots.chain(peaks).chain(latest) {
                let has_more = collections > now.collections.saturating_mul(2);
                if has_more && runs.iter().any(|run| run.has(revision)) && !self.is_acknowledged(line.id, revision) {
                    candidates.push(Candidate { line, revision, collections });
                }
            }
        }

        let most = candidates.iter().map(|point| point.collections).max().unwrap_or_default();
        candidates.retain(|point| point.collections.saturating_mul(2) >= most);
        candidates.sort_by_key(|point| (point.line.id, point.revision));
        candidates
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
        Some(loss_after(line, end, LostData::OtherCollections, LossCause::StoreEmptied))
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
        Some(loss_after(line, end, LostData::Milvus, LossCause::StoreEmptied))
    }

    /// For a source without Milvus that came back empty.
    fn lost_keys(&self) -> Option<SourceLoss> {
        let current = self.current();
        let full = current.newest_full()?;
        let at_most = current.chain(full).map(|piece| piece.segment.events).fold(full.taken.keys, u64::saturating_add);
        let threshold = if at_most == 0 { 1 } else { at_most.saturating_mul(LOSS_KEYS_FACTOR).max(LOSS_KEYS_MIN) };

        self.earlier_timelines().find_map(|(line, end)| {
            let last = line.newest_full()?;
            let had = last.taken.keys;
            // a backup that began with its store has only an empty snapshot at first
            let is_lost = had >= threshold || at_most == 0 && line.chain(last).any(|piece| piece.segment.events > 0);
            let has_collections = line.all_summaries().any(|summary| summary.collections > 0);
            (is_lost && !has_collections)
                .then(|| loss_after(line, end, LostData::Keys { had }, LossCause::StoreEmptied))
        })
    }

    /// The timelines before the current one, newest first, each with the best revision to restore.
    fn earlier_timelines(&self) -> impl Iterator<Item = (&Timeline, Revision)> {
        let end = |line: &Timeline| self.newest_restorable(line).or_else(|| Some(self.runs(line).last()?.to));
        self.timelines().rev().filter(|line| line.id != self.current).filter_map(move |line| Some((line, end(line)?)))
    }
}

fn loss_after(line: &Timeline, revision: Revision, what: LostData, cause: LossCause) -> SourceLoss {
    SourceLoss { timeline: line.id, revision, at_ms: point(line, revision).at_ms, what, cause, earlier_drops: None }
}

/// The end of the last long pause between the drops that follow `first`, while most of its collections were left.
fn find_peak_after_pause<'a>(first: &Candidate<'a>) -> Option<&'a CollectionPeak> {
    let line = first.line;
    let has_most = |peak: &&CollectionPeak| {
        peak.revision > first.revision && peak.collections.saturating_mul(2) > first.collections
    };

    line.peaks.iter().rev().filter(has_most).find_map(|peak| {
        // a drop that was caught up after an outage may be as old as that outage
        let outage = line.outages.iter().find(|outage| (outage.after..outage.until).contains(&peak.revision));
        let pause_end_ms = outage.map(|outage| outage.from_ms).or(peak.ended_at_ms)?;
        let pause_ms = pause_end_ms.since(peak.quiet_since_ms?);

        // the drops after this one must not change a point that was named already
        let halving = line.peaks.iter().rfind(|later| later.collections.saturating_mul(2) >= peak.collections)?;
        let drops_ms = halving.ended_at_ms?.since(pause_end_ms);
        (pause_ms >= LOSS_PAUSE_MS.max(drops_ms.saturating_mul(LOSS_PAUSE_FACTOR))).then_some(peak)
    })
}

/// The first of a timeline's last deletions of keys of collections in use, as far as they count.
fn find_first_deletion(line: &Timeline, counts: impl Fn(&CollectionPeak) -> bool) -> Option<&CollectionPeak> {
    let time = |peak: &CollectionPeak| peak.ended_at_ms.or(point(line, peak.revision.next()).at_ms).unwrap_or_default();
    let last_ms = time(line.peaks.last()?);
    let is_same_loss = |peak: &&CollectionPeak| {
        peak.cause == Some(Decrease::Deleted) && last_ms.since(time(peak)) <= LOSS_SPAN_MS && counts(peak)
    };

    // between slower deletions, rows were written, and only the user can weigh them
    let first = line.peaks.iter().rev().take_while(is_same_loss).last();
    first.filter(|first| last_ms.since(time(first)) <= LOSS_AT_ONCE_MS)
}

/// The greatest number of collections that a timeline is known to have had.
fn most_collections(line: &Timeline) -> u64 {
    let peaks = line.peaks.iter().map(|peak| peak.collections);
    line.all_summaries().map(|summary| summary.collections).chain(peaks).max().unwrap_or(0)
}
