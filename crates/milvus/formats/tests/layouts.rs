//! Detection of deployments, consistency checks and transforms.

use eyrie_milvus_formats::consistency::KeysToRemove;
use eyrie_milvus_formats::transform::{ChangeReason, Options, Queue, Transform};
use eyrie_milvus_formats::{
    Catalog, Change, Layout, LossImpact, ObjectRef, ObjectRoot, References, Roots, UnsupportedLayout,
};

use crate::common::Fixture;

fn detect(pairs: &[(&str, &str)]) -> Vec<Layout> {
    Layout::detect(pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())))
}

fn fixture(name: &str) -> Fixture {
    Fixture::all().into_iter().find(|fixture| fixture.name == name).unwrap()
}

const SESSION: &str = r#"{"ServerID":1,"ServerName":"rootcoord","Version":"2.4.1"}"#;
const USER: (&str, &str) = ("a/meta/root-coord/credential/users/root", "{}");

#[test]
fn two_milvus_in_one_etcd_are_distinguished() {
    let both = detect(&[
        USER,
        ("a/b/meta/root-coord/credential/users/root", "{}"),
        ("a/b/meta/session/rootcoord", SESSION),
        ("a/b/kv/gid/timestamp", "12345678"),
        ("another/program/session/x", "y"),
        ("health", ""),
    ]);
    let seen: Vec<_> = both.iter().map(|l| (l.roots.root.as_str(), l.classes.len(), l.check().is_ok())).collect();
    assert_eq!(seen, [("a", 1, true), ("a/b", 3, true)]);
    assert_eq!(both[1].versions.iter().collect::<Vec<_>>(), ["2.4.1"]);
}

#[test]
fn other_sub_paths_and_no_root_are_found() {
    let found = detect(&[("m/root-coord/database/db-info/1", ""), ("x/gid/timestamp", "12345678")]);
    assert_eq!(found[0].roots, Roots { root: String::new(), meta: "m".into(), kv: "x".into(), woodpecker: None });
    let found = detect(&[("r/s/metadata/root-coord/database/db-info/1", ""), ("r/s/keys/gid/timestamp", "12345678")]);
    let roots = Roots { root: "r/s".into(), meta: "metadata".into(), kv: "keys".into(), woodpecker: None };
    assert_eq!((found.len(), &found[0].roots), (1, &roots));
}

#[test]
fn a_root_that_begins_with_a_slash_or_is_one_is_found() {
    let found = detect(&[("/meta/root-coord/credential/users/root", "{}"), ("/kv/gid/timestamp", "12345678")]);
    assert_eq!((found.len(), found[0].roots.root.as_str(), found[0].classes.len()), (1, "/", 2));
    let found = detect(&[("/x/meta/root-coord/credential/users/root", "{}"), ("/x/kv/gid/timestamp", "12345678")]);
    assert_eq!((found.len(), found[0].roots.root.as_str(), found[0].classes.len()), (1, "/x", 2));
}

/// A sample contains only required objects that Milvus cannot compute again, without duplicates.
#[test]
fn a_sample_is_of_what_is_required() {
    let fixture = fixture("v2_4");
    let layout = &Layout::detect(fixture.pairs())[0];
    let references = References::of(layout.roots.clone(), ObjectRoot::bucket("files"), fixture.pairs());
    let required = references.iter().filter(eyrie_milvus_formats::ObjectRef::is_irreplaceable).count();
    for max in [1, 3, 1000] {
        let (all, sample) = references.sample(max);
        let paths: std::collections::BTreeSet<&String> = sample.iter().map(|object| &object.path).collect();
        assert_eq!((all, paths.len()), (required as u64, sample.len()));
        assert!(!sample.is_empty() && sample.len() <= max, "{max}: {sample:?}");
        assert!(sample.iter().all(|object| object.need == LossImpact::Required));
    }
}

#[test]
fn nothing_of_milvus_is_no_milvus() {
    assert_eq!(
        detect(&[("session/id", "1"), ("my/session/web-1", "{}"), ("root-coord", ""), ("a/root-coord/x", "")]),
        []
    );
}

#[test]
fn what_is_not_known_is_named() {
    let newer = SESSION.replace("2.4.1", "3.1.0");
    for key in [("a/meta/session/mixcoord", newer.as_str()), ("a/meta/session/version", "3.1.0")] {
        let layout = &detect(&[USER, key])[0];
        assert_eq!((layout.check(), layout.unknown_release()), (Ok(()), Some("3.1.0")));
    }
    assert_eq!(detect(&[USER, ("a/meta/session/version", "3.0.1")])[0].unknown_release(), None);

    let task = ("a/meta/datacoord-meta/next-task/100", "");
    let refused = detect(&[USER, task])[0].check().unwrap_err();
    assert_eq!(refused, UnsupportedLayout::UnknownKeys { root: "a".into(), count: 1, first: task.0.into() });

    let refused = detect(&[("a/meta/session/rootcoord", SESSION), ("a/meta/session/id", "3")])[0].check().unwrap_err();
    assert_eq!(refused, UnsupportedLayout::MetadataElsewhere { root: "a".into() });
}

