//! A damaged object index is rebuilt from its other files and the bucket, without losing anything that a retained
//! revision needs, in listings or to retention.

use bytes::Bytes;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::{read_index, rebuild};
use eyrie_capture::maintenance::requests;
use eyrie_capture::maintenance::verify::{CheckDepth, Report, verify};
use eyrie_capture::objects::repair;
use eyrie_catalog::record::{ObjectsMirrored, Stored, WriterTookOver};
use eyrie_catalog::retention::{ByUse, Period, Policy, plan, plan_objects};
use eyrie_catalog::{
    Catalog, Entry, Index, PointInTime, RecordBody, RestoreRequest, Revision, Scope, Sha256, StoredPath, UnixMillis,
    WriterId, names,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};

use crate::common::open_without_keys;
use crate::common::sample::{HOUR, Sample, contents, copy_of};

/// Three index files and two chains; the names have unusual characters.
async fn archive(sample: &mut Sample) {
    sample.full(10).await;
    sample.objects(&[("files/a", 10, Some(15)), ("files/b.zst", 12, None), ("files/c d%.age", 11, Some(40))]).await;
    sample.cut(11, 20).await;
    sample.objects(&[("files/e", 21, None), ("files/f", 21, Some(22))]).await;
    sample.full(20).await;
    sample.objects(&[("files/ü", 21, None)]).await;
    sample.cut(21, 40).await;
    sample.verified().await;
}

async fn look(bucket: &Bucket) -> Report {
    verify(&unguarded::open(bucket), CheckDepth::Data, &Reporter::none()).await.unwrap()
}

async fn mended(bucket: &Bucket, keys: &Identities) -> eyrie_archive::Result<(Catalog, Index)> {
    let mut writer = Writer::join(bucket, &OpenOptions::default()).await.unwrap();
    let milvus = crate::common::sample::hasty();
    for name in ["files/a", "files/b.zst", "files/c d%.age", "files/e", "files/f", "files/ü"] {
        milvus.with_any_name().put(name, format!("the object {name}")).await.unwrap();
    }
    let index = rebuild::read_or_rebuild(&mut writer, Some(&milvus.with_any_name()), keys, &Reporter::none()).await?;
    assert_eq!(index, read_index(bucket, writer.catalog()).await.unwrap(), "what is recorded is what was found");
    Ok((writer.catalog().clone(), index))
}

/// An entry without the revisions that need it.
fn what(entry: &Entry) -> (String, u64, String, String) {
    let stored = format!("{} {} {}", entry.stored.path, entry.stored.len, entry.stored.hash);
    (entry.source.to_string(), entry.len, entry.hash.to_string(), stored)
}

/// Checks that every retained revision needs at least the same objects as before.
fn must_cover(new: &Index, old: &Index, catalog: &Catalog) {
    for entry in old.entries() {
        let found = new.get(entry.source.as_str()).unwrap_or_else(|| panic!("{} is lost", entry.source));
        assert_eq!(what(&found), what(&entry));
        for line in catalog.timelines() {
            let revisions = catalog.runs(line).into_iter().flat_map(|run| run.from.0..=run.to.0).map(Revision);
            for at in revisions {
                let needs = |entry: &Entry| entry.uses.iter().any(|one| one.meets(line.id, at, at));
                assert!(!needs(&entry) || needs(&found), "{} at revision {at}: {found:?}", entry.source);
            }
        }
    }
}

#[tokio::test]
async fn any_pieces_that_are_damaged_or_gone_are_made_good() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let whole = contents(&sample.bucket).await;
    let before = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let pieces: Vec<String> = sample.catalog.pieces().map(|(_, piece)| piece.stored.path.to_string()).collect();
    assert_eq!((pieces.len(), before.len()), (3, 6));
    for which in 1..8_u32 {
        for missing in [false, true] {
            let bucket = copy_of(&whole).await;
            for (_, piece) in pieces.iter().enumerate().filter(|(at, _)| which & (1 << at) != 0) {
                match missing {
                    true => bucket.delete(piece).await.unwrap(),
                    false => bucket.put(piece, flipped(&whole[piece])).await.unwrap(),
                };
            }
            let report = look(&bucket).await;
            assert!(report.is_index_damaged() && report.damaged_files == u64::from(which.count_ones()), "{report:#?}");
            let (catalog, index) = mended(&bucket, &Identities::default()).await.unwrap();
            must_cover(&index, &before, &catalog);
            assert_eq!(index.len(), before.len());
            let report = look(&bucket).await;
            assert!(report.is_well() && report.verdicts.iter().all(|one| one.ok), "{report:#?}");
            // it is rebuilt only once
            let head = catalog.head();
            assert_eq!(rebuilt_twice(&bucket).await, head.seq.next(), "only the new writer wrote something");
        }
    }
}

