//! Members that are asked to end, or killed, and started again, one alone and three in turn: upstream's clients notice a pause and
//! nothing else. Whatever waits on a member that shuts down ends with a code after which clients try again.

use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::{Caller, retry};
use eyrie_tests::client::{Client, Etcdctl, events, plain, tail};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::load::Wire;
use eyrie_tests::open_calls::{self, Ended};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;
use rustix::process::Signal;
use tonic::Code;

/// What the writer writes below.
const PREFIX: &str = "events/";
/// How long a client may take to go on after the last member is back.
const RESUME_LIMIT: Duration = Duration::from_secs(60);
/// How long a member that shuts down waits for running calls. What ends sooner has not waited for that.
const GRACE: Duration = Duration::from_secs(5);

#[test]
fn clients_survive_a_sigterm_of_the_only_member() -> Verdict {
    Ok(clients_survive(1, Signal::TERM)?)
}

#[test]
fn clients_survive_a_sigint_of_the_only_member() -> Verdict {
    Ok(clients_survive(1, Signal::INT)?)
}

#[test]
fn clients_survive_a_sigkill_of_the_only_member() -> Verdict {
    Ok(clients_survive(1, Signal::KILL)?)
}

#[test]
fn clients_survive_a_sigterm_of_three_members_in_turn() -> Verdict {
    Ok(clients_survive(3, Signal::TERM)?)
}

#[test]
fn clients_survive_a_sigint_of_three_members_in_turn() -> Verdict {
    Ok(clients_survive(3, Signal::INT)?)
}

#[test]
fn clients_survive_a_sigkill_of_three_members_in_turn() -> Verdict {
    Ok(clients_survive(3, Signal::KILL)?)
}

/// Calls of upstream's `etcdctl` that go on for as long as the test.
struct LongCalls {
    watch: Client,
    keep_alive: Client,
    lease: String,
    lock_holder: Client,
    lock_waiter: Client,
    leader: Client,
    candidate: Client,
    observer: Client,
}

impl LongCalls {
    fn start(ctl: &Etcdctl, json: &Etcdctl) -> Result<LongCalls> {
        let lease = ctl.call("lease grant 15")?;
        let lease = lease.split(' ').nth(1).context("a lease")?;
        let mut calls = LongCalls {
            watch: json.start(&format!("watch {PREFIX} --prefix --rev=1"))?,
            keep_alive: ctl.start(&format!("lease keep-alive {lease}"))?,
            lease: lease.to_owned(),
            lock_holder: ctl.start("lock a-lock --ttl=60")?,
            leader: ctl.start("elect an-office first")?,
            lock_waiter: {
                wait_until(RESUME_LIMIT, || keys(json, "a-lock/").is_ok_and(|keys| keys == 1));
                ctl.start("lock a-lock --ttl=60")?
            },
            candidate: {
                wait_until(RESUME_LIMIT, || keys(json, "an-office/").is_ok_and(|keys| keys == 1));
                ctl.start("elect an-office second")?
            },
            observer: ctl.start("elect --listen an-office")?,
        };
        calls.keep_alive.wait_for("lease", 0, RESUME_LIMIT)?;
        calls.lock_holder.wait_for("a-lock/", 0, RESUME_LIMIT)?;
        calls.observer.wait_for("first", 0, RESUME_LIMIT)?;
        for queue in ["a-lock/", "an-office/"] {
            ensure!(
                wait_until(RESUME_LIMIT, || keys(json, queue).is_ok_and(|keys| keys == 2)),
                "nobody waits in {queue}"
            );
        }
        Ok(calls)
    }

    /// Each still does what it is for.
    fn go_on(&mut self, json: &Etcdctl) -> Result<()> {
        let mut earlier = i64::MAX;
        let has_risen = || {
            let left =
                json.json(&format!("lease timetolive {}", self.lease)).ok().and_then(|said| said["ttl"].as_i64());
            left.is_some_and(|left| left > std::mem::replace(&mut earlier, left))
        };
        let renewed = self.keep_alive.count("lease");
        ensure!(wait_until(RESUME_LIMIT, has_risen), "renewals do not extend the lease");
        self.keep_alive.wait_for("lease", renewed, RESUME_LIMIT).context("the lease")?;
        for (name, call) in [
            ("the lock's holder", &mut self.lock_holder),
            ("who waits for the lock", &mut self.lock_waiter),
            ("the leader", &mut self.leader),
            ("the other candidate", &mut self.candidate),
            ("the observer", &mut self.observer),
        ] {
            ensure!(call.is_running(), "{name} has ended: {}", tail(&call.lines));
        }
        ensure!(self.lock_waiter.count("") == 0, "two hold the lock: {}", tail(&self.lock_waiter.lines));
        ensure!(self.candidate.count("") == 0, "two lead: {}", tail(&self.candidate.lines));
        self.lock_holder.signal(Signal::INT)?;
        self.lock_waiter.wait_for("a-lock/", 0, RESUME_LIMIT).context("the lock is free")?;
        self.leader.signal(Signal::INT)?;
        self.candidate.wait_for("an-office/", 0, RESUME_LIMIT).context("the office is free")?;
        self.observer.wait_for("second", 0, RESUME_LIMIT).context("there is a new leader")
    }
}

