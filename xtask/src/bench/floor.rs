//! The floor of a latency: what a server takes that only receives a request, syncs it to the disk and responds.
//!
//! It has no HTTP/2, Raft or tables, and one thread per member, which sleeps while it waits.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::event::{PollFd, PollFlags, poll};

use super::histogram::Histogram;
use super::load::Pace;

/// Size of a member's file. It is written before, as the segments of a log are.
const FILE_BYTES: u64 = 8 << 20;
const PAGE_BYTES: usize = 4096;
/// About as many bytes as one put adds to the log.
const REQUEST_BYTES: usize = 512;
const SYNCS: usize = 2_000;

/// A file that is written in a circle.
struct Log {
    file: File,
    offset: u64,
}

impl Log {
    fn create(dir: &Path) -> Result<Self> {
        let path = dir.join("floor");
        let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        std::fs::remove_file(&path)?;
        (0..FILE_BYTES).step_by(PAGE_BYTES).try_for_each(|at| file.write_all_at(&[0; PAGE_BYTES], at))?;
        file.sync_all()?;
        Ok(Self { file, offset: 0 })
    }

    fn append(&mut self, request: &[u8; REQUEST_BYTES]) -> io::Result<()> {
        self.file.write_all_at(request, self.offset)?;
        self.offset = (self.offset + REQUEST_BYTES as u64) % FILE_BYTES;
        self.file.sync_data()
    }
}

/// The median time of a small write and its sync in this directory.
///
/// # Errors
/// If the disk fails.
pub(crate) fn sync_time(dir: &Path) -> Result<Duration> {
    let mut log = Log::create(dir)?;
    let mut times = Histogram::default();
    for _ in 0..SYNCS {
        let begin = Instant::now();
        log.append(&[1; REQUEST_BYTES])?;
        times.add(begin.elapsed().as_nanos() as u64);
    }
    Ok(times.quantile(0.5))
}

/// The latencies of one client whose requests are written to `copies` logs in `dir`: 0 for a read, else 1 or 3.
///
/// # Errors
/// If the disk or a socket fails.
pub(crate) fn latencies(dir: &Path, copies: usize, pace: Pace, time: Duration) -> Result<Histogram> {
    let mut logs = (0..copies).map(|_| Log::create(dir)).collect::<Result<Vec<_>>>()?;
    std::thread::scope(|scope| {
        let start = |log, followers| -> io::Result<TcpStream> {
            let (client, server) = connected()?;
            // An error closes the connection, and so reaches the client.
            scope.spawn(move || serve(server, log, followers));
            Ok(client)
        };
        let own = logs.pop();
        let followers = logs.into_iter().map(|log| start(Some(log), Vec::new())).collect::<io::Result<_>>()?;
        ask(start(own, followers)?, pace, time).context("measure the floor")
    })
}

fn connected() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Responds with one byte, once the request is in its own log and in that of one follower.
fn serve(mut client: TcpStream, mut log: Option<Log>, mut followers: Vec<TcpStream>) -> io::Result<()> {
    let mut request = [0; REQUEST_BYTES];
    let mut unanswered = vec![0; followers.len()];
    loop {
        client.read_exact(&mut request)?;
        followers.iter_mut().try_for_each(|follower| follower.write_all(&request))?;
        unanswered.iter_mut().for_each(|count| *count += 1);
        log.iter_mut().try_for_each(|log| log.append(&request))?;
        while unanswered.iter().min().is_some_and(|count| *count > 0) {
            let mut polled: Vec<_> = followers.iter().map(|follower| PollFd::new(follower, PollFlags::IN)).collect();
            poll(&mut polled, None)?;
            for at in (0..polled.len()).filter(|at| !polled[*at].revents().is_empty()) {
                (&followers[at]).read_exact(&mut [0])?;
                unanswered[at] -= 1;
            }
        }
        client.write_all(&[0])?;
    }
}

/// At an open pace, a call is timed from when it was due, as the load generator does.
fn ask(mut server: TcpStream, pace: Pace, time: Duration) -> io::Result<Histogram> {
    // A sleep would otherwise end up to 50 µs later than the load generator's timer.
    rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1))?;
    let mut due = Instant::now();
    let mut times = Histogram::default();
    let end = due + time;
    while due < end {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        server.write_all(&[1; REQUEST_BYTES])?;
        server.read_exact(&mut [0])?;
        times.add(due.elapsed().as_nanos() as u64);
        // A store would write a backlog with one sync, so none builds up here.
        due = match pace {
            Pace::Closed => Instant::now(),
            Pace::Open(rate) => Instant::now().max(due + Duration::from_nanos(1_000_000_000 / rate)),
        };
    }
    // Servers that this thread starts would inherit it.
    rustix::thread::set_current_timer_slack(None)?;
    Ok(times)
}
