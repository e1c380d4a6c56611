//! The backup continues when its source changes, and reports what it archived.

mod gaps;
mod other_history;
mod queue_window;
mod replaced_segments;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::{Tail, run_concurrently};
use eyrie_tests::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_milvus::{DROPPED, FLUSHED, GROWING, Message, SmallMilvus, collection, log_name};
use rustix::process::Signal;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The merged statistics of segment 2: every flush writes this name.
const STATISTICS: &str = "stats_log/1/2/2/100/1";

#[test]
fn take_fails_while_an_object_is_missing_and_copies_it_when_it_is_back() -> Result<()> {
    let milvus = backed_up()?;
    milvus.put_segment(2, FLUSHED)?;
    milvus.write_object(&log_name(2, 1001), "rows")?;
    let first_lacking = milvus.store.revision()?;

    for _ in 0..2 {
        let take = milvus.backup("take")?;
        ensure!(take.code == 1 && !says!(take.text, "is_complete"), "{take:?}");
        assert_says!(take.text, "collection_is_named", "birds");
        ensure!(take.text.contains(&log_name(2, 1000)), "{take:?}");
        let check = milvus.backup("check")?;
        ensure!(check.code == 1 && check.text.contains(&log_name(2, 1000)), "{check:?}");
        milvus.compact()?;
    }

    milvus.write_object(&log_name(2, 1000), "rows")?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("check")?;
    assert_restores_bucket(&milvus, &format!("--at {first_lacking}"))?;
    assert_restores_bucket(&milvus, "")
}

#[test]
fn an_object_that_only_past_revisions_need_is_tried_again() -> Result<()> {
    let milvus = backed_up()?;
    milvus.put_segment(2, FLUSHED)?;
    let lacking = milvus.store.revision()?;
    ensure!(milvus.backup("take")?.code == 1);

    milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/datacoord-meta/binlog/1/2/2/"])?;
    milvus.backup_ok("take")?;
    ensure!(
        milvus.backup(&format!("restore --at {lacking} --data-dir new --to-bucket new-bucket --dry-run"))?.code != 0
    );

    milvus.write_object(&log_name(2, 1000), "late")?;
    milvus.write_object(&log_name(2, 1001), "later")?;
    milvus.backup_ok("take")?;
    assert_restores_bucket(&milvus, &format!("--at {lacking}"))
}

#[test]
fn revisions_after_the_drop_of_a_segment_do_not_lack_its_objects() -> Result<()> {
    let milvus = backed_up()?;
    milvus.put_segment(2, FLUSHED)?;
    let lacking = milvus.store.revision()?;
    milvus.put_segment(2, DROPPED)?;
    milvus.flush(3)?;
    milvus.flush(4)?;
    milvus.backup_ok("take")?;

    let list: Value = serde_json::from_str(&milvus.backup("list -w json")?.stdout)?;
    let spans = list["timelines"][0]["stretches"].as_array().context("ranges")?.iter().map(|range| &range["span"]);
    let incomplete: Vec<&Value> = spans.filter(|span| !span["lacks"].is_null()).collect();
    ensure!(incomplete.len() == 1 && incomplete[0]["to"]["revision"] == lacking, "{list}");
    Ok(())
}

#[test]
fn a_rebuilt_index_keeps_an_object_whose_name_milvus_has_written_again() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", make_key(&milvus, "key")?))?;
    milvus.flush(2)?;
    milvus.write_object(STATISTICS, "first flush")?;
    put_statistics(&milvus, None)?;
    milvus.backup_ok("take")?;

    milvus.write_object(STATISTICS, "other flush")?;
    for file in fs::read_dir(milvus.path("archive/index"))? {
        fs::write(file?.path(), "damaged")?;
    }
    milvus.backup_ok("verify --repair --identity key")?;
    ensure!(fs::read_to_string(restore(&milvus, "--identity key")?.join(STATISTICS))? == "first flush");

    put_statistics(&milvus, None)?;
    milvus.backup_ok("take")?;
    assert_restores_bucket(&milvus, "--identity key")
}

