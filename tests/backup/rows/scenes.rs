//! The row log when something is wrong: with the queue, with the archive, or with the target of a restore.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::backup::has_finding;
use eyrie_tests::clock::now_ms;
use serde_json::Value;

use super::small_queue::SmallQueue;

#[test]
fn a_restore_has_the_writes_up_to_its_time_and_no_later_ones() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let insert = queue.insert(50_000)?;
    queue.take_ok()?;
    let delete = queue.delete(40_000)?;
    queue.take_ok()?;

    let entry: Value =
        serde_json::from_str(&queue.milvus.backup("history --min-rows 1000 --kind rows.deleted -w json")?.stdout)?;
    ensure!(entry["collection"] == "birds" && entry["rows"] == 40_000, "{entry}");
    let advice = queue.milvus.backup("history -v")?.text;
    assert_says!(advice, "same_second_is_lost");
    let before = format_time(entry["before_ms"].as_u64().context("the time before it")?)?;

    // on a slow machine, the time between two backups counts as an outage
    let restored = queue.milvus.backup(&format!("restore {} --at {before}", queue.targets("before")))?;
    ensure!(matches!(restored.code, 0 | 4), "{restored:?}");
    ensure!(queue.read_writes("before-queue")? == [insert.as_str()]);
    let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("latest")))?;
    ensure!(queue.read_writes("latest-queue")? == [insert, delete]);
    assert_says!(report, "row_range_of_collection", "birds", "50,000");
    Ok(())
}

#[test]
fn a_hold_has_the_writes_up_to_its_time_also_in_a_replica() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let insert = queue.insert(3)?;
    queue.take_ok()?;
    queue.milvus.backup_ok("hold before-delete")?;
    let delete = queue.delete(2)?;
    queue.take_ok()?;
    queue.milvus.backup_ok("copy --to ./replica")?;
    std::fs::remove_dir_all(queue.milvus.path("archive"))?;

    queue.milvus.backup_ok(&format!("restore --archive ./replica {} --at before-delete", queue.targets("held")))?;
    ensure!(queue.read_writes("held-queue")? == [insert.as_str()]);
    queue.milvus.backup_ok(&format!("restore --archive ./replica {}", queue.targets("latest")))?;
    ensure!(queue.read_writes("latest-queue")? == [insert, delete]);
    Ok(())
}

#[test]
fn a_label_does_not_hold_two_times_of_one_revision() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let [first, second] = [format_time(now_ms()?)?, format_time(now_ms()? + 1)?];
    queue.insert(1)?;
    queue.take_ok()?;

    queue.milvus.backup_ok(&format!("hold kept --at {first}"))?;
    queue.milvus.backup_ok(&format!("hold kept --at {first}"))?;
    let refused = queue.milvus.backup(&format!("hold kept --at {second}"))?;
    ensure!(refused.code != 0, "{}", refused.text);
    assert_says!(refused.text, "queue_of_another_time");
    Ok(())
}

#[test]
fn ticks_alone_add_no_file() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let since_ms = now_ms()?;
    (0..5).try_for_each(|_| queue.tick())?;
    queue.take_ok()?;

    ensure!(row_files(&queue).is_empty());
    ensure!(check(&queue)?["rows_until_ms"].as_u64() >= Some(since_ms));
    Ok(())
}

#[test]
fn a_queue_in_use_is_not_replaced_unless_asked() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let insert = queue.insert(3)?;
    queue.take_ok()?;
    let later = queue.insert(4)?;
    copy(&queue, "rdb_data", "old")?;
    queue.configure("old", "")?;

    let restore = "restore --data-dir new --to-bucket ./restored";
    let refused = queue.milvus.backup(restore)?;
    ensure!(refused.code != 0 && refused.text.contains("--move-queue-aside"), "{}", refused.text);
    ensure!(!queue.milvus.path("new").exists() && !queue.milvus.path("restored").exists());

    ensure!(queue.milvus.backup_ok(&format!("{restore} --keep-queue --dry-run")).is_ok());

    let report = queue.milvus.backup_ok(&format!("{restore} --move-queue-aside"))?;
    ensure!(queue.read_writes("old")? == [insert.as_str(), later.as_str()], "{report}");
    let kept = queue.milvus.backup("restore --data-dir second --metadata-only --keep-queue")?;
    ensure!(kept.code != 0, "{}", kept.text);
    assert_says!(kept.text, "queue_cannot_be_kept");
    let aside = report.split_whitespace().find(|word| word.contains("old.before-restore")).context("the new place")?;
    ensure!(queue.read_writes(aside.trim_end_matches([',', '.', ';']))? == [insert, later]);
    Ok(())
}

