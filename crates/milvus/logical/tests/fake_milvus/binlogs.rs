//! Writes binlogs as Milvus does.

use bytes::Bytes;
use eyrie_milvus_formats::binlog::{self, Descriptor, EventKind, Physical, Values};

use super::Row;

/// One binlog for each field of a segment: key, vector and hidden fields.
pub(super) fn logs_of(rows: &[Row]) -> Vec<(i64, Bytes)> {
    let numbers = |of: fn(&Row) -> i64| Values::Numbers(rows.iter().map(of).collect());
    let vectors =
        rows.iter().flat_map(|row| [row.0 as f32, row.1 as f32, 0.5, 0.25]).flat_map(f32::to_le_bytes).collect();
    let columns = [
        (0, 5, Physical::Int64, numbers(|row| row.0 ^ 77)),
        (1, 5, Physical::Int64, numbers(|row| row.1 as i64)),
        (100, 5, Physical::Int64, numbers(|row| row.0)),
        (101, 101, Physical::Fixed(16), Values::Fixed(16, vectors)),
    ];
    let columns = columns.into_iter();
    columns
        .map(|(field, kind, physical, values)| (field, written(EventKind::Insert, field, kind, physical, &values)))
        .collect()
}

pub(super) fn log_of_deletes(deletes: &[Row]) -> Bytes {
    let lines = deletes.iter().map(|(key, at)| format!(r#"{{"pk":{key},"ts":{at},"pkType":5}}"#).into_bytes());
    written(EventKind::Delete, 100, 21, Physical::Text, &Values::Texts(lines.collect()))
}

fn written(kind: EventKind, field: i64, data_type: i32, physical: Physical, values: &Values) -> Bytes {
    let at = Descriptor { collection: 1, partition: 1, segment: 1, field, from: 1, to: 2, data_type };
    Bytes::from(binlog::log(&at, kind, physical, values).unwrap())
}

/// An insert log with this number of rows.
pub(crate) fn log_of(rows: usize) -> Bytes {
    written(EventKind::Insert, 1, 5, Physical::Int64, &Values::Numbers(vec![7; rows]))
}
