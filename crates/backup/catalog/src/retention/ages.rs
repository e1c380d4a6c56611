//! The ages of full snapshots and change-log segments, such that a changed clock makes none of them older.
//!
//! An item is as old as the lesser of two measures: the archive's age since its record, and the time since its
//! timestamp. The first grows with every jump of the clock, the second is right again once the clock is. A pause of
//! more than [`SILENCE_MAX`] looks like a clock that is ahead, so it counts only after the backup has run for that long
//! again.

use std::collections::BTreeMap;

use crate::{
    catalog::Catalog,
    ids::{LivedMillis, Seq, UnixMillis},
    limits::SILENCE_MAX,
};

pub(super) struct Ages {
    /// The archive's age, without a pause that does not count yet.
    pub(super) lived: LivedMillis,
    /// The time up to which ages are counted.
    pub(super) until_ms: UnixMillis,
    /// Ages in milliseconds, by record.
    by_record: BTreeMap<Seq, u64>,
}

/// A full snapshot or a segment.
struct Dated {
    seq: Seq,
    lived: LivedMillis,
    at_ms: UnixMillis,
}

impl Ages {
    pub(super) fn new(catalog: &Catalog, now: UnixMillis) -> Self {
        let items = dated_items(catalog);
        let until_ms = start_of_recent_pause(&timestamps(&items, now), now).unwrap_or(now);
        let lived = catalog.lived_at(now);

        let age = |(item, at_ms): (&Dated, UnixMillis)| (item.seq, item.lived.age(lived).min(until_ms.since(at_ms)));
        let by_record = items.iter().zip(timestamps(&items, until_ms)).map(age).collect();
        let pause_ms = now.since(until_ms).min(SILENCE_MAX.0);
        Self { lived: LivedMillis(lived.0.saturating_sub(pause_ms)), until_ms, by_record }
    }

    /// The age in milliseconds of the full snapshot or segment of this record.
    pub(super) fn of(&self, seq: Seq) -> u64 {
        self.by_record.get(&seq).copied().unwrap_or(0)
    }
}

/// All items, oldest first.
fn dated_items(catalog: &Catalog) -> Vec<Dated> {
    let mut items = Vec::new();
    for line in catalog.timelines() {
        for full in line.fulls.values() {
            items.push(Dated { seq: full.seq, lived: full.lived, at_ms: full.taken.taken_at_ms });
        }
        for piece in line.tail.values() {
            items.push(Dated { seq: piece.seq, lived: piece.lived, at_ms: piece.segment.last_at_ms });
        }
    }
    items.sort_by_key(|item| (item.lived, item.seq));
    items
}

/// The latest plausible time of each item: none is before an earlier item's, and one in the future gets that of the
/// next item.
fn timestamps(items: &[Dated], now: UnixMillis) -> Vec<UnixMillis> {
    let mut latest = UnixMillis(i64::MIN);
    let mut times = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate().filter(|(_, item)| item.at_ms <= now) {
        latest = latest.max(item.at_ms);
        times.resize(index + 1, latest);
    }
    times.resize(items.len(), now);
    times
}

/// The start of a pause of more than [`SILENCE_MAX`] that has not been over for that long.
fn start_of_recent_pause(times: &[UnixMillis], now: UnixMillis) -> Option<UnixMillis> {
    let mut end = now;
    for start in times.iter().rev() {
        if now.since(end) >= SILENCE_MAX.0 {
            break;
        }
        if end.since(*start) > SILENCE_MAX.0 {
            return Some(*start);
        }
        end = *start;
    }
    None
}
