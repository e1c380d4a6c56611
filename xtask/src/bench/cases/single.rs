//! The case `single`: the latency that one client sees while the store is otherwise idle.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::{Bench, IN_FLIGHT_OPEN, VALUE_BYTES, at, gets, key, millis, noise, refused};
use crate::bench::histogram::Histogram;
use crate::bench::load::{self, Outcome, Pace, Plan};
use crate::bench::report::Results;
use crate::bench::sides::{Member, Side};
use crate::bench::wire;

/// Size of the file whose syncs are measured. It is written before, as the log's segments are allocated before.
const SYNCED_FILE_BYTES: usize = 8 << 20;
/// Bytes per measured sync: about as many as one put adds to the log.
const SYNCED_BYTES: usize = 512;
const SYNCS: usize = 2_000;

impl Bench<'_> {
    pub(super) fn single(&self, side: &Side, results: &mut Results) -> Result<()> {
        let time = self.scale.single_time;
        let dir = self.fresh("single")?;
        results.add(side, "single.sync", millis(self.sync_time()?));
        let member = side.start(&dir)?;
        let mut done = 0;
        let writer = one_writer(&member, time)?;
        done += writer.done;
        results.add(side, "single.put.p50", millis(writer.latencies.quantile(0.5)));
        results.add(side, "single.put.p99", millis(writer.latencies.quantile(0.99)));
        for (case, rate) in [("single.100", 100), ("single.1000", 1_000)] {
            let outcome = one_connection(&member, Pace::Open(rate), IN_FLIGHT_OPEN, time, done)?;
            done += outcome.done;
            refused(side, case, &outcome, results);
            results.add(side, &format!("{case}.p50"), millis(outcome.latencies.quantile(0.5)));
            results.add(side, &format!("{case}.p99"), millis(outcome.latencies.quantile(0.99)));
        }
        let reader = gets(&member, false, 1, 1, time / 2)?;
        results.add(side, "single.range.p50", millis(reader.latencies.quantile(0.5)));
        member.check("k/", done, done, 0)?;
        member.stop()?;
        self.remove(&dir)?;

        let dir = self.fresh("single-cluster")?;
        let members = side.start_three(&dir)?;
        let writer = one_writer(&members[0], time)?;
        members[0].check("k/", writer.done, writer.done, 0)?;
        members.into_iter().try_for_each(Member::stop)?;
        self.remove(&dir)?;
        results.add(side, "single.cluster.p50", millis(writer.latencies.quantile(0.5)));
        results.add(side, "single.cluster.p99", millis(writer.latencies.quantile(0.99)));
        Ok(())
    }

    /// The median time of a small write and its sync on the disk of the data dirs.
    fn sync_time(&self) -> Result<Duration> {
        let path = self.dir.join("sync");
        let doing = || format!("write {}", path.display());
        let file = std::fs::File::create(&path).with_context(doing)?;
        file.write_all_at(&vec![0; SYNCED_FILE_BYTES], 0).with_context(doing)?;
        file.sync_all().with_context(doing)?;
        let bytes = noise(SYNCED_BYTES);
        let mut times = Histogram::default();
        for write in 0..SYNCS {
            let begin = Instant::now();
            file.write_all_at(&bytes[write..write + SYNCED_BYTES], (write * SYNCED_BYTES) as u64)
                .with_context(doing)?;
            file.sync_data().with_context(doing)?;
            times.add(begin.elapsed().as_nanos() as u64);
        }
        std::fs::remove_file(&path).with_context(doing)?;
        Ok(times.quantile(0.5))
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
        &mut Plan {
            address: member.address,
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
