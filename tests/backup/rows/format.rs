//! An encrypted archive with a row log in format 1, which every later release must read.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::source_dir;

use super::small_queue::SmallQueue;

#[test]
fn format_1_is_verified_and_restored() -> Result<()> {
    let queue = SmallQueue::start("")?;
    eyrie_tests::files::unpack(&fixture(), &queue.milvus.path(""))?;

    queue.milvus.backup_ok("verify --read-data")?;
    let history = queue.milvus.backup_ok("history --kind rows --identity identity")?;
    assert_says!(history, "rows_inserted", 30);
    assert_says!(history, "rows_deleted", 20);
    queue.milvus.backup_ok(&format!("restore {} --identity identity", queue.targets("new")))?;
    ensure!(queue.read_writes("new-queue")?.join("\n") == std::fs::read_to_string(queue.milvus.path("writes"))?);
    Ok(())
}

#[test]
#[ignore = "writes the fixture of a new version of the format to the folder EYRIE_WRITE"]
fn write_the_fixture() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.encrypt()?;
    queue.take_ok()?;
    let insert = queue.insert(30)?;
    queue.take_ok()?;
    let delete = queue.delete(20)?;
    queue.take_ok()?;

    std::fs::write(queue.milvus.path("writes"), [insert, delete].join("\n"))?;
    eyrie_tests::files::write_fixture("rows.tar.zst", &queue.milvus.path(""), &["archive", "identity", "writes"])
}

fn fixture() -> PathBuf {
    source_dir().join("released/rows-1.tar.zst")
}
