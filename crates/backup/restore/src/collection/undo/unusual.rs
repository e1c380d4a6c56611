//! Tells the requests of a mistake from the everyday ones in the same seconds, by the sizes of the requests around it.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_archive::rows::millis_of;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{PointInTime, Reading, UnixMillis};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::LogPositions;

use super::requests::{RequestSize, read_sizes};
use super::row_log::RowLogReader;
use crate::history::WriteRun;
use crate::limits::{UNUSUAL_CONTEXT_MS, UNUSUAL_READ_LEN_MAX};
use crate::live::layouts_of;

/// Fewer requests around a run are no everyday traffic.
const EVERYDAY_REQUESTS_MIN: usize = 3;
/// Milvus splits a request by shard, and a delete by a filter also by segment. The parts are at most so far apart.
const PARTS_APART_MS: i64 = 250;

/// What an undo of a run of deletes or upserts should take back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnusualRequests {
    /// The time of the first request.
    pub from_ms: UnixMillis,
    /// The time of the last one.
    pub to_ms: UnixMillis,
    pub rows: u64,
    /// The size of the smallest one, if smaller deletes or upserts are between them.
    pub min_rows: Option<u64>,
    /// Whether the undo may take back everyday requests, too.
    pub may_include_others: bool,
    /// The rows of the smaller requests that are so close to them that they may be their parts.
    pub doubtful_rows: u64,
}

impl UnusualRequests {
    /// Reads the requests of a run that was found in this catalog. Returns all of the run if that fails, or would take long.
    #[boxed(?Send)]
    pub async fn find(archive: &Archive, reading: &Reading, run: &WriteRun) -> Self {
        let whole = Self {
            from_ms: UnixMillis(run.before_ms.0 + 1),
            to_ms: run.until_ms,
            rows: run.rows,
            min_rows: None,
            may_include_others: true,
            doubtful_rows: 0,
        };
        let sizes = read_around(archive, reading, run)
            .await
            .inspect_err(|error| log::debug!("the requests are unknown: {}", error.what()));
        whole.narrow(&sizes.unwrap_or_default(), run.is_upsert).unwrap_or(whole)
    }

    fn narrow(self, sizes: &BTreeMap<HybridTs, RequestSize>, is_upsert: bool) -> Option<Self> {
        let deleting =
            || sizes.iter().filter(|(_, size)| size.deleted > 0).map(|(time, size)| (millis_of(*time), *size));
        let alike =
            deleting().filter(|(_, size)| (size.inserted > 0) == is_upsert).map(|(at_ms, size)| (at_ms, size.rows()));
        let (mut inside, outside): (Vec<_>, Vec<_>) =
            alike.partition(|(at_ms, _)| (self.from_ms..=self.to_ms).contains(at_ms));

        // Up to two larger requests may be other mistakes.
        let mut everyday: Vec<u64> = outside.into_iter().map(|(_, rows)| rows).collect();
        everyday.sort_unstable();
        let everyday_max = everyday.iter().rev().nth(EVERYDAY_REQUESTS_MIN - 1).map_or(0, |rows| 2 * rows);
        let sum_above = |limit| inside.iter().map(|(_, rows)| *rows).filter(|rows| *rows > limit).sum::<u64>();
        // Otherwise the mistake is one of many small requests.
        let stands_out = 2 * sum_above(everyday_max) > sum_above(0);
        everyday.retain(|rows| *rows <= everyday_max);
        let doubtful_rows = if stands_out { remove_everyday(&mut inside, &everyday, everyday_max) } else { 0 };

        let from_ms = inside.first()?.0;
        let to_ms = inside.last()?.0;
        let smallest = inside.iter().map(|(_, rows)| *rows).min()?;
        let between = || deleting().filter(|(at_ms, _)| (from_ms..=to_ms).contains(at_ms)).map(|(_, size)| size.rows());
        Some(Self {
            from_ms,
            to_ms,
            rows: inside.iter().map(|(_, rows)| rows).sum(),
            min_rows: between().any(|rows| rows < smallest).then_some(smallest),
            may_include_others: !stands_out
                || smallest <= everyday_max
                || between().filter(|rows| *rows >= smallest).count() > inside.len(),
            doubtful_rows,
        })
    }
}

