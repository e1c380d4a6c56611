//! Single points in time: holds, the lease of a running restore, `forget`, `ls` and `get`.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::small_milvus::{PAUSE, SmallMilvus, log_name};

use crate::backup::replicas::{Agent, keygen, restore};

/// Keeps only the newest snapshot.
pub(crate) const SHORT_RETENTION: &str =
    "retention: { fulls: [], keep-last: 1, tail: 1m, min-age: 1s, superseded: 1s }";

#[test]
fn a_held_point_outlasts_retention_until_it_is_released() -> Result<()> {
    let (milvus, revisions) = with_snapshots(SHORT_RETENTION)?;
    milvus.backup_ok(&format!("hold before-upgrade --at {}", revisions[0]))?;
    assert_says!(run_refused(&milvus, "hold before-upgrade")?, "label_is_taken");
    assert_says!(run_refused(&milvus, "hold latest")?, "label_is_reserved");
    assert_says!(
        run_refused(&milvus, "restore --at before-upgade --data-dir new")?,
        "holds_are_listed",
        "before-upgrade"
    );

    expire(&milvus)?;
    assert_eq!(snapshots(&milvus)?, 2);
    assert_says!(milvus.backup_ok("list")?, "hold_in_list", "before-upgrade");
    restore(&milvus, "--at before-upgrade", &[1])?;

    milvus.backup_ok("copy --to ./replica")?;
    assert_says!(run_refused(&milvus, "release before-upgrade --archive ./replica")?, "hold_is_the_origins");
    milvus.backup_ok("release before-upgrade")?;
    assert_says!(run_refused(&milvus, "release before-upgrade")?, "unknown_label");
    expire(&milvus)?;
    assert_eq!(snapshots(&milvus)?, 1);
    restore(&milvus, "--archive ./replica --at before-upgrade", &[1])
}

#[test]
fn a_hold_is_of_the_present_and_survives_a_rebuild() -> Result<()> {
    let (milvus, _) = with_snapshots("")?;
    milvus.flush(4)?;
    milvus.backup_ok("hold present")?;
    milvus.backup_ok("hold released")?;
    milvus.backup_ok("release released")?;

    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    milvus.backup_ok("rebuild")?;
    assert_says!(run_refused(&milvus, "release released")?, "unknown_label");
    restore(&milvus, "--partial --at present", &[1, 2, 3, 4])
}

#[test]
fn a_promoted_replica_keeps_its_history_until_the_user_shortens_it() -> Result<()> {
    let (milvus, _) = with_snapshots(SHORT_RETENTION)?;
    let replica = milvus.path("replica").display().to_string();
    milvus.configure(&format!(
        "{SHORT_RETENTION}\nreplicas: [{{name: far, archive: {replica}, retention: {{tail: 365d}}}}]"
    ))?;
    for line in ["copy", "verify --read-data --replica far", "expire --replica far"] {
        milvus.backup_ok(line)?;
    }
    fs::remove_dir_all(milvus.path("archive"))?;
    fs::rename(&replica, milvus.path("archive"))?;
    fs::remove_dir_all(milvus.path("state"))?;
    milvus.configure(SHORT_RETENTION)?;

    milvus.backup_ok("take")?;
    milvus.backup_ok("verify --read-data")?;
    let promoted = snapshots(&milvus)?;
    expire(&milvus)?;
    assert_eq!(snapshots(&milvus)?, promoted);
    milvus.backup_ok("expire --shorten")?;
    assert!(snapshots(&milvus)? < promoted);
    Ok(())
}

#[test]
fn a_running_agent_records_holds_and_forgets() -> Result<()> {
    let (milvus, revisions) = with_snapshots(&crate::backup::replicas::agent_settings()?.1)?;
    let _agent = Agent::start_writing(&milvus)?;

    milvus.backup_ok(&format!("hold first --at {}", revisions[0]))?;
    assert_says!(run_refused(&milvus, &format!("forget --at {}", revisions[0]))?, "point_is_held");
    milvus.backup_ok("release first")?;
    milvus.backup_ok(&format!("forget --at {} --yes", revisions[0]))?;
    assert_eq!(milvus.backup(&format!("ls --at {}", revisions[0]))?.code, 2);
    milvus.backup_ok("expire")?;
    assert!(!files(&milvus.path("archive/full"))?.keys().any(|name| name.contains(&format!("{:012}", revisions[0]))));
    Ok(())
}

