use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::logical::meta::{CollectionSchema, FieldSchema};
use eyrie_milvus_formats::wal::Properties;
use prost::encoding::{bytes, uint64};

use super::*;

const KEY: PrimaryKey = PrimaryKey::Number(5);
const PARTITION: PartitionId = PartitionId(1);

fn make_ledger(folder: &std::path::Path) -> Ledger {
    let key = FieldSchema { field_id: 100, is_primary_key: true, data_type: 5, ..FieldSchema::default() };
    let fields = vec![key, FieldSchema { field_id: 101, data_type: 5, ..FieldSchema::default() }];
    let layout = RowLayout::of(&CollectionSchema { fields, ..CollectionSchema::default() }).unwrap();
    let rules = Rules {
        period: HybridTs(100)..=HybridTs(199),
        requests: None,
        own: BTreeSet::new(),
        earlier_undos: BTreeMap::new(),
        undo_ends: Vec::new(),
        computed: BTreeMap::new(),
        removes_inserts: false,
        partitions: [PARTITION].into(),
        has_partition_key: false,
        expired_before: HybridTs(0),
        expired_at_start: HybridTs(0),
    };
    Ledger::new(layout, rules, vec![(KEY, 0)], RowStore::create(folder).unwrap())
}

/// The message of Milvus 2.3 that deletes [`KEY`].
fn encode_delete(time: u64, partition: i64) -> Vec<u8> {
    let mut base = Vec::new();
    let mut payload = Vec::new();
    uint64::encode(1, &401, &mut base);
    bytes::encode(1, &base, &mut payload);
    uint64::encode(8, &partition.cast_unsigned(), &mut payload);
    uint64::encode_packed(10, &[time], &mut payload);
    bytes::encode(12, &vec![0x0a, 3, 0x0a, 1, 5], &mut payload);
    payload
}

/// Adds the message of Milvus 2.3 that inserts rows with these keys, all with the same value.
fn insert(ledger: &mut Ledger, time: u64, partition: u64, keys: &[u8], value: u8) {
    let len = keys.len() as u8;
    let mut payload = vec![0x0a, 3, 0x08, 0x90, 0x03];
    uint64::encode(8, &partition, &mut payload);
    uint64::encode_packed(10, &vec![time; keys.len()], &mut payload);
    for (field, values) in [(100, keys.to_vec()), (101, vec![value; keys.len()])] {
        let column = [vec![0x28, field, 0x1a, len + 4, 0x1a, len + 2, 0x0a, len], values].concat();
        bytes::encode(13, &column, &mut payload);
    }
    ledger.add(&LogMessage::decode(&Properties::new(), &payload)).unwrap();
}

#[test]
fn a_repeated_message_adds_no_row_but_a_repeated_key_does() {
    let folder = tempfile::tempdir().unwrap();
    let mut ledger = make_ledger(folder.path());
    for _ in 0..2 {
        insert(&mut ledger, 10, 1, &[5, 6, 5], 7);
        assert_eq!(ledger.histories[0].list_inserts(HybridTs(10), PARTITION).count(), 2);
    }
}

#[test]
fn an_upsert_of_the_application_is_taken_neither_for_the_undos_delete_nor_for_its_upsert() {
    let folder = tempfile::tempdir().unwrap();
    let mut ledger = make_ledger(folder.path());
    insert(&mut ledger, 10, 1, &[5], 7);
    let earlier = ledger.histories[0].list_inserts(HybridTs(10), PARTITION).next();
    for row in [None, earlier] {
        let digest = hash_write(&KEY, PARTITION, row);
        ledger.unanswered.push(Intent { after: 300, to_ms: UnixMillis(1), digest, is_delete: row.is_none() });
    }

    for (time, value) in [(301, 8), (302, 7)] {
        ledger.add(&LogMessage::decode(&Properties::new(), &encode_delete(time, PARTITION.0))).unwrap();
        insert(&mut ledger, time, 1, &[5], value);
    }
    assert_eq!(ledger.claim_unanswered(), [HybridTs(302)]);
}

