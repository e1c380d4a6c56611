//! Only the holder of a private key can read an encrypted archive.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use eyrie_tests::files::files;
use serde_json::json;

use crate::installation::Installation;

const RECORDING: &str = "2.5.8-rocksmq";
const AGE_HEADER: &[u8] = b"age-encryption.org/v1\n";

#[test]
fn every_file_with_data_is_encrypted() -> Result<()> {
    let mut milvus = Installation::unpack(RECORDING)?;
    milvus.config["recipients"] = json!([milvus.generate_key("key")?]);
    milvus.replay_with_backups()?;

    ensure_encrypted(&milvus)
}

#[test]
fn merged_and_repaired_files_are_encrypted_too() -> Result<()> {
    let mut milvus = Installation::unpack(RECORDING)?;
    milvus.config["recipients"] = json!([milvus.generate_key("key")?]);
    milvus.replay_with_backups()?;
    let count_segments = || files(&milvus.path("archive/tail")).map(|segments| segments.len());
    let segments_before = count_segments()?;

    // A continuous backup merges its small segments when it stops.
    let mut tail = milvus.tail()?;
    for number in 0..3 {
        milvus.store.caller()?.put(&format!("key/{number}"), b"heron")?;
        let revision = milvus.store.caller()?.status()?.header.context("a header")?.revision;
        tail.wait("recoverable", |event| event["revision"].as_i64() >= Some(revision))?;
    }
    tail.stop()?;
    ensure!(count_segments()? > segments_before, "nothing was merged");

    for name in files(&milvus.path("archive/packs"))?.keys() {
        std::fs::remove_file(milvus.path("archive/packs").join(name))?;
    }
    milvus.backup("verify --repair")?;
    ensure_encrypted(&milvus)
}

#[test]
fn each_recipient_can_restore_and_no_other_key() -> Result<()> {
    let mut milvus = Installation::unpack(RECORDING)?;
    let recipients = [milvus.generate_key("first")?, milvus.generate_key("second")?];
    milvus.generate_key("other")?;
    milvus.config["recipients"] = json!(recipients);
    milvus.replay_with_backups()?;
    milvus.backup("drill --identity first")?;
    let segments = milvus.read_segments()?;
    milvus.lose_all()?;

    for flags in ["", "--identity other"] {
        let (code, output) = milvus.try_backup(&format!("restore --data-dir eyrie-store/data {flags}"))?;
        ensure!(code == 2 && output.contains("--identity"), "`{flags}` has ended with {code}:\n{output}");
        ensure!(files(&milvus.path("milvus"))?.is_empty() && files(&milvus.path("eyrie-store"))?.is_empty());
    }

    milvus.restore("--identity second")?;
    milvus.compare_row_files(&segments)
}

#[test]
fn after_a_rotation_the_new_key_reads_everything_and_the_old_key_nothing_new() -> Result<()> {
    let mut milvus = Installation::unpack(RECORDING)?;
    let old = milvus.generate_key("old")?;
    let new = milvus.generate_key("new")?;
    milvus.config["recipients"] = json!([old]);
    milvus.replay_with_backups()?;

    milvus.backup(&format!("keys rotate --from {old} --to {new} --identity old"))?;
    milvus.config["recipients"] = json!([new]);
    milvus.store.caller()?.put("later", b"secret")?;
    milvus.backup("take")?;
    milvus.lose_all()?;

    let (code, output) = milvus.try_backup("restore --data-dir eyrie-store/data --identity old")?;
    ensure!(code == 2 && output.contains(&new), "the old key has ended with {code}:\n{output}");
    milvus.restore("--identity new")?;
    assert_eq!(milvus.store.caller()?.get("later")?, Some(b"secret".to_vec()));
    Ok(())
}

fn ensure_encrypted(milvus: &Installation) -> Result<()> {
    let data_folders = ["full/", "tail/", "packs/", "objects/", "rows/"];
    let mut encrypted_folders = BTreeSet::new();
    for (name, content) in files(&milvus.path("archive"))? {
        if let Some(folder) = data_folders.iter().find(|folder| name.starts_with(**folder)) {
            ensure!(content.windows(AGE_HEADER.len()).any(|bytes| bytes == AGE_HEADER), "{name} is not encrypted");
            encrypted_folders.insert(folder);
        }

        // The name of a collection, and a word of its rows.
        let text = String::from_utf8_lossy(&content);
        ensure!(!text.contains("clustered") && !text.contains("heron"), "{name} has data in the clear");
    }
    ensure!(encrypted_folders.len() >= 4, "the archive has only {encrypted_folders:?}");
    Ok(())
}
