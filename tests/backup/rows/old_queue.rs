//! What a restore does with the queue that Milvus had, and the row log where that queue has dropped messages.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::small_milvus::GROWING;
use serde_json::Value;

use super::small_queue::SmallQueue;

const INSERT: u64 = 400;
/// The encoded state of a dropped segment.
const IS_DROPPED: &str = "\x30\x06";

#[test]
fn after_a_lost_store_the_writes_that_only_the_old_queue_has_are_restored() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let archived = queue.insert(3)?;
    queue.take_ok()?;
    let later = [queue.insert(4)?, queue.delete(1)?];
    queue.lose_store()?;

    let report = queue.milvus.backup_ok("recover --yes")?;
    assert_says!(report, "restore_is_verified");
    assert_says!(report, "row_range", 6, 7);
    let all = [&[archived], &later[..]].concat();
    ensure!(queue.read_writes("rdb_data")? == all, "{report}");

    // the second time, they are in the folder that was moved aside
    queue.milvus.lose_store()?;
    let report = queue.milvus.backup_ok("restore --metadata-only --data-dir second")?;
    ensure!(queue.read_writes("rdb_data")? == all, "{report}");
    Ok(())
}

#[test]
fn the_last_write_is_restored_although_an_older_tick_follows_it() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    let last = queue.insert(4)?;
    queue.tick_late()?;
    // it archives the write, and waits in vain for a later tick
    queue.milvus.backup("take")?;
    queue.lose_store()?;

    let report = queue.milvus.backup_ok("recover --yes")?;
    ensure!(queue.read_writes("rdb_data")? == [last], "{report}");
    Ok(())
}

#[test]
fn writes_after_the_deletion_of_the_keys_are_restored_or_warned_of() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let before = queue.insert(3)?;
    queue.take_ok()?;
    queue.milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/root-coord"])?;
    queue.take()?;
    let after = queue.insert(4)?;
    queue.lose_store()?;

    let folder = queue.milvus.path("rdb_data");
    let hidden = queue.milvus.path("hidden");
    std::fs::rename(&folder, &hidden)?;
    let plan = queue.milvus.backup_ok("recover --dry-run")?;
    assert_says!(plan, "later_writes_are_named");
    std::fs::rename(hidden, folder)?;

    let report = queue.milvus.backup_ok("recover --yes")?;
    ensure!(queue.read_writes("rdb_data")? == [before, after] && !says!(report, "not_restored"), "{report}");
    Ok(())
}

#[test]
fn rows_of_a_collection_that_the_archive_lacks_are_named() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.insert_elsewhere(500)?;
    queue.lose_store()?;

    let plan = queue.milvus.backup_ok("recover --dry-run")?;
    assert_says!(plan, "rows_of_later_collections", 500);
    Ok(())
}

#[test]
fn heavy_writes_since_an_earlier_restore_are_not_given_up_silently() -> Result<()> {
    for is_collection_new in [false, true] {
        let mut queue = SmallQueue::start("")?;
        queue.insert(3)?;
        queue.take_ok()?;
        queue.lose_store()?;
        queue.milvus.backup_ok("restore --metadata-only --data-dir first")?;
        queue.write_to("rdb_data")?;
        if is_collection_new {
            queue.insert_elsewhere(4)?
        } else {
            drop(queue.insert(4)?)
        }
        queue.write_to("unused-queue")?;

        let second = "restore --metadata-only --data-dir second";
        let refused = queue.milvus.backup(second)?;
        ensure!(refused.code == 2, "{}", refused.text);
        assert_says!(refused.text, "would_not_be_restored");
        for command in [&format!("{second} --move-queue-aside --dry-run"), "recover --dry-run"] {
            let plan = queue.milvus.backup_ok(command)?;
            assert_says!(plan, "are_not_restored");
        }
    }
    Ok(())
}

#[test]
fn a_store_whose_password_cannot_be_read_does_not_count_as_lost() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.write_to("unused-queue")?;
    let file = queue.milvus.path("eyrie.yaml");
    let config = std::fs::read_to_string(&file)?.replace("source: { ", "source: { user: root, password: !env UNSET, ");
    std::fs::write(file, config)?;

    let refused = queue.milvus.backup("restore --metadata-only --data-dir new")?;
    ensure!(refused.code == 2, "{}", refused.text);
    assert_says!(refused.text, "variable_is_named", "UNSET");
    Ok(())
}

