//! Responses: messages and errors as JSON in the format of etcd's gateway.

use std::collections::BTreeMap;
use std::io::{self, Write};

use axum::body::Body as HttpBody;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use prost_reflect::{DynamicMessage, SerializeOptions};
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;
use tonic::{Code, Status};

/// A JSON response.
pub(super) fn json(status: StatusCode, body: impl Into<HttpBody>) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.into()).into_response()
}

/// The response of a unary call.
pub(super) fn success(message: DynamicMessage) -> Response {
    json(StatusCode::OK, text(&Message(message)))
}

/// The response of a unary call that fails.
pub(super) fn failure(status: &Status) -> Response {
    #[derive(Serialize)]
    struct Failure<'a> {
        error: &'a str,
        code: i32,
        message: &'a str,
    }
    let failure = Failure { error: status.message(), code: status.code() as i32, message: status.message() };
    json(http_status(status.code()), text(&failure))
}

/// One message of a stream.
pub(super) fn result_line(message: DynamicMessage) -> Bytes {
    let mut line = text(&BTreeMap::from([("result", Message(message))]));
    line.push(b'\n');
    line.into()
}

/// The last line of a stream that fails; etcd ends it without a line feed.
pub(super) fn error_line(status: &Status) -> Bytes {
    #[derive(Serialize)]
    struct Failure<'a> {
        grpc_code: i32,
        http_code: u16,
        message: &'a str,
        http_status: &'a str,
    }
    let http = http_status(status.code());
    let failure = Failure {
        grpc_code: status.code() as i32,
        http_code: http.as_u16(),
        message: status.message(),
        http_status: http.canonical_reason().unwrap_or_default(),
    };
    text(&BTreeMap::from([("error", failure)])).into()
}

/// The HTTP status for a gRPC code, as in grpc-gateway.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// A message with the field names of the definition.
struct Message(DynamicMessage);

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize_with_options(serializer, &SerializeOptions::new().use_proto_field_name(true))
    }
}

fn text(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, GoEscapes);
    value.serialize(&mut serializer).expect("writing to memory does not fail");
    out
}

/// Escapes the characters that Go escapes in addition to those of serde_json.
struct GoEscapes;

impl Formatter for GoEscapes {
    fn write_string_fragment<W: ?Sized + Write>(&mut self, writer: &mut W, mut fragment: &str) -> io::Result<()> {
        // Almost all text is base64 or digits. `fold` compares many bytes at once, `any` does not.
        let maybe = fragment.bytes().fold(false, |found, byte| found | matches!(byte, b'<' | b'>' | b'&' | 0xe2));
        while maybe && let Some(at) = fragment.find(['<', '>', '&', '\u{2028}', '\u{2029}']) {
            let (plain, special) = fragment.split_at(at);
            let c = special.chars().next().unwrap_or_default();
            write!(writer, "{plain}\\u{:04x}", u32::from(c))?;
            fragment = &special[c.len_utf8()..];
        }
        writer.write_all(fragment.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use eyrie_api::{mvccpb, pb};

    use super::super::routes;
    use super::*;

    fn shown(path: &str, message: &impl prost::Message) -> String {
        let (_, method) = routes::find(path).unwrap();
        let message = DynamicMessage::decode(method.output(), &message.encode_to_vec()[..]).unwrap();
        String::from_utf8(text(&Message(message))).unwrap()
    }

    #[test]
    fn an_answer_looks_like_etcds() {
        let header = pb::ResponseHeader { cluster_id: u64::MAX, member_id: 2, revision: 3, raft_term: 0 };
        let kv = mvccpb::KeyValue {
            key: "foo".into(),
            create_revision: 2,
            mod_revision: 3,
            version: 1,
            value: "<".into(),
            lease: -1,
        };
        let answer = pb::RangeResponse { header: Some(header), kvs: vec![kv], more: true, count: 5 };
        assert_eq!(
            shown("/v3/kv/range", &answer),
            r#"{"header":{"cluster_id":"18446744073709551615","member_id":"2","revision":"3"},"kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"3","version":"1","value":"PA==","lease":"-1"}],"more":true,"count":"5"}"#
        );
        assert_eq!(shown("/v3/kv/range", &pb::RangeResponse::default()), "{}");
    }

    #[test]
    fn alternatives_show_even_when_empty_and_enums_have_names() {
        let op = pb::ResponseOp {
            response: Some(pb::response_op::Response::ResponsePut(pb::PutResponse {
                header: Some(Default::default()),
                prev_kv: None,
            })),
        };
        let answer = pb::TxnResponse { header: None, succeeded: false, responses: vec![op] };
        assert_eq!(shown("/v3/kv/txn", &answer), r#"{"responses":[{"response_put":{"header":{}}}]}"#);
        let alarm = pb::AlarmMember { member_id: 0, alarm: 2 };
        let unknown = pb::AlarmMember { member_id: 1, alarm: 77 };
        let answer = pb::AlarmResponse { header: None, alarms: vec![alarm, unknown] };
        let expected = r#"{"alarms":[{"alarm":"CORRUPT"},{"memberID":"1","alarm":77}]}"#;
        assert_eq!(shown("/v3/maintenance/alarm", &answer), expected);
    }

    #[test]
    fn strings_are_escaped_as_go_does() {
        let shown = text(&"a\"\\\n\u{1}<&>\u{2028}é\u{7f}");
        assert_eq!(str::from_utf8(&shown).unwrap(), "\"a\\\"\\\\\\n\\u0001\\u003c\\u0026\\u003e\\u2028é\u{7f}\"");
    }
}