/// An index file is lost together with an object that is only in it, or also in another one.
#[tokio::test]
async fn an_object_that_is_lost_with_its_piece_is_missed() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let whole = contents(&sample.bucket).await;
    let pieces: Vec<String> = sample.catalog.pieces().map(|(_, piece)| piece.stored.path.to_string()).collect();
    let before = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let everything = |catalog: &Catalog, revision: i64| {
        let ask =
            RestoreRequest { at: PointInTime::Revision(Revision(revision)), timeline: None, scope: Scope::Everything };
        catalog.resolve(ask).map(drop).map_err(|why| why.to_string())
    };
    assert_eq!(everything(&sample.catalog, 40), Ok(()), "the sample is whole");
    for object in whole.keys().filter(|name| name.starts_with("objects/")) {
        for piece in &pieces {
            let bucket = copy_of(&whole).await;
            bucket.delete(object).await.unwrap();
            bucket.delete(piece).await.unwrap();
            let (catalog, index) = mended(&bucket, &Identities::default()).await.unwrap();
            // an object in another index file is still in the index, and the verification reports it
            let report = look(&bucket).await;
            let mut writer = Writer::join(&bucket, &OpenOptions::default()).await.unwrap();
            requests::append_results(&mut writer, report.records()).await.unwrap();
            let damaged = report.damaged_objects();
            assert_eq!(index.len() + usize::from(damaged.is_empty()), 6, "{object}, {piece}");
            assert_eq!(catalog.current().holes.len(), usize::from(damaged.is_empty()), "{object}, {piece}");
            for revision in [20, 40] {
                let why = everything(writer.catalog(), revision);
                let at = Revision(revision);
                let needs = |entry: &Entry| entry.uses.iter().any(|one| one.meets(catalog.current().id, at, at));
                let needed =
                    before.entries().any(|entry| entry.stored.path.as_str() == object.as_str() && needs(&entry));
                assert!(
                    why.is_err() || !needed,
                    "{object} is not there, nor is {piece}; revision {revision} is promised"
                );
            }
        }
    }
}

async fn rebuilt_twice(bucket: &Bucket) -> eyrie_catalog::Seq {
    mended(bucket, &Identities::default()).await.unwrap().0.head().seq
}

fn flipped(bytes: &Bytes) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    bytes
}

/// A list of removals is lost before none, some, or all of its files were deleted.
#[tokio::test]
async fn a_lost_list_of_removals_removes_nothing_that_is_needed() {
    let mut sample = Sample::open(50 * 24).await;
    archive(&mut sample).await;
    sample.now.0 += 40 * HOUR;
    sample.cut(41, 41).await;
    sample.full(41).await;
    sample.verified().await;
    let index = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let hour = Period::hours(1);
    let policy = Policy { keep_last: 1, fulls: Vec::new(), tail: hour, min_age: hour, ..Policy::default() };
    let later = UnixMillis(sample.now.0 + 40 * HOUR);
    let planned = plan(&sample.catalog, &policy, later).unwrap();
    let objects = plan_objects(&planned, &index, &ByUse { current: sample.catalog.current().id });
    let gone: Vec<String> = objects.removed.iter().map(|entry| entry.stored.path.to_string()).collect();
    assert_eq!(gone.len(), 3, "{gone:?}");
    sample.expire(planned.record(), &objects).await;
    let whole = contents(&sample.bucket).await;
    let kept = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let list = sample.catalog.pieces().find(|(_, piece)| piece.removes).unwrap().1.stored.path.to_string();
    for deleted in 0..=gone.len() {
        let bucket = copy_of(&whole).await;
        bucket.put(&list, "x").await.unwrap();
        for name in &gone[..deleted] {
            bucket.delete(name).await.unwrap();
        }
        let (catalog, index) = mended(&bucket, &Identities::default()).await.unwrap();
        must_cover(&index, &kept, &catalog);
        assert_eq!(index.len(), kept.len() + gone.len() - deleted, "what is still there is in the index again");
        assert!(catalog.unswept().all(|(_, rest)| rest.objects.is_none()), "nobody deletes by a list that is lost");
        let report = look(&bucket).await;
        assert!(report.is_well(), "{deleted} deleted: {report:#?}");
    }
}

