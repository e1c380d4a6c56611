//! What the commands say of a collection for which Milvus has written something that this release does not know.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::installation::Installation;

#[test]
fn an_unknown_key_of_one_collection_is_named_before_a_loss_and_ends_every_claim_about_it() -> Result<()> {
    let milvus = Installation::unpack("2.6.3-rocksmq")?;
    milvus.replay_with_backups()?;
    let report = milvus.backup("restore --data-dir before --to-bucket ./before-bucket --empty-queue")?;
    ensure!(report.contains("Restored and verified"), "{report}");

    add_unknown_key(&milvus, "birds")?;
    milvus.backup("take")?;

    let (_, status) = milvus.try_backup("status --max-age 3650d")?;
    ensure!(status.starts_with("Milvus MAY NOT be protected"), "{status}");
    let words: String = status.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(words.contains("`undo` refuses to change default.birds, and") && words.contains("next-task"), "{status}");

    let (code, check) = milvus.try_backup("check --max-age 3650d")?;
    ensure!(code != 0 && check.contains("next-task"), "{code}: {check}");

    let (code, export) = milvus.try_backup("export --collection birds --to exported --name doubted")?;
    ensure!(code == 1 && export.contains("does not understand the key"), "{export}");
    milvus.backup("export --collection texts --to exported --name understood")?;

    let (code, drill) = milvus.try_backup("drill")?;
    ensure!(code == 3 && !drill.contains("drill succeeded"), "{code}: {drill}");
    let (_, status) = milvus.try_backup("status --max-age 3650d")?;
    ensure!(status.contains("the rows are UNKNOWN"), "{status}");
    let (code, check) = milvus.try_backup("check --archive-only --max-age 3650d")?;
    ensure!(code == 2 && check.contains("the rows of default.birds stayed unknown"), "{code}: {check}");

    let (code, history) = milvus.try_backup("history")?;
    ensure!(code == 3 && history.contains("MAY BE MISSING"), "{code}: {history}");

    let (code, report) = milvus.try_backup("restore --data-dir after --to-bucket ./after-bucket --empty-queue")?;
    assert_eq!(code, 3, "{report}");
    ensure!(report.contains("the result is UNKNOWN") && !report.contains("Restored and verified"), "{report}");
    ensure!(report.split_whitespace().collect::<Vec<_>>().join(" ").contains("imports of default.birds are right"));

    milvus.store.ctl(&["del", "--prefix", "by-dev/meta/datacoord-meta/next-task/"])?;
    milvus.try_backup("take")?;
    milvus.backup("drill")?;
    milvus.backup("check --archive-only --max-age 3650d")?;
    Ok(())
}

/// Puts a key of a class that no release has, with the ID of this collection.
pub(crate) fn add_unknown_key(milvus: &Installation, collection: &str) -> Result<()> {
    milvus.try_backup(&format!("export --collection {collection} --to for-id --name one"))?;
    let meta: Value = serde_json::from_slice(&std::fs::read(milvus.path("for-id/one/meta/full_meta.json"))?)?;
    let id = meta["collection_backups"][0]["collection_id"].as_i64().context("the ID of the collection")?;
    milvus.store.ctl(&["put", &format!("by-dev/meta/datacoord-meta/next-task/{id}/1"), "of tomorrow"]).map(drop)
}
