//! Messages become the logs of further segments.

use std::collections::BTreeMap;

use eyrie_milvus_formats::binlog::{Log, Values};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, CollectionSchema, FieldSchema, PartitionBackup};
use eyrie_milvus_formats::wal::{LogMessage, NewLog, SegmentBuilder};
use prost::encoding::{bytes, uint64};

const VARCHAR: i32 = 21;

fn builder() -> SegmentBuilder {
    let key = FieldSchema { field_id: 100, name: "id".into(), data_type: VARCHAR, ..Default::default() };
    let collection = CollectionBackup {
        collection_id: 1,
        schema: Some(CollectionSchema { fields: vec![key], ..Default::default() }),
        partition_backups: vec![PartitionBackup { partition_id: 2, ..Default::default() }],
        ..Default::default()
    };
    SegmentBuilder::new([&collection].into_iter(), 0)
}

fn nest(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    bytes::encode(number, &content.to_vec(), &mut out);
    out
}

/// An insert of one row, whose column has these values.
fn insert(segment: u64, time: u64, values: &[&[u8]]) -> Vec<u8> {
    let mut base = Vec::new();
    let mut column = Vec::new();
    uint64::encode(1, &400, &mut base);
    uint64::encode(5, &100, &mut column);
    column.extend(nest(3, &nest(6, &values.iter().flat_map(|value| nest(1, value)).collect::<Vec<_>>())));

    let mut out = [nest(1, &base), nest(13, &column)].concat();
    for (number, value) in [(7, 1), (8, 2), (9, segment), (14, 1)] {
        uint64::encode(number, &value, &mut out);
    }
    for number in [10, 11] {
        uint64::encode_packed(number, &[time], &mut out);
    }
    out
}

fn add(builder: &mut SegmentBuilder, payload: &[u8]) -> Vec<NewLog> {
    builder.add("channel", &LogMessage::decode(&BTreeMap::new(), payload))
}

#[test]
fn memory_is_bounded_with_one_segment_and_with_many() {
    for (segments, held_max) in [(1, 8), (50, 64)] {
        let mut builder = builder();
        let mut times = Vec::new();
        let mut keep = |logs: Vec<NewLog>| {
            let logs = logs.iter().map(|log| Log::read(&log.bytes).unwrap());
            for log in logs.filter(|log| log.descriptor.field == 1) {
                let Values::Numbers(numbers) = log.values().unwrap() else { panic!("not times") };
                times.extend(numbers);
            }
            times.len() as u64
        };

        let megabyte = vec![b'x'; 1 << 20];
        for time in 1..=100 {
            let stored = keep(add(&mut builder, &insert(time % segments, time, &[&megabyte])));
            assert!(time - stored <= held_max, "{stored} of {time} rows are in logs");
        }
        while let Some(logs) = builder.flush_largest() {
            keep(logs);
        }

        times.sort_unstable();
        assert_eq!(times, Vec::from_iter(1..=100));
        assert_eq!(builder.segments(CollectionId(1)).unwrap().iter().map(|one| one.num_of_rows).sum::<i64>(), 100);
    }
}

#[test]
fn a_column_with_too_few_or_too_many_values_fails_its_collection() {
    for values in [&[][..], &[&b"a"[..], &b"b"[..]][..]] {
        let mut builder = builder();
        add(&mut builder, &insert(3, 1, &[b"good"]));
        add(&mut builder, &insert(4, 2, values));
        add(&mut builder, &insert(3, 3, &[b"later"]));

        assert_eq!(builder.flush_largest(), None);
        assert!(builder.segments(CollectionId(1)).unwrap_err().to_string().contains("values of id"));
    }
}
