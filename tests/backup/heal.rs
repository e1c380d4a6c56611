//! Milvus's bucket: `doctor` checks it, `backup heal` repairs it, and `backup usage` says what fills it.

mod agent;
mod real_milvus;

use std::os::unix::fs::{MetadataExt, chown};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::moto::Moto;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{DROPPED, Message, Outcome, PAUSE, SmallMilvus, log_name};
use serde_json::Value;

/// The merged statistics of segment 3.
const MERGED: &str = "stats_log/1/2/3/100/1";

#[test]
fn missing_and_short_files_are_named_and_come_back_from_an_encrypted_archive() -> Result<()> {
    let milvus = birds()?;
    let key = milvus.eyrie.run(&["keygen", &milvus.path("key").display().to_string()])?;
    milvus.configure(&format!("recipients: [{}]", key.lines().next().context("the public key")?))?;
    milvus.backup_ok("take")?;
    assert_says!(expect_exit(&doctor(&milvus, "--config eyrie.yaml")?, None)?, "bucket_is_complete", 4);

    let missing = log_name(3, 1000);
    let short = log_name(3, 1001);
    let contents = [remove(&milvus, &missing)?, remove(&milvus, &short)?];
    milvus.write_object(&short, &contents[1][..10])?;
    assert_says!(
        expect_exit(&doctor(&milvus, "--config eyrie.yaml")?, Some(2))?,
        "archive_has_the_files",
        "default.birds",
        2,
        3
    );
    let alone = format!("--endpoints {} --bucket bucket", milvus.store.endpoint());
    assert_says!(expect_exit(&doctor(&milvus, &alone)?, Some(2))?, "file_is_missing", 1, 3);

    ensure!(milvus.backup("heal")?.code == 2, "no private key was given");
    assert_says!(
        expect_exit(&milvus.backup("heal --identity key --collection bird")?, Some(2))?,
        "unknown_collection",
        "bird"
    );
    assert_says!(expect_exit(&milvus.backup("heal --identity key --give-up-segment 3")?, Some(2))?, "can_be_healed");
    assert_says!(expect_exit(&milvus.backup("heal --identity key --dry-run")?, Some(0))?, "copy_is_planned", 2);
    ensure!(!milvus.path("bucket").join(&missing).exists());

    let report = last_json(&milvus.backup("heal --identity key --collection birds -w json")?)?;
    ensure!(report["healed"] == true && report["files_copied"] == 2, "{report}");
    ensure!([remove(&milvus, &missing)?, remove(&milvus, &short)?] == contents);
    Ok(())
}

#[test]
fn other_content_is_found_by_reading_and_a_damaged_copy_is_never_written() -> Result<()> {
    let milvus = archived_birds()?;
    let content = remove(&milvus, &log_name(3, 1000))?;
    milvus.write_object(&log_name(3, 1000), content.to_ascii_uppercase())?;
    assert_says!(expect_exit(&milvus.backup("heal")?, Some(0))?, "nothing_to_heal");
    assert_says!(expect_exit(&milvus.backup("heal --read-data")?, Some(0))?, "overwrites_damage", 1);
    ensure!(remove(&milvus, &log_name(3, 1000))? == content);
    let kept = eyrie_tests::files::files(&milvus.path("bucket/eyrie-replaced"))?;
    ensure!(kept.into_values().eq([content.to_ascii_uppercase()]));

    // only the first copy is read for the plan, so this damage shows while it is copied
    remove(&milvus, &log_name(4, 1001))?;
    let copy = archived_file(&milvus, &log_name(4, 1001))?;
    std::fs::write(&copy, vec![b'x'; usize::try_from(std::fs::metadata(&copy)?.len())?])?;
    let outcome = milvus.backup("heal")?;
    assert_says!(expect_exit(&outcome, Some(1))?, "copy_is_damaged");
    assert_says!(expect_exit(&outcome, Some(1))?, "archive_lacks_it");
    ensure!(
        milvus.path("bucket").join(log_name(3, 1000)).exists()
            && !milvus.path("bucket").join(log_name(4, 1001)).exists()
    );
    assert_says!(expect_exit(&milvus.backup("heal --give-up-segment 4")?, Some(0))?, "healed");
    Ok(())
}

