//! Checks which metadata older Milvus releases can read. Numbers of types and fields are those of `schema.proto` in
//! milvus-proto v2.3.0 to v3.0.0.

#[allow(dead_code, reason = "the fixtures of others are files")]
use eyrie_milvus_formats::downgrade::{Feature, Unreadable, check};
use eyrie_milvus_formats::{Layout, Release};

use crate::common::Fixture;

const SEGMENT: &str = "a/meta/datacoord-meta/s/100/101/200 = 1:200 2:100 3:101 5:9 6:4";

/// Checks whether `release` can read the given keys, written by `version`, in addition to a database.
fn read(version: &str, release: &str, keys: &str) -> Result<(), Unreadable> {
    let text =
        format!("a/meta/session/version {version}\na/meta/root-coord/database/db-info/1 = 2:\"default\" 3:1\n{keys}");
    let fixture = Fixture::parse("older", &text);
    let layout = &Layout::detect(fixture.pairs())[0];
    check(layout, fixture.pairs(), release.parse().unwrap())
}

/// The feature that `release` does not support.
fn feature(version: &str, release: &str, keys: &str) -> Option<Feature> {
    match read(version, release, keys) {
        Ok(()) => None,
        Err(Unreadable::Keys { feature, .. }) => Some(feature),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn each_rule_names_what_an_older_release_cannot_read() {
    let segment = |more: &str| format!("{SEGMENT} {more}");
    let field = |kind: i32| format!("a/meta/root-coord/fields/100/102 = 1:102 2:\"x\" 5:{kind}");
    let function = |kind: i32| format!("a/meta/root-coord/functions/100/7 = 1:\"x\" 2:7 4:{kind}");
    let index = "a/meta/segment-index/100/101/200/410 = 1:100 2:101 3:200 5:400 6:410 8:1 9:3 11:\"HNSW\"";
    let json = |format: i32| segment(&format!("29:{{1:103 2:{{1:103 2:1 3:\"a\" 6:8 7:{format}}}}}"));
    // Expected feature, newest release that cannot read it, first release that can.
    for (keys, feature_is, too_old, reads) in [
        (segment("21:3"), Feature::StorageVersion(3), "2.6", "3.0"),
        (segment("21:2 32:'{\"ver\":1,\"base_path\":\"x\"}'"), Feature::Manifest, "2.6", "3.0"),
        (format!("{index} 22:1"), Feature::IndexPath, "2.6", "3.0"),
        (field(25), Feature::FieldType(25), "2.6", "3.0"),
        (field(27), Feature::FieldType(27), "2.6", "3.0"),
        (function(5), Feature::FunctionType(5), "2.6", "3.0"),
        (
            "a/meta/root-coord/database/collection-info/1/100 = 1:100 2:{1:\"x\" 11:\"s3://lake/x/\"}".into(),
            Feature::ExternalCollection,
            "2.6",
            "3.0",
        ),
        (
            "a/meta/datacoord-meta/binlog/100/101/200/0 = 1:0 2:{1:80 5:400 6:301} 4:\"vortex\"".into(),
            Feature::LogFormat,
            "2.6",
            "3.0",
        ),
        (segment("21:2"), Feature::StorageVersion(2), "2.5", "2.6"),
        (json(2), Feature::JsonIndex(2), "2.5", "2.6"),
        (json(3), Feature::JsonIndex(3), "2.5", "2.6"),
        (field(24), Feature::FieldType(24), "2.5", "2.6"),
        (json(1), Feature::JsonIndex(1), "2.4", "2.5"),
        (segment("26:{1:102 2:{1:102 2:1 3:\"meta.json_0\" 6:7}}"), Feature::TextIndex, "2.4", "2.5"),
        (function(1), Feature::FunctionType(1), "2.4", "2.5"),
        (field(5) + " 15:1", Feature::OptionalField, "2.4", "2.5"),
        (field(5) + " 11:{3:7}", Feature::OptionalField, "2.4", "2.5"),
        (field(101) + " 15:1", Feature::NullableVector, "2.6", "3.0"),
        (segment("20:1"), Feature::LevelZero, "2.3", "2.4"),
        (field(104), Feature::FieldType(104), "2.3", "2.4"),
    ] {
        assert_eq!(feature("3.0.1", too_old, &keys), Some(feature_is), "{too_old}: {keys}");
        assert_eq!(feature("3.0.1", reads, &keys), None, "{reads}: {keys}");
    }
    for never in [segment("21:1"), field(101), index.to_owned()] {
        assert_eq!(feature("3.0.1", "2.3", &never), None, "{never}");
    }
}

#[test]
fn what_is_not_known_counts_as_unreadable() {
    let field = "a/meta/root-coord/fields/100/102 = 1:102 2:\"x\" 5:28";
    assert_eq!(feature("3.0.1", "2.6", field), Some(Feature::FieldType(28)));
    let damaged = "a/meta/datacoord-meta/s/100/101/200 damaged";
    assert_eq!(feature("3.0.1", "2.6", damaged), Some(Feature::BadValue));
    for (from, to) in [("3.1.0", "3.0"), ("2.3.5", "2.2")] {
        assert!(matches!(read(from, to, ""), Err(Unreadable::Release { .. })), "{from} to {to}");
    }
}

/// Key classes unknown to the older release, except for those that a restore removes.
#[test]
fn keys_of_a_newer_class_are_in_the_way_if_they_are_restored() {
    let channel = "a/meta/streamingcoord-meta/pchannel/by-dev-rootcoord-dml_0 x";
    assert!(matches!(feature("2.6.20", "2.5", channel), Some(Feature::Class("physical channel", _))));
    assert_eq!(feature("3.0.1", "2.6", channel), None);
    let snapshot = "a/meta/datacoord-meta/snapshot/100/7 = 1:\"nightly\" 2:7 4:100 7:\"files/x.json\" 8:2";
    assert_eq!(feature("3.0.1", "2.6", snapshot), None);
}

#[test]
fn the_first_key_and_their_number_are_reported() {
    let keys = format!("{SEGMENT} 21:3\n{} 21:3", SEGMENT.replace("200", "201"));
    let why = read("3.0.1", "2.6.20", &keys).unwrap_err().to_string();
    let expected = "Milvus 2.6 cannot read 2 of the keys. The first is `a/meta/datacoord-meta/s/100/101/200`: a segment of storage \
                    version 3";
    assert_eq!(why, expected);
}

#[test]
fn going_up_or_staying_is_no_question() {
    for release in ["3.0", "3.0.0", "3.1"] {
        assert_eq!(read("3.0.1", release, &format!("{SEGMENT} 21:3")), Ok(()));
    }
}

/// The last started release takes precedence over the newest process, and that over the key classes.
#[test]
fn the_release_that_ran_is_found() {
    let release = |keys: &str| {
        let fixture =
            Fixture::parse("release", &format!("a/meta/root-coord/database/db-info/1 = 2:\"default\"\n{keys}"));
        Layout::detect(fixture.pairs())[0].release()
    };
    let session =
        |role: &str, version: &str| format!(r#"a/meta/session/{role} {{"ServerID":1,"Version":"{version}"}}"#);
    let sessions = format!("{}\n{}", session("mixcoord", "2.6.22"), session("querynode-3", "3.0.1"));
    let channel = "a/meta/streamingcoord-meta/pchannel/by-dev-rootcoord-dml_0 x";
    let is = |text: &str| text.parse::<Release>().unwrap();
    assert_eq!(release(&format!("a/meta/session/version 2.6.22\n{sessions}")), is("2.6"));
    assert_eq!(release(&sessions), is("3.0"));
    assert_eq!(release(channel), is("2.6"));
    assert_eq!(release(""), is("2.3"));
}
