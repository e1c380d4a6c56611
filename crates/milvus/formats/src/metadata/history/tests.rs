use prost::Message;

use super::*;
use crate::proto;

type Write = (String, Option<Vec<u8>>);

const GROWING: i32 = 2;
const FLUSHED: i32 = 4;
const DROPPED: i32 = 6;

/// A Milvus that writes one revision a second.
#[derive(Default)]
struct Milvus {
    state: Deployments,
    revision: i64,
}

impl Milvus {
    /// With the collection `birds`: 3,000 rows in segment 1.
    fn with_birds() -> Self {
        let mut milvus = Self::default();
        let partition = proto::PartitionInfo { partition_name: "_default".into(), ..Default::default() };
        assert_eq!(milvus.texts([collection(1, "birds", 1), put("root-coord/partitions/7/8", &partition)]), [""; 0]);
        assert_eq!(milvus.texts([collection(1, "birds", 0)]), ["collection `birds` created"]);
        assert_eq!(milvus.texts([segment(1, 3000, FLUSHED, &[])]), ["3,000 rows flushed in `birds`"]);
        milvus
    }

    fn write<const N: usize>(&mut self, writes: [Write; N]) -> Vec<MilvusEvent> {
        self.revision += 1;
        let changes: Vec<_> = writes.iter().map(|(key, value)| (key.as_bytes(), value.as_deref())).collect();
        self.state.apply(self.revision, self.revision * 1000, &changes)
    }

    fn texts<const N: usize>(&mut self, writes: [Write; N]) -> Vec<String> {
        self.write(writes).iter().map(ToString::to_string).collect()
    }
}

fn raw(key: &str, value: &[u8]) -> Write {
    (format!("by-dev/meta/{key}"), Some(value.to_vec()))
}

fn put(key: &str, value: &impl Message) -> Write {
    raw(key, &value.encode_to_vec())
}

fn delete((key, _): Write) -> Write {
    (key, None)
}

fn collection(database: i64, name: &str, state: i32) -> Write {
    let schema = Some(proto::CollectionSchema { name: name.into(), ..Default::default() });
    let info = proto::CollectionInfo { schema, state, ..Default::default() };
    put(&format!("root-coord/database/collection-info/{database}/7"), &info)
}

fn segment(id: i64, num_of_rows: i64, state: i32, from: &[i64]) -> Write {
    let level = i32::from(num_of_rows == 0);
    let info = proto::SegmentInfo { num_of_rows, state, level, compaction_from: from.into(), ..Default::default() };
    put(&format!("datacoord-meta/s/7/8/{id}"), &info)
}

fn deletes(segment: i64, logs: &[i64]) -> Write {
    let binlogs = logs.iter().map(|&entries_num| proto::Binlog { entries_num, ..Default::default() }).collect();
    put(&format!("datacoord-meta/deltalog/7/8/{segment}/0"), &proto::FieldBinlog { binlogs, ..Default::default() })
}

fn load() -> Write {
    put("querycoord-collection-loadinfo/7", &proto::CollectionLoadInfo { status: 2, ..Default::default() })
}

#[test]
fn a_drop_says_that_its_count_lacks_unflushed_rows() {
    let mut milvus = Milvus::with_birds();
    milvus.write([put("datacoord-meta/s/7/8/2", &proto::SegmentInfo { state: GROWING, ..Default::default() })]);

    let dropped = milvus.texts([collection(1, "birds", 2)]);
    assert_eq!(dropped, ["collection `birds` dropped (3,000 rows; unflushed rows are not counted)"]);
}

#[test]
fn a_drop_is_one_event_at_its_first_write() {
    let mut milvus = Milvus::with_birds();
    assert_eq!(milvus.texts([load()]), ["collection `birds` loaded"]);
    assert_eq!(milvus.texts([collection(1, "birds", 2)]), ["collection `birds` dropped (3,000 rows)"]);
    for step in [delete(load()), segment(1, 3000, DROPPED, &[]), delete(collection(1, "", 0))] {
        assert_eq!(milvus.texts([step]), [""; 0]);
    }
}

#[test]
fn a_drop_that_begins_with_the_segments_names_its_first_revision_and_all_rows() {
    let mut milvus = Milvus::with_birds();
    milvus.write([load()]);
    assert_eq!(milvus.texts([delete(load())]), ["collection `birds` released"]);
    let first = milvus.revision;
    assert_eq!(milvus.texts([segment(1, 3000, DROPPED, &[])]), ["3,000 rows dropped in `birds`"]);
    let dropped = milvus.write([collection(1, "birds", 2)]).remove(0);
    assert_eq!((dropped.first_revision, dropped.rows), (Some(first), Some(3000)));
    assert!(dropped.has_earlier_removals);
}