#[test]
fn a_file_that_was_archived_short_or_empty_is_not_taken_for_the_right_one() -> Result<()> {
    let milvus = birds()?;
    let short = log_name(3, 1000);
    let empty = log_name(4, 1001);
    let content = remove(&milvus, &short)?;
    milvus.write_object(&short, &content[..1])?;
    milvus.write_object(&empty, "")?;
    let text = expect_exit(&milvus.backup("take")?, Some(1))?;
    ensure!(text.contains(&empty), "{text}");
    let text = expect_exit(&milvus.backup("heal")?, Some(1))?;
    ensure!(text.contains(&empty), "{text}");
    remove(&milvus, &empty)?;
    assert_says!(expect_exit(&milvus.backup("heal")?, Some(1))?, "no_copy");
    assert_says!(expect_exit(&milvus.backup("heal --give-up-segment 4")?, Some(0))?, "healed");

    milvus.write_object(&short, &content)?;
    assert_says!(expect_exit(&milvus.backup("heal --read-data")?, Some(1))?, "versions_conflict");
    ensure!(remove(&milvus, &short)? == content);
    Ok(())
}

#[test]
fn a_name_that_was_written_twice_gets_the_content_that_the_live_keys_mean() -> Result<()> {
    let mut milvus = birds()?;
    write_merged(&milvus, "first", 2001)?;
    milvus.backup_ok("take")?;
    let snapshot = milvus.path("first.db");
    milvus.store.etcdctl_ok(&["snapshot", "save", &snapshot.display().to_string()])?;
    write_merged(&milvus, "other", 2002)?;
    milvus.backup_ok("take")?;

    remove(&milvus, MERGED)?;
    milvus.backup_ok("heal")?;
    ensure!(remove(&milvus, MERGED)? == b"other");

    write_merged(&milvus, "third", 2003)?;
    remove(&milvus, MERGED)?;
    assert_says!(expect_exit(&milvus.backup("heal")?, Some(1))?, "content_is_unproven");

    milvus.store.kill9()?;
    milvus.store.setup.data = milvus.path("set-back");
    milvus.store.setup.restore(&snapshot)?;
    milvus.store.restart()?;
    milvus.backup_ok("heal")?;
    ensure!(remove(&milvus, MERGED)? == b"first");
    Ok(())
}

#[test]
fn heavy_a_segment_is_given_up_only_while_milvus_is_stopped_and_that_can_be_undone() -> Result<()> {
    let milvus = birds()?;
    let content = remove(&milvus, &log_name(3, 1000))?;
    ensure!(milvus.backup("take")?.code != 0, "the archive lacks a file");
    let keys = || milvus.store.etcdctl_ok(&["get", "--prefix", "by-dev/meta/datacoord-meta/", "--hex"]);
    let session =
        |verb: &[&str]| milvus.store.etcdctl_ok(&[&verb[..1], &["by-dev/meta/session/datacoord"], &verb[1..]].concat());
    let before = keys()?;

    assert_says!(expect_exit(&milvus.backup("heal")?, Some(1))?, "give_up_is_offered", "--give-up-segment 3", 3, 20);
    assert_says!(expect_exit(&milvus.backup("heal --give-up-segment 4")?, Some(2))?, "segment_is_intact");
    assert_says!(expect_exit(&milvus.backup("heal --give-up-segment 3 --dry-run")?, Some(0))?, "change_is_planned", 1);
    session(&["put", "{}"])?;
    assert_says!(expect_exit(&milvus.backup("heal --give-up-segment 3")?, Some(2))?, "milvus_is_running");
    session(&["del"])?;

    // Milvus starts between the plan and the change
    let healing = milvus.backup_traced("heal --give-up-segment 3 --undo-file late", "fsync", "late", PAUSE)?;
    healing.await_call()?;
    session(&["put", "{}"])?;
    healing.resume()?;
    assert_says!(expect_exit(&healing.finish()?, Some(1))?, "milvus_was_started");
    session(&["del"])?;
    ensure!(keys()? == before);

    let text = expect_exit(&milvus.backup("heal --give-up-segment 3 --undo-file saved")?, Some(0))?;
    ensure!(text.contains("--undo saved"), "{text}");
    milvus.backup_ok("take")?;
    milvus.backup_ok("check")?;

    session(&["put", "{}"])?;
    assert_says!(expect_exit(&milvus.backup("heal --undo saved")?, Some(2))?, "milvus_is_running");
    session(&["del"])?;
    milvus.backup_ok("heal --undo saved --dry-run")?;
    ensure!(keys()? != before);
    milvus.backup_ok("heal --undo saved")?;
    ensure!(keys()? == before);
    ensure!(milvus.backup("take")?.code != 0, "the file is needed again");
    milvus.write_object(&log_name(3, 1000), content)?;
    milvus.backup_ok("take")?;

    milvus.put_segment(3, DROPPED)?;
    assert_says!(expect_exit(&milvus.backup("heal --undo saved")?, Some(1))?, "cannot_be_undone");
    Ok(())
}

