//! Edits single fields of an encoded protobuf message and leaves all other bytes unchanged.
//!
//! Decoding and encoding a message would lose fields that newer Milvus releases add. An edit therefore follows a path
//! of field numbers through the encoded bytes and replaces only the value at its end.

use prost::encoding::{decode_varint, encode_varint};

use crate::limits::WIRE_DEPTH_MAX;
use crate::{Error, ErrorKind};

/// The most bytes that a varint of 64 bits has.
const VARINT_LEN_MAX: usize = 10;

/// One field of a message: number, value, and the encoded bytes with the tag.
pub(crate) struct Field<'m> {
    pub(crate) number: u32,
    pub(crate) content: Content<'m>,
    whole: &'m [u8],
}

pub(crate) enum Content<'m> {
    Number(u64),
    Bytes(&'m [u8]),
    Fixed,
}

/// Replaces the length-delimited values at a path of field numbers with the result of `edit`, which returns `None` to
/// keep a value. Returns `None` if nothing changed.
pub(crate) fn edit_bytes(
    message: &[u8],
    path: &[u32],
    edit: &mut dyn FnMut(&[u8]) -> Option<Vec<u8>>,
) -> Result<Option<Vec<u8>>, Error> {
    let Some((number, below)) = path.split_first() else { return Ok(None) };
    if path.len() > WIRE_DEPTH_MAX {
        return Err(Error::new(ErrorKind::Protobuf, "nested too deeply"));
    }
    let mut out = Vec::with_capacity(message.len());
    let mut changed = false;
    for field in fields(message) {
        let field = field?;
        let new = match field.content {
            Content::Bytes(bytes) if field.number == *number && below.is_empty() => edit(bytes),
            Content::Bytes(bytes) if field.number == *number => edit_bytes(bytes, below, edit)?,
            _ => None,
        };
        match new {
            Some(new) => {
                put_bytes(&mut out, *number, &new);
                changed = true;
            }
            None => out.extend_from_slice(field.whole),
        }
    }
    Ok(changed.then_some(out))
}

/// [`edit_bytes`] for several paths.
pub(crate) fn edit_all(
    message: &[u8],
    paths: &[&[u32]],
    edit: &mut dyn FnMut(&[u8]) -> Option<Vec<u8>>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut new: Option<Vec<u8>> = None;
    for path in paths {
        new = edit_bytes(new.as_deref().unwrap_or(message), path, edit)?.or(new);
    }
    Ok(new)
}

/// Sets a varint field of the message, adding it if it is absent.
pub(crate) fn set_number(message: &[u8], number: u32, value: u64) -> Result<Vec<u8>, Error> {
    let mut out = copy_without(message, |field| field.number == number && matches!(field.content, Content::Number(_)))?;
    put_number(&mut out, number, value);
    Ok(out)
}

/// Removes fields from the message. Returns `None` if it has none of them.
pub(crate) fn remove_fields(message: &[u8], numbers: &[u32]) -> Result<Option<Vec<u8>>, Error> {
    let out = copy_without(message, |field| numbers.contains(&field.number))?;
    Ok((out.len() < message.len()).then_some(out))
}

/// Removes those length-delimited values of a repeated field for which `keep` is false.
pub(crate) fn retain_bytes(message: &[u8], number: u32, keep: &dyn Fn(&[u8]) -> bool) -> Result<Vec<u8>, Error> {
    copy_without(message, |field| {
        field.number == number && matches!(field.content, Content::Bytes(bytes) if !keep(bytes))
    })
}

fn copy_without(message: &[u8], is_removed: impl Fn(&Field<'_>) -> bool) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(message.len());
    for field in fields(message) {
        let field = field?;
        if !is_removed(&field) {
            out.extend_from_slice(field.whole);
        }
    }
    Ok(out)
}

/// The value of a varint field; 0 if it is absent, or follows bytes that cannot be parsed.
pub(crate) fn read_number(message: &[u8], number: u32) -> u64 {
    let values = fields(message).flatten().filter_map(|field| match field.content {
        Content::Number(value) if field.number == number => Some(value),
        _ => None,
    });
    values.last().unwrap_or(0)
}

/// Like `read_number`, for an ID, which may be negative.
pub(crate) fn read_id(message: &[u8], number: u32) -> i64 {
    read_number(message, number).cast_signed()
}

/// The length-delimited values of a field, up to bytes that cannot be parsed.
pub(crate) fn read_bytes(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).flatten().filter_map(move |field| match field.content {
        Content::Bytes(bytes) if field.number == number => Some(bytes),
        _ => None,
    })
}

