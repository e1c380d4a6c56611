//! rocksmq's files, without RocksDB.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::ErrorKind;

use crate::common::{assert_same, channel, messages, number_id, read_all, rocksmq as queue, write};
use crate::conformance;

const KIND: QueueKind = QueueKind::RocksMq;
const LOG: &str = "000002.log";

#[tokio::test]
async fn rocksmq_is_a_queue() {
    let dir = tempfile::tempdir().unwrap();
    let mut numbers = 0..;
    conformance::run(KIND, 70 << 20, || queue(&dir.path().join(format!("{}/mq", numbers.next().unwrap())))).await;
}

/// The library in Milvus 2.3.5 wrote these files, driven by `rocksdb_shell.py`: a table with zstd, a table that deletes
/// two of its messages, and a log.
#[tokio::test]
async fn files_of_rocksdb_are_read() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/rocksdb-6.29.5");
    let read = read_all(&mut *queue(&path).reader(), &channel(1), KIND.start(), 0).await.unwrap();

    let lens = [2000, 2000, 1500, 1500, 1500, 1500, 16, 16];
    assert_eq!(read.len(), lens.len());
    for ((message, len), id) in read.iter().zip(lens).zip(471_413_771_599_347_598..) {
        assert_eq!(message.id, number_id(id));
        assert_eq!(message.payload, message.id.repeat(250)[..len]);
    }
}

#[tokio::test]
async fn new_files_get_the_permissions_of_the_volume() {
    for (volume_mode, file_mode) in [(0o777, 0o666), (0o2770, 0o660)] {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(volume_mode)).unwrap();
        write(&queue(&dir.path().join("mq")), &channel(1), &messages(KIND, 1, 3)).await.unwrap();

        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        for folder in ["mq", "mq_meta_kv"].map(|name| dir.path().join(name)) {
            assert_eq!(mode(&folder), volume_mode);
            assert!(fs::read_dir(folder).unwrap().all(|entry| mode(&entry.unwrap().path()) == file_mode));
        }
    }
}

#[tokio::test]
async fn missing_folder_is_an_error_for_a_reader() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().to_owned(), dir.path().join("mq")] {
        let error = queue(&path).reader().read(&channel(1), KIND.start(), 0).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Unavailable);
        assert!(queue(&path).is_empty(&[channel(1)]).await.unwrap());
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn incomplete_record_is_read_once_it_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mq");
    let all = messages(KIND, 1, 15);
    write(&queue(&path), &channel(1), &all).await.unwrap();
    let log = fs::read(path.join(LOG)).unwrap();

    let mut reader = queue(&path).reader();
    let block_ends = (1..=log.len() >> 15).flat_map(|block| (block << 15) - 8..(block << 15) + 8);
    for len in (0..20).chain(block_ends).chain([log.len() - 1]) {
        fs::write(path.join(LOG), &log[..len]).unwrap();
        let read = read_all(&mut *reader, &channel(1), KIND.start(), 1 << 20).await.unwrap();
        assert!(read.len() < all.len());
        assert_same(&read, &all[..read.len()]);
    }

    fs::write(path.join(LOG), [&log[..], &vec![0; 40_000]].concat()).unwrap();
    assert_same(&read_all(&mut *reader, &channel(1), KIND.start(), 1 << 20).await.unwrap(), &all);
}

#[tokio::test]
async fn damaged_log_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mq");
    write(&queue(&path), &channel(1), &messages(KIND, 1, 15)).await.unwrap();
    let log = fs::read(path.join(LOG)).unwrap();

    for range in [0..1, 4..5, 6..7, 100..101, 0..32 << 10, 32 << 10..64 << 10, log.len() - 1..log.len()] {
        let mut damaged = log.clone();
        damaged[range.clone()].fill(0);
        fs::write(path.join(LOG), damaged).unwrap();
        let error = read_all(&mut *queue(&path).reader(), &channel(1), KIND.start(), 1 << 20).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Damaged, "{range:?}");
        assert!(!queue(&path).is_empty(&[]).await.unwrap());
    }
}

#[tokio::test]
async fn writer_keeps_other_topics_and_refuses_foreign_ids() {
    let dir = tempfile::tempdir().unwrap();
    let queue = queue(&dir.path().join("mq"));
    let offsets = messages(QueueKind::Kafka, 1, 3);
    assert_eq!(write(&queue, &channel(1), &offsets).await.unwrap_err().kind, ErrorKind::Config);

    write(&queue, &channel(1), &messages(KIND, 1, 3)).await.unwrap();
    assert!(!queue.is_empty(&[channel(2)]).await.unwrap());
    assert_eq!(write(&queue, &channel(2), &[]).await.unwrap_err().kind, ErrorKind::NotEmpty);
}

#[tokio::test]
async fn restore_killed_while_it_switches_files_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mq");
    let all = messages(KIND, 1, 10);

    for step in 0..4 {
        write(&queue(&path), &channel(1), &all).await.unwrap();
        match step {
            0 => ["CURRENT", LOG].iter().try_for_each(|name| fs::remove_file(path.join(name))).unwrap(),
            1 => fs::rename(path.join(LOG), path.join("eyrie-restore.tmp")).unwrap(),
            2 => fs::write(path.join("000004.log"), fs::read(path.join(LOG)).unwrap()).unwrap(),
            _ => fs::write(path.join("MANIFEST-000003"), b"half").unwrap(),
        }
        write(&queue(&path), &channel(1), &all).await.unwrap();
        fs::remove_dir_all(&path).unwrap();
    }
}

#[tokio::test]
async fn old_queue_is_moved_aside() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mq");
    let old = messages(KIND, 1, 3);
    assert!(queue(&path).move_aside("old").await.unwrap().is_empty());

    // A link, like a mount point, must stay where it is.
    fs::create_dir(dir.path().join("volume")).unwrap();
    std::os::unix::fs::symlink("volume", &path).unwrap();
    write(&queue(&path), &channel(1), &old).await.unwrap();
    let moved = queue(&path).move_aside("old").await.unwrap();
    assert_eq!(moved, [path.join("mq.old"), dir.path().join("mq_meta_kv.old")]);

    assert!(queue(&path).is_empty(&[channel(1)]).await.unwrap());
    write(&queue(&path), &channel(1), &messages(KIND, 2, 3)).await.unwrap();
    assert_eq!(queue(&path).move_aside("old").await.unwrap_err().kind, ErrorKind::NotEmpty);
    assert_same(&read_all(&mut *queue(&moved[0]).reader(), &channel(1), KIND.start(), 0).await.unwrap(), &old);
}
