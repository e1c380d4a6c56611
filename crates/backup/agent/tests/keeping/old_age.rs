//! An archive that never expires, in simulated time: what its readers fetch, and what its history files keep.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_capture::maintenance::verify::{self, CheckDepth};
use eyrie_catalog::catalog::{FoundSegment, Remains, is_history_file};
use eyrie_catalog::limits::{CHECKPOINT_EVERY, HISTORY_OPEN_MAX, MERGE_SPAN_MS};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::{
    DamagedFile, Depth, Expired, FullTaken, Opened, Plain, RowFile, RowLogStart, RowMark, RowRange, RowsCut, Segment,
    Source, Stored, TailCut, TailRange, Verified,
};
use eyrie_catalog::rows::RowVerdict;
use eyrie_catalog::{
    ArchiveId, Catalog, Damage, Link, PointInTime, Reading, RecordBody, Revision, Seq, Sha256, StoredPath, TimelineId,
    UnixMillis, WriterId,
};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::FaultInjector;

use crate::common::open_without_keys;
use crate::common::sample::contents;

const LINE: TimelineId = TimelineId(1);
const STEPS_PER_DAY: i64 = 144;
const STEPS_PER_SNAPSHOT: i64 = 36;

/// A catalog as an agent leaves it after its merges: a segment and a row file every ten minutes, four snapshots a day.
struct Aging {
    bucket: Bucket,
    catalog: Catalog,
    log: RowLogStart,
    at: UnixMillis,
    steps: i64,
}

#[tokio::test]
async fn readers_of_an_old_archive_make_a_bounded_number_of_requests() {
    let ages: &[i64] = if std::env::var_os("EYRIE_LONG").is_some() { &[7, 36, 90, 365] } else { &[36] };
    let mut archive = Aging::open(ages[ages.len() - 1]).await;
    for days in ages {
        archive.age_to(*days).await;
        let (counted, calls) = FaultInjector::over(&archive.bucket);
        let bytes = Arc::new(AtomicU64::new(0));
        let counted = counted.with_meter(bytes.clone());
        let recent =
            open_without_keys(&counted).read_catalog_for(PointInTime::Latest, None).await.unwrap().whole().unwrap();

        let count = |action| calls.log().iter().filter(|call| call.action == action).count() as u64;
        let listings = count(Action::List);
        let reads = count(Action::Read);
        let bytes = bytes.load(Ordering::Relaxed);
        let records = recent.head().seq;
        let history = recent.history_files().count();
        let checkpoint = recent.checkpoint_file().1.len();
        println!(
            "{days} days: {records} records, {history} history files; {listings} listings, {reads} reads, {bytes} bytes; \
             a checkpoint has {checkpoint} bytes"
        );
        assert_eq!(recent.head(), archive.catalog.head());
        assert!(listings <= 65 && reads <= CHECKPOINT_EVERY + 16 && bytes < 5 << 20);
        assert!(calls.log().iter().all(|call| !call.key.ends_with(".history")));
        assert!(recent.current().tail.len() < HISTORY_OPEN_MAX + 3 * STEPS_PER_DAY as usize + history);

        let whole = read(&archive.bucket).await.whole().unwrap();
        assert_eq!(whole.current().tail.len() as i64, archive.steps);
        assert_eq!((recent.spans(), recent.protection()), (whole.spans(), whole.protection()));
        assert_eq!(recent.row_spans(recent.current()), whole.row_spans(whole.current()));
        assert!(whole.metadata_files().all(|file| recent.names(&file.path)), "retention would take it for an orphan");
    }

    // the search for the newest record does not end at a gap
    let head = archive.catalog.head();
    for seq in head.seq.0 - 700..head.seq.0 - 600 {
        archive.bucket.delete(names::record(Seq(seq)).as_str()).await.unwrap();
    }
    assert_eq!(unguarded::open(&archive.bucket).read_recent_catalog().await.unwrap().catalog.head(), head);
}

