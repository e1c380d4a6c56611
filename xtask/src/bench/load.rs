//! The load generator: one thread with epoll, many connections, and many concurrent calls on each.
//!
//! ```text
//! closed pace: each completed call starts the next one                       → measures maximum throughput
//! open pace:   call i is due at i / rate, whether or not earlier ones ended  → measures latency at that rate
//! ```
//!
//! At an open pace, latency is measured from the time at which a call was *due*. So a stall affects all calls that it
//! delays (no coordinated omission). The generator does not interpret messages.

mod links;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::h2lite::{Connection, Happening};
use super::histogram::Histogram;
use super::sides::Member;
use super::turns::TURN;
use links::{Link, Links};

/// A run without progress for this long fails. Upstream's defragmentation blocks for many seconds.
const STALL_MAX: Duration = Duration::from_secs(120);
/// Longest wait, so that the stop flag is checked regularly.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// Above this rate, calls that are due within a millisecond start together: waking up for each of them would take most of a core.
const FREQUENT: u64 = 10_000;
const FREQUENT_PAUSE: Duration = Duration::from_millis(1);

/// When calls start.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// When an earlier call ends.
    Closed,
    /// At this rate per second.
    Open(u64),
}

/// A workload.
pub(crate) struct LoadPlan<'a> {
    /// The server.
    pub(crate) member: &'a Member,
    /// gRPC method.
    pub(crate) path: &'static str,
    /// Number of connections.
    pub(crate) connections: usize,
    /// Maximum number of concurrent calls per connection.
    pub(crate) in_flight: u32,
    /// When calls start.
    pub(crate) pace: Pace,
    /// Stop after this many calls.
    pub(crate) calls_max: u64,
    /// Stop after this time.
    pub(crate) time_max: Duration,
    /// Stop when this flag is set. Such a workload accompanies other work, so it is not divided into turns.
    pub(crate) stop: Option<&'a AtomicBool>,
    /// Writes the message of call `i`.
    pub(crate) message: &'a mut dyn FnMut(u64, &mut Vec<u8>),
}

/// A call at an open pace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// When the call was due.
    pub(crate) due: Instant,
    /// Time from then until the call ended, in nanoseconds.
    pub(crate) latency_nanos: u64,
}

/// The result of a workload.
#[derive(Default)]
pub(crate) struct Outcome {
    /// Number of successful calls.
    pub(crate) done: u64,
    /// Number of failed calls.
    pub(crate) failed: u64,
    /// The error of the first failed call.
    pub(crate) first_failure: Option<String>,
    /// Time from the start of the first call to the end of the last one.
    pub(crate) elapsed: Duration,
    /// Latencies of successful calls.
    pub(crate) latencies: Histogram,
    /// All calls at an open pace; otherwise empty.
    pub(crate) samples: Vec<Sample>,
    /// CPU time of the load generator's thread.
    pub(crate) client_cpu: Duration,
    /// CPU time of all members.
    pub(crate) server_cpu: Duration,
}

impl Outcome {
    /// Successful calls per second.
    pub(crate) fn rate(&self) -> f64 {
        self.done as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns the result if no call failed, because results with failures are not comparable.
    ///
    /// # Errors
    /// Includes the server's error for the first failed call.
    pub(crate) fn all_well(self) -> Result<Self> {
        if let Some(first) = &self.first_failure {
            bail!("{} of {} calls failed; the first: {first}", self.failed, self.failed + self.done);
        }
        Ok(self)
    }
}

/// Runs a workload, optionally with watchers.
///
/// # Errors
/// If a connection fails or there is no progress for [`STALL_MAX`]. Failed calls are counted and are not errors.
pub(crate) fn run(plan: &mut LoadPlan<'_>, watchers: Option<&mut Watchers>) -> Result<Outcome> {
    let side = &plan.member.side;
    let in_turns = side.takes_turns() && plan.stop.is_none();
    if in_turns {
        side.meet();
    }
    let mut links = Links::connect(plan.member.address, plan.path, plan.connections)?;
    links.settle()?;
    let watched = match watchers {
        Some(watchers) => {
            links.adopt(watchers)?;
            watchers.watches_expected()
        }
        None => 0,
    };
    let mut run = Run {
        first_watcher: plan.connections,
        events_per_call: watched,
        begin: Instant::now(),
        turn_end: if in_turns { TURN } else { Duration::MAX },
        issued: 0,
        next_link: 0,
        scratch: Vec::new(),
        outcome: Outcome::default(),
        events: 0,
        plan,
    };
    let cpu = thread_cpu()?;
    let server_cpu = side.cpu()?;
    run.drive(&mut links)?;
    run.outcome.client_cpu = thread_cpu()?.saturating_sub(cpu);
    run.outcome.server_cpu = side.cpu()? - server_cpu;
    if in_turns {
        side.meet();
    }
    Ok(run.outcome)
}

/// A running workload.
struct Run<'a, 'p> {
    plan: &'a mut LoadPlan<'p>,
    /// Index of the first watcher connection.
    first_watcher: usize,
    events_per_call: u64,
    /// Moves forward by the turns of the other side.
    begin: Instant,
    /// No call starts later than this after `begin`, until the other side has had a turn.
    turn_end: Duration,
    issued: u64,
    next_link: usize,
    scratch: Vec<u8>,
    outcome: Outcome,
    events: u64,
}

impl Run<'_, '_> {
    fn drive(&mut self, links: &mut Links) -> Result<()> {
        loop {
            self.drive_turn(links)?;
            if !self.has_more(self.begin.elapsed()) {
                return Ok(());
            }
            // At an open pace, the calls that were held back must not count as late.
            let used = if matches!(self.plan.pace, Pace::Closed) { self.begin.elapsed() } else { self.turn_end };
            // One client leaves little work behind, and its p99 would only show the cost of resuming.
            self.plan.member.side.pass(self.plan.connections > 1)?;
            self.begin += self.begin.elapsed().saturating_sub(used);
            self.turn_end = used + TURN;
        }
    }