#[test]
fn heavy_a_compaction_and_its_garbage_collection_during_the_listing_are_no_damage() -> Result<()> {
    let milvus = birds()?;
    let checking = milvus.backup_traced("heal --dry-run", "getdents64", "bucket/insert_log/1/2/3", PAUSE)?;
    checking.await_call()?;

    milvus.flush(5)?;
    milvus.put_segment(4, DROPPED)?;
    std::fs::remove_dir_all(milvus.path("bucket/insert_log/1/2/4"))?;
    checking.resume()?;
    assert_says!(expect_exit(&checking.finish()?, Some(0))?, "nothing_to_heal");
    Ok(())
}

#[test]
fn a_snapshot_is_checked_without_a_store() -> Result<()> {
    let mut milvus = birds()?;
    milvus.store.etcdctl_ok(&["snapshot", "save", &milvus.path("etcd.db").display().to_string()])?;
    milvus.store.kill9()?;
    assert_says!(expect_exit(&doctor(&milvus, "--snapshot etcd.db --bucket bucket")?, Some(0))?, "no_problems");

    remove(&milvus, &log_name(4, 1000))?;
    assert_says!(
        expect_exit(&doctor(&milvus, "--snapshot etcd.db --bucket bucket")?, Some(2))?,
        "cannot_load",
        "birds",
        1,
        4
    );
    let text = expect_exit(&doctor(&milvus, "--snapshot etcd.db")?, Some(64))?;
    ensure!(text.contains("--bucket"), "{text}");
    assert_says!(
        expect_exit(&doctor(&milvus, "--snapshot eyrie.yaml --bucket bucket")?, Some(64))?,
        "unreadable_snapshot",
        "eyrie.yaml"
    );
    Ok(())
}

#[test]
fn a_check_that_was_not_possible_is_never_fine() -> Result<()> {
    let milvus = archived_birds()?;
    let expect_finding = |flags: &str, kind: &str| {
        let outcome = doctor(&milvus, &format!("--config eyrie.yaml -w json {flags}"))?;
        let report = last_json(&outcome)?;
        let has_kind = report["findings"].as_array().into_iter().flatten().any(|finding| finding["kind"] == kind);
        ensure!(outcome.code > 0 && has_kind && report["bucket"]["verdict"] != "intact", "{flags}: {report:#}");
        Ok(())
    };
    expect_finding("--bucket unmounted", "bucket-unchecked")?;
    expect_finding("--root-path other", "bucket-unchecked")?;
    std::fs::create_dir(milvus.path("empty"))?;
    expect_finding("--bucket empty", "bucket-empty")?;

    std::fs::rename(milvus.path("archive"), milvus.path("moved"))?;
    expect_finding("", "bucket-unchecked")?;
    ensure!(milvus.backup("heal --dry-run")?.code != 0, "the archive has vanished");
    std::fs::rename(milvus.path("moved"), milvus.path("archive"))?;
    assert_says!(
        expect_exit(&milvus.backup("heal --bucket empty --archive none --give-up-segment 3")?, Some(2))?,
        "wrong_bucket"
    );

    milvus.put(&[("datacoord-meta/binlog/1/2/4/101".into(), b"\xff\xff".to_vec())])?;
    expect_finding("", "bucket-unchecked")?;
    assert_says!(expect_exit(&milvus.backup("heal")?, Some(1))?, "check_is_incomplete");
    Ok(())
}

#[test]
fn heavy_a_healed_file_belongs_to_the_owner_of_milvus_s_folder() -> Result<()> {
    let milvus = archived_birds()?;
    std::fs::remove_dir_all(milvus.path("bucket/insert_log/1/2/3"))?;
    chown(milvus.path("bucket"), Some(4711), None).context("this test needs root, to give a folder to another user")?;
    let readable_by_all = std::fs::metadata(milvus.path("bucket/insert_log/1/2"))?.mode() & 0o004;
    milvus.backup_ok("heal")?;
    for path in [log_name(3, 1000), "insert_log/1/2/3".into()] {
        ensure!(std::fs::metadata(milvus.path("bucket").join(&path))?.uid() == 4711, "{path}");
        ensure!(std::fs::metadata(milvus.path("bucket").join(&path))?.mode() & 0o004 == readable_by_all, "{path}");
    }
    Ok(())
}

