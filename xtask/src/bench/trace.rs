//! `cargo xtask bench trace`: where the time of one put goes. Prints every system call and wait of a median put.
//!
//! `perf` records the system calls of the server's threads while one client writes. A call that blocks, such as `futex` or
//! `epoll_wait`, ends when another thread or the client wakes the thread: so its end shows a hand-over.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::cases::{one_connection, one_writer};
use super::load::Pace;
use super::sides::{Member, Side};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench trace [options]
  --rate N        puts a second, evenly spaced (one after the other)
  --dir DIR       where the data dir lies (<target>/bench)
Needs `perf` and the right to trace system calls. EYRIE_BIN names another binary in place of this build.";

/// The system calls on the way of a put.
const CALLS: [&str; 12] = [
    "epoll_pwait",
    "epoll_wait",
    "fdatasync",
    "fsync",
    "futex",
    "pwrite64",
    "read",
    "recvfrom",
    "sendto",
    "sync_file_range",
    "write",
    "writev",
];
/// Calls that wait for a client.
const POLLS: [&str; 2] = ["epoll_wait", "epoll_pwait"];
/// Calls that may send a response.
const SENDS: [&str; 3] = ["writev", "sendto", "write"];
/// Puts before the trace.
const WARM_UP: Duration = Duration::from_secs(1);
const RECORDED: Duration = Duration::from_secs(1);
/// More puts than this are never on the way at once, so a longer group is not one put.
const CALLS_PER_PUT_MAX: usize = 200;

struct Options {
    rate: Option<u64>,
    dir: PathBuf,
}

/// A system call: when it began, in nanoseconds, and how long it took.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Call {
    begin: u64,
    took: u64,
    thread: String,
    name: String,
    result: i64,
}

/// `cargo xtask bench trace`.
///
/// # Errors
/// If the server or `perf` can't be run, or no put was traced.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let side = Side::eyrie(&Peers::find()?, super::eyrie_binary()?);
    std::fs::create_dir_all(&options.dir)?;
    let data_dir = options.dir.join("trace");
    let recorded = options.dir.join("trace.perf");
    let _ = std::fs::remove_dir_all(&data_dir);
    let member = side.start(&data_dir)?;
    let text = record(&member, options.rate, &recorded)?;
    member.stop()?;
    std::fs::remove_dir_all(&data_dir)?;
    std::fs::remove_file(&recorded)?;
    let mut puts = puts(&calls(&text));
    if puts.is_empty() {
        bail!("bench trace: no put was traced; does `perf trace true` work here?");
    }
    puts.sort_by_key(|put| length(put));
    print(&puts);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options { rate: None, dir: shell::target_dir().join("bench") };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench trace: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rate" => options.rate = Some(value()?.parse().context("--rate takes a number")?),
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench trace: unknown argument {other}\n\n{USAGE}"),
        }
    }
    Ok(Some(options))
}

/// Records the system calls of a member while one client writes; as text, one line per beginning and end of a call.
fn record(member: &Member, rate: Option<u64>, file: &Path) -> Result<String> {
    one_writer(member, WARM_UP)?;
    let events = CALLS.iter().flat_map(|call| ["enter", "exit"].map(|side| format!("syscalls:sys_{side}_{call}")));
    let events = events.collect::<Vec<_>>().join(",");
    std::thread::scope(|scope| {
        let pace = rate.map_or(Pace::Closed, Pace::Open);
        let writer = scope.spawn(move || one_connection(member, pace, 1, RECORDED * 2, 0));
        let perf = Command::new("perf")
            .args(["record", "--quiet", "--pid", &member.id().to_string(), "--event", &events, "--output"])
            .arg(file)
            .args(["--", "sleep", &RECORDED.as_secs().to_string()])
            .stdin(Stdio::null())
            .output()
            .context("start perf, which Debian has in the package linux-perf")?;
        if !perf.status.success() {
            bail!("perf record failed:\n{}", String::from_utf8_lossy(&perf.stderr).trim_end());
        }
        writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))??.all_well()?;
        shell::output(
            "perf",
            &["script", "--ns", "--fields", "comm,tid,time,event,trace", "--input", &file.display().to_string()],
        )
    })
}

/// Pairs the beginnings and ends of system calls, in the order of their beginnings.
fn calls(text: &str) -> Vec<Call> {
    let mut begun: HashMap<(&str, String), u64> = HashMap::new();
    let mut calls = Vec::new();
    for line in text.lines() {
        let Some((thread, id, time, event, rest)) = fields(line) else { continue };
        if let Some(name) = event.strip_prefix("sys_enter_") {
            begun.insert((id, name.to_owned()), time);
        } else if let Some(name) = event.strip_prefix("sys_exit_") {
            let Some(begin) = begun.remove(&(id, name.to_owned())) else { continue };
            let result = i64::from_str_radix(rest.trim_start_matches("0x"), 16).unwrap_or(0);
            calls.push(Call { begin, took: time - begin, thread: thread.to_owned(), name: name.to_owned(), result });
        }
    }
    calls.sort_by_key(|call| call.begin);
    calls
}

