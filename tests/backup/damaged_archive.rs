//! Damage to an archive: how long it is remembered, and who notices it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::run_concurrently;
use eyrie_tests::files::paths_below;
use eyrie_tests::place::wait_until;
use eyrie_tests::records::replace_object;
use eyrie_tests::small_milvus::{FLUSHED, SmallMilvus, log_name};

use crate::backup::holds::{SHORT_RETENTION, snapshot_with};
use crate::backup::replicas::{keygen, restore, restore_by};

/// Objects of one segment, in one pack: more than a record names.
const OBJECTS: u64 = 450;

#[test]
fn a_lost_pack_counts_with_all_its_objects_on_every_timeline_until_it_is_repaired() -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    milvus.flush_many(1, OBJECTS)?;
    milvus.flush(999)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("restore --data-dir restored --to-bucket bucket")?;
    // a busy machine divides the objects among several packs
    paths_below(&milvus.path("archive/packs"))?.iter().try_for_each(fs::remove_file)?;
    ensure!(milvus.backup("verify")?.code == 1);

    // only the objects with the last names are still needed, and Milvus has lost them too
    fs::rename(milvus.path("bucket"), milvus.path("away"))?;
    fs::create_dir(milvus.path("bucket"))?;
    milvus.start_store_on("restored")?;
    milvus.collect_segment(1)?;
    ensure!(milvus.backup("take")?.code != 0);
    for line in ["check", "verify", "restore --timeline 2 --data-dir new --to-bucket ./new-bucket"] {
        let outcome = milvus.backup(line)?;
        ensure!(outcome.code != 0, "{line}: {outcome:?}");
    }

    fs::rename(milvus.path("away"), milvus.path("bucket"))?;
    assert_says!(milvus.backup("verify --repair")?.text, "copied_again", 452);
    milvus.backup_ok("take")?;
    milvus.backup_ok("check")?;
    restore(&milvus, "--at latest", &[999])
}

#[test]
fn a_file_that_is_put_back_is_no_longer_damage() -> Result<()> {
    for folder in ["packs", "full"] {
        let milvus = SmallMilvus::start()?;
        milvus.flush_many(1, OBJECTS)?;
        milvus.backup_ok("take")?;
        let files = milvus.path("archive").join(folder);
        fs::rename(&files, milvus.path("away"))?;
        ensure!(milvus.backup("verify")?.code == 1 && milvus.backup("check")?.code != 0);

        fs::rename(milvus.path("away"), &files)?;
        milvus.backup_ok("restore --data-dir new --to-bucket ./new-bucket")?;
        ensure!(paths_below(&milvus.path("new-bucket/insert_log"))?.len() as u64 == OBJECTS);
        milvus.backup_ok("verify")?;
        milvus.backup_ok("check")?;
    }
    Ok(())
}

#[test]
fn zeros_that_an_earlier_release_has_archived_are_not_restored() -> Result<()> {
    for len in [500, 2 << 20] {
        let milvus = SmallMilvus::start()?;
        let log = log_name(1, 1000);
        milvus.flush(1)?;
        milvus.write_object(&log, vec![2; len])?;
        milvus.backup_ok("take")?;
        milvus.write_object(&log, vec![0; len])?;
        replace_object(&milvus.path("archive"), &log, &vec![0; len])?;

        for target in ["--to-bucket ./new-bucket", "--into-existing"] {
            let refused = milvus.backup(&format!("restore --data-dir new {target}"))?;
            ensure!(refused.code != 0, "{refused:?}");
            assert_says!(refused.text, "content_is_zeros");
        }
        for command in ["take", "take", "check"] {
            let outcome = milvus.backup(command)?;
            ensure!(outcome.code != 0, "{command}: {outcome:?}");
        }

        milvus.write_object(&log, vec![1; len])?;
        milvus.backup("restore --data-dir other --into-existing")?;
        ensure!(fs::read(milvus.path("bucket").join(&log))? == vec![1; len]);

        milvus.backup_ok("take")?;
        milvus.backup_ok("restore --data-dir new --to-bucket ./new-bucket")?;
        ensure!(fs::read(milvus.path("new-bucket").join(&log))? == vec![1; len]);
    }
    Ok(())
}

