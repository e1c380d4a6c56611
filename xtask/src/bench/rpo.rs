//! `cargo xtask bench rpo`: measures how far `eyrie backup tail` lags behind upstream etcd, and its cost for the store.
//!
//! Lag: puts at a fixed rate, each with its due time. A put is safe when `tail` reports that the change-log segment
//! with its revision is recorded. Cost: puts at full speed without a watcher, with `tail`, and with `etcdctl watch
//! --prefix ''` as the baseline for any client that receives all changes. Rounds alternate. Load, store and watcher
//! share the machine's cores, so the CPU times of store and watcher are reported, too: the store's part applies
//! wherever the watcher runs. The measurement is repeated at half of the store's maximum rate.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use eyrie_test_support::process::Process;

use super::cases::puts;
use super::load::Pace;
use super::report::median;
use super::sides::{Member, Side, cpu_of};
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench rpo [options]
  --rounds N      alternating rounds (3)
  --seconds N     how long each part runs (20)
  --rate N        puts a second while the lag is measured (1000)
  --dir DIR       where the data dir lies (<target>/bench/rpo)
  --archive DIR   where the archive lies (/dev/shm: a bucket is not on the store's disk)
Upstream's binaries come from `cargo xtask peers` or ETCD_PEERS_DIR. EYRIE_BIN names another binary.";

/// Time for `tail` to start, or to record the last segment.
const PATIENCE: Duration = Duration::from_secs(60);
/// Upstream's response to a put when too many requests are queued.
const TOO_MANY: &str = "etcdserver: too many requests";
/// Capacity for unread reports, more than the number of segments in a run.
const NEWS_MAX: usize = 1 << 16;

struct Options {
    rounds: usize,
    time: Duration,
    rate: u64,
    dir: PathBuf,
    archive: PathBuf,
}

/// The watcher during puts at full speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Beside {
    Nobody,
    Watch,
    Tail,
}

impl Beside {
    const ALL: [Self; 3] = [Self::Nobody, Self::Watch, Self::Tail];

    fn name(self) -> &'static str {
        match self {
            Self::Nobody => "none",
            Self::Watch => "`etcdctl watch`",
            Self::Tail => "`eyrie backup tail`",
        }
    }
}

/// The cost of puts.
#[derive(Debug, Clone, Copy)]
struct Cost {
    /// Puts per second.
    rate: f64,
    /// 99th percentile latency in milliseconds.
    p99: f64,
    /// Percentage of puts rejected because of too many queued requests.
    refused: f64,
    /// CPU time of the store per put, in microseconds.
    store: f64,
    /// CPU time of the watcher per put, in microseconds.
    watcher: f64,
}

/// `cargo xtask bench rpo`.
///
/// # Errors
/// If a part can't be run. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let upstream = Side::upstream(&Peers::find()?);
    let eyrie = super::eyrie_binary()?;
    let mut medians = Vec::new();
    let mut p99s = Vec::new();
    let (mut costs, mut paced): ([Vec<Cost>; 3], [Vec<Cost>; 3]) = Default::default();
    for round in 1..=options.rounds {
        let mut lags = behind(&options, &upstream, &eyrie)?;
        lags.sort_by(f64::total_cmp);
        medians.push(lags[lags.len() / 2]);
        p99s.push(lags[lags.len() * 99 / 100]);
        eprintln!(
            "round {round} of {}: lag {:.2} s median, {:.2} s p99",
            options.rounds,
            medians[round - 1],
            p99s[round - 1]
        );
        // Rotate which one runs first.
        for at in (0..Beside::ALL.len()).map(|at| (at + round) % Beside::ALL.len()) {
            let cost = measured(&options, &upstream, &eyrie, Beside::ALL[at], Pace::Closed)?;
            eprintln!("  full speed, watcher {}: {:.0} puts/s", Beside::ALL[at].name(), cost.rate);
            costs[at].push(cost);
        }
        let half = (costs[0][round - 1].rate / 2.0) as u64;
        for at in (0..Beside::ALL.len()).map(|at| (at + round) % Beside::ALL.len()) {
            let cost = measured(&options, &upstream, &eyrie, Beside::ALL[at], Pace::Open(half.max(1)))?;
            eprintln!("  half speed, watcher {}: {:.0} puts/s", Beside::ALL[at].name(), cost.rate);
            paced[at].push(cost);
        }
    }
    let rounds = super::describe_rounds(options.rounds);
    let seconds = options.time.as_secs();
    println!("{rounds} of {seconds} s, with {}. CPU times are for one put.\n", upstream.version()?);
    println!("| load | watcher | puts a second | rejected | p99 | etcd's CPU | watcher's CPU |");
    println!("|---|---|---|---|---|---|---|");
    print_rows("full speed", &costs);
    print_rows("half speed", &paced);

    let [alone, _, with_backup] = costs.each_ref().map(|rounds| medians_of(rounds).rate);
    let loss = (1.0 - with_backup / alone) * 100.0;
    let label = |figure: &str| format!("lag at {} puts/s: {figure}", options.rate);
    verdict::print_table(&[
        Verdict::absolute(&label("median"), median(&medians), "s", Limit::AtMost(2.0)),
        Verdict::absolute(&label("p99"), median(&p99s), "s", Limit::AtMost(5.0)),
        Verdict::absolute("etcd's loss of throughput at full speed", loss, "%", Limit::AtMost(5.0)),
    ]);
    Ok(())
}

