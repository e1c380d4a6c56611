use std::time::Duration;

use eyrie_archive::record::{self, FullTaken, Opened, RowFile, RowLogStart, RowMark, RowsCut, TailCut};
use eyrie_archive::{ArchiveId, RecordBody, TimelineId, WriterId, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;
use tokio::time::Instant;

use super::*;
use crate::repository::rows::Part;
use crate::repository::{segment, upload};

const LINE: TimelineId = TimelineId(1);
const BEGAN_MS: UnixMillis = UnixMillis(1_700_000_000_000);

/// An archive with one segment and one file of the row log for every ten minutes, as merges leave it.
struct AgedArchive {
    bucket: Bucket,
    catalog: Catalog,
    row_files: Vec<RowFile>,
}

#[tokio::test(start_paused = true)]
async fn fifty_hours_take_as_few_round_trips_as_five() {
    // 256 files come in one round trip
    for (hours, round_trips) in [(5, 2), (50, 4)] {
        let aged = AgedArchive::write(hours).await;
        let (bucket, faults) = FaultInjector::over(&aged.bucket);
        faults.delay_transfers(Duration::from_secs(1));

        let began = Instant::now();
        let (history, entries) = aged.read_history(&bucket).await;
        assert_eq!((began.elapsed().as_secs(), faults.calls()), (round_trips, 2 * aged.row_files.len()));
        assert_eq!(history.position.map(|position| position.revision), Some(Revision(1 + hours * 6)));
        assert!(entries.is_empty(), "{entries:?}");
    }
}

#[tokio::test]
async fn a_lost_file_among_those_read_ahead_is_reported_at_its_time() {
    let aged = AgedArchive::write(2).await;
    let lost = &aged.row_files[7];
    aged.bucket.delete(lost.stored.path.as_str()).await.unwrap();

    let (_, entries) = aged.read_history(&aged.bucket).await;
    let found: Vec<_> = entries.iter().map(|entry| (entry.what.names(), entry.at.at_ms, entry.at.revision)).collect();
    assert_eq!(found, [(["gap", "found"], lost.oldest_ms, Revision(8))]);
}

impl AgedArchive {
    async fn write(hours: i64) -> Self {
        let source = record::Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let writer = WriterId::new("elsewhere:1:a").unwrap();
        let draft = Catalog::open(ArchiveId::new("aged").unwrap(), writer, BEGAN_MS, opened).unwrap();
        let catalog = Catalog::begin(draft).unwrap();
        let mut aged = Self { bucket: Bucket::memory(), catalog, row_files: Vec::new() };

        aged.add_snapshot().await;
        for number in 1..=hours * 6 {
            let at_ms = UnixMillis(BEGAN_MS.0 + number * 600_000);
            aged.add_segment(Revision(1 + number), at_ms).await;
            aged.add_rows(UnixMillis(at_ms.0 - 1000)).await;
        }
        aged
    }

    async fn read_history(&self, bucket: &Bucket) -> (History, Vec<HistoryEntry>) {
        let mut history = History::new(Archive::of(bucket), HistoryQuery::default(), &self.catalog).unwrap();
        let mut entries = Vec::new();
        history.advance(&self.catalog, &mut |entry: HistoryEntry| entries.push(entry)).await.unwrap();
        (history, entries)
    }

    /// It has no Milvus, and so is never read.
    async fn add_snapshot(&mut self) {
        let name = |encoding| names::full(LINE, Revision(1), "aged", encoding);
        let packed = upload::bytes(&self.bucket, &Recipients::none(), name, "a snapshot".into()).await.unwrap();
        self.record(RecordBody::FullTaken(FullTaken {
            revision: Revision(1),
            taken_at_ms: BEGAN_MS,
            compact_revision: Revision(0),
            raft_term: 2,
            keys: 0,
            milvus_roots: Some(Vec::new()),
            end: None,
            members: Vec::new(),
            plain: packed.plain,
            stored: packed.stored,
            milvus: None,
            auth: None,
            setup: None,
        }));
    }

    async fn add_segment(&mut self, revision: Revision, at_ms: UnixMillis) {
        let changes = RevisionChanges { revision, received_at: at_ms, events: vec![Event::Delete { key: "a".into() }] };
        let content = segment::Segment { previous: [0; 32], revisions: vec![changes] }.encode();
        let name = |encoding| names::tail(LINE, revision, revision, "aged", encoding);
        let packed = upload::bytes(&self.bucket, &Recipients::none(), name, content.into()).await.unwrap();

        let segment = record::Segment {
            first: revision,
            last: revision,
            first_at_ms: at_ms,
            last_at_ms: at_ms,
            events: 1,
            end: None,
            followed_as: None,
            inline: None,
            plain: packed.plain,
            stored: packed.stored,
        };
        let cut =
            TailCut { segment, mirrored_to: None, up_to_date_ms: None, milvus: None, peaks: Vec::new(), rows: None };
        self.record(RecordBody::TailCut(cut));
    }

    async fn add_rows(&mut self, at_ms: UnixMillis) {
        let number = self.row_files.len() as u64;
        let part = Part { number, oldest_ms: at_ms, newest_ms: at_ms, content: vec![0], ..Part::default() };
        let file = crate::repository::rows::write(&self.bucket, &Recipients::none(), LINE, part).await.unwrap();
        self.row_files.push(file.clone());

        let (began_ms, from) = (BEGAN_MS, Revision(1));
        let log = RowLogStart { began_ms, from, queue: "kafka".into(), is_streaming: true, lacks_until_ms: None };
        let mark = RowMark { parts: number + 1, newest_ms: at_ms, complete_ms: at_ms, ..RowMark::default() };
        self.record(RecordBody::RowsCut(RowsCut { log, file: Some(file), mark }));
    }

    fn record(&mut self, what: RecordBody) {
        let draft = self.catalog.draft(self.catalog.writer(), BEGAN_MS, what).unwrap();
        self.catalog.commit(draft).unwrap();
    }
}
