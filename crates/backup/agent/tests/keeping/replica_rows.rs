//! The row log in a replica.

use eyrie_archive::unguarded::upload;
use eyrie_capture::maintenance::replica::CopyReport;
use eyrie_catalog::record::{ChannelMark, RowFile, RowLogStart, RowMark, RowsCut, RowsMerged};
use eyrie_catalog::rows::RowGap;
use eyrie_catalog::{Catalog, RecordBody, Revision, Seq, TimelineId, UnixMillis, names};
use eyrie_object_storage::crypto::Recipients;

use super::replica::{copier, expire_origin, run};
use crate::common::days::{add_day, assert_intact, days, read, short_policy};
use crate::common::sample::{Sample, contents, hasty};

const LOG: UnixMillis = UnixMillis(1);

#[tokio::test]
async fn the_replica_follows_cuts_ticks_and_merges() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    for part in 0..4 {
        cut(&mut origin, part, 20).await;
        if part == 2 {
            merge(&mut origin, 0, 2).await;
        }
        run(&mut copier).await;
        assert_same_rows(&read(&replica).await, &origin.catalog);

        let ticks = RowMark { complete_ms: time_of(part, 500), ..mark(part, 20) };
        origin.write(RecordBody::RowsCut(RowsCut { log: start(), file: None, mark: ticks })).await;
        if part == 1 {
            assert_eq!(run(&mut copier).await.files, 0);
            assert_same_rows(&read(&replica).await, &origin.catalog);
        }
    }
    run(&mut copier).await;
    assert_intact(&replica).await;

    let before = contents(&replica).await;
    assert_eq!(run(&mut copier).await, CopyReport::default());
    assert_eq!(contents(&replica).await, before);
}

#[tokio::test]
async fn each_archive_keeps_rows_by_its_own_retention() {
    let mut origin = days(0..1).await;
    let long = hasty();
    let short = hasty();
    let mut copiers = [copier(&origin.bucket, &long), copier(&origin.bucket, &short)];
    for day in 0..8_i64 {
        cut(&mut origin, day.unsigned_abs(), 20 + day * 10).await;
        add_day(&mut origin, day + 1).await;
        for copier in &mut copiers {
            run(copier).await;
        }
    }
    copiers[1].record(assert_intact(&short).await.records()).await.unwrap();
    copiers[1].expire(&short_policy()).await.unwrap();
    assert_eq!(run(&mut copiers[1]).await.files, 0);
    assert!(row_files(&read(&short).await) < 8);

    expire_origin(&mut origin).await;
    run(&mut copiers[0]).await;
    assert!(row_files(&origin.catalog) < 8);
    assert_eq!(row_files(&read(&long).await), 8);
    assert_intact(&long).await;
}

#[tokio::test]
async fn a_damaged_merged_file_replaces_no_intact_part() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    cut(&mut origin, 0, 20).await;
    run(&mut copier(&origin.bucket, &replica)).await;
    cut(&mut origin, 1, 20).await;
    let merged = merge(&mut origin, 0, 1).await.stored.path;
    let good = origin.bucket.read(merged.as_str()).await.unwrap();
    origin.bucket.put(merged.as_str(), vec![0; good.len()]).await.unwrap();

    assert_eq!(run(&mut copier(&origin.bucket, &replica)).await.unusable.len(), 1);
    let catalog = read(&replica).await;
    let reach = catalog.row_reach(catalog.current(), Revision(20), Some(time_of(0, 0)), time_of(1, 0)).unwrap();
    assert_eq!((reach.files.len(), reach.complete_ms, reach.gap), (1, time_of(0, 0), Some(RowGap::Missing)));
    assert_intact(&replica).await;

    origin.bucket.put(merged.as_str(), good).await.unwrap();
    run(&mut copier(&origin.bucket, &replica)).await;
    assert_same_rows(&read(&replica).await, &origin.catalog);
}

/// All but the numbers of the records must be equal.
fn assert_same_rows(replica: &Catalog, origin: &Catalog) {
    let [replica, origin] = [replica, origin].map(|catalog| {
        let mut rows = catalog.current().rows.clone();
        rows.logs.iter_mut().flat_map(|log| &mut log.files).for_each(|one| one.seq = Seq::FIRST);
        rows
    });
    assert_eq!(replica, origin);
}

fn row_files(catalog: &Catalog) -> usize {
    catalog.current().rows.files().count()
}

async fn cut(sample: &mut Sample, part: u64, revision: i64) {
    let file = Some(store(sample, part, part).await);
    sample.write(RecordBody::RowsCut(RowsCut { log: start(), file, mark: mark(part, revision) })).await;
}

async fn merge(sample: &mut Sample, first: u64, last: u64) -> RowFile {
    let file = store(sample, first, last).await;
    sample.write(RecordBody::RowsMerged(RowsMerged { log: LOG, file: file.clone() })).await;
    file
}

async fn store(sample: &Sample, first: u64, last: u64) -> RowFile {
    let name = |_| names::rows(TimelineId(1), first, last, "sample");
    let content = format!("parts {first} to {last}").into();
    let packed = upload::bytes(&sample.bucket, &Recipients::none(), name, content).await.unwrap();
    let oldest_ms = time_of(first, 0);
    let before_ms = time_of(first, -1000);
    let newest_ms = time_of(last, 0);
    RowFile {
        first,
        last,
        oldest_ms,
        before_ms,
        newest_ms,
        is_encrypted: false,
        head: packed.plain,
        stored: packed.stored,
    }
}

fn start() -> RowLogStart {
    RowLogStart { began_ms: LOG, from: Revision(10), queue: "kafka".into(), is_streaming: false, lacks_until_ms: None }
}

/// The mark after a part, all of whose messages Milvus has flushed.
fn mark(part: u64, revision: i64) -> RowMark {
    let at = time_of(part, 0);
    let channel =
        ChannelMark { name: "dml_0".into(), since_ms: LOG, id: Vec::new(), time: None, complete_ms: at, queue: None };
    let revision = Revision(revision);
    let channels = vec![channel];
    RowMark {
        complete_ts: None,
        parts: part + 1,
        newest_ms: at,
        complete_ms: at,
        revision,
        checkpoint_ms: at,
        channels,
        ..RowMark::default()
    }
}

/// One part a second.
fn time_of(part: u64, offset_ms: i64) -> UnixMillis {
    UnixMillis(10_000 + part.cast_signed() * 1000 + offset_ms)
}