/// The parts of a line such as `client-0  499 81290.748777753:  syscalls:sys_exit_epoll_wait: 0x1`.
fn fields(line: &str) -> Option<(&str, &str, u64, &str, &str)> {
    let (head, rest) = line.split_once(": ")?;
    let (head, time) = head.trim().rsplit_once(' ')?;
    let (thread, id) = head.trim().rsplit_once(' ')?;
    let (seconds, nanos) = time.split_once('.')?;
    let time = seconds.parse::<u64>().ok()? * 1_000_000_000 + nanos.parse::<u64>().ok()?;
    let (event, rest) = rest.trim().strip_prefix("syscalls:")?.split_once(':')?;
    Some((thread.trim(), id, time, event, rest.trim()))
}

/// The calls of each put: from the end of the wait for its request until its response is sent.
fn puts(calls: &[Call]) -> Vec<Vec<Call>> {
    let mut by_end: Vec<&Call> = calls.iter().collect();
    by_end.sort_by_key(|call| call.begin + call.took);
    let mut puts = Vec::new();
    let mut woken: Option<&Call> = None;
    let mut begun: Option<&Call> = None;
    let mut synced = false;
    for call in by_end {
        let has_request = matches!(call.name.as_str(), "recvfrom" | "read") && call.result > 256;
        if has_request {
            begun = woken.filter(|woken| woken.thread == call.thread).or(Some(call));
            synced = false;
        } else if call.name.ends_with("sync") {
            synced = true;
        } else if POLLS.contains(&call.name.as_str()) {
            woken = Some(call);
        } else if SENDS.contains(&call.name.as_str())
            && call.result > 16
            && synced
            && let Some(first) = begun.take()
        {
            let (begin, end) = (first.begin + first.took, call.begin + call.took);
            let during = |other: &&Call| other.begin + other.took >= begin && other.begin < end;
            let put: Vec<Call> = calls.iter().filter(during).cloned().collect();
            if put.len() <= CALLS_PER_PUT_MAX {
                puts.push(put);
            }
        }
    }
    puts
}

/// When a put began and ended.
fn span(put: &[Call]) -> (u64, u64) {
    let begin = put.iter().filter(|call| POLLS.contains(&call.name.as_str())).map(|call| call.begin + call.took).min();
    let end = put.iter().filter(|call| SENDS.contains(&call.name.as_str())).map(|call| call.begin + call.took).max();
    (begin.unwrap_or(0), end.unwrap_or(0))
}

fn length(put: &[Call]) -> u64 {
    let (begin, end) = span(put);
    end.saturating_sub(begin)
}

fn print(puts: &[Vec<Call>]) {
    let micros = |nanos: u64| nanos as f64 / 1_000.0;
    let put = &puts[puts.len() / 2];
    let (begin, end) = span(put);
    println!("{} puts; the median one took {:.0} µs on the server:\n", puts.len(), micros(end - begin));
    println!("{:>8} {:>8}  {:14} system call", "at µs", "took µs", "thread");
    for call in put {
        let at = (call.begin as f64 - begin as f64) / 1_000.0;
        println!("{at:8.1} {:8.1}  {:14} {}", micros(call.took), call.thread, call.name);
    }
    let mut syncs: Vec<u64> = puts
        .iter()
        .map(|put| put.iter().filter(|call| call.name.ends_with("sync")).map(|call| call.took).sum())
        .collect();
    syncs.sort_unstable();
    println!("\nMedian time in syncs: {:.0} µs.", micros(syncs[syncs.len() / 2]));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_reaches_from_its_request_to_its_response() {
        let text = "
        client-0   499 12.000001000:  syscalls:sys_enter_epoll_wait: epfd: 0x00000018, events: 0x5975ff89000
            raft   495 12.000002000:       syscalls:sys_enter_futex: uaddr: 0x7f9b1c001008, op: 0x00000089
        client-0   499 12.000010000:  syscalls:sys_exit_epoll_wait: 0x1
        client-0   499 12.000011000:    syscalls:sys_enter_recvfrom: fd: 0x00000048
        client-0   499 12.000012000:    syscalls:sys_exit_recvfrom: 0x15e
            raft   495 12.000020000:       syscalls:sys_exit_futex: 0x0
            raft   495 12.000021000:   syscalls:sys_enter_fdatasync: fd: 0x0000000d
            raft   495 12.000121000:   syscalls:sys_exit_fdatasync: 0x0
        client-0   499 12.000130000:    syscalls:sys_enter_writev: fd: 0x00000048, vec: 0x7f9b233bd2e8
        client-0   499 12.000140000:     syscalls:sys_exit_writev: 0x40
        client-0   499 12.000150000: syscalls:sys_enter_epoll_wait: epfd: 0x00000018, events: 0x5975ff89000";
        let puts = puts(&calls(text));
        assert_eq!(puts.len(), 1);
        assert_eq!(length(&puts[0]), 130_000);
        let names: Vec<&str> = puts[0].iter().map(|call| call.name.as_str()).collect();
        assert_eq!(names, ["epoll_wait", "futex", "recvfrom", "fdatasync", "writev"]);
    }
}
