//! Woodpecker's objects, as this crate writes them.

use std::path::Path;

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{ErrorKind, Message, Needs, Queue, QueueConfig};
use eyrie_object_storage::bucket::Bucket;

use crate::common::{assert_same, channel, messages, read_all, woodpecker as queue, woodpecker_id, write};
use crate::conformance;

const KIND: QueueKind = QueueKind::Woodpecker;

fn local_queue(folder: &Path) -> Queue {
    Queue::new(&QueueConfig::LocalWoodpecker { path: folder.to_owned() }, None).unwrap()
}

#[derive(PartialEq, prost::Message)]
struct LogKey {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "8")]
    truncated_segment: i64,
    #[prost(int64, tag = "9")]
    truncated_entry: i64,
}

#[derive(PartialEq, prost::Message)]
struct SegmentKey {
    #[prost(int64, tag = "1")]
    number: i64,
    #[prost(int32, tag = "4")]
    state: i32,
    #[prost(int64, tag = "6")]
    last_entry: i64,
}

#[tokio::test]
async fn woodpecker_is_a_queue() {
    conformance::run(KIND, 70 << 20, || queue(&Bucket::memory())).await;
}

#[tokio::test]
async fn woodpecker_on_a_volume_is_a_queue() {
    let dir = tempfile::tempdir().unwrap();
    let mut count = 0;
    conformance::run(KIND, 70 << 20, || {
        count += 1;
        local_queue(&dir.path().join(count.to_string()))
    })
    .await;
}

#[tokio::test]
async fn a_file_of_a_newer_version_is_read_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let all = messages(KIND, 1, 3);
    let queue = local_queue(dir.path());
    write(&queue, &channel(1), &all).await.unwrap();

    // the header is a checksum, a type, a length, and 16 bytes that begin with the version
    let file = dir.path().join("1/0/data.log");
    let mut content = std::fs::read(&file).unwrap();
    content[9] = 7;
    let checksum = crc32fast::hash(&content[4..25]);
    content[..4].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(&file, content).unwrap();

    let batch = queue.reader().read(&channel(1), KIND.start(), 1 << 30).await.unwrap();
    assert_same(&batch.messages, &all);
    eyrie_test_support::assert_says!(batch.warning.unwrap(), "version_is_unknown", 7);
}

#[tokio::test]
async fn a_file_that_is_cut_at_any_byte_gives_its_whole_blocks_and_is_continued() {
    let dir = tempfile::tempdir().unwrap();
    let shrink = |message: Message| Message { payload: message.id.clone(), ..message };
    let all: Vec<_> = messages(KIND, 1, 9).into_iter().map(shrink).collect();
    let queue = local_queue(dir.path());
    let file = dir.path().join("1/0/data.log");
    write(&queue, &channel(1), &all).await.unwrap();
    let intact = std::fs::read(&file).unwrap();

    for len in 0..intact.len() {
        std::fs::remove_dir_all(dir.path().join("1/1")).unwrap();
        std::fs::write(&file, &intact[..len]).unwrap();
        let read = read_all(&mut *queue.reader(), &channel(1), KIND.start(), 0).await.unwrap();
        assert!([0, 5, 7].contains(&read.len()), "{len} bytes");
        assert_same(&read, &all[..read.len()]);

        write(&queue, &channel(1), &all).await.unwrap();
        assert!(std::fs::read(&file).unwrap() == intact, "{len} bytes");
    }
}

#[tokio::test]
async fn damage_in_a_file_is_an_error_and_not_its_end() {
    let all = messages(KIND, 1, 14);
    // the first segment is completed, and the second is not
    for name in ["1/0/data.log", "1/1/data.log"] {
        let dir = tempfile::tempdir().unwrap();
        write(&local_queue(dir.path()), &channel(1), &all).await.unwrap();
        let intact = std::fs::read(dir.path().join(name)).unwrap();
        for position in [0, 10, 30, 60, 500] {
            let mut damaged = intact.clone();
            damaged[position] ^= 1;
            std::fs::write(dir.path().join(name), damaged).unwrap();
            let read = local_queue(dir.path()).reader().read(&channel(1), KIND.start(), usize::MAX).await;
            assert_eq!(read.map(drop).unwrap_err().kind, ErrorKind::Damaged, "{name} at {position}");
        }
    }
}

