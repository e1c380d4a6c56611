//! Plans for restore, verification and merges, and the object index.

use std::collections::BTreeMap;

use eyrie_catalog::{
    Entry, Index, Line, LivedMillis, PointInTime, ReferencedRange, RestoreRequest, Revision, Scope, SourcePath,
    StoredPath, TimelineId,
    index::{Proof, decode_piece, encode_piece},
    limits::PLANNED_COPIES_LISTED_MAX,
    names,
    record::Depth,
    replica::{ObjectScope, Unusable, plan_objects},
    restore::{RestoreSteps, Step},
    verify::{Coverage, Listing, verify_plan},
};
use eyrie_test_support::{assert_says, phrase, says};

use crate::common;
use crate::common::{Archive, hash};

fn path(text: &str) -> SourcePath {
    SourcePath::new(text).unwrap()
}

fn entry(source: &str, len: u64, uses: &[(i64, Option<i64>)]) -> Entry {
    let source = path(source);
    let stored = common::stored(names::object(&source, names::Encoding { zstd: true, age: true }).unwrap());
    let one = |(from, to): &(i64, Option<i64>)| ReferencedRange {
        timeline: TimelineId(1),
        from: Revision(*from),
        to: to.map(Revision),
    };
    let uses = uses.iter().map(one).collect();
    Entry {
        hash: hash(source.as_str()).into(),
        source,
        len,
        stored,
        lived_ms: LivedMillis(5),
        uses,
        ..common::unused_object()
    }
}

fn index(entries: &[Entry]) -> Index {
    let mut index = Index::new();
    let lines: Vec<Line> = entries.iter().cloned().map(Line::Mirrored).collect();
    index.apply(&lines);
    index
}

fn archive() -> Archive {
    let mut archive = Archive::open();
    archive.full(10);
    archive.cut(11, 20);
    archive.full(20);
    archive.cut_mirrored(21, 30, Some(30));
    archive
}

#[test]
fn a_restore_reads_the_full_the_tail_and_the_objects_that_are_not_there() {
    let archive = archive();
    let ask = RestoreRequest { at: PointInTime::Revision(Revision(25)), timeline: None, scope: Scope::Everything };
    let target = archive.catalog.resolve(ask).unwrap();
    let mut plan = RestoreSteps::new(&target, &["m1".to_string(), "m2".to_string()], eyrie_text::ArchiveFlags::NONE);
    plan.add_copy(&entry("files/a", 1, &[]));
    let steps: Vec<String> = plan
        .steps
        .iter()
        .map(|step| match step {
            Step::FetchFull { revision, .. } => format!("full {revision}"),
            Step::ApplyTail { after, .. } => format!("tail after {after}"),
            Step::CopyObject { object } => format!("copy {}", object.source),
            Step::WriteMember { name } => format!("write {name}"),
            Step::Verify => "verify".into(),
        })
        .collect();
    assert_eq!(steps, ["full 20", "tail after 20", "copy files/a", "write m1", "write m2", "verify"]);
    assert_eq!((plan.objects, plan.object_bytes, plan.read_bytes), (1, 1, 3000));
    assert!(plan.lost[0].starts_with(&phrase!("lost_revisions", 26, 30)), "{:?}", plan.lost);

    let another = entry("files/b", 2, &[]);
    (0..PLANNED_COPIES_LISTED_MAX).for_each(|_| plan.add_copy(&another));
    assert_eq!((plan.steps.len(), plan.unlisted_objects), (5 + PLANNED_COPIES_LISTED_MAX, 1));
    assert_eq!(plan.objects, 1 + PLANNED_COPIES_LISTED_MAX as u64);
}

#[test]
fn a_restore_of_an_earlier_timeline_does_not_say_that_the_archive_ends_there() {
    let ask = RestoreRequest { at: PointInTime::Revision(Revision(25)), timeline: None, scope: Scope::Everything };
    let mut target = archive().catalog.resolve(ask).unwrap();
    assert_eq!(target.later_timeline, None);
    target.later_timeline = Some(TimelineId(6));

    let lost = RestoreSteps::new(&target, &[], eyrie_text::ArchiveFlags::NONE).lost.join("; ");

    assert!(!says!(lost, "archive_is_complete"), "{lost}");
    assert_says!(lost, "up_to_timeline", 6);
}