#[test]
fn a_damaged_first_record_is_repaired() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", keygen(&milvus)?))?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("copy --to ./replica")?;
    fs::write(milvus.path("archive/catalog/000000000001.json"), "other bytes")?;
    restore_by(SmallMilvus::restore_in_part, &milvus, "--identity key", &[1])?;
    let found = milvus.backup("verify")?;
    ensure!(found.code == 1 && found.text.contains("--repair"), "{found:?}");

    milvus.backup_ok("verify --repair")?;
    milvus.flush(2)?;
    for line in ["take", "verify --read-data", "check", "copy --to ./replica"] {
        let said = milvus.backup_ok(line)?;
        ensure!(!says!(said, "unknown_recipient"), "{said}");
    }
    restore(&milvus, "--identity key", &[1, 2])
}

#[test]
fn a_backup_that_continues_a_replica_keeps_what_was_copied_after_a_lost_record() -> Result<()> {
    let (milvus, revision) = lose_record_of_replica()?;
    milvus.backup_ok("take --archive ./replica --take-over --accept-damage")?;
    restore(&milvus, &format!("--archive ./replica --timeline 1 --at {revision}"), &[1, 2, 3])
}

#[test]
fn a_copy_does_not_drop_revisions_that_only_the_damaged_replica_has() -> Result<()> {
    let (milvus, revision) = lose_record_of_replica()?;
    snapshot_with(&milvus, 4)?;
    for line in ["verify --read-data", &format!("forget --at {revision} --yes --skip-replicas")] {
        milvus.backup_ok(line)?;
    }
    ensure!(milvus.backup(&format!("restore --at {revision} --dry-run --data-dir new --to-bucket ./new"))?.code != 0);

    let refused = milvus.backup("copy --to ./replica --accept-damage")?;
    ensure!(refused.code != 0, "{refused:?}");
    assert_says!(refused.text, "origin_lacks_it");
    restore_by(SmallMilvus::restore_in_part, &milvus, &format!("--archive ./replica --at {revision}"), &[1, 2, 3])
}

#[test]
fn a_copy_continues_after_a_lost_record_while_the_origin_has_everything() -> Result<()> {
    let (milvus, revision) = lose_record_of_replica()?;
    let found = milvus.backup("verify --archive ./replica --repair")?;
    ensure!(found.code == 1 && found.text.contains("copy --accept-damage"), "{found:?}");

    milvus.backup_ok("copy --to ./replica --accept-damage")?;
    milvus.backup_ok("verify --archive ./replica --read-data")?;
    restore(&milvus, &format!("--archive ./replica --at {}", revision - 1), &[1, 2])?;
    restore(&milvus, &format!("--archive ./replica --at {revision}"), &[1, 2, 3])
}

/// Three copies, of which the second has lost a record. Milvus then drops what the third has, whose revision is returned.
fn lose_record_of_replica() -> Result<(SmallMilvus, i64)> {
    let milvus = SmallMilvus::start()?;
    let mut lost = PathBuf::new();
    for segment in 1..=3 {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("copy --to ./replica")?;
        if segment == 1 {
            let next = paths_below(&milvus.path("replica/catalog"))?.len() + 2;
            lost = milvus.path(format!("replica/catalog/{next:012}.json"));
        }
    }
    let revision = milvus.store.revision()?;
    fs::remove_file(lost)?;

    milvus.collect_segment(3)?;
    milvus.compact()?;
    Ok((milvus, revision))
}

#[test]
fn a_replica_that_stands_in_for_latest_says_that_the_archive_had_a_newer_point() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display()))?;
    snapshot_with(&milvus, 1)?;
    let second = snapshot_with(&milvus, 2)?;
    milvus.backup_ok("copy")?;
    snapshot_with(&milvus, 3)?;

    // the archive no longer has the second snapshot, and has lost the third
    for line in ["verify --read-data", &format!("forget --at {second} --yes --skip-replicas")] {
        milvus.backup_ok(line)?;
    }
    fs::remove_file(paths_below(&milvus.path("archive/full"))?.into_iter().max().context("a snapshot")?)?;

    let said = milvus.backup_ok("restore --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(said, "restored_from_replica");
    assert_says!(said, "not_the_newest");
    Ok(())
}

