//! How many requests in a row a reader waits for, with the archive in a MinIO at a distance.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::clock::now_ms;
use eyrie_tests::distance::Relay;
use eyrie_tests::files::paths_below;
use eyrie_tests::object_servers::Product;
use eyrie_tests::place::wait_until;
use serde_json::Value;

use super::small_queue::SmallQueue;
use crate::backup::heavy::foreign_stores::start_server;

const ROUND_TRIPS_MAX: u64 = 40;
/// So long that a busy machine sends concurrent requests before the first of them is answered.
const ROUND_TRIP: Duration = Duration::from_millis(300);
/// Nearly two checkpoints apart, which is the most that a reader has to fetch.
const RECORDS: usize = 1000;
/// Rows that are too large for what a reader keeps in memory. One after another, their files would take too long.
const LARGE_ROWS: usize = 16;
const LARGE_ROW_LEN: usize = 1_100_000;
/// Writes from one of them to the next, so that they get files of their own.
const LARGE_ROW_EVERY: usize = 10;

#[test]
fn heavy_open_and_restore_begin_after_a_bounded_number_of_round_trips() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    let more =
        format!("recipients: [{}]\ntail: {{segment-age-ms: 50}}", crate::backup::replicas::keygen(&queue.milvus)?);
    queue.configure("rdb_data", &more)?;
    let writes = write_for_long(&mut queue)?;

    let milvus = &queue.milvus;
    let server = start_server(milvus, Product::Minio)?;
    fs::write(milvus.path("target.yaml"), server.settings("archive"))?;
    let mut mirror =
        milvus.eyrie.program("mirror", &["./archive", "s3://nests/archive", "--target-config", "target.yaml"])?;
    let mirrored = mirror.current_dir(milvus.path("")).output()?;
    ensure!(mirrored.status.success(), "{mirrored:?}");
    let relay = Relay::start(server.address, ROUND_TRIP)?;
    milvus.move_archive(&server.settings_at(relay.address, "archive"))?;

    milvus.backup_ok(&format!("restore {} --identity key", queue.targets("new")))?;
    let restored = relay.take_round_trips();
    ensure!(queue.read_writes("new-queue")? == writes);

    let [config, key] = ["eyrie.yaml", "key"].map(|name| milvus.path(name).display().to_string());
    let addresses = ["--listen-etcd", "127.0.0.1:0", "--listen-s3", "127.0.0.1:0"];
    let mut open = milvus.eyrie.tail(&[&["open", "--config", &config, "--identity", &key][..], &addresses].concat())?;
    open.wait("opened", |_| true)?;
    let opened = relay.take_round_trips();

    println!("{} rows: {opened} round trips until `open` serves, {restored} for a whole restore", writes.len());
    ensure!(opened.max(restored) <= ROUND_TRIPS_MAX, "open: {opened}, restore: {restored}");
    Ok(())
}

/// Runs `tail` while keys, objects and rows are written one by one. Returns the payloads of the inserts.
fn write_for_long(queue: &mut SmallQueue) -> Result<Vec<String>> {
    queue.milvus.flush(10)?;
    queue.take_ok()?;
    let config = queue.milvus.path("eyrie.yaml").display().to_string();
    let mut tail = queue.milvus.eyrie.tail(&["tail", "--config", &config])?;

    let mut writes = Vec::new();
    let mut last_write_ms = 0;
    while paths_below(&queue.milvus.path("archive/catalog"))?.len() < RECORDS {
        let is_large = writes.len().is_multiple_of(LARGE_ROW_EVERY) && writes.len() < LARGE_ROWS * LARGE_ROW_EVERY;
        writes.push(if is_large { queue.insert_large(LARGE_ROW_LEN)? } else { queue.insert(1)? });
        last_write_ms = now_ms()?;
        queue.tick()?;
        if writes.len() % 200 == 0 {
            queue.milvus.flush(writes.len() as u64)?;
        }
        let revision = queue.milvus.store.revision()?;
        tail.wait("recoverable", |news| news["revision"].as_i64() >= Some(revision))?;
    }

    // the row log is read at intervals
    for _ in 0..30 {
        queue.tick()?;
        std::thread::sleep(Duration::from_millis(100));
    }
    let has_all_rows = || {
        let check =
            queue.milvus.backup("check -w json").ok().and_then(|check| serde_json::from_str(&check.stdout).ok());
        check.is_some_and(|check: Value| check["row_log"]["until_ms"].as_u64() >= Some(last_write_ms))
    };
    ensure!(wait_until(Duration::from_secs(60), has_all_rows), "the row log lacks the last writes");
    tail.stop()?;
    Ok(writes)
}
