//! Members that lost their data, missed a change of the membership, or are the last one left.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;

/// For what takes a few seconds on an idle machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long something must not happen: several elections.
const OBSERVATION: Duration = Duration::from_secs(5);

#[test]
fn a_learner_becomes_the_only_voter_with_force_new_cluster() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 1, &[])?;
    cluster.etcdctl_ok(0, &["put", "key", "value"])?;
    add_member(&mut cluster, dir.path(), &["--learner"])?;
    let caller = cluster.members[1].caller()?;
    retry(TIMEOUT, || caller.get_local("key")?.context("the learner lacks the key"))?;
    cluster.members[0].kill9()?;
    cluster.members[1].stop()?;

    let setup = &cluster.members[1].setup;
    let mut survivor = setup.clone().flags(&["--force-new-cluster"]).start()?;
    survivor.etcdctl_ok(&["put", "later", "value"])?;
    survivor.kill9()?;

    let survivor = setup.start()?;
    let members = survivor.etcdctl_ok(&["member", "list"])?;
    assert!(members.lines().count() == 1 && members.trim().ends_with("false"), "not the only voter: {members}");
    assert!(caller.get("key")?.is_some() && caller.get("later")?.is_some());
    Ok(())
}

#[test]
fn a_returning_member_follows_a_leader_that_joined_while_it_was_down() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 4, &[])?;
    cluster.members[3].stop()?;
    add_member(&mut cluster, dir.path(), &[])?;
    cluster.members[4].wait_ready()?;
    cluster.move_leader_to(4)?;
    cluster.etcdctl_ok(4, &["put", "key", "value"])?;

    cluster.members[3].restart()?;

    assert_eq!(cluster.members[3].caller()?.get("key")?.as_deref(), Some(&b"value"[..]));
    Ok(())
}

/// Only members 0 and 1 have a write. If the wiped member 1 voted for member 2, the write would be lost.
#[test]
fn a_wiped_member_that_starts_first_stops_instead_of_voting() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_three_with_a_key(dir.path())?;
    let wiped_id = cluster.id(1)?;
    cluster.move_leader_to(0)?;
    cluster.members[2].stop()?;
    cluster.etcdctl_ok(0, &["put", "acknowledged", "yes"])?;
    cluster.members[0].kill9()?;
    wipe(&mut cluster.members[1])?;

    // Nobody answers when it looks for the others.
    cluster.members[1].spawn_again()?;
    cluster.members[1].wait_for_log("does not vote yet", TIMEOUT)?;
    cluster.members[2].spawn_again()?;

    let status = cluster.members[1].wait_end(TIMEOUT)?;
    let log = cluster.members[1].log_tail(usize::MAX);
    assert!(!status.success() && log.contains(&format!("member remove {wiped_id:x}")), "{status}\n{log}");

    cluster.members[0].restart()?;
    let caller = cluster.members[2].caller()?;
    assert!(retry(TIMEOUT, || caller.get("acknowledged"))?.is_some(), "an acknowledged write is lost");
    Ok(())
}

#[test]
fn members_with_empty_disks_form_no_cluster_with_a_late_member_that_has_data() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_three_with_a_key(dir.path())?;
    cluster.members[2].kill9()?;
    wipe(&mut cluster.members[0])?;
    wipe(&mut cluster.members[1])?;

    // These two cannot know of the earlier cluster. Their log grows beyond that of the third.
    cluster.members[0].spawn_again()?;
    cluster.members[1].spawn_again()?;
    cluster.wait_ready()?;
    let founder = cluster.members[0].caller()?;
    (0..20).try_for_each(|_| retry(TIMEOUT, || founder.put("second founding", b"")))?;

    cluster.members[2].spawn_again()?;
    let late = cluster.members[2].caller()?;
    wait_until(TIMEOUT, || late.status().is_ok() || !cluster.members[2].is_running());
    let has_joined = wait_until(OBSERVATION, || late.status().is_ok_and(|status| status.leader != 0));
    assert!(!has_joined, "members of two foundings are one cluster\n{}", cluster.logs());
    cluster.members[2].wait_for_log("two foundings", TIMEOUT)?;

    // Its data is the only copy, and is unchanged.
    cluster.members.iter_mut().try_for_each(Store::kill9)?;
    let survivor = cluster.members[2].setup.clone().flags(&["--force-new-cluster"]).start()?;
    let keys = survivor.etcdctl_ok(&["get", "", "--prefix", "--keys-only"])?;
    assert_eq!(keys.trim(), "first founding");
    Ok(())
}

