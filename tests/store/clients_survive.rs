//! Published clients with three endpoints, while members are killed or stopped and come back one after the other, leaders among them:
//! nothing that was acknowledged is lost, a watch hears all, once and in order, and a lease that is kept lives.
//!
//! Each client notes the responses; what it noted is held against the whole history of the store.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_api::pb::AuthenticateRequest;
use eyrie_api::pb::auth_client::AuthClient;
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::caller::retry;
use eyrie_tests::certificates::{Authority, Pair, Says};
use eyrie_tests::client::{Client, Etcdctl, Lines, Seen, count, events, plain, tail};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::load::{Event, Wire};
use eyrie_tests::peers;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::verdict::Verdict;
use rustix::process::Signal;

/// An election soon, so that tests are short.
const QUICK: [&str; 4] = ["--heartbeat-interval", "50", "--election-timeout", "500"];
/// Members killed in the short and in the long form.
const KILLS: [usize; 2] = [3, 30];
/// How long a member stays away: longer than an election.
const AWAY: Duration = Duration::from_millis(1500);
/// How long writes may fail after a member has died.
const WITHOUT_WRITES_MAX: Duration = Duration::from_secs(60);
/// How long a client may take to hear of the last write.
const END_LIMIT: Duration = Duration::from_secs(60);
/// For calls of `etcdctl` that are not repeated.
const PATIENT: &str = "--dial-timeout=30s --command-timeout=30s";
/// What all clients write below.
const PREFIX: &str = "s/";

#[test]
fn the_python_client() -> Verdict {
    let mut client = Command::new(peers::python_client()?.join("bin/python"));
    client.args(["-W", "ignore"]).arg(source_dir().join("python/client_survives.py"));
    Ok(survives(client)?)
}

#[test]
fn heavy_the_rust_client() -> Verdict {
    Ok(survives(Command::new(peers::rust_client()?))?)
}

#[test]
fn upstreams_etcdctl_with_tls_and_users() -> Verdict {
    Ok(etcdctl_survives()?)
}

/// Go's client signs in before it opens a watch again, and drops the watch if that is rejected.
#[test]
fn a_sign_in_waits_for_a_leader_as_a_stream_does() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &QUICK)?;
    three.members[1].kill9()?;
    three.members[2].kill9()?;

    // until the member notices that it has no leader, a sign-in fails in another way
    let runtime = tokio::runtime::Runtime::new()?;
    let waited = retry(END_LIMIT, || {
        let mut request = tonic::Request::new(AuthenticateRequest::default());
        request.metadata_mut().insert("hasleader", "true".parse()?);
        let mut client = AuthClient::new(runtime.block_on(three.members[0].channel())?);
        let began = Instant::now();
        let status = runtime.block_on(client.authenticate(request)).err().context("it has succeeded")?;
        ensure!(status.message() == "etcdserver: no leader", "{status}");
        Ok(began.elapsed())
    })?;
    ensure!(waited >= Duration::from_millis(3 * 500), "it was rejected after {waited:?}");
    Ok(())
}

/// Ends members and starts them again, the leader every second time; each time the client must come to write again.
fn inject_faults(cluster: &mut Cluster, notes: &Lines, leader: impl Fn(&mut Cluster) -> Result<usize>) -> Result<()> {
    let kills = KILLS[usize::from(std::env::var_os("EYRIE_LONG").is_some())];
    ensure!(wait_until(WITHOUT_WRITES_MAX, || count(notes, "put ") > 3), "it never began to write: {}", tail(notes));
    for kill in 0..kills {
        let leader = leader(cluster)?;
        let dies = if kill % 2 == 0 { leader } else { (leader + 1) % 3 };
        // Now and then one is asked to end, as in a rolling update.
        let signal = if kill % 3 == 2 { Signal::TERM } else { Signal::KILL };
        cluster.members[dies].signal(signal)?;
        cluster.members[dies].wait_end(END_LIMIT)?;
        let begun = Instant::now();
        let before = count(notes, "put ");
        let goes_on = wait_until(WITHOUT_WRITES_MAX, || count(notes, "put ") > before + 1);
        ensure!(goes_on, "no write for {WITHOUT_WRITES_MAX:?} after member {dies} got {signal:?}: {}", tail(notes));
        println!("member {dies} got {signal:?}, leader: {}; wrote again after {:?}", dies == leader, begun.elapsed());
        std::thread::sleep(AWAY.saturating_sub(begun.elapsed()));
        cluster.members[dies].restart()?;
    }
    wait_until(WITHOUT_WRITES_MAX, || count(notes, "put ") > 10 && count(notes, "got ") * 2 > count(notes, "put ") + 1);
    Ok(())
}