    fn drive_turn(&mut self, links: &mut Links) -> Result<()> {
        let mut last_move = Instant::now();
        for index in 0..self.first_watcher {
            self.fill(&mut links.all[index]);
            links.flush(index)?;
        }
        loop {
            let sleep = self.start_due(links)?;
            if self.is_over() {
                break;
            }
            let ready = links.wait(sleep)?;
            let mut moved = false;
            for event in ready {
                let index = event.data.u64() as usize;
                let done = self.outcome.done + self.outcome.failed;
                let events = self.events;
                self.take(links, index)?;
                moved |= self.outcome.done + self.outcome.failed != done || self.events != events;
                self.fill(&mut links.all[index]);
                links.flush(index)?;
            }
            if moved {
                last_move = Instant::now();
                self.outcome.elapsed = last_move - self.begin;
            } else if last_move.elapsed() > STALL_MAX {
                bail!(
                    "nothing has moved for {} s: {} calls of {} have ended, {} events came",
                    STALL_MAX.as_secs(),
                    self.finished(),
                    self.issued,
                    self.events
                );
            }
        }
        Ok(())
    }

    fn finished(&self) -> u64 {
        self.outcome.done + self.outcome.failed
    }

    fn may_issue(&self) -> bool {
        let elapsed = self.begin.elapsed();
        elapsed < self.turn_end && self.has_more(elapsed)
    }

    fn has_more(&self, elapsed: Duration) -> bool {
        self.issued < self.plan.calls_max
            && !self.plan.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
            && elapsed < self.plan.time_max
    }

    fn is_over(&self) -> bool {
        self.finished() == self.issued && self.events >= self.issued * self.events_per_call && !self.may_issue()
    }

    /// At a closed pace, starts calls on this connection up to the concurrency limit.
    fn fill(&mut self, link: &mut Link) {
        if !matches!(self.plan.pace, Pace::Closed) || link.watcher {
            return;
        }
        while link.http.in_flight() < self.plan.in_flight && self.may_issue() {
            let now = self.begin.elapsed().as_nanos() as u64;
            if !self.start(link, now) {
                return;
            }
        }
    }

    /// At an open pace, starts all calls that are due. Returns the time until the next one.
    fn start_due(&mut self, links: &mut Links) -> Result<Duration> {
        let Pace::Open(per_second) = self.plan.pace else { return Ok(SLEEP_MAX) };
        let mut touched = [false; 256];
        let mut refused = 0;
        while self.may_issue() && refused < self.first_watcher {
            let due = self.issued * 1_000_000_000 / per_second;
            let now = self.begin.elapsed().as_nanos() as u64;
            if due > now {
                break;
            }
            let index = self.next_link;
            self.next_link = (index + 1) % self.first_watcher;
            let link = &mut links.all[index];
            if link.http.in_flight() < self.plan.in_flight && self.start(link, due) {
                touched[index % 256] = true;
                refused = 0;
            } else {
                refused += 1;
            }
        }
        for index in (0..self.first_watcher).filter(|index| touched[index % 256]) {
            links.flush(index)?;
        }
        if refused > 0 || !self.may_issue() {
            return Ok(SLEEP_MAX);
        }
        let due = Duration::from_nanos(self.issued * 1_000_000_000 / per_second);
        let pause = if per_second > FREQUENT { FREQUENT_PAUSE } else { Duration::ZERO };
        Ok(due.saturating_sub(self.begin.elapsed()).max(pause).min(SLEEP_MAX))
    }

    fn start(&mut self, link: &mut Link, tag: u64) -> bool {
        self.scratch.clear();
        (self.plan.message)(self.issued, &mut self.scratch);
        if !link.http.may_start(self.scratch.len()) {
            return false;
        }
        link.http.start(tag, &self.scratch, true);
        self.issued += 1;
        true
    }

