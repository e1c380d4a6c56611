//! Requests: converts JSON values to messages.
//!
//! The conversion from JSON is not prost-reflect's, since etcd's gateway differs in many rules and has Go's error
//! texts: a field may have both of its names, numbers may be in quotes but must be integers, bytes may be a list of
//! numbers but not base64 for URLs, and `null` is allowed in lists.

use std::borrow::Cow;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};

use crate::http::gateway::json::{self, Fault, Json};

/// Converts an object; the error is etcd's for the first invalid field, in the order of the definition.
pub(super) fn message(descriptor: &MessageDescriptor, value: &Json<'_>) -> Result<DynamicMessage, Fault> {
    let mut message = DynamicMessage::new(descriptor.clone());
    let members = match value {
        Json::Null => return Ok(message),
        Json::Object(members) => members,
        other => return Err(mismatch(other, "map[string]json.RawMessage")),
    };
    for field in descriptor.fields() {
        let named = |name: &str| members.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value);
        let value = match named(field.json_name()).or_else(|| named(field.name())) {
            None | Some(Json::Null) => continue,
            Some(Json::Array(items)) if field.is_list() => {
                let kind = field.kind();
                Value::List(items.iter().map(|item| single(&kind, item)).collect::<Result<_, _>>()?)
            }
            Some(other) if field.is_list() => return Err(mismatch(other, "[]json.RawMessage")),
            Some(value) => single(&field.kind(), value)?,
        };
        message.set_field(&field, value);
    }
    Ok(message)
}

fn single(kind: &Kind, value: &Json<'_>) -> Result<Value, Fault> {
    Ok(match (kind, value) {
        (Kind::Message(descriptor), _) => Value::Message(message(descriptor, value)?),
        (Kind::Int32, _) => Value::I32(quoted_integer(value, "int32")?),
        (Kind::Int64, _) => Value::I64(quoted_integer(value, "int64")?),
        (Kind::Uint32, _) => Value::U32(quoted_integer(value, "uint32")?),
        (Kind::Uint64, _) => Value::U64(quoted_integer(value, "uint64")?),
        (Kind::Enum(names), Json::String(name)) => match names.get_value_by_name(name) {
            Some(value) => Value::EnumNumber(value.number()),
            None => {
                return Err(Fault::Wrong(format!(
                    "unknown value {:?} for enum {}",
                    format!("\"{name}\""),
                    names.full_name()
                )));
            }
        },
        (Kind::Enum(_), _) => Value::EnumNumber(integer(value, "protoreflect.EnumNumber")?),
        (_, Json::Null) => Value::default_value(kind),
        (Kind::Bool, Json::Bool(flag)) => Value::Bool(*flag),
        (Kind::Bool, _) => return Err(mismatch(value, "bool")),
        (Kind::String, Json::String(text)) => Value::String(json::unescape(Cow::Borrowed(text)).into_owned()),
        (Kind::String, _) => return Err(mismatch(value, "string")),
        (Kind::Bytes, Json::String(text)) => Value::Bytes(base64(&json::unescape(Cow::Borrowed(text)))?.into()),
        (Kind::Bytes, Json::Array(items)) => {
            let bytes: Result<Vec<u8>, _> = items.iter().map(|item| integer(item, "uint8")).collect();
            Value::Bytes(bytes?.into())
        }
        (Kind::Bytes, _) => return Err(mismatch(value, "[]uint8")),
        (other, _) => unreachable!("the etcd API has no field of kind {other:?}"),
    })
}

/// An integer, with or without quotes.
fn quoted_integer<N: FromStr + Default>(value: &Json<'_>, go_type: &str) -> Result<N, Fault> {
    match value {
        Json::String(text) => integer(&json::whole(text)?, go_type),
        plain => integer(plain, go_type),
    }
}

fn integer<N: FromStr + Default>(value: &Json<'_>, go_type: &str) -> Result<N, Fault> {
    match value {
        Json::Null => Ok(N::default()),
        Json::Number(digits) => digits.parse().map_err(|_| {
            Fault::Wrong(format!("json: cannot unmarshal number {digits} into Go value of type {go_type}"))
        }),
        other => Err(mismatch(other, go_type)),
    }
}

fn mismatch(value: &Json<'_>, go_type: &str) -> Fault {
    let kind = match value {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    };
    Fault::Wrong(format!("json: cannot unmarshal {kind} into Go value of type {go_type}"))
}

/// Decodes base64 like Go, which ignores line breaks and unused bits.
fn base64(text: &str) -> Result<Vec<u8>, Fault> {
    const GO: GeneralPurpose = GeneralPurpose::new(
        &base64::alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
    );
    let decoded = GO.decode(text).or_else(|_| GO.decode(text.replace(['\r', '\n'], "")));
    decoded.map_err(|_| Fault::Wrong(format!("illegal base64 data at input byte {}", base64_fault(text.as_bytes()))))
}