#[tokio::test]
async fn an_old_pin_costs_a_request_for_each_checkpoint_and_still_reveals_another_history() {
    let mut archive = Aging::open(20).await;
    archive.age_to(3).await;
    let pin = archive.catalog.head();
    archive.age_to(20).await;

    let (counted, calls) = FaultInjector::over(&archive.bucket);
    let reading = unguarded::open(&counted).unguarded().expecting(Some(pin)).read_recent_catalog().await.unwrap();
    assert_eq!((reading.damage, reading.catalog.head()), (Vec::new(), archive.catalog.head()));
    let reads = calls.log().iter().filter(|call| call.action == Action::Read).count() as u64;
    assert!(reads < 2 * CHECKPOINT_EVERY + 50 && archive.catalog.head().seq.0 - pin.seq.0 > 4 * reads, "{reads}");

    let damage = async |pin| {
        unguarded::open(&archive.bucket).unguarded().expecting(Some(pin)).read_recent_catalog().await.unwrap().damage
    };
    let other = Link { sha256: Sha256::of(b"another history"), ..pin };
    assert_eq!(damage(other).await, [Damage::Rewritten { seq: pin.seq }]);
    for seq in [pin.seq.next(), archive.catalog.checkpoints()[4].0] {
        let name = names::record(seq);
        let bucket = &archive.bucket;
        let bytes = bucket.read_max(name.as_str(), 1 << 20).await.unwrap();
        bucket.delete(name.as_str()).await.unwrap();
        assert_eq!(damage(pin).await, [Damage::Missing { from: seq, to: seq }]);
        bucket.put(name.as_str(), bytes).await.unwrap();
    }
}

#[tokio::test]
async fn a_daily_verification_lists_old_records_and_a_complete_one_reads_them() {
    let days = if std::env::var_os("EYRIE_LONG").is_some() { 365 } else { 24 };
    let mut archive = Aging::open(days).await;
    archive.age_to(days).await;
    let (counted, calls) = FaultInjector::over(&archive.bucket);
    let find_damage = async |check_depth| -> Vec<String> {
        let report = verify::verify(&unguarded::open(&counted), check_depth, &Reporter::none()).await.unwrap();
        report.catalog.into_iter().map(|finding| finding.what).collect()
    };

    assert_eq!(find_damage(CheckDepth::Structure).await, [""; 0]);
    let is_record = |key: &str| names::record_seq(key).is_some();
    let reads = calls.log().iter().filter(|call| call.action == Action::Read && is_record(&call.key)).count();
    println!("{days} days: {} records, {reads} reads of them", archive.catalog.head().seq);
    assert!(reads < 3700, "{reads}");

    // 2049 is the last record of one portion, and the first of the next
    let changed = Seq(2049);
    let lost = Seq(4200);
    let checkpoint = archive.catalog.checkpoints()[1].0;
    for name in [names::record(changed), names::checkpoint(checkpoint)] {
        archive.bucket.put(name.as_str(), "other bytes").await.unwrap();
    }
    archive.bucket.delete(names::record(lost).as_str()).await.unwrap();
    assert_eq!(find_damage(CheckDepth::Structure).await, [Damage::Missing { from: lost, to: lost }.to_string()]);
    let all = find_damage(CheckDepth::Data).await;
    let is_named = |seq: Seq| all.iter().any(|what| what.contains(&format!(" {seq} ")));
    assert!(all.len() == 3 && [changed, lost, checkpoint].into_iter().all(is_named), "{all:?}");
}

#[tokio::test]
async fn history_files_follow_damage_and_retention() {
    let mut archive = Aging::open(10).await;
    let whole = archive.age_without_history(10).await;
    let bucket = &archive.bucket;
    let log = archive.log.began_ms;
    let mut writer = Writer::open(bucket, &opened(), &OpenOptions::default()).await.unwrap();
    reach_checkpoint(&mut writer).await;
    assert_eq!(writer.catalog().unloaded_history().count(), 2);
    assert_eq!(
        read(bucket).await.whole().unwrap().metadata_files().collect::<Vec<_>>(),
        whole.metadata_files().collect::<Vec<_>>()
    );

    let old = PointInTime::Revision(Revision(25));
    assert_eq!(
        open_without_keys(bucket).read_catalog_for(old, None).await.unwrap().catalog.unloaded_history().count(),
        0
    );

    // each reader applies a record that changes closed entries
    let path = whole.current().tail[&Revision(21)].segment.stored.path.clone();
    let damaged = vec![DamagedFile { path, what: "a test".into(), uses: Vec::new() }];
    let full = Seq(2);
    let up_to = Revision(30);
    let depth = Depth::Data;
    let unnamed = Vec::new();
    let found =
        Verified { full, up_to, depth, ok: false, files: 1, bytes: 1, damaged, unnamed, addendum: None, took_ms: 1 };
    writer.append(RecordBody::Verified(found)).await.unwrap();
    let recent = unguarded::open(bucket).read_recent_catalog().await.unwrap().whole().unwrap();
    assert_eq!((recent.runs(recent.current())[0].to, recent.spans()), (Revision(20), writer.catalog().spans()));

    reach_checkpoint(&mut writer).await;
    let tails = vec![TailRange { timeline: LINE, first: Revision(11), last: Revision(60) }];
    let rows = vec![RowRange { timeline: LINE, log, first: 0, last: 4 }];
    writer.append(RecordBody::Expired(Expired { tails, rows, ..Expired::default() })).await.unwrap();
    assert_eq!(writer.catalog().unswept().next().unwrap().1.files.len(), 10);
    reach_checkpoint(&mut writer).await;
    let after = read(bucket).await.whole().unwrap();
    assert_eq!((after.current().tail.len(), after.current().rows.files().count()), (1435, 1435));
    let files =
        contents(bucket).await.into_iter().map(|(name, bytes)| (StoredPath::new(name).unwrap(), bytes.to_vec()));
    assert_eq!(after.inspect(after.records_from(), &files.collect(), None), []);

    // a retired file is deleted with the last checkpoint that needs it
    let records_before = writer.catalog().checkpoint().map(|link| link.seq);
    writer.append(RecordBody::Expired(Expired { records_before, ..Expired::default() })).await.unwrap();
    let deleted = &writer.catalog().unswept().last().unwrap().1.files;
    assert!(deleted.len() == 3 && deleted.iter().all(|file| is_history_file(&file.path)), "{deleted:?}");
}