#[tokio::test]
async fn keys_describe_a_log_that_begins_in_a_segment_and_has_an_empty_one() {
    let ids = [(5, 3), (5, 4), (7, 0)].map(|(segment, entry)| woodpecker_id(segment, entry));
    let all: Vec<_> =
        messages(KIND, 1, 3).into_iter().zip(ids).map(|(message, id)| Message { id, ..message }).collect();
    let (names, values): (Vec<_>, Vec<_>) =
        write(&queue(&Bucket::memory()), &channel(9), &all).await.unwrap().keys.into_iter().unzip();

    assert_eq!(names, ["logs/dml_9", "logs/dml_9/segments/5", "logs/dml_9/segments/6", "logs/dml_9/segments/7"]);
    let log: LogKey = prost::Message::decode(values[0].as_deref().unwrap()).unwrap();
    assert_eq!(log, LogKey { id: 9, truncated_segment: 5, truncated_entry: 2 });
    for (value, (number, state, last_entry)) in values[1..].iter().zip([(5, 2, 4), (6, 2, -1), (7, 0, -1)]) {
        let segment: SegmentKey = prost::Message::decode(value.as_deref().unwrap()).unwrap();
        assert_eq!(segment, SegmentKey { number, state, last_entry });
    }
}

#[tokio::test]
async fn a_log_for_a_service_has_only_sealed_segments_also_after_an_interruption() {
    let needs = Needs { seals_woodpecker: true, woodpecker_servers: vec!["server-a".into()], ..Needs::default() };
    let bucket = Bucket::memory();
    let all = messages(KIND, 1, 10);
    let sealing = queue(&bucket).with_needs(needs);
    let mut dry = sealing.dry_writer(&[channel(1)]);
    for part in all.chunks(5) {
        dry.append(&channel(1), part.to_vec()).await.unwrap();
    }
    let planned = dry.finish().await.unwrap();

    for (number, last_entry) in [(0, 6), (1, 2)] {
        let (_, value) = planned.keys.iter().find(|(name, _)| name.ends_with(&format!("segments/{number}"))).unwrap();
        let value = value.as_deref().unwrap();
        let segment: SegmentKey = prost::Message::decode(value).unwrap();
        assert_eq!(segment, SegmentKey { number, state: 3, last_entry });
        assert!(value.ends_with(b"server-a"));
    }

    assert_eq!(write(&sealing, &channel(1), &all).await.unwrap(), planned);
    assert_eq!(write(&sealing, &channel(1), &all).await.unwrap(), planned);
    bucket.delete("files/wp/1/1/footer.blk").await.unwrap();
    assert_eq!(write(&sealing, &channel(1), &all).await.unwrap(), planned);
}

#[tokio::test]
async fn writer_refuses_gaps_and_objects_that_would_hide_later_writes() {
    let all = messages(KIND, 1, 10);
    for missing in [3, 7] {
        let with_gap = [&all[..missing], &all[missing + 1..]].concat();
        assert_eq!(write(&queue(&Bucket::memory()), &channel(1), &with_gap).await.unwrap_err().kind, ErrorKind::Config);
    }

    for name in ["1/5.blk", "1/0.blk", "4/0.blk"] {
        let bucket = Bucket::memory();
        bucket.put(&format!("files/wp/1/{name}"), "F").await.unwrap();
        assert_eq!(write(&queue(&bucket), &channel(1), &all).await.unwrap_err().kind, ErrorKind::NotEmpty, "{name}");
    }
}

#[tokio::test]
async fn restore_killed_after_any_object_is_repeated() {
    let all = messages(KIND, 1, 16);
    let names = ["0/0.blk", "0/1.blk", "0/footer.blk", "1/0.blk", "1/1.blk", "1/footer.blk", "2/0.blk", "2/1.blk"];
    for kept in 0..names.len() {
        let bucket = Bucket::memory();
        write(&queue(&bucket), &channel(1), &all).await.unwrap();
        for name in &names[kept..] {
            bucket.delete(&format!("files/wp/1/{name}")).await.unwrap();
        }
        assert_eq!(write(&queue(&bucket), &channel(1), &all).await.unwrap().keys.len(), 4);
    }
}

