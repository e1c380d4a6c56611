//! Lists a large bucket in several ranges at once. The pages of one listing can only be requested one after another.
//!
//! A listing that began further on takes over only if its first name is the one that the current listing has just
//! returned. So the result is that of a single listing, also in a store that ignores the start or has another order.

use std::collections::VecDeque;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::{Bucket, Entry};
use crate::limits::{LISTED_AHEAD_MAX, LISTED_RANGE_LEN};
use crate::{Error, Result};

type Entries = BoxStream<'static, Result<Entry>>;

/// The names at which [`Bucket::list_ahead`] divides a listing.
#[derive(Debug, Clone, Default)]
pub struct ListingBounds(Vec<String>);

/// A listing, and those that may continue it.
struct JoinedListing {
    current: Entries,
    /// The names after which the others begin.
    bounds: VecDeque<String>,
    /// For each of these, the first name and the entries that follow it.
    ranges: BoxStream<'static, Option<(String, Entries)>>,
}

impl ListingBounds {
    /// Chooses them among the names that are expected, in ascending order. Wrong names only cost time.
    pub fn among(names: impl Iterator<Item = String>) -> Self {
        Self(names.skip(LISTED_RANGE_LEN - 1).step_by(LISTED_RANGE_LEN).collect())
    }
}

impl Bucket {
    /// Like [`Bucket::list`], but S3 is asked for the names after several bounds at once.
    pub fn list_ahead(&self, prefix: &str, bounds: &ListingBounds) -> BoxStream<'static, Result<Entry>> {
        let bucket = self.clone();
        let asked = prefix.to_owned();
        let list_after = move |name: &str| {
            let body = bucket.shared.body.listing_after(&format!("{}{name}", bucket.prefix))?;
            Some(bucket.changed(|shared| shared.body = body).list(&asked))
        };
        join(self.list(prefix), bounds.0.clone(), list_after, self.parallel())
    }
}

impl JoinedListing {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        let Some(entry) = self.current.try_next().await? else { return Ok(None) };
        while self.bounds.front().is_some_and(|bound| *bound < entry.key) {
            self.bounds.pop_front();
            let range = self.ranges.next().await.flatten();
            match range {
                Some((first, rest)) if first == entry.key => self.current = rest,
                _ => {
                    self.bounds.clear();
                    self.ranges = stream::empty().boxed();
                }
            }
        }
        Ok(Some(entry))
    }
}

/// No other listing begins before `whole` has passed the first bound, so an empty bucket costs one request.
fn join(
    whole: Entries,
    bounds: Vec<String>,
    list_after: impl Fn(&str) -> Option<Entries> + Send + 'static,
    parallel: usize,
) -> Entries {
    let ends: Vec<Option<String>> = bounds.iter().skip(1).cloned().map(Some).chain([None]).collect();
    let ranges: Vec<(String, Option<String>)> = bounds.iter().cloned().zip(ends).collect();
    let reads = stream::iter(ranges).map(move |(after, until)| read_range(list_after(&after), after, until));

    let listing = JoinedListing { current: whole, bounds: bounds.into(), ranges: reads.buffered(parallel).boxed() };
    let entries = stream::try_unfold(listing, |mut listing| async move {
        let entry = listing.next_entry().await?;
        Ok::<_, Error>(entry.map(|entry| (entry, listing)))
    });
    entries.boxed()
}

/// Reads up to the first name beyond `until`. `None` if the listing is of no use; the current one then goes on.
async fn read_range(listing: Option<Entries>, after: String, until: Option<String>) -> Option<(String, Entries)> {
    let mut rest = listing?.fuse();
    let first = rest.next().await?.ok().filter(|first| first.key > after)?;
    let is_inside = |entry: &Entry| until.as_ref().is_none_or(|until| entry.key <= *until);

    let mut ahead: Vec<Entry> = Vec::new();
    while ahead.len() < LISTED_AHEAD_MAX && is_inside(ahead.last().unwrap_or(&first)) {
        let Some(entry) = rest.next().await else { break };
        ahead.push(entry.ok()?);
    }
    let ahead: Vec<Result<Entry>> = ahead.into_iter().map(Ok).collect();
    Some((first.key, stream::iter(ahead).chain(rest).boxed()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::bucket::Stat;
    use crate::limits::PARALLEL;

    const PAGE_LEN: usize = 1000;
    const ROUND_TRIP: Duration = Duration::from_secs(1);

    fn invent_names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{number:06}")).collect()
    }

    /// Each page takes a round trip.
    fn list(names: Vec<String>) -> Entries {
        let entries = stream::iter(names).enumerate().then(|(position, key)| async move {
            if position.is_multiple_of(PAGE_LEN) {
                tokio::time::sleep(ROUND_TRIP).await;
            }
            Ok::<_, Error>(Entry { key, stat: Stat::default() })
        });
        entries.boxed()
    }

    /// Lists a store that has `names` in this order, and that begins a listing where `find_start` says.
    async fn list_joined(names: &[String], expected: usize, find_start: fn(&[String], &str) -> usize) -> Vec<String> {
        let stored = names.to_vec();
        let list_after = move |name: &str| Some(list(stored[find_start(&stored, name)..].to_vec()));
        let bounds = ListingBounds::among(invent_names(expected).into_iter());
        let joined = join(list(names.to_vec()), bounds.0, list_after, PARALLEL);
        joined.map_ok(|entry| entry.key).try_collect().await.unwrap()
    }

    fn find_next(names: &[String], after: &str) -> usize {
        names.iter().position(|name| name.as_str() > after).unwrap_or(names.len())
    }

    #[tokio::test(start_paused = true)]
    async fn pages_are_requested_side_by_side() {
        for (count, round_trips) in [(5_000, 2), (50_000, 5)] {
            let names = invent_names(count);
            let began = Instant::now();
            assert!(list_joined(&names, count, find_next).await == names);
            assert_eq!(began.elapsed().as_secs(), round_trips, "{count} objects");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn every_name_is_listed_once_whatever_was_expected_and_however_the_store_begins() {
        let all = invent_names(10_000);
        let with_gap = [&all[..1000], &all[5000..6000]].concat();
        let mut disordered = all.clone();
        disordered.swap(100, 7000);

        let starts: [fn(&[String], &str) -> usize; 3] =
            [find_next, |_, _| 0, |names, after| names.len().min(find_next(names, after) + 1)];
        for (case, names) in [all, with_gap, disordered, Vec::new()].iter().enumerate() {
            for (expected, find_start) in [0, 1000, 20_000].into_iter().flat_map(|n| starts.map(|start| (n, start))) {
                assert!(list_joined(names, expected, find_start).await == *names, "case {case}, {expected} expected");
            }
        }
    }
}
