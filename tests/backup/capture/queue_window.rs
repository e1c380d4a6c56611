//! Only a channel's checkpoint proves that no delete is waiting in Milvus's message queue.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::clock::now_ms;
use eyrie_tests::small_milvus::{FLUSHED, GROWING, Message, SmallMilvus};
use serde_json::Value;

#[test]
fn a_stopped_milvus_leaves_a_bounded_window_that_every_output_names() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    // it stopped an hour ago, 20 s after its last checkpoint
    let checkpoint_ms = set_times(&milvus, 3620, 3600)?;
    milvus.backup_ok("take")?;

    let check = json(&milvus, "check")?;
    ensure!(check["unflushed"] == Value::Array(Vec::new()) && check["rows_until_ms"] == checkpoint_ms, "{check}");
    ensure!(behind_ms(&check["rows_rpo_ms"], &check["metadata_rpo_ms"])? == 20_000, "{check}");
    ensure!(milvus.backup("check --max-row-age 30m")?.code == 1);
    milvus.backup_ok("check --max-row-age 2h")?;

    for command in ["check", "list", "drill"] {
        let text = milvus.backup_ok(command)?;
        assert_says!(text, "deletes_at_risk", 20);
        ensure!(!text.contains("birds"), "{command}: {text}");
    }
    let report = milvus.backup_ok("restore --metadata-only --data-dir new")?;
    assert_says!(report, "not_restored_heading");
    let lost = report
        .split(&phrase!("not_restored_heading"))
        .nth(1)
        .and_then(|rest| rest.split("\n\n").next())
        .context(report.clone())?;
    assert_says!(lost, "deletes_at_risk", 20);
    ensure!(lost.contains("--keep-queue"), "{report}");
    Ok(())
}

#[test]
fn check_and_restore_agree_on_an_older_complete_revision() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    set_times(&milvus, 20, 0)?;
    milvus.backup_ok("take")?;
    set_times(&milvus, 15, 0)?;
    let complete = milvus.store.revision()?;
    milvus.put_segment(2, FLUSHED)?;
    ensure!(milvus.backup("take")?.code == 1);

    let check = json(&milvus, "check")?;
    ensure!(check["restorable"]["revision"] == complete, "{check}");
    let plan = json(&milvus, &format!("restore --at {complete} --metadata-only --data-dir new --dry-run"))?;
    let of_check = behind_ms(&check["rows_rpo_ms"], &check["metadata_rpo_ms"])?;
    let of_plan = behind_ms(&plan["plan"]["rpo"]["rows_ms"], &plan["plan"]["rpo"]["metadata_ms"])?;
    ensure!(of_check == of_plan && of_check >= 15_000, "{check}\n{plan}");
    Ok(())
}

#[test]
fn check_of_an_encrypted_archive_says_how_to_get_the_names_of_unflushed_collections() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", super::make_key(&milvus, "key")?))?;
    milvus.flush(1)?;
    milvus.put_segment(1, GROWING)?;
    set_times(&milvus, 20, 0)?;
    milvus.backup_ok("take")?;

    let check = milvus.backup_ok("check")?;
    assert_says!(check, "collection_by_id", 1);
    ensure!(!check.contains("birds"), "{check}");
    let advice =
        check.split('`').filter_map(eyrie_tests::runbook::strip_program).find(|line| line.starts_with("restore"));
    let advice = advice.context(check.clone())?;
    let plan = milvus.backup_ok(&advice.replace("KEY", "key"))?;
    assert_says!(plan, "data_at_risk", "default.birds");
    Ok(())
}

/// Sets the checkpoint of `birds` and Milvus's clock to so many seconds ago. Returns the time of the checkpoint.
fn set_times(milvus: &SmallMilvus, checkpoint_secs: u64, clock_secs: u64) -> Result<u64> {
    let now_secs = now_ms()? / 1000;
    let checkpoint_ms = (now_secs - checkpoint_secs) * 1000;
    let channel = "by-dev-rootcoord-dml_0_1v0";
    let position = Message::default().bytes(1, channel).bytes(2, 7u64.to_le_bytes()).number(4, checkpoint_ms << 18);
    milvus.put_keys(&[
        (format!("by-dev/meta/datacoord-meta/channel-cp/{channel}"), position.0),
        ("by-dev/kv/gid/timestamp".into(), ((now_secs - clock_secs) * 1_000_000_000).to_be_bytes().into()),
    ])?;
    Ok(checkpoint_ms)
}

fn json(milvus: &SmallMilvus, command: &str) -> Result<Value> {
    let outcome = milvus.backup(&format!("{command} -w json"))?;
    serde_json::from_str(outcome.stdout.lines().next().unwrap_or_default()).context(outcome.text)
}

/// How far the rows are behind the metadata.
fn behind_ms(rows: &Value, metadata: &Value) -> Result<u64> {
    Ok(rows.as_u64().context("the RPO of rows")? - metadata.as_u64().context("the RPO of metadata")?)
}
