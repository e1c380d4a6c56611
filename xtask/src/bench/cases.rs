//! Benchmark cases: the workload of one round on one side and the figures it produces.
//!
//! | case | workload |
//! |---|---|
//! | `put`, `range`, `memory`, `start`, `snapshot` | consecutive steps on one data dir with a million keys |
//! | `list` | ranges and pages of a hundred keys in a small store; `range` has them in the large one |
//! | `latency` | puts at half of upstream's maximum rate, with the same rate for both sides |
//! | `watch` | a thousand watchers on one prefix, writers at full speed |
//! | `cluster` | three members: puts and transactions through the leader, reads through a follower |
//! | `single` | one client at a time: a writer, 100 and 1,000 puts a second, a reader |
//! | `housekeeping` | puts at a low fixed rate during defragmentation, snapshot and compaction |

mod housekeeping;
mod list;
mod single;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::load::{self, LoadPlan, Outcome, Pace, Watchers};
use super::report::Results;
use super::sides::{Member, Side};
use super::wire;
pub(crate) use single::{one_connection, one_writer};

/// All cases in execution order.
pub(crate) const ALL: [&str; 11] =
    ["put", "range", "memory", "start", "snapshot", "list", "latency", "single", "watch", "cluster", "housekeeping"];
/// The cases that share one store.
pub(crate) const MANY_KEYS: [&str; 5] = ["put", "range", "memory", "start", "snapshot"];

/// Connections, and concurrent calls per connection, for workloads at full speed.
const CONNECTIONS: usize = 16;
const IN_FLIGHT: u32 = 64;
/// Concurrent calls per connection at an open pace: enough for the backlog of a long stall.
const IN_FLIGHT_OPEN: u32 = 4096;
pub(crate) const VALUE_BYTES: usize = 256;
const WATCH_VALUE_BYTES: usize = 32;
/// A file system may pass freed blocks to the disk only after its sync.
const DISCARD_TIME: Duration = Duration::from_secs(1);

/// Workload sizes.
#[derive(Clone, Copy)]
pub(crate) struct Scale {
    /// Number of distinct keys.
    pub(crate) keys: u64,
    /// Size of their values, at most `VALUE_BYTES`.
    pub(crate) value_bytes: usize,
    /// Duration of each range workload.
    pub(crate) range_time: Duration,
    /// Delay between the end of the load and the memory measurement.
    pub(crate) memory_calm: Duration,
    /// Duration of the `latency` case.
    pub(crate) latency_time: Duration,
    /// Duration of each workload of the `single` case.
    pub(crate) single_time: Duration,
    /// Number of puts in the `watch` case.
    pub(crate) watched_puts: u64,
    /// Number of connections with 100 watches each.
    pub(crate) watch_connections: usize,
    /// Number of revisions to compact.
    pub(crate) revisions: u64,
    /// Puts per second in the `housekeeping` case.
    pub(crate) housekeeping_rate: u64,
    /// Duration of the idle phase in the `housekeeping` case.
    pub(crate) idle_time: Duration,
}

/// Sizes for published results.
pub(crate) const FULL: Scale = Scale {
    keys: 1_000_000,
    value_bytes: VALUE_BYTES,
    range_time: Duration::from_secs(5),
    memory_calm: Duration::from_secs(5),
    latency_time: Duration::from_secs(15),
    single_time: Duration::from_secs(8),
    watched_puts: 10_000,
    watch_connections: 10,
    revisions: 500_000,
    housekeeping_rate: 1_000,
    idle_time: Duration::from_secs(10),
};

/// Sizes for a quick functional check.
pub(crate) const QUICK: Scale = Scale {
    keys: 50_000,
    value_bytes: VALUE_BYTES,
    range_time: Duration::from_secs(2),
    memory_calm: Duration::from_secs(1),
    latency_time: Duration::from_secs(5),
    single_time: Duration::from_secs(2),
    watched_puts: 300,
    watch_connections: 10,
    revisions: 50_000,
    housekeeping_rate: 1_000,
    idle_time: Duration::from_secs(5),
};