/// The position that Go reports for invalid base64.
fn base64_fault(text: &[u8]) -> usize {
    let skip_breaks = |at: usize| at + text[at..].iter().take_while(|byte| b"\r\n".contains(byte)).count();
    let mut letters = 0;
    for (at, byte) in text.iter().enumerate() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' => letters += 1,
            b'\r' | b'\n' => {}
            b'=' if letters % 4 == 3 => return skip_breaks(at + 1),
            b'=' if letters % 4 == 2 => {
                let second = skip_breaks(at + 1);
                return match text.get(second) {
                    None => second,
                    Some(b'=') => skip_breaks(second + 1),
                    Some(_) => second - 1,
                };
            }
            _ => return at,
        }
    }
    text.len() - letters % 4
}

#[cfg(test)]
mod tests {
    use eyrie_api::pb;

    use super::super::routes;
    use super::*;

    fn read<T: prost::Message + Default>(path: &str, text: &str) -> Result<T, Fault> {
        let (value, _) = json::first(text.as_bytes(), usize::MAX).unwrap().unwrap();
        let (_, method) = routes::find(path).unwrap();
        message(&method.input(), &value).map(|message| message.transcode_to().unwrap())
    }

    #[test]
    fn a_transaction_arrives_whole() {
        let text = r#"{"compare":[{"key":"Zm9v","result":"EQUAL","target":"VERSION","version":"0"}],
            "success":[{"requestPut":{"key":"Zm9v","value":"MQ==","prevKv":true}},{"request_txn":{}}],"failure":null,"new":[1]}"#;
        let txn: pb::TxnRequest = read("/v3/kv/txn", text).unwrap();
        assert_eq!(txn.compare[0].target_union, Some(pb::compare::TargetUnion::Version(0)));
        assert_eq!(&txn.compare[0].key[..], b"foo");
        let Some(pb::request_op::Request::RequestPut(put)) = &txn.success[0].request else { panic!() };
        assert!(put.prev_kv && put.value == "1");
        assert_eq!(txn.success[1].request, Some(pb::request_op::Request::RequestTxn(pb::TxnRequest::default())));
        assert!(txn.failure.is_empty());
    }

    #[test]
    fn repeated_enums_and_negative_numbers_survive() {
        let text = r#"{"create_request":{"key":"Zm9v","filters":["NOPUT",1],"start_revision":-1}}"#;
        let request: pb::WatchRequest = read("/v3/watch", text).unwrap();
        let Some(pb::watch_request::RequestUnion::CreateRequest(create)) = request.request_union else { panic!() };
        assert_eq!((create.filters, create.start_revision), (vec![0, 1], -1));
    }

    #[test]
    fn refusals_are_etcds() {
        let refused = |text: &str| match read::<pb::RangeRequest>("/v3/kv/range", text) {
            Err(Fault::Wrong(message)) => message,
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(refused(r#"{"key":5}"#), "json: cannot unmarshal number into Go value of type []uint8");
        assert_eq!(refused(r#"{"limit":1.5}"#), "json: cannot unmarshal number 1.5 into Go value of type int64");
        assert_eq!(refused(r#"{"limit":"abc"}"#), "invalid character 'a' looking for beginning of value");
        assert_eq!(refused(r#"{"limit":""}"#), "unexpected end of JSON input");
        assert_eq!(refused("[]"), "json: cannot unmarshal array into Go value of type map[string]json.RawMessage");
        assert_eq!(
            refused(r#"{"sort_order":"FOO"}"#),
            "unknown value \"\\\"FOO\\\"\" for enum etcdserverpb.RangeRequest.SortOrder"
        );
    }

    #[test]
    fn base64_is_as_strict_as_gos() {
        let good = [
            ("", &b""[..]),
            ("Zm9v", b"foo"),
            ("Zm\n8=\r\n", b"fo"),
            ("Zg==", b"f"),
            ("Zh==", b"f"),
            ("+/8=", b"\xfb\xff"),
        ];
        for (text, bytes) in good {
            assert_eq!(base64(text).as_deref(), Ok(bytes), "{text}");
        }
        let bad =
            [("Zm9", 0), ("Zm_-", 2), ("Zm9v==", 4), ("Zg=", 3), ("Zg=x", 2), ("Zg==x", 4), ("=", 0), ("Zm9vZ", 4)];
        for (text, at) in bad {
            assert_eq!(base64(text), Err(Fault::Wrong(format!("illegal base64 data at input byte {at}"))), "{text}");
        }
    }
}