#[test]
fn a_file_whose_hash_was_lost_is_compared_with_the_source_before_it_counts() -> Result<()> {
    let milvus = backed_up()?;
    let file = milvus.path("archive/objects").join(log_name(1, 1000));
    fs::write(&file, fs::read_to_string(&file)?.replace("rows", "XXXX"))?;
    fs::remove_dir_all(milvus.path("archive/index"))?;
    milvus.eyrie.output(&["verify", "--repair", "--archive", &milvus.path("archive").display().to_string()])?;

    milvus.backup_ok("take")?;
    assert_restores_bucket(&milvus, "")
}

#[test]
fn a_missing_object_is_not_filled_with_the_content_of_an_earlier_timeline() -> Result<()> {
    let mut milvus = backed_up()?;
    let first_index = files::files(&milvus.path("archive/index"))?;
    milvus.start_store_on("empty")?;
    milvus.flush(2)?;
    milvus.flush(1)?;
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1000)))?;
    ensure!(milvus.backup("take")?.code == 1);

    for name in files::files(&milvus.path("archive/index"))?.keys().filter(|name| !first_index.contains_key(*name)) {
        fs::remove_file(milvus.path("archive/index").join(name))?;
    }
    let take = milvus.backup("take")?;
    ensure!(take.code == 1 && take.text.contains(&log_name(1, 1000)), "{take:?}");
    Ok(())
}

#[test]
fn the_point_before_an_emptied_source_is_the_end_of_its_timeline() -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.put(&[collection(2, "fish")])?;
    milvus.backup_ok("take")?;
    milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/{}", collection(2, "").0)])?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    let end = milvus.store.revision()?;

    milvus.start_store_on("empty")?;
    let take = milvus.backup_ok("take")?;
    assert_says!(take, "end_of_timeline", end, 1);
    ensure!(take.contains("`eyrie recover --config eyrie.yaml`"), "{take}");
    Ok(())
}

#[test]
fn more_missing_objects_than_one_record_names_all_come_back() -> Result<()> {
    let milvus = backed_up()?;
    (2..80).try_for_each(|segment| milvus.put_segment(segment, FLUSHED))?;
    milvus.compact()?;
    let take = milvus.backup("take")?;
    ensure!(take.code == 1, "{take:?}");
    assert_says!(take.text, "objects_are_missing", 156, "birds");

    (2..80).try_for_each(|segment| milvus.flush(segment))?;
    milvus.backup_ok("take")?;
    assert_restores_bucket(&milvus, "")
}

#[test]
fn a_running_backup_copies_a_missing_object_when_it_arrives() -> Result<()> {
    let milvus = backed_up()?;
    let tail = start_tail(&milvus)?;
    milvus.put_segment(2, FLUSHED)?;
    await_state(&milvus, "objects_missing")?;

    milvus.write_object(&log_name(2, 1000), "late")?;
    milvus.write_object(&log_name(2, 1001), "later")?;
    await_state(&milvus, "complete")?;
    tail.stop()?;
    assert_restores_bucket(&milvus, "")
}

#[test]
fn an_object_that_is_cut_off_counts_as_missing_until_it_has_its_end() -> Result<()> {
    const CONTENT: &str = r#"[{"a":10}]"#;
    run_concurrently([Some(10), Some(4000), None], |stated_size| {
        let milvus = backed_up()?;
        milvus.flush(2)?;
        put_statistics(&milvus, stated_size)?;
        milvus.write_object(STATISTICS, &CONTENT[..5])?;

        let take = milvus.backup("take")?;
        ensure!(take.code == 1, "{take:?}");
        assert_says!(take.text, "object_is_short", 5);
        ensure!(milvus.backup("take")?.code == 1, "the second run accepts the short object");
        ensure!(milvus.backup("heal --dry-run")?.code == 1, "heal accepts the short object");

        milvus.write_object(STATISTICS, CONTENT)?;
        milvus.backup_ok("take")?;
        assert_restores_bucket(&milvus, "")
    })
}