#[test]
fn a_verification_looks_at_each_file_once_and_tells_each_chain() {
    let archive = archive();
    let fulls: Vec<_> = archive.catalog.fulls().iter().map(|(_, full)| full.seq).collect();
    let uses = [(5, Some(9)), (5, Some(15)), (25, None), (29, None), (31, Some(40))];
    let entries: Vec<Entry> =
        uses.iter().enumerate().map(|(at, one)| entry(&format!("files/{at}"), 1, &[*one])).collect();
    let index = index(&entries);
    let plan_of = |coverage| verify_plan(&archive.catalog, &index, &Listing::default(), &fulls, &coverage);
    let reads = |coverage| {
        let plan = plan_of(coverage);
        plan.checks.iter().cloned().chain(plan.single).filter(|one| one.read).count()
    };
    // Two full snapshots, two change-log segments, and the objects 1, 2 and 3; 0 and 4 belong to other revisions.
    let plan = plan_of(Coverage::Data);
    assert_eq!((plan.files, plan.read_bytes), (7, 7000));
    assert_eq!(reads(Coverage::Structure), 0);
    assert_eq!(reads(Coverage::Sample { objects: 0, seed: 1 }), 4);
    let some: Vec<usize> = (0..20).map(|seed| reads(Coverage::Sample { objects: 1, seed })).collect();
    assert!(some.iter().all(|count| (4..=5).contains(count)), "{some:?}");
    assert!(some.contains(&5), "a seed draws an object that is needed");
    assert!(reads(Coverage::Sample { objects: 9, seed: 1 }) == 7);

    let (none, _) = plan.verdicts(&BTreeMap::new(), std::iter::empty(), 3);
    assert!(none.iter().all(|one| one.ok && one.depth == Depth::Data));
    // The first chain does not need the second full snapshot.
    assert_eq!((none[0].files, none[1].files), (6, 4));
    // Only the first chain needs object 1.
    let wrong = plan.single.iter().take(1).map(|check| (check, "hash differs".to_string()));
    let (told, _) = plan.verdicts(&BTreeMap::new(), wrong, 3);
    assert_eq!((told[0].ok, told[1].ok), (false, true));
    assert_eq!(told[0].damaged[0].path, entries[1].stored.path);
    for verified in told.into_iter().chain(none) {
        archive.catalog.draft(&archive.writer, archive.now, eyrie_catalog::RecordBody::Verified(verified)).unwrap();
    }
}

#[test]
fn a_merged_segment_replaces_the_short_ones() {
    let mut archive = Archive::open();
    archive.full(10);
    for revision in 11..=18 {
        archive.cut(revision, revision);
    }
    archive.merge(11, 15);
    assert_eq!(archive.catalog.current().tail.len(), 4);
    assert_eq!(archive.catalog.superseded().map(|(_, old)| old.files.len()).sum::<usize>(), 5);
    assert_eq!(archive.catalog.runs(archive.catalog.current()).len(), 1);
}

