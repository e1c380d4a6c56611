//! Reads the time, the kind and the extent of a message, without decoding its columns.
//!
//! Field numbers are those of `common.proto` and `msg.proto` in milvus-proto v3.0.0.

use prost::encoding::{bytes, uint64};

use super::columns::{COLUMNS_OF_INSERT, invalid};
use super::streaming::{self, Properties};
use crate::ids::{CollectionId, FieldId, HybridTs, SegmentPath};
use crate::known::{UnknownField, find_unknown};
use crate::metadata::wire::{fields, read_bytes, read_id, read_number, read_packed};
use crate::{Doubt, Error};

const BASE: u32 = 1;
const TYPE_OF_BASE: u32 = 1;
const ID_OF_BASE: u32 = 2;
const TIME_OF_BASE: u32 = 3;
const COLLECTION: u32 = 7;
pub(super) const PARTITION: u32 = 8;
const SEGMENT_OF_INSERT: u32 = 9;
pub(super) const TIMES: u32 = 10;
const COUNT_OF_DELETE: u32 = 11;
const COUNT_OF_INSERT: u32 = 14;
pub(super) const FIELD_OF_COLUMN: u32 = 5;

const INSERT: u64 = 400;
const DELETE: u64 = 401;
const TICK: u64 = 1200;
/// The ID in the tick that ends a rebuilt channel: "eyrie". Milvus does not read it.
const ID_OF_CLOSING_TICK: u64 = 0x65_79_72_69_65;

/// A message of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogMessage<'m> {
    /// The message's time; 0 if it is unreadable. All messages of one request have the same.
    pub time: HybridTs,
    /// What it does.
    pub body: Body,
    /// The encoded request; empty if Milvus has encrypted it.
    pub payload: &'m [u8],
    /// The transaction that it belongs to.
    pub transaction: Option<Transaction>,
    /// Whether the streaming service has written it.
    pub is_streaming: bool,
    /// The first unknown field in the header of an insert or a delete.
    pub unknown_in_header: Option<UnknownField>,
}

/// A transaction of the streaming service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub id: u64,
    /// Milvus gives it up this long after its last message.
    pub keepalive_ms: Option<u64>,
}

/// What a message does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    /// The message promises that nothing older follows in its channel.
    Tick,
    /// The message inserts rows into a segment.
    Insert(Rows),
    /// The message deletes older rows by their primary keys. An upsert is a delete and an insert with the same time.
    Delete(Rows),
    /// The message announces a segment, before the first insert into it.
    NewSegment(NewSegment),
    /// The message begins a transaction.
    Begin,
    /// The message ends a transaction, whose messages take effect at this time.
    Commit,
    /// The message ends a transaction without effect.
    Rollback,
    /// Another change, such as the creation of a collection. [`LaterChanges`](super::LaterChanges) finds those that the keys lack.
    Other,
    /// The message goes to a single shard, and its type or its form is that of a newer Milvus, such as a chunk of a split
    /// message.
    Unknown,
    /// The bytes are not a message of Milvus.
    Unreadable,
}

/// The rows of an insert or delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rows {
    /// Where they are. A delete has no segment, and the partition -1 if it applies to all.
    pub path: SegmentPath,
    /// The number of rows.
    pub count: u64,
}

/// A segment that the streaming service has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewSegment {
    /// Where it is.
    pub path: SegmentPath,
    /// The format of its logs.
    pub storage_version: i64,
}

impl<'m> LogMessage<'m> {
    /// Reads a message of any release.
    pub fn decode(properties: &Properties, payload: &'m [u8]) -> Self {
        let plain = |(time, body)| Self {
            time: HybridTs(time),
            body,
            payload,
            transaction: None,
            is_streaming: false,
            unknown_in_header: None,
        };
        if streaming::is_own(properties) {
            return streaming::decode(properties, payload).unwrap_or(plain((0, Body::Unreadable)));
        }
        plain(of_request(payload))
    }

    /// The collection of an insert or a delete, and why its rows may not be what this release reads in it.
    pub fn find_doubt(&self) -> Option<(CollectionId, Doubt)> {
        let (rows, request_type) = match self.body {
            Body::Insert(rows) => (rows, "msg.InsertRequest"),
            Body::Delete(rows) => (rows, "msg.DeleteRequest"),
            _ => return None,
        };
        let unknown = self.unknown_in_header.or_else(|| find_unknown(request_type, self.payload))?;
        Some((rows.path.collection, Doubt::Field(unknown)))
    }

    /// Whether [`Self::body`] says how many rows the message changes, if any.
    pub fn has_known_extent(&self) -> bool {
        match self.body {
            Body::Unknown => false,
            Body::Unreadable => self.payload.is_empty(),
            _ => self.unknown_in_header.is_none(),
        }
    }

    /// Fails if there is such a doubt.
    pub(crate) fn check_understood(&self) -> Result<(), Error> {
        self.find_doubt().map_or(Ok(()), |(_, doubt)| Err(invalid(doubt.to_sentence())))
    }

    /// The fields for which an insert has columns.
    pub(super) fn inserted_fields(&self) -> impl Iterator<Item = FieldId> {
        let columns = read_bytes(self.payload, COLUMNS_OF_INSERT);
        columns.map(|column| FieldId(read_id(column, FIELD_OF_COLUMN)))
    }

    /// The payload of the tick with which a restore ends a channel.
    pub fn encode_closing_tick(time: HybridTs) -> Vec<u8> {
        let mut base = Vec::new();
        let mut payload = Vec::new();
        for (field, value) in [(TYPE_OF_BASE, TICK), (ID_OF_BASE, ID_OF_CLOSING_TICK), (TIME_OF_BASE, time.0)] {
            uint64::encode(field, &value, &mut base);
        }
        bytes::encode(BASE, &base, &mut payload);
        payload
    }

    /// Whether the message is such a tick.
    pub fn is_closing_tick(&self) -> bool {
        self.body == Body::Tick && self.payload == Self::encode_closing_tick(self.time)
    }
}

fn of_request(payload: &[u8]) -> (u64, Body) {
    let base = if fields(payload).all(|field| field.is_ok()) { read_bytes(payload, BASE).next() } else { None };
    let Some(base) = base else { return (0, Body::Unreadable) };
    let time = read_number(base, TIME_OF_BASE);

    // Milvus orders rows by their own times
    let time_of_rows = || read_packed(payload, TIMES).max().unwrap_or(time);
    match read_number(base, TYPE_OF_BASE) {
        TICK => (time, Body::Tick),
        INSERT => (time_of_rows(), Body::Insert(rows(payload, COUNT_OF_INSERT))),
        DELETE => (time_of_rows(), Body::Delete(rows(payload, COUNT_OF_DELETE))),
        _ => (time, Body::Other),
    }
}

pub(super) fn count_deletes(payload: &[u8]) -> u64 {
    rows(payload, COUNT_OF_DELETE).count
}

fn rows(payload: &[u8], count_field: u32) -> Rows {
    let id = |field| read_id(payload, field);
    let segment = if count_field == COUNT_OF_INSERT { id(SEGMENT_OF_INSERT) } else { 0 };
    let count = match read_number(payload, count_field) {
        0 => read_packed(payload, TIMES).count() as u64,
        count => count,
    };
    Rows { path: SegmentPath::new(id(COLLECTION), id(PARTITION), segment), count }
}