#[tokio::test]
async fn a_lost_history_file_costs_only_its_revisions() {
    let mut archive = Aging::open(12).await;
    archive.age_to(12).await;
    let lost = archive.catalog.history_files().next().unwrap().path.clone();
    archive.bucket.delete(lost.as_str()).await.unwrap();

    let Reading { catalog, damage } = read(&archive.bucket).await;
    assert!(matches!(&damage[..], [Damage::Checkpoint { what, .. }] if what.contains(lost.as_str())), "{damage:?}");
    let is_restorable = |revision| catalog.verdict(catalog.current(), Revision(revision)).is_restorable();
    assert_eq!([10, 25, 370, 12_000].map(is_restorable), [true, false, true, true]);
}

#[tokio::test]
async fn a_rebuild_selects_the_longest_log_and_has_rows_up_to_the_checkpoint() {
    let mut archive = Aging::open(2).await;
    let checkpoint = Catalog::of_checkpoint_file(&archive.age_without_history(1).await.checkpoint_file().1);
    let lost = archive.age_without_history(2).await;
    let line = lost.current();

    let found = |segment: Segment| FoundSegment {
        timeline: LINE,
        previous: segment.plain.sha256,
        segment,
        pauses: Vec::new(),
        ends: Vec::new(),
    };
    let mut segments: Vec<FoundSegment> = line.tail.values().map(|piece| found(piece.segment.clone())).collect();
    // a killed writer has left a longer segment that nothing continues
    segments.push(found(Segment { last: Revision(25), ..segments[0].segment.clone() }));
    // the snapshot of revision 370 is one of a replaced source
    segments[35].ends.push((Revision(370), Sha256::of(b"other changes")));
    let remains = Remains {
        holds: Vec::new(),
        keys: Vec::new(),
        archive: lost.archive().clone(),
        last_record: lost.head().seq,
        sealed_to: Vec::new(),
        source: opened().source,
        fulls: line.fulls.values().map(|full| (LINE, full.taken.clone())).collect(),
        segments,
        row_files: line.rows.files().map(|one| one.file.stored.path.clone()).collect(),
        checkpoint,
    };

    let rebuilt = Catalog::rebuild(&remains, WriterId::new("guest").unwrap(), UnixMillis::now()).unwrap();
    assert_eq!((rebuilt.runs(rebuilt.current()), rebuilt.fulls().len()), (lost.runs(line), 7));
    let rows = |revision| rebuilt.verdict(rebuilt.current(), Revision(revision)).rows;
    assert_eq!(rows(1000), Some(RowVerdict::Archived));
    assert!(matches!(rows(2000), Some(RowVerdict::Gap { .. })) && rebuilt.head().seq > lost.head().seq);
}