/// The values of a packed field of varints.
pub(crate) fn read_packed(message: &[u8], number: u32) -> impl Iterator<Item = u64> {
    read_bytes(message, number).flat_map(|mut rest| std::iter::from_fn(move || varint(&mut rest).ok()))
}

/// Whether the message has this field.
pub(crate) fn has_field(message: &[u8], number: u32) -> bool {
    fields(message).flatten().any(|field| field.number == number)
}

pub(crate) fn fields(message: &[u8]) -> impl Iterator<Item = Result<Field<'_>, Error>> {
    let mut rest = message;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let read = field(&mut rest);
        if read.is_err() {
            rest = &[];
        }
        Some(read)
    })
}

fn field<'m>(rest: &mut &'m [u8]) -> Result<Field<'m>, Error> {
    let start = *rest;
    let tag = varint(rest)?;
    let number = u32::try_from(tag >> 3).map_err(|_| Error::new(ErrorKind::Protobuf, "field number"))?;
    let content = match tag & 7 {
        0 => Content::Number(varint(rest)?),
        1 => take(rest, 8).map(|_| Content::Fixed)?,
        2 => {
            let length = usize::try_from(varint(rest)?).map_err(|_| Error::new(ErrorKind::Protobuf, "length"))?;
            Content::Bytes(take(rest, length)?)
        }
        5 => take(rest, 4).map(|_| Content::Fixed)?,
        _ => return Err(Error::new(ErrorKind::Protobuf, "wire type")),
    };
    let whole = &start[..start.len() - rest.len()];
    Ok(Field { number, content, whole })
}

fn take<'m>(rest: &mut &'m [u8], length: usize) -> Result<&'m [u8], Error> {
    rest.split_off(..length).ok_or(Error::new(ErrorKind::Protobuf, "truncated"))
}

fn varint(rest: &mut &[u8]) -> Result<u64, Error> {
    let cause = if rest.len() < VARINT_LEN_MAX { "truncated" } else { "number too long" };
    decode_varint(rest).map_err(|_| Error::new(ErrorKind::Protobuf, cause))
}

pub(crate) fn put_number(out: &mut Vec<u8>, number: u32, value: u64) {
    encode_varint(u64::from(number) << 3, out);
    encode_varint(value, out);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    encode_varint(u64::from(number) << 3 | 2, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::proto;

    #[test]
    fn a_change_leaves_unknown_fields_where_they_are() {
        let position = proto::MsgPosition { channel_name: "ch".into(), msg_id: vec![1; 8], ..Default::default() };
        let mut value =
            proto::SegmentInfo { id: 7, state: 4, dml_position: Some(position), ..Default::default() }.encode_to_vec();
        // An unknown field, as a newer Milvus might add: number 100, text.
        put_bytes(&mut value, 100, b"of tomorrow");
        let reset = edit_bytes(&value, &[10, 2], &mut |_| Some(vec![0; 8])).unwrap().unwrap();
        let dropped = set_number(&reset, 6, 6).unwrap();
        let read = proto::SegmentInfo::decode(&*dropped).unwrap();
        assert_eq!((read.id, read.state, read.dml_position.unwrap().msg_id), (7, 6, vec![0; 8]));
        assert!(dropped.windows(11).any(|w| w == b"of tomorrow"), "the unknown field is gone");
        assert_eq!(edit_bytes(&value, &[9, 2], &mut |_| Some(vec![])).unwrap(), None, "there is no start position");
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200), path in proptest::collection::vec(0u32..16, 0..10)) {
            let _ = edit_bytes(&bytes, &path, &mut |b| Some(b.iter().rev().copied().collect()));
            if let Ok(set) = set_number(&bytes, 6, 6) {
                proptest::prop_assert!(fields(&set).all(|f| f.is_ok()));
            }
        }

        #[test]
        fn an_edit_that_changes_nothing_gives_the_same_bytes(id in proptest::num::i64::ANY, rows in proptest::num::i64::ANY, channel in "[a-z0-9_]{0,40}") {
            let position = proto::MsgPosition { channel_name: channel.clone(), msg_id: vec![9; 8], timestamp: 1, ..Default::default() };
            let value = proto::SegmentInfo { id, num_of_rows: rows, insert_channel: channel, start_position: Some(position), ..Default::default() }.encode_to_vec();
            let same = edit_bytes(&value, &[9, 2], &mut |b| Some(b.to_vec())).unwrap().unwrap();
            proptest::prop_assert_eq!(same, value);
        }
    }
}
