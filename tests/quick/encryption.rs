//! Only the holder of a private key can read an encrypted archive.

use anyhow::{Result, ensure};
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

    for folder in ["full", "tail", "packs", "rows"] {
        let stored = files(&milvus.path("archive").join(folder))?;
        ensure!(!stored.is_empty(), "the archive has no {folder}");
        for (name, content) in stored {
            ensure!(
                content.windows(AGE_HEADER.len()).any(|bytes| bytes == AGE_HEADER),
                "{folder}/{name} is not encrypted"
            );
        }
    }

    // The name of a collection, and a word of its rows.
    for (name, content) in files(&milvus.path("archive"))? {
        let text = String::from_utf8_lossy(&content);
        ensure!(!text.contains("clustered") && !text.contains("heron"), "{name} has data in the clear");
    }
    Ok(())
}

#[test]
fn each_recipient_can_restore_and_no_other_key() -> Result<()> {
    let mut milvus = Installation::unpack(RECORDING)?;
    let recipients = [milvus.generate_key("first")?, milvus.generate_key("second")?];
    milvus.generate_key("other")?;
    milvus.config["recipients"] = json!(recipients);
    milvus.replay_with_backups()?;
    milvus.backup("drill --identity first")?;
    milvus.lose_all()?;

    for flags in ["", "--identity other"] {
        let (code, output) = milvus.try_backup(&format!("restore --data-dir eyrie-store/data {flags}"))?;
        ensure!(code == 2 && output.contains("--identity"), "`{flags}` has ended with {code}:\n{output}");
        ensure!(files(&milvus.path("milvus"))?.is_empty() && files(&milvus.path("eyrie-store"))?.is_empty());
    }

    milvus.restore("--identity second")?;
    let rows = "milvus/bucket/files/insert_log";
    ensure!(files(&milvus.path(rows))? == files(&milvus.path("lost").join(rows))?, "the files with the rows differ");
    Ok(())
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