/// Runs a client that takes endpoints as arguments, writes notes to stdout, and ends some time after its stdin has.
fn survives(mut client: Command) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &QUICK)?;
    client.args(three.members.iter().map(|member| member.endpoint()));
    let mut running = Client::start(client)?;
    let inject_faults =
        inject_faults(&mut three, &running.lines, Cluster::leader).and_then(|()| check_lease(&three, &running.lines));
    let ended = running.end(END_LIMIT);
    inject_faults?;
    ended?;
    three.agree(&[0, 1, 2])?;
    check_history(&three, &running.lines)
}

/// Checks that the lease of a client lives. The client must still renew it.
fn check_lease(cluster: &Cluster, notes: &Lines) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let notes = notes.lock().expect("no panic while it is held").clone();
    let lease = notes.iter().find_map(|line| line.strip_prefix("lease ")?.parse::<i64>().ok()).context("a lease")?;
    let wire = runtime.block_on(async { Wire::new(&cluster.members[0].endpoint()) })?;
    let (ttl, left, keys) = retry(END_LIMIT, || runtime.block_on(wire.lease(lease)))?;
    let leased = format!("{PREFIX}leased");
    ensure!(left > 0 && keys == [leased.into_bytes()], "the lease: {left} of {ttl} s left, {keys:?}");
    Ok(())
}

/// Checks the responses of a client against all that happened up to its last write.
fn check_history(cluster: &Cluster, notes: &Lines) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let notes = notes.lock().expect("no panic while it is held");
    let wire = runtime.block_on(async { Wire::new(&cluster.members[0].endpoint()) })?;
    let history = retry(END_LIMIT, || runtime.block_on(async { wire.history(1, wire.revision().await?).await }))?;
    let mut truth: Vec<(i64, String, String)> = history.iter().filter_map(told).collect();
    // The client may repeat its last write, and its lease expires once it has ended.
    let end = truth.iter().find(|(_, key, _)| *key == format!("{PREFIX}end")).map_or(i64::MAX, |event| event.0);
    truth.retain(|event| event.0 <= end);
    let by_key: BTreeMap<&str, (i64, &str)> =
        truth.iter().map(|(revision, key, value)| (key.as_str(), (*revision, value.as_str()))).collect();
    ensure!(truth.iter().all(|(_, _, value)| value != "deleted"), "the lease ended: {truth:?}");
    let mut puts = 0;
    let mut gets = 0;
    let mut failed = 0;
    let mut received = Vec::new();
    for line in notes.iter() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["put", key, value, revision] => {
                puts += 1;
                let is = by_key.get(key).with_context(|| format!("acknowledged and lost: {line}"))?;
                ensure!(*is == (revision.parse()?, value), "{line}, but it is {is:?}");
            }
            // Written once and acknowledged before: whoever answers must know.
            ["got", key, value] => {
                gets += 1;
                ensure!(by_key.get(key).is_some_and(|is| is.1 == value), "{line}, but it is {:?}", by_key.get(key));
            }
            ["event", revision, ..] if revision.parse::<i64>()? > end => {}
            ["event", revision, key, value] => received.push((revision.parse()?, key.to_owned(), value.to_owned())),
            ["failed", ..] => failed += 1,
            ["lease", _] => {}
            _ => bail!("what does it mean? {line}"),
        }
    }
    let first_wrong = truth.iter().zip(&received).find(|(is, received)| is != received);
    ensure!(first_wrong.is_none(), "the watch received other than was: {first_wrong:?}");
    ensure!(
        received.len() == truth.len(),
        "the watch received {} of {}: {:?}",
        received.len(),
        truth.len(),
        received.last()
    );
    ensure!(puts > 10 && gets * 2 > puts, "hardly anything was done: {puts} writes, {gets} reads");
    println!("{puts} writes, {gets} reads, {} events, {failed} calls failed", received.len());
    Ok(())
}

/// An event as clients note it.
fn told(event: &Event) -> Option<(i64, String, String)> {
    let (key, value) = &event.change;
    let key = String::from_utf8_lossy(key).into_owned();
    let value = value.as_ref().map_or("deleted".into(), |value| String::from_utf8_lossy(value).into_owned());
    key.starts_with(PREFIX).then_some((event.revision, key, value))
}

