//! No command is silent about a catalog that contradicts the pin, and none reads a point that it does not hold.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::files::files;
use eyrie_tests::small_milvus::{PAUSE, SmallMilvus, log_name};
use eyrie_tests::store::bounded;

#[test]
fn every_reader_warns_once_of_a_rolled_back_archive() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let first = roll_back(&milvus)?;

    for line in [&format!("diff --at {first} --to latest"), "heal --dry-run", "show", "ls", "drill", "hold kept"] {
        let outcome = milvus.backup(line)?;
        let warnings =
            outcome.text.lines().filter(|line| line.starts_with("warning:") && line.contains("seen earlier"));
        ensure!(warnings.count() == 1, "`{line}`: {outcome:?}");
    }
    Ok(())
}

#[test]
fn a_drill_of_a_rolled_back_archive_fails_and_leaves_room_for_the_lost_records() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    roll_back(&milvus)?;
    let before = files(&milvus.path("archive/catalog"))?;

    let outcome = milvus.backup("drill")?;
    ensure!(outcome.code == 1, "{outcome:?}");
    ensure!(files(&milvus.path("archive/catalog"))? == before, "{outcome:?}");
    Ok(())
}

#[test]
fn a_drill_fails_if_records_before_the_newest_are_lost() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    take_with(&milvus, 1)?;
    take_with(&milvus, 2)?;
    let records = files(&milvus.path("archive/catalog"))?;
    for name in records.keys().rev().skip(1).take(3) {
        fs::remove_file(milvus.path("archive/catalog").join(name))?;
    }

    let outcome = milvus.backup("drill")?;
    ensure!(outcome.code == 1, "{outcome:?}");
    Ok(())
}

#[test]
fn a_drill_with_an_older_pin_passes_once_a_lost_record_is_accepted() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    take_with(&milvus, 1)?;
    let pin = fs::read_dir(milvus.path("state/eyrie/pins"))?.next().context("there is no pin")??.path();
    let older = fs::read(&pin)?;
    take_with(&milvus, 2)?;
    let lost = files(&milvus.path("archive/catalog"))?.into_keys().next_back().context("there is no record")?;
    take_with(&milvus, 3)?;
    fs::remove_file(milvus.path("archive/catalog").join(lost))?;
    milvus.backup_ok("take --accept-damage")?;

    fs::write(pin, older)?;
    milvus.backup_ok("drill")?;
    Ok(())
}

#[test]
fn readers_leave_no_lease() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let first = take_with(&milvus, 1)?;
    take_with(&milvus, 2)?;

    for line in [&format!("diff --at {first} --to latest"), "history", "show", "ls"] {
        milvus.backup_ok(line)?;
        ensure!(list_leases(&milvus)?.is_empty(), "`{line}`");
    }
    ensure!(milvus.backup("get no-such-object --to saved")?.code == 2 && list_leases(&milvus)?.is_empty());
    Ok(())
}

#[test]
fn history_into_a_closed_pipe_leaves_no_lease() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    take_with(&milvus, 1)?;
    take_with(&milvus, 2)?;

    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let status =
        bounded(milvus.backup_command("history --output json")?.stdout(writer), Duration::from_secs(120))?.status;
    ensure!(status.code() == Some(141) && list_leases(&milvus)?.is_empty(), "{status}");
    Ok(())
}

#[test]
fn heavy_history_holds_everything_before_it_reads() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    take_with(&milvus, 1)?;

    let running = milvus.backup_traced("history", "openat", "archive/full/0001", PAUSE)?;
    running.await_call()?;
    let leases = list_leases(&milvus)?;
    ensure!(leases.len() == 1 && leases[0].starts_with("readers/all-"), "{leases:?}");

    running.resume()?;
    let outcome = running.finish()?;
    ensure!(outcome.code == 0 && list_leases(&milvus)?.is_empty(), "{outcome:?}");
    Ok(())
}

#[test]
fn heavy_get_holds_its_point_while_it_reads() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let revision = take_with(&milvus, 2)?;
    check_hold(&milvus, &format!("get {} --to saved", log_name(2, 1000)), revision)
}

#[test]
fn heavy_heal_holds_its_point_while_it_copies() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    take_with(&milvus, 1)?;
    let revision = take_with(&milvus, 2)?;
    for segment in [1, 2] {
        fs::remove_file(milvus.path("bucket").join(log_name(segment, 1000)))?;
    }

    // the plan reads only the first copy
    check_hold(&milvus, "heal", revision)
}

/// Pauses a command when it opens the log of segment 2 in the archive.
fn check_hold(milvus: &SmallMilvus, line: &str, revision: i64) -> Result<()> {
    let running = milvus.backup_traced(line, "openat", "archive/objects/insert_log/1/2/2/100", PAUSE)?;
    running.await_call()?;
    let leases = list_leases(milvus)?;
    ensure!(leases.len() == 1 && leases[0].starts_with(&format!("readers/1-{revision}-")), "{leases:?}");

    running.resume()?;
    let outcome = running.finish()?;
    ensure!(outcome.code == 0 && list_leases(milvus)?.is_empty(), "{outcome:?}");
    Ok(())
}

/// Takes two backups, and deletes the records of the second. Returns the revision of the first.
fn roll_back(milvus: &SmallMilvus) -> Result<i64> {
    let first = take_with(milvus, 1)?;
    let earlier = files(&milvus.path("archive/catalog"))?;
    take_with(milvus, 2)?;
    for name in files(&milvus.path("archive/catalog"))?.into_keys().filter(|name| !earlier.contains_key(name)) {
        fs::remove_file(milvus.path("archive/catalog").join(name))?;
    }
    Ok(first)
}

/// Takes a backup with a new segment, and returns its revision.
fn take_with(milvus: &SmallMilvus, segment: u64) -> Result<i64> {
    milvus.flush(segment)?;
    milvus.backup_ok("take")?;
    milvus.store.revision()
}

fn list_leases(milvus: &SmallMilvus) -> Result<Vec<String>> {
    Ok(files(&milvus.path("archive"))?.into_keys().filter(|name| name.starts_with("readers/")).collect())
}
