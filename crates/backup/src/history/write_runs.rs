//! Finds the period of the largest delete or upsert of a history: a script writes in batches, over several seconds.

use eyrie_archive::{TimelineId, UnixMillis};

use super::HistoryEntry;
use crate::limits::DELETES_PAUSE_MAX_MS;

/// A second belongs to the largest delete only with at least this part of its rows, so that everyday deletes do not.
const PART_OF_LARGEST: u64 = 20;

/// The seconds with deletes and with upserts, in the order of the history.
#[derive(Debug, Default)]
pub struct WriteRuns {
    deletes: Vec<WriteRun>,
    upserts: Vec<WriteRun>,
}

/// Deletes, or upserts, in one collection without a long pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteRun {
    /// Their timeline.
    pub timeline: TimelineId,
    /// The last time without any of them.
    pub before_ms: UnixMillis,
    /// The end of the last second with any of them.
    pub until_ms: UnixMillis,
    /// The name of the collection.
    pub collection: String,
    /// Its database.
    pub database: Option<String>,
    /// Their rows.
    pub rows: u64,
}

impl WriteRuns {
    /// Remembers an entry if it is a delete or an upsert of the row log.
    pub fn add(&mut self, entry: &HistoryEntry) {
        // No undo reaches across a truncate.
        if let Some(event) = entry.what.in_milvus().filter(|_| entry.what.names() == ["collection", "truncated"]) {
            let is_of_another =
                |run: &WriteRun| (&run.database, Some(&run.collection)) != (&event.database, event.collection.as_ref());
            self.deletes.retain(is_of_another);
            self.upserts.retain(is_of_another);
        }

        let (Some(before_ms), Some(event)) = (entry.before_ms, entry.what.in_milvus()) else { return };
        let seconds = match entry.what.names() {
            ["rows", "deleted"] => &mut self.deletes,
            ["rows", "upserted"] => &mut self.upserts,
            _ => return,
        };
        seconds.push(WriteRun {
            timeline: entry.at.timeline,
            before_ms,
            until_ms: UnixMillis(entry.at.at_ms.0 / 1000 * 1000 + 999),
            collection: event.collection.clone().unwrap_or_default(),
            database: event.database.clone(),
            rows: event.rows.unwrap_or(0).unsigned_abs(),
        });
    }

    /// The run that has the second with the most deleted rows.
    pub fn largest_delete(&self) -> Option<WriteRun> {
        find_largest(&self.deletes)
    }

    /// The same for upserts.
    pub fn largest_upsert(&self) -> Option<WriteRun> {
        find_largest(&self.upserts)
    }
}

fn find_largest(seconds: &[WriteRun]) -> Option<WriteRun> {
    let largest = seconds.iter().max_by_key(|second| second.rows)?;
    let is_part = |second: &&WriteRun| {
        (second.timeline, &second.database, &second.collection)
            == (largest.timeline, &largest.database, &largest.collection)
            && second.rows >= largest.rows / PART_OF_LARGEST
    };
    let seconds: Vec<&WriteRun> = seconds.iter().filter(is_part).collect();

    let mut runs = seconds.chunk_by(|one, next| next.before_ms.since(one.before_ms) <= DELETES_PAUSE_MAX_MS);
    let run = runs.find(|run| run.contains(&largest))?;
    let rows = run.iter().map(|second| second.rows).sum();
    let until_ms = run.last()?.until_ms;
    Some(WriteRun { rows, until_ms, ..(*run.first()?).clone() })
}