fn clients_survive(members: usize, signal: Signal) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), members, &[])?;
    let endpoints = cluster.members.iter().map(|member| member.endpoint()).collect::<Vec<_>>().join(",");
    let ctl = Etcdctl::new(&Place::Host, &["--endpoints", &endpoints])?;
    let json = Etcdctl::new(&Place::Host, &["--endpoints", &endpoints, "-w", "json"])?;
    let mut calls = LongCalls::start(&ctl, &json)?;
    let over = Arc::new(AtomicBool::new(false));
    let writer = {
        let ctl = ctl.clone();
        let over = over.clone();
        std::thread::spawn(move || write(&ctl, &over))
    };
    for at in 0..members {
        let seen = calls.watch.count("");
        calls.watch.wait_for("", seen + 2, RESUME_LIMIT).context("writes before the restart")?;
        restart(&mut cluster, at, signal)?;
    }
    over.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
    let last = format!("{PREFIX}last");
    ctl.call(&format!("put {last} last --command-timeout=60s"))?;
    let seen_last = || events(&calls.watch.lines).is_ok_and(|events| events.last().is_some_and(|e| e.key == last));
    ensure!(wait_until(RESUME_LIMIT, seen_last), "the watch does not go on: {}", tail(&calls.watch.lines));
    // Each key is written once, so what is there is the history.
    let there = json.json(&format!("get {PREFIX} --prefix --sort-by=MODIFY"))?;
    let there: Vec<(i64, String)> = there["kvs"].as_array().context("keys")?.iter().map(written).collect();
    let seen: Vec<(i64, String)> = events(&calls.watch.lines)?.into_iter().map(|e| (e.revision, e.key)).collect();
    ensure!(seen == there, "the watch saw\n{seen:?}\nand this was written:\n{there:?}");
    let lost: Vec<&String> = acknowledged.iter().filter(|key| !there.iter().any(|(_, is)| is == *key)).collect();
    ensure!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    println!("{} writes were acknowledged, {} events", acknowledged.len(), seen.len());
    calls.go_on(&json)
}

/// Ends a member by this signal and starts it again.
fn restart(cluster: &mut Cluster, at: usize, signal: Signal) -> Result<()> {
    let member = &mut cluster.members[at];
    let begun = Instant::now();
    member.signal(signal)?;
    // Its clients are at rest, so no call keeps it.
    member.wait_end(if signal == Signal::KILL { RESUME_LIMIT } else { GRACE })?;
    println!("member {at} ended {:?} after {signal:?}", begun.elapsed());
    *member = member.setup.start()?;
    Ok(())
}

/// Writes keys, each once, until told to end; those that were acknowledged.
fn write(ctl: &Etcdctl, over: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for n in 0.. {
        if over.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{PREFIX}{n}");
        match ctl.call(&format!("put {key} {n}")) {
            Ok(_) => acknowledged.push(key),
            Err(error) => println!("{key}: {error:#}"),
        }
    }
    acknowledged
}

fn written(pair: &serde_json::Value) -> (i64, String) {
    (pair["mod_revision"].as_i64().unwrap_or_default(), plain(&pair["key"]))
}

fn keys(json: &Etcdctl, prefix: &str) -> Result<i64> {
    Ok(json.json(&format!("get {prefix} --prefix --keys-only"))?["count"].as_i64().unwrap_or_default())
}

/// What a call ends with when its member shuts down.
const STOPPED: (Code, &str) = (Code::Unavailable, "etcdserver: server stopped");
/// What a slow reader has not read of a snapshot when the member gives up waiting for it.
const SNAPSHOT_MIB: u8 = 48;

/// An election timeout that nobody could miss.
const SLOW: [&str; 4] = ["--heartbeat-interval", "500", "--election-timeout", "5000"];
/// That timeout. `cargo xtask bench failover` judges the speed of a handover.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How many write meanwhile: enough for some to be on their way at any moment of it.
const WRITERS: usize = 16;

