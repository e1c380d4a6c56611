//! The files of Milvus's queues. An input replaces one file of an intact queue, which is then read to its end.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Channel, Message, Queue, QueueConfig, compare_ids};
use eyrie_object_storage::bucket::Bucket;

use super::{Target, scratch_dir};

macro_rules! fixture {
    ($name:literal) => {
        ($name, include_bytes!(concat!("../../crates/milvus/queues/tests/fixtures/rocksdb-6.29.5/", $name)))
    };
}

type File = (&'static str, &'static [u8]);

const CURRENT: File = fixture!("CURRENT");
const MANIFEST: File = fixture!("MANIFEST-000004");
const LOG: File = fixture!("000095.log");
const COMPRESSED_TABLE: File = fixture!("000094.sst");
const TABLE: File = fixture!("000096.sst");

const BLOCK_NAME: &str = "wp/1/0/0.blk";
const FOOTER_NAME: &str = "wp/1/0/footer.blk";

const LOG_HEADER_LEN: usize = 7;
const RECORD_HEADER_LEN: usize = 9;
const BLOCK_HEADER_TYPE: u8 = 5;

pub(super) const ROCKSDB_LOG: Target = Target {
    name: "rocksdb-log",
    what: "a log of rocksmq",
    corpus: || vec![LOG.1.to_vec()],
    fix_checksums: Some(fix_log),
    run: |input| read_rocksmq(LOG.0, input),
};

pub(super) const ROCKSDB_MANIFEST: Target = Target {
    name: "rocksdb-manifest",
    what: "the manifest of rocksmq",
    corpus: || vec![MANIFEST.1.to_vec()],
    fix_checksums: Some(fix_log),
    run: |input| read_rocksmq(MANIFEST.0, input),
};

pub(super) const ROCKSDB_TABLE: Target = Target {
    name: "rocksdb-table",
    what: "a table of rocksmq",
    corpus: || vec![TABLE.1.to_vec(), COMPRESSED_TABLE.1.to_vec()],
    fix_checksums: Some(fix_table),
    run: |input| read_rocksmq(TABLE.0, input),
};

pub(super) const WOODPECKER_BLOCK: Target = Target {
    name: "woodpecker-block",
    what: "a block of Woodpecker",
    corpus: || vec![woodpecker_object(BLOCK_NAME)],
    fix_checksums: Some(fix_records),
    run: |input| read_woodpecker(BLOCK_NAME, input),
};

pub(super) const WOODPECKER_FOOTER: Target = Target {
    name: "woodpecker-footer",
    what: "the footer of a segment of Woodpecker",
    corpus: || vec![woodpecker_object(FOOTER_NAME)],
    fix_checksums: Some(fix_records),
    run: |input| read_woodpecker(FOOTER_NAME, input),
};

fn read_rocksmq(name: &str, input: &[u8]) -> bool {
    let dir = scratch_dir();
    for (name, content) in [CURRENT, MANIFEST, LOG, COMPRESSED_TABLE, TABLE, (name, input)] {
        std::fs::write(dir.path().join(name), content).expect("write a file");
    }
    let queue = Queue::new(&QueueConfig::RocksMq { path: dir.path().to_owned() }, None).expect("a queue");
    block_on(read(&queue, QueueKind::RocksMq))
}

fn read_woodpecker(name: &str, input: &[u8]) -> bool {
    block_on(async {
        let (queue, bucket) = write_woodpecker().await;
        bucket.put(name, input.to_vec()).await.expect("write an object");
        read(&queue, QueueKind::Woodpecker).await
    })
}

async fn read(queue: &Queue, kind: QueueKind) -> bool {
    let Ok(batch) = queue.reader().read(&channel(), kind.start(), usize::MAX).await else { return false };
    for pair in batch.messages.windows(2) {
        assert_eq!(compare_ids(kind, &pair[0].id, &pair[1].id), Some(Ordering::Less), "IDs do not increase");
    }
    true
}

