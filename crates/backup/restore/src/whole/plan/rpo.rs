//! The recovery point objectives of a restore: how many of the newest rows, and how much metadata, it lacks.

use std::fmt;

use bytes::Bytes;
use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::record::QueueWindow;
use eyrie_catalog::{Catalog, Revision, Timeline, UnixMillis};
use eyrie_milvus_formats::TransformReport;
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_source::queue::queue_window;
use eyrie_text::printable;
use serde::Serialize;

/// The collections that the text names.
const COLLECTIONS_SHOWN_MAX: usize = 12;

/// What a point in time lacks, counted back from the start of the restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rpo {
    /// The period of inserts and deletes, in milliseconds; `None` without a Milvus.
    pub rows_ms: Option<u64>,
    /// The period of metadata changes, in milliseconds.
    pub metadata_ms: u64,
    /// The collections with writes that were only in the message queue, the longest period first.
    pub unflushed: Vec<UnflushedCollection>,
    /// The period whose deletes may be only in the message queue, in any collection.
    pub queue_window: Option<QueueWindow>,
}

/// A collection whose newest writes were only in the message queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnflushedCollection {
    /// The collection's ID in Milvus.
    #[serde(skip)]
    pub(super) id: CollectionId,
    /// The collection's name.
    pub collection: String,
    /// The period of these writes before the point in time, in milliseconds.
    pub behind_ms: u64,
}

impl Rpo {
    /// Computes it from the keys of a point in time whose metadata is `metadata_ms` old.
    pub(super) fn of(pairs: impl Iterator<Item = (Bytes, Bytes)>, metadata_ms: u64) -> Self {
        let mut census = Census::default();
        pairs.for_each(|(key, value)| census.put(&key, &value));

        let named = |(id, behind_ms)| UnflushedCollection {
            id,
            collection: census.name(id).unwrap_or_default().to_owned(),
            behind_ms,
        };
        let unflushed: Vec<UnflushedCollection> = census.unflushed().into_iter().map(named).collect();
        let queue_window = queue_window(&census);
        let behind_ms = queue_window.map_or(0, |window| window.length_ms);
        let rows_ms = (census.count() > 0).then(|| metadata_ms.saturating_add(behind_ms));
        Self { rows_ms, metadata_ms, unflushed, queue_window }
    }

    /// Takes the figure that `check` and the agent show, if this is the revision that they describe.
    pub(super) fn adopt_verdict(&mut self, catalog: &Catalog, line: &Timeline, revision: Revision) {
        let protection = catalog.protection();
        if let Some(point) = &protection.restorable
            && (point.timeline, point.revision) == (line.id, revision)
            && protection.replayed_until_ms().is_none()
            && let (Some(_), Some(behind_ms)) = (protection.queue_window, protection.rows_behind_ms)
        {
            self.rows_ms = self.rows_ms.map(|_| self.metadata_ms.saturating_add(behind_ms));
        }
    }

    /// Counts from the end of a replay, if that leaves no unflushed write behind.
    pub(super) fn adopt_replay(&mut self, until_ms: UnixMillis, changes: &[TransformReport]) {
        let is_later = self.queue_window.is_none_or(|window| window.after_ms <= until_ms);
        if changes.iter().all(|report| report.lost.is_empty()) && is_later {
            self.rows_ms = self.rows_ms.map(|_| UnixMillis::now().0.abs_diff(until_ms.0));
            (self.unflushed, self.queue_window) = (Vec::new(), None);
        }
    }
}

/// The age at `now` of a revision that was received at `at`: the time since the source last had nothing newer.
pub(super) fn metadata_age_ms(
    catalog: &Catalog,
    line: &Timeline,
    revision: Revision,
    at: UnixMillis,
    now: UnixMillis,
) -> u64 {
    let protection = catalog.protection();
    let is_newest =
        protection.restorable.as_ref().is_some_and(|one| (one.timeline, one.revision) == (line.id, revision));
    let of_newest = if is_newest { protection.metadata_rpo_ms(now) } else { None };
    let seen = line.seen.filter(|seen| seen.revision == revision).map(|seen| seen.at_ms);
    let outage = line.outages.iter().find(|outage| (outage.after..outage.until).contains(&revision));
    of_newest.unwrap_or_else(|| now.0.abs_diff(seen.or(outage.map(|outage| outage.from_ms)).unwrap_or(at).0))
}

/// Formats indented lines, those of the rows first.
impl fmt::Display for Rpo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(rows_ms) = self.rows_ms {
            writeln!(f, "  A restore may lose the last {} of inserts and deletes (RPO).", duration(rows_ms))?;
            for one in self.unflushed.iter().take(COLLECTIONS_SHOWN_MAX) {
                writeln!(f, "    {}: {} of writes not flushed", printable(&one.collection), duration(one.behind_ms))?;
            }
            if let more @ 1.. = self.unflushed.len().saturating_sub(COLLECTIONS_SHOWN_MAX) {
                writeln!(f, "    and {}", plural(more as u64, "more collection"))?;
            }
            self.queue_window.iter().try_for_each(|window| writeln!(f, "    In any collection, {window}."))?;
        }
        writeln!(f, "  A restore would lose the last {} of metadata changes (RPO).", duration(self.metadata_ms))
    }
}
