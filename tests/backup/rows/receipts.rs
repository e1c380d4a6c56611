//! Whether Milvus has its unflushed writes: after a restore, and after a loss of its queue.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::small_milvus::{FLUSHED, Message};
use serde_json::Value;

use super::small_queue::SmallQueue;

const RECEIPT: &str = "__eyrie/restore-receipt";
const CURE: &str = "recover --timeline 1 --at latest";

#[test]
fn check_passes_only_once_milvus_has_opened_the_rebuilt_queue() -> Result<()> {
    let (mut queue, _) = restore_four_rows()?;
    let unfollowed = check(&queue, 1)?;
    assert_says!(unfollowed, "store_was_restored");

    queue.milvus.backup_ok("take")?;
    queue.milvus.backup_ok("acknowledge")?;
    let waiting = check(&queue, 1)?;
    ensure!(waiting.starts_with(&phrase!("verdict_waiting")), "{waiting}");

    queue.take_ok()?;
    check(&queue, 0).map(drop)
}

#[test]
fn check_fails_beside_a_store_that_has_restarted_empty() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.insert(4)?;
    queue.take_ok()?;
    check(&queue, 0)?;

    queue.milvus.start_store_on("empty")?;
    assert_says!(check(&queue, 1)?, "store_is_older");
    Ok(())
}

#[test]
fn check_knows_of_a_recovery_while_the_restored_store_is_down_or_another_one_runs() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.insert(4)?;
    queue.take_ok()?;
    queue.lose_store()?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("rehearsal")))?;
    assert_says!(check(&queue, 2)?, "store_is_unreadable");
    ensure!(queue.milvus.backup_ok("check --archive-only -w json")?.contains(r#""archive_only":true"#));

    queue.milvus.backup_ok("recover --yes --data-dir recovered")?;
    let checked = check(&queue, 1)?;
    assert_says!(checked, "store_was_restored");

    for other in ["lost-data", "empty"] {
        queue.milvus.start_store_on(other)?;
        let checked = check(&queue, 1)?;
        assert_says!(checked, "receipt_is_missing");
    }
    Ok(())
}

#[test]
fn a_milvus_on_an_empty_queue_fails_check_and_the_cure_brings_its_rows_back() -> Result<()> {
    let (mut queue, insert) = restore_four_rows()?;
    move_to(&mut queue, "empty")?;
    queue.take()?;
    let checked = check(&queue, 1)?;
    ensure!(checked.contains(CURE), "{checked}");
    assert_says!(checked, "inserts_in_collection", 4, "birds");
    let diagnosis = queue.milvus.backup("recover --dry-run")?;
    ensure!(diagnosis.code != 0 && diagnosis.text.contains(CURE), "{}", diagnosis.text);

    queue.lose_store()?;
    queue.milvus.backup_ok(&format!("{CURE} --yes --store eyrie --data-dir cured"))?;
    ensure!(queue.read_writes("empty")? == [insert]);
    Ok(())
}

#[test]
fn the_cure_has_the_writes_after_a_deletion_of_the_keys_or_says_that_they_are_lacking() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let before = queue.insert(3)?;
    queue.take_ok()?;
    queue.milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/root-coord"])?;
    queue.take()?;
    let after = queue.insert(4)?;
    queue.lose_store()?;
    queue.milvus.backup_ok("recover --yes --store eyrie --data-dir first")?;

    std::fs::remove_dir_all(queue.milvus.path("rdb_data"))?;
    queue.milvus.start_store_on("first")?;
    queue.write_to("rdb_data")?;
    queue.take()?;
    let cure = read_cure(&queue)?;
    queue.lose_store()?;

    let names =
        std::fs::read_dir(queue.milvus.path(""))?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let aside = names.into_iter().find(|name| name.starts_with("rdb_data.before-")).context("no old queue")?;
    std::fs::rename(queue.milvus.path(&aside), queue.milvus.path("hidden"))?;
    let plan = queue.milvus.backup_ok(&format!("{cure} --dry-run"))?;
    assert_says!(plan, "writes_not_restored", 4);
    std::fs::rename(queue.milvus.path("hidden"), queue.milvus.path(&aside))?;

    let report = queue.milvus.backup_ok(&format!("{cure} --yes --store eyrie --data-dir cured"))?;
    ensure!(queue.read_writes("rdb_data")? == [before, after] && !says!(report, "not_restored"), "{report}");
    Ok(())
}