#[test]
fn names_that_are_written_again_after_each_restore_are_archived_again() -> Result<()> {
    let mut milvus = backed_up()?;
    milvus.flush(2)?;
    milvus.put_segment(2, GROWING)?;
    milvus.backup_ok("take")?;
    let growing = milvus.store.revision()?;

    let mut flushes = Vec::new();
    for round in 1..=3 {
        milvus.flush(2)?;
        milvus.write_object(STATISTICS, format!("keys of round {round}"))?;
        milvus.write_object(&log_name(2, 1001), format!("rows of round {round}"))?;
        if round == 1 {
            milvus.compact()?;
        }
        put_statistics(&milvus, None)?;
        milvus.backup_ok("take")?;
        assert_restores_bucket(&milvus, "")?;
        flushes.push((round, milvus.store.revision()?));

        milvus
            .backup_ok(&format!("restore --timeline 1 --at {growing} --into-existing --data-dir restored-{round}"))?;
        milvus.start_store_on(&format!("restored-{round}"))?;
    }

    for (round, revision) in flushes {
        let bucket = restore(&milvus, &format!("--timeline {round} --at {revision}"))?;
        ensure!(fs::read_to_string(bucket.join(STATISTICS))? == format!("keys of round {round}"));
    }
    Ok(())
}

#[test]
fn an_absent_object_is_taken_from_an_earlier_timeline_only_if_the_restore_brought_its_key() -> Result<()> {
    let mut milvus = backed_up()?;
    let restored = milvus.store.revision()?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok(&format!("restore --at {restored} --metadata-only --data-dir restored"))?;
    milvus.start_store_on("restored")?;

    milvus.flush(2)?;
    for segment in [1, 2] {
        fs::remove_file(milvus.path("bucket").join(log_name(segment, 1000)))?;
    }
    let take = milvus.backup("take")?;
    ensure!(take.code == 1, "{take:?}");
    assert_says!(take.text, "object_is_missing", 1, "birds", log_name(2, 1000));
    Ok(())
}

#[test]
fn a_source_that_went_back_begins_a_timeline_even_with_nothing_to_copy() -> Result<()> {
    let mut milvus = backed_up()?;
    milvus.put_segment(2, DROPPED)?;
    let snapshot = milvus.path("night.db").display().to_string();
    milvus.store.etcdctl_ok(&["snapshot", "save", &snapshot])?;
    (0..5).try_for_each(|_| milvus.flush(1))?;
    milvus.backup_ok("take")?;

    let data_dir = milvus.path("back").display().to_string();
    let restored =
        milvus.eyrie.program("utl", &["snapshot", "restore", &snapshot, "--data-dir", &data_dir])?.output()?;
    ensure!(restored.status.success(), "{restored:?}");
    milvus.start_store_on("back")?;

    milvus.backup_ok("take")?;
    assert_says!(milvus.backup_ok("list")?, "timeline_heading", 2);
    assert_restores_bucket(&milvus, "")
}

#[test]
fn a_milvus_that_appears_under_another_root_is_archived_at_once() -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    milvus.store.etcdctl_ok(&["put", "first", "1"])?;
    let mut tail = start_tail(&milvus)?;
    tail.wait("recoverable", |event| event["revision"].is_i64())?;

    milvus.root = "late".into();
    milvus.flush(1)?;
    let object = milvus.path("archive/objects").join(log_name(1, 1001));
    ensure!(wait_until(TIMEOUT, || object.exists()), "its objects are not archived");
    await_state(&milvus, "complete")?;
    tail.stop()?;
    assert_restores_bucket(&milvus, "")
}

#[test]
fn a_repair_accepts_only_the_recorded_content() -> Result<()> {
    for is_encrypted in [false, true] {
        let milvus = SmallMilvus::start()?;
        let mut identity = "";
        if is_encrypted {
            milvus.configure(&format!("recipients: [{}]", make_key(&milvus, "key")?))?;
            identity = "--identity key";
        }
        milvus.flush(1)?;
        milvus.backup_ok("take")?;

        let name = log_name(1, 1000);
        let original = fs::read(milvus.path("bucket").join(&name))?;
        let stored =
            fs::read_dir(milvus.path("archive/objects/insert_log/1/2/1/100"))?.flatten().map(|entry| entry.path());
        let stored = stored.min().context("an archived object")?;
        fs::write(&stored, "damaged")?;
        milvus.write_object(&name, vec![b'x'; original.len()])?;
        ensure!(milvus.backup("verify --read-data --repair")?.code == 1);
        ensure!(fs::read(&stored)? == b"damaged", "the archive's file was replaced by another content");

        milvus.write_object(&name, &original)?;
        milvus.backup_ok("verify --read-data --repair")?;
        assert_restores_bucket(&milvus, identity)?;
    }
    Ok(())
}

