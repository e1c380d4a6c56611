//! What a replay does for Milvus 3.0. Field numbers are those of `schema.proto` in milvus-proto v3.0.0, and of
//! `data_coord.proto` in Milvus 3.0.0.

use eyrie_milvus_formats::ids::{CollectionId, HybridTs, PartitionId, SegmentId, SegmentPath};
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions, NewSegment, Replay, Rows};
use eyrie_milvus_formats::{ObjectRoot, Roots};

use crate::common::Fixture;

const PATH: SegmentPath =
    SegmentPath { collection: CollectionId(10), partition: PartitionId(20), segment: SegmentId(31) };
const TEXT_FIELD: &str = r#"by-dev/meta/root-coord/fields/10/101 = 1:101 2:"story" 5:25"#;

#[test]
fn a_new_segment_has_the_version_of_the_schema_and_a_folder_below_the_new_root() {
    let files = ObjectRoot::bucket("files");
    let other = ObjectRoot::bucket("x/y");

    assert_eq!(describe_new_segment("", 2, Some((&files, &other))), Ok(expect_plain()));
    assert_eq!(describe_new_segment("", 3, Some((&files, &other))), Ok(expect_below("x/y/")));
    assert_eq!(describe_new_segment(&segment_below("file/"), 3, None), Ok(expect_below("file/")));
}

#[test]
fn only_a_collection_with_text_fields_depends_on_an_uncertain_root() {
    let on_host = ObjectRoot::folder("/srv/volume");
    let new = ObjectRoot::folder("/new");
    let with_segment = format!("{TEXT_FIELD}\n{}", segment_below("/data/"));

    assert_eq!(describe_new_segment("", 3, None), Ok(expect_plain()));
    assert_eq!(describe_new_segment("", 3, Some((&on_host, &on_host))), Ok(expect_plain()));
    assert_eq!(describe_new_segment(TEXT_FIELD, 3, None), Err(PATH.collection));
    assert_eq!(describe_new_segment(&with_segment, 3, Some((&on_host, &on_host))), Ok(expect_below("/data/")));
    assert_eq!(describe_new_segment(&with_segment, 2, Some((&on_host, &new))), Ok(expect_below("/new/")));
}

#[test]
fn an_insert_after_the_drop_of_a_required_field_is_left_out() {
    let payload = encode("13:{5:100}");
    let insert = LogMessage { payload: &payload, ..message(Body::Insert(Rows { path: PATH, count: 1 })) };
    for (key, is_left_out) in [
        ("fields/10/101 = 1:101", true),
        ("struct-array-fields/10/101 = 1:101 4:{1:102}", true),
        // a default, a nullable field, the output of a function, and a field of Milvus
        ("fields/10/101 = 1:101 11:{2:7}", false),
        ("fields/10/101 = 1:101 15:1", false),
        ("fields/10/101 = 1:101 16:1", false),
        ("fields/10/1 = 1:1", false),
    ] {
        let replay = replay_with(&format!("by-dev/meta/root-coord/{key}"));
        assert_eq!(replay.is_beyond_keys(&insert), is_left_out, "{key}");
    }
}

/// The value for a segment that Milvus began with this storage version.
fn describe_new_segment(
    keys: &str,
    storage_version: i64,
    objects: Option<(&ObjectRoot, &ObjectRoot)>,
) -> Result<Vec<u8>, CollectionId> {
    let mut replay = replay_with(keys);
    replay.learn_segment(&message(Body::NewSegment(NewSegment { path: PATH, storage_version })));
    replay.count("dml_0", &message(Body::Insert(Rows { path: PATH, count: 5 })));
    Ok(replay.new_segments(objects)?.remove(0).1)
}

fn expect_plain() -> Vec<u8> {
    encode(r#"1:31 2:10 3:20 4:"dml_0_10v0" 6:2 21:2 7:5 8:900 34:4"#)
}

fn expect_below(root: &str) -> Vec<u8> {
    let manifest = format!(r#"{{"ver":0,"base_path":"{root}insert_log/10/20/31"}}"#);
    encode(&format!(r#"1:31 2:10 3:20 4:"dml_0_10v0" 6:2 21:3 32:'{manifest}' 7:5 8:900 34:4"#))
}

/// The key of a flushed segment.
fn segment_below(root: &str) -> String {
    let manifest = format!(r#"{{"ver":2,"base_path":"{root}insert_log/10/20/30"}}"#);
    format!("by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 6:4 21:3 32:'{manifest}'")
}

/// For collection 10, whose schema has the version 4, with these further keys.
fn replay_with(keys: &str) -> Replay {
    let text = format!(
        r#"
by-dev/meta/session/version 3.0.0
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds" 10:4}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/fields/10/100 = 1:100 2:"id" 3:1 5:5
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
{keys}
"#
    );
    let fixture = Fixture::parse("wal", &text);
    let roots = Roots::new("by-dev");
    Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards)
}

fn message(body: Body) -> LogMessage<'static> {
    LogMessage {
        time: HybridTs(900),
        body,
        payload: &[],
        transaction: None,
        is_streaming: true,
        unknown_in_header: None,
    }
}

fn encode(fields: &str) -> Vec<u8> {
    Fixture::parse("message", &format!("key = {fields}")).pairs.remove(0).1
}