#[test]
fn heavy_the_cure_names_a_hold_whose_time_has_expired() -> Result<()> {
    let retention = "retention: {fulls: [], keep-last: 1, tail: 1m, min-age: 1m, superseded: 1m}";
    let mut queue = SmallQueue::start(retention)?;
    queue.insert(4)?;
    queue.take_ok()?;
    let moment = Command::new("date").args(["-u", "+%FT%T.%3NZ"]).output()?.stdout;
    let moment = String::from_utf8(moment)?.trim().to_owned();
    let take_later = |queue: &mut SmallQueue| {
        queue.milvus.store.etcdctl_ok(&["put", "later", "1"])?;
        queue.take_ok()
    };
    take_later(&mut queue)?;
    take_later(&mut queue)?;
    queue.milvus.backup_ok(&format!("hold keep --at {moment}"))?;

    // no policy keeps less than a minute
    std::thread::sleep(Duration::from_secs(63));
    take_later(&mut queue)?;
    queue.milvus.backup_ok("verify --record --read-data")?;
    queue.milvus.backup_ok("expire")?;
    queue.lose_store()?;

    queue.milvus.backup_ok(&format!("restore --at keep {}", queue.targets("new")))?;
    queue.continue_on("new")?;
    move_to(&mut queue, "empty")?;
    queue.take()?;
    assert_eq!(read_cure(&queue)?, "recover --timeline 1 --at keep");
    Ok(())
}

#[test]
fn a_backup_that_starts_after_the_retention_of_the_queue_reads_the_segments() -> Result<()> {
    for (binlogs, code) in [(1, 0), (0, 1)] {
        let (mut queue, _) = restore_four_rows()?;
        queue.put_segment(FLUSHED, &[(queue.last_time(), queue.last_time())][..binlogs])?;
        queue.save_checkpoint()?;
        queue.drop_earlier_messages()?;

        queue.take_ok()?;
        let checked = check(&queue, code)?;
        ensure!(says!(checked, "milvus_is_missing") == (code == 1), "{checked}");
    }
    Ok(())
}

#[test]
fn a_repeated_restore_has_the_same_receipt_and_that_counts_only_once() -> Result<()> {
    let (mut queue, _) = restore_four_rows()?;
    let receipt = queue.milvus.store.etcdctl_ok(&["get", RECEIPT])?;
    queue.write_to("unused-queue")?;
    queue.milvus.store.kill9()?;
    queue.configure("rdb_data", "")?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("again")))?;

    queue.continue_on("again")?;
    queue.configure("again-queue", "")?;
    ensure!(receipt.contains("replay") && queue.milvus.store.etcdctl_ok(&["get", RECEIPT])? == receipt);
    let first = queue.take()?.text;
    ensure!(!says!(first, "new_full_snapshot"), "{first}");
    assert_says!(first, "source_was_restored");

    queue.continue_on("new")?;
    queue.configure("new-queue", "")?;
    let second = queue.take()?.text;
    ensure!(!says!(second, "source_was_restored"), "{second}");
    assert_says!(second, "new_full_snapshot");
    Ok(())
}

#[test]
fn the_receipt_of_a_revision_does_not_depend_on_later_revisions() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.insert(4)?;
    queue.take_ok()?;
    let status: Value = serde_json::from_str(&queue.milvus.store.etcdctl_ok(&["get", "any", "-w", "json"])?)?;
    let revision = &status["header"]["revision"];

    queue.milvus.backup_ok(&format!("restore --at {revision} {}", queue.targets("first")))?;
    queue.milvus.store.etcdctl_ok(&["put", "later", "1"])?;
    queue.milvus.backup_ok("take")?;
    queue.milvus.backup_ok(&format!("restore --at {revision} {}", queue.targets("second")))?;

    let mut replays = Vec::new();
    for name in ["first", "second"] {
        queue.continue_on(name)?;
        let receipt = queue.milvus.store.etcdctl_ok(&["get", RECEIPT, "--print-value-only"])?;
        replays.push(serde_json::from_str::<Value>(&receipt)?["replay"].take());
    }
    ensure!(replays[0].is_object() && replays[0] == replays[1], "{replays:?}");
    Ok(())
}

