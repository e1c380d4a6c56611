//! A real Milvus lives on Eyrie: it works, survives crashes, orderly restarts and changes of leader of the store, and comes back
//! from snapshots that travel both ways between Eyrie and upstream etcd.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_api::pb::{self, kv_client::KvClient};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::client::Client;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::history::holders::Holders;
use eyrie_tests::load::Wire;
use eyrie_tests::milvus::{Milvus, SESSION_TTL_SECS};
use eyrie_tests::place::Place;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;
use prost::bytes::Bytes;
use rustix::process::Signal;

/// As Milvus's own compose file configures its store.
const FLAGS: [&str; 4] = [
    "--auto-compaction-mode=revision",
    "--auto-compaction-retention=1000",
    "--quota-backend-bytes=4294967296",
    "--snapshot-count=50000",
];

/// Orderly restarts of a member.
const RESTARTS: usize = 10;
/// Changes of leader in the short and in the long form.
const LEADER_CHANGES: [usize; 2] = [4, 50];
/// How long the client may take for one step.
const CLIENT_LIMIT: Duration = Duration::from_secs(120);

#[test]
fn works_survives_a_crash_of_the_store_and_is_restored_from_its_snapshot() -> Verdict {
    Ok(life_on(&Program::under_test()?)?)
}

#[test]
fn heavy_moves_from_upstream_to_eyrie_and_back() -> Verdict {
    Ok(moves(&Program::upstream()?, &Program::under_test()?)?)
}

#[test]
fn heavy_survives_ten_orderly_restarts_of_its_store() -> Verdict {
    Ok(restarts_under(1)?)
}

#[test]
fn heavy_survives_ten_orderly_restarts_rolling_over_three_members() -> Verdict {
    Ok(restarts_under(3)?)
}

/// Leaders hand over and are killed in turn, while Milvus inserts and other clients write and hold leases.
#[test]
fn heavy_keeps_its_sessions_through_changes_of_leader_under_load() -> Verdict {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let mut setups = Cluster::setups(&Program::under_test()?, dir.path(), 3, &FLAGS)?;
    setups.iter_mut().for_each(|setup| setup.place = place.clone());
    let mut cluster = Cluster::of(&Program::under_test()?, &setups)?;
    let mut milvus = Milvus::start(&dir.path().join("milvus"), &place, &cluster.endpoints().join(","))?;
    let mut client = Client::start(milvus.script("milvus_restarts.py", &["birds"])?)?;
    client.wait_for("ready", 0, CLIENT_LIMIT)?;
    let sessions = read_sessions(&cluster)?;

    let runtime = place.runtime()?;
    let mut holders = Holders::start(cluster.endpoints(), &runtime, SESSION_TTL_SECS);
    let batches = Arc::new(AtomicUsize::new(0));
    for endpoint in cluster.endpoints() {
        runtime.spawn(write_batches(endpoint, batches.clone()));
    }

    let changes = LEADER_CHANGES[usize::from(std::env::var_os("EYRIE_LONG").is_some())];
    for change in 0..changes {
        client.tell("more")?;
        let leader = cluster.leader()?;
        if change % 2 == 0 {
            cluster.move_leader_to((leader + 1) % 3)?;
        } else {
            cluster.members[leader].kill9()?;
            cluster.leader()?;
            cluster.members[leader].restart()?;
        }

        let context = || {
            let holders = holders.recorded().check();
            format!("after change {}; other holders: {holders:?}; milvus says:\n{}", change + 1, milvus.session_log())
        };
        client.wait_for("rows ", change, CLIENT_LIMIT).with_context(context)?;
        holders.wait_for_progress()?;
        // So that a follower's own deadlines of the sessions have passed when it becomes the leader.
        std::thread::sleep(Duration::from_secs(SESSION_TTL_SECS as u64) / 2);
        assert_eq!(read_sessions(&cluster)?, sessions, "{}", context());
    }

    client.end(CLIENT_LIMIT)?;
    assert!(milvus.is_running(), "milvus has ended:\n{}", milvus.log_tail());
    let digest = client.lines.lock().expect("no panic while it is held").last().cloned().context("a digest")?;
    let rows = format!("\"rows\": {}", 3000 + 100 * changes);
    assert!(digest.contains(&rows) && digest.contains("\"wrong\": 0"), "{digest}");
    let batches = batches.load(Ordering::Relaxed);
    assert!(batches > changes, "only {batches} batches were written");
    println!("{changes} changes of leader, {batches} batches, {:?}", holders.finish(&runtime)?.check()?);
    Ok(())
}

/// The lease and the create revision of each session key of Milvus: a session that was lost and registered again has others.
fn read_sessions(cluster: &Cluster) -> Result<Vec<(Bytes, i64, i64)>> {
    let caller = cluster.members[0].caller()?;
    let range = pb::RangeRequest {
        key: "by-dev/meta/session/".into(),
        range_end: "by-dev/meta/session0".into(),
        ..Default::default()
    };
    let read = || caller.call(|channel| async { KvClient::new(channel).range(range.clone()).await });
    let leased = retry(CLIENT_LIMIT, read)?.kvs.into_iter().filter(|kv| kv.lease != 0);

    let sessions: Vec<_> = leased.map(|kv| (kv.key, kv.lease, kv.create_revision)).collect();
    ensure!(!sessions.is_empty(), "Milvus has no sessions");
    Ok(sessions)
}

