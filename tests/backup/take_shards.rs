//! A first backup in shards, with real processes.

use std::fs;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_milvus::{PAUSE, SmallMilvus, Traced, log_name};
use serde_json::{Value, json};

use crate::backup::replicas::{Agent, agent_settings, keygen, restore};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Each has two objects.
const SEGMENTS: RangeInclusive<u64> = 1..=12;

#[test]
fn take_copies_no_object_again_after_parallel_shards() -> Result<()> {
    let milvus = flushed_milvus()?;
    configure(&milvus, 2, &format!("recipients: [{}]", keygen(&milvus)?))?;
    // too large for a pack
    milvus.write_object(&log_name(5, 1000), vec![7; 5 << 20])?;

    let outputs = std::thread::scope(|scope| {
        let milvus = &milvus;
        let shards = [1, 2, 3].map(|at| scope.spawn(move || milvus.backup_ok(&format!("take --shard {at}/3"))));
        shards.map(|shard| shard.join().expect("no panic"))
    });
    for output in outputs {
        let output = output?;
        assert_says!(output, "not_restorable_yet");
        ensure!(output.contains("eyrie backup take"), "{output}");
    }
    let copies = stored_objects(&milvus)?;
    ensure!(!milvus.path("archive/catalog").exists() && copies.iter().any(|name| name.starts_with("packs/")));
    ensure!(files(&milvus.path("archive"))?.values().all(|file| !file.windows(7).any(|part| part == b"rows of")));

    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    configure(&milvus, 2, "")?;
    for line in ["take", "take --shard 1/3"] {
        let refusal = milvus.backup(line)?;
        ensure!(refusal.code == 2, "{}", refusal.text);
        assert_says!(refusal.text, "would_be_in_clear");
    }
    fs::write(milvus.path("eyrie.yaml"), config)?;

    let last = milvus.backup_ok("take")?;
    assert_says!(last, "all_shards_complete", 3, 3);
    ensure!(!last.contains("Warning"), "{last}");
    assert_says!(last, "all_adopted", 0, "0 B", 24);
    ensure!(stored_objects(&milvus)? == copies && receipts(&milvus)?.is_empty());
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--identity key --at latest", &SEGMENTS.collect::<Vec<_>>())?;

    let late = milvus.backup("take --shard 1/3")?;
    ensure!(late.code == 2, "{}", late.text);
    assert_says!(late.text, "only_first_backup");
    Ok(())
}

#[test]
fn the_copy_of_a_shard_is_adopted_after_milvus_has_lost_the_object() -> Result<()> {
    let milvus = flushed_milvus()?;
    configure(&milvus, 2, "")?;
    milvus.backup_ok("take --shard 1/1")?;
    let object = milvus.path("bucket").join(log_name(3, 1000));
    let aside = milvus.path("aside");
    fs::rename(&object, &aside)?;

    assert_eq!(done(&milvus, "take")?["shards"]["objects"], 24);
    fs::rename(&aside, &object)?;
    restore(&milvus, "--at latest", &SEGMENTS.collect::<Vec<_>>())
}

#[test]
fn heavy_a_killed_shard_continues_and_take_does_the_work_of_a_missing_one() -> Result<()> {
    let milvus = flushed_milvus()?;
    configure(&milvus, 2, "")?;
    let killed = paused_at(&milvus, "take --shard 1/1", 3)?;
    ensure!(wait_until(TIMEOUT, || receipts(&milvus).is_ok_and(|names| names.len() >= 2)));
    drop(killed);

    // another number of shards uses the copies, too
    let shards = [done(&milvus, "take --shard 1/2")?, done(&milvus, "take --shard 2/2")?];
    let sum = |field: &str| shards.iter().filter_map(|shard| shard[field].as_u64()).sum::<u64>();
    ensure!(sum("objects") > 0 && sum("copied_before") > 0 && sum("objects") + sum("copied_before") == 24);
    assert_eq!(done(&milvus, "take --shard 1/2")?["objects"], 0);

    (13..=24).try_for_each(|segment| milvus.flush(segment))?;
    let copied = done(&milvus, "take --shard 2/3")?["objects"].as_u64().context("a count")?;
    let last = done(&milvus, "take")?;
    ensure!(copied > 0 && copied < 24, "{copied}");
    assert_eq!(last["shards"]["incomplete"], json!([1, 3]));
    assert_eq!((&last["shards"]["objects"], &last["objects"]), (&json!(24 + copied), &json!(24 - copied)));
    restore(&milvus, "--at latest", &(1..=24).collect::<Vec<_>>())
}