#[test]
fn a_queue_that_cannot_be_opened_does_not_count_as_lost() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.insert(4)?;
    queue.lose_store()?;
    // permissions would not stop root
    let folder = queue.milvus.path("rdb_data");
    std::fs::rename(&folder, queue.milvus.path("hidden"))?;
    std::os::unix::fs::symlink(&folder, &folder)?;

    for command in ["recover --yes", "restore --metadata-only", "restore --metadata-only --keep-queue"] {
        let refused = queue.milvus.backup(&format!("{command} --data-dir new"))?;
        ensure!(refused.code == 2 && refused.text.contains("symbolic links"), "{}", refused.text);
        assert_says!(refused.text, "queue_may_have_writes");
        ensure!(!queue.milvus.path("new").exists() && !queue.milvus.path("archive/readers").exists());
    }
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("other"))).map(drop)
}

#[test]
fn writes_while_only_the_counter_of_the_clock_advances_are_restored() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.tick()?;
    queue.is_clock_stopped = true;
    let writes = [queue.insert(1)?, queue.insert(2)?];
    queue.take()?;

    let report = queue.milvus.restore_in_part(&format!("restore {}", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")? == writes, "{report}");
    Ok(())
}

#[test]
fn the_end_of_the_rows_is_open_only_if_the_clock_has_reached_its_saved_limit() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.tick()?;
    queue.insert(1)?;
    queue.take()?;
    queue.lose_store()?;
    let plan_rows = |queue: &SmallQueue| -> Result<Value> {
        let plan = queue.milvus.backup_ok("restore --metadata-only --data-dir new --dry-run -w json")?;
        let line = plan.lines().find(|line| line.contains("\"plan\"")).context("a plan")?;
        Ok(serde_json::from_str::<Value>(line)?["plan"]["rows"].take())
    };
    let rows = plan_rows(&queue)?;
    ensure!(rows["until_ms"].is_number() && rows["until_ms"] == rows["complete_until_ms"], "{rows}");

    // Milvus goes on without its store, up to the time that it has saved there
    std::thread::sleep(Duration::from_secs(3));
    queue.write_to("rdb_data")?;
    queue.insert(2)?;
    queue.write_to("unused-queue")?;
    let rows = plan_rows(&queue)?;
    ensure!(rows["until_ms"].is_null() && rows["complete_until_ms"].is_number(), "{rows}");
    assert_says!(queue.milvus.backup_ok("recover --yes")?, "end_is_open");
    Ok(())
}

#[test]
fn a_kept_queue_gets_the_keys_of_its_new_segments() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.insert(4)?;
    queue.lose_store()?;

    let report = queue.milvus.backup_ok("restore --metadata-only --data-dir new --keep-queue")?;
    queue.milvus.start_store_on("new")?;
    let keys = queue.milvus.store.etcdctl_ok(&["get", "--prefix", "--keys-only", "by-dev/meta/datacoord-meta/s/"])?;
    ensure!(keys.contains("/s/1/2/3"), "{keys}\n{report}");
    Ok(())
}

#[test]
fn replayed_rows_have_live_segments_and_those_of_a_later_partition_are_named() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.put_segment(GROWING, &[])?;
    queue.take_ok()?;
    for (partition, segment) in [(2, 3), (2, 4), (9, 5)] {
        queue.append(INSERT, |request| request.number(7, 1).number(8, partition).number(9, segment).number(14, 6))?;
    }
    queue.lose_store()?;

    let report = queue.milvus.restore_in_part("restore --metadata-only --data-dir new")?;
    assert_says!(report, "rows_of_unknown_schema", 6);
    queue.milvus.start_store_on("new")?;
    for segment in [3, 4] {
        let key = format!("by-dev/meta/datacoord-meta/s/1/2/{segment}");
        let value = queue.milvus.store.etcdctl_ok(&["get", "--print-value-only", &key])?;
        ensure!(value.contains("dml_0_1v0") && !value.contains(IS_DROPPED), "{key}: {value:?}\n{report}");
    }
    Ok(())
}

#[test]
fn the_log_goes_on_when_retention_drops_what_it_has() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let first = queue.insert(1)?;
    queue.take_ok()?;
    queue.drop_earlier_messages()?;
    let second = queue.insert(2)?;
    queue.take_ok()?;

    queue.milvus.backup_ok("check")?;
    queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")? == [first, second]);
    Ok(())
}

#[test]
fn the_log_begins_again_after_a_gap_without_a_flush() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let before = queue.insert(1)?;
    queue.take_ok()?;
    queue.insert(2)?;
    queue.tick()?;
    queue.drop_earlier_messages()?;
    queue.take()?;
    let after = queue.insert(3)?;
    queue.take()?;

    let report = queue.milvus.restore_in_part(&format!("restore {}", queue.targets("new")))?;
    assert_says!(report, "row_log_has_gap");
    ensure!(queue.read_writes("new-queue")? == [before, after], "{report}");
    ensure!(queue.milvus.backup("check")?.code == 1, "the gap has writes that Milvus has not flushed");
    Ok(())
}