/// Settings of a benchmark round.
pub(crate) struct Bench<'a> {
    /// Workload sizes.
    pub(crate) scale: Scale,
    /// Cases to run.
    pub(crate) cases: &'a [String],
    /// Temporary folder on the disk that both sides use.
    pub(crate) dir: PathBuf,
    /// Puts per second in the `latency` case, measured once.
    pub(crate) latency_rate: u64,
    /// Puts per second for three members, measured once.
    pub(crate) cluster_rate: u64,
}

impl Bench<'_> {
    fn wants(&self, case: &str) -> bool {
        self.cases.iter().any(|wanted| wanted == case)
    }

    /// Runs all selected cases once on one side.
    ///
    /// # Errors
    /// If the side fails or loses acknowledged data, which makes a comparison meaningless.
    pub(crate) fn round(&self, side: &Side, results: &mut Results) -> Result<()> {
        type Case<'a> = fn(&Bench<'a>, &Side, &mut Results) -> Result<()>;
        let parts: [(&str, &[&str], Case<'_>); 7] = [
            ("many keys", &MANY_KEYS, Bench::many_keys),
            ("list", &["list"], Bench::list),
            ("latency", &["latency"], Bench::latency),
            ("single", &["single"], Bench::single),
            ("watch", &["watch"], Bench::watch),
            ("three members", &["cluster"], Bench::cluster),
            ("housekeeping", &["housekeeping"], Bench::housekeeping),
        ];
        for (name, cases, run) in parts {
            if cases.iter().any(|case| self.wants(case)) {
                let begin = Instant::now();
                run(self, side, results).with_context(|| format!("{}: {name}", side.name))?;
                eprintln!("    {}  {name} took {:.0} s", side.name, begin.elapsed().as_secs_f64());
            }
        }
        Ok(())
    }

    /// Measures half of this side's maximum puts per second.
    ///
    /// # Errors
    /// See [`Bench::round`].
    pub(crate) fn half_speed(&self, side: &Side) -> Result<u64> {
        let dir = self.fresh("calibrate")?;
        let member = side.start(&dir)?;
        let outcome = puts(&member, Pace::Closed, u64::MAX, Duration::from_secs(5), u64::MAX)?.all_well()?;
        member.stop()?;
        self.remove(side, &dir)?;
        Ok(((outcome.rate() / 2.0) as u64 / 100 * 100).max(100))
    }

    /// Like [`Bench::half_speed`], for three members.
    ///
    /// # Errors
    /// See [`Bench::round`].
    pub(crate) fn half_speed_of_three(&self, side: &Side) -> Result<u64> {
        let dir = self.fresh("calibrate")?;
        let members = side.start_three(&dir)?;
        let outcome = puts(&members[0], Pace::Closed, u64::MAX, Duration::from_secs(5), u64::MAX)?.all_well()?;
        members.into_iter().try_for_each(Member::stop)?;
        self.remove(side, &dir)?;
        Ok(((outcome.rate() / 2.0) as u64 / 100 * 100).max(100))
    }

    fn cluster(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("cluster")?;
        let members = side.start_three(&dir)?;
        let leader = &members[0];
        let follower = &members[1];
        let outcome = puts(leader, Pace::Closed, self.scale.keys / 4, Duration::MAX, u64::MAX)?.all_well()?;
        full_speed(side, "cluster.put", &outcome, results);
        let outcome = gets(follower, false, CONNECTIONS, IN_FLIGHT, self.scale.range_time)?;
        full_speed(side, "cluster.range", &outcome, results);
        full_speed(side, "cluster.txn", &creates(leader, self.scale.keys / 4..self.scale.keys / 2)?, results);
        for member in &members {
            member.check("k/", self.scale.keys / 2, self.scale.keys / 2, 0)?;
        }
        members.into_iter().try_for_each(Member::stop)?;
        self.remove(side, &dir)?;

        let dir = self.fresh("cluster-latency")?;
        let members = side.start_three(&dir)?;
        let pace = Pace::Open(self.cluster_rate);
        let outcome = puts(&members[0], pace, u64::MAX, self.scale.latency_time, u64::MAX)?;
        members[0].check("k/", outcome.done, outcome.done, outcome.failed)?;
        members.into_iter().try_for_each(Member::stop)?;
        self.remove(side, &dir)?;
        refused(side, "cluster.latency", &outcome, results);
        results.add(side, "cluster.latency.offered", self.cluster_rate as f64);
        results.add(side, "cluster.latency.rate", outcome.rate());
        results.add(side, "cluster.latency.p50", millis(outcome.latencies.quantile(0.5)));
        results.add(side, "cluster.latency.p99", millis(outcome.latencies.quantile(0.99)));
        results.add(side, "cluster.latency.max", millis(outcome.latencies.max()));
        Ok(())
    }

    fn many_keys(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("many_keys")?;
        let member = side.start(&dir)?;
        self.fill(side, &member, results)?;
        if self.wants("range") {
            self.range(side, &member, false, results)?;
            self.range(side, &member, true, results)?;
            self.list_among_many(&member, results)?;
        }
        let snapshot = self.dir.join("many_keys.snapshot");
        if self.wants("snapshot") {
            let _ = std::fs::remove_file(&snapshot);
            let begin = Instant::now();
            member.ctl(&["snapshot", "save", text(&snapshot)?])?;
            results.add(side, "snapshot.save", begin.elapsed().as_secs_f64());
        }
        member.stop()?;
        if self.wants("start") || self.wants("memory") {
            let member = side.start(&dir)?;
            if self.wants("start") {
                results.add(side, "start.time", member.started_after.as_secs_f64());
            }
            side.rest(self.scale.memory_calm);
            if self.wants("memory") {
                results.add(side, "memory.restarted", mib(member.memory()?));
            }
            member.check("k/", self.scale.keys, self.scale.keys, 0)?;
            member.stop()?;
        }
        self.remove(side, &dir)?;
        if self.wants("snapshot") {
            let dir = self.fresh("restored")?;
            let took = side.restore(&snapshot, &dir)?;
            results.add(side, "snapshot.restore", took.as_secs_f64());
            let member = side.start(&dir)?;
            member.check("k/", self.scale.keys, self.scale.keys, 0)?;
            member.stop()?;
            std::fs::remove_file(&snapshot).context("remove the snapshot")?;
            self.remove(side, &dir)?;
        }
        Ok(())
    }

    fn fill(&self, side: &Side, member: &Member, results: &mut Results) -> Result<()> {
        let outcome = puts_of(self.scale.value_bytes, member, Pace::Closed, self.scale.keys, Duration::MAX, u64::MAX)?;
        let outcome = outcome.all_well()?;
        member.check("k/", self.scale.keys, self.scale.keys, 0)?;
        if self.wants("put") {
            full_speed(side, "put", &outcome, results);
        }
        if self.wants("memory") {
            side.rest(self.scale.memory_calm);
            results.add(side, "memory.loaded", mib(member.memory()?));
        }
        Ok(())
    }

    fn range(&self, side: &Side, member: &Member, serializable: bool, results: &mut Results) -> Result<()> {
        let key = key(1);
        let outcome = gets(member, serializable, CONNECTIONS, IN_FLIGHT, self.scale.range_time)?;
        full_speed(side, if serializable { "range.serializable" } else { "range.linearizable" }, &outcome, results);
        let mut message = Vec::new();
        wire::range(&mut message, &key, serializable);
        let answer = load::ask(member.address, wire::RANGE, &message, Duration::from_secs(10))?;
        let pairs = wire::ranged(&answer).context("the answer to a range is not one")?;
        match pairs[..] {
            [pair] if pair.len() > key.len() + self.scale.value_bytes && pair[2..].starts_with(&key) => Ok(()),
            _ => Err(anyhow!("a range of one stored key answered {} pairs, or another pair", pairs.len())),
        }
    }

    fn latency(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("latency")?;
        let member = side.start(&dir)?;
        let pace = Pace::Open(self.latency_rate);
        let outcome = puts(&member, pace, u64::MAX, self.scale.latency_time, u64::MAX)?;
        member.check("k/", outcome.done, outcome.done, outcome.failed)?;
        member.stop()?;
        self.remove(side, &dir)?;
        refused(side, "latency", &outcome, results);
        results.add(side, "latency.offered", self.latency_rate as f64);
        results.add(side, "latency.rate", outcome.rate());
        results.add(side, "latency.p50", millis(outcome.latencies.quantile(0.5)));
        results.add(side, "latency.p99", millis(outcome.latencies.quantile(0.99)));
        results.add(side, "latency.max", millis(outcome.latencies.max()));
        results.add(side, "latency.cpu", outcome.server_cpu.as_secs_f64() * 100_000.0 / outcome.done as f64);
        Ok(())
    }

    fn watch(&self, side: &Side, results: &mut Results) -> Result<()> {
        let dir = self.fresh("watch")?;
        let member = side.start(&dir)?;
        let mut create = Vec::new();
        wire::watch_create(&mut create, b"k/");
        let mut watchers = Watchers::open(member.address, self.scale.watch_connections, 100, &create)?;
        let value = noise(WATCH_VALUE_BYTES);
        let outcome = load::run(
            &mut LoadPlan {
                member: &member,
                path: wire::PUT,
                connections: CONNECTIONS,
                in_flight: IN_FLIGHT,
                pace: Pace::Closed,
                calls_max: self.scale.watched_puts,
                time_max: Duration::MAX,
                stop: None,
                message: &mut |call, message| wire::put(message, &key(call), &value[..WATCH_VALUE_BYTES]),
            },
            Some(&mut watchers),
        )?
        .all_well()?;
        member.check("k/", self.scale.watched_puts, self.scale.watched_puts, 0)?;
        member.stop()?;
        self.remove(side, &dir)?;
        let events = (self.scale.watched_puts * self.scale.watch_connections as u64 * 100) as f64;
        results.add(side, "watch.rate", events / outcome.elapsed.as_secs_f64());
        results.add(side, "watch.cpu", outcome.server_cpu.as_secs_f64() * 1e6 / events);
        results.add(side, "watch.client", outcome.client_cpu.as_secs_f64() * 1e6 / events);
        Ok(())
    }

    /// Returns the path of a data dir that does not exist yet.
    fn fresh(&self, name: &str) -> Result<PathBuf> {
        std::fs::create_dir_all(&self.dir).with_context(|| format!("create {}", self.dir.display()))?;
        let dir = self.dir.join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
        }
        Ok(dir)
    }

    /// Waits until the disk has freed the blocks, which would stall the syncs of the next case.
    fn remove(&self, side: &Side, dir: &Path) -> Result<()> {
        std::fs::remove_dir_all(dir).with_context(|| format!("remove {}", dir.display()))?;
        rustix::fs::sync();
        side.rest(DISCARD_TIME);
        Ok(())
    }
}