/// A missing required object breaks the deployment. If an object of a dropped segment is missing, removing its keys
/// makes the metadata consistent.
#[test]
fn metadata_is_made_to_fit_by_leaving_keys_out() {
    let fixture = fixture("v2_4");
    let layout = &Layout::detect(fixture.pairs())[0];
    let catalog = Catalog::read(&layout.roots, fixture.pairs());
    let at = ObjectRoot::bucket("files");
    let references = References::of(layout.roots.clone(), at.clone(), fixture.pairs());
    let exists = |object: &ObjectRef| fixture.objects.contains_key(&object.path);
    let strip = KeysToRemove::of(&references, exists);

    let options = Options { strip: strip.clone(), ..Options::new(Queue::Kept) };
    let (pairs, report) = Transform::new(layout, &catalog, options).run(fixture.pairs()).unwrap();
    let stripped = report.counts[&ChangeReason::ObjectsGone];
    let pairs = || pairs.iter().map(|(key, value)| (&**key, &**value));
    let after = References::of(layout.roots.clone(), at, pairs());
    assert_eq!((KeysToRemove::of(&after, exists), stripped), (KeysToRemove::default(), 4));
    assert!(after.iter().all(|object| object.need == LossImpact::Rebuilt || exists(&object)));
    let segments = Catalog::read(&layout.roots, pairs()).segments;
    assert_eq!(segments.values().map(|segment| segment.visible_rows()).sum::<i64>(), 1260);

    // No removal of keys hides the loss of rows.
    let lost = references.iter().find(|object| object.path == "files/insert_log/100/101/200/101/304").unwrap();
    assert!(lost.is_irreplaceable());
    assert_eq!(KeysToRemove::of(&references, |object| exists(object) && *object != lost), strip);
}

/// The need of an object changes with its segment and index, while its name stays the same.
#[test]
fn need_follows_segment_and_index() {
    let fixture = fixture("v2_4");
    let layout = &Layout::detect(fixture.pairs())[0];
    let mut references = References::of(layout.roots.clone(), ObjectRoot::bucket("files"), fixture.pairs());
    let find = |path: &str| references.iter().find(|object| object.path == path).unwrap().name;
    let log = find("files/insert_log/100/101/200/101/304");
    let index = find("files/index_files/410/2/101/200/HNSW");
    let value = |key: &str| fixture.pairs.iter().find(|(k, _)| k == key.as_bytes()).unwrap().1.clone();
    let field_index = "t4/meta/field-index/100/400";
    let segment = "t4/meta/datacoord-meta/s/100/101/200";
    let both = |references: &References| (references.need(&log), references.need(&index));
    assert_eq!(both(&references), (Some(LossImpact::Required), Some(LossImpact::Required)));

    let mut deleted = value(field_index);
    deleted.extend([2 << 3, 1]);
    let change = references.put(field_index.as_bytes(), &deleted);
    assert!(change.unneeded.contains(&index) && !change.unneeded.contains(&log), "{change:?}");
    assert_eq!(Change { unneeded: Vec::new(), ..change }, Change::default());
    assert_eq!(both(&references), (Some(LossImpact::Required), Some(LossImpact::DeletedIndex)));

    let mut dropped = value(segment);
    dropped.extend([6 << 3, 6]);
    references.put(segment.as_bytes(), &dropped);
    assert_eq!(both(&references), (Some(LossImpact::DroppedSegment), Some(LossImpact::DroppedSegment)));

    references.delete(segment.as_bytes());
    assert_eq!(both(&references), (Some(LossImpact::NoSegment), Some(LossImpact::NoSegment)));

    // The segment returns, then its index; each event reports the objects that become required.
    let paths = |change: Change| change.needed.into_iter().map(|object| object.path).collect::<Vec<_>>();
    let needed = paths(references.put(segment.as_bytes(), &value(segment)));
    assert_eq!((needed.len(), needed.iter().any(|path| path.contains("index_files"))), (6, false), "{needed:?}");
    assert_eq!(both(&references), (Some(LossImpact::Required), Some(LossImpact::DeletedIndex)));
    let needed = paths(references.put(field_index.as_bytes(), &value(field_index)));
    assert_eq!(needed, ["files/index_files/410/2/101/200/HNSW", "files/index_files/410/2/101/200/HNSW_meta"]);
    assert_eq!(paths(references.put(segment.as_bytes(), &value(segment))), Vec::<String>::new());

    let gone = references.delete(b"t4/meta/datacoord-meta/binlog/100/101/200/101");
    assert_eq!(gone.removed, std::slice::from_ref(&log));
    assert_eq!(references.need(&log), None);
}

