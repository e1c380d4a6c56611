//! Damage on one member of a cluster: it says so, takes no part with what is damaged, and is rebuilt from the others.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;

const QUICK: [&str; 4] = ["--heartbeat-interval", "50", "--election-timeout", "500"];
/// How long a rebuilding may take here, where hardly any data is.
const REBUILT_LIMIT: Duration = Duration::from_secs(60);
/// A voter counts as well after this long, and without it nobody is replaced.
const WELL_AFTER: Duration = Duration::from_secs(6);

#[test]
fn a_member_with_a_damaged_log_is_rebuilt_from_the_others() -> Verdict {
    Ok(damaged_log()?)
}

#[test]
fn a_member_whose_tables_are_damaged_while_it_serves_is_rebuilt() -> Verdict {
    Ok(damaged_tables()?)
}

#[test]
fn a_member_that_holds_something_else_is_found_named_and_rebuilt() -> Verdict {
    Ok(another_history()?)
}

#[test]
fn no_member_is_replaced_if_acknowledged_writes_could_be_lost() -> Verdict {
    Ok(not_rebuilt()?)
}

/// The first member of a cluster that has grown lists only itself.
#[test]
fn a_damaged_member_finds_peers_that_its_initial_cluster_does_not_list() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    let started = Instant::now();
    three.move_leader_to(0)?;
    write_keys(&three.members[2])?;
    let id = three.id(2)?;
    std::thread::sleep(WELL_AFTER.saturating_sub(started.elapsed()));

    let damaged = &mut three.members[2];
    damaged.kill9()?;
    flip_in_log(&damaged.setup.data, b"value of key number 3")?;
    damaged.setup.initial_cluster = format!("{}={}", damaged.setup.name, damaged.setup.peer_url);
    damaged.spawn_again()?;

    whole_again(&three, 0, id)?;
    three.agree(&[0, 1, 2])?;
    Ok(())
}

#[test]
fn a_repair_that_a_crash_of_the_leader_interrupts_still_clears_the_alarm() -> Verdict {
    let dir = tempfile::tempdir()?;
    let (mut three, machine) = Cluster::start_with_machine(dir.path(), 1, &["--election-timeout=2000"])?;
    let started = Instant::now();
    let id = three.id(2)?;
    write_keys(&three.members[2])?;
    std::thread::sleep(WELL_AFTER.saturating_sub(started.elapsed()));
    three.move_leader_to(0)?;
    let leader = three.members[0].caller()?;

    // Without member 2, each step of the repair waits a second for the disk of member 1.
    machine.slow_sync(Duration::from_secs(1))?;
    three.members[2].kill9()?;
    flip_in_log(&three.members[2].setup.data, b"value of key number 3")?;
    three.members[2].spawn_again()?;
    three.members[0].wait_for_log("alarm CORRUPT is raised until", REBUILT_LIMIT)?;

    // After the alarm is committed, the removal is in the leader's log and nothing behind it.
    let committed = leader.status()?.raft_index;
    let has_committed = || leader.status().is_ok_and(|status| status.raft_index > committed);
    assert!(wait_until(REBUILT_LIMIT, has_committed), "the alarm was not committed");
    std::thread::sleep(Duration::from_millis(300));
    three.members[0].kill9()?;
    machine.slow_sync(Duration::ZERO)?;
    three.members[0].spawn_again()?;

    whole_again(&three, 0, id)?;
    three.etcdctl_ok(0, &["put", "key", "value"])?;
    Ok(())
}

#[test]
fn a_member_with_a_damaged_file_of_marks_is_rebuilt() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    let id = three.id(2)?;
    three.members[2].stop()?;

    assert!(flip(&three.members[2].setup.data.join("peers"), b"founders")?);
    three.members[2].spawn_again()?;
    Ok(whole_again(&three, 0, id)?)
}

#[test]
fn a_damaged_member_that_an_operator_has_removed_stays_out() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &["--strict-reconfig-check=false"])?;
    write_keys(&three.members[2])?;
    let id = three.id(2)?;
    three.members[2].stop()?;
    three.etcdctl_ok(0, &["member", "remove", &format!("{id:x}")])?;

    flip_in_log(&three.members[2].setup.data, b"value of key number 3")?;
    three.members[2].spawn_again()?;
    assert!(!three.members[2].wait_end(2 * REBUILT_LIMIT)?.success());
    assert_eq!(three.etcdctl_ok(0, &["member", "list"])?.lines().count(), 2);
    Ok(())
}