#[test]
fn a_rolling_restart_waits_for_no_election_timeout() -> Verdict {
    Ok(leaders_hand_over()?)
}

fn leaders_hand_over() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &SLOW)?;
    for round in 0..3 {
        let leader = cluster.leader()?;
        let over = Arc::new(AtomicBool::new(false));
        let writer = |number: usize| {
            let over = over.clone();
            let other = cluster.members[(leader + 1 + number % 2) % 3].endpoint();
            std::thread::spawn(move || write_through(&other, &format!("{round}/{number}"), &over))
        };
        let writers: Vec<_> = (0..WRITERS).map(writer).collect();
        let follower = cluster.members[(leader + 1) % 3].caller()?;
        wait_for_writes(&follower)?;

        let stopped = &mut cluster.members[leader];
        stopped.signal(Signal::TERM)?;
        stopped.wait_end(RESUME_LIMIT)?;
        let log = stopped.log_tail(usize::MAX);
        ensure!(log.rfind("elected leader") > log.rfind("became leader"), "it ended before another one led:\n{log}");

        let have_continued = wait_for_writes(&follower);
        over.store(true, Ordering::Relaxed);
        let mut writes = 0;
        let mut longest = Duration::ZERO;
        for writer in writers {
            let (own, slowest) = writer.join().map_err(|_| anyhow::anyhow!("a writer panicked"))??;
            (writes, longest) = (writes + own, longest.max(slowest));
        }
        have_continued?;
        println!("leader {leader} stopped: {writes} writes by the others, the slowest took {longest:?}");
        ensure!(longest < ELECTION_TIMEOUT, "a write took {longest:?} while the leader was stopped");
        cluster.members[leader] = cluster.members[leader].setup.start()?;
    }
    cluster.agree(&[0, 1, 2])?;
    Ok(())
}

/// Waits until the log has grown by several entries for each writer.
fn wait_for_writes(member: &Caller) -> Result<()> {
    let wanted = member.status()?.raft_index + 10 * WRITERS as u64;
    let has_grown = || member.status().is_ok_and(|status| status.raft_index >= wanted);
    ensure!(wait_until(RESUME_LIMIT, has_grown), "the writes have stopped");
    Ok(())
}

/// Writes by one member, which does not lead; how often, and the longest that one took. None may fail: whatever the old leader
/// did not take goes to the new one.
fn write_through(endpoint: &str, prefix: &str, over: &AtomicBool) -> Result<(usize, Duration)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let wire = Wire::new(endpoint)?;
        let mut writes = 0;
        let mut longest = Duration::ZERO;
        while !over.load(Ordering::Relaxed) {
            let begun = Instant::now();
            let key = format!("{prefix}/{writes}");
            wire.put(key.as_bytes(), b"x", 0).await.with_context(|| format!("write {key}"))?;
            (writes, longest) = (writes + 1, longest.max(begun.elapsed()));
        }
        Ok((writes, longest))
    })
}

#[test]
fn streams_and_waiting_calls_end_with_a_code_that_clients_retry() -> Verdict {
    Ok(endless_calls_end()?)
}

