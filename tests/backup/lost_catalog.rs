//! `backup rebuild`: a lost catalog is built from the other files.

use std::fs;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use serde_json::{Value, json};

use crate::backup::holds::SHORT_RETENTION;
use crate::backup::replicas::{keygen, restore};

#[test]
fn a_rebuilt_catalog_restores_every_timeline_and_is_continued() -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    let recipients = format!("recipients: [{}]", keygen(&milvus)?);
    milvus.configure(&recipients)?;
    let first = back_up(&milvus, 1)?;
    milvus.flush(2)?;
    let between = milvus.store.revision()?;
    back_up(&milvus, 3)?;
    milvus.backup_ok("restore --identity key --metadata-only --data-dir second")?;
    milvus.start_store_on("second")?;
    back_up(&milvus, 4)?;
    assert_says!(milvus.backup("rebuild --identity key")?.text, "has_a_catalog");

    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    let left = files(&milvus.path("archive"))?;
    ensure!(milvus.backup("take")?.text.contains("eyrie backup rebuild"));
    fs::remove_dir_all(milvus.path("state"))?;
    assert_says!(milvus.backup("take")?.text, "catalog_is_lost");
    let without_key = milvus.backup("rebuild")?;
    ensure!(without_key.code == 2 && without_key.text.contains("--identity"), "{without_key:?}");
    milvus.backup_ok("rebuild --identity key --dry-run")?;
    ensure!(files(&milvus.path("archive"))? == left, "the archive was changed");

    let said = milvus.backup_ok("rebuild --identity key")?;
    assert_says!(said, "timeline_is_named", 2);
    assert_says!(said, "objects_are_counted", 8);
    let now = files(&milvus.path("archive"))?;
    ensure!(left.iter().all(|(name, content)| now.get(name) == Some(content)), "a file was replaced");
    ensure!(milvus.backup("check")?.code == 1, "nothing says that all objects were copied");

    restore(&milvus, &format!("--identity key --partial --timeline 1 --at {first}"), &[1])?;
    restore(&milvus, &format!("--identity key --partial --timeline 1 --at {between}"), &[1, 2])?;
    restore(&milvus, "--identity key --partial --at latest", &[1, 2, 3, 4])?;

    // timeline 2 keeps the objects that timeline 1 has copied
    milvus.backup("verify --read-data")?;
    milvus.backup_ok("forget --timeline 1 --yes")?;
    milvus.configure(&format!("{recipients}\n{SHORT_RETENTION}"))?;
    std::thread::sleep(std::time::Duration::from_millis(1200));
    milvus.backup_ok("expire")?;
    restore(&milvus, "--identity key --partial --at latest", &[1, 2, 3, 4])?;

    back_up(&milvus, 5)?;
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--identity key --at latest", &[1, 2, 3, 4, 5])
}

#[test]
fn a_rebuild_leaves_out_damage_and_hides_no_missing_object() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let first = back_up(&milvus, 1)?;
    milvus.flush(2)?;
    back_up(&milvus, 3)?;
    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    for name in files(&milvus.path("archive/tail"))?.keys() {
        fs::write(milvus.path("archive/tail").join(name), "damaged")?;
    }
    let objects = files(&milvus.path("archive/objects"))?;
    let lost = objects.keys().find(|name| name.contains(&log_name(3, 1000))).context("the object")?;
    fs::remove_file(milvus.path("archive/objects").join(lost))?;

    let rebuilt = milvus.backup("rebuild")?;
    ensure!(rebuilt.code == 1, "{rebuilt:?}");
    assert_says!(rebuilt.text, "damage_left_out", "tail/");
    ensure!(milvus.backup(&format!("restore --partial --at {} --data-dir a --to-bucket ./b", first + 1))?.code == 2);
    restore(&milvus, &format!("--partial --at {first}"), &[1])?;
    let partial = milvus.backup("restore --partial --at latest --data-dir c --to-bucket ./d")?;
    ensure!(partial.text.contains(&log_name(3, 1000)), "{partial:?}");

    // as after an interruption
    fs::remove_file(milvus.path("archive/catalog/000000000001.json"))?;
    milvus.backup_ok("rebuild")?;
    ensure!(milvus.path("archive/catalog/000000000001.json").exists());
    Ok(())
}

#[test]
fn a_rebuild_reports_the_objects_that_its_keys_do_not_open() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", keygen(&milvus)?))?;
    back_up(&milvus, 1)?;
    fs::rename(milvus.path("key"), milvus.path("old"))?;
    milvus.configure(&format!("recipients: [{}]", keygen(&milvus)?))?;
    // as after the expiry of all metadata that the old key reads
    let old_snapshots = files(&milvus.path("archive/full"))?;
    milvus.compact()?;
    back_up(&milvus, 2)?;
    old_snapshots.keys().try_for_each(|name| fs::remove_file(milvus.path("archive/full").join(name)))?;
    fs::remove_dir_all(milvus.path("archive/catalog"))?;

    let rebuilt = milvus.backup("rebuild --identity key")?;
    ensure!(rebuilt.code == 1, "{rebuilt:?}");
    assert_says!(rebuilt.text, "objects_need_another_key", 2);
    milvus.flush(3)?;
    ensure!(milvus.backup("take")?.code == 2, "it is not known that the earlier key still exists");

    let checked: Value = serde_json::from_str(&milvus.backup("check -w json")?.stdout)?;
    assert_eq!(checked["restorable"]["keys"]["has_unknown_recipients"], true, "{checked}");
    let listed: Value = serde_json::from_str(&milvus.backup("keys list -w json")?.stdout)?;
    ensure!(
        listed["keys"].as_array().is_some_and(|keys| keys.len() == 1 && keys[0]["cannot_read"] != json!([])),
        "{listed}"
    );
    restore(&milvus, "--identity key --identity old", &[1, 2, 3])?;

    milvus.backup_ok("drill --identity key --identity old")?;
    milvus.backup_ok("check").map(drop)
}

/// Returns the revision.
fn back_up(milvus: &SmallMilvus, segment: u64) -> Result<i64> {
    milvus.flush(segment)?;
    milvus.backup_ok("take")?;
    milvus.store.revision()
}