/// Writes through the member that will be damaged, so that it has each key before the next one is written.
fn write_keys(member: &Store) -> Result<()> {
    let caller = member.caller()?;
    for number in 0..20 {
        let value = format!("value of key number {number}");
        retry(REBUILT_LIMIT, || caller.put(&format!("key/{number}"), value.as_bytes()))?;
    }
    Ok(())
}

/// Flips a bit inside of every copy of `wanted` in a file. Returns whether there was one.
fn flip(file: &Path, wanted: &[u8]) -> Result<bool> {
    let bytes = fs::read(file)?;
    let mut at = 0;
    let mut found = false;
    while let Some(next) = bytes[at..].windows(wanted.len()).position(|window| window == wanted) {
        let place = at + next + wanted.len() / 2;
        fs::OpenOptions::new().write(true).open(file)?.write_all_at(&[bytes[place] ^ 4], place as u64)?;
        (at, found) = (at + next + wanted.len(), true);
    }
    Ok(found)
}

/// Flips a bit in the log of a member that does not run.
fn flip_in_log(data: &Path, wanted: &[u8]) -> Result<()> {
    let mut logs: Vec<PathBuf> =
        fs::read_dir(data.join("wal"))?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    logs.retain(|path| path.extension().is_some_and(|ending| ending == "wal"));
    for log in &logs {
        if flip(log, wanted)? {
            return Ok(());
        }
    }
    None.context("what was written is in no log")
}

fn set_aside(data: &Path) -> Result<Vec<PathBuf>> {
    let all = fs::read_dir(data)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    Ok(all.into_iter().filter(|path| path.to_string_lossy().contains("/damaged-")).collect())
}

/// Waits until three voters are there again, with nothing alarming.
fn whole_again(three: &Cluster, through: usize, without: u64) -> Result<()> {
    let without = format!("{without:x}, ");
    let mut seen = String::new();
    let whole = wait_until(REBUILT_LIMIT, || {
        seen = three.etcdctl_ok(through, &["member", "list"]).unwrap_or_default();
        let voters = seen.lines().filter(|line| line.contains(", started, ") && line.ends_with("false")).count();
        let alarms = three.etcdctl_ok(through, &["alarm", "list"]).unwrap_or("unknown".into());
        seen += &alarms;
        voters == 3 && !seen.contains(&without) && alarms.trim().is_empty()
    });
    let logs: Vec<String> = three.members.iter().map(|member| member.log_tail(12)).collect();
    ensure!(whole, "no three voters:\n{seen}\n{}", logs.join("\n----\n"));
    Ok(())
}

fn damaged_log() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &QUICK)?;
    let started = Instant::now();
    let damaged = (three.leader()? + 1) % 3;
    let stays = (damaged + 1) % 3;
    let id = three.id(damaged)?;
    write_keys(&three.members[damaged])?;
    std::thread::sleep(WELL_AFTER.saturating_sub(started.elapsed()));
    three.members[damaged].kill9()?;
    flip_in_log(&three.members[damaged].setup.data, b"value of key number 3")?;
    three.members[damaged] = three.members[damaged].setup.spawn()?;
    whole_again(&three, stays, id)?;
    // It refuses writes until it has applied its promotion.
    retry(REBUILT_LIMIT, || three.etcdctl_ok(damaged, &["put", "by", "the rebuilt"]))?;
    three.agree(&[0, 1, 2])?;
    ensure!(three.id(damaged)? != id, "it goes on under the id that had promised");
    let log = three.members[damaged].log_tail(usize::MAX);
    ensure!(
        log.contains("data is corrupt; this member will not join the cluster")
            && log.contains(".wal is damaged at offset"),
        "{log}"
    );
    let told: String = three.members.iter().map(|member| member.log_tail(usize::MAX)).collect();
    ensure!(told.contains("alarm CORRUPT is raised"), "nobody was alarmed");
    ensure!(set_aside(&three.members[damaged].setup.data)?.len() == 1, "the damaged data is gone");
    // It is a voter like any other: with another one away it is one of two.
    let other = 3 - damaged - stays;
    three.members[other].kill9()?;
    three.leader()?;
    three.etcdctl_ok(stays, &["put", "two of", "three"])?;
    three.members[other].restart()?;
    three.members[damaged].restart()?;
    three.agree(&[0, 1, 2])?;
    Ok(())
}