/// Puts values of 256 bytes to `keys` keys `k/…` in turn.
///
/// # Errors
/// See [`load::run`].
pub(crate) fn puts(member: &Member, pace: Pace, calls_max: u64, time_max: Duration, keys: u64) -> Result<Outcome> {
    puts_of(VALUE_BYTES, member, pace, calls_max, time_max, keys)
}

/// Like [`puts`], with values of this size, at most `VALUE_BYTES`.
fn puts_of(
    value_bytes: usize,
    member: &Member,
    pace: Pace,
    calls_max: u64,
    time_max: Duration,
    keys: u64,
) -> Result<Outcome> {
    let value = noise(VALUE_BYTES);
    load::run(
        &mut LoadPlan {
            member,
            path: wire::PUT,
            connections: CONNECTIONS,
            in_flight: if matches!(pace, Pace::Closed) { IN_FLIGHT } else { IN_FLIGHT_OPEN },
            pace,
            calls_max,
            time_max,
            stop: None,
            message: &mut |call, message| wire::put(message, &key(call % keys), &at(&value, call)[..value_bytes]),
        },
        None,
    )
}

/// Creates the keys with these numbers as fast as possible, each in a transaction with a condition.
fn creates(member: &Member, numbers: Range<u64>) -> Result<Outcome> {
    let value = noise(VALUE_BYTES);
    load::run(
        &mut LoadPlan {
            member,
            path: wire::TXN,
            connections: CONNECTIONS,
            in_flight: IN_FLIGHT,
            pace: Pace::Closed,
            calls_max: numbers.end - numbers.start,
            time_max: Duration::MAX,
            stop: None,
            message: &mut |call, message| wire::create_in_txn(message, &key(numbers.start + call), at(&value, call)),
        },
        None,
    )?
    .all_well()
}