fn etcdctl_survives() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ours = Authority::new(&dir.path().join("ours"))?;
    let ca = ours.certificate();
    let server = ours.issue("server", Says::named("server"))?;
    let mut setups = Vec::new();
    let mut urls = Vec::new();
    for setup in Cluster::setups(&Program::under_test()?, dir.path(), 3, &QUICK)? {
        let (setup, url) = setup.tls_listener(&server, &ca, &["--client-cert-auth"])?;
        setups.push(setup);
        urls.push(url);
    }
    let mut three = Cluster::of(&Program::under_test()?, &setups)?;
    for line in [
        "user add root:rootpw",
        "user grant-role root root",
        "user add app:apppw",
        "role add app",
        "role grant-permission app --prefix=true readwrite s/",
        "user grant-role app app",
        "auth enable",
    ] {
        three.etcdctl_ok(0, &line.split(' ').collect::<Vec<_>>())?;
    }
    // A member that has not yet enabled authentication gives a client no token.
    for member in 1..3 {
        retry(END_LIMIT, || three.etcdctl_ok(member, &["get", "any", "--user=root:rootpw"]))?;
    }
    let client = ours.issue("client", Says::named("nobody"))?;
    let app = ctl(&urls, &client, &ca, "app:apppw")?;
    let notes = Lines::default();
    let over = Arc::new(AtomicBool::new(false));
    let lease = retry(END_LIMIT, || app.json("lease grant 10"))?["ID"].as_i64().context("a lease")?;
    note(&notes, format!("lease {lease}"));
    let mut keeping = app.start(&format!("lease keep-alive {lease:x} {PATIENT}"))?;
    retry(END_LIMIT, || app.json(&format!("put {PREFIX}leased here --lease={lease:x}")))?;
    let watching = app.start(&format!("watch {PREFIX} --prefix --rev=1 {PATIENT}"))?;
    let writing = {
        let app = app.clone();
        let notes = notes.clone();
        let over = over.clone();
        std::thread::spawn(move || write(&app, &notes, &over))
    };
    let root = ctl(&urls, &client, &ca, "root:rootpw")?;
    let inject_faults = inject_faults(&mut three, &notes, |_| leads(&root));
    over.store(true, Ordering::Relaxed);
    writing.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
    inject_faults?;
    let end = format!("{PREFIX}end");
    let heard_all = wait_until(END_LIMIT, || {
        events(&watching.lines).is_ok_and(|events| events.last().is_some_and(|event| event.key == end))
    });
    ensure!(heard_all, "the watch does not hear of the last write: {}", tail(&watching.lines));
    // The fourth renewal comes a TTL after the first.
    keeping.wait_for("", 3, END_LIMIT).context("the lease was hardly kept")?;
    // Reading without a user is denied, so root disables authentication.
    root.call(&format!("auth disable {PATIENT}"))?;
    for member in &three.members {
        retry(END_LIMIT, || member.caller()?.get("any"))?;
    }
    check_lease(&three, &notes)?;
    three.agree(&[0, 1, 2])?;
    for Seen { revision, key, value } in events(&watching.lines)? {
        note(&notes, format!("event {revision} {key} {}", value.as_deref().unwrap_or("deleted")));
    }
    check_history(&three, &notes)
}

fn ctl(urls: &[String], client: &Pair, ca: &std::path::Path, user: &str) -> Result<Etcdctl> {
    let urls = urls.join(",");
    let ca = ca.to_string_lossy().into_owned();
    let flags = ["--endpoints", &urls, "--cacert", &ca, "--cert", client.cert(), "--key", client.key(), "--user", user];
    let more = ["--dial-timeout=2s", "--command-timeout=3s", "-w", "json"];
    Etcdctl::new(&Place::Host, &[&flags[..], &more].concat())
}

/// Who leads, as its own status says.
fn leads(root: &Etcdctl) -> Result<usize> {
    let mut found = None;
    wait_until(WITHOUT_WRITES_MAX, || {
        let all = root.json("endpoint status").unwrap_or_default();
        let own = |status: &serde_json::Value| status["Status"]["leader"] == status["Status"]["header"]["member_id"];
        found = all.as_array().filter(|all| all.len() == 3).and_then(|all| all.iter().position(own));
        found.is_some()
    });
    found.context("no member leads")
}

fn note(notes: &Lines, line: String) {
    notes.lock().expect("no panic while it is held").push(line);
}

/// Each key is written once, so that an answer that was lost confuses nothing.
fn write(app: &Etcdctl, notes: &Lines, over: &AtomicBool) {
    for n in 1.. {
        if over.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{PREFIX}{n}");
        let put = app.json(&format!("put {key} {n}"));
        let acknowledged = put.is_ok();
        match put {
            Ok(answer) => note(notes, format!("put {key} {n} {}", answer["header"]["revision"])),
            Err(error) => note(notes, format!("failed {error:#}")),
        }
        match app.json(&format!("get {key}")) {
            Ok(answer) if answer["kvs"].is_null() && !acknowledged => {}
            Ok(answer) => note(notes, format!("got {key} {}", plain(&answer["kvs"][0]["value"]))),
            Err(error) => note(notes, format!("failed {error:#}")),
        }
    }
    while let Err(error) = app.json(&format!("put {PREFIX}end end")) {
        note(notes, format!("failed {error:#}"));
    }
}