#[test]
fn a_release_before_a_drop_removes_nothing() {
    let mut milvus = Milvus::with_birds();
    milvus.write([load()]);
    milvus.write([delete(load())]);
    let first = milvus.revision;
    let dropped = milvus.write([collection(1, "birds", 2)]).remove(0);
    assert_eq!((dropped.first_revision, dropped.has_earlier_removals), (Some(first), false));
}

#[test]
fn a_release_before_new_rows_is_no_part_of_a_drop() {
    let mut milvus = Milvus::with_birds();
    for step in [load(), delete(load()), segment(2, 1, FLUSHED, &[])] {
        milvus.write([step]);
    }
    assert_eq!(milvus.write([collection(1, "birds", 2)])[0].first_revision, Some(milvus.revision));
}

#[test]
fn compactions_count_no_row_or_delete_twice() {
    let mut milvus = Milvus::with_birds();
    assert_eq!(milvus.texts([deletes(1, &[5])]), ["5 rows deleted in `birds`"]);
    assert_eq!(milvus.texts([segment(2, 0, FLUSHED, &[]), deletes(2, &[1])]), ["1 row deleted in `birds`"]);
    assert_eq!(milvus.texts([segment(2, 0, DROPPED, &[]), deletes(1, &[5, 1])]), [""; 0]);
    let compaction = [segment(1, 3000, DROPPED, &[]), segment(3, 2995, FLUSHED, &[1]), deletes(3, &[1])];
    assert_eq!(milvus.texts(compaction), ["2,995 rows compacted in `birds` (from 1 segment)"]);
}

#[test]
fn a_dropped_segment_that_is_live_again_is_no_flush() {
    let mut milvus = Milvus::with_birds();
    milvus.write([deletes(1, &[5])]);
    assert_eq!(milvus.texts([segment(1, 3000, DROPPED, &[])]), ["3,000 rows dropped in `birds`"]);
    let restored = milvus.texts([segment(1, 3000, FLUSHED, &[])]);
    assert_eq!(restored, ["3,000 rows restored in `birds` (a dropped segment is live again)"]);
}

#[test]
fn a_move_to_another_database_is_no_drop() {
    let mut milvus = Milvus::with_birds();
    let database = proto::DatabaseInfo { name: "zoo".into(), state: 1, ..Default::default() };
    assert_eq!(milvus.texts([put("root-coord/database/db-info/2", &database)]), ["database `zoo` created"]);
    assert_eq!(
        milvus.texts([collection(2, "owls", 0), delete(collection(1, "", 0))]),
        ["collection `zoo.owls` altered (renamed from `birds`; moved from database `default`)"]
    );
}

#[test]
fn a_changed_property_is_named() {
    let schema = Some(proto::CollectionSchema { name: "birds".into(), ..Default::default() });
    let properties = vec![proto::KeyValuePair { key: "collection.ttl.seconds".into(), value: "60".into() }];
    let info = proto::CollectionInfo { schema, properties, ..Default::default() };
    assert_eq!(
        Milvus::with_birds().texts([put("root-coord/database/collection-info/1/7", &info)]),
        ["collection `birds` altered (collection.ttl.seconds set to 60)"]
    );
}

#[test]
fn keys_count_that_come_before_their_milvus_is_recognized() {
    let writes = [load(), collection(1, "birds", 0)];
    let pairs = writes.iter().map(|(key, value)| (key.as_bytes(), value.as_deref().unwrap()));
    assert!(Deployments::of(pairs).collections()[0].loaded);
}

#[test]
fn password_hashes_and_invalid_values_are_not_reported() {
    let mut milvus = Milvus::with_birds();
    assert_eq!(milvus.texts([raw("root-coord/credential/users/app", b"one")]), ["user `app` created"]);
    let changed = milvus.texts([raw("root-coord/credential/users/app", b"two")]);
    assert_eq!(changed, ["user `app` altered (password changed)"]);
    assert_eq!(milvus.texts([raw("root-coord/database/collection-info/1/7", b"\xff")]), [""; 0]);
}

#[test]
fn differences_are_net_changes() {
    let old = Milvus::with_birds();
    let mut new = Milvus::with_birds();
    let texts = |from: &Milvus, to: &Milvus| -> Vec<String> {
        from.state.differences(&to.state).iter().map(ToString::to_string).collect()
    };
    new.write([load()]);
    new.write([delete(load())]);
    assert_eq!(texts(&old, &new), [""; 0]);
    new.write([segment(2, 500, FLUSHED, &[])]);
    assert_eq!(texts(&old, &new), ["rows of `birds` changed: from 3,000 to 3,500 rows"]);
    assert_eq!(texts(&new, &Milvus::default()), ["collection `birds` dropped (3,500 rows)"]);
    assert_eq!(texts(&Milvus::default(), &new), ["collection `birds` created (3,500 rows)"]);
}

#[test]
fn numbers_have_separators() {
    assert_eq!([0, -100, 1000, -1_234_567].map(grouped), ["0", "-100", "1,000", "-1,234,567"]);
}
