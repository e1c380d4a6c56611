use std::time::Duration;

use eyrie_catalog::TimelineId;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_queues::Message;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;
use tokio::time::Instant;

use super::*;
use crate::damage;
use crate::rows::{self, Part};
use crate::unguarded::row_files;

const ROUND_TRIP: Duration = Duration::from_secs(1);
const LARGE_LEN: usize = ROWS_SMALL_FILE_LEN_MAX as usize + 1;

#[tokio::test(start_paused = true)]
async fn files_are_downloaded_once_and_side_by_side_for_all_readings() {
    for (count, len, round_trips) in [(20, 10, 1), (200, 10, 1), (20, LARGE_LEN, 1), (200, LARGE_LEN, 4)] {
        let memory = Bucket::memory();
        let folder = tempfile::tempdir().unwrap();
        let cache = RowCache::default();
        let files = write_files(&memory, count, len).await;
        let (archive, faults) = FaultInjector::over(&memory);
        faults.delay_transfers(ROUND_TRIP);

        let began = Instant::now();
        for _ in 0..3 {
            let fetched = cache.clone().fetch(&archive, folder.path(), list_stored(&files)).await;
            assert_all_are_read(&fetched, &files, len).await;
        }
        assert_eq!((began.elapsed().as_secs(), faults.calls()), (round_trips, files.len()), "{count} of {len} bytes");
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_merged_file_of_several_blocks_is_downloaded_once() {
    let memory = Bucket::memory();
    let folder = tempfile::tempdir().unwrap();
    let cache = RowCache::default();
    let merged = row_files::merge(memory.clone(), TimelineId(1), write_files(&memory, 5, 300_000).await).await.unwrap();
    let (archive, faults) = FaultInjector::over(&memory);

    for _ in 0..2 {
        let fetched = cache.fetch(&archive, folder.path(), vec![merged.stored.clone()]).await;
        let expected: Vec<Bytes> = (0..5).map(|number| payload_of(number, 300_000)).collect();
        assert!(read_payloads(&fetched, &merged).await.unwrap() == expected);
    }
    assert_eq!(faults.calls(), 1);
}

#[tokio::test]
async fn files_without_room_are_read_all_the_same() {
    let archive = Bucket::memory();
    let folder = tempfile::tempdir().unwrap();
    let files = write_files(&archive, 10, 1000).await;
    let largest = files.iter().map(|file| file.stored.len).max().unwrap();

    for (path, cached) in [(folder.path().to_owned(), 3), (folder.path().join("missing"), 0)] {
        let fetched = RowCache::default().fetch_within(&archive, &path, list_stored(&files), 3 * largest).await;
        assert_eq!(fetched.cached.len(), cached);
        assert_all_are_read(&fetched, &files, 1000).await;
    }
}

#[tokio::test]
async fn damage_is_reported_by_every_reading_that_does_not_use_the_replica() {
    let archive = Bucket::memory();
    let folder = tempfile::tempdir().unwrap();
    let cache = RowCache::default();
    let files = write_files(&archive, 3, 1000).await;
    let path = files[1].stored.path.as_str();
    let mut content = archive.read(path).await.unwrap().to_vec();

    let replica = Bucket::memory();
    let mut with_replica = archive.clone();
    replica.put("intact", content.clone()).await.unwrap();
    with_replica.substitute(path, &replica, "intact");
    content[500] ^= 1;
    archive.put(path, content).await.unwrap();

    for _ in 0..2 {
        let fetched = cache.fetch(&archive, folder.path(), list_stored(&files)).await;
        assert_eq!(fetched.cached.len(), 2);
        assert!(damage::is_damage(&read_payloads(&fetched, &files[1]).await.unwrap_err()));

        let fetched = cache.fetch(&with_replica, folder.path(), list_stored(&files)).await;
        assert_eq!(fetched.cached.len(), 3);
        assert_all_are_read(&fetched, &files, 1000).await;
    }
}

/// Files with one message each.
async fn write_files(archive: &Bucket, count: u64, len: usize) -> Vec<RowFile> {
    let mut files = Vec::new();
    for number in 0..count {
        let message = Message { id: Bytes::new(), properties: BTreeMap::new(), payload: payload_of(number, len) };
        let mut part = Part { number, ..Part::default() };
        rows::encode_message(&mut part.content, "dml_0", HybridTs(number), &message);
        files.push(row_files::write(archive, &Recipients::none(), TimelineId(1), part).await.unwrap());
    }
    files
}

/// Bytes that no compression shrinks.
fn payload_of(number: u64, len: usize) -> Bytes {
    let mut payload = vec![0; len];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut payload);
    payload.into()
}

fn list_stored(files: &[RowFile]) -> Vec<Stored> {
    files.iter().map(|file| file.stored.clone()).collect()
}

async fn assert_all_are_read(fetched: &FetchedRows, files: &[RowFile], len: usize) {
    for file in files {
        assert!(read_payloads(fetched, file).await.unwrap() == [payload_of(file.first, len)], "{}", file.first);
    }
}

async fn read_payloads(fetched: &FetchedRows, file: &RowFile) -> Result<Vec<Bytes>> {
    let identities = Identities::default();
    let mut parts = fetched.open(&identities, file).await?;
    let mut payloads = Vec::new();
    while let Some(messages) = parts.next().await? {
        payloads.extend(messages.into_iter().map(|(_, message)| message.payload));
    }
    Ok(payloads)
}