/// `costs` has the rounds of each of [`Beside::ALL`].
fn print_rows(load: &str, costs: &[Vec<Cost>; 3]) {
    for (beside, rounds) in Beside::ALL.into_iter().zip(costs) {
        let Cost { rate, p99, refused, store, watcher } = medians_of(rounds);
        let name = beside.name();
        println!("| {load} | {name} | {rate:.0} | {refused:.1} % | {p99:.1} ms | {store:.1} µs | {watcher:.1} µs |");
    }
}

fn medians_of(costs: &[Cost]) -> Cost {
    let of = |part: fn(&Cost) -> f64| median(&costs.iter().map(part).collect::<Vec<_>>());
    Cost {
        rate: of(|cost| cost.rate),
        p99: of(|cost| cost.p99),
        refused: of(|cost| cost.refused),
        store: of(|cost| cost.store),
        watcher: of(|cost| cost.watcher),
    }
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench/rpo");
    let archive = PathBuf::from("/dev/shm").join(format!("eyrie-bench-rpo-{}", std::process::id()));
    let mut options = Options { rounds: 3, time: Duration::from_secs(20), rate: 1000, dir, archive };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench rpo: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--seconds" => options.time = Duration::from_secs(value()?.parse().context("--seconds takes a number")?),
            "--rate" => options.rate = value()?.parse().context("--rate takes a number")?,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--archive" => options.archive = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench rpo: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if options.rounds == 0 || options.time.is_zero() || options.rate == 0 {
        bail!("bench rpo: at least 1 round, 1 second and 1 put a second");
    }
    Ok(Some(options))
}

/// Returns for each put the seconds from its due time until it was safe in the archive.
fn behind(options: &Options, upstream: &Side, eyrie: &Path) -> Result<Vec<f64>> {
    let member = fresh(options, upstream)?;
    let tail = Tail::start(eyrie, &member, options)?;
    let first = tail.begun()?;
    let outcome = puts(&member, Pace::Open(options.rate), u64::MAX, options.time, u64::MAX)?.all_well()?;
    let mut due: Vec<Instant> = outcome.samples.iter().map(|sample| sample.due).collect();
    due.sort();
    let newest = first + due.len() as i64;
    let mut safe: Vec<(i64, Instant)> = Vec::new();
    while safe.last().is_none_or(|(revision, _)| *revision < newest) {
        safe.push(tail.next_piece()?);
    }
    tail.stop()?;
    member.stop()?;
    let mut pieces = safe.iter().peekable();
    let lag = |(number, due): (usize, &Instant)| {
        let revision = first + 1 + number as i64;
        while pieces.peek().is_some_and(|(last, _)| *last < revision) {
            pieces.next();
        }
        let (_, at) = pieces.peek().context("every put is in a piece")?;
        Ok(at.saturating_duration_since(*due).as_secs_f64())
    };
    due.iter().enumerate().map(lag).collect()
}