#[test]
fn a_replaced_writer_changes_no_recorded_file() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", make_key(&milvus, "key")?))?;
    milvus.flush(1)?;
    let mut replaced = start_tail(&milvus)?;
    replaced.wait("recoverable", |event| event["revision"].is_i64())?;
    replaced.signal(Signal::STOP)?;

    (2..6).try_for_each(|segment| milvus.flush(segment))?;
    milvus.backup_ok("take --take-over")?;
    let recorded = files::files(&milvus.path("archive/objects"))?;
    replaced.signal(Signal::CONT)?;
    // it copies what it has missed, and ends when it tries to record that
    let ended = replaced.wait("done", |_| true);
    ensure!(ended.is_err_and(|error| error.to_string().contains("the tail ended")), "the replaced writer goes on");

    let afterwards = files::files(&milvus.path("archive/objects"))?;
    ensure!(recorded.iter().all(|(name, bytes)| afterwards.get(name) == Some(bytes)), "a recorded file has changed");
    assert_restores_bucket(&milvus, "--identity key")
}

#[test]
fn outputs_name_every_needed_key_and_what_is_in_clear() -> Result<()> {
    let milvus = backed_up()?;
    let old = make_key(&milvus, "old")?;
    let new = make_key(&milvus, "new")?;
    milvus.flush(2)?;
    let take = milvus.backup_ok(&format!("take --recipient {old}"))?;
    assert_says!(take, "unencrypted_objects", 2);

    milvus.flush(3)?;
    for text in [milvus.backup_ok(&format!("take --recipient {new}"))?, milvus.backup_ok("list")?] {
        assert_says!(text, "needs_both_keys", new, old);
    }
    assert_restores_bucket(&milvus, "--identity old --identity new")?;

    // without the earlier objects, the earlier key is not needed
    for segment in [1, 2] {
        milvus.store.etcdctl_ok(&["del", "--prefix", &format!("by-dev/meta/datacoord-meta/binlog/1/2/{segment}/")])?;
    }
    let take = milvus.backup_ok(&format!("take --recipient {new}"))?;
    ensure!(take.contains(&new) && !take.contains(&old) && !says!(take, "not_encrypted"), "{take}");
    restore(&milvus, "--identity new").map(drop)
}

#[test]
fn an_encrypted_archive_has_no_names_and_takes_clear_data_only_on_request() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let key = make_key(&milvus, "key")?;
    milvus.flush(1)?;
    milvus.put_segment(2, FLUSHED)?;
    let take = milvus.backup(&format!("take --recipient {key}"))?;
    ensure!(take.code == 1, "{take:?}");
    assert_says!(take.text, "collection_is_named", "birds");
    let before = files::files(&milvus.path("archive"))?;
    ensure!(!before.values().any(|bytes| bytes.windows(5).any(|part| part == b"birds")), "a name is in clear");

    milvus.flush(2)?;
    let refused = milvus.backup("take")?;
    ensure!(refused.code == 2 && refused.text.contains("--allow-unencrypted") && refused.text.contains(&key));
    ensure!(files::files(&milvus.path("archive"))? == before, "the refused run has written something");
    milvus.backup_ok("take --allow-unencrypted").map(drop)
}

#[test]
fn a_change_of_users_reaches_the_archive_while_the_backup_runs() -> Result<()> {
    let mut milvus = backed_up()?;
    let mut tail = start_tail(&milvus)?;
    milvus.store.etcdctl_ok(&["user", "add", "ada:secret"])?;
    let snapshots = milvus.path("archive/full/0001");
    ensure!(wait_until(TIMEOUT, || fs::read_dir(&snapshots).is_ok_and(|all| all.count() > 1)), "no new snapshot");
    tail.wait("full_taken", |_| true)?;
    tail.stop()?;

    milvus.backup_ok("restore --metadata-only --data-dir restored")?;
    milvus.start_store_on("restored")?;
    ensure!(milvus.store.etcdctl_ok(&["user", "list"])?.contains("ada"));
    Ok(())
}

