//! A source that was set back, has reached the archived revision again, and is compacted up to it.

use std::fs;

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::small_milvus::{DROPPED, SmallMilvus, log_name};

use super::{backed_up, restore};

#[test]
fn the_change_log_does_not_continue_on_another_history() -> Result<()> {
    let (mut milvus, _) = diverged()?;
    milvus.store.etcdctl_ok(&["put", "later", "1"])?;
    let later = milvus.store.revision()?;
    milvus.store.etcdctl_ok(&["put", "last", "1"])?;
    milvus.backup_ok("take")?;

    // this revision never existed together with the key `first`
    let mixed = milvus.backup(&format!("restore --at {later} --data-dir mixed --metadata-only"))?;
    ensure!(mixed.code != 0, "{mixed:?}");
    milvus.backup_ok("restore --data-dir newest --metadata-only")?;
    milvus.start_store_on("newest")?;
    ensure!(keys(&milvus)? == ["last", "later", "second"]);
    Ok(())
}

#[test]
fn a_revision_keeps_its_content_when_another_history_reaches_it() -> Result<()> {
    let (mut milvus, revision) = diverged()?;
    let text = milvus.backup_ok("take")?;
    assert_says!(text, "new_timeline");

    for (timeline, key) in [(1, "first"), (2, "second")] {
        milvus.backup_ok(&format!("restore --timeline {timeline} --at {revision} --data-dir {key} --metadata-only"))?;
        milvus.start_store_on(key)?;
        ensure!(keys(&milvus)? == [key]);
    }
    Ok(())
}

#[test]
fn a_compaction_up_to_a_deletion_begins_no_timeline() -> Result<()> {
    let milvus = backed_up()?;
    milvus.store.etcdctl_ok(&["put", "first", "1"])?;
    milvus.store.etcdctl_ok(&["del", "first"])?;
    milvus.backup_ok("take")?;
    milvus.store.etcdctl_ok(&["compaction", &milvus.store.revision()?.to_string()])?;

    for _ in 0..2 {
        let text = milvus.backup_ok("take")?;
        ensure!(!says!(text, "new_timeline"), "{text}");
    }
    milvus.backup_ok("check").map(drop)
}

#[test]
fn a_restore_does_not_fail_over_an_unneeded_object_of_an_earlier_timeline() -> Result<()> {
    let mut milvus = backed_up()?;
    let name = log_name(1, 1000);
    fs::write(milvus.path("archive/objects").join(&name), "damaged")?;
    fs::remove_dir_all(milvus.path("bucket/insert_log"))?;

    milvus.start_store_on("empty")?;
    milvus.put_segment(1, DROPPED)?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    ensure!(!restore(&milvus, "")?.join(&name).exists());
    Ok(())
}

/// The archive ends with a revision that puts `first`. The source has `second` instead, in the same revision.
fn diverged() -> Result<(SmallMilvus, i64)> {
    let mut milvus = backed_up()?;
    let snapshot = milvus.path("saved.db").display().to_string();
    milvus.store.etcdctl_ok(&["snapshot", "save", &snapshot])?;
    milvus.store.etcdctl_ok(&["put", "first", "1"])?;
    milvus.backup_ok("take")?;
    let revision = milvus.store.revision()?;

    let back = milvus.path("back").display().to_string();
    let restored = milvus.eyrie.program("utl", &["snapshot", "restore", &snapshot, "--data-dir", &back])?.output()?;
    ensure!(restored.status.success(), "{restored:?}");
    milvus.start_store_on("back")?;
    milvus.store.etcdctl_ok(&["put", "second", "1"])?;
    ensure!(milvus.store.revision()? == revision);
    milvus.store.etcdctl_ok(&["compaction", &revision.to_string()])?;
    Ok((milvus, revision))
}

/// The keys that are not Milvus's.
fn keys(milvus: &SmallMilvus) -> Result<Vec<String>> {
    let listed = milvus.store.etcdctl_ok(&["get", "c", "--from-key", "--keys-only"])?;
    Ok(listed.split_whitespace().map(str::to_owned).collect())
}
