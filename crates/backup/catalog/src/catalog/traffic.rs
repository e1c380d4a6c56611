//! Counts what writers store, to estimate the cost of a month.

use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::{
    ids::LivedMillis,
    limits::{TRAFFIC_PERIOD_MIN_MS, TRAFFIC_PERIOD_MS},
    record::{CopiedItem, RecordBody, Segment},
};

const MONTH_MS: u64 = 30 * 24 * 3600 * 1000;

/// Counts of the current period and of the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    before: Counts,
    current: Counts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Counts {
    since: LivedMillis,
    writes: u64,
    bytes: u64,
}

/// What 30 days add to the archive, at its recent rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MonthlyTraffic {
    /// Files that are written, with each object counted as one.
    pub writes: u64,
    /// Stored bytes of snapshots, change log, row log and objects, before retention deletes any.
    pub added_bytes: u64,
    /// The period that was measured, in milliseconds.
    pub measured_ms: u64,
}

impl Catalog {
    /// `None` until enough time has passed after the first complete backup.
    pub fn monthly_traffic(&self) -> Option<MonthlyTraffic> {
        let Traffic { before, current } = self.traffic?;
        let measured_ms = before.since.age(self.lived);
        let per_month = |one: u64, other: u64| {
            let scaled = (u128::from(one) + u128::from(other)) * u128::from(MONTH_MS) / u128::from(measured_ms);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        (measured_ms >= TRAFFIC_PERIOD_MIN_MS).then(|| MonthlyTraffic {
            writes: per_month(before.writes, current.writes),
            added_bytes: per_month(before.bytes, current.bytes),
            measured_ms,
        })
    }

    /// The stored bytes of all snapshots, change logs, row logs and objects. The history must be loaded.
    pub fn stored_bytes(&self) -> u64 {
        self.metadata_files().map(|stored| stored.len).fold(self.totals().stored_bytes, u64::saturating_add)
    }

    /// Counts a record that was just applied. The first backup copies everything, and is left out.
    pub(super) fn count_traffic(&mut self, what: &RecordBody) {
        let fresh = Counts { since: self.lived, writes: 0, bytes: 0 };
        let Some(traffic) = &mut self.traffic else {
            let line = self.current();
            let is_complete = !line.fulls.is_empty() && (line.mirrored_to.is_some() || !line.source.objects);
            self.traffic = is_complete.then_some(Traffic { before: fresh, current: fresh });
            return;
        };

        let (files, bytes) = files_of(what);
        traffic.current.writes = traffic.current.writes.saturating_add(files).saturating_add(1);
        traffic.current.bytes = traffic.current.bytes.saturating_add(bytes);
        if traffic.current.since.age(self.lived) >= TRAFFIC_PERIOD_MS {
            traffic.before = std::mem::replace(&mut traffic.current, fresh);
        }
    }
}

/// The files that were written for a record, and the bytes that they add. A merged file replaces its parts.
fn files_of(what: &RecordBody) -> (u64, u64) {
    let of_segment = |segment: &Segment| {
        (u64::from(segment.inline.is_none()), if segment.followed_as.is_none() { segment.stored.len } else { 0 })
    };
    match what {
        RecordBody::FullTaken(full) => (1, full.stored.len),
        RecordBody::TailCut(cut) => of_segment(&cut.segment),
        RecordBody::TailStored(stored) => (stored.segments.len() as u64, 0),
        RecordBody::RowsCut(cut) => cut.file.as_ref().map_or((0, 0), |file| (1, file.stored.len)),
        RecordBody::ObjectsMirrored(mirrored) => (mirrored.objects.saturating_add(1), mirrored.stored_bytes),
        RecordBody::TailMerged(_) | RecordBody::RowsMerged(_) | RecordBody::IndexMerged(_) => (1, 0),
        RecordBody::Checkpoint(_) | RecordBody::HistoryClosed(_) => (1, 0),
        RecordBody::Copied(copied) => match &copied.item {
            Some(CopiedItem::Full { taken, .. }) => (1, taken.stored.len),
            Some(CopiedItem::Segment { segment, .. }) => of_segment(segment),
            Some(CopiedItem::RowFile { file, .. }) if file.file.first == file.file.last => (1, file.file.stored.len),
            Some(CopiedItem::Index(piece)) => (piece.objects.saturating_add(1), piece.stored_bytes),
            _ => (0, 0),
        },
        _ => (0, 0),
    }
}
