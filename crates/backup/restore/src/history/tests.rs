use std::time::Duration;

use eyrie_archive::config::Config;
use eyrie_archive::limits::RECORDS_LISTED_MAX;
use eyrie_archive::rows::{Part, encode_message};
use eyrie_archive::segment;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::{self, upload};
use eyrie_catalog::limits::CHECKPOINT_EVERY;
use eyrie_catalog::record::{self, FullTaken, Opened, RowFile, RowLogStart, RowMark, RowsCut, TailCut};
use eyrie_catalog::{Reading, RecordBody, Sha256, TimelineId, names};
use eyrie_disk::bbolt::Extent;
use eyrie_disk::snapshot::{Export, Source};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_queues::Message;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_state::record::POSITION_KEY_LEN;
use eyrie_state::{LogIndex, TableFault, Term};
use tokio::time::Instant;

use super::*;
use crate::collection::undo::{UnusualRequests, list_written_seconds};

const LINE: TimelineId = TimelineId(1);
const BEGAN_MS: UnixMillis = UnixMillis(1_700_000_000_000);
const ROUND_TRIPS_MAX: u64 = 40;
/// The period of one merged file.
const MERGED_SECS: i64 = 600;

/// An archive with one segment and one file of the row log for every ten minutes, as merges leave it.
struct AgedArchive {
    bucket: Bucket,
    writer: Writer,
    row_files: Vec<RowFile>,
    /// The newest revision, its time, and the hash of its segment.
    revision: Revision,
    at_ms: UnixMillis,
    segment_hash: [u8; 32],
}

/// The content of a snapshot without keys.
struct EmptyStore;

#[tokio::test(start_paused = true)]
async fn the_command_takes_a_bounded_number_of_round_trips_for_five_and_fifty_hours() {
    let state = tempfile::tempdir().unwrap();
    let mut config =
        Config { archive: BucketConfig::new(BucketUrl::File(state.path().join("unused"))), ..Config::default() };
    config.state = Some(state.path().to_owned());

    for hours in [5, 50] {
        let mut aged = AgedArchive::write(hours).await;
        for _ in 0..MERGED_SECS {
            aged.add_period(1).await;
        }
        aged.lengthen_catalog().await;
        let (bucket, faults) = FaultInjector::over(&aged.bucket);
        faults.delay_transfers(Duration::from_secs(1));
        faults.delay_listings(Duration::from_secs(1));

        // the steps of `eyrie history`, with a run of deletes for which it offers an undo
        let archive = unguarded::open(&bucket);
        let began = Instant::now();
        let reading = archive.read_catalog().await.unwrap();
        list_written_seconds(&config, &archive).await;
        let (history, entries) = read_history(&archive, &reading).await;
        UnusualRequests::find(&archive, &reading, &describe_deletes(aged.at_ms)).await;
        let round_trips = began.elapsed().as_secs();

        println!("{hours} hours: {round_trips} round trips");
        assert!(round_trips <= ROUND_TRIPS_MAX, "{hours} hours: {round_trips} round trips");
        assert_eq!(history.position.map(|position| position.revision), Some(aged.revision));
        assert!(entries.is_empty(), "{entries:?}");
    }
}

#[tokio::test]
async fn a_lost_file_among_those_read_ahead_is_reported_at_its_time() {
    let aged = AgedArchive::write(2).await;
    let lost = &aged.row_files[7];
    aged.bucket.delete(lost.stored.path.as_str()).await.unwrap();

    let archive = unguarded::open(&aged.bucket);
    let (_, entries) = read_history(&archive, &archive.read_catalog().await.unwrap()).await;
    let found: Vec<_> = entries.iter().map(|entry| (entry.what.names(), entry.at.at_ms, entry.at.revision)).collect();
    assert_eq!(found, [(["gap", "found"], lost.oldest_ms, Revision(8))]);
}

#[test]
fn a_new_timeline_is_called_a_restore_only_by_its_cause() {
    let at = Position { timeline: LINE, revision: Revision(1), at_ms: BEGAN_MS };
    let detail = "timeline 2 begins: the source is empty";
    let what = EntryContent::Interruption { kind: "restore", action: "found", detail: detail.into() };

    assert_eq!(HistoryEntry::new(at, None, false, what).text, detail);
}

async fn read_history(archive: &Archive, reading: &Reading) -> (History, Vec<HistoryEntry>) {
    let mut history = History::new(archive.clone(), HistoryQuery::default(), &reading.catalog).unwrap();
    let mut entries = Vec::new();
    history.advance(&reading.catalog, &mut |entry: HistoryEntry| entries.push(entry)).await.unwrap();
    (history, entries)
}

