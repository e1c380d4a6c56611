//! What counts as a difference, and what does not.

use super::*;
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::salvage::PrimaryKey;
use crate::data::wal::columns::JSON;
use crate::ids::{HybridTs, PartitionId};

const PARTITION: PartitionId = PartitionId(7);
const ALL_PARTITIONS: PartitionId = PartitionId(-1);

/// A collection with a JSON field and one of an unknown type. Milvus is asked between the seconds 1000 and 1002.
#[derive(Default)]
struct Collection {
    writes: ArchivedWrites,
    sample: Vec<SampledRow>,
}

impl Collection {
    fn insert(&mut self, key: i64, secs: u64, json: &str) -> &mut Self {
        let key = PrimaryKey::Number(key);
        self.writes.insert(&key, PARTITION, at(secs));
        self.sample.push(SampledRow { key, time: at(secs), values: Some(encode(json)) });
        self
    }

    fn delete(&mut self, key: i64, secs: u64, partition: PartitionId) -> &mut Self {
        let key = PrimaryKey::Number(key);
        self.writes.delete(&key, partition, at(secs));
        self.sample.push(SampledRow { key, time: at(secs), values: None });
        self
    }

    /// Of several served rows with one key, the query returns the last.
    fn judge(&mut self, count: u64, served: &[(i64, &str)]) -> Judgement {
        let field = |field_id, name: &str, data_type| FieldSchema {
            field_id,
            name: name.into(),
            data_type,
            is_primary_key: name == "id",
            ..FieldSchema::default()
        };
        let fields = vec![field(100, "id", 5), field(101, "json", JSON), field(102, "novel", 999)];
        let fields = ComparedFields::of(&CollectionSchema { fields, ..CollectionSchema::default() }).unwrap();

        let period = QueryPeriod { from: at(1000), to: at(1002) };
        let rows = served.iter().map(|(key, json)| (PrimaryKey::Number(*key), encode(json))).collect();
        let mut answer = MilvusAnswer { count, counted: period, rows, read: period, has_repeated_keys: false };
        answer.has_repeated_keys = answer.rows.len() < served.len();
        judge(&mut self.writes, &fields, &self.sample, &answer)
    }
}

fn at(secs: u64) -> HybridTs {
    HybridTs::from_unix_ms(secs * 1000)
}

fn encode(json: &str) -> FieldValues {
    vec![Some([&(json.len() as u32).to_le_bytes(), json.as_bytes()].concat())]
}

#[test]
fn one_missing_surplus_or_changed_row_is_a_difference() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").insert(2, 10, "2").delete(2, 20, ALL_PARTITIONS);

    assert!(collection.judge(1, &[(1, "1")]).agrees());
    assert!(collection.judge(2, &[(1, "1")]).has_more_in_milvus());
    assert!(collection.judge(1, &[(1, "1"), (2, "2")]).has_more_in_milvus());
    assert!(collection.judge(0, &[(1, "1")]).has_more_in_archive());
    assert!(collection.judge(1, &[]).has_more_in_archive());
    assert_eq!(Vec::from_iter(collection.judge(1, &[(1, "9")]).different_fields), ["json"]);
}

#[test]
fn writes_during_a_query_may_be_seen_and_later_ones_may_not() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").delete(1, 1001, ALL_PARTITIONS).insert(2, 1001, "2");
    collection.insert(3, 10, "3").delete(3, 1003, ALL_PARTITIONS).insert(4, 1003, "4");

    for served in [&[(3, "3")][..], &[(1, "1"), (3, "3")], &[(1, "1"), (2, "2"), (3, "3")]] {
        let judgement = collection.judge(served.len() as u64, served);
        assert_eq!((judgement.agrees(), judgement.equal_rows, judgement.undecided_keys), (true, 1, 2));
    }
    assert!(collection.judge(1, &[(1, "1")]).differs());
    assert!(collection.judge(2, &[(3, "3"), (4, "4")]).differs());
}

#[test]
fn a_delete_leaves_the_row_of_its_upsert_and_other_partitions() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").delete(1, 20, PARTITION).insert(1, 20, "2").delete(1, 30, PartitionId(8));

    assert_eq!(collection.judge(1, &[(1, "2")]).equal_rows, 1);
    assert_eq!(collection.judge(1, &[(1, "1")]).different_rows, 1);
}

#[test]
fn a_repeated_key_may_count_once_or_twice_and_have_either_value() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").insert(1, 20, "2");

    assert!(collection.judge(1, &[(1, "1")]).agrees() && collection.judge(2, &[(1, "2")]).agrees());
    assert!(collection.judge(3, &[(1, "2")]).differs());
}

#[test]
fn expired_rows_prove_nothing_unless_queries_hide_them() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").writes.expiry = Some(Expiry { ttl_ms: 500_000, is_hidden: false });
    for judgement in [collection.judge(0, &[]), collection.judge(1, &[(1, "1")])] {
        assert!(!judgement.differs() && !judgement.agrees());
    }

    collection.insert(2, 900, "2").writes.expiry = Some(Expiry { ttl_ms: 500_000, is_hidden: true });
    assert!(collection.judge(1, &[(2, "2")]).agrees());
    assert!(collection.judge(0, &[]).differs() && collection.judge(2, &[(2, "2")]).differs());
}

#[test]
fn a_collection_that_was_read_in_part_has_a_sample_and_an_upper_bound() {
    let mut collection = Collection::default();
    collection.writes.coverage = Coverage::AllBut(100);
    assert!(!collection.judge(50, &[]).agrees(), "nothing was compared");

    collection.insert(1, 10, "1").delete(2, 10, PARTITION);
    assert!(collection.judge(101, &[(1, "1"), (2, "2")]).agrees());
    assert!(collection.judge(102, &[(1, "1")]).differs());
    assert!(collection.judge(50, &[(1, "9")]).differs());
    assert!(!collection.judge(50, &[(1, "1"), (1, "9")]).differs(), "an unread segment has the key, too");
}

#[test]
fn the_sample_outlasts_the_limit_of_memory() {
    let mut collection = Collection::default();
    collection.insert(1, 10, "1").insert(2, 10, "2").writes.keep_only([PrimaryKey::Number(1)].iter());

    let judgement = collection.judge(2, &[(1, "1"), (2, "2")]);
    assert_eq!((judgement.agrees(), judgement.is_counted, judgement.equal_rows), (true, false, 1));
}

#[test]
fn a_field_of_an_unknown_type_is_named_and_json_is_compared_by_its_meaning() {
    let judgement = Collection::default().insert(1, 10, r#"{"a": 1, "b": 2}"#).judge(1, &[(1, r#"{"b":2,"a":1}"#)]);

    assert_eq!(judgement.equal_rows, 1);
    assert_eq!(Vec::from_iter(judgement.fields_not_compared), ["novel"]);
}
