//! An archive and its replica that release 0.2.0 wrote, and that every later release must continue.

use std::fs;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::files;

use super::small_queue::SmallQueue;
use crate::backup::replicas::{keygen, restore};

const FIXTURE: &str = "released/archive-0.2.0.tar.zst";
/// Segments of two objects each, so that the objects are packed.
const PACKED: std::ops::Range<u64> = 10..70;

#[test]
fn an_archive_of_0_2_0_is_restored_and_continued() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    eyrie_tests::files::unpack(&source_dir().join(FIXTURE), &queue.milvus.path(""))?;
    configure(&queue)?;
    let mut segments: Vec<u64> = PACKED.chain([PACKED.end]).collect();

    for (name, flags) in [("new", ""), ("far", "--replica far")] {
        queue.milvus.backup_ok(&format!("verify --read-data {flags}"))?;
        queue.milvus.backup_ok(&format!("restore {} --identity key {flags}", queue.targets(name)))?;
        let writes = queue.read_writes(&format!("{name}-queue"))?.join("\n");
        ensure!(writes == fs::read_to_string(queue.milvus.path("writes"))?);
        ensure!(files(&queue.milvus.path(format!("{name}-bucket")))? == files(&queue.milvus.path("bucket"))?);
    }

    queue.continue_on("new")?;
    queue.configure("new-queue", &more(&queue)?)?;
    queue.take_ok()?;
    segments.push(100);
    queue.milvus.flush(100)?;
    queue.save_checkpoint()?;
    queue.take_ok()?;
    for line in ["verify --read-data", "expire", "copy", "verify --read-data --replica far", "check"] {
        queue.milvus.backup_ok(line)?;
    }
    for flags in ["", "--replica far"] {
        restore(&queue.milvus, &format!("--identity key --empty-queue {flags}"), &segments)?;
        restore(
            &queue.milvus,
            &format!("--identity key --empty-queue --at first {flags}"),
            &PACKED.collect::<Vec<_>>(),
        )?;
    }
    Ok(())
}

#[test]
#[ignore = "writes to the folder EYRIE_WRITE; the fixture is from the program of commit 66f72205"]
fn write_the_archive_of_0_2_0() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    fs::write(queue.milvus.path("recipient"), keygen(&queue.milvus)?)?;
    configure(&queue)?;
    PACKED.into_iter().try_for_each(|segment| queue.milvus.flush(segment))?;
    queue.take_ok()?;
    queue.milvus.backup_ok("hold first")?;
    queue.milvus.backup_ok("copy")?;
    while !queue.milvus.path("archive/checkpoint").exists() {
        queue.milvus.backup_ok("verify --read-data")?;
    }

    queue.milvus.flush(PACKED.end)?;
    let writes = [queue.insert(30)?, queue.delete(20)?];
    queue.take_ok()?;
    queue.milvus.backup_ok("copy")?;
    fs::write(queue.milvus.path("writes"), writes.join("\n"))?;
    eyrie_tests::files::write_fixture(
        "archive.tar.zst",
        &queue.milvus.path(""),
        &["archive", "replica", "bucket", "key", "recipient", "writes"],
    )
}

fn configure(queue: &SmallQueue) -> Result<()> {
    queue.configure("rdb_data", &more(queue)?)
}

/// The settings for encryption and for the replica.
fn more(queue: &SmallQueue) -> Result<String> {
    let recipient = fs::read_to_string(queue.milvus.path("recipient"))?;
    let replica = queue.milvus.path("replica");
    Ok(format!("recipients: [{recipient}]\nreplicas: [{{name: far, archive: {}}}]", replica.display()))
}
