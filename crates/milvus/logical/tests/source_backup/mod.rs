//! A backup of the source cluster, from which a secondary is filled.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::binlog::{self, Descriptor, EventKind, Physical, Values};
use eyrie_milvus_formats::logical::meta::{
    ALL_PARTITIONS, BackupInfo, CollectionBackup, CollectionSchema, DatabaseBackup, FieldLogs, FieldSchema, IndexInfo,
    KeyValue, Log, PartitionBackup, RbacMeta, SegmentBackup, UserInfo,
};
use prost::Message;

/// Time of the source's FlushAll.
pub(crate) const FLUSH: u64 = 450_000_000_000_000_000;

/// A backup of two databases with one collection each, taken with FlushAll.
pub(crate) fn backup() -> BackupInfo {
    let database =
        |db_name: &str, db_id| DatabaseBackup { db_name: db_name.into(), db_id, ..DatabaseBackup::default() };
    let user = |user: &str| UserInfo { user: user.into(), password: "hash".into(), ..UserInfo::default() };
    BackupInfo {
        name: "one".into(),
        state_code: 2,
        collection_backups: vec![birds(), eggs()],
        database_backups: vec![database("default", 1), database("zoo", 7)],
        rbac_meta: Some(RbacMeta { users: vec![user("root"), user("keeper")], ..RbacMeta::default() }),
        control_channel_name: "src-dml_0_vcchan".into(),
        physical_channel_names: vec!["src-dml_0".into(), "src-dml_1".into()],
        flush_all_msgs_base64: [flush("src-dml_0", FLUSH), flush("src-dml_1", FLUSH + 1)].into(),
        ..BackupInfo::default()
    }
}

/// Content of a segment's binlog for the fake standby: number of rows and time of the last one.
pub(crate) fn content(segment: &SegmentBackup) -> String {
    format!("{} {}", segment.num_of_rows, segment.binlogs[0].binlogs[0].timestamp_to)
}

/// A delta log with one delete.
pub(crate) fn delete_log() -> Vec<u8> {
    let at = Descriptor { collection: 500, partition: -1, segment: 513, field: 0, from: 1, to: 2, data_type: 21 };
    let line = br#"{"pk":1,"ts":2,"pkType":5}"#.to_vec();
    binlog::log(&at, EventKind::Delete, Physical::Text, &Values::Texts(vec![line])).unwrap()
}

fn birds() -> CollectionBackup {
    let first = "src-dml_0_500v0";
    let second = "src-dml_1_500v1";
    CollectionBackup {
        collection_id: 500,
        db_name: "zoo".into(),
        collection_name: "birds".into(),
        schema: Some(schema()),
        shards_num: 2,
        consistency_level: 2,
        partition_backups: vec![
            // The last segment is newer than the flush: its rows arrive by replication.
            partition(
                501,
                "_default",
                "Loaded",
                vec![segment(510, 501, first, 10, FLUSH - 5), segment(512, 501, first, 5, FLUSH + 5)],
            ),
            partition(
                502,
                "north",
                "NotLoad",
                vec![SegmentBackup { storage_version: 2, ..segment(511, 502, second, 7, FLUSH - 5) }],
            ),
        ],
        l0_segments: vec![deletes(513, second)],
        has_index: true,
        index_infos: vec![index()],
        load_state: "Loaded".into(),
        properties: vec![pair("collection.ttl.seconds", "60")],
        db_id: 7,
        virtual_channel_names: vec![first.into(), second.into()],
        physical_channel_names: vec!["src-dml_0".into(), "src-dml_1".into()],
        aliases: vec!["flyers".into()],
        ..CollectionBackup::default()
    }
}

fn eggs() -> CollectionBackup {
    CollectionBackup {
        collection_id: 700,
        db_name: "default".into(),
        collection_name: "eggs".into(),
        schema: Some(CollectionSchema { name: "eggs".into(), enable_dynamic_field: false, ..schema() }),
        partition_backups: vec![partition(701, "_default", "NotLoad", vec![])],
        load_state: "NotLoad".into(),
        virtual_channel_names: vec!["src-dml_1_700v0".into()],
        physical_channel_names: vec!["src-dml_1".into()],
        ..CollectionBackup::default()
    }
}

fn schema() -> CollectionSchema {
    let field = |field_id, name: &str, data_type| FieldSchema {
        field_id,
        name: name.into(),
        data_type,
        ..FieldSchema::default()
    };
    CollectionSchema {
        name: "birds".into(),
        enable_dynamic_field: true,
        fields: vec![
            FieldSchema { is_primary_key: true, ..field(100, "id", 5) },
            FieldSchema { type_params: vec![pair("dim", "4")], ..field(101, "vector", 101) },
            FieldSchema { is_dynamic: true, nullable: true, ..field(102, "$meta", 23) },
        ],
        ..CollectionSchema::default()
    }
}

fn index() -> IndexInfo {
    IndexInfo {
        field_name: "vector".into(),
        index_name: "near".into(),
        index_id: 600,
        field_id: 101,
        create_time: 77,
        type_params: vec![pair("dim", "4")],
        index_params: vec![pair("index_type", "HNSW")],
        max_index_version: 8,
        ..IndexInfo::default()
    }
}

fn partition(id: i64, name: &str, load_state: &str, segments: Vec<SegmentBackup>) -> PartitionBackup {
    PartitionBackup {
        partition_id: id,
        partition_name: name.into(),
        collection_id: 500,
        segment_backups: segments,
        load_state: load_state.into(),
        ..PartitionBackup::default()
    }
}

fn segment(id: i64, partition: i64, channel: &str, rows: i64, last: u64) -> SegmentBackup {
    let log = Log { log_id: 1, entries_num: rows, timestamp_to: last, log_path: "x/1".into(), ..Log::default() };
    let field = |field_id: i64| FieldLogs { field_id, binlogs: vec![log.clone()] };
    let mut segment = SegmentBackup {
        segment_id: id,
        collection_id: 500,
        partition_id: partition,
        num_of_rows: rows,
        binlogs: [0, 1, 100, 101].map(field).into(),
        group_id: id,
        v_channel: channel.into(),
        ..SegmentBackup::default()
    };
    let len = content(&segment).len() as i64;
    segment.binlogs.iter_mut().for_each(|field| field.binlogs[0].log_size = len);
    segment.size = 4 * len;
    segment
}

fn deletes(id: i64, channel: &str) -> SegmentBackup {
    let log = Log { log_id: 1, log_size: delete_log().len() as i64, ..Log::default() };
    SegmentBackup {
        segment_id: id,
        collection_id: 500,
        partition_id: ALL_PARTITIONS,
        deltalogs: vec![FieldLogs { field_id: 0, binlogs: vec![log] }],
        size: delete_log().len() as i64,
        is_l0: true,
        v_channel: channel.into(),
        ..SegmentBackup::default()
    }
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: value.into() }
}

/// A FlushAll message as Milvus returns it.
fn flush(channel: &str, tick: u64) -> (String, String) {
    let mut digits = Vec::new();
    let mut rest = tick;
    while rest > 0 {
        digits.push(char::from_digit((rest % 36) as u32, 36).unwrap());
        rest /= 36;
    }
    let tick: String = digits.into_iter().rev().collect();
    let properties = [("_t", "37"), ("_v", "2"), ("_vc", channel), ("_tt", &tick)];
    let message = pb::ImmutableMessage {
        id: Some(pb::MessageId { id: "CAE=".into(), wal_name: 4 }),
        payload: Vec::new(),
        properties: properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
    };
    (channel.to_owned(), STANDARD.encode(message.encode_to_vec()))
}