impl Aging {
    /// The archive ends an hour ago if it gets `days` days.
    async fn open(days: i64) -> Self {
        let at = UnixMillis(UnixMillis::now().0 - (days * STEPS_PER_DAY + 6) * MERGE_SPAN_MS);
        let id = ArchiveId::new("old").unwrap();
        let writer = WriterId::new("agent").unwrap();
        let draft = Catalog::open(id, writer, at, opened()).unwrap();
        let bucket = Bucket::memory();
        bucket.put(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();
        let log = RowLogStart {
            began_ms: at,
            from: Revision(10),
            queue: "kafka".into(),
            is_streaming: false,
            lacks_until_ms: None,
        };
        Self { bucket, catalog: Catalog::begin(draft).unwrap(), log, at, steps: 0 }
    }

    async fn age_to(&mut self, days: i64) {
        while self.steps < days * STEPS_PER_DAY {
            self.step().await;
            if self.catalog.checkpoint_due() {
                self.checkpoint().await;
            }
        }
    }

    /// As a migrated archive is.
    async fn age_without_history(&mut self, days: i64) -> Catalog {
        while self.steps < days * STEPS_PER_DAY {
            self.step().await;
        }
        self.catalog.clone()
    }

    async fn step(&mut self) {
        let revision = 10 + 10 * self.steps;
        let part = self.steps.cast_unsigned();
        let before = self.at;
        if self.steps % STEPS_PER_SNAPSHOT == 0 {
            self.write(snapshot(Revision(revision), before)).await;
        }
        self.steps += 1;
        self.at.0 += MERGE_SPAN_MS;

        let first = Revision(revision + 1);
        let last = Revision(revision + 10);
        let at = self.at;
        let stored = file(names::tail(LINE, first, last, "0a1b2c3d", Encoding::default()).unwrap());
        let sha256 = Sha256(stored.hash.bytes());
        let plain = Plain { len: 30_000, sha256 };
        let hash = Some(sha256);
        let segment = Segment {
            first,
            last,
            first_at_ms: before,
            last_at_ms: at,
            events: 10,
            end: hash,
            followed_as: hash,
            plain,
            stored,
            inline: None,
        };
        let cut = TailCut {
            segment,
            mirrored_to: None,
            up_to_date_ms: Some(at),
            milvus: None,
            peaks: Vec::new(),
            rows: None,
        };
        self.write(RecordBody::TailCut(cut)).await;

        let stored = file(names::rows(LINE, part, part, "0a1b2c3d").unwrap());
        let file = RowFile {
            first: part,
            last: part,
            oldest_ms: before,
            before_ms: before,
            newest_ms: at,
            is_encrypted: false,
            head: plain,
            stored,
        };
        let mark = RowMark {
            complete_ts: None,
            parts: part + 1,
            newest_ms: at,
            complete_ms: at,
            until_ms: at,
            revision: last,
            checkpoint_ms: before,
            ..RowMark::default()
        };
        self.write(RecordBody::RowsCut(RowsCut { log: self.log.clone(), file: Some(file), mark })).await;
    }

    /// What [`Writer`] does, which can't write records of the past.
    async fn checkpoint(&mut self) {
        while let Some(closing) = self.catalog.next_closing("0a1b2c3d").unwrap() {
            self.bucket.put(closing.path.as_str(), closing.bytes).await.unwrap();
            self.write(closing.record).await;
        }
        self.catalog.unload_history();
        let (name, bytes) = self.catalog.checkpoint_file();
        let record = self.catalog.checkpoint_record(&bytes);
        self.bucket.put(name.as_str(), bytes).await.unwrap();
        self.write(record).await;
    }

    async fn write(&mut self, what: RecordBody) {
        let draft = self.catalog.draft(self.catalog.writer(), self.at, what).unwrap();
        self.bucket.put(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();
        self.catalog.commit(draft).unwrap();
    }
}

/// Appends records without an effect until the writer has written a checkpoint.
async fn reach_checkpoint(writer: &mut Writer) {
    let stored = eyrie_catalog::record::TailStored { timeline: LINE, segments: Vec::new() };
    let before = writer.catalog().checkpoint();
    while writer.catalog().checkpoint() == before {
        writer.append(RecordBody::TailStored(stored.clone())).await.unwrap();
    }
}

async fn read(bucket: &Bucket) -> Reading {
    unguarded::open(bucket).read_catalog().await.unwrap()
}

fn opened() -> Opened {
    let source = Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
    Opened { source, sealed_to: Vec::new(), program: None }
}

fn file(path: StoredPath) -> Stored {
    Stored { len: 4000, hash: Sha256::of(path.as_str().as_bytes()).into(), path, locked_until_ms: None }
}

fn snapshot(revision: Revision, taken_at_ms: UnixMillis) -> RecordBody {
    let stored = file(names::full(LINE, revision, "0a1b2c3d", Encoding::default()).unwrap());
    RecordBody::FullTaken(FullTaken {
        revision,
        taken_at_ms,
        compact_revision: Revision(1),
        raft_term: 2,
        keys: 300,
        milvus_roots: Some(vec!["by-dev".into()]),
        end: Some(Sha256(stored.hash.bytes())),
        milvus: None,
        auth: None,
        setup: None,
        members: Vec::new(),
        plain: Plain { len: 100_000, sha256: Sha256(stored.hash.bytes()) },
        stored,
    })
}