/// The file has 520 MiB of lines that are padded with spaces, so that the test takes little time and memory.
#[tokio::test]
async fn an_index_file_of_any_size_is_read() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let before = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let line = r#"{"used":{"source":"files/a","timeline":2,"from":7}}"#;
    let frame = |text: String| zstd::encode_all(text.as_bytes(), 1).unwrap();
    let long_line = frame(format!("{}{line}\n", " ".repeat(1 << 20)));
    let file = [frame("{\"index\":1}\n".into()), long_line.repeat(520)].concat();

    let path = StoredPath::new("index/000000000009-large.jsonl.zst").unwrap();
    let piece = Stored { path, len: file.len() as u64, hash: Sha256::of(&file).into(), locked_until_ms: None };
    sample.bucket.put(piece.path.as_str(), file).await.unwrap();
    let record =
        ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired: Vec::new() };
    sample.write(RecordBody::ObjectsMirrored(record)).await;

    let index = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    assert_eq!(index.get("files/a").unwrap().uses.len(), before.get("files/a").unwrap().uses.len() + 1);
}

#[tokio::test]
async fn a_checkpoint_of_any_size_is_read() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let (name, bytes) = sample.catalog.checkpoint_file();
    let state = &bytes["{\"state\":".len()..bytes.len() - ",\"sha256\":\"\"}\n".len() - 64];
    let padded = [state, " ".repeat(65 << 20).as_bytes()].concat();
    let file =
        [b"{\"state\":", &padded[..], format!(",\"sha256\":\"{}\"}}\n", Sha256::of(&padded)).as_bytes()].concat();
    let record = sample.catalog.checkpoint_record(&file);
    sample.bucket.put(name.as_str(), file).await.unwrap();
    sample.write(record).await;

    let reading = unguarded::open(&sample.bucket).read_catalog().await.unwrap();
    assert_eq!(reading.whole().unwrap(), sample.catalog);
}

#[tokio::test]
async fn a_writer_passes_over_an_unusable_checkpoint() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let checkpoint = sample.checkpoint().await;
    sample.bucket.put(names::checkpoint(checkpoint).as_str(), vec![b' '; 1 << 20]).await.unwrap();

    let writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    assert_eq!(writer.catalog().spans(), sample.catalog.spans());
    assert_eq!(unguarded::open(&sample.bucket).read_catalog().await.unwrap().damage, []);
}

#[tokio::test]
async fn a_backup_continues_after_a_guest_and_does_not_wait_for_one() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let options = OpenOptions::default();
    let results = look(&sample.bucket).await.records();
    // a writer of the same process counts as dead, like one that has been silent for long
    let mut backup = Writer::join(&sample.bucket, &options).await.unwrap();
    requests::record(&open_without_keys(&sample.bucket), results.clone()).await.unwrap();

    backup.append(results[0].clone()).await.unwrap();
    let catalog = unguarded::open(&sample.bucket).read_catalog().await.unwrap().whole().unwrap();
    assert_eq!(&catalog, backup.catalog());
    assert_eq!(catalog.verifications().len(), 1 + results.len() + 1);

    // a guest on another machine has just written
    let guest = WriterId::new("elsewhere:2:b:guest").unwrap();
    let took_over = WriterTookOver {
        accepted: Vec::new(),
        retention: None,
        fence: catalog.fence() + 1,
        was: backup.me().clone(),
        why: String::new(),
        sealed_to: Vec::new(),
        program: None,
    };
    let draft = catalog.draft(&guest, crate::common::sample::now(), RecordBody::WriterTookOver(took_over)).unwrap();
    sample.bucket.put(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();
    Writer::join(&sample.bucket, &options).await.unwrap();
}

