//! The keys, values and object names of invented collections and segments, for every test and benchmark that invents a Milvus.
//!
//! Keys are relative to Milvus's `meta/`, and the names of objects to its root path. A caller may add fields to a [`Message`].

use std::fmt;

use crate::protobuf::Message;

/// State of a segment that still receives rows.
pub const GROWING: u64 = 2;
/// State of a finished segment.
pub const FLUSHED: u64 = 4;
/// State of a segment whose objects Milvus may delete.
pub const DROPPED: u64 = 6;

/// The IDs that name a segment. It is displayed as in keys: `collection/partition/segment`.
#[derive(Debug, Clone, Copy)]
pub struct SegmentPath {
    pub collection: u64,
    pub partition: u64,
    pub segment: u64,
}

impl SegmentPath {
    /// The key of the segment's description.
    pub fn info_key(self) -> String {
        format!("datacoord-meta/s/{self}")
    }

    /// The segment's description.
    pub fn encode_info(self, shard: &str, rows: u64, state: u64) -> Message {
        let ids = Message::default().number(1, self.segment).number(2, self.collection).number(3, self.partition);
        ids.bytes(4, shard).number(5, rows).number(6, state)
    }

    /// The key that lists the insert logs of a field. [`encode_logs`] makes its value.
    pub fn logs_key(self, field: u64) -> String {
        format!("datacoord-meta/binlog/{self}/{field}")
    }

    /// The folder with the insert logs of a field.
    pub fn logs_folder(self, field: u64) -> String {
        format!("insert_log/{self}/{field}")
    }

    /// The name of an insert log.
    pub fn log_name(self, field: u64, log: u64) -> String {
        format!("{}/{log}", self.logs_folder(field))
    }
}

impl fmt::Display for SegmentPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}/{}", self.collection, self.partition, self.segment)
    }
}

/// Key and value of a collection of the default database, with the shard that [`name_shard`] names.
pub fn collection(id: u64, name: &str) -> (String, Vec<u8>) {
    let info = Message::default().number(1, id).bytes(2, Message::default().bytes(1, name));
    (collection_key(id), info.bytes(7, name_shard(id)).number(15, 1).0)
}

/// The key of a collection of the default database.
pub fn collection_key(id: u64) -> String {
    format!("root-coord/database/collection-info/1/{id}")
}

/// The name of a collection's only shard, on the first physical channel.
pub fn name_shard(collection: u64) -> String {
    format!("by-dev-rootcoord-dml_0_{collection}v0")
}

/// Key and value of a collection's partition `_default`. `created` is a timestamp of Milvus.
pub fn default_partition(collection: u64, id: u64, created: u64) -> (String, Vec<u8>) {
    let info = Message::default().number(1, id).bytes(2, "_default").number(3, created).number(4, collection);
    (format!("root-coord/partitions/{collection}/{id}"), info.0)
}

/// The list of a field's logs.
pub fn encode_logs(field: u64, logs: impl IntoIterator<Item = Message>) -> Vec<u8> {
    logs.into_iter().fold(Message::default().number(1, field), |list, log| list.bytes(2, log)).0
}

/// An entry for [`encode_logs`]: a log with ten rows, and without a size.
pub fn encode_log(id: u64) -> Message {
    Message::default().number(1, 10).number(6, id)
}
