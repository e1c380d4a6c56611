//! The case `single`: the latency that one client sees while the store is otherwise idle.

use std::time::Duration;

use anyhow::Result;

use super::{Bench, IN_FLIGHT_OPEN, VALUE_BYTES, at, gets, key, millis, noise, refused};
use crate::bench::floor;
use crate::bench::load::{self, LoadPlan, Outcome, Pace};
use crate::bench::report::Results;
use crate::bench::sides::{Member, Side};
use crate::bench::wire;

impl Bench<'_> {
    pub(super) fn single(&self, side: &Side, results: &mut Results) -> Result<()> {
        let time = self.scale.single_time;
        let dir = self.fresh("single")?;
        let sync = millis(floor::sync_time(&self.dir)?);
        results.add(side, "single.sync.floor", sync);
        self.floor(side, "single.put", 1, Pace::Closed, results)?;
        let member = side.start(&dir)?;
        let mut done = 0;
        let writer = one_writer(&member, time)?;
        done += writer.done;
        results.add(side, "single.put.p50", millis(writer.latencies.quantile(0.5)));
        results.add(side, "single.put.extra", millis(writer.latencies.quantile(0.5)) - sync);
        results.add(side, "single.put.p99", millis(writer.latencies.quantile(0.99)));
        for (case, rate) in [("single.100", 100), ("single.1000", 1_000)] {
            self.floor(side, case, 1, Pace::Open(rate), results)?;
            let outcome = one_connection(&member, Pace::Open(rate), IN_FLIGHT_OPEN, time, done)?;
            done += outcome.done;
            refused(side, case, &outcome, results);
            results.add(side, &format!("{case}.p50"), millis(outcome.latencies.quantile(0.5)));
            results.add(side, &format!("{case}.p99"), millis(outcome.latencies.quantile(0.99)));
        }
        self.floor(side, "single.range", 0, Pace::Closed, results)?;
        let reader = gets(&member, false, 1, 1, time / 2)?;
        results.add(side, "single.range.p50", millis(reader.latencies.quantile(0.5)));
        member.check("k/", done, done, 0)?;
        member.stop()?;
        self.remove(side, &dir)?;

        let dir = self.fresh("single-cluster")?;
        self.floor(side, "single.cluster", 3, Pace::Closed, results)?;
        let members = side.start_three(&dir)?;
        let writer = one_writer(&members[0], time)?;
        members[0].check("k/", writer.done, writer.done, 0)?;
        members.into_iter().try_for_each(Member::stop)?;
        self.remove(side, &dir)?;
        results.add(side, "single.cluster.p50", millis(writer.latencies.quantile(0.5)));
        results.add(side, "single.cluster.p99", millis(writer.latencies.quantile(0.99)));
        Ok(())
    }

    /// Measures the floor of a case, right before the case itself.
    fn floor(&self, side: &Side, case: &str, copies: usize, pace: Pace, results: &mut Results) -> Result<()> {
        // It is the same for two builds.
        if side.takes_turns() {
            return Ok(());
        }
        let times = floor::latencies(&self.dir, copies, pace, self.scale.single_time / 4)?;
        results.add(side, &format!("{case}.p50.floor"), millis(times.quantile(0.5)));
        if matches!(pace, Pace::Open(_)) {
            results.add(side, &format!("{case}.p99.floor"), millis(times.quantile(0.99)));
        }
        Ok(())
    }
}

/// One put after the other.
///
/// # Errors
/// See [`load::run`]. No put may fail.
pub(crate) fn one_writer(member: &Member, time: Duration) -> Result<Outcome> {
    one_connection(member, Pace::Closed, 1, time, 0)?.all_well()
}

/// Puts on one connection, beginning with the key of call `first`.
///
/// # Errors
/// See [`load::run`].
pub(crate) fn one_connection(
    member: &Member,
    pace: Pace,
    in_flight: u32,
    time_max: Duration,
    first: u64,
) -> Result<Outcome> {
    let value = noise(VALUE_BYTES);
    load::run(
        &mut LoadPlan {
            member,
            path: wire::PUT,
            connections: 1,
            in_flight,
            pace,
            calls_max: u64::MAX,
            time_max,
            stop: None,
            message: &mut |call, message| wire::put(message, &key(first + call), at(&value, call)),
        },
        None,
    )
}