#[test]
fn a_queue_is_moved_aside_and_rebuilt_also_without_a_row_log() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let insert = queue.insert(3)?;
    queue.milvus.configure("")?;
    queue.milvus.backup_ok("take")?;
    copy(&queue, "rdb_data", "old")?;
    let restore = |queue: &SmallQueue, data_dir: &str, folder: &str| {
        let address = format!("rocksmq://{}", queue.milvus.path(folder).display());
        format!("restore --data-dir {data_dir} --metadata-only --move-queue-aside --to-queue {address}")
    };

    let refused = queue.milvus.backup(&restore(&queue, "new", "rdb_data"))?;
    ensure!(refused.code == 2, "{}", refused.text);
    assert_says!(refused.text, "queue_in_use");
    let refused = queue.milvus.backup("restore --data-dir new --metadata-only --move-queue-aside")?;
    ensure!(refused.code == 2, "{}", refused.text);
    assert_says!(refused.text, "add_to_queue", "--to-queue rocksmq:");
    let plan = queue.milvus.backup_ok("restore --data-dir new --metadata-only --keep-queue --dry-run")?;
    assert_says!(plan, "kept_queue_is_unchecked");
    let plan = queue.milvus.backup_ok(&format!("{} --dry-run", restore(&queue, "new", "old")))?;
    ensure!(queue.milvus.path("old").exists(), "{plan}");
    assert_says!(plan, "queue_is_moved_aside");

    let report = queue.milvus.backup_ok(&restore(&queue, "new", "old"))?;
    let aside = report.split_whitespace().find(|word| word.contains("old.before-restore")).context("the new place")?;
    ensure!(queue.read_writes(aside)? == [insert.as_str()] && queue.read_writes("old")? == [insert], "{report}");

    // an earlier point in time gets nothing of it
    let earlier = queue.milvus.store.revision()?;
    queue.tick()?;
    queue.milvus.backup_ok("take")?;
    let report = queue.milvus.backup_ok(&format!("{} --at {earlier}", restore(&queue, "second", "old")))?;
    ensure!(!queue.milvus.path("old").exists(), "{report}");
    assert_says!(report, "queue_is_empty_now", "old");
    Ok(())
}

#[test]
fn the_queue_of_a_running_milvus_is_not_moved() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let refused = queue.milvus.backup("restore --data-dir new --to-bucket ./restored --move-queue-aside")?;
    ensure!(refused.code == 2, "{}", refused.text);
    assert_says!(refused.text, "queue_in_use");
    Ok(())
}

#[test]
fn the_backup_after_a_restore_refuses_the_old_queue_and_has_the_rows_of_the_new_one() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let insert = queue.insert(50_000)?;
    queue.take_ok()?;
    let before = format_time(now_ms()?)?;
    for rows in [600, 1500, 2000] {
        queue.delete(rows)?;
        std::thread::sleep(Duration::from_secs(1));
    }
    queue.take_ok()?;
    let history = queue.milvus.backup_ok("history")?;
    assert_says!(history, "rows_in_collection", 4100, "birds");
    queue.milvus.store.kill9()?;
    let objects =
        queue.milvus.restore_in_part(&format!("restore --objects-only --to-bucket ./objects --at {before}"))?;
    ensure!(objects.contains(&format!("--at {}", &before[..19])), "{objects}");

    let report = queue.milvus.restore_in_part(&format!("restore {} --at {before}", queue.targets("first")))?;
    assert_says!(report, "setting_must_name_queue", "milvus.queue");
    queue.continue_on("first")?;
    let taken = queue.milvus.backup("take")?;
    ensure!(taken.code == 1, "{}", taken.text);
    assert_says!(taken.text, "queue_predates_restore");

    // Milvus has not started yet
    queue.configure("first-queue", "")?;
    queue.milvus.backup_ok("take")?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("second")))?;
    ensure!(queue.read_writes("second-queue")? == [insert]);
    Ok(())
}