#[test]
fn data_of_a_release_without_marks_forms_no_cluster_with_a_later_founding() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "first founding", ""])?;
    cluster.agree(&[0, 1, 2])?;
    cluster.members[2].kill9()?;
    std::fs::remove_file(cluster.members[2].setup.data.join("peers"))?;
    cluster.members[..2].iter_mut().try_for_each(wipe)?;

    cluster.members[..2].iter_mut().try_for_each(Store::spawn_again)?;
    cluster.wait_ready()?;
    cluster.members[2].spawn_again()?;

    cluster.members[2].wait_for_log("two foundings", TIMEOUT)?;
    let late = cluster.members[2].caller()?;
    assert!(!wait_until(OBSERVATION, || late.status().is_ok_and(|status| status.leader != 0)), "{}", cluster.logs());
    Ok(())
}

/// Its log would begin at the same position, so the leader would never send it the restored keys.
#[test]
fn an_empty_member_does_not_join_restored_ones() -> Verdict {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let snapshot = dir.path().join("snapshot.db");
    let source = Setup::new(&program, dir.path())?.start()?;
    source.etcdctl_ok(&["put", "restored", ""])?;
    source.etcdctl_ok(&["snapshot", "save", &snapshot.to_string_lossy()])?;

    let setups = Cluster::setups(&program, dir.path(), 3, &[])?;
    setups[..2].iter().try_for_each(|setup| setup.restore(&snapshot))?;
    let _restored = Cluster::of(&program, &setups[..2])?;
    let empty = setups[2].spawn()?;

    empty.wait_for_log("begin with different data", TIMEOUT)?;
    assert_eq!(retry(TIMEOUT, || empty.caller()?.status())?.leader, 0);
    Ok(())
}

/// Three members, each of which knows that the others have run.
fn start_three_with_a_key(dir: &Path) -> Result<Cluster> {
    let cluster = Cluster::start(&Program::under_test()?, dir, 3, &[])?;
    let all_have_started = || {
        let members = cluster.etcdctl_ok(0, &["member", "list"])?;
        ensure!(members.matches(", started, ").count() == 3, "{members}");
        Ok(())
    };
    retry(TIMEOUT, all_have_started)?;

    cluster.etcdctl_ok(0, &["put", "first founding", ""])?;
    cluster.agree(&[0, 1, 2])?;
    Ok(cluster)
}

/// Adds a member through member 0 and starts it.
fn add_member(cluster: &mut Cluster, dir: &Path, flags: &[&str]) -> Result<()> {
    let mut setup = cluster.newcomer(dir, "added", &[])?;
    setup.initial_cluster = format!("{},added={}", cluster.members[0].setup.initial_cluster, setup.peer_url);

    // Refused until the members have been connected for some seconds.
    let add = [&["member", "add", "added", "--peer-urls", &setup.peer_url], flags].concat();
    retry(TIMEOUT, || cluster.etcdctl_ok(0, &add))?;
    // The new member may ask any of the others for the membership.
    for member in &mut cluster.members {
        if member.is_running() {
            retry(TIMEOUT, || member.caller()?.get("key"))?;
        }
    }

    cluster.members.push(setup.spawn()?);
    Ok(())
}

fn wipe(member: &mut Store) -> Result<()> {
    member.kill9()?;
    std::fs::remove_file(&member.setup.log)?;
    Ok(std::fs::remove_dir_all(&member.setup.data)?)
}