/// A completed segment of two messages, and an active one.
async fn write_woodpecker() -> (Queue, Bucket) {
    let bucket = Bucket::memory();
    let queue = Queue::new(&QueueConfig::Woodpecker, Some((bucket.clone(), String::new()))).expect("a queue");
    let messages = [&b""[..], b"\x10\x01", b"\x08\x01"].map(|id| Message {
        id: Bytes::from_static(id),
        properties: [("_t".to_owned(), "2".to_owned())].into(),
        payload: Bytes::from_static(b"rows"),
    });

    let mut writer = queue.writer(&[channel()]).await.expect("a writer");
    writer.append(&channel(), messages.into()).await.expect("append");
    writer.finish().await.expect("finish");
    (queue, bucket)
}

fn woodpecker_object(name: &str) -> Vec<u8> {
    block_on(async { write_woodpecker().await.1.read(name).await.expect("read an object").to_vec() })
}

fn channel() -> Channel {
    Channel::new("dml_1".to_owned(), Some(1))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

fn masked(checksum: u32) -> [u8; 4] {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}

fn fix_log(mut input: &mut [u8]) {
    while let Some(&[.., low, high, _]) = input.first_chunk::<LOG_HEADER_LEN>() {
        let len = LOG_HEADER_LEN + usize::from(u16::from_le_bytes([low, high]));
        let Some(fragment) = input.split_off_mut(..len) else { return };
        let checksum = masked(crc32c::crc32c(&fragment[LOG_HEADER_LEN - 1..]));
        fragment[..4].copy_from_slice(&checksum);
    }
}

/// Fixes the blocks of an input that has the length of a fixture, assuming that they have not moved.
fn fix_table(input: &mut [u8]) {
    static LAYOUTS: LazyLock<[(usize, Vec<Range<usize>>); 2]> =
        LazyLock::new(|| [TABLE.1, COMPRESSED_TABLE.1].map(|table| (table.len(), find_blocks(table))));

    let Some((_, blocks)) = LAYOUTS.iter().find(|(len, _)| *len == input.len()) else { return };
    for block in blocks {
        let checksum = masked(crc32c::crc32c(&input[block.clone()]));
        input[block.end..block.end + 4].copy_from_slice(&checksum);
    }
}

/// The ranges of an intact table that are followed by their checksum.
fn find_blocks(table: &[u8]) -> Vec<Range<usize>> {
    let mut blocks = Vec::new();
    let mut start = 0;
    for end in 1..table.len() - 4 {
        if end > start && table[end..end + 4] == masked(crc32c::crc32c(&table[start..end])) {
            blocks.push(start..end);
            start = end + 4;
        }
    }
    blocks
}

/// Fixes the records from the last to the first, since a block's header has the checksum of those behind it.
fn fix_records(mut input: &mut [u8]) {
    let mut ranges = Vec::new();
    let mut start = 0;
    while let Some(&[.., a, b, c, d]) = input[start..].first_chunk::<RECORD_HEADER_LEN>() {
        let end = start + RECORD_HEADER_LEN + u32::from_le_bytes([a, b, c, d]) as usize;
        if end > input.len() {
            input = &mut input[..start];
            break;
        }
        ranges.push(start..end);
        start = end;
    }

    for range in ranges.into_iter().rev() {
        let behind = crc32fast::hash(&input[range.end..]).to_le_bytes();
        let record = &mut input[range];
        if record[4] == BLOCK_HEADER_TYPE
            && let Some(checksum) = record[RECORD_HEADER_LEN..].last_chunk_mut::<4>()
        {
            *checksum = behind;
        }
        let checksum = crc32fast::hash(&record[4..]).to_le_bytes();
        record[..4].copy_from_slice(&checksum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A short form of fuzzing, which also shows that checksums are fixed correctly.
    #[test]
    fn changed_bytes_behind_valid_checksums_never_panic() {
        for target in [ROCKSDB_LOG, ROCKSDB_MANIFEST, ROCKSDB_TABLE, WOODPECKER_BLOCK, WOODPECKER_FOOTER] {
            let fix_checksums = target.fix_checksums.unwrap();
            for intact in (target.corpus)() {
                let mut fixed = intact.clone();
                fix_checksums(&mut fixed);
                assert_eq!(fixed, intact, "{}", target.name);

                for position in (0..intact.len()).step_by(intact.len().div_ceil(400)) {
                    let mut changed = intact.clone();
                    changed[position] ^= 0x81;
                    fix_checksums(&mut changed);
                    (target.run)(&changed);
                }
            }
        }
    }
}