#[test]
fn messages_that_were_dropped_unread_are_a_gap_until_milvus_has_flushed() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let dropped_ms = now_ms()?;
    queue.insert(1)?;
    queue.tick()?;
    queue.drop_earlier_messages()?;

    let taken = queue.take()?;
    ensure!(taken.code == 1, "{}", taken.text);
    assert_says!(taken.text, "queue_dropped_messages");
    let checked = check(&queue)?;
    ensure!(checked["ok"] == false && checked["rows_until_ms"].as_u64() <= Some(dropped_ms), "{checked}");
    let report = queue.milvus.restore_in_part(&format!("restore {}", queue.targets("gap")))?;
    assert_says!(report, "row_log_has_gap");

    queue.save_checkpoint()?;
    let insert = queue.insert(2)?;
    queue.take_ok()?;
    let checked = check(&queue)?;
    ensure!(checked["answers"]["restore"] == "yes" && checked["answers"]["milvus"] == "unknown", "{checked}");
    ensure!(checked["ok"] == false && has_finding(&checked, "queue_gap"), "{checked}");
    queue.milvus.backup_ok("acknowledge")?;
    ensure!(check(&queue)?["ok"] == true);
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")? == [insert]);
    let list = queue.milvus.backup_ok("list")?;
    assert_says!(list, "queue_dropped_messages");
    Ok(())
}

#[test]
fn an_upgrade_to_the_streaming_service_loses_no_delete_and_is_no_loss_of_the_queue() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let delete = queue.delete_and_upgrade()?;
    queue.take()?;
    queue.take_ok()?;

    let checked = check(&queue)?;
    ensure!(checked["ok"] == true && !has_finding(&checked, "queue_gap"), "{checked}");
    let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")?.contains(&delete), "{report}");
    Ok(())
}

#[test]
fn a_write_that_another_has_overtaken_is_restored() -> Result<()> {
    for is_streaming in [false, true] {
        let mut queue = SmallQueue::start("")?;
        if is_streaming {
            queue.use_streaming_service()?;
        }
        queue.take_ok()?;
        let writes = BTreeSet::from([queue.insert(3)?, queue.delete_late()?]);
        queue.take_ok()?;

        let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
        assert_eq!(BTreeSet::from_iter(queue.read_writes("new-queue")?), writes, "{report}");
    }
    Ok(())
}

#[test]
fn an_upgrade_does_not_hide_an_earlier_loss_of_the_queue() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.insert(1)?;
    queue.tick()?;
    queue.drop_earlier_messages()?;
    queue.take()?;

    queue.save_checkpoint()?;
    queue.delete_and_upgrade()?;
    queue.take()?;
    queue.take_ok()?;
    let checked = check(&queue)?;
    ensure!(has_finding(&checked, "queue_gap"), "{checked}");
    Ok(())
}

#[test]
fn the_streaming_service_finds_the_deletes_of_its_l0_segments_in_the_queue_again() -> Result<()> {
    let mut queue = SmallQueue::start_earlier("", 300_000)?;
    queue.use_streaming_service()?;
    queue.take_ok()?;
    queue.delete(2)?;
    let flushed = queue.delete_into_segment()?;
    queue.insert(3)?;
    queue.take_ok()?;
    let earlier_file = row_files(&queue).pop().context("a file of the row log")?;

    queue.age_ms = 0;
    queue.save_checkpoint()?;
    let unflushed = queue.insert(4)?;
    queue.take_ok()?;
    let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("whole")))?;
    assert_eq!(queue.read_writes("whole-queue")?, [flushed, unflushed.clone()], "{report}");

    // The segment has that delete, so a restore does not depend on its file.
    std::fs::write(earlier_file, "damaged")?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("damaged")))?;
    ensure!(queue.read_writes("damaged-queue")? == [unflushed]);
    Ok(())
}

#[test]
fn an_upgrade_does_not_hide_a_loss_of_the_queue_while_no_backup_ran() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.insert(1)?;
    queue.take_ok()?;

    queue.tick()?;
    queue.drop_earlier_messages()?;
    queue.use_streaming_service()?;
    queue.save_checkpoint()?;
    queue.take()?;
    queue.take_ok()?;
    let checked = check(&queue)?;
    ensure!(has_finding(&checked, "queue_gap"), "{checked}");
    Ok(())
}

#[test]
fn an_l0_segment_that_would_hide_a_replayed_delete_is_dropped() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let deletes = [queue.delete(1)?, queue.delete_into_segment()?];
    queue.take_ok()?;

    let report = queue.milvus.backup_ok(&format!("restore -v {}", queue.targets("new")))?;
    ensure!(!says!(report, "serves_deleted_rows"), "{report}");
    assert_says!(report, "delete_segments_are_dropped");
    ensure!(queue.read_writes("new-queue")? == deletes);
    Ok(())
}

