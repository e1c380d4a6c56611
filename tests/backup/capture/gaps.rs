//! After a gap or a restore, a revision counts as complete only with the bytes that it had.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::thread;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::run_concurrently;
use eyrie_tests::small_milvus::{PAUSE, SmallMilvus, log_name};
use serde_json::Value;

use super::{STATISTICS, assert_restores_bucket, await_state, backed_up, put_statistics};

#[test]
fn a_restore_does_not_fill_a_missing_object_with_the_content_of_an_earlier_timeline() -> Result<()> {
    let mut milvus = backed_up()?;
    milvus.start_store_on("empty")?;
    milvus.flush(2)?;
    milvus.flush(1)?;
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1000)))?;
    ensure!(milvus.backup("take")?.code == 1);

    let lacking = milvus.store.revision()?;
    milvus.restore_in_part(&format!("restore --at {lacking} --metadata-only --partial --data-dir restored"))?;
    milvus.start_store_on("restored")?;
    let take = milvus.backup("take")?;
    ensure!(take.code == 1 && take.text.contains(&log_name(1, 1000)), "{take:?}");
    Ok(())
}

#[test]
fn heavy_a_compaction_while_a_run_resumes_leaves_the_untracked_revisions_incomplete() -> Result<()> {
    let milvus = backed_up()?;
    let untracked = interrupt_copy(&milvus, 2)?;
    milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/datacoord-meta/binlog/1/2/2/"])?;

    // a run reads the keys on its first connection, and watches on its second
    let proxy = TcpListener::bind("127.0.0.1:0")?;
    let store = milvus.store.endpoint();
    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    fs::write(milvus.path("eyrie.yaml"), config.replace(&store, &proxy.local_addr()?.to_string()))?;
    let mut compact = milvus.eyrie.program("ctl", &["--endpoints", &store, "compact"])?;
    compact.arg(milvus.store.revision()?.to_string());
    thread::spawn(move || -> Result<()> {
        for (number, client) in proxy.incoming().enumerate() {
            if number == 1 {
                compact.output()?;
            }
            forward(client?, TcpStream::connect(&store)?)?;
        }
        Ok(())
    });

    let take = milvus.backup_ok("take")?;
    assert_says!(take, "source_was_compacted");
    ensure!(!says!(take, "keys_are_gone"), "another path was taken: {take}");
    ensure!(!is_complete(&milvus, untracked)?, "{}", milvus.backup_ok("list")?);
    Ok(())
}

#[test]
fn heavy_every_object_is_compared_if_the_bucket_cannot_be_listed_after_a_gap() -> Result<()> {
    let milvus = backed_up()?;
    milvus.write_object(&log_name(1, 1000), "written again during the gap")?;
    milvus.compact()?;

    let take = milvus.backup_traced("take", "getdents64", "bucket/insert_log", "error=EIO")?;
    take.await_call()?;
    let take = take.finish()?;
    ensure!(take.code == 0, "{take:?}");
    assert_restores_bucket(&milvus, "")
}

#[test]
fn late_statistics_complete_earlier_revisions_only_if_their_key_was_not_written_during_the_gap() -> Result<()> {
    let cases = [(false, false), (false, true), (true, false), (true, true)];
    run_concurrently(cases, |(is_written, is_missing_after_gap)| {
        let (milvus, lacking) = without_statistics()?;
        if is_written {
            put_statistics(&milvus, None)?;
        }
        milvus.compact()?;
        if is_missing_after_gap {
            ensure!(milvus.backup("take")?.code == 1);
        }

        milvus.write_object(STATISTICS, "late")?;
        milvus.backup_ok("take")?;
        let case = format!("written: {is_written}, missing after the gap: {is_missing_after_gap}");
        ensure!(is_complete(&milvus, lacking)? != is_written, "{case}\n{}", milvus.backup_ok("list")?);
        assert_restores_bucket(&milvus, "")
    })
}

#[test]
fn heavy_the_same_holds_for_revisions_that_were_archived_but_not_tracked() -> Result<()> {
    for is_written in [false, true] {
        let (milvus, lacking) = without_statistics()?;
        let tail = milvus.backup_traced("tail", "openat", "bucket/insert_log/1/2/3/100", PAUSE)?;
        milvus.flush(3)?;
        tail.await_call()?;
        if is_written {
            put_statistics(&milvus, None)?;
        }
        milvus.store.etcdctl_ok(&["put", "other", "1"])?;
        await_state(&milvus, "objects_missing")?;
        drop(tail);

        milvus.store.etcdctl_ok(&["compact", &milvus.store.revision()?.to_string()])?;
        ensure!(milvus.backup("take")?.code == 1);
        milvus.write_object(STATISTICS, "late")?;
        milvus.backup_ok("take")?;
        ensure!(is_complete(&milvus, lacking)? != is_written, "written: {is_written}\n{}", milvus.backup_ok("list")?);
    }
    Ok(())
}

#[test]
fn a_partial_restore_warns_of_a_content_that_only_earlier_revisions_had() -> Result<()> {
    let (milvus, _) = without_statistics()?;
    milvus.write_object(STATISTICS, "first flush")?;
    milvus.store.etcdctl_ok(&["put", "other", "1"])?;
    milvus.backup_ok("take")?;
    milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/datacoord-meta/statslog/"])?;
    milvus.backup_ok("take")?;

    fs::remove_file(milvus.path("bucket").join(STATISTICS))?;
    put_statistics(&milvus, None)?;
    ensure!(milvus.backup("take")?.code == 1);
    let text = milvus.restore_in_part("restore --partial --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(text, "content_is_doubtful");
    ensure!(!says!(text, "start_milvus"), "{text}");
    Ok(())
}

/// An archive whose newest revision, which is returned, lacks the statistics of segment 2.
fn without_statistics() -> Result<(SmallMilvus, i64)> {
    let milvus = backed_up()?;
    milvus.flush(2)?;
    put_statistics(&milvus, None)?;
    ensure!(milvus.backup("take")?.code == 1);
    let lacking = milvus.store.revision()?;
    Ok((milvus, lacking))
}

/// Kills a backup that has archived the keys of a new segment, but not its objects. Returns their revision.
fn interrupt_copy(milvus: &SmallMilvus, segment: u64) -> Result<i64> {
    let tail = milvus.backup_traced("tail", "openat", &format!("bucket/insert_log/1/2/{segment}/100"), PAUSE)?;
    milvus.flush(segment)?;
    tail.await_call()?;
    await_state(milvus, "objects_pending")?;
    milvus.store.revision()
}

/// Whether `list` calls a revision of the first timeline complete.
fn is_complete(milvus: &SmallMilvus, revision: i64) -> Result<bool> {
    let list: Value = serde_json::from_str(&milvus.backup("list -w json")?.stdout)?;
    let mut spans = list["timelines"][0]["stretches"].as_array().context("ranges")?.iter().map(|range| &range["span"]);
    let span = spans.find(|span| span["to"]["revision"].as_i64() >= Some(revision));
    Ok(span.with_context(|| format!("no range has revision {revision}: {list}"))?["lacks"].is_null())
}

/// Copies in both directions until the connections end.
fn forward(one: TcpStream, other: TcpStream) -> Result<()> {
    for (mut from, mut to) in [(one.try_clone()?, other.try_clone()?), (other, one)] {
        thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            to.shutdown(std::net::Shutdown::Write)
        });
    }
    Ok(())
}