#[tokio::test]
async fn a_log_that_was_emptied_in_an_active_segment_begins_with_its_next_block() {
    let bucket = Bucket::memory();
    let all = messages(KIND, 1, 14);
    write(&queue(&bucket), &channel(1), &all).await.unwrap();
    let read_without = async |names: &[&str], from: &[u8]| {
        for name in names {
            bucket.delete(&format!("files/wp/1/{name}")).await.unwrap();
        }
        read_all(&mut *queue(&bucket).reader(), &channel(1), from, 1).await.unwrap()
    };

    assert_eq!(read_without(&["1/0.blk", "1/footer.blk"], &all[7].id).await, [], "block 0 may be on its way");

    let rest = read_without(&["0/0.blk", "0/1.blk", "0/footer.blk"], KIND.start()).await;
    assert!((1..7).contains(&rest.len()) && all.ends_with(&rest));
    assert_eq!(read_without(&[], &all[7].id).await, rest);
}

#[tokio::test]
async fn a_reader_notices_that_milvus_has_restarted_without_its_last_block() {
    let bucket = Bucket::memory();
    let restarted = Bucket::memory();
    let all = messages(KIND, 1, 14);
    write(&queue(&bucket), &channel(1), &all[..7]).await.unwrap();
    let mut reader = queue(&bucket).reader();
    read_all(&mut *reader, &channel(1), KIND.start(), usize::MAX).await.unwrap();

    write(&queue(&restarted), &channel(1), &[&all[..2], &all[7..]].concat()).await.unwrap();
    for name in ["0/0.blk", "0/footer.blk", "1/0.blk"].map(|name| format!("files/wp/1/{name}")) {
        bucket.put(&name, restarted.read(&name).await.unwrap()).await.unwrap();
    }
    assert_eq!(reader.read(&channel(1), &all[6].id, usize::MAX).await.unwrap().messages[0].id, all[7].id);
}

#[tokio::test]
async fn deleted_segment_ends_the_batch_and_damage_is_an_error() {
    let bucket = Bucket::memory();
    let all = messages(KIND, 1, 21);
    write(&queue(&bucket), &channel(1), &all).await.unwrap();
    let read = async |from: &[u8]| queue(&bucket).reader().read(&channel(1), from, usize::MAX).await;

    for name in ["files/wp/1/1/1.blk", "files/wp/1/1/footer.blk", "files/wp/1/2/0.blk"] {
        let intact = bucket.read(name).await.unwrap();
        for position in [0, 5, 20, intact.len() - 1] {
            let mut damaged = intact.to_vec();
            damaged[position] ^= 1;
            bucket.put(name, damaged).await.unwrap();
            assert_eq!(read(KIND.start()).await.unwrap_err().kind, ErrorKind::Damaged, "{name} at {position}");
        }
        bucket.put(name, intact).await.unwrap();
    }

    bucket.delete("files/wp/1/1/1.blk").await.unwrap();
    assert_eq!(read(KIND.start()).await.unwrap_err().kind, ErrorKind::Damaged);

    // Without its footer, the segment may still get the missing block.
    bucket.delete("files/wp/1/1/footer.blk").await.unwrap();
    let waiting = read(KIND.start()).await.unwrap();
    assert_same(&waiting.messages, &all[..10]);
    assert!(!waiting.is_at_end);

    bucket.delete("files/wp/1/1/0.blk").await.unwrap();
    let before_gap = read(KIND.start()).await.unwrap();
    assert_same(&before_gap.messages, &all[..7]);
    assert!(!before_gap.is_at_end);
    for from in [&all[6].id, &all[8].id] {
        assert_same(&read_all(&mut *queue(&bucket).reader(), &channel(1), from, 0).await.unwrap(), &all[14..]);
    }
}