#[tokio::test]
async fn a_takeover_succeeds_against_a_busy_writer() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let result = look(&sample.bucket).await.records().remove(0);
    let mut busy = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    let options = OpenOptions { take_over: true, ..OpenOptions::default() };

    // the new writer must repeat its first write, and the busy one uses the pause
    let (slow, faults) = FaultInjector::over(&sample.bucket);
    unguarded::open(&slow).read_catalog().await.unwrap();
    let reads = faults.calls();
    faults.restart_count();
    (1..=2).for_each(|call| faults.at(reads + call, Fault::Busy));
    let write = async {
        while faults.calls() <= reads {
            tokio::task::yield_now().await;
        }
        busy.append(result.clone()).await
    };
    let (new, written) = tokio::join!(Writer::join(&slow, &options), write);

    written.unwrap();
    new.unwrap();
    busy.append(result).await.unwrap_err();
}

#[tokio::test]
async fn a_sealed_archive_needs_a_key_only_for_what_no_piece_names() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    let recipient = keygen(&file, "today").unwrap().to_string();
    let keys = Identities::parse(&std::fs::read_to_string(&file).unwrap()).unwrap();
    let mut sample = Sample::open(50).await;
    sample.seal_to = Recipients::parse([recipient.as_str()]).unwrap();
    archive(&mut sample).await;
    let before = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let piece = sample.catalog.pieces().nth(1).unwrap().1.stored.path.to_string();
    sample.bucket.delete(&piece).await.unwrap();
    let head = unguarded::open(&sample.bucket).read_catalog().await.unwrap().catalog.head().seq;
    let why = mended(&sample.bucket, &Identities::default()).await.unwrap_err().to_string();
    assert!(why.contains(&piece) && why.contains("--repair --identity"), "{why}");
    let after = unguarded::open(&sample.bucket).read_catalog().await.unwrap().catalog;
    assert_eq!(after.head().seq, head.next(), "nothing but the new writer was recorded");
    let (catalog, index) = mended(&sample.bucket, &keys).await.unwrap();
    must_cover(&index, &before, &catalog);
    assert!(look(&sample.bucket).await.is_well());
}

#[tokio::test]
async fn an_answer_that_is_cut_off_is_no_damage() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let whole = contents(&sample.bucket).await;
    let (counted, faults) = FaultInjector::over(&copy_of(&whole).await);
    mended(&counted, &Identities::default()).await.unwrap();
    for call in 1..=faults.calls() {
        for fault in [Fault::Truncated, Fault::Busy, Fault::Reset, Fault::Denied] {
            let bucket = copy_of(&whole).await;
            let (faulty, faults) = FaultInjector::over(&bucket);
            faults.at(call, fault);
            let Ok(mut writer) = Writer::join(&faulty, &OpenOptions::default()).await else { continue };
            let _ = rebuild::read_or_rebuild(&mut writer, None, &Identities::default(), &Reporter::none()).await;
            let merged = writer.catalog().superseded().count();
            assert_eq!(merged, 0, "{fault:?} at call {call} was taken for damage");
        }
    }
}

#[tokio::test]
async fn damaged_objects_are_copied_again_and_those_that_are_nowhere_are_named() {
    let mut sample = Sample::open(50).await;
    archive(&mut sample).await;
    let milvus = crate::common::sample::hasty();
    for name in ["files/a", "files/e"] {
        milvus.put(name, format!("the object {name}")).await.unwrap();
    }
    for name in ["objects/files/a", "objects/files/e", "objects/files/f"] {
        sample.bucket.put(name, "corrupt").await.unwrap();
    }
    let damaged = look(&sample.bucket).await.damaged_objects();
    assert_eq!(damaged.len(), 3);
    let mut writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    let repaired = repair::objects(&mut writer, &milvus, 2, &damaged).await.unwrap();
    assert_eq!((repaired.copied, &repaired.gone[..], &repaired.failed[..]), (2, &["files/f".to_owned()][..], &[][..]));
    let left = look(&sample.bucket).await;
    assert_eq!(left.damaged_objects(), ["files/f"]);
    assert!(left.notes.is_empty(), "counts are right: {:?}", left.notes);
}