#[test]
fn check_fails_on_an_old_point_a_large_loss_and_an_unreadable_archive() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    ensure!(milvus.backup("check")?.code == 2);
    milvus.flush(1)?;
    milvus.put(&[collection(2, "fish"), collection(3, "bees")])?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("check")?;
    let is_too_old = || milvus.backup("check --max-age 1s").is_ok_and(|check| check.code == 1);
    ensure!(wait_until(TIMEOUT, is_too_old));

    milvus.store.etcdctl_ok(&["put", "other", "1"])?;
    let before_loss = milvus.store.revision()?;
    for id in [3, 2] {
        milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/{}", collection(id, "").0)])?;
    }
    milvus.backup_ok("take")?;
    let check = milvus.backup("check")?;
    ensure!(
        check.code == 1
            && check.text.contains(&format!("recover --timeline 1 --at {before_loss} --config eyrie.yaml`")),
        "{check:?}"
    );

    milvus.configure("retention: { keep-before-loss: false }")?;
    milvus.backup_ok("check").map(drop)
}

#[test]
fn the_rpo_of_rows_names_the_collection_with_an_old_checkpoint() -> Result<()> {
    let milvus = backed_up()?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    let checkpoint_ms = u64::try_from(now.as_millis())? - 570_000;
    let channel = "by-dev-rootcoord-dml_0_1v0";
    let position = Message::default().bytes(1, channel).number(4, checkpoint_ms << 18);
    milvus.put(&[(format!("datacoord-meta/channel-cp/{channel}"), position.0)])?;
    milvus.put_keys(&[("by-dev/kv/gid/timestamp".into(), u64::try_from(now.as_nanos())?.to_be_bytes().into())])?;
    milvus.backup_ok("take")?;

    let text = milvus.backup_ok("check")?;
    assert_says!(text, "age_of_checkpoint", "birds", 10);
    ensure!(text.find("rows:") < text.find("metadata:"), "{text}");
    let check: Value = serde_json::from_str(&milvus.backup("check -w json")?.stdout)?;
    ensure!(check["rows_rpo_ms"].as_u64() >= Some(560_000), "{check}");
    ensure!(milvus.backup("check --max-row-age 5m")?.code == 1);
    Ok(())
}

/// A Milvus with one segment, which is archived.
fn backed_up() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    Ok(milvus)
}

fn start_tail(milvus: &SmallMilvus) -> Result<Tail> {
    milvus.eyrie.tail(&["tail", "--config", &milvus.path("eyrie.yaml").display().to_string()])
}

/// Waits until the archive has the store's newest revision with this verdict.
fn await_state(milvus: &SmallMilvus, state: &str) -> Result<()> {
    let revision = milvus.store.revision()?;
    let has_state = || {
        let check = milvus.backup("check -w json").ok().and_then(|check| serde_json::from_str(&check.stdout).ok());
        check.is_some_and(|check: Value| check["newest"]["revision"] == revision && check["newest"]["state"] == state)
    };
    ensure!(wait_until(TIMEOUT, has_state), "revision {revision} is not {state}:\n{}", milvus.backup("list")?.text);
    Ok(())
}

/// Lets segment 2 reference its merged statistics.
fn put_statistics(milvus: &SmallMilvus, size: Option<u64>) -> Result<()> {
    let log = size.map_or_else(Message::default, |size| Message::default().number(5, size)).number(6, 1);
    milvus.put(&[("datacoord-meta/statslog/1/2/2/100".into(), Message::default().number(1, 100).bytes(2, log.0).0)])
}

/// Creates a private key in a file, and returns the public one.
fn make_key(milvus: &SmallMilvus, file: &str) -> Result<String> {
    let stdout = milvus.eyrie.run(&["keygen", &milvus.path(file).display().to_string()])?;
    Ok(stdout.lines().next().context("a public key")?.to_owned())
}

/// Restores with these flags, and returns the new bucket.
fn restore(milvus: &SmallMilvus, flags: &str) -> Result<PathBuf> {
    let target = tempfile::tempdir_in(milvus.path(""))?.keep();
    milvus.backup_ok(&format!("restore {flags} --data-dir {0}/data --to-bucket {0}/bucket", target.display()))?;
    Ok(target.join("bucket"))
}

fn assert_restores_bucket(milvus: &SmallMilvus, flags: &str) -> Result<()> {
    let restored = files::files(&restore(milvus, flags)?)?;
    let original = files::files(&milvus.path("bucket"))?;
    ensure!(restored == original, "restored: {:?}\noriginal: {:?}", restored.keys(), original.keys());
    Ok(())
}
