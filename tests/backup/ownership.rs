//! Eyrie deletes only its own files, and only by a policy that somebody chose.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::{files, paths_below};
use eyrie_tests::small_milvus::SmallMilvus;

use crate::backup::holds::{SHORT_RETENTION, snapshot_with};

const DAY: Duration = Duration::from_secs(24 * 3600);

#[test]
fn the_policy_is_stored_in_the_archive_and_there_is_no_default() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let expire = || {
        milvus.backup_ok("verify --read-data")?;
        std::thread::sleep(Duration::from_millis(1200));
        let said = milvus.backup_ok("expire")?;
        anyhow::Ok((paths_below(&milvus.path("archive/full"))?.len(), said))
    };
    snapshot_with(&milvus, 1)?;
    snapshot_with(&milvus, 2)?;
    let (snapshots, said) = expire()?;
    ensure!(snapshots == 2, "{said}");
    assert_says!(said, "retention_is_named");

    milvus.configure(SHORT_RETENTION)?;
    snapshot_with(&milvus, 3)?;
    milvus.configure("")?;
    let (snapshots, said) = expire()?;
    ensure!(snapshots == 1, "{said}");
    Ok(())
}

#[test]
fn a_dry_run_names_each_orphan_and_files_of_others_stay() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    snapshot_with(&milvus, 1)?;
    milvus.backup_ok("verify --read-data")?;
    let orphan = "objects/insert_log/1/2/7/100/1000";
    let foreign = ["objects/insert_log/55/2/7/100/1000", "objects/photo.jpg", "full/notes.txt", "packs/1", "other/a"];
    for name in foreign.into_iter().chain([orphan]) {
        let path = milvus.path("archive").join(name);
        fs::create_dir_all(path.parent().context("its folder")?)?;
        fs::write(&path, name)?;
        fs::File::open(path)?.set_modified(SystemTime::now() - 30 * DAY)?;
    }

    for flags in ["", "-w json"] {
        let plan = milvus.backup_ok(&format!("expire --dry-run {flags}"))?;
        ensure!(plan.contains(orphan) && foreign.iter().all(|name| !plan.contains(name)), "{plan}");
    }
    milvus.backup_ok("expire")?;
    let left = files(&milvus.path("archive"))?;
    ensure!(!left.contains_key(orphan) && foreign.iter().all(|name| left.contains_key(*name)), "{:?}", left.keys());
    Ok(())
}

#[test]
fn no_archive_or_replica_is_founded_over_the_remains_of_one() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush_many(1, 200)?;
    milvus.backup_ok("take")?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;

    for folder in ["full", "tail", "index", "packs", "objects"] {
        let own = milvus.path("archive").join(folder);
        let remains = milvus.path(format!("only-{folder}"));
        for (name, bytes) in files(&own)? {
            let path = remains.join(folder).join(name);
            fs::create_dir_all(path.parent().context("its folder")?)?;
            fs::write(path, bytes)?;
        }
        for command in ["take --archive", "copy --to"] {
            let outcome = milvus.backup(&format!("{command} {}", remains.display()))?;
            ensure!(outcome.code != 0, "{command}, {folder}: {outcome:?}");
            assert_says!(outcome.text, "no_catalog");
            ensure!(!remains.join("catalog").exists());
        }
    }
    Ok(())
}
