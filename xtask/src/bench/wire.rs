//! Minimal encoding and decoding of the etcd messages for the load generator. A put costs two copies and no allocation.

/// `/etcdserverpb.KV/Put`.
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
/// `/etcdserverpb.KV/Range`.
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
/// `/etcdserverpb.KV/Txn`.
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
/// `/etcdserverpb.Watch/Watch`.
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A `PutRequest`.
pub(crate) fn put(message: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    field_bytes(message, 1, key);
    field_bytes(message, 2, value);
}

/// Adds a put to a `TxnRequest` without conditions.
pub(crate) fn put_in_txn(message: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let mut request = Vec::new();
    let mut operation = Vec::new();
    put(&mut request, key, value);
    field_bytes(&mut operation, 2, &request);
    field_bytes(message, 2, &operation);
}

/// A `RangeRequest` of one key.
pub(crate) fn range(message: &mut Vec<u8>, key: &[u8], serializable: bool) {
    field_bytes(message, 1, key);
    if serializable {
        field_number(message, 7, 1);
    }
}

/// A `RangeRequest` from `start` to before `end`.
pub(crate) fn range_between(message: &mut Vec<u8>, start: &[u8], end: &[u8]) {
    field_bytes(message, 1, start);
    field_bytes(message, 2, end);
}

/// The same for the first `limit` keys. The response also has the count of all.
pub(crate) fn page_between(message: &mut Vec<u8>, start: &[u8], end: &[u8], limit: u64) {
    range_between(message, start, end);
    field_number(message, 3, limit);
}

/// A `TxnRequest` that puts a key if it does not exist, as Kubernetes creates an object.
pub(crate) fn create_in_txn(message: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    const MOD_REVISION: u64 = 2;
    let mut compare = Vec::new();
    field_number(&mut compare, 2, MOD_REVISION);
    field_bytes(&mut compare, 3, key);
    field_number(&mut compare, 6, 0);
    field_bytes(message, 1, &compare);
    put_in_txn(message, key, value);
}

/// A `WatchRequest` that creates a watch on all keys with this prefix.
pub(crate) fn watch_create(message: &mut Vec<u8>, prefix: &[u8]) {
    let mut end = prefix.to_vec();
    *end.last_mut().expect("a prefix of at least one byte") += 1;
    let mut create = Vec::new();
    field_bytes(&mut create, 1, prefix);
    field_bytes(&mut create, 2, &end);
    field_bytes(message, 1, &create);
}

/// The decoded fields of a `WatchResponse`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Watched {
    /// The watch ID.
    pub(crate) watch: i64,
    /// Whether the watch was created.
    pub(crate) created: bool,
    /// Whether the server canceled the watch.
    pub(crate) canceled: bool,
    /// Number of events in the response.
    pub(crate) events: u64,
}

/// Decodes a `WatchResponse`. Returns `None` if it is invalid.
pub(crate) fn watched(message: &[u8]) -> Option<Watched> {
    let mut watched = Watched::default();
    fields(message, |number, value| match (number, value) {
        (2, Value::Number(watch)) => watched.watch = watch as i64,
        (3, Value::Number(created)) => watched.created = created != 0,
        (4, Value::Number(canceled)) => watched.canceled = canceled != 0,
        (11, Value::Bytes(_)) => watched.events += 1,
        _ => {}
    })?;
    Some(watched)
}

/// Returns the encoded `KeyValue`s of a `RangeResponse`, or `None` if it is invalid.
pub(crate) fn ranged(message: &[u8]) -> Option<Vec<&[u8]>> {
    let mut pairs = Vec::new();
    fields(message, |number, value| {
        if let (2, Value::Bytes(pair)) = (number, value) {
            pairs.push(pair);
        }
    })?;
    Some(pairs)
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Calls `on` for each top-level field of a message.
fn fields<'a>(mut message: &'a [u8], mut on: impl FnMut(u64, Value<'a>)) -> Option<()> {
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        match tag & 7 {
            0 => on(tag >> 3, Value::Number(varint(&mut message)?)),
            2 => {
                let len = usize::try_from(varint(&mut message)?).ok()?;
                let (bytes, rest) = message.split_at_checked(len)?;
                message = rest;
                on(tag >> 3, Value::Bytes(bytes));
            }
            _ => return None,
        }
    }
    Some(())
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn field_bytes(message: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    message.push(number << 3 | 2);
    put_varint(message, bytes.len() as u64);
    message.extend_from_slice(bytes);
}

fn field_number(message: &mut Vec<u8>, number: u8, value: u64) {
    message.push(number << 3);
    put_varint(message, value);
}

fn put_varint(message: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        message.push(number as u8 | 0x80);
        number >>= 7;
    }
    message.push(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_the_known_bytes() {
        let mut message = Vec::new();
        put(&mut message, b"k", &[7; 200]);
        assert_eq!(&message[..6], [0x0a, 1, b'k', 0x12, 0xc8, 1]);
        assert_eq!(message.len(), 206);
    }

    #[test]
    fn a_watch_covers_its_prefix() {
        let mut message = Vec::new();
        watch_create(&mut message, b"w/");
        assert_eq!(message, [0x0a, 8, 0x0a, 2, b'w', b'/', 0x12, 2, b'w', b'0']);
    }

    #[test]
    fn a_watch_response_is_counted_and_damage_is_seen() {
        let mut message = Vec::new();
        field_bytes(&mut message, 1, b"header");
        field_number(&mut message, 2, 41);
        field_bytes(&mut message, 11, b"one");
        field_bytes(&mut message, 11, b"two");
        assert_eq!(watched(&message), Some(Watched { watch: 41, events: 2, ..Watched::default() }));
        assert_eq!(watched(&message[..message.len() - 1]), None);
    }
}