/// Keeps the requests above `everyday_max`, and those beside them with a size outside the sorted `everyday` sizes.
/// Returns the rows of the other requests beside them.
fn remove_everyday(requests: &mut Vec<(UnixMillis, u64)>, everyday: &[u64], everyday_max: u64) -> u64 {
    let large: BTreeSet<i64> =
        requests.iter().filter(|(_, rows)| *rows > everyday_max).map(|(at_ms, _)| at_ms.0).collect();
    let is_beside =
        |at_ms: UnixMillis| large.range(at_ms.0 - PARTS_APART_MS..=at_ms.0 + PARTS_APART_MS).next().is_some();
    let has_everyday_size = |rows: &u64| (everyday.first()..=everyday.last()).contains(&Some(rows));

    // A least size that admits a small part would admit the everyday requests between the parts, too.
    let is_part = |(at_ms, rows): &(UnixMillis, u64)| is_beside(*at_ms) && !has_everyday_size(rows);
    let are_adjacent = !requests.iter().skip_while(|one| !is_part(one)).skip_while(|one| is_part(one)).any(is_part);

    let mut doubtful_rows = 0;
    requests.retain(|request @ (at_ms, rows)| {
        let is_kept = is_part(request) && (are_adjacent || Some(rows) > everyday.last());
        if !is_kept && is_beside(*at_ms) {
            doubtful_rows += rows;
        }
        is_kept
    });
    doubtful_rows
}

async fn read_around(archive: &Archive, reading: &Reading, run: &WriteRun) -> Result<BTreeMap<HybridTs, RequestSize>> {
    let point = archive.choose_metadata(&reading.catalog, PointInTime::Latest, Some(run.timeline)).await?;
    let keys = point.hold().await.keys().await?;
    let layouts = layouts_of(&keys, None);
    let mut shards: Vec<_> =
        layouts.iter().flat_map(|layout| LogPositions::read(&layout.roots, keys.iter()).shards).collect();
    shards.retain(|shard| Some(shard.collection) == run.collection_id);

    let mut log = RowLogReader::open(archive, reading.clone(), (run.timeline, keys.revision), shards)?;
    log.includes_flushed = true;
    let period = (UnixMillis(run.before_ms.0 - UNUSUAL_CONTEXT_MS), UnixMillis(run.until_ms.0 + UNUSUAL_CONTEXT_MS));
    if log.measure(period)? > UNUSUAL_READ_LEN_MAX {
        return Ok(BTreeMap::new());
    }
    read_sizes(&mut log, period).await
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: UnusualRequests = UnusualRequests {
        from_ms: UnixMillis(5000),
        to_ms: UnixMillis(6999),
        rows: 0,
        min_rows: None,
        may_include_others: true,
        doubtful_rows: 0,
    };

    /// Returns the period, the rows, the least size and the doubt. The application deletes 10 rows twice a second.
    fn narrow(mistake: &[(u64, u64)], has_application: bool) -> (i64, i64, u64, Option<u64>, bool) {
        let everyday = (0..20).filter(|_| has_application).map(|number| (number * 500, 10));
        let requests = everyday.chain(mistake.iter().copied());
        let sizes =
            requests.map(|(at_ms, deleted)| (HybridTs::from_unix_ms(at_ms), RequestSize { deleted, inserted: 0 }));
        let found = RUN.narrow(&sizes.collect(), false).unwrap();
        (found.from_ms.0, found.to_ms.0, found.rows, found.min_rows, found.may_include_others)
    }

    #[test]
    fn everyday_deletes_around_and_between_those_of_a_mistake_are_left_out() {
        assert_eq!(narrow(&[(5200, 300)], true), (5200, 5200, 300, None, false));
        assert_eq!(narrow(&[(5200, 300), (6200, 37)], true), (5200, 6200, 337, Some(37), false));
    }

    #[test]
    fn a_small_part_of_a_split_request_belongs_to_the_mistake() {
        assert_eq!(narrow(&[(5200, 297), (5250, 3)], true), (5200, 5250, 300, None, true));
        assert_eq!(narrow(&[(5200, 300), (6200, 300), (6250, 1)], true), (5200, 6200, 600, Some(300), false));
        assert_eq!(narrow(&[(5200, 100), (6200, 89), (6250, 11)], true), (5200, 6250, 200, Some(11), true));
    }

    #[test]
    fn without_everyday_deletes_the_last_small_batch_belongs_to_the_mistake() {
        assert_eq!(narrow(&[(5200, 300), (6200, 1)], false), (5200, 6200, 301, None, false));
    }

    #[test]
    fn a_mistake_of_many_small_requests_keeps_its_whole_period() {
        let mistake: Vec<_> = (5001..5301).map(|at_ms| (at_ms, 1)).collect();
        assert_eq!(narrow(&mistake, true), (5000, 6500, 340, None, true));
    }
}