/// Runs puts and measures their cost.
fn measured(options: &Options, upstream: &Side, eyrie: &Path, beside: Beside, pace: Pace) -> Result<Cost> {
    let member = fresh(options, upstream)?;
    let mut tail = None;
    let mut watch = None;
    match beside {
        Beside::Nobody => {}
        Beside::Watch => watch = Some(Watch::start(upstream, &member)?),
        Beside::Tail => {
            let started = Tail::start(eyrie, &member, options)?;
            started.begun()?;
            tail = Some(started);
        }
    }
    let pid = tail.as_ref().map(|tail: &Tail| tail.child.id()).or(watch.as_ref().map(|watch: &Watch| watch.0.id()));
    let watcher_cpu = || pid.map_or(Ok(Duration::ZERO), cpu_of);
    let store_before = member.cpu()?;
    let watcher_before = watcher_cpu()?;
    let outcome = puts(&member, pace, u64::MAX, options.time, u64::MAX)?;
    // A store that can't sustain the rate rejects puts, which is a valid result.
    let too_many = outcome.first_failure.as_ref().is_some_and(|why| why.contains(TOO_MANY));
    let outcome = if too_many { outcome } else { outcome.all_well()? };
    let store = member.cpu()? - store_before;
    let watcher = watcher_cpu()? - watcher_before;
    drop(watch);
    if let Some(tail) = tail {
        tail.stop()?;
    }
    member.stop()?;
    let _ = fs::remove_dir_all(&options.archive);
    let a_put = |spent: Duration| spent.as_secs_f64() * 1e6 / outcome.done.max(1) as f64;
    let p99 = outcome.latencies.quantile(0.99).as_secs_f64() * 1e3;
    let refused = outcome.failed as f64 * 100.0 / (outcome.failed + outcome.done).max(1) as f64;
    Ok(Cost { rate: outcome.rate(), p99, refused, store: a_put(store), watcher: a_put(watcher) })
}

fn fresh(options: &Options, upstream: &Side) -> Result<Member> {
    let _ = fs::remove_dir_all(&options.dir);
    let _ = fs::remove_dir_all(&options.archive);
    fs::create_dir_all(&options.dir)?;
    upstream.start(&options.dir.join("data"))
}

/// Upstream's `etcdctl watch` on all keys, with its output discarded.
struct Watch(Process);

impl Watch {
    fn start(upstream: &Side, member: &Member) -> Result<Self> {
        let mut command = upstream.ctl_command(member.address);
        command.args(["watch", "--prefix", ""]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().context("start etcdctl watch")?;
        std::thread::sleep(Duration::from_secs(1));
        Ok(Self(child.into()))
    }
}

/// A running `eyrie backup tail` and its reports.
struct Tail {
    child: Process,
    news: Receiver<(serde_json::Value, Instant)>,
    log: PathBuf,
}

impl Tail {
    fn start(eyrie: &Path, member: &Member, options: &Options) -> Result<Self> {
        let dir = &options.dir;
        let log = dir.join("tail.log");
        let mut command = Command::new(eyrie);
        command.args(["backup", "tail", "--output", "json", "--etcd", &format!("http://{}", member.address)]);
        command.args(["--archive", &format!("file://{}", options.archive.display())]);
        command.env("XDG_STATE_HOME", dir.join("state")).stdin(Stdio::null());
        let mut child = command.stdout(Stdio::piped()).stderr(fs::File::create(&log)?).spawn()?;
        let said = child.stdout.take().context("its output")?;
        let (hear, news) = sync_channel(NEWS_MAX);
        std::thread::spawn(move || {
            for line in BufReader::new(said).lines().map_while(Result::ok) {
                let Ok(value) = serde_json::from_str(&line) else { continue };
                if hear.send((value, Instant::now())).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child: child.into(), news, log })
    }

    /// Waits until it watches the store and returns the start revision.
    fn begun(&self) -> Result<i64> {
        let mut revision = 0;
        loop {
            let (news, _) = self.next()?;
            match news["event"].as_str() {
                Some("full_taken") => revision = news["revision"].as_i64().context("a revision")?,
                Some("up_to_date") if revision > 0 => return Ok(revision),
                _ => {}
            }
        }
    }

    fn next_piece(&self) -> Result<(i64, Instant)> {
        loop {
            let (news, at) = self.next()?;
            if news["event"] == "tail_cut" {
                return Ok((news["last"].as_i64().context("a revision")?, at));
            }
        }
    }

    fn next(&self) -> Result<(serde_json::Value, Instant)> {
        self.news
            .recv_timeout(PATIENCE)
            .with_context(|| format!("backup tail reports no event; its log is {}", self.log.display()))
    }

    fn stop(mut self) -> Result<()> {
        shell::output("kill", &["-TERM", &self.child.id().to_string()])?;
        let status = self.child.wait()?;
        if status.success() {
            Ok(())
        } else {
            bail!("backup tail ended with {status}; its log is {}", self.log.display())
        }
    }
}