fn damaged_tables() -> Result<()> {
    // More than a member keeps in memory of its tables, so that the damage is read from the disk.
    const VALUES: usize = 400;
    let value =
        |number: usize| format!("{number} ").into_bytes().into_iter().cycle().take(100_000).collect::<Vec<u8>>();
    let dir = tempfile::tempdir()?;
    let flags = [&QUICK[..], &["--experimental-corrupt-check-time=1s"]].concat();
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &flags)?;
    let caller = three.members[0].caller()?;
    for number in 0..VALUES {
        retry(REBUILT_LIMIT, || caller.put(&format!("key/{number}"), &value(number)))?;
    }
    std::thread::sleep(WELL_AFTER);
    let damaged = three.leader()?;
    let stays = (damaged + 1) % 3;
    let id = three.id(damaged)?;
    let tables = three.members[damaged].setup.data.join("tables.redb");
    let wanted = &value(VALUES / 2)[..512];
    let flipped = wait_until(REBUILT_LIMIT, || flip(&tables, wanted).unwrap_or(false));
    ensure!(flipped, "the value did not come into {}", tables.display());
    let said = wait_until(REBUILT_LIMIT, || {
        three.members[damaged].log_tail(usize::MAX).contains("quarantined the damaged data")
    });
    ensure!(said, "{}", three.members[damaged].log_tail(20));
    whole_again(&three, stays, id)?;
    three.etcdctl_ok(stays, &["put", "after", "all"])?;
    three.agree(&[0, 1, 2])?;
    ensure!(three.members[damaged].is_running(), "the process ended");
    let count = three.etcdctl_ok(damaged, &["get", "key/", "--prefix", "--count-only", "-w", "fields"])?;
    ensure!(count.contains(&format!("\"Count\" : {VALUES}")), "{count}");
    Ok(())
}

/// Two members restored from one snapshot, the third from another one with the same revisions.
fn another_history() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ours = Program::under_test()?;
    let mut files = Vec::new();
    for value in ["right", "wrong"] {
        let place = dir.path().join(value);
        fs::create_dir_all(&place)?;
        let mut one = Setup::new(&ours, &place)?.start()?;
        one.etcdctl_ok(&["put", "key", value])?;
        let file = place.join("snapshot.db");
        one.etcdctl_ok(&["snapshot", "save", file.to_str().context("utf8")?])?;
        one.stop()?;
        files.push(file);
    }
    let flags = [&QUICK[..], &["--experimental-corrupt-check-time=2s"]].concat();
    let setups = Cluster::setups(&ours, dir.path(), 3, &flags)?;
    let odd = 1;
    for (at, setup) in setups.iter().enumerate() {
        setup.restore(&files[usize::from(at == odd)])?;
    }
    // It starts alone, so that it cannot be replaced before it has told its ID.
    let mut three = Cluster::of(&ours, &[])?;
    three.members.push(setups[odd].spawn()?);
    let id = three.id(0)?;
    three.members.insert(0, setups[0].spawn()?);
    three.members.push(setups[2].spawn()?);
    let found = wait_until(REBUILT_LIMIT, || {
        three.members.iter().any(|member| {
            member.log_tail(usize::MAX).contains("corruption check failed: members have different hashes")
        })
    });
    ensure!(found, "nobody noticed: {}", three.members[0].log_tail(20));
    whole_again(&three, 0, id)?;
    three.agree(&[0, 1, 2])?;
    for at in 0..3 {
        let value = three.etcdctl_ok(at, &["get", "key", "--consistency=s", "--print-value-only"])?;
        ensure!(value.trim() == "right", "member {at} says {value}");
    }
    ensure!(set_aside(&setups[odd].data)?.len() == 1, "the odd one was not the one that was set aside");
    Ok(())
}

fn not_rebuilt() -> Result<()> {
    let dir = tempfile::tempdir()?;
    // Alone.
    let place = dir.path().join("alone");
    fs::create_dir_all(&place)?;
    let mut alone = Setup::new(&Program::under_test()?, &place)?.start()?;
    write_keys(&alone)?;
    alone.kill9()?;
    flip_in_log(&alone.setup.data, b"value of key number 3")?;
    let (status, log) = alone.setup.run_to_end(REBUILT_LIMIT)?;
    ensure!(!status.success() && log.contains("is damaged at offset"), "{log}");
    ensure!(set_aside(&alone.setup.data)?.is_empty());
    // One of three, with another one away: the last one can't agree to anything by itself.
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &QUICK)?;
    let damaged = 1;
    let away = 2;
    write_keys(&three.members[damaged])?;
    three.members[away].kill9()?;
    three.members[damaged].kill9()?;
    flip_in_log(&three.members[damaged].setup.data, b"value of key number 3")?;
    let (status, log) = three.members[damaged].setup.run_to_end(2 * REBUILT_LIMIT)?;
    ensure!(!status.success() && log.contains("This member was not rebuilt from the others"), "{log}");
    ensure!(set_aside(&three.members[damaged].setup.data)?.is_empty());
    Ok(())
}