/// Writes transactions of a hundred keys through one member until its runtime ends, and counts those that succeed.
async fn write_batches(endpoint: String, batches: Arc<AtomicUsize>) -> Result<()> {
    let wire = Wire::new(&endpoint)?;
    let batch: Vec<_> = (0..100).map(|key| (format!("load/{key}").into_bytes(), Some(vec![b'x'; 100]))).collect();
    loop {
        if wire.txn(&batch).await.is_ok() {
            batches.fetch_add(1, Ordering::Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Members are asked to end and started again, in turn, under a Milvus that works.
fn restarts_under(members: usize) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let mut setups = Cluster::setups(&Program::under_test()?, dir.path(), members, &FLAGS)?;
    setups.iter_mut().for_each(|setup| setup.place = place.clone());
    let endpoints = setups.iter().map(Setup::endpoint).collect::<Vec<_>>().join(",");
    let mut cluster = Cluster::of(&Program::under_test()?, &setups)?;
    let files = dir.path().join("milvus");
    let mut milvus = Milvus::start(&files, &place, &endpoints)?;
    let mut client = Client::start(milvus.script("milvus_restarts.py", &["birds"])?)?;
    client.wait_for("ready", 0, CLIENT_LIMIT)?;
    for restart in 0..RESTARTS {
        let member = &mut cluster.members[restart % members];
        // As systemd does it, and as a terminal does.
        member.signal(if restart % 4 == 3 { Signal::INT } else { Signal::TERM })?;
        member.wait_end(CLIENT_LIMIT)?;
        *member = member.setup.start()?;
        client.tell("more")?;
        let went_on = client.wait_for("rows ", restart, CLIENT_LIMIT);
        went_on.with_context(|| format!("after restart {}; milvus says:\n{}", restart + 1, milvus.log_tail()))?;
        ensure!(milvus.is_running(), "milvus ended after restart {}:\n{}", restart + 1, milvus.log_tail());
    }
    client.end(CLIENT_LIMIT)?;
    let before = client.lines.lock().expect("no panic while it is held").last().cloned().context("a digest")?;
    println!("after {RESTARTS} restarts: {before}");
    ensure!(before.contains("\"rows\": 4000") && before.contains("\"wrong\": 0"), "{before}");
    // Everything that a new Milvus needs is in the store.
    milvus.kill9()?;
    let milvus = Milvus::start(&files, &place, &endpoints)?;
    let after = milvus.session("digest", "birds")?;
    ensure!(after == before, "a new Milvus has\n{after}\nthe old one had\n{before}");
    Ok(())
}

fn life_on(program: &Program) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let setup = setup(program, dir.path(), "store", &place)?;
    let mut store = setup.start()?;
    let mut milvus = Milvus::start(&dir.path().join("milvus"), &place, &setup.endpoint())?;
    let first = milvus.session("create", "birds")?;
    ensure!(first.contains("\"rows\": 3000"), "{first}");
    println!("created: {first}");

    // The store dies and is back within Milvus's session lease: Milvus does not notice more than a pause.
    store.restart()?;
    let second = milvus.session("more", "birds")?;
    ensure!(second.contains("\"rows\": 3500"), "{second}");
    ensure!(milvus.is_running(), "milvus ended when its store was restarted");
    println!("after the crash of the store: {second}");

    // Everything stops; the store is lost and restored from a snapshot.
    milvus.kill9()?;
    let snapshot = dir.path().join("store.db");
    save(&store, &snapshot)?;
    store.stop()?;
    std::fs::remove_dir_all(&setup.data)?;
    restore(program, &snapshot, &setup)?;
    let _store = setup.start()?;
    let milvus = Milvus::start(&dir.path().join("milvus"), &place, &setup.endpoint())?;
    let third = milvus.session("digest", "birds")?;
    ensure!(third == second, "after the restore:\n{third}\nbefore:\n{second}");
    Ok(())
}

fn moves(home: &Program, abroad: &Program) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = Place::apart()?;
    let files = dir.path().join("milvus");
    let mut before = None;
    // Each store but the first is restored from the snapshot of the one before.
    for (i, program) in [home, abroad, home].into_iter().enumerate() {
        let setup = setup(program, dir.path(), &format!("store{i}"), &place)?;
        let snapshot = dir.path().join(format!("store{i}.db"));
        if i > 0 {
            restore(program, &dir.path().join(format!("store{}.db", i - 1)), &setup)?;
        }
        let mut store = setup.start()?;
        let mut milvus = Milvus::start(&files, &place, &setup.endpoint())?;
        let digest = milvus.session(if i == 0 { "create" } else { "digest" }, "birds")?;
        let before = before.get_or_insert_with(|| digest.clone());
        ensure!(digest == *before, "store {i} ({}):\n{digest}\nbefore:\n{before}", program.name);
        milvus.kill9()?;
        save(&store, &snapshot)?;
        store.stop()?;
    }
    Ok(())
}

fn setup(program: &Program, dir: &Path, name: &str, place: &Place) -> Result<Setup> {
    let mut setup = Setup::new(program, dir)?.flags(&FLAGS);
    setup.data = dir.join(name);
    setup.place = place.clone();
    Ok(setup)
}

/// Saved by upstream's etcdctl, whatever the store is.
fn save(store: &Store, snapshot: &Path) -> Result<()> {
    store.etcdctl_ok(&["snapshot", "save", &snapshot.display().to_string()])?;
    Ok(())
}

/// Restored by the tool of the program that will serve it.
fn restore(program: &Program, snapshot: &Path, setup: &Setup) -> Result<()> {
    let mut c = setup.place.command(&program.utl[0]);
    c.args(&program.utl[1..]).args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(&setup.data);
    c.args(["--initial-cluster", "default=http://localhost:2380"]);
    c.args(["--initial-advertise-peer-urls", "http://localhost:2380"]);
    let out = c.output()?;
    ensure!(out.status.success(), "snapshot restore: {}\n{}", out.status, String::from_utf8_lossy(&out.stderr));
    Ok(())
}