#[test]
fn heavy_a_running_restore_holds_its_point() -> Result<()> {
    let (milvus, revisions) = with_snapshots(SHORT_RETENTION)?;
    let line = format!("restore --at {} --data-dir new --to-bucket ./restored", revisions[0]);
    let running = milvus.backup_traced(&line, "openat", "archive/objects/insert_log/1/2/1/100", PAUSE)?;
    running.await_call()?;

    expire(&milvus)?;
    assert_eq!(snapshots(&milvus)?, 2);
    running.resume()?;
    let restored = running.finish()?;
    assert_eq!(restored.code, 0, "{restored:?}");

    expire(&milvus)?;
    assert_eq!(snapshots(&milvus)?, 1);
    Ok(())
}

#[test]
fn forget_deletes_one_point_and_never_the_newest() -> Result<()> {
    let (milvus, revisions) = with_snapshots("")?;
    let before = files(&milvus.path("archive"))?;
    assert_says!(run_refused(&milvus, &format!("forget --at {}", revisions[2]))?, "point_is_the_newest");
    assert_says!(run_refused(&milvus, "forget --timeline 1")?, "point_is_the_newest");
    assert_says!(run_refused(&milvus, "forget --at 4711")?, "nothing_to_forget");
    milvus.backup_ok(&format!("forget --at {} --dry-run", revisions[1]))?;
    run_refused(&milvus, &format!("forget --at {}", revisions[1]))?;
    assert!(files(&milvus.path("archive"))? == before, "the archive was changed");

    milvus.configure(&format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display()))?;
    milvus.backup_ok("copy")?;
    milvus.backup_ok(&format!("forget --at {} --yes", revisions[1]))?;
    assert_eq!((snapshots(&milvus)?, files(&milvus.path("replica/full"))?.len()), (2, 2));
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, &format!("--at {}", revisions[0]), &[1])?;
    restore(&milvus, "--at latest", &[1, 2, 3])
}

#[test]
fn ls_and_get_give_single_objects_of_an_encrypted_archive() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", keygen(&milvus)?))?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("hold first")?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;

    let names = |flags: &str| -> Result<Vec<String>> {
        let listed = milvus.backup(&format!("ls insert_log/ --identity key {flags}"))?;
        Ok(listed.stdout.lines().filter_map(|line| line.split_whitespace().last()).map(str::to_owned).collect())
    };
    assert_eq!(names("--at first")?, [log_name(1, 1000), log_name(1, 1001)]);
    assert_eq!(names("")?.len(), 4);

    let name = log_name(2, 1001);
    assert_says!(run_refused(&milvus, &format!("get {name} --to saved --identity key --at first"))?, "unknown_object");
    milvus.backup_ok(&format!("get {name} --to saved --identity key"))?;
    assert_eq!(fs::read(milvus.path("saved"))?, fs::read(milvus.path("bucket").join(&name))?);
    assert_says!(run_refused(&milvus, &format!("get {name} --to saved --identity key"))?, "file_exists");

    for stored in files(&milvus.path("archive/objects"))?.keys() {
        fs::write(milvus.path("archive/objects").join(stored), "damaged")?;
    }
    assert_ne!(milvus.backup(&format!("get {name} --to other --identity key"))?.code, 0);
    assert!(!milvus.path("other").exists());
    Ok(())
}

/// Three verified snapshots without a change log between them, each with one more segment, and their revisions.
fn with_snapshots(settings: &str) -> Result<(SmallMilvus, Vec<i64>)> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(settings)?;
    let revisions = (1..=3).map(|segment| snapshot_with(&milvus, segment)).collect::<Result<_>>()?;
    milvus.backup_ok("verify --read-data")?;
    Ok((milvus, revisions))
}

/// Takes a snapshot after a gap, and returns its revision.
pub(crate) fn snapshot_with(milvus: &SmallMilvus, segment: u64) -> Result<i64> {
    milvus.flush(segment)?;
    milvus.compact()?;
    milvus.backup_ok("take")?;
    milvus.store.revision()
}

/// Applies retention after `min-age` has passed.
fn expire(milvus: &SmallMilvus) -> Result<()> {
    std::thread::sleep(Duration::from_millis(1200));
    milvus.backup_ok("expire").map(drop)
}

fn snapshots(milvus: &SmallMilvus) -> Result<usize> {
    Ok(files(&milvus.path("archive/full"))?.len())
}

/// Runs a command that must be refused, and returns its output.
pub(crate) fn run_refused(milvus: &SmallMilvus, line: &str) -> Result<String> {
    let outcome = milvus.backup(line)?;
    assert!(outcome.code == 2, "`{line}`: {outcome:?}");
    Ok(outcome.text)
}