#[test]
fn changed_files_and_objects_are_not_adopted() -> Result<()> {
    let milvus = flushed_milvus()?;
    configure(&milvus, 0, "")?;
    milvus.backup_ok("take --shard 1/1")?;
    let names = stored_objects(&milvus)?;
    let file_of = |segment| {
        let name = names.iter().find(|name| name.contains(&log_name(segment, 1000))).context("a copy")?;
        anyhow::Ok(milvus.path("archive").join(name))
    };
    flip_byte(&file_of(1)?)?;
    fs::remove_file(file_of(2)?)?;
    let shortened = fs::File::options().write(true).open(file_of(3)?)?;
    shortened.set_len(5)?;
    shortened.set_modified(SystemTime::UNIX_EPOCH)?;
    // as after a restore of Milvus
    flip_byte(&milvus.path("bucket").join(log_name(4, 1000)))?;
    for key in ["s/1/2/12", "binlog/1/2/12/100"] {
        milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/datacoord-meta/{key}")])?;
    }

    let last = milvus.backup_ok("take")?;
    assert_says!(last, "files_changed", 3);
    assert_says!(last, "one_more_rejected", 1);
    assert_says!(last, "some_copied", 4);
    assert_says!(last, "some_adopted", 18);
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--at latest", &(1..=11).collect::<Vec<_>>())
}

#[test]
fn damaged_packs_and_receipts_and_other_recipients_are_not_adopted() -> Result<()> {
    let milvus = flushed_milvus()?;
    configure(&milvus, 2, "")?;
    milvus.backup_ok("take --shard 1/4")?;
    configure(&milvus, 2, &format!("recipients: [{}]", keygen(&milvus)?))?;
    assert_says!(milvus.backup_ok("take --shard 2/4")?, "recipients_differ", "1/4");
    for name in stored_objects(&milvus)? {
        flip_byte(&milvus.path("archive").join(name))?;
    }
    milvus.backup_ok("take --shard 3/4")?;
    for name in receipts(&milvus)?.iter().filter(|name| name.starts_with("take-3-")) {
        flip_byte(&milvus.path("archive/shards").join(name))?;
    }
    let intact = done(&milvus, "take --shard 4/4")?["objects"].clone();

    let last = milvus.backup_ok("take")?;
    assert_says!(last, "incomplete_shards", "1/4, 3/4");
    for snapshot in ["for_other_recipients", "with_damage", "changed_file", "without_encryption"] {
        assert_says!(last, snapshot);
    }
    ensure!(intact != 0, "{last}");
    assert_says!(last, "intact_adopted", intact);
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--identity key --at latest", &SEGMENTS.collect::<Vec<_>>())
}