#[test]
fn a_later_insert_is_the_copy_of_one_row_with_its_values_and_its_partition() {
    for may_be_any_insert in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let Ledger { layout, rules, rows, .. } = make_ledger(folder.path());
        let mut ledger = Ledger::new(layout, rules, vec![(KEY, 0), (PrimaryKey::Number(6), 0)], rows);
        ledger.copies.may_be_any_insert = may_be_any_insert;
        insert(&mut ledger, 10, 1, &[5, 6], 7);
        for index in 0..2 {
            ledger.histories[index].add(Change { time: HybridTs(150), partition: PARTITION, row: None });
            ledger.expect_copy(index);
        }

        let inserts = [(199, 1, 20, 7), (300, 1, 21, 8), (301, 2, 22, 7), (302, 1, 23, 7), (302, 1, 23, 7)];
        for (time, partition, key, value) in inserts {
            insert(&mut ledger, time, partition, &[key], value);
        }
        let expected = may_be_any_insert.then_some((0, PrimaryKey::Number(23)));
        assert_eq!(ledger.copies.new_keys, BTreeMap::from_iter(expected));
    }
}

#[test]
fn a_copy_is_removed_by_its_new_key_once_the_application_deletes_the_old_key() {
    let folder = tempfile::tempdir().unwrap();
    let mut ledger = make_ledger(folder.path());
    let new_key = PrimaryKey::Number(23);
    insert(&mut ledger, 10, 1, &[5], 7);
    ledger.add(&LogMessage::decode(&Properties::new(), &encode_delete(150, PARTITION.0))).unwrap();
    let step = ledger.list_steps(0)[0];
    ledger.copies.add_written(0, step, new_key.clone());
    assert_eq!(ledger.list_unwanted_copies(), []);

    ledger.add(&LogMessage::decode(&Properties::new(), &encode_delete(300, PARTITION.0))).unwrap();
    assert_eq!(ledger.list_unwanted_copies(), [(0, new_key)]);
}

#[test]
fn a_delete_of_the_application_is_not_taken_for_the_undos_own() {
    let folder = tempfile::tempdir().unwrap();
    let mut ledger = make_ledger(folder.path());
    let digest = hash_write(&KEY, PARTITION, None);
    let intent = Intent { after: 300, to_ms: UnixMillis(1), digest, is_delete: true };
    // the first keeps the earlier deletes among the candidates
    ledger.unanswered = vec![Intent { after: 200, digest: 0, ..intent }, intent];

    for (time, partition) in [(300, PARTITION.0), (301, -1), (302, PARTITION.0), (303, PARTITION.0)] {
        ledger.add(&LogMessage::decode(&Properties::new(), &encode_delete(time, partition))).unwrap();
    }

    assert_eq!(ledger.claim_unanswered(), [HybridTs(302)]);
    assert_eq!(ledger.unanswered.len(), 1);
}

#[test]
fn the_range_of_a_segment_includes_its_lowest_and_its_highest_key() {
    let folder = tempfile::tempdir().unwrap();
    let Ledger { layout, rules, rows, .. } = make_ledger(folder.path());
    let ledger = Ledger::new(layout, rules, vec![(KEY, 0), (PrimaryKey::Number(9), 1)], rows);

    for (lowest, highest, shard, expected) in [
        (1, 5, Some(0), true),
        (5, 8, Some(0), true),
        (5, 9, Some(1), true),
        (9, 9, None, true),
        (6, 8, None, false),
        (6, 9, Some(0), false),
    ] {
        let range = PrimaryKey::Number(lowest)..=PrimaryKey::Number(highest);
        assert_eq!(ledger.has_key_in(&range, shard), expected, "{lowest} to {highest} in {shard:?}");
    }
}

#[test]
fn a_row_whose_copy_the_application_has_deleted_counts_as_deleted_later() {
    let folder = tempfile::tempdir().unwrap();
    let Ledger { layout, rules, rows, .. } = make_ledger(folder.path());
    let mut ledger = Ledger::new(layout, rules, vec![(PrimaryKey::Number(1), 0)], rows);
    for (time, row) in [(10, Some(StoredRow { digest: hash(b"row"), offset: 0 })), (150, None)] {
        ledger.histories[0].add(Change { time: HybridTs(time), partition: PARTITION, row });
    }
    assert_eq!(ledger.list_steps(0).len(), 1);

    ledger.copies.add(Some(0), KEY);
    assert!(ledger.list_steps(0).is_empty(), "it is back under a new key");

    ledger.add(&LogMessage::decode(&Properties::new(), &encode_delete(300, -1))).unwrap();
    assert_eq!(ledger.fate_of(0), Some(Fate::DeletedLater));
    assert!(ledger.list_steps(0).is_empty());
}