#[test]
fn a_replica_that_is_behind_is_named_if_it_is_complete_and_the_restore_is_not() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display()))?;
    milvus.flush(1)?;
    for line in ["take", "copy"] {
        milvus.backup_ok(line)?;
    }
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    fs::remove_dir_all(milvus.path("archive/objects"))?;
    ensure!(milvus.backup("verify")?.code == 1);

    let partial = milvus.backup("restore --partial --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(partial.text, "replica_may_have_rows");
    Ok(())
}

#[test]
fn a_replica_that_is_behind_does_not_stand_in_with_another_point() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display()))?;
    milvus.flush(1)?;
    for line in ["take", "hold good", "copy", "release good"] {
        milvus.backup_ok(line)?;
    }
    milvus.flush(2)?;
    for line in ["take", "hold good"] {
        milvus.backup_ok(line)?;
    }
    for folder in ["full", "tail"] {
        fs::remove_dir_all(milvus.path("archive").join(folder))?;
    }

    let refused = milvus.backup("restore --at good --data-dir new --to-bucket ./new-bucket")?;
    ensure!(refused.code == 2 && refused.text.contains("full/0001/"), "{refused:?}");
    let earlier = milvus.backup_ok("restore --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(earlier, "not_the_newest");
    Ok(())
}

#[test]
fn a_point_is_not_called_complete_while_a_record_of_its_objects_is_lost() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("take")?;
    for record in paths_below(&milvus.path("archive/catalog"))? {
        if fs::read_to_string(&record)?.contains("index/") {
            fs::remove_file(record)?;
        }
    }
    ["index", "objects"].iter().try_for_each(|folder| fs::remove_dir_all(milvus.path("archive").join(folder)))?;

    for line in ["list", "verify --no-record", "check"] {
        let outcome = milvus.backup(line)?;
        ensure!(outcome.code != 0 && !says!(outcome.text, "completely_restorable"), "{line}: {outcome:?}");
    }
    Ok(())
}

#[test]
fn a_lost_record_is_no_longer_damage_once_it_is_accepted() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    for segment in 1..=3 {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
    }
    let remove = |seq: u64| fs::remove_file(milvus.path(format!("archive/catalog/{seq:012}.json")));
    remove(6)?;
    let found = milvus.backup("verify --repair")?;
    ensure!(found.code == 1 && found.text.contains("take --accept-damage"), "{found:?}");

    for line in ["take --accept-damage", "verify", "verify --read-data", "check"] {
        milvus.backup_ok(line)?;
    }
    restore(&milvus, "--at latest", &[1, 2, 3])?;
    remove(7)?;
    ensure!(milvus.backup("verify")?.code == 1, "nobody has accepted this loss");
    Ok(())
}

#[test]
fn a_copy_notices_that_the_replica_has_lost_its_files_and_copies_them_again() -> Result<()> {
    for folder in ["objects", "full", "index"] {
        let milvus = SmallMilvus::start()?;
        milvus.flush(1)?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("copy --to ./replica")?;
        fs::remove_dir_all(milvus.path("replica").join(folder))?;

        milvus.backup_ok("copy --to ./replica")?;
        milvus.flush(2)?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("copy --to ./replica")?;
        restore(&milvus, "--archive ./replica", &[1, 2]).context(folder)?;
    }
    Ok(())
}

#[test]
fn a_new_machine_restores_from_the_replica_if_the_archive_has_lost_its_newest_records() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let replicas = format!("replicas: [{{name: far, archive: {}}}]", milvus.path("replica").display());
    milvus.configure(&replicas)?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    let earlier = paths_below(&milvus.path("archive/catalog"))?;
    milvus.flush(2)?;
    for line in ["take", "copy"] {
        milvus.backup_ok(line)?;
    }

    let mut records = paths_below(&milvus.path("archive/catalog"))?.into_iter();
    records.try_for_each(|record| if earlier.contains(&record) { Ok(()) } else { fs::remove_file(record) })?;
    fs::remove_dir_all(milvus.path("state"))?;
    restore(&milvus, "", &[1, 2])
}