#[test]
fn usage_separates_live_dropped_and_unreferenced_data_and_counts_unfinished_uploads() -> Result<()> {
    let mut milvus = birds()?;
    milvus.put_segment(4, DROPPED)?;
    milvus.write_object("insert_log/9/9/9/100/9", [0; 7000])?;
    let long_ago = std::time::SystemTime::UNIX_EPOCH;
    std::fs::File::open(milvus.path("bucket/insert_log/9/9/9/100/9"))?.set_modified(long_ago)?;
    milvus.write_object("insert_log/1/2/8/100/8", [0; 60])?;
    milvus.write_object("backup/first/meta.json", [0; 5])?;

    let usage = last_json(&milvus.backup("usage -w json")?)?;
    let bytes = ["in_use", "dropped", "unreferenced", "recent", "total"].map(|part| usage[part]["bytes"].as_u64());
    ensure!(bytes == [800, 800, 7000, 60, 8665].map(Some) && usage["other"]["backup/"]["bytes"] == 5, "{usage:#}");
    assert_says!(
        expect_exit(&milvus.backup("usage")?, Some(0))?,
        "usage_of_collection",
        "default.birds",
        "800 B",
        "800 B"
    );

    let s3 = Moto::start(&milvus.path(""), &Place::Host, ports::free()?)?;
    s3.bucket("milvus")?;
    let send = |method: &str, path: &str, body: &str| {
        let url = format!("{}/milvus/{path}", s3.endpoint());
        let arguments =
            ["-sf", "-H", "Content-Type: application/octet-stream", "-X", method, "--data-binary", body, &url];
        anyhow::Ok(String::from_utf8(Place::Host.command("curl").args(arguments).output()?.stdout)?)
    };
    send("PUT", &format!("files/{}", log_name(3, 1000)), "rows")?;
    let begun = send("POST", "files/insert_log/large?uploads", "")?;
    let id = begun.split("UploadId>").nth(1).context("an upload")?.trim_end_matches("</");
    for part in 1..=2 {
        send("PUT", &format!("files/insert_log/large?partNumber={part}&uploadId={id}"), "123")?;
    }
    milvus.eyrie.environment(s3.environment());
    let usage = milvus.eyrie.run(&["usage", "--etcd", &milvus.store.endpoint(), "--bucket", "s3://milvus"])?;
    assert_says!(usage, "usage_of_objects", "4 B", 1);
    assert_says!(usage, "usage_of_uploads", "6 B", 1);
    Ok(())
}

/// A collection with the segments 3 and 4.
fn birds() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(3)?;
    milvus.flush(4)?;
    Ok(milvus)
}

fn archived_birds() -> Result<SmallMilvus> {
    let milvus = birds()?;
    milvus.backup_ok("take")?;
    Ok(milvus)
}

/// Flushes segment 3 again: a new insert log, and merged statistics of the same size under the same name.
fn write_merged(milvus: &SmallMilvus, content: &str, log: u64) -> Result<()> {
    milvus.write_object(MERGED, content)?;
    milvus.write_object(&format!("insert_log/1/2/3/101/{log}"), "rows")?;
    let logs = |field, log: Message| Message::default().number(1, field).bytes(2, log.0).0;
    milvus.put(&[
        ("datacoord-meta/binlog/1/2/3/101".into(), logs(101, Message::default().number(6, log))),
        ("datacoord-meta/statslog/1/2/3/100".into(), logs(100, Message::default().number(5, 5).number(6, 1))),
    ])
}

/// Deletes a file of the bucket, and returns its content.
fn remove(milvus: &SmallMilvus, name: &str) -> Result<Vec<u8>> {
    let path = milvus.path("bucket").join(name);
    let content = std::fs::read(&path).with_context(|| name.to_owned())?;
    std::fs::remove_file(path)?;
    Ok(content)
}

fn archived_file(milvus: &SmallMilvus, name: &str) -> Result<std::path::PathBuf> {
    let mut find = std::process::Command::new("find");
    let found = find.arg(milvus.path("archive")).args(["-type", "f", "-path", &format!("*/{name}*")]).output()?;
    Ok(String::from_utf8(found.stdout)?.lines().next().context("the copy in the archive")?.into())
}

fn doctor(milvus: &SmallMilvus, flags: &str) -> Result<Outcome> {
    let words: Vec<&str> = flags.split_whitespace().collect();
    let output = milvus.eyrie.program("doctor", &words)?.current_dir(milvus.path("")).output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let text = format!("{stdout}{}", String::from_utf8(output.stderr)?);
    Ok(Outcome { code: output.status.code().unwrap_or(-1), stdout, text })
}

/// Checks the exit code, and returns the output.
///
/// Without `code`, any is accepted: a slow machine is a finding of `doctor`, too.
fn expect_exit(outcome: &Outcome, code: Option<i32>) -> Result<String> {
    let is_expected = code.is_none_or(|code| code == outcome.code);
    ensure!(is_expected, "expected {code:?}, but got {}:\n{}", outcome.code, outcome.text);
    Ok(outcome.text.clone())
}

fn last_json(outcome: &Outcome) -> Result<Value> {
    serde_json::from_str(outcome.stdout.lines().last().unwrap_or_default()).with_context(|| outcome.text.clone())
}