/// Reads one key as fast as possible.
pub(crate) fn gets(
    member: &Member,
    serializable: bool,
    connections: usize,
    in_flight: u32,
    time_max: Duration,
) -> Result<Outcome> {
    let key = key(1);
    load::run(
        &mut LoadPlan {
            member,
            path: wire::RANGE,
            connections,
            in_flight,
            pace: Pace::Closed,
            calls_max: u64::MAX,
            time_max,
            stop: None,
            message: &mut |_, message| wire::range(message, &key, serializable),
        },
        None,
    )?
    .all_well()
}

/// Records rejected calls. Servers may reject calls at an open pace.
fn refused(side: &Side, case: &str, outcome: &Outcome, results: &mut Results) {
    results.add(side, &format!("{case}.failed"), outcome.failed as f64);
    if let Some(first) = &outcome.first_failure {
        eprintln!("    {}: {} puts failed; the first: {first}", side.name, outcome.failed);
    }
}

fn full_speed(side: &Side, case: &str, outcome: &Outcome, results: &mut Results) {
    let calls = outcome.done as f64;
    results.add(side, &format!("{case}.rate"), outcome.rate());
    results.add(side, &format!("{case}.cpu"), outcome.server_cpu.as_secs_f64() * 100_000.0 / calls);
    results.add(side, &format!("{case}.p50"), millis(outcome.latencies.quantile(0.5)));
    results.add(side, &format!("{case}.p99"), millis(outcome.latencies.quantile(0.99)));
    results.add(side, &format!("{case}.client"), outcome.client_cpu.as_secs_f64() * 1e6 / calls);
}

/// The key of a call. Keys are distinct, and their order differs from that of the calls.
pub(crate) fn key(call: u64) -> [u8; 18] {
    let mut key = *b"k/0000000000000000";
    // Multiplication by an odd number is a permutation of the 64-bit integers.
    let mut number = call.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for digit in key[2..].iter_mut() {
        *digit = b"0123456789abcdef"[(number >> 60) as usize];
        number <<= 4;
    }
    key
}

/// Returns incompressible bytes from which values of length `len` can be cut at many offsets.
pub(crate) fn noise(len: usize) -> Vec<u8> {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    (0..NOISE_PLACES + len)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state as u8
        })
        .collect()
}

const NOISE_PLACES: usize = 1 << 16;

/// The value of a call.
pub(crate) fn at(noise: &[u8], call: u64) -> &[u8] {
    let place = call as usize % NOISE_PLACES;
    &noise[place..place + VALUE_BYTES]
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not text", path.display()))
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_distinct_and_unordered() {
        let mut keys: Vec<_> = (0..10_000).map(key).collect();
        assert!(!keys.is_sorted());
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), 10_000);
    }
}