#[test]
fn a_new_proof_changes_no_use_and_survives_a_merge() {
    let before = entry("files/a", 1, &[(5, None)]);
    let proof = Proof::of(before.hash, "a write");
    assert_ne!(proof, Proof::of(hash("another content").into(), "a write"));

    let file = encode_piece(&[Line::proven(path("files/a"), proof)]);
    assert!(String::from_utf8_lossy(&file).contains(r#"{"released":{"source":"files/a","timeline":0,"to":0,"#));
    let mut index = index(std::slice::from_ref(&before));
    index.take(decode_piece(&file).unwrap());
    assert_eq!(decode_piece(&index.merged()).unwrap(), [Line::Mirrored(Entry { proof: Some(proof), ..before })]);
}

#[test]
fn the_index_keeps_one_truth_for_each_object() {
    let mut index = index(&[entry("files/a", 1, &[(5, None)])]);
    let same = path("files/a");
    assert_eq!(index.get("files/a").unwrap().len, 1);
    assert_eq!(index.get("files/b"), None);

    let timeline = TimelineId(1);
    let source = same.clone();
    index.apply(&[Line::Released { source: source.clone(), timeline, to: Revision(8), proof: None }]);
    index.apply(&[Line::Used { source: source.clone(), timeline, from: Revision(20) }]);
    index.apply(&[Line::Used { source: source.clone(), timeline: TimelineId(2), from: Revision(3) }]);
    let uses = &index.get("files/a").unwrap().uses;
    let told: Vec<_> = uses.iter().map(|one| (one.timeline.0, one.from.0, one.to.map(|to| to.0))).collect();
    assert_eq!(told, [(1, 5, Some(8)), (1, 20, None), (2, 3, None)]);
    let mut again = Index::new();
    again.apply(&decode_piece(&index.merged()).unwrap());
    assert_eq!(again, index);
    index.apply(&[Line::Removed { source, stored: None }]);
    assert!(index.is_empty());
}

/// Several versions of one path, given by size: the first from revision 5 on, the others later.
fn rewritten() -> Vec<Entry> {
    let again = |len: u64, timeline: u32, from: i64| {
        let mut entry = entry("files/a", len, &[(from, None)]);
        entry.uses[0].timeline = TimelineId(timeline);
        let version = names::Version { timeline: TimelineId(timeline), revision: Revision(from) };
        let wrap = names::Encoding { zstd: true, age: true };
        entry.stored.path = names::object_file(&entry.source, None, Some(version), wrap).unwrap();
        entry
    };
    vec![entry("files/a", 1, &[(5, None)]), again(2, 1, 20), again(3, 2, 10)]
}

#[test]
fn a_path_that_is_written_again_keeps_each_content_for_its_revisions() {
    let contents = rewritten();
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let mut index = Index::new();
        for at in order {
            index.apply(&[Line::Mirrored(contents[at].clone())]);
        }
        assert_eq!(index.len(), 3);
        assert_eq!(index.get("files/a").unwrap().len, 3, "the newest");
        for (timeline, revision, len) in [(1, 5, 1), (1, 19, 1), (1, 20, 2), (1, 500, 2), (2, 10, 3), (2, 11, 3)] {
            let then = index.clone().as_of(TimelineId(timeline), Revision(revision));
            assert_eq!((then.len(), then.get("files/a").unwrap().len), (1, len), "{timeline}/{revision} {order:?}");
        }
        let uses: Vec<_> = index.entries().map(|entry| entry.uses[0].to.map(|to| to.0)).collect();
        assert_eq!(uses, [Some(19), None, None]);
        let mut again = Index::new();
        again.apply(&decode_piece(&index.merged()).unwrap());
        assert_eq!(again, index);
        // Each version is removed separately.
        let stored = Some(contents[1].stored.clone());
        index.apply(&[Line::Removed { source: path("files/a"), stored }]);
        let left: Vec<u64> = index.entries().map(|entry| entry.len).collect();
        assert_eq!(left, [1, 3]);
    }
}

#[test]
fn a_piece_of_the_second_format_stays_readable() {
    let lines: Vec<Line> = rewritten().into_iter().map(Line::Mirrored).collect();
    let kept = include_bytes!("fixtures/index-v2.jsonl");
    let migrated = String::from_utf8(kept.to_vec()).unwrap().replace(r#"{"index":2}"#, r#"{"index":3}"#);
    assert_eq!(String::from_utf8(encode_piece(&lines)).unwrap(), migrated);
    assert_eq!(decode_piece(kept).unwrap(), lines);
}

#[test]
fn a_blake3_is_stored_under_its_own_name() {
    let old = entry("files/a", 1, &[]);
    let hash = eyrie_catalog::HashKind::Blake3.of(b"content");
    let mut new = entry("files/b", 1, &[]);
    (new.hash, new.stored.hash) = (hash, hash);
    let removal = Line::Removed { source: new.source.clone(), stored: Some(new.stored.clone()) };

    for (line, count) in [(Line::Mirrored(new), 2), (removal, 1)] {
        let lines = vec![Line::Mirrored(old.clone()), line];
        let text = String::from_utf8(encode_piece(&lines)).unwrap();
        assert!(text.starts_with("{\"index\":3}\n"), "{text}");
        assert_eq!(text.matches(&format!("\"blake3\":\"{hash}\"")).count(), count, "{text}");
        assert_eq!(text.matches("\"sha256\"").count(), 2, "{text}");
        assert_eq!(decode_piece(text.as_bytes()).unwrap(), lines);
    }
}

#[test]
fn a_sha256_beside_a_blake3_is_optional_and_survives_a_merge() {
    for content_sha256 in [None, Some(hash("content"))] {
        let blake3 = eyrie_catalog::HashKind::Blake3.of(b"content");
        let written = Entry { hash: blake3, content_sha256, ..entry("files/a", 7, &[]) };
        assert_eq!(written.sha256(), content_sha256);

        let merged = index(std::slice::from_ref(&written)).merged();
        assert_eq!(decode_piece(&merged).unwrap(), [Line::Mirrored(written)]);
    }
}

#[test]
fn a_replica_keeps_its_file_when_a_rebuild_has_changed_the_kind_of_hash() {
    let catalog = Archive::open().catalog;
    let own = entry("files/a", 1, &[]);
    let unusable = Unusable::new();
    let copied = eyrie_paged::PagedSet::new();
    let scope = ObjectScope { kept: &[], paths: None, unusable: &unusable, copied: &copied };

    for (content_sha256, copies) in [(own.sha256(), 0), (Some(hash("other")), 1), (None, 1)] {
        let rebuilt = Entry { hash: eyrie_catalog::HashKind::Blake3.of(b"files/a"), content_sha256, ..own.clone() };
        let theirs = index(&[rebuilt]);
        let ours = index(std::slice::from_ref(&own));
        let changes = plan_objects((&catalog, &theirs), (&catalog, &ours), scope).unwrap();
        assert_eq!(changes.copies.count(), copies, "{content_sha256:?}");
    }
}

#[test]
fn a_piece_that_is_not_what_was_written_is_refused() {
    let good = encode_piece(&[Line::Mirrored(entry("files/b", 1, &[])), Line::Mirrored(entry("files/a", 1, &[]))]);
    assert_eq!(decode_piece(&good).unwrap().len(), 2);
    let text = String::from_utf8(good).unwrap();
    let refused = |text: &str| decode_piece(text.as_bytes()).unwrap_err().to_string();
    assert_says!(refused(&text.replace("{\"index\":3}", "{\"index\":4}")), "newer_version");
    assert_says!(refused(text.trim_end()), "file_is_cut");
    assert_says!(refused(&text.replace("files/b", "../../etc/passwd")), "bad_source_path");
    assert_says!(
        refused(&text.replace("\"path\":\"objects/files/b", "\"path\":\"/objects/files/b")),
        "bad_archive_path"
    );
    assert_says!(refused(&text.replace("files/a", "files/c")), "out_of_order");
    assert_says!(refused(""), "file_is_cut");
}

#[test]
fn names_say_one_thing_only() {
    let wrap = names::Encoding { zstd: true, age: true };
    let object = |source: &str| names::object(&path(source), wrap).unwrap();
    assert_eq!(object("files/insert_log/1").as_str(), "objects/files/insert_log/1.zst.age");
    assert_eq!(names::Encoding::of(&object("files/x")), wrap);
    // A source path with such a suffix is not mistaken for an encoding or for another object.
    let plain = names::object(&path("a.zst"), names::Encoding::default()).unwrap();
    assert_eq!(plain.as_str(), "objects/a%2Ezst");
    assert_eq!(names::Encoding::of(&plain), names::Encoding::default());
    assert_eq!(object("sp ace/ü").as_str(), "objects/sp%20ace/%C3%BC.zst.age");
    for bad in ["", "/a", "a/", "a//b", "..", "a/../b", "./a", "a\0b", "a\\b", "a\nb"] {
        assert!(SourcePath::new(bad).is_err() && StoredPath::new(bad).is_err(), "{bad:?}");
    }
    assert!(StoredPath::new("objects/sp ace").is_err());
    assert!(names::full(TimelineId(1), Revision(1), "../x", wrap).is_err());
    for (name, seq) in [
        ("catalog/000000000001.json", Some(1)),
        ("catalog/1000000000000.json", Some(1_000_000_000_000)),
        ("catalog/0000000000001.json", None),
        ("catalog/000000000000.json", None),
        ("catalog/00000000001.json", None),
        ("catalog/+00000000001.json", None),
        ("catalog/99999999999999999999999.json", None),
        ("checkpoint/000000000001.json", None),
    ] {
        assert_eq!(names::record_seq(name).map(|seq| seq.0), seq, "{name}");
    }
}