/// A run of ten seconds.
fn describe_deletes(until_ms: UnixMillis) -> WriteRun {
    WriteRun {
        timeline: LINE,
        before_ms: UnixMillis(until_ms.0 - 10_000),
        until_ms,
        collection: "birds".into(),
        database: None,
        rows: 1000,
        collection_id: Some(CollectionId(1)),
        is_upsert: false,
    }
}

impl AgedArchive {
    async fn write(hours: i64) -> Self {
        let source = record::Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let bucket = Bucket::memory();
        let writer = Writer::open(&bucket, &opened, &OpenOptions::default()).await.unwrap();
        let mut aged = Self {
            bucket,
            writer,
            row_files: Vec::new(),
            revision: Revision(1),
            at_ms: BEGAN_MS,
            segment_hash: [0; 32],
        };

        aged.add_snapshot().await;
        for _ in 0..hours * 3600 / MERGED_SECS {
            aged.add_period(MERGED_SECS).await;
        }
        aged
    }

    async fn add_period(&mut self, secs: i64) {
        self.revision = self.revision.next();
        self.at_ms = UnixMillis(self.at_ms.0 + secs * 1000);
        self.add_segment().await;
        self.add_rows(UnixMillis(self.at_ms.0 - 500)).await;
    }

    /// Adds records until a reader must search for the newest, and has the most to read after the checkpoint.
    async fn lengthen_catalog(&mut self) {
        loop {
            let catalog = self.writer.catalog();
            let head = catalog.head().seq.0;
            let checkpoint = catalog.checkpoint().map_or(0, |link| link.seq.0);
            if head > RECORDS_LISTED_MAX as u64 && head - checkpoint >= CHECKPOINT_EVERY - 2 {
                return;
            }
            self.mark_rows(None).await;
        }
    }

    async fn add_snapshot(&mut self) {
        let mut content: Vec<u8> = Vec::new();
        Export::plan(EmptyStore).unwrap().write_to(&mut content).unwrap();
        let name = |encoding| names::full(LINE, Revision(1), "aged", encoding);
        let packed = upload::bytes(&self.bucket, &Recipients::none(), name, content.into()).await.unwrap();

        let taken = FullTaken {
            revision: Revision(1),
            taken_at_ms: BEGAN_MS,
            compact_revision: Revision(0),
            raft_term: 2,
            keys: 0,
            milvus_roots: None,
            end: None,
            members: Vec::new(),
            plain: packed.plain,
            stored: packed.stored,
            milvus: None,
            auth: None,
            setup: None,
        };
        self.writer.append(RecordBody::FullTaken(taken)).await.unwrap();
    }

    async fn add_segment(&mut self) {
        let revision = self.revision;
        let at_ms = self.at_ms;
        let changes = RevisionChanges { revision, received_at: at_ms, events: vec![Event::Delete { key: "a".into() }] };
        let content = segment::Segment { previous: self.segment_hash, revisions: vec![changes] }.encode();
        self.segment_hash = Sha256::of(&content).0;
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
        self.writer.append(RecordBody::TailCut(cut)).await.unwrap();
    }

    async fn add_rows(&mut self, at_ms: UnixMillis) {
        let message = Message { id: Bytes::new(), properties: Default::default(), payload: "rows".into() };
        let mut content = Vec::new();
        encode_message(&mut content, "dml_0", HybridTs::default(), &message);

        let number = self.row_files.len() as u64;
        let part = Part { number, oldest_ms: at_ms, newest_ms: at_ms, content, ..Part::default() };
        let file =
            eyrie_archive::unguarded::row_files::write(&self.bucket, &Recipients::none(), LINE, part).await.unwrap();
        self.row_files.push(file.clone());
        self.mark_rows(Some(file)).await;
    }

    /// Records that the row log ends with its last file.
    async fn mark_rows(&mut self, file: Option<RowFile>) {
        let began_ms = BEGAN_MS;
        let from = Revision(1);
        let log = RowLogStart { began_ms, from, queue: "kafka".into(), is_streaming: true, lacks_until_ms: None };
        let parts = self.row_files.len() as u64;
        let newest_ms = self.row_files.last().unwrap().newest_ms;
        let mark = RowMark { parts, newest_ms, complete_ms: newest_ms, ..RowMark::default() };
        self.writer.append(RecordBody::RowsCut(RowsCut { log, file, mark })).await.unwrap();
    }
}

impl Source for EmptyStore {
    fn history_extent(&self) -> Result<Extent, TableFault> {
        Ok(Extent { records: 0, bytes: 0, key_len_max: POSITION_KEY_LEN + 1 })
    }

    fn history(&self, _: &mut dyn FnMut(eyrie_state::Position, bool, &[u8]) -> bool) -> Result<(), TableFault> {
        Ok(())
    }

    fn small(&self, _: eyrie_state::Bucket, _: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        Ok(())
    }

    fn applied(&self) -> (LogIndex, Term) {
        (LogIndex(1), Term(1))
    }
}
