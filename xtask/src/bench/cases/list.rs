//! Ranges of a hundred keys, which is how Milvus reads its metadata.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Bench, CONNECTIONS, full_speed, key, puts};
use crate::bench::load::{self, LoadPlan, Pace};
use crate::bench::report::Results;
use crate::bench::sides::{Member, Side};
use crate::bench::wire;

const LIST_KEYS: usize = 100;
/// The keys of a Milvus with some thousand segments.
const STORE_KEYS: u64 = 20_000;
/// Concurrent calls per connection. Each has a hundred times the work of a single read.
const IN_FLIGHT: u32 = 4;
/// A prime, so that calls begin at all keys, and far from each other.
const STRIDE: usize = 7919;

impl Bench<'_> {
    pub(super) fn list(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("list")?;
        let member = side.start(&dir)?;
        puts(&member, Pace::Closed, STORE_KEYS, Duration::MAX, u64::MAX)?.all_well()?;
        self.list_among(STORE_KEYS, "list", &member, results)?;
        member.stop()?;
        self.remove(side, &dir)
    }

    /// Lists from changing places of a store that has the first `count` keys.
    pub(super) fn list_among(&self, count: u64, case: &str, member: &Member, results: &mut Results) -> Result<()> {
        let mut keys: Vec<_> = (0..count).map(key).collect();
        keys.sort_unstable();
        let starts = keys.len().checked_sub(LIST_KEYS + 1).context("the store has too few keys for a list")? + 1;
        let mut message = |call: u64, message: &mut Vec<u8>| {
            let start = call as usize * STRIDE % starts;
            wire::range_between(message, &keys[start], &keys[start + LIST_KEYS]);
        };

        let mut request = Vec::new();
        message(1, &mut request);
        let answer = load::ask(member.address, wire::RANGE, &request, Duration::from_secs(10))?;
        let listed = wire::ranged(&answer).map(|pairs| pairs.len());
        ensure!(listed == Some(LIST_KEYS), "a list has {listed:?} keys");

        let mut plan = LoadPlan {
            member,
            path: wire::RANGE,
            connections: CONNECTIONS,
            in_flight: IN_FLIGHT,
            pace: Pace::Closed,
            calls_max: u64::MAX,
            time_max: self.scale.range_time,
            stop: None,
            message: &mut message,
        };
        full_speed(&member.side, case, &load::run(&mut plan, None)?.all_well()?, results);
        Ok(())
    }
}
