//! Counts the parts of a transaction before it is decoded, since decoding can take a hundred times its size.

use eyrie_state::RequestError;
use eyrie_state::limits::TXN_DEPTH_MAX;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::errors::ServeError;
use crate::limits::TXN_PARTS_MAX;

/// Field numbers of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The field of `RequestOp` with a nested transaction.
const REQUEST_TXN: u32 = 4;
/// The size of an empty part on the wire.
const PART_BYTES_MIN: usize = 2;

/// Checks an encoded `TxnRequest`. Invalid encodings are left to the decoder, which stops at the same place.
///
/// # Errors
/// It has too many conditions and operations.
pub(super) fn check(txn: &[u8], ops_max: usize) -> Result<(), ServeError> {
    let parts_max = TXN_PARTS_MAX.max(ops_max.saturating_mul(3));
    if txn.len() / PART_BYTES_MIN > parts_max && count_parts(txn, TXN_DEPTH_MAX) > parts_max {
        return Err(RequestError::TooManyOps.into());
    }
    Ok(())
}

fn count_parts(txn: &[u8], depth_left: usize) -> usize {
    if depth_left == 0 {
        return 0;
    }
    let nested = |op| fields(op).filter(|(number, _)| *number == REQUEST_TXN);
    let parts = fields(txn).map(|(number, content)| match number {
        COMPARE => 1,
        SUCCESS | FAILURE => 1 + nested(content).map(|(_, txn)| count_parts(txn, depth_left - 1)).sum::<usize>(),
        _ => 0,
    });
    parts.sum()
}

/// The fields of a message that have a length, with their numbers.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            if wire_type == WireType::LengthDelimited {
                let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((number, message.split_off(..len)?));
            }
            skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use eyrie_api::pb;
    use prost::Message;

    use super::*;

    #[test]
    fn parts_count_at_every_depth() {
        let inner = pb::TxnRequest { compare: vec![pb::Compare::default(); 1000], ..Default::default() };
        let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(inner)) };
        let encoded = |ops| pb::TxnRequest { failure: vec![op.clone(); ops], ..Default::default() }.encode_to_vec();

        assert_eq!(count_parts(&encoded(3), TXN_DEPTH_MAX), 3003);
        assert!(check(&encoded(70), 128).is_err());
        assert!(check(&encoded(70), 50_000).is_ok());
    }
}