#[test]
fn a_verbatim_restore_has_no_receipt() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.lose_store()?;
    queue.milvus.backup_ok("restore --verbatim --metadata-only --data-dir verbatim")?;
    queue.milvus.start_store_on("verbatim")?;
    ensure!(queue.milvus.store.etcdctl_ok(&["get", RECEIPT])?.is_empty());
    Ok(())
}

#[test]
fn the_row_log_continues_in_a_queue_that_lost_its_end_and_the_lost_writes_are_named() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let kept = queue.insert(3)?;
    queue.take_ok()?;
    copy_queue(&queue, "on-disk")?;
    let lost = queue.insert(5)?;
    queue.take_ok()?;

    // until Milvus writes to it, the queue may be an old copy
    move_to(&mut queue, "on-disk")?;
    ensure!(queue.milvus.backup("take")?.code == 1);
    queue.tick()?;
    let later = queue.insert(7)?;
    queue.take_ok()?;
    let checked = check(&queue, 1)?;
    assert_says!(checked, "writes_are_lost");
    assert_says!(checked, "exactly_inserts_in_collection", 5, "birds");

    let json = queue.milvus.backup("check -w json")?.text;
    ensure!(json.contains(r#""code":"writes_unconfirmed""#), "{json}");

    let (_, cure) = checked.split_once("eyrie recover ").context("a cure")?;
    let point = cure.split([' ', '`']).take(4).collect::<Vec<_>>().join(" ");
    let report = queue.milvus.backup_ok(&format!("restore {point} {}", queue.targets("before")))?;
    ensure!(!says!(report, "writes_are_lost"), "{report}");
    ensure!(queue.read_writes("before-queue")? == [kept.clone(), lost]);
    let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("now")))?;
    ensure!(queue.read_writes("now-queue")? == [kept, later]);
    ensure!(report.contains(&point), "{report}");
    assert_says!(report, "writes_are_lost");

    queue.milvus.backup_ok("acknowledge")?;
    ensure!(!says!(check(&queue, 0)?, "writes_are_lost"));
    Ok(())
}

#[test]
fn the_row_log_continues_if_the_checkpoint_was_in_the_lost_end() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    copy_queue(&queue, "on-disk")?;
    queue.save_checkpoint()?;
    queue.take_ok()?;

    move_to(&mut queue, "on-disk")?;
    queue.tick()?;
    let later = queue.insert(7)?;
    queue.take()?;
    queue.milvus.restore_in_part(&format!("restore {}", queue.targets("now")))?;
    ensure!(queue.read_writes("now-queue")? == [later]);
    Ok(())
}

#[test]
fn the_writes_of_an_emptied_queue_are_named_although_the_checkpoint_has_passed_them() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.insert(5)?;
    queue.take_ok()?;

    move_to(&mut queue, "empty")?;
    queue.save_checkpoint()?;
    queue.take_ok()?;
    let checked = check(&queue, 1)?;
    assert_says!(checked, "writes_are_lost");
    assert_says!(checked, "exactly_inserts", 5);
    Ok(())
}

#[test]
fn a_restarted_backup_continues_while_one_checkpoint_is_in_the_lost_end() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    copy_queue(&queue, "on-disk")?;
    queue.save_second_checkpoint()?;
    queue.take_ok()?;

    move_to(&mut queue, "on-disk")?;
    queue.take_ok()?;
    queue.take_ok()
}

#[test]
fn the_row_log_continues_in_an_emptied_queue_that_reuses_the_id_of_an_unread_checkpoint() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.save_checkpoint()?;

    move_to(&mut queue, "empty")?;
    queue.reuse_last_id()?;
    let later = queue.insert(7)?;
    let taken = queue.take()?.text;
    ensure!(!says!(taken, "queue_lacks_message"), "{taken}");
    queue.milvus.restore_in_part(&format!("restore {}", queue.targets("now")))?;
    ensure!(queue.read_writes("now-queue")? == [later]);
    Ok(())
}

