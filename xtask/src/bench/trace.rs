//! `cargo xtask bench trace`: where the time of one put goes. Prints every system call and wait of a median put.
//!
//! `perf` records the system calls of the server's threads while one client writes. A call that blocks, such as `futex` or
//! `epoll_wait`, ends when another thread or the client wakes the thread: so its end shows a hand-over.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::cases::{gets, one_connection, one_writer};
use super::load::Pace;
use super::sides::{Member, Side};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench trace [options]
  --rate N        puts a second, evenly spaced (one after the other)
  --three         three members; a is the leader
  --read          a linearizable read instead of a put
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
/// Fewer bytes are a wake-up or a control frame of HTTP/2.
const MESSAGE_BYTES_MIN: i64 = 32;

struct Options {
    rate: Option<u64>,
    three: bool,
    read: bool,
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

/// When the server was woken for a request, and when its response was sent.
struct Request {
    begin: u64,
    end: u64,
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
    let members = if options.three { side.start_three(&data_dir)? } else { vec![side.start(&data_dir)?] };
    let mut text = record(&members, &options, &recorded)?;
    for (member, name) in members.into_iter().zip('a'..) {
        text = text.replace(&format!(" {}/", member.id()), &format!(" {name}/"));
        member.stop()?;
    }
    std::fs::remove_dir_all(&data_dir)?;
    std::fs::remove_file(&recorded)?;
    let calls = calls(&text);
    let mut requests = requests(&calls);
    if requests.is_empty() {
        bail!("bench trace: no request was traced; does `perf trace true` work here?");
    }
    requests.sort_by_key(|request| request.end - request.begin);
    print!("{} requests. ", requests.len());
    print(&requests[requests.len() / 2], &calls);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options { rate: None, three: false, read: false, dir: shell::target_dir().join("bench") };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench trace: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rate" => options.rate = Some(value()?.parse().context("--rate takes a number")?),
            "--three" => options.three = true,
            "--read" => options.read = true,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench trace: unknown argument {other}\n\n{USAGE}"),
        }
    }
    Ok(Some(options))
}

/// Records the system calls of a member while one client writes; as text, one line per beginning and end of a call.
fn record(members: &[Member], options: &Options, file: &Path) -> Result<String> {
    let member = &members[0];
    let processes = members.iter().map(|member| member.id().to_string()).collect::<Vec<_>>().join(",");
    one_writer(member, WARM_UP)?;
    let events = CALLS.iter().flat_map(|call| ["enter", "exit"].map(|side| format!("syscalls:sys_{side}_{call}")));
    let events = events.collect::<Vec<_>>().join(",");
    std::thread::scope(|scope| {
        let pace = options.rate.map_or(Pace::Closed, Pace::Open);
        let writer = scope.spawn(move || match options.read {
            true => gets(member, false, 1, 1, RECORDED * 2),
            false => one_connection(member, pace, 1, RECORDED * 2, 0),
        });
        let perf = Command::new("perf")
            .args(["record", "--quiet", "--pid", &processes, "--event", &events, "--output"])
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
            &["script", "--ns", "--fields", "comm,pid,tid,time,event,trace", "--input", &file.display().to_string()],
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
            let thread = format!("{} {thread}", id.split('/').next().unwrap_or_default());
            calls.push(Call { begin, took: time - begin, thread, name: name.to_owned(), result });
        }
    }
    calls.sort_by_key(|call| call.begin);
    calls
}

/// The parts of a line such as `client-0 a/499 81290.748777753:  syscalls:sys_exit_epoll_wait: 0x1`.
fn fields(line: &str) -> Option<(&str, &str, u64, &str, &str)> {
    let (head, rest) = line.split_once(": ")?;
    let (head, time) = head.trim().rsplit_once(' ')?;
    let (thread, id) = head.trim().rsplit_once(' ')?;
    let (seconds, nanos) = time.split_once('.')?;
    let time = seconds.parse::<u64>().ok()? * 1_000_000_000 + nanos.parse::<u64>().ok()?;
    let (event, rest) = rest.trim().strip_prefix("syscalls:")?.split_once(':')?;
    Some((thread.trim(), id, time, event, rest.trim()))
}

/// Finds the requests in the calls of the threads for clients.
fn requests(calls: &[Call]) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut woken = HashMap::new();
    let mut begun = None;
    for call in calls.iter().filter(|call| call.thread.contains("client")) {
        let name = call.name.as_str();
        let end = call.begin + call.took;
        if POLLS.contains(&name) {
            woken.insert(&call.thread, end);
        } else if call.result >= MESSAGE_BYTES_MIN && matches!(name, "recvfrom" | "read") {
            begun = Some(woken.remove(&call.thread).unwrap_or(call.begin));
        } else if call.result >= MESSAGE_BYTES_MIN && SENDS.contains(&name) {
            requests.extend(begun.take().map(|begin| Request { begin, end }));
        }
    }
    requests
}

/// The calls that end during a request.
fn during<'a>(request: &Request, calls: &'a [Call]) -> impl Iterator<Item = &'a Call> {
    calls.iter().filter(|call| (request.begin..=request.end).contains(&(call.begin + call.took)))
}

fn print(request: &Request, calls: &[Call]) {
    let micros = |nanos: u64| nanos as f64 / 1_000.0;
    println!("The median one took {:.0} µs on the server:\n", micros(request.end - request.begin));
    println!("{:>8} {:>8}  {:16} system call", "ends, µs", "took µs", "member, thread");
    let mut calls: Vec<_> = during(request, calls).map(|call| (call.begin + call.took - request.begin, call)).collect();
    calls.sort_by_key(|(end, _)| *end);
    for (end, call) in calls {
        println!("{:8.1} {:8.1}  {:16} {}", micros(end), micros(call.took), call.thread, call.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_reaches_from_its_request_to_its_response() {
        let text = "
        client-0 a/499 12.000001000:  syscalls:sys_enter_epoll_wait: epfd: 0x00000018, events: 0x5975ff89000
            raft a/495 12.000002000:       syscalls:sys_enter_futex: uaddr: 0x7f9b1c001008, op: 0x00000089
        client-0 a/499 12.000010000:  syscalls:sys_exit_epoll_wait: 0x1
        client-0 a/499 12.000011000:    syscalls:sys_enter_recvfrom: fd: 0x00000048
        client-0 a/499 12.000012000:    syscalls:sys_exit_recvfrom: 0x15e
            raft a/495 12.000020000:       syscalls:sys_exit_futex: 0x0
            raft a/495 12.000021000:   syscalls:sys_enter_fdatasync: fd: 0x0000000d
            raft a/495 12.000121000:   syscalls:sys_exit_fdatasync: 0x0
        client-0 a/499 12.000130000:    syscalls:sys_enter_writev: fd: 0x00000048, vec: 0x7f9b233bd2e8
        client-0 a/499 12.000140000:     syscalls:sys_exit_writev: 0x40
        client-0 a/499 12.000150000: syscalls:sys_enter_epoll_wait: epfd: 0x00000018, events: 0x5975ff89000";
        let calls = calls(text);
        let [request] = &requests(&calls)[..] else { panic!("not one request") };
        assert_eq!(request.end - request.begin, 130_000);
        let names: Vec<&str> = during(request, &calls).map(|call| call.name.as_str()).collect();
        assert_eq!(names, ["epoll_wait", "futex", "recvfrom", "fdatasync", "writev"]);
    }
}