#[test]
fn a_replica_without_its_last_record_warns_that_its_point_may_be_old() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    for segment in 1..=2 {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("copy --to ./replica")?;
    }
    let line = "restore --archive ./replica --data-dir new --to-bucket ./new-bucket --dry-run";
    ensure!(!says!(milvus.backup_ok(line)?, "may_have_newer_data"));

    fs::remove_file(paths_below(&milvus.path("replica/catalog"))?.into_iter().max().context("a record")?)?;
    fs::remove_dir_all(milvus.path("state"))?;
    let text = milvus.backup_ok(line)?;
    assert_says!(text, "origin_may_be_newer");
    Ok(())
}

#[test]
fn a_rebuilt_index_does_not_vouch_for_a_name_that_its_timeline_uses_again() -> Result<()> {
    run_concurrently([(false, false), (true, false), (false, true)], |(is_running, has_gap)| {
        let mut milvus = SmallMilvus::start()?;
        milvus.flush(1)?;
        milvus.backup_ok("take")?;
        let restored_revision = milvus.store.revision()?;
        milvus.flush(2)?;
        milvus.backup_ok("take")?;
        let first_files = paths_below(&milvus.path("archive/index"))?;

        // the second timeline begins before segment 2
        fs::remove_dir_all(milvus.path("bucket"))?;
        milvus.backup_ok(&format!("restore --at {restored_revision} --data-dir restored --to-bucket bucket"))?;
        milvus.start_store_on("restored")?;
        milvus.store.etcdctl_ok(&["put", "after", "the restore"])?;
        milvus.backup_ok("take")?;
        let config = milvus.path("eyrie.yaml").display().to_string();
        let mut tail = is_running.then(|| milvus.eyrie.tail(&["tail", "--config", &config])).transpose()?;
        tail.iter_mut().try_for_each(|tail| tail.wait("recoverable", |_| true))?;

        let files = paths_below(&milvus.path("archive/index"))?;
        files.into_iter().filter(|file| !first_files.contains(file)).try_for_each(fs::remove_file)?;
        milvus.backup_ok("verify --repair")?;

        // its names come back, and the bucket has no objects for them
        milvus.put_segment(2, FLUSHED)?;
        if has_gap {
            milvus.compact()?;
        } else {
            let revision = milvus.store.revision()?.to_string();
            let mut tail = tail.map_or_else(|| milvus.eyrie.tail(&["tail", "--config", &config]), Ok)?;
            ensure!(wait_until(Duration::from_secs(90), || milvus
                .backup("list")
                .is_ok_and(|list| list.text.contains(&revision))));
            tail.kill();
        }

        let list = milvus.backup("list")?;
        let take = milvus.backup("take")?;
        ensure!(take.code != 0, "running: {is_running}: {}{}", list.text, take.text);
        assert_says!(take.text, "something_is_missing");
        Ok(())
    })
}

#[test]
fn a_lost_record_does_not_bring_back_a_policy_that_keeps_less() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    for policy in [SHORT_RETENTION, "retention: {tail: 300d}"] {
        milvus.configure(policy)?;
        milvus.backup_ok("take")?;
    }
    let has_policy = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|record| record.contains(r#""300d""#));
    fs::remove_file(paths_below(&milvus.path("archive/catalog"))?.into_iter().find(has_policy).context("its record")?)?;

    milvus.configure("")?;
    milvus.backup_ok("take --accept-damage")?;
    let plan = milvus.backup_ok("expire --dry-run")?;
    assert_says!(plan, "no_policy_chosen");
    Ok(())
}

#[test]
fn check_and_take_notice_files_that_are_gone() -> Result<()> {
    for folder in ["objects", "index", "full"] {
        let milvus = SmallMilvus::start()?;
        milvus.flush(1)?;
        milvus.backup_ok("take")?;
        fs::remove_dir_all(milvus.path("archive").join(folder))?;
        let checked = milvus.backup("check")?;
        ensure!(checked.code != 0 && checked.text.contains("verify --repair"), "{folder}: {checked:?}");

        milvus.flush(2)?;
        if milvus.backup("take")?.code == 0 {
            restore(&milvus, "--at latest", &[1, 2]).context(folder)?;
        }
    }
    Ok(())
}
