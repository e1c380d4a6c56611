//! An upgrade replaces the program's file while the program runs.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::bounded;

#[test]
fn drill_starts_its_store_although_the_program_s_file_is_gone() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(3)?;
    milvus.backup_ok("take")?;

    // A link must be on the same file system.
    let program = Program::under_test()?.serve[0].clone();
    let dir = tempfile::tempdir_in(Path::new(&program).parent().context("the folder of the program")?)?;
    let link = dir.path().join("eyrie");
    std::fs::hard_link(&program, &link)?;

    let script = r#"exec 3<"$0"; rm "$0"; exec -a eyrie /proc/self/fd/3 backup drill --config eyrie.yaml --no-record"#;
    let mut command = Command::new("bash");
    command.args(["-c", script]).arg(link).current_dir(milvus.path(""));
    command.env_remove("STATE_DIRECTORY").env("XDG_STATE_HOME", milvus.path("state"));
    let output = bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), Duration::from_secs(120))?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
