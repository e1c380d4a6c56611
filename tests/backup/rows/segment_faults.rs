//! What `check` says about segments whose binlogs differ from the queue. `replay_races` has the same with a real Milvus.

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::small_milvus::{FLUSHED, Message};

use super::small_queue::SmallQueue;

const GROWING: u64 = 2;
const START_POSITION: u32 = 9;
const IS_IMPORTING: u32 = 17;
const DROPPED: u64 = 6;

/// The output of `check` after a `take`.
fn take_and_check(queue: &mut SmallQueue) -> Result<String> {
    queue.take()?;
    Ok(queue.milvus.backup("check")?.text)
}

#[test]
fn a_repeated_binlog_is_noticed_in_an_open_and_in_a_closed_segment() -> Result<()> {
    for state in [GROWING, FLUSHED] {
        let mut queue = SmallQueue::start("")?;
        queue.put_segment(state, &[(10, 20), (30, 30)])?;
        let checked = take_and_check(&mut queue)?;
        ensure!(checked.starts_with(&phrase!("verdict_ok")), "{checked}");

        queue.put_segment(state, &[(10, 20), (30, 30), (30, 30)])?;
        let checked = take_and_check(&mut queue)?;
        ensure!(checked.contains("recover --timeline 1 --at "), "{checked}");
        assert_says!(checked, "rows_stored_twice", "birds");
    }
    Ok(())
}

#[test]
fn the_row_count_of_a_segment_with_a_manifest_must_not_fall() -> Result<()> {
    for (state, rows, is_forgotten) in
        [(GROWING, 27, true), (FLUSHED, 27, true), (FLUSHED, 713, false), (DROPPED, 0, false)]
    {
        let mut queue = SmallQueue::start("")?;
        queue.take_ok()?;
        for (state, rows) in [(GROWING, 686), (state, rows)] {
            let segment = Message::default().number(1, 3).number(2, 1).number(3, 2).number(5, rows).number(6, state);
            let segment = segment.bytes(32, r#"{"ver": 0, "base_path": "insert_log/1/2/3"}"#);
            let totals = Message::default().number(5, 3);
            queue.milvus.put(&[("datacoord-meta/s/1/2/3".into(), segment.bytes(38, totals.0).0)])?;
        }

        let checked = take_and_check(&mut queue)?;
        ensure!(says!(checked, "rows_forgotten", 659, "birds") == is_forgotten, "{state}, {rows}: {checked}");
        ensure!(!says!(checked, "flush_is_advised"), "{checked}");
    }
    Ok(())
}

#[test]
fn the_binlogs_of_a_compaction_or_an_import_may_begin_at_the_same_time() -> Result<()> {
    let binlogs = [(10, 20), (10, 30)];
    // an import adds its binlogs one by one
    for (is_importing, first) in [(0, &binlogs[..]), (1, &binlogs[..1])] {
        let mut queue = SmallQueue::start("")?;
        queue.take_ok()?;
        queue.put_segment_with(Message::default().number(6, FLUSHED).number(IS_IMPORTING, is_importing), first)?;
        queue.put_segment(FLUSHED, &binlogs)?;
        let checked = take_and_check(&mut queue)?;
        ensure!(checked.starts_with(&phrase!("verdict_ok")), "{checked}");
    }
    Ok(())
}

#[test]
fn an_acknowledged_fault_is_a_warning_of_a_restore_and_no_alarm_after_it() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.put_segment(GROWING, &[(10, 20), (10, 20)])?;
    assert_says!(take_and_check(&mut queue)?, "rows_stored_twice", "birds");
    queue.milvus.backup_ok("acknowledge")?;
    ensure!(take_and_check(&mut queue)?.starts_with(&phrase!("verdict_ok")));

    let report = queue.milvus.backup_ok(&format!("restore {}", queue.targets("new")))?;
    assert_says!(report, "rows_stored_twice", "birds");
    queue.continue_on("new")?;
    queue.configure("new-queue", "")?;
    let checked = take_and_check(&mut queue)?;
    ensure!(!says!(checked, "rows_stored_twice", "birds"), "{checked}");
    Ok(())
}

#[test]
fn a_checkpoint_beyond_an_insert_without_a_binlog_fails_until_a_flush_stores_it() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.put_segment(GROWING, &[])?;
    queue.take_ok()?;

    // only the newest of a second shows the fault
    queue.insert(4)?;
    let stored = (queue.last_time(), queue.last_time());
    queue.insert(4)?;
    let skipped = (queue.last_time(), queue.last_time());
    queue.put_segment(GROWING, &[stored])?;
    queue.save_checkpoint()?;
    let checked = take_and_check(&mut queue)?;
    assert_says!(checked, "flush_skipped", "birds");
    assert_says!(checked, "flush_is_advised");

    let status: serde_json::Value = serde_json::from_str(&queue.milvus.backup("check -w json")?.text)?;

    queue.put_segment(GROWING, &[stored, skipped])?;
    let checked = take_and_check(&mut queue)?;
    ensure!(checked.starts_with(&phrase!("verdict_ok")), "{checked}");
    for (at, has_fault) in [(status["newest"]["revision"].to_string(), true), ("latest".to_owned(), false)] {
        let plan = queue.milvus.backup_ok(&format!("restore --dry-run --at {at} {}", queue.targets("new")))?;
        ensure!(says!(plan, "flush_skipped", "birds") == has_fault, "{plan}");
    }
    Ok(())
}

#[test]
fn a_segment_that_begins_after_its_first_insert_fails_only_if_it_lacks_rows() -> Result<()> {
    for (state, rows, is_skipped) in [(GROWING, 4, true), (FLUSHED, 4, true), (FLUSHED, 8, false)] {
        let mut queue = SmallQueue::start("")?;
        queue.put_segment(GROWING, &[])?;
        queue.take_ok()?;

        queue.insert(4)?;
        queue.insert(4)?;
        let start = Message::default().number(4, queue.last_time());
        let fields = Message::default().number(5, rows).number(6, state).bytes(START_POSITION, start.0);
        queue.put_segment_with(fields, &[(queue.last_time(), queue.last_time())])?;
        queue.save_checkpoint()?;

        let checked = take_and_check(&mut queue)?;
        ensure!(says!(checked, "flush_skipped", "birds") == is_skipped, "{rows} rows in state {state}: {checked}");
    }
    Ok(())
}