    /// Reads from a connection and records completed calls.
    fn take(&mut self, links: &mut Links, index: usize) -> Result<()> {
        let link = &mut links.all[index];
        let open = matches!(self.plan.pace, Pace::Open(_));
        let begin = self.begin;
        let outcome = &mut self.outcome;
        let events = &mut self.events;
        let watcher = link.watcher;
        link.read(&mut links.buffer, |now, happening| match happening {
            Happening::Done { tag } => {
                let nanos = ((now - begin).as_nanos() as u64).saturating_sub(tag);
                outcome.done += 1;
                outcome.latencies.add(nanos);
                if open {
                    let due = begin + Duration::from_nanos(tag);
                    outcome.samples.push(Sample { due, latency_nanos: nanos });
                }
            }
            Happening::Failed(why) => {
                outcome.failed += 1;
                outcome.first_failure.get_or_insert(why);
            }
            Happening::Message(body) if watcher => match super::wire::watched(body) {
                Some(watched) if !watched.canceled => *events += watched.events,
                _ => {
                    outcome.failed += 1;
                    outcome.first_failure.get_or_insert(format!("a watch was cancelled: {}", body.escape_ascii()));
                }
            },
            Happening::Message(_) => {}
        })
    }
}

/// Connections with watches that stay open during a workload.
pub(crate) struct Watchers {
    links: Vec<Link>,
    watches: u64,
}

impl Watchers {
    /// Opens connections with one stream each and `watches_each` watches per stream. Returns when all are created.
    ///
    /// # Errors
    /// If the server rejects a watch or takes longer than 30 seconds.
    pub(crate) fn open(address: SocketAddr, connections: usize, watches_each: usize, create: &[u8]) -> Result<Self> {
        let mut links = Links::connect(address, super::wire::WATCH, connections)?;
        links.settle()?;
        for index in 0..connections {
            let link = &mut links.all[index];
            link.watcher = true;
            let stream = link.http.start(0, create, false);
            for _ in 1..watches_each {
                link.http.send(stream, create, false);
            }
            links.flush(index)?;
        }
        let wanted = (connections * watches_each) as u64;
        let mut created = 0;
        let begin = Instant::now();
        while created < wanted {
            if begin.elapsed() > Duration::from_secs(30) {
                bail!("only {created} of {wanted} watches were created in 30 s");
            }
            for event in links.wait(SLEEP_MAX)? {
                let index = event.data.u64() as usize;
                let mut failure = None;
                links.all[index].read(&mut links.buffer, |_, happening| match happening {
                    Happening::Message(body) => match super::wire::watched(body) {
                        Some(watched) if watched.created => created += 1,
                        _ => failure = Some(format!("not an answer to a create: {}", body.escape_ascii())),
                    },
                    Happening::Failed(why) => failure = Some(why),
                    Happening::Done { .. } => failure = Some("the stream ended".to_string()),
                })?;
                if let Some(failure) = failure {
                    bail!("create a watch: {failure}");
                }
                links.flush(index)?;
            }
        }
        Ok(Self { links: links.all, watches: wanted })
    }

    fn watches_expected(&self) -> u64 {
        self.watches
    }
}

/// Makes one call on a separate connection and returns the response message.
///
/// # Errors
/// If the server can't be reached, returns an error, or takes longer than `patience`.
pub(crate) fn ask(address: SocketAddr, path: &str, message: &[u8], patience: Duration) -> Result<Vec<u8>> {
    let deadline = Instant::now() + patience;
    let mut socket = TcpStream::connect_timeout(&address, patience)?;
    socket.set_nodelay(true)?;
    let mut http = Connection::new(path, &address.to_string());
    let mut buffer = vec![0; 64 * 1024];
    let mut asked = false;
    let mut answer = None;
    let mut outcome = None;
    while outcome.is_none() {
        if !asked && http.may_start(message.len()) {
            http.start(0, message, true);
            asked = true;
        }
        socket.write_all(http.out())?;
        http.out().clear();
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            bail!("no answer from {address} within {} s", patience.as_secs_f32());
        }
        socket.set_read_timeout(Some(left))?;
        let len = socket.read(&mut buffer)?;
        if len == 0 {
            bail!("{address} closed the connection");
        }
        http.accept(&buffer[..len], &mut |happening| match happening {
            Happening::Message(body) => answer = Some(body.to_vec()),
            Happening::Done { .. } => outcome = Some(Ok(())),
            Happening::Failed(why) => outcome = Some(Err(anyhow::anyhow!(why))),
        })?;
    }
    outcome.unwrap_or(Ok(()))?;
    answer.context("a call ended well without a message")
}

/// CPU time used by this thread.
fn thread_cpu() -> Result<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").context("read /proc/thread-self/schedstat")?;
    let nanos = text.split_whitespace().next().and_then(|nanos| nanos.parse().ok()).context("schedstat: no number")?;
    Ok(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_server_that_hangs_up_is_an_error_not_a_hang() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || drop(listener.accept().unwrap()));
        let asked = ask(address, "/x", b"", Duration::from_secs(5));
        server.join().unwrap();
        assert!(asked.is_err());
    }

    #[test]
    fn a_silent_server_is_given_up_on() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let begin = Instant::now();
        assert!(ask(listener.local_addr().unwrap(), "/x", b"", Duration::from_millis(100)).is_err());
        assert!(begin.elapsed() < Duration::from_secs(5));
    }
}