fn endless_calls_end() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let calls = runtime.block_on(async {
        let wire = Wire::new(&store.endpoint())?;
        for n in 0..SNAPSHOT_MIB {
            wire.put(format!("large/{n}").as_bytes(), &vec![n; 1 << 20], 0).await?;
        }
        open_calls::endless(&store.endpoint()).await
    })?;
    let mut gateway = Client::start(curl(&store.endpoint(), "watch", r#"{"create_request":{"key":"YQ=="}}"#))?;
    gateway.wait_for("{\"result\":", 0, RESUME_LIMIT)?;
    std::thread::sleep(Duration::from_millis(500));
    ensure!(calls.ended().is_empty(), "these ended by themselves: {:?}", calls.ended());
    let begun = Instant::now();
    store.signal(Signal::TERM)?;
    for Ended { call, status, at } in runtime.block_on(calls.end(RESUME_LIMIT))? {
        let took = at.saturating_duration_since(begun);
        println!("{call}: {status} after {took:?}");
        ensure!((status.code(), status.message()) == STOPPED, "{call}: {status:?}");
        // A snapshot is given time to arrive.
        ensure!(took < GRACE || call == "snapshot", "{call} ended only after {took:?}");
    }
    gateway.wait_for("{\"error\":{\"grpc_code\":14,\"http_code\":503,", 0, RESUME_LIMIT).context("the JSON gateway")?;
    store.wait_end(RESUME_LIMIT)?;
    Ok(())
}

#[test]
fn calls_that_wait_for_a_quorum_end_with_a_code_that_clients_retry() -> Verdict {
    Ok(calls_without_quorum_end()?)
}

fn calls_without_quorum_end() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    let leader = cluster.leader()?;
    for survivor in [leader, (leader + 1) % 3] {
        for at in (0..3).filter(|at| *at != survivor) {
            cluster.members[at].kill9()?;
        }
        let endpoint = cluster.members[survivor].endpoint();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let place = &cluster.members[survivor].setup.place;
        let before = count_calls(place, &endpoint);
        let calls = runtime.block_on(open_calls::without_quorum(&endpoint))?;
        let mut gateway = Client::start(curl(&endpoint, "kv/put", r#"{"key":"YQ=="}"#))?;
        // A call that has not arrived is not waiting. One more comes through the gateway.
        let has_all = || count_calls(place, &endpoint) > before + calls.count();
        ensure!(wait_until(RESUME_LIMIT, has_all), "not all calls have arrived");

        let refused = calls.ended();
        println!("answered at once: {refused:?}");
        cluster.members[survivor].signal(Signal::TERM)?;
        let mut waited = 0;
        let all = runtime.block_on(calls.end(RESUME_LIMIT))?;
        for Ended { call, status, .. } in all.iter().filter(|ended| !refused.contains(&ended.call)) {
            println!("{call}: {status}");
            // this answer needs no quorum, and may still be on its way
            let is_refusal = *call == "member update" && status.code() == Code::NotFound;
            ensure!(status.code() == Code::Unavailable || is_refusal, "{call}: {status:?}");
            waited += 1;
        }
        ensure!(waited > 8, "hardly any call waited: {all:?}");
        gateway.wait_for("503", 0, RESUME_LIMIT).context("the JSON gateway")?;
        cluster.members[survivor].wait_end(RESUME_LIMIT)?;
        for member in &mut cluster.members {
            *member = member.setup.spawn()?;
        }
        cluster.wait_ready()?;
    }
    Ok(())
}

/// The calls that a member has begun to handle.
fn count_calls(place: &Place, endpoint: &str) -> usize {
    let page = place.get(&format!("http://{endpoint}/metrics")).unwrap_or_default();
    let counters = page.lines().filter(|line| line.starts_with("grpc_server_started_total"));
    counters.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
}

/// A request to the JSON gateway; after a single answer the HTTP status stands in a line of its own.
fn curl(endpoint: &str, path: &str, body: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sN", "-w", "\n%{http_code}\n", "-d", body, &format!("http://{endpoint}/v3/{path}")]);
    curl
}

#[test]
fn systemd_receives_that_a_member_is_ready_when_there_is_a_quorum() -> Verdict {
    Ok(systemd_hears()?)
}

fn systemd_hears() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut setups = Cluster::setups(&Program::under_test()?, dir.path(), 3, &[])?;
    let socket = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    setups[0].wrapper = vec!["env".into(), format!("NOTIFY_SOCKET={}", socket.display()).into()];
    let first = setups[0].spawn()?;
    // It asks for more time after some seconds, and serves what needs no quorum meanwhile.
    retry(RESUME_LIMIT, || first.etcdctl_ok(&["get", "x", "--consistency=s"]))?;
    let mut received = Vec::from_iter(hear(&systemd, RESUME_LIMIT));
    received.extend(std::iter::from_fn(|| hear(&systemd, Duration::from_millis(100))));
    ensure!(
        received.iter().any(|said| said.starts_with("EXTEND_TIMEOUT_USEC=")),
        "it asks for no more time: {received:?}"
    );
    ensure!(!received.iter().any(|said| said.contains("READY")), "ready without a quorum: {received:?}");
    let _second = setups[1].spawn()?;
    expect(&systemd, "READY=1")?;
    first.etcdctl_ok(&["put", "x", "y", "--command-timeout=30s"])?;
    first.signal(Signal::TERM)?;
    expect(&systemd, "STOPPING=1")
}

/// What the member says next, if it says anything in time.
fn hear(systemd: &UnixDatagram, limit: Duration) -> Option<String> {
    let mut buffer = [0; 256];
    systemd.set_read_timeout(Some(limit)).ok()?;
    let read = systemd.recv(&mut buffer).ok()?;
    Some(String::from_utf8_lossy(&buffer[..read]).into_owned())
}

fn expect(systemd: &UnixDatagram, wanted: &str) -> Result<()> {
    loop {
        let said = hear(systemd, RESUME_LIMIT).with_context(|| format!("systemd does not hear {wanted}"))?;
        if said == wanted {
            return Ok(());
        }
        ensure!(said.starts_with("EXTEND_TIMEOUT_USEC="), "{said} instead of {wanted}");
    }
}
