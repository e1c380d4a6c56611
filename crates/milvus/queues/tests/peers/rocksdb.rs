//! rocksmq against the RocksDB library of Milvus 2.3.5.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{ErrorKind, Message};

use crate::common::rocksmq as queue;
use crate::common::{ROCKSMQ_ID, assert_same, channel, messages, number_id, read_all, write};
use crate::scripts::Peer;

const START: &[u8] = &[0; 8];
const PAYLOAD_WORDS: usize = 100;

/// The database's memory holds about 70 messages, so it flushes and compacts all the time.
fn open_rocksdb(path: &Path) -> Peer {
    Peer::start("rocksdb_shell.py", "librocksdb.so.6", &[path.to_str().unwrap(), "65536"]).0
}

fn put(rocksdb: &mut Peer, topic: u64, numbers: Range<u64>) {
    let count = numbers.end - numbers.start;
    rocksdb.run(&format!("put dml_{topic} {} {count} {}", ROCKSMQ_ID + numbers.start, 8 * PAYLOAD_WORDS));
}

fn expected(numbers: Range<u64>) -> Vec<Message> {
    let message =
        |id: bytes::Bytes| Message { payload: id.repeat(PAYLOAD_WORDS).into(), id, properties: BTreeMap::new() };
    numbers.map(|number| message(number_id(ROCKSMQ_ID + number))).collect()
}

fn files(path: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|own| own == extension)).collect()
}

#[tokio::test]
async fn follower_misses_nothing_during_flushes_compactions_and_restarts() {
    const COUNT: u64 = 6000;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let mut rocksdb = open_rocksdb(&path);
    let writing = std::thread::spawn(move || {
        for first in (0..COUNT).step_by(20) {
            put(&mut rocksdb, 1, first..first + 20);
            put(&mut rocksdb, 10, first..first + 20);
            match first % 1000 {
                300 => drop(rocksdb.run("compact")),
                700 => {
                    drop(rocksdb);
                    rocksdb = open_rocksdb(&path);
                }
                _ => {}
            }
        }
    });

    // One follower keeps up, and one falls behind.
    let mut reader = queue(dir.path()).reader();
    let mut followers = [(channel(1), 1 << 20, Vec::new()), (channel(10), 0, Vec::new())];
    loop {
        let has_ended = writing.is_finished();
        for (channel, max_bytes, read) in &mut followers {
            let from = read.pop().map_or(number_id(0), |last: Message| last.id);
            if has_ended {
                read.extend(read_all(&mut *reader, channel, &from, 100_000).await.unwrap());
            } else {
                read.extend(reader.read(channel, &from, *max_bytes).await.unwrap().messages);
            }
        }
        if has_ended {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }

    writing.join().unwrap();
    for (_, _, read) in followers {
        assert_same(&read, &expected(0..COUNT));
    }
}

#[tokio::test]
async fn deleted_ranges_are_hidden_in_logs_and_tables() {
    let dir = tempfile::tempdir().unwrap();
    let mut rocksdb = open_rocksdb(dir.path());
    let mut reader = queue(dir.path()).reader();
    put(&mut rocksdb, 1, 0..500);
    put(&mut rocksdb, 2, 0..10);
    rocksdb.run(&format!("delete dml_1 0 {}", ROCKSMQ_ID + 200));

    for step in ["count dml_1/", "flush", "compact"] {
        rocksdb.run(step);
        for from in [number_id(0), number_id(ROCKSMQ_ID + 100), number_id(ROCKSMQ_ID + 200)] {
            assert_same(&read_all(&mut *reader, &channel(1), &from, 50_000).await.unwrap(), &expected(200..500));
        }
        assert_same(&read_all(&mut *reader, &channel(2), START, 0).await.unwrap(), &expected(0..10));
    }

    rocksdb.run(&format!("delete dml_1 {} {}", ROCKSMQ_ID + 300, ROCKSMQ_ID + 400));
    let before_gap = reader.read(&channel(1), START, usize::MAX).await.unwrap();
    assert_same(&before_gap.messages, &expected(200..300));
    assert!(!before_gap.is_at_end);
    let behind_gap = reader.read(&channel(1), &number_id(ROCKSMQ_ID + 299), usize::MAX).await.unwrap();
    assert_same(&behind_gap.messages, &expected(400..500));
}

#[tokio::test]
async fn missing_or_damaged_files_are_errors() {
    let dir = tempfile::tempdir().unwrap();
    let mut rocksdb = open_rocksdb(dir.path());
    put(&mut rocksdb, 1, 0..20);
    let manifest = dir.path().join(fs::read_to_string(dir.path().join("CURRENT")).unwrap().trim());
    let old_manifest = fs::read(&manifest).unwrap();
    let old_logs = files(dir.path(), "log");
    rocksdb.run("flush");
    put(&mut rocksdb, 1, 20..30);
    drop(rocksdb);

    let read = async || read_all(&mut *queue(dir.path()).reader(), &channel(1), START, 1 << 20).await;
    let table = files(dir.path(), "sst").remove(0);
    let intact = fs::read(&table).unwrap();
    for position in [0, 5000, intact.len() - 70, intact.len() - 1] {
        let mut damaged = intact.clone();
        damaged[position] ^= 1;
        fs::write(&table, damaged).unwrap();
        assert_eq!(read().await.unwrap_err().kind, ErrorKind::Damaged, "byte {position}");
    }
    fs::write(&table, intact).unwrap();
    assert_same(&read().await.unwrap(), &expected(0..30));

    fs::remove_file(&table).unwrap();
    assert_eq!(read().await.unwrap_err().kind, ErrorKind::Damaged);

    // By this manifest, the first messages are in a log, which is gone.
    fs::write(&manifest, old_manifest).unwrap();
    let _ = fs::remove_file(&old_logs[0]);
    assert_eq!(read().await.unwrap_err().kind, ErrorKind::Damaged);
}

#[tokio::test]
async fn rocksdb_opens_and_continues_a_rebuilt_queue() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mq");
    let mut written = messages(QueueKind::RocksMq, 1, 30);
    written[20].payload = vec![1; 65 << 20].into();
    write(&queue(&path), &channel(1), &written[..10]).await.unwrap();
    write(&queue(&path), &channel(1), &written).await.unwrap();

    let mut metadata = open_rocksdb(&dir.path().join("mq_meta_kv"));
    assert_eq!(metadata.run("count topic_id/dml_1"), "1");
    assert_eq!(metadata.run(&format!("count page_ts/dml_1/{}", ROCKSMQ_ID + 60)), "1");
    assert!(metadata.run("get message_size/dml_1").parse::<u32>().unwrap() < 1 << 20);
    drop(metadata);

    let mut rocksdb = open_rocksdb(&path);
    assert_eq!(rocksdb.run("count dml_1/"), "30");
    put(&mut rocksdb, 1, 100..110);
    written.extend(expected(100..110));
    assert_same(&read_all(&mut *queue(&path).reader(), &channel(1), START, 1 << 20).await.unwrap(), &written);

    let refusals = [queue(&path).move_aside("old").await.err(), queue(&path).writer(&[channel(1)]).await.err()];
    for error in refusals {
        eyrie_test_support::assert_says!(error.unwrap().cause, "queue_is_in_use");
    }
    drop(rocksdb);
    assert_eq!(queue(&path).move_aside("old").await.unwrap().len(), 2);
}
