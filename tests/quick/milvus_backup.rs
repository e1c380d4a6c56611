//! The command lines of milvus-backup 0.6.4 are understood, or refused before Milvus is contacted.

use std::process::Stdio;

use anyhow::{Result, ensure};
use eyrie_tests::backup::Backup;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::store::bounded;

use crate::installation::TIMEOUT;

#[test]
fn a_script_gets_as_far_as_milvus_or_learns_what_is_not_supported() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let port = ports::free()?;
    // The file is found only through the variable.
    std::fs::create_dir(dir.path().join("settings"))?;
    let settings = format!(
        "configVersion: v2\nmilvus: {{grpc: {{address: 127.0.0.1, port: {port}}}, storage: {{provider: local}}}}\n\
         restore: {{persistence: {{enabled: true}}}}"
    );
    std::fs::write(dir.path().join("settings/backup.yaml"), settings)?;

    let milvus = format!("127.0.0.1:{port}");
    for (line, passage) in [
        ("create -n one --drop_snapshot_if_exists --rbac=true", milvus.as_str()),
        ("restore -n one --strategy auto --snapshot_source shared --enable_resume", &milvus),
        ("restore resume --id a1", &milvus),
        ("restore cleanup --id a1", &milvus),
        ("restore -n one --secondary http://127.0.0.1:1,user:canary", "standby clusters"),
        ("restore -n one --snapshot_source own_bucket", "own_bucket"),
        ("restore secondary -n one --source_cluster_id a --target_cluster_id b --enable_resume", "cannot resume"),
        ("l0compact -n one -o two --force", "original backup"),
        ("migrate -n one -c cluster", "Zilliz Cloud"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = Backup::new(dir.path(), &Place::Host).program("milvus-backup", &words)?;
        command.current_dir(dir.path()).env("MILVUSCONF", "settings").stdout(Stdio::null()).stderr(Stdio::piped());
        let output = bounded(&mut command, TIMEOUT)?;

        let text = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(1) && text.contains(passage), "`{line}`:\n{text}");
        ensure!(!text.contains("Warning") && !text.contains("canary"), "`{line}`:\n{text}");
    }
    Ok(())
}
