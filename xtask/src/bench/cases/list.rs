//! Ranges of a hundred keys, which is how Milvus reads its metadata: a small prefix at once, and a large one in pages.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Bench, CONNECTIONS, full_speed, key, millis, puts};
use crate::bench::load::{self, LoadPlan, Outcome, Pace};
use crate::bench::report::Results;
use crate::bench::sides::{Member, Side};
use crate::bench::wire;

const LIST_KEYS: usize = 100;
/// The keys of a Milvus with some thousand segments.
const STORE_KEYS: u64 = 20_000;
/// The keys of a prefix that is read in pages.
const PAGED_KEYS: usize = 10_000;
/// The prefixes whose pages are compared.
const SMALL_PREFIX_KEYS: usize = 5_000;
const LARGE_PREFIX_KEYS: usize = 500_000;
/// Concurrent calls per connection. Each has a hundred times the work of a single read.
const IN_FLIGHT: u32 = 4;
/// A prime, so that calls begin at all keys, and far from each other.
const STRIDE: usize = 7919;

impl Bench<'_> {
    pub(super) fn list(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("list")?;
        let member = side.start(&dir)?;
        puts(&member, Pace::Closed, STORE_KEYS, Duration::MAX, u64::MAX)?.all_well()?;
        let keys = sort_keys(STORE_KEYS);
        full_speed(side, "list", &self.read_lists(&member, &keys)?, results);
        full_speed(side, "page", &self.read_pages(&member, &keys[..=PAGED_KEYS], CONNECTIONS, IN_FLIGHT)?, results);
        member.stop()?;
        self.remove(side, &dir)
    }

    /// Reads lists and pages of the store with many keys.
    pub(super) fn list_among_many(&self, member: &Member, results: &mut Results) -> Result<()> {
        let side = &member.side;
        let keys = sort_keys(self.scale.keys);
        full_speed(side, "range.list", &self.read_lists(member, &keys)?, results);

        let time_of_page = |prefix_keys: usize| {
            let prefix = &keys[..keys.len().min(prefix_keys + 1)];
            self.read_pages(member, prefix, 1, 1).map(|outcome| millis(outcome.latencies.quantile(0.5)))
        };
        let small = time_of_page(SMALL_PREFIX_KEYS)?;
        let large = time_of_page(LARGE_PREFIX_KEYS)?;
        results.add(side, "range.page.small", small);
        results.add(side, "range.page.large", large);
        results.add(side, "range.page.ratio", large / small);
        Ok(())
    }

    /// Lists from changing places.
    fn read_lists(&self, member: &Member, keys: &[[u8; 18]]) -> Result<Outcome> {
        let starts = count_starts(keys)?;
        self.read(member, CONNECTIONS, IN_FLIGHT, &mut |call, message| {
            let start = call as usize * STRIDE % starts;
            wire::range_between(message, &keys[start], &keys[start + LIST_KEYS]);
        })
    }

    /// Reads the keys before the last one in pages, again and again.
    fn read_pages(&self, member: &Member, keys: &[[u8; 18]], connections: usize, in_flight: u32) -> Result<Outcome> {
        let starts = count_starts(keys)?;
        self.read(member, connections, in_flight, &mut |call, message| {
            let start = call as usize * LIST_KEYS % starts;
            wire::page_between(message, &keys[start], &keys[keys.len() - 1], LIST_KEYS as u64);
        })
    }

    fn read(
        &self,
        member: &Member,
        connections: usize,
        in_flight: u32,
        message: &mut dyn FnMut(u64, &mut Vec<u8>),
    ) -> Result<Outcome> {
        let mut request = Vec::new();
        message(1, &mut request);
        let answer = load::ask(member.address, wire::RANGE, &request, Duration::from_secs(10))?;
        let listed = wire::ranged(&answer).map(|pairs| pairs.len());
        ensure!(listed == Some(LIST_KEYS), "a list has {listed:?} keys");

        let mut plan = LoadPlan {
            member,
            path: wire::RANGE,
            connections,
            in_flight,
            pace: Pace::Closed,
            calls_max: u64::MAX,
            time_max: self.scale.range_time,
            stop: None,
            message,
        };
        load::run(&mut plan, None)?.all_well()
    }
}

/// The first `count` keys, in the order of the store.
fn sort_keys(count: u64) -> Vec<[u8; 18]> {
    let mut keys: Vec<_> = (0..count).map(key).collect();
    keys.sort_unstable();
    keys
}

/// The number of keys at which a full list can begin.
fn count_starts(keys: &[[u8; 18]]) -> Result<usize> {
    Ok(keys.len().checked_sub(LIST_KEYS + 1).context("the store has too few keys for a list")? + 1)
}
