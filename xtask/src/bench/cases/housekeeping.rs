//! The case `housekeeping`: latency of puts during defragmentation, snapshot and compaction.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use super::{Bench, CONNECTIONS, IN_FLIGHT_OPEN, VALUE_BYTES, at, key, millis, noise, puts, refused, text};
use crate::bench::histogram::Histogram;
use crate::bench::load::{self, LoadPlan, Pace, Sample};
use crate::bench::report::Results;
use crate::bench::sides::Side;
use crate::bench::wire;

/// Shorter maintenance operations are repeated, so that there are enough calls for a p99.
const HOUSEKEEPING_MIN: Duration = Duration::from_secs(3);
/// Idle time before and between maintenance operations.
const CALM: Duration = Duration::from_secs(2);

impl Bench<'_> {
    pub(super) fn housekeeping(&self, side: &Side, results: &mut Results) -> Result<()> {
        // Its phases can't be interrupted, and a waiting member would delete its old log during those of the other side.
        side.meet();
        let side = &side.without_turns();
        let dir = self.fresh("housekeeping")?;
        let member = side.start(&dir)?;
        // Every key is written eleven times, and compaction removes ten versions.
        let keys = self.scale.revisions / 10;
        let loaded = puts(&member, Pace::Closed, self.scale.revisions + keys, Duration::MAX, keys)?.all_well()?;
        member.check("k/", keys, loaded.done, 0)?;
        side.rest(CALM);

        let stop = AtomicBool::new(false);
        let snapshot = self.clients_dir().join(format!("eyrie-bench-{}-{}.snapshot", side.name, std::process::id()));
        let remote = member.remote();
        let (outcome, works) = std::thread::scope(|scope| {
            let works = scope.spawn(|| {
                let works = works(self.scale.idle_time, loaded.done + 1, text(&snapshot), &remote);
                stop.store(true, Ordering::Relaxed);
                works
            });
            let value = noise(VALUE_BYTES);
            let outcome = load::run(
                &mut LoadPlan {
                    member: &member,
                    path: wire::PUT,
                    connections: CONNECTIONS,
                    in_flight: IN_FLIGHT_OPEN,
                    pace: Pace::Open(self.scale.housekeeping_rate),
                    calls_max: u64::MAX,
                    time_max: Duration::MAX,
                    stop: Some(&stop),
                    message: &mut |call, message| wire::put(message, &key(call % keys), at(&value, call)),
                },
                None,
            );
            stop.store(true, Ordering::Relaxed);
            (outcome, works.join())
        });
        let outcome = outcome?;
        let works = works.map_err(|_| anyhow!("the thread that runs etcdctl panicked"))??;
        refused(side, "housekeeping", &outcome, results);
        let idle = window(&outcome.samples, &works[0]);
        for work in &works {
            let p99 = window(&outcome.samples, work);
            results.add(side, &format!("housekeeping.{}.p99", work.name), p99);
            if work.name != "idle" {
                results.add(side, &format!("housekeeping.{}.ratio", work.name), p99 / idle);
                results.add(side, &format!("housekeeping.{}.time", work.name), work.once.as_secs_f64());
            }
        }
        member.check("k/", keys, loaded.done + outcome.done, outcome.failed)?;
        member.stop()?;
        let _ = std::fs::remove_file(&snapshot);
        self.remove(side, &dir)
    }

    /// Folder for client files, in memory if possible: a client on another host would not load the member's disk.
    /// Syncing a saved snapshot delays the log of a member on the same disk.
    fn clients_dir(&self) -> &Path {
        let memory = Path::new("/dev/shm");
        if memory.is_dir() { memory } else { &self.dir }
    }
}

/// A phase of the `housekeeping` case.
struct Work {
    name: &'static str,
    begin: Instant,
    end: Instant,
    /// Duration of a single operation.
    once: Duration,
}

/// Runs the phases one after another with upstream's etcdctl.
fn works(
    idle: Duration,
    revision: u64,
    snapshot: Result<&str>,
    ctl: &dyn Fn(&[&str]) -> Result<String>,
) -> Result<Vec<Work>> {
    let snapshot = snapshot?;
    // etcdctl inherits this. On another host it would not take the cores from the puts.
    rustix::process::nice(19)?;
    std::thread::sleep(CALM);
    let begin = Instant::now();
    std::thread::sleep(idle);
    let mut works = vec![Work { name: "idle", begin, end: Instant::now(), once: idle }];
    let repeated: [(&str, &[&str]); 2] = [("snapshot", &["snapshot", "save", snapshot]), ("defragment", &["defrag"])];
    for (name, args) in repeated {
        let begin = Instant::now();
        let mut times = 0;
        while times == 0 || begin.elapsed() < HOUSEKEEPING_MIN {
            ctl(args)?;
            times += 1;
        }
        let end = Instant::now();
        works.push(Work { name, begin, end, once: (end - begin) / times });
        std::thread::sleep(CALM);
    }
    let begin = Instant::now();
    ctl(&["compaction", "--physical", &revision.to_string()])?;
    let end = Instant::now();
    works.push(Work { name: "compact", begin, end, once: end - begin });
    std::thread::sleep(CALM);
    Ok(works)
}

/// The p99 in milliseconds of the calls that were due during this phase.
fn window(samples: &[Sample], work: &Work) -> f64 {
    let mut histogram = Histogram::default();
    for sample in samples.iter().filter(|sample| sample.due >= work.begin && sample.due < work.end) {
        histogram.add(sample.latency_nanos);
    }
    millis(histogram.quantile(0.99))
}