#[test]
fn an_idle_channel_does_not_block_the_row_log_of_an_emptied_queue() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.use_streaming_service()?;
    queue.insert_elsewhere(1)?;
    let idle_id = queue.last_time() + 7;
    put_idle_collection(&queue, idle_id)?;
    queue.take_ok()?;

    // an unused queue, and then one with a tick, as any other Milvus writes it
    move_to(&mut queue, "empty")?;
    for refused in [queue.milvus.backup("take")?, queue.take()?] {
        ensure!(refused.code == 1, "{}", refused.text);
        assert_says!(refused.text, "queue_lacks_message");
    }

    queue.insert(7)?;
    queue.take()?;
    queue.save_checkpoint()?;
    put_idle_collection(&queue, idle_id)?;
    queue.take_ok()?;

    // Milvus has written to the idle channel, but not in this queue
    put_idle_collection(&queue, queue.last_time())?;
    let refused = queue.take()?.text;
    assert_says!(refused, "queue_ends_early");
    Ok(())
}

#[test]
fn deletes_that_the_checkpoint_has_passed_are_named_if_a_deltalog_would_show_them() -> Result<()> {
    for (is_streaming, is_flushed) in [(true, false), (true, true), (false, false)] {
        let mut queue = SmallQueue::start("")?;
        if is_streaming {
            queue.use_streaming_service()?;
        }
        let _payload = if is_flushed { queue.delete_into_segment()? } else { queue.delete(1)? };
        queue.take_ok()?;

        move_to(&mut queue, "empty")?;
        queue.save_checkpoint()?;
        queue.take_ok()?;
        let is_known_loss = is_streaming && !is_flushed;
        let checked = check(&queue, if is_known_loss { 1 } else { 2 })?;
        ensure!(says!(checked, "delete_is_counted", 1) == is_known_loss, "{checked}");
    }
    Ok(())
}

/// Puts the collection of [`SmallQueue::insert_elsewhere`]. Its checkpoint has this ID, and the time of the last message.
fn put_idle_collection(queue: &SmallQueue, id: u64) -> Result<()> {
    let channel = "by-dev-rootcoord-dml_1";
    let info = Message::default().number(1, 11).bytes(2, Message::default().bytes(1, "bees").0);
    let info = info.bytes(7, format!("{channel}_11v0")).number(15, 1);
    let position = Message::default().bytes(1, channel).bytes(2, id.to_le_bytes()).number(4, queue.last_time());
    queue.milvus.put(&[
        ("root-coord/database/collection-info/1/11".into(), info.0),
        (format!("datacoord-meta/channel-cp/{channel}_11v0"), position.0),
    ])
}

/// A restored store on which Milvus has not started yet, with the payload of the replayed insert.
fn restore_four_rows() -> Result<(SmallQueue, String)> {
    let mut queue = SmallQueue::start("")?;
    let insert = queue.insert(4)?;
    queue.take_ok()?;
    queue.lose_store()?;

    queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
    queue.continue_on("new")?;
    queue.configure("new-queue", "")?;
    Ok((queue, insert))
}

/// Milvus and the backup use the queue in this folder.
fn move_to(queue: &mut SmallQueue, folder: &str) -> Result<()> {
    queue.write_to(folder)?;
    queue.configure(folder, "")
}

fn copy_queue(queue: &SmallQueue, to: &str) -> Result<()> {
    let folders = ["rdb_data", to].map(|name| queue.milvus.path(name));
    ensure!(Command::new("cp").arg("-r").args(folders).status()?.success());
    Ok(())
}

/// The words of the `recover` that a failing `check` advises.
fn read_cure(queue: &SmallQueue) -> Result<String> {
    let checked = check(queue, 1)?;
    let start = checked.find("recover --timeline").with_context(|| checked.clone())?;
    let words: Vec<&str> = checked[start..].split([' ', '`']).take(5).collect();
    Ok(words.join(" "))
}

/// The output of a `check` that must end with this code.
fn check(queue: &SmallQueue, code: i32) -> Result<String> {
    let checked = queue.milvus.backup("check")?;
    ensure!(checked.code == code, "{}", checked.text);
    Ok(checked.text)
}
