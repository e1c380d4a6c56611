//! `expire` deletes what the policy gives up, and nothing that a kept point in time needs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::files::files;
use serde_json::json;

use crate::installation::Installation;

/// The policy's `min-age`, and a little more.
const UNTIL_OLD: Duration = Duration::from_millis(1200);

#[test]
fn the_newest_and_a_held_point_outlast_retention() -> Result<()> {
    let mut milvus = with_four_snapshots()?;
    milvus.backup("verify --read-data")?;
    std::thread::sleep(UNTIL_OLD);

    milvus.backup("expire --dry-run")?;
    assert_eq!(count_snapshots(&milvus)?, 4);
    milvus.backup("expire")?;
    assert_eq!(count_snapshots(&milvus)?, 3);
    milvus.backup("verify --read-data")?;
    milvus.backup("drill")?;

    milvus.lose_all()?;
    let report = milvus.restore("--at first")?;
    assert_eq!(milvus.store.caller()?.get("state")?, Some(b"first".to_vec()));
    assert_eq!(report["rows"]["collections"][0], json!({"collection": "default.birds", "inserts": 15, "deletes": 8}));
    Ok(())
}

#[test]
fn a_damaged_newest_snapshot_keeps_the_one_before() -> Result<()> {
    let mut milvus = with_four_snapshots()?;
    milvus.backup("release first")?;
    milvus.backup("verify --read-data")?;
    let (newest, mut content) = files(&milvus.path("archive/full"))?.pop_last().expect("four snapshots");
    content.reverse();
    std::fs::write(milvus.path("archive/full").join(newest), content)?;
    std::thread::sleep(UNTIL_OLD);

    milvus.try_backup("expire")?;
    milvus.lose_all()?;
    milvus.restore("")?;
    assert_eq!(milvus.store.caller()?.get("state")?, Some(b"first".to_vec()));
    Ok(())
}

/// The third snapshot is held as `first`. The policy keeps the newest, and the oldest for the change log of its last minute.
fn with_four_snapshots() -> Result<Installation> {
    let mut milvus = Installation::unpack("2.5.8-rocksmq")?;
    milvus.config["retention"] =
        json!({"fulls": [], "keep-last": 1, "tail": "1m", "min-age": "1s", "superseded": "1s"});
    milvus.replay_with_backups()?;

    take_after_gap(&milvus, b"first")?;
    milvus.backup("hold first --at latest")?;
    take_after_gap(&milvus, b"second")?;
    Ok(milvus)
}

/// After a compaction, no change log leads from an earlier snapshot to the new one.
fn take_after_gap(milvus: &Installation, state: &[u8]) -> Result<()> {
    let store = milvus.store.caller()?;
    store.put("state", b"never archived")?;
    store.put("state", b"never archived")?;
    store.put("state", state)?;
    let revision = store.status()?.header.context("a header")?.revision;
    ensure!(milvus.store.ctl(&["compaction", &revision.to_string()])?.status.success());
    milvus.backup("take").map(drop)
}

fn count_snapshots(milvus: &Installation) -> Result<usize> {
    Ok(files(&milvus.path("archive/full"))?.len())
}
