//! Finds the period of the largest delete or upsert of a history: a script writes in batches, over several seconds.

use eyrie_catalog::{TimelineId, UnixMillis};
use eyrie_milvus_formats::history::{Action, Subject};
use eyrie_milvus_formats::ids::CollectionId;

use super::{HistoryEntry, HistoryQuery};
use crate::limits::DELETES_PAUSE_MAX_MS;

/// A second belongs to the largest delete only with at least this part of its rows, so that everyday deletes do not.
const PART_OF_LARGEST: u64 = 20;
/// So many much smaller seconds before the largest one show what is usual.
const USUAL_SECONDS_MIN: usize = 2;
/// Usual writes must be so many times smaller than the largest, or be spread over so long a time. The batches of one script
/// differ in size too.
const USUAL_FACTOR_MIN: u64 = 8;
const USUAL_SPAN_MIN_MS: u64 = 15_000;

/// Seconds that are further from the largest one say nothing about it.
const USUAL_SECONDS_WITHIN_MS: u64 = 600_000;

/// The seconds with deletes and with upserts, in the order of the history.
#[derive(Debug, Default)]
pub struct WriteRuns {
    deletes: Vec<WriteRun>,
    upserts: Vec<WriteRun>,
}

/// Deletes, or upserts, in one collection without a long pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteRun {
    pub timeline: TimelineId,
    /// The last time without any of them.
    pub before_ms: UnixMillis,
    /// The end of the last second with any of them.
    pub until_ms: UnixMillis,
    /// The name of the collection.
    pub collection: String,
    pub database: Option<String>,
    pub rows: u64,
    pub collection_id: Option<CollectionId>,
    /// Whether the writes are upserts.
    pub is_upsert: bool,
}

impl WriteRuns {
    /// Remembers an entry if it is a delete or an upsert of the row log.
    pub fn add(&mut self, entry: &HistoryEntry) {
        let Some(event) = entry.what.in_milvus() else { return };
        let (seconds, before_ms) = match (event.kind, event.action, entry.before_ms) {
            (Subject::Rows, Action::Deleted, Some(before_ms)) => (&mut self.deletes, before_ms),
            (Subject::Rows, Action::Upserted, Some(before_ms)) => (&mut self.upserts, before_ms),
            // No undo reaches across a truncate or a drop.
            (Subject::Collection, Action::Truncated | Action::Dropped, _) => {
                self.deletes.retain(|run| run.collection_id != event.collection_id);
                self.upserts.retain(|run| run.collection_id != event.collection_id);
                return;
            }
            _ => return,
        };
        seconds.push(WriteRun {
            timeline: entry.at.timeline,
            before_ms,
            until_ms: UnixMillis(entry.at.at_ms.0 / 1000 * 1000 + 999),
            collection: event.collection.clone().unwrap_or_default(),
            database: event.database.clone(),
            collection_id: event.collection_id,
            is_upsert: event.action == Action::Upserted,
            rows: event.rows.unwrap_or(0).unsigned_abs(),
        });
    }

    /// The run that has the second with the most deleted rows.
    pub fn largest_delete(&self) -> Option<WriteRun> {
        find_largest(&self.deletes)
    }

    /// Like `largest_delete`, for upserts. Every application upserts, so there is none unless the query looks for something.
    pub fn largest_upsert(&self, query: &HistoryQuery) -> Option<WriteRun> {
        if query.collection.is_some() || !query.kinds.is_empty() { find_largest(&self.upserts) } else { None }
    }
}

fn find_largest(seconds: &[WriteRun]) -> Option<WriteRun> {
    let largest = seconds.iter().max_by_key(|second| second.rows)?;
    let is_of_collection =
        |second: &&WriteRun| (second.timeline, second.collection_id) == (largest.timeline, largest.collection_id);
    let mut seconds: Vec<&WriteRun> = seconds.iter().filter(is_of_collection).collect();
    let usual_max = find_usual_max(&seconds, largest);
    seconds.retain(|second| second.rows >= largest.rows / PART_OF_LARGEST && second.rows > usual_max);

    let mut runs = seconds.chunk_by(|one, next| next.before_ms.since(one.before_ms) <= DELETES_PAUSE_MAX_MS);
    let run = runs.find(|run| run.contains(&largest))?;
    let rows = run.iter().map(|second| second.rows).sum();
    let until_ms = run.last()?.until_ms;
    Some(WriteRun { rows, until_ms, ..(*run.first()?).clone() })
}

/// The most rows of a second with only everyday writes; 0 if there are none, or if the largest second does not stand out.
fn find_usual_max(seconds: &[&WriteRun], largest: &WriteRun) -> u64 {
    let is_small = |second: &&&WriteRun| second.rows <= largest.rows / 3;
    let is_near = |second: &&&WriteRun| second.before_ms.0.abs_diff(largest.before_ms.0) <= USUAL_SECONDS_WITHIN_MS;
    let small = || seconds.iter().filter(is_small).filter(is_near);
    if small().filter(|second| second.before_ms < largest.before_ms).count() < USUAL_SECONDS_MIN {
        return 0;
    }

    let mut rows: Vec<u64> = small().map(|second| second.rows).collect();
    rows.sort_unstable();
    let median = rows[rows.len() / 2];
    let ends = small().next().zip(small().next_back());
    let is_lasting = ends.is_some_and(|(first, last)| last.before_ms.since(first.before_ms) >= USUAL_SPAN_MIN_MS);
    if is_lasting || median * USUAL_FACTOR_MIN <= largest.rows { 2 * median } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consecutive seconds with these rows.
    fn list_seconds(rows: &[u64], is_upsert: bool) -> Vec<WriteRun> {
        let seconds = (0..).step_by(1000).zip(rows).map(|(at_ms, rows)| WriteRun {
            timeline: TimelineId(1),
            before_ms: UnixMillis(at_ms - 1),
            until_ms: UnixMillis(at_ms + 999),
            collection: "birds".into(),
            database: None,
            rows: *rows,
            collection_id: None,
            is_upsert,
        });
        seconds.collect()
    }

    /// The rows of the largest run of deletes.
    fn count_largest(rows: &[u64]) -> u64 {
        find_largest(&list_seconds(rows, false)).unwrap().rows
    }

    #[test]
    fn everyday_upserts_are_offered_for_an_undo_only_to_a_query_that_looks_for_something() {
        let runs = WriteRuns { deletes: Vec::new(), upserts: list_seconds(&[20; 30], true) };
        let of_collection = HistoryQuery { collection: Some("birds".into()), ..HistoryQuery::default() };
        let of_kind = HistoryQuery { kinds: vec!["upserted".parse().unwrap()], ..HistoryQuery::default() };

        assert_eq!(runs.largest_upsert(&HistoryQuery::default()), None);
        assert_eq!(runs.largest_upsert(&of_collection).map(|run| run.rows), Some(600));
        assert_eq!(runs.largest_upsert(&of_kind).map(|run| run.rows), Some(600));
    }

    #[test]
    fn a_run_has_the_uneven_batches_of_a_script_but_no_everyday_deletes() {
        assert_eq!(count_largest(&[100, 120, 110, 600, 150, 130, 140]), 1350);
        assert_eq!(count_largest(&[20, 20, 20, 300, 20, 20]), 300);
        assert_eq!(count_largest(&[&[100; 30][..], &[600, 100]].concat()), 600);
    }
}