#[test]
fn heavy_shards_continue_an_interrupted_backup_and_an_agent_adopts_what_expire_has_spared() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    configure(&milvus, 2, &format!("{}\nretention: {{ min-age: 1s }}", agent_settings()?.1))?;
    let interrupted = paused_at(&milvus, "take", 1)?;
    let refusal = milvus.backup("take --shard 1/2")?;
    ensure!(refusal.code == 2, "{}", refusal.text);
    assert_says!(refusal.text, "writer_copies_itself");
    drop(interrupted);

    SEGMENTS.skip(1).try_for_each(|segment| milvus.flush(segment))?;
    milvus.backup_ok("take --shard 1/2")?;
    milvus.backup_ok("take --shard 2/2")?;
    let copies = stored_objects(&milvus)?;
    for name in &copies {
        let long_ago = SystemTime::now() - Duration::from_secs(30 * 24 * 3600);
        fs::File::open(milvus.path("archive").join(name))?.set_modified(long_ago)?;
    }
    milvus.backup_ok("expire")?;
    ensure!(stored_objects(&milvus)? == copies);

    let agent = Agent::start(&milvus)?;
    let log = || fs::read_to_string(milvus.path("agent.log")).unwrap_or_default();
    ensure!(wait_until(TIMEOUT, || receipts(&milvus).is_ok_and(|names| names.is_empty())), "{}", log());
    drop(agent);
    milvus.backup_ok("take")?;
    ensure!(stored_objects(&milvus)? == copies, "{}", log());
    restore(&milvus, "--at latest", &SEGMENTS.collect::<Vec<_>>())
}

#[test]
fn shards_refuse_what_they_cannot_do() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    for flags in ["--shard 0/2", "--shard 3/2", "--shard 1/2 --flush", "--shard 1/2 --take-over"] {
        assert_eq!(milvus.backup(&format!("take {flags}"))?.code, 2, "{flags}");
    }
    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    let without_bucket: Vec<&str> = config.lines().filter(|line| !line.starts_with("milvus")).collect();
    fs::write(milvus.path("eyrie.yaml"), without_bucket.join("\n"))?;
    let refusal = milvus.backup("take --shard 1/2")?;
    ensure!(refusal.code == 2, "{}", refusal.text);
    assert_says!(refusal.text, "bucket_not_set");
    ensure!(!milvus.path("archive").exists());
    Ok(())
}

fn flushed_milvus() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    for segment in SEGMENTS {
        milvus.flush(segment)?;
    }
    Ok(milvus)
}

fn configure(milvus: &SmallMilvus, pack_from: u32, settings: &str) -> Result<()> {
    milvus.configure(settings)?;
    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    let config = config.replace("milvus: { ", &format!("milvus: {{ pack-from: {pack_from}, "));
    Ok(fs::write(milvus.path("eyrie.yaml"), config)?)
}

/// Starts a command that hangs while it reads an object of this segment.
fn paused_at(milvus: &SmallMilvus, line: &str, segment: u64) -> Result<Traced> {
    let command = milvus.backup_traced(line, "read,pread64", &format!("bucket/{}", log_name(segment, 1000)), PAUSE)?;
    command.await_call()?;
    Ok(command)
}

/// The result of a command that must succeed.
fn done(milvus: &SmallMilvus, line: &str) -> Result<Value> {
    let outcome = milvus.backup(&format!("{line} -w json"))?;
    ensure!(outcome.code == 0, "{}", outcome.text);
    Ok(serde_json::from_str(outcome.stdout.lines().last().context("a result")?)?)
}

/// The names of the archive's packs and files of objects.
fn stored_objects(milvus: &SmallMilvus) -> Result<Vec<String>> {
    let names = files(&milvus.path("archive"))?.into_keys();
    Ok(names.filter(|name| name.starts_with("objects/") || name.starts_with("packs/")).collect())
}

fn receipts(milvus: &SmallMilvus) -> Result<Vec<String>> {
    if !milvus.path("archive/shards").exists() {
        return Ok(Vec::new());
    }
    Ok(files(&milvus.path("archive/shards"))?.into_keys().filter(|name| name.starts_with("take-")).collect())
}

fn flip_byte(file: &std::path::Path) -> Result<()> {
    // the clock of a file system has steps of some milliseconds
    std::thread::sleep(Duration::from_millis(20));
    let mut bytes = fs::read(file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    Ok(fs::write(file, bytes)?)
}