/// A kept queue keeps its positions. Sessions are always removed, the server ID counter is always kept.
#[test]
fn a_kept_queue_keeps_its_positions() {
    for fixture in Fixture::all() {
        let layout = &Layout::detect(fixture.pairs())[0];
        let catalog = Catalog::read(&layout.roots, fixture.pairs());
        let options = Options::new(Queue::Kept);
        let (pairs, report) = Transform::new(layout, &catalog, options).run(fixture.pairs()).unwrap();
        let has = |end: &str| pairs.iter().any(|(key, _)| String::from_utf8_lossy(key).ends_with(end));
        assert!(has("/session/id") && !has("/session/rootcoord") && !has("/session/mixcoord"), "{}", fixture.name);
        assert_eq!(report.lost, []);
        for (key, value) in fixture.pairs() {
            let kept = pairs.iter().find(|(k, _)| k == key).map(|(_, value)| &**value);
            let name = String::from_utf8_lossy(key);
            assert!(kept.is_none_or(|kept| kept == value) || name.contains("/datacoord-meta/s/"), "{name} was changed");
        }
    }
}

/// Text and JSON indexes of a segment with a manifest are in the segment's folder.
#[test]
fn indexes_of_a_segment_with_a_manifest_are_in_its_folder() {
    let named = |manifest: &str| {
        let text = format!(
            "a/meta/datacoord-meta/s/100/101/200 = 1:200 2:100 3:101 5:9 6:4 26:{{1:102 2:{{1:102 2:1 3:\"meta.json_0\" 6:7}}}} \
             29:{{1:103 2:{{1:103 2:1 3:\"meta.json\" 6:8 7:3}}}} {manifest}"
        );
        let fixture = Fixture::parse("manifest", &text);
        let layout = &Layout::detect(fixture.pairs())[0];
        let references = References::of(layout.roots.clone(), ObjectRoot::bucket("files"), fixture.pairs());
        references.iter().map(|object| object.path).collect::<Vec<_>>()
    };
    assert_eq!(
        named(""),
        ["files/text_log/7/1/100/101/200/102/meta.json_0", "files/json_stats/3/8/1/100/101/200/103/meta.json"]
    );
    let manifest = named(r#"32:'{"ver":2,"base_path":"files/insert_log/100/101/200"}'"#);
    let folder = ["_metadata/manifest-2.avro", "_stats/json_stats.103/meta.json", "_stats/text_index.102/meta.json_0"];
    assert_eq!(manifest, folder.map(|file| format!("files/insert_log/100/101/200/{file}")));
}

/// A text file shared by two segments is required if either segment is, even if the dropped segment's manifest is read
/// first.
#[test]
fn a_file_of_two_manifests_is_needed_by_the_living_segment() {
    let manifest = |segment: u32| format!(r#"32:'{{"ver":1,"base_path":"files/insert_log/100/101/{segment}"}}'"#);
    let text = format!(
        "a/meta/datacoord-meta/s/100/101/200 = 1:200 2:100 3:101 5:9 6:6 21:3 {}\n\
         a/meta/datacoord-meta/s/100/101/201 = 1:201 2:100 3:101 5:9 6:4 21:3 {}",
        manifest(200),
        manifest(201)
    );
    let fixture = Fixture::parse("shared", &text);
    let layout = &Layout::detect(fixture.pairs())[0];
    let mut references = References::of(layout.roots.clone(), ObjectRoot::bucket("files"), fixture.pairs());
    // Version 1 of the format, with a single text file.
    let long_text = b"\xac\xb1\xca\xd4\x09\x0a\0\0\0\0\x02\x1c102/_data/a.vx\xcc\x01\x02\x02\x12\0";
    let documents: Vec<_> = references.unread().map(|object| object.name).collect();
    let [dropped, living] = &documents[..] else { panic!("{documents:?}") };
    let first = references.read_document(dropped, long_text);
    let path = "files/insert_log/100/101/lobs/102/_data/a.vx";
    let seen = |objects: &[eyrie_milvus_formats::ObjectRef]| -> Vec<(String, LossImpact)> {
        objects.iter().map(|object| (object.path.clone(), object.need)).collect()
    };
    assert_eq!(seen(&first.added), [(path.to_owned(), LossImpact::DroppedSegment)]);
    let second = references.read_document(living, long_text);
    assert_eq!((seen(&second.added), seen(&second.needed)), (vec![], vec![(path.to_owned(), LossImpact::Required)]));
    assert_eq!(second.needed[0].segment.map(|owner| owner.segment.0), Some(201), "its loss is that segment's");
}
