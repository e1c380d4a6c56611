//! Archives of several days, for tests of retention and replicas.

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::index::store_sorted;
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_capture::maintenance::verify::{CheckDepth, Report, verify};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::{ObjectsMirrored, Plain, Stored};
use eyrie_catalog::{
    Catalog, Completeness, Line, Period, Policy, RecordBody, ReferencedRange, Revision, Sha256, SourcePath, TimelineId,
};
use eyrie_object_storage::bucket::Bucket;

use super::sample::{HOUR, Sample, entry};

/// Length of each packed object.
pub(crate) const LEN: usize = 2000;

/// An archive with a snapshot, an object and two segments for each day. Day 0 has the revisions 10 to 20.
pub(crate) async fn days(days: std::ops::Range<i64>) -> Sample {
    let mut sample = Sample::open(12 * 24).await;
    for day in days {
        add_day(&mut sample, day).await;
    }
    sample
}

pub(crate) async fn add_day(sample: &mut Sample, day: i64) {
    let revision = 10 + day * 10;
    sample.now.0 += 23 * HOUR;
    sample.full(revision).await;
    sample.objects(&[(&format!("files/day-{day}"), revision, Some(revision + 9))]).await;
    sample.cut(revision + 1, revision + 5).await;
    sample.cut(revision + 6, revision + 10).await;
    sample.verified().await;
}

pub(crate) fn short_policy() -> Policy {
    Policy { fulls: Vec::new(), keep_last: 1, tail: Period::hours(30), min_age: Period::hours(1), ..Policy::default() }
}

pub(crate) async fn read(bucket: &Bucket) -> Catalog {
    unguarded::open(bucket).read_catalog().await.unwrap().whole().unwrap()
}

pub(crate) fn state(catalog: &Catalog, revision: i64) -> Completeness {
    catalog.verdict(catalog.timeline(TimelineId(1)).unwrap(), Revision(revision)).state
}

pub(crate) async fn assert_intact(bucket: &Bucket) -> Report {
    let report = check(bucket).await;
    assert!(report.is_well(), "{report:#?}");
    report
}

/// An archive of a week, with packs that a short retention leaves unused, mostly unused and mostly used.
pub(crate) async fn aged() -> (Sample, [String; 3]) {
    let mut sample = days(0..1).await;
    let old = Some(15);
    let unused = add_pack(&mut sample, &[("u1", 10, old), ("u2", 10, old)]).await;
    let sparse = add_pack(&mut sample, &[("s1", 10, None), ("s2", 10, old), ("s3", 10, old), ("s4", 10, old)]).await;
    let dense = add_pack(&mut sample, &[("d1", 10, None), ("d2", 10, None), ("d3", 10, old)]).await;
    for day in 1..6 {
        add_day(&mut sample, day).await;
    }
    (sample, [unused, sparse, dense])
}

/// Records objects in one pack, with the revisions that need them. Returns the pack's name.
pub(crate) async fn add_pack(sample: &mut Sample, objects: &[(&str, i64, Option<i64>)]) -> String {
    let mut pack = PackWriter::default();
    let mut lines = Vec::new();
    for (name, from, to) in objects {
        let content: Vec<u8> = name.bytes().cycle().take(LEN).collect();
        let source = SourcePath::new(*name).unwrap();
        let len = LEN as u64;
        let sha256 = Sha256::of(&content);
        let path = names::object(&source, Encoding::default()).unwrap();
        let stored = Stored { path, len, hash: sha256.into(), locked_until_ms: None };
        let uses = vec![ReferencedRange { timeline: TimelineId(1), from: Revision(*from), to: to.map(Revision) }];
        let entry = entry(source, Plain { len, sha256 }, stored, sample.catalog.lived_at(sample.now), uses);
        lines.push(Line::Mirrored(pack.add(&entry, &content).unwrap()));
    }
    let name = names::pack(pack.id()).to_string();
    pack.store(&sample.bucket).await.unwrap();

    let piece = store_sorted(&sample.bucket, &sample.catalog, lines.into_iter()).await.unwrap();
    let bytes = (objects.len() * LEN) as u64;
    let objects = objects.len() as u64;
    let record =
        ObjectsMirrored { piece, objects, bytes, stored_bytes: bytes, mirrored_to: None, repaired: Vec::new() };
    sample.write(RecordBody::ObjectsMirrored(record)).await;
    name
}

pub(crate) async fn check(bucket: &Bucket) -> Report {
    verify(&unguarded::open(bucket), CheckDepth::Data, &Reporter::none()).await.unwrap()
}