#[test]
fn a_restore_warns_of_hidden_deletes_with_and_without_the_row_log() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.delete_into_segment()?;
    queue.compact_a_delete()?;
    queue.milvus.store.etcdctl_ok(&["put", "by-dev/meta/session/version", "2.6.15"])?;
    queue.save_checkpoint()?;
    queue.take_ok()?;

    for targets in [queue.targets("new").as_str(), "--data-dir bare-data --to-bucket ./bare-bucket --empty-queue"] {
        let report = queue.milvus.backup_ok(&format!("restore {targets}"))?;
        assert_says!(report, "deleted_rows_may_be_served", "default.birds");
    }
    Ok(())
}

#[test]
fn an_old_copy_of_the_queue_protects_nothing() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    copy(&queue, "rdb_data", "copy")?;
    queue.configure("copy", "")?;
    queue.save_checkpoint()?;
    let written_ms = now_ms()?;
    queue.insert(1)?;

    let taken = queue.take()?;
    ensure!(taken.code == 1, "{}", taken.text);
    assert_says!(taken.text, "queue_is_no_copy");
    ensure!(check(&queue)?["row_log"]["until_ms"].as_u64() <= Some(written_ms));

    queue.configure("rdb_data", "")?;
    queue.take_ok()?;
    ensure!(check(&queue)?["rows_until_ms"].as_u64() > Some(written_ms));
    Ok(())
}

#[test]
fn damage_is_refused_and_the_next_backup_reads_the_queue_again() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let first = queue.insert(1)?;
    queue.take_ok()?;
    let second = queue.insert(2)?;
    queue.take_ok()?;
    let file = row_files(&queue).pop().context("a file of the row log")?;
    let mut bytes = std::fs::read(&file)?;
    *bytes.last_mut().context("content")? ^= 1;
    std::fs::write(&file, bytes)?;

    let restore = format!("restore {}", queue.targets("partial"));
    let refused = queue.milvus.backup(&restore)?;
    ensure!(refused.code != 0 && refused.text.contains("--partial"), "{}", refused.text);
    ensure!(!queue.milvus.path("partial-data").exists() && !queue.milvus.path("partial-queue").exists());
    let partial = queue.milvus.backup(&format!("{restore} --partial"))?;
    let end = partial.text.split_once(&phrase!("row_log_ends_at")).and_then(|(_, rest)| rest.split_once(" ("));
    let end_second = end.and_then(|(time, _)| time.get(..19)).with_context(|| partial.text.clone())?;
    assert_says!(partial.text, "as_of", format!("{} UTC", end_second.replace('T', " ")));
    ensure!(queue.read_writes("partial-queue")? == [first.as_str()]);

    ensure!(queue.milvus.backup("verify --read-data")?.code == 1);
    ensure!(check(&queue)?["row_log"]["gap"]["kind"] == "damaged");
    ensure!(queue.milvus.backup("hold damaged --at latest")?.code == 1);
    queue.take_ok()?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("whole")))?;
    ensure!(queue.read_writes("whole-queue")? == [first, second]);
    Ok(())
}

#[test]
fn messages_are_encrypted() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.encrypt()?;
    let insert = queue.insert(1)?;
    queue.take_ok()?;

    let stored = std::fs::read(row_files(&queue).pop().context("a file of the row log")?)?;
    ensure!(!String::from_utf8_lossy(&stored).contains("a secret column"));
    queue.milvus.backup_ok("verify --read-data")?;
    queue.milvus.backup_ok(&format!("restore {} --identity identity", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")? == [insert]);
    Ok(())
}

fn check(queue: &SmallQueue) -> Result<Value> {
    let checked = queue.milvus.backup("check -w json")?;
    serde_json::from_str(&checked.stdout).context(checked.text)
}

/// The files of the first timeline, oldest first.
pub(super) fn row_files(queue: &SmallQueue) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(queue.milvus.path("archive/rows/0001")).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.sort();
    files
}

fn copy(queue: &SmallQueue, from: &str, to: &str) -> Result<()> {
    ensure!(Command::new("cp").arg("-r").args([from, to].map(|name| queue.milvus.path(name))).status()?.success());
    Ok(())
}

fn format_time(at_ms: u64) -> Result<String> {
    let time = format!("@{}.{:03}", at_ms / 1000, at_ms % 1000);
    let output = Command::new("date").args(["-u", "-d", &time, "+%FT%T.%3NZ"]).output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
